//! One round of the search: the operator's actions, and what the files held before and after them.
//!
//! The reference is a twin of the machine on which the operator has done nothing. The crash tests verify that case.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use thalweg_engine_core::checkpoint::{self, PartitionCheckpoint};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::journal::{JournalFileId, Lane};
use thalweg_engine_core::log::Durability;
use thalweg_engine_sim::Prng;

use super::action::{Action, Operator};
use super::events::Events;
use super::files::{
    Batch, Copy, base_offset, entries, name_of, overlapping_batches, reachable_batches, segments,
    shadowed_batches,
};
use super::machine::{Contents, Machine, Stop, Topic};

/// The machine between a stop and the start after the operator's actions.
pub struct Round {
    pub actions: Vec<Action>,
    pub stop: Stop,
    /// Whether any topic has had a durability other than `disk`, so that a power loss may have caused gaps.
    pub has_cached_journal: bool,
    /// Whether the earlier copy was taken from a running broker.
    pub is_copy_running: bool,
    /// The partitions' directories before the actions.
    pub places: Vec<PathBuf>,
    pub operator: Operator,
    /// The records that the untouched twin machine serves.
    pub reference: Contents,
    /// By partition name: the valid batches in its segments before the actions, and after them.
    pub stored_before: BTreeMap<String, BTreeSet<Batch>>,
    pub stored: BTreeMap<String, BTreeSet<Batch>>,
    /// By partition: the base offset of its first segment before the actions.
    pub first_segments: BTreeMap<PartitionId, i64>,
    /// Batches that the actions have made unreachable, as they would on Kafka. See [`reachable_batches`].
    pub shadowed: BTreeSet<Batch>,
    /// Batches in segments that, after the actions, start within an earlier segment.
    pub overlapping: BTreeSet<Batch>,
    /// By partition: the offset up to which a checkpoint proves that records existed.
    pub checkpointed: BTreeMap<PartitionId, i64>,
    /// Partitions whose segments were ahead of the journal, according to a checkpoint.
    pub ahead: BTreeSet<PartitionId>,
    /// Partitions whose log directory still had the tombstone of an earlier stay.
    pub returned: BTreeSet<PartitionId>,
    /// Partitions whose directory is now that of an earlier topic with the same name.
    pub of_other_topic: BTreeSet<PartitionId>,
}

impl Round {
    pub fn play(
        machine: &mut Machine,
        actions: Vec<Action>,
        stop: Stop,
        earlier: &Copy,
        events: &Events,
        prng: &mut Prng,
    ) -> Round {
        tracing::debug!("=== {stop:?}; the twin");
        events.clear();
        let twin = machine.fork(prng);
        let reference = twin.contents(&twin.start().expect("a start without any action"));
        assert_eq!(reference.len(), machine.topics.len(), "a partition is offline without any action");
        let may_lose = machine.topics.iter().any(|topic| match topic.durability {
            Durability::Disk => false,
            Durability::Os => stop == Stop::PowerLoss,
            Durability::Memory => stop != Stop::Clean,
        });
        assert!(
            may_lose || held_files(&twin).len() <= held_files(machine).len(),
            "records are held without any action"
        );
        // A second power loss repeats the warning about the records that were held after the first.
        let may_repeat = may_lose && !held_files(machine).is_empty();
        assert!(may_repeat || !events.has(&["offsets_reused"], ""), "a warning without any action");
        assert!(!events.has(&["partition_missing"], ""), "a missing partition without any action");
        let (stored_before, mut checkpointed) = (stored(machine), checkpointed(machine, false));
        let ahead = checkpoint_entries(machine, false).into_iter().filter(|entry| entry.may_exceed_journal);
        let mut ahead = BTreeSet::from_iter(ahead.map(|partition| partition.id));
        let has_returned = |topic: &&Topic| {
            let beside = machine.directory_of(&topic.name.to_string());
            let mut names = beside.iter().flat_map(|place| entries(&machine.world, place.parent().unwrap()));
            let id = topic.id.topic.simple().to_string();
            names.any(|(path, _)| {
                name_of(&path).starts_with("thalweg-removed.") && name_of(&path).contains(&id)
            })
        };
        let returned = machine.topics.iter().filter(has_returned).map(|topic| topic.id).collect();
        let places =
            machine.topics.iter().filter_map(|it| machine.directory_of(&it.name.to_string())).collect();
        let first_segment = |topic: &Topic| {
            let directory = machine.directory_of(&topic.name.to_string())?;
            Some((topic.id, base_offset(segments(&machine.world, &directory).first()?)))
        };
        let first_segments = machine.topics.iter().filter_map(first_segment).collect();
        let arrivals = overriding_arrivals(machine);
        tracing::debug!("=== {actions:?}");
        let mut operator = Operator::default();
        actions.iter().for_each(|action| operator.apply(*action, machine, earlier, prng));
        let mut files = machine.options.dirs.iter().flat_map(|dir| entries(&machine.world, dir));
        let has_cached_journal = files
            .any(|(path, _)| JournalFileId::parse(name_of(&path)).is_some_and(|it| it.lane == Lane::Cached));
        let mut restored = self::checkpointed(machine, actions.contains(&Action::CopyOverLogDir));
        for arrival in overriding_arrivals(machine).into_iter().filter(|it| !arrivals.contains(it)) {
            restored.insert(arrival.id, arrival.synced.offset);
            ahead.extend(arrival.may_exceed_journal.then_some(arrival.id));
        }
        checkpointed
            .iter_mut()
            .for_each(|(id, offset)| *offset = restored.get(id).copied().unwrap_or(0).min(*offset));
        let is_of_other_topic = |topic: &&Topic| {
            let own = thalweg_engine_core::format::partition_metadata::encode(topic.id.topic);
            let files = machine
                .options
                .dirs
                .iter()
                .map(|dir| dir.join(topic.name.to_string()).join("partition.metadata"));
            files.filter_map(|file| machine.world.read_file(file)).any(|id| id != own)
        };
        let of_other_topic = machine.topics.iter().filter(is_of_other_topic).map(|topic| topic.id).collect();
        let directories = || machine.options.dirs.iter().flat_map(|dir| entries(&machine.world, dir));
        let shadowed = directories().flat_map(|(path, _)| shadowed_batches(&machine.world, &path)).collect();
        let overlapping =
            directories().flat_map(|(path, _)| overlapping_batches(&machine.world, &path)).collect();
        Round {
            shadowed,
            overlapping,
            actions,
            stop,
            has_cached_journal,
            places,
            operator,
            reference,
            stored_before,
            stored: stored(machine),
            first_segments,
            checkpointed,
            ahead,
            returned,
            is_copy_running: !earlier.0.keys().any(|path| name_of(path) == ".kafka_cleanshutdown"),
            of_other_topic,
        }
    }

    pub fn has(&self, is_it: impl Fn(Action) -> bool) -> bool {
        self.actions.iter().copied().any(is_it)
    }
}

impl std::fmt::Display for Round {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}, then {:?}", self.stop, self.actions)
    }
}

/// By partition name: the valid batches that a read can reach in its segments.
pub fn stored(machine: &Machine) -> BTreeMap<String, BTreeSet<Batch>> {
    let of_topic = |topic: &Topic| {
        let name = topic.name.to_string();
        let places = machine.options.dirs.iter().map(|dir| dir.join(&name));
        let batches = places.flat_map(|directory| reachable_batches(&machine.world, &directory)).collect();
        (name, batches)
    };
    machine.topics.iter().map(of_topic).collect()
}

/// The entries of all checkpoints. If an earlier run's files were copied over them, the later run's checkpoints that remain
/// do not continue the base checkpoint, and count as outdated with it.
fn checkpoint_entries(machine: &Machine, is_copied_over: bool) -> Vec<PartitionCheckpoint> {
    let files = machine.options.dirs.iter().flat_map(|dir| entries(&machine.world, dir));
    // A temporary checkpoint that has not been renamed yet proves nothing.
    let is_in_place = |name: &str| name.starts_with(checkpoint::BASE_NAME) && !name.ends_with(".tmp");
    let files = files.filter(|(path, _)| is_in_place(name_of(path)));
    let read = |path: &Path| checkpoint::decode(&machine.world.read_file(path)?).ok();
    let decoded = files.filter_map(|(path, _)| {
        let base = read(&path.with_file_name(checkpoint::BASE_NAME)).filter(|_| is_copied_over);
        read(&path).filter(|it| base.is_none_or(|base| it.generation <= base.generation))
    });
    decoded.flat_map(|decoded| decoded.partitions).collect()
}

/// The checkpoints that moves have left in the partitions' directories, and that a start prefers to the others.
fn overriding_arrivals(machine: &Machine) -> Vec<PartitionCheckpoint> {
    let others = checkpoint_entries(machine, false);
    let directories = machine.topics.iter().filter_map(|it| machine.directory_of(&it.name.to_string()));
    let files =
        directories.filter_map(|directory| machine.world.read_file(directory.join("thalweg.arrival")));
    let arrivals = files.filter_map(|bytes| checkpoint::decode(&bytes).ok()).flat_map(|it| it.partitions);
    arrivals.filter(|it| others.iter().all(|other| other.id != it.id || other.moves < it.moves)).collect()
}

fn checkpointed(machine: &Machine, is_copied_over: bool) -> BTreeMap<PartitionId, i64> {
    let mut synced = BTreeMap::new();
    for partition in checkpoint_entries(machine, is_copied_over) {
        let offset = synced.entry(partition.id).or_insert(0);
        *offset = partition.synced.offset.max(*offset);
    }
    synced
}

fn held_files(machine: &Machine) -> Vec<PathBuf> {
    let files =
        machine.options.dirs.iter().flat_map(|dir| entries(&machine.world, dir)).map(|(path, _)| path);
    files.filter(|path| name_of(path).starts_with("thalweg-held.")).collect()
}
