//! Restores selected topics, and keeps the broker's other topics.
//!
//! A restored topic gets a new id, so clients and share groups treat it as recreated, and no journal entry or
//! checkpoint of the replaced topic applies to it. The broker's metadata log and `__consumer_offsets` each
//! get a new segment, as if Kafka had run.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::epoch_checkpoint;
use thalweg_engine_core::format::meta_properties::MetaProperties;
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_engine_core::log::FileKind;
use thalweg_lifecycle::backup::TopicDefaults;
use thalweg_metadata::{METADATA_TOPIC, MetadataImage, OFFSETS_TOPIC};
use thalweg_protocol::batch::BatchView;
use thalweg_standalone::offline::{self, BrokerDefaults, RestoredTopic};
use uuid::Uuid;

use super::offsets::Offsets;
use super::target::Target;
use super::{checkpoints, new_restore_id, transactions};
use crate::backup::copier::Copier;
use crate::backup::files::{self, Access};
use crate::backup::lineage::Version;
use crate::backup::segment::SegmentWriter;
use crate::backup::source::{Partition, Source};
use crate::backup::{Result, batches, log_dir, stopped};
use crate::failure::Failure;

/// Kafka's default of `offsets.topic.num.partitions`.
const OFFSETS_PARTITIONS: usize = 50;

pub(super) fn check_present(source: &Source, topics: &BTreeSet<String>) -> Result<()> {
    match topics.iter().find(|name| source.partitions.iter().all(|partition| partition.cut.topic != **name)) {
        Some(name) => Err(Failure::message(format!(
            "The backup has no topic {name:?}. Its directories show the topics that it has, and those in BACKUP.deleted the deleted ones."
        ))),
        None => Ok(()),
    }
}

/// Restores the topics, and returns a description for the summary. `defaults` are those of the target's configuration.
/// `are_deleted` says that `source` is a copy of [deleted](crate::backup::deleted) topics.
pub(super) fn restore(
    source: Source,
    are_deleted: bool,
    topics: &BTreeSet<String>,
    defaults: &TopicDefaults,
    target: &mut Target,
    copier: &mut Copier,
) -> Result<String> {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let mut broker = Broker::read(target, &source.identity, now_ms)?;
    let is_there = |name: &&String| {
        broker.image.topic(name).is_some() || broker.partitions.keys().any(|(topic, _)| topic == *name)
    };
    target.check_may_replace(topics.iter().find(is_there).map(|name| format!("the topic {name}")))?;
    offline::check_names(topics.iter().map(String::as_str), &broker.image).map_err(|why| {
        Failure::message(format!("{why}. Delete that topic first, or restore to another broker."))
    })?;
    let mut lineage = Version::read(&target.dirs)?.lineage;
    let own = (broker.is_origin && !are_deleted).then_some(&source.version);
    let restore_id = new_restore_id();
    topics.iter().for_each(|name| lineage.note_topic_restore(&restore_id, name, own));
    let old_ids: HashSet<Uuid> =
        topics.iter().filter_map(|name| Some(broker.image.topic(name)?.id)).collect();
    let (mut restored, internal): (Vec<_>, Vec<_>) =
        source.partitions.into_iter().partition(|it| topics.contains(&it.cut.topic));
    let of_topic = |name: &'static str| internal.iter().filter(move |partition| partition.cut.topic == name);
    // A damaged metadata log has been reported, and accepted with --ignore-damage. The topics are then adopted.
    let origin = batches::metadata(of_topic(METADATA_TOPIC).next(), &source.identity)
        .or_else(|_reported| batches::metadata(None, &source.identity))?;
    let committing = transactions::committing(&internal)?;
    restored.iter_mut().try_for_each(|partition| transactions::end_open(partition, &committing, now_ms))?;
    // The keys of the objects have the old topic id.
    for partition in &mut restored {
        if let Some(start) = partition.cut.remote_start.take() {
            let (name, last) = (partition.cut.name(), partition.cut.log_start - 1);
            tell!(
                "{name} is restored without the offsets {start} to {last}, which are only in tiered storage. To keep them, omit --topic."
            );
        }
    }
    let summary =
        format!("{} partitions of {}", restored.len(), Vec::from_iter(topics.iter().cloned()).join(", "));
    // Another broker's default retention could delete what an unknown one has kept.
    let is_assumed = source.topic_defaults.is_empty() && !broker.is_origin;
    let origin_defaults = match is_assumed {
        true => ["retention.ms", "retention.bytes"].map(|key| (key.to_owned(), "-1".to_owned())).into(),
        false => source.topic_defaults,
    };
    for name in topics {
        let mut partitions: Vec<_> =
            restored.iter_mut().filter(|partition| partition.cut.topic == *name).collect();
        let found =
            partitions.iter().map(|partition| partition.cut.partition.unsigned_abs() as usize + 1).max();
        let inherited = BrokerDefaults { image: &origin, file: &origin_defaults }
            .inherited(name, BrokerDefaults { image: &broker.image, file: defaults });
        for (key, value) in &inherited {
            let why = match is_assumed && origin_defaults.get(key) == Some(value) {
                true => "the backup lacks the defaults of its broker's file",
                false => "it had that as the broker's default",
            };
            tell!("{name} gets {key}={value} as its own setting, because {why}.");
        }
        let count = origin.topic(name).map(|topic| topic.partitions.len()).max(found);
        let id = broker.create_topic(name, count, &origin, &inherited)?;
        partitions.iter_mut().for_each(|partition| partition.stored_id = Some(id));
    }
    let mut offsets = Offsets::read(of_topic(OFFSETS_TOPIC), topics, &committing)?;
    offsets.limit_to(&restored);
    if !offsets.is_empty() && broker.offsets.is_empty() {
        broker.create_offsets_topic(&origin, target.access)?;
    }
    let current = Offsets::read(broker.offsets.iter().map(|(log, _)| log), topics, &HashSet::new())?;
    let (mut logs, places): (Vec<_>, Vec<_>) = std::mem::take(&mut broker.offsets).into_iter().unzip();
    offsets.replace(&current, &mut logs, now_ms);

    // The metadata is written last, so that a repeated restore finds a topic in it only if all its logs are in place.
    let mut existing = Vec::new();
    for (log, place) in logs.into_iter().zip(places).chain([broker.metadata]) {
        match place {
            Some(dir) => existing.push((log, dir)),
            None => restored.push(log),
        }
    }
    let names: BTreeSet<String> = restored.iter().map(|partition| partition.cut.topic.clone()).collect();
    let mut replaced = dirs_of(&broker.partitions, &names);
    let held = log_dir::held_files(&target.dirs)?.into_iter();
    replaced.extend(held.filter(|(id, _)| old_ids.contains(&id.partition.topic)).map(|(_, path)| path));
    let staged = target.stage(restored, copier)?;
    target.move_aside(&replaced)?;
    target.dirs.iter().try_for_each(|dir| checkpoints::forget(dir, &names))?;
    target.move_in(&staged, |topic| !names.contains(topic))?;
    existing.iter().try_for_each(|(log, dir)| write_appendix(log, dir, target.access))?;
    lineage.write(&target.dirs, target.access.for_files())?;
    Ok(summary)
}

/// A log of the broker, and its directory unless it is new.
type BrokerLog = (Partition, Option<PathBuf>);

/// The current state of the stopped broker.
struct Broker {
    partitions: BTreeMap<(String, i32), PathBuf>,
    image: MetadataImage,
    metadata: BrokerLog,
    /// All partitions of `__consumer_offsets` in order, or none.
    offsets: Vec<BrokerLog>,
    /// Whether the backup is of this broker.
    is_origin: bool,
    now_ms: i64,
}

impl Broker {
    fn read(target: &Target, backup: &MetaProperties, now_ms: i64) -> Result<Broker> {
        let partitions = log_dir::partitions(&target.dirs)?;
        let mut reader = stopped::Reader::new(&target.dirs)?;
        let mut open = |topic: &str, index| {
            let missing = || {
                Failure::message(format!(
                    "{topic}-{index} is in none of the given log directories. Name all log.dirs."
                ))
            };
            let dir = partitions.get(&(topic.to_owned(), index)).ok_or_else(missing)?;
            let unreadable = |failure: Failure| {
                Failure::message(format!("Cannot add to {}: {}", dir.display(), failure.text()))
            };
            Ok::<_, Failure>((reader.open(topic, index, dir).map_err(unreadable)?, Some(dir.clone())))
        };
        let identity = log_dir::identity(&target.dirs[0])?;
        let is_new = !target.dirs.iter().any(|dir| log_dir::is_used(dir).unwrap_or(true))
            && (partitions.is_empty()
                || target.is_resumed && identity.is_none() && !log_dir::is_standalone(&target.dirs));
        if !target.is_resumed {
            let advice = "Then repeat the restore.";
            target.dirs.iter().try_for_each(|dir| log_dir::check_clean(dir, advice))?;
        }
        let metadata = match is_new {
            true => (
                Partition::empty(
                    METADATA_TOPIC,
                    0,
                    METADATA_TOPIC_ID,
                    Access { mode: 0o700, ..target.access },
                ),
                None,
            ),
            false => open(METADATA_TOPIC, 0)?,
        };
        let image = batches::metadata(Some(&metadata.0), identity.as_ref().unwrap_or(backup))?;
        let offsets = image.topic(OFFSETS_TOPIC).into_iter().flat_map(|topic| topic.partition_ids());
        let offsets = offsets.map(|id| open(OFFSETS_TOPIC, id.index)).collect::<Result<_>>()?;
        let is_origin = identity.is_some_and(|identity| log_dir::is_same_broker(&identity, backup));
        Ok(Broker { partitions, image, metadata, offsets, is_origin, now_ms })
    }

    /// Queues the metadata records that replace a topic, and returns the new topic id.
    fn create_topic(
        &mut self,
        name: &str,
        partitions: Option<usize>,
        origin: &MetadataImage,
        inherited: &BTreeMap<String, String>,
    ) -> Result<Uuid> {
        let id = crate::storage::random_id();
        let topic = RestoredTopic { name, id, partitions: partitions.unwrap_or(1), origin, inherited };
        batches::append(
            &mut self.metadata.0,
            topic.batch(&self.image, self.now_ms).map_err(Failure::message)?.into(),
        );
        Ok(id)
    }

    fn create_offsets_topic(&mut self, origin: &MetadataImage, access: Access) -> Result<()> {
        let count = origin.topic(OFFSETS_TOPIC).map_or(OFFSETS_PARTITIONS, |topic| topic.partitions.len());
        let id = self.create_topic(OFFSETS_TOPIC, Some(count), origin, &BTreeMap::new())?;
        self.offsets = (0..)
            .take(count)
            .map(|index| (Partition::empty(OFFSETS_TOPIC, index, id, access), None))
            .collect();
        Ok(())
    }
}

fn dirs_of(partitions: &BTreeMap<(String, i32), PathBuf>, topics: &BTreeSet<String>) -> Vec<PathBuf> {
    partitions.iter().filter(|((topic, _), _)| topics.contains(topic)).map(|(_, dir)| dir.clone()).collect()
}

pub(super) fn empty_log(topic: &str, partition: i32, id: Uuid, access: Access) -> Partition {
    Partition::empty(topic, partition, id, access)
}

/// Appends the queued batches to a log of the broker as a new segment. Only the segment's final rename changes the log.
fn write_appendix(log: &Partition, dir: &Path, owner: Access) -> Result<()> {
    let Ok(first) = BatchView::parse(&log.appendix) else { return Ok(()) };
    let access = log.file_access().owned_like(owner);
    for offset in [first.base_offset(), log.cut.log_end] {
        access.replace(&FileKind::Snapshot.path(dir, offset), &log.cut.producer_snapshot)?;
    }
    access.replace(&dir.join(epoch_checkpoint::FILE_NAME), &log.cut.epochs)?;
    files::sync_dir(dir)?;
    SegmentWriter::write_new(dir, first.base_offset(), access, &log.appendix)?;
    files::sync_dir(dir)
}
