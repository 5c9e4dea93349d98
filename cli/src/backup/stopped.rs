//! Builds a consistent cut from the files of a broker that has shut down cleanly, or of a backup.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::path::{Path, PathBuf};

use thalweg_engine_core::checkpoint::{self, Checkpoint};
use thalweg_engine_core::format::index::OffsetIndexView;
use thalweg_engine_core::format::meta_properties::MetaProperties;
use thalweg_engine_core::format::names::{FileStage, SegmentFile, SegmentFileKind};
use thalweg_engine_core::format::offset_checkpoint::{CLEANER_FILE_NAME, LOG_START_FILE_NAME};
use thalweg_engine_core::format::{epoch_checkpoint, snapshot, topic_id, transaction_index};
use thalweg_engine_core::handover::ENGINE_MARK_NAME;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{FileKind, Transactions};
use thalweg_lifecycle::backup::{MEMBER_MARK_NAME, PartitionCut};
use thalweg_metadata::METADATA_TOPIC;
use thalweg_protocol::batch::HEADER_BYTES;
use thalweg_startup::migration;

use super::files::{self, failed};
use super::library;
use super::lineage::Version;
use super::log_dir::{self, LogDirs};
use super::manifest::Manifest;
use super::scanner::Header;
use super::source::{self, Partition, Segment, Source};
use super::{Result, batches};
use crate::failure::Failure;

/// The marker file of a partition that recovery has taken offline.
const REFUSED_NAME: &str = "thalweg.refused";

/// Opens the partitions of the topics that `is_wanted`, which include the metadata log.
pub(super) fn read(dirs: &LogDirs, is_wanted: impl Fn(&str) -> bool) -> Result<Source> {
    super::segment_file::raise_open_files_limit();
    dirs.dirs.iter().try_for_each(|dir| log_dir::check_clean(dir, "A backup also works while it runs."))?;
    let is_library = dirs.identity == library::IDENTITY;
    let is_member = !is_library && is_member(dirs)?;
    let has_metadata = !is_member && !is_library;
    let (mut partitions, mut offline) = (Vec::new(), dirs.offline.clone());
    let (found, mut reader) = (log_dir::partitions(&dirs.dirs)?, Reader::new(&dirs.dirs)?);
    let is_read = |topic: &str| is_wanted(topic) && !(is_member && topic == METADATA_TOPIC);
    for ((topic, index), path) in found.iter().filter(|((topic, _), _)| is_read(topic)) {
        match reader.open(topic, *index, path) {
            Ok(partition) => partitions.push(partition),
            Err(failure) => offline.push(format!("partition {topic}-{index}: {}", failure.text())),
        }
    }
    match batches::metadata(
        partitions.iter().find(|partition| partition.cut.topic == METADATA_TOPIC),
        &dirs.identity,
    ) {
        Ok(image) => {
            let all = image
                .topics()
                .flat_map(|topic| topic.partition_ids().map(|id| (topic.name.clone(), id.index)));
            offline.extend(all.filter(|name| is_read(&name.0) && !found.contains_key(name)).map(not_found));
            // The remaining held files belong to partitions whose directories are missing. A standalone
            // broker does not need those of a deleted topic.
            for (id, path) in &reader.held {
                let name = match image.topic_by_id(id.topic) {
                    Some(topic) if is_read(&topic.name) => format!("{}-{}", topic.name, id.index),
                    None if !has_metadata => id.to_string(),
                    _ => continue,
                };
                offline.push(format!("partition {name}: {}", is_held(path).text()));
            }
        }
        Err(failure) => offline.push(format!("the metadata: {}", failure.text())),
    }
    if !has_metadata {
        let mut missing = reader.checkpointed(&dirs.dirs)?;
        missing.retain(|name| is_read(&name.0) && !found.contains_key(name));
        offline.extend(missing.into_iter().map(not_found));
    }
    let mut keeps_deleted_topics = is_library;
    for dir in dirs.dirs.iter().filter(|_| !is_member) {
        keeps_deleted_topics |= dir.join(ENGINE_MARK_NAME).exists() || log_dir::is_kafkas(dir)?;
    }
    Ok(Source {
        identity: dirs.identity.clone(),
        is_member,
        has_metadata,
        partitions,
        offline,
        log_dirs: dirs.dirs.clone(),
        version: Version::read(&dirs.dirs)?,
        topic_defaults: Manifest::read(&dirs.dirs[0])?.map(|it| it.topic_defaults).unwrap_or_default(),
        keeps_deleted_topics,
    })
}

/// The metadata log in `dirs`, and the identity of its directory. None unless that was shut down cleanly or restored, and can be read.
pub(super) fn metadata_log(dirs: &[PathBuf]) -> Option<(Partition, MetaProperties)> {
    let logs = log_dir::partitions(dirs).ok()?;
    let path = logs.get(&(METADATA_TOPIC.to_owned(), 0))?;
    let dir = path.parent()?;
    log_dir::check_clean(dir, "").ok()?;
    Some((Reader::new(dirs).ok()?.open(METADATA_TOPIC, 0, path).ok()?, log_dir::identity(dir).ok()??))
}

fn not_found((topic, index): (String, i32)) -> String {
    format!("partition {topic}-{index}: it is in none of the given log directories")
}

fn is_member(dirs: &LogDirs) -> Result<bool> {
    let first = &dirs.dirs[0];
    if log_dir::is_standalone(&dirs.dirs) {
        Ok(false)
    } else if log_dir::is_member(&dirs.dirs)
        || first.join(MEMBER_MARK_NAME).exists()
        || !migration::marks(&dirs.dirs, migration::FINISHED).is_empty()
        || log_dir::is_kafkas(first)?
    {
        Ok(true)
    } else {
        Err(Failure::message(
            "The metadata log is in none of the given log directories. Name all of the broker's log.dirs.",
        ))
    }
}

/// Opens partitions. It reads the checkpoints of each log directory once.
pub(super) struct Reader {
    checkpoints: HashMap<PathBuf, Checkpoints>,
    /// The held files that keep a partition offline. An entry is removed when its partition is opened.
    held: BTreeMap<PartitionId, PathBuf>,
}

/// The content of a log directory's checkpoints.
struct Checkpoints {
    log_starts: HashMap<(String, i32), i64>,
    cleaned: HashMap<(String, i32), i64>,
    /// From Thalweg's checkpoint: the log start and end offset, and the checksum of the aborted transactions
    /// between them.
    closed: HashMap<PartitionId, (Range<i64>, Option<u64>)>,
    /// The log start offsets of those in `closed` whose oldest records are only in remote storage.
    remote_starts: HashMap<PartitionId, i64>,
    /// The names of the partitions in `closed`.
    names: Vec<(String, i32)>,
}

impl Reader {
    /// `dirs` must be all log directories, since a held file may be in a different one than its partition.
    pub fn new(dirs: &[PathBuf]) -> Result<Reader> {
        let pending = log_dir::held_files(dirs)?.into_iter().filter(|(id, _)| !id.is_aside);
        Ok(Reader {
            checkpoints: HashMap::new(),
            held: pending.map(|(id, path)| (id.partition, path)).collect(),
        })
    }

    pub fn open(&mut self, topic: &str, index: i32, dir: &Path) -> Result<Partition> {
        let names = files::list(dir)?;
        let stored: Vec<SegmentFile> = names.iter().filter_map(|name| SegmentFile::parse(name)).collect();
        if names.iter().any(|name| name == REFUSED_NAME) {
            return Err(Failure::message("the broker has taken it offline"));
        }
        if stored.iter().any(|file| file.stage == FileStage::Swap) {
            return Err(needs_start("a compaction was interrupted"));
        }
        let bases = |kind| {
            stored
                .iter()
                .filter(move |it| (it.kind, it.stage) == (kind, FileStage::Live))
                .map(|it| it.base_offset)
        };
        let id = PartitionId {
            topic: source::stored_id(dir)?.unwrap_or_else(|| topic_id::from_name(topic)),
            index,
        };
        if let Some(path) = self.held.remove(&id) {
            return Err(is_held(&path));
        }
        let (checkpoints, name) = (self.checkpoints(dir.parent().unwrap_or(dir))?, (topic.to_owned(), index));

        let segments = segment_sizes(dir, bases(SegmentFileKind::Log))?;
        let records_end = segments.last().map(|(base, bytes)| end_offset(dir, *base, *bytes)).transpose()?;
        let stored_start = checkpoints.log_starts.get(&name).copied();
        let log_end = records_end.max(bases(SegmentFileKind::Log).max()).or(stored_start).unwrap_or(0);
        // A checkpoint entry with a different log end offset was written for another log.
        let closed = checkpoints.closed.get(&id).filter(|(offsets, _)| offsets.end == log_end);
        let remote_start =
            if closed.is_some() { checkpoints.remote_starts.get(&id).copied() } else { stored_start };
        let stored_start =
            stored_start.filter(|start| *start <= log_end).max(closed.map(|(offsets, _)| offsets.start));

        let aborted = read_aborted(dir, bases(SegmentFileKind::TransactionIndex))?;
        let has_all_aborted = match closed {
            Some((offsets, Some(checksum))) => aborted.aborted_checksum(offsets.clone()) == *checksum,
            // As in Kafka, a segment's transaction index counts as complete if its offset index exists.
            _ => segments.iter().all(|(base, _)| FileKind::Index.path(dir, *base).exists()),
        };
        if !has_all_aborted && !has_listed_transaction_indexes(dir)? {
            return Err(needs_start("index files are missing"));
        }
        let producer_snapshot = match files::read(&FileKind::Snapshot.path(dir, log_end))? {
            Some(content) if snapshot::decode(&content).is_ok() => content,
            _ if segments.is_empty() => snapshot::encode(&[]),
            _ => return Err(needs_start("its producer snapshot is missing or damaged")),
        };
        let log_start = stored_start.max(bases(SegmentFileKind::Log).min()).unwrap_or(0);
        let cut = PartitionCut {
            topic: topic.to_owned(),
            partition: index,
            topic_id: topic_id::format(id.topic),
            log_start,
            remote_start: remote_start.filter(|start| *start < log_start),
            log_end,
            cleaned: checkpoints.cleaned.get(&name).copied().unwrap_or(0),
            segments,
            epochs: files::read(&dir.join(epoch_checkpoint::FILE_NAME))?
                .unwrap_or_else(|| epoch_checkpoint::encode(&[])),
            aborted: aborted.markers_in(0..log_end).iter().map(PartitionCut::aborted_entry).collect(),
            producer_snapshot,
        };
        Partition::open(cut, dir)
    }

    /// The partitions that the broker had in `dirs` when it shut down.
    fn checkpointed(&mut self, dirs: &[PathBuf]) -> Result<BTreeSet<(String, i32)>> {
        let mut names = BTreeSet::new();
        for dir in dirs {
            names.extend(self.checkpoints(dir)?.names.iter().cloned());
        }
        Ok(names)
    }

    fn checkpoints(&mut self, log_dir: &Path) -> Result<&Checkpoints> {
        Ok(match self.checkpoints.entry(log_dir.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(Checkpoints::read(log_dir)?),
        })
    }
}

impl Checkpoints {
    fn read(dir: &Path) -> Result<Checkpoints> {
        let offsets = |name| -> Result<_> {
            Ok(log_dir::read_offsets(dir, name)?
                .into_iter()
                .map(|it| ((it.topic, it.partition), it.offset))
                .collect())
        };
        let (mut closed, mut remote_starts, mut names) = (HashMap::new(), HashMap::new(), Vec::new());
        // If Kafka has run on the directory, it may have compacted the logs since Thalweg's checkpoint.
        let is_current = !log_dir::is_kafkas(dir)?;
        for name in
            files::list(dir)?.iter().filter(|name| is_current && name.starts_with(checkpoint::BASE_NAME))
        {
            let content = files::read(&dir.join(name))?.unwrap_or_default();
            // A damaged checkpoint is tolerated: after a clean shutdown, a log's files are enough to describe it.
            if let Ok((Checkpoint { clean: true, partitions, .. }, identities)) =
                checkpoint::decode_with_identities(&content)
            {
                for (index, partition) in partitions.into_iter().enumerate() {
                    let checksum = identities.as_ref().and_then(|all| all.get(index)?.aborted_checksum);
                    closed.insert(partition.id, (partition.log_start..partition.synced.offset, checksum));
                    remote_starts.extend(partition.remote_start().map(|start| (partition.id, start)));
                    names.push((partition.name.topic, partition.name.partition));
                }
            }
        }
        Ok(Checkpoints {
            log_starts: offsets(LOG_START_FILE_NAME)?,
            cleaned: offsets(CLEANER_FILE_NAME)?,
            closed,
            remote_starts,
            names,
        })
    }
}

/// Whether the partition in `dir` is that of a backup whose manifest shows that no transaction index is missing.
fn has_listed_transaction_indexes(dir: &Path) -> Result<bool> {
    let backup = dir.parent().unwrap_or(dir);
    Ok(!log_dir::is_used(backup)?
        && Manifest::read(backup)?.is_some_and(|it| it.has_transaction_indexes(dir)))
}

/// The base offset and the size of the segments that are not empty.
fn segment_sizes(dir: &Path, bases: impl Iterator<Item = i64>) -> Result<Vec<(i64, u64)>> {
    let mut sizes = Vec::new();
    for base_offset in bases {
        let path = FileKind::Log.path(dir, base_offset);
        let bytes = path.metadata().map_err(failed("read", &path))?.len();
        sizes.extend((bytes > 0).then_some((base_offset, bytes)));
    }
    Ok(sizes)
}

/// The aborted transactions in the indexes of these segments.
fn read_aborted(dir: &Path, bases: impl Iterator<Item = i64>) -> Result<Transactions> {
    let mut aborted = Vec::new();
    for base_offset in bases {
        let content = files::read(&FileKind::TransactionIndex.path(dir, base_offset))?.unwrap_or_default();
        aborted.extend(transaction_index::decode(&content).map_err(|fault| needs_start(&fault.to_string()))?);
    }
    Ok(Transactions::recovered([], aborted, []))
}

/// The offset after the last batch of a segment.
fn end_offset(dir: &Path, base_offset: i64, bytes: u64) -> Result<i64> {
    let segment = Segment::open(dir, base_offset, bytes)?;
    let walk_from = |mut position: u64| -> Result<Option<i64>> {
        let mut end = None;
        while position < bytes {
            let len = usize::try_from(bytes - position).unwrap_or(usize::MAX).min(HEADER_BYTES);
            let Some(header) = Header::parse(&segment.read_exactly(position, len)?) else { return Ok(None) };
            (position, end) = (position + header.bytes, Some(header.last_offset + 1));
        }
        Ok(end.filter(|end| position == bytes && *end > base_offset))
    };
    let index = files::read(&FileKind::Index.path(dir, base_offset))?.unwrap_or_default();
    let hint = OffsetIndexView::new(base_offset, &index).last().map_or(0, |entry| entry.position);
    let end = match walk_from(hint.into())? {
        None if hint > 0 => walk_from(0)?,
        end => end,
    };
    end.ok_or_else(|| Failure::message(format!("{} does not end with a whole batch", segment.path.display())))
}

fn is_held(path: &Path) -> Failure {
    Failure::message(format!(
        "some of its records are only in {}. Start the broker, which applies them if they fit, or run `thalweg recover`",
        path.display()
    ))
}

fn needs_start(why: &str) -> Failure {
    Failure::message(format!("{why}. Start the broker, and take the backup while it runs"))
}
