//! What the last run left in a log directory besides records, and what follows from it: how far each checkpoint is trusted, and
//! which damage a crash explains.
//!
//! Only the [survey](super::survey) changes it, if the journals amend a checkpoint or show that it is outdated. The decisions do
//! no I/O.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::path::Path;

use thalweg_engine_format::checkpoint::{Amendment, PartitionCheckpoint};
use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::unit::{Offset, Sequence};
use thalweg_engine_io::error::StartError;
use thalweg_engine_io::id::{PartitionId, ShardId, TopicPartition};
use thalweg_engine_io::io::{DirEntry, PAGE_BYTES};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::journal::Lane;
use thalweg_engine_journal::journal::sidecar::Tombstone;
use thalweg_engine_journal::journal::spill::SpillFileId;
use thalweg_engine_journal::journal::standing::Standing;
use thalweg_engine_journal::remote_part;
use uuid::Uuid;

use super::checkpoints::{Checkpoints, Stored};
use super::comparison::Trust;
use super::completeness::LastUse;
use super::inventory::Partition;
use super::relocation::Arrival;
use super::survey::Floor;

pub(super) struct PastRun {
    /// The id of the journals.
    pub journal: Uuid,
    pub generation: u64,
    pub shards: u16,
    pub checkpoints: Checkpoints,
    pub last_use: LastUse,
    /// See [`LastUse::has_kafka_run`].
    pub has_kafka_run: bool,
    /// Whether the directory is marked as having logs with a remote part.
    pub has_remote_mark: bool,
    pub tombstones: Vec<Tombstone>,
    /// The synced offset of each partition that a checkpoint has.
    pub synced_by_name: HashMap<TopicPartition, Offset>,
    incomplete: HashSet<PartitionId>,
    /// Spill files of any generation.
    spill_files: Vec<DirEntry>,
}

impl PastRun {
    /// Reads the checkpoints of the log directory at `path`. Without any, the run is taken to have had this start's `shards`.
    pub async fn read(
        io: &Io,
        path: &Path,
        entries: &[DirEntry],
        last_use: LastUse,
        shards: u16,
    ) -> Result<PastRun, StartError> {
        let mut checkpoints = last_use.read_checkpoints(io, path, entries).await?;
        last_use.check_journals(path, &checkpoints)?;
        let (mut journal, mut generation) = checkpoints.identity(io, path, &last_use.journal_files).await?;
        let is_restored = checkpoints.base.is_some() && generation < last_use.newest_generation();
        let own = if is_restored {
            super::journals::identity(io, path, &last_use.journal_files, Some(journal)).await?
        } else {
            None
        };
        // After Kafka has run under KRaft, the journals have a new id.
        let other = own.filter(|(id, _)| *id != journal);
        // A restored base has no running checkpoints, because a later startup has removed them.
        let is_base_alone = is_restored && checkpoints.needed.is_empty();
        if checkpoints.base.is_some() && (last_use.is_loss_accepted || other.is_some() || is_base_alone) {
            checkpoints.distrust_all();
            (journal, generation) = other.unwrap_or((journal, generation));
        }

        Ok(PastRun::of(entries, last_use, checkpoints, (journal, generation), shards))
    }

    fn of(
        entries: &[DirEntry],
        last_use: LastUse,
        checkpoints: Checkpoints,
        (journal, generation): (Uuid, u64),
        shards: u16,
    ) -> PastRun {
        let names = || entries.iter().map(|entry| &*entry.name);
        PastRun {
            journal,
            generation,
            shards: checkpoints.base.as_ref().map_or(shards, |base| base.shards),
            has_kafka_run: last_use.has_kafka_run(&checkpoints),
            has_remote_mark: remote_part::is_marked(entries),
            tombstones: names().filter_map(Tombstone::parse).collect(),
            synced_by_name: checkpoints.synced_by_name(),
            incomplete: names()
                .filter_map(Standing::parse)
                .filter_map(|(id, it)| it.is_incomplete.then_some(id))
                .collect(),
            spill_files: entries
                .iter()
                .filter(|it| SpillFileId::parse(&it.name).is_some())
                .cloned()
                .collect(),
            checkpoints,
            last_use,
        }
    }

    /// See [`Checkpoints::amend`].
    pub fn amend(&mut self, amendments: &[(Sequence, Amendment)]) {
        self.checkpoints.amend(amendments);
        self.synced_by_name = self.checkpoints.synced_by_name();
    }

    /// Chooses the next generation. Reused journal files still have the commits of earlier ones, so no number
    /// may recur, even after an older checkpoint was restored. Using the wall clock ensures that.
    pub fn next_generation(&self, wall_clock_ms: i64) -> u64 {
        let now_ms = u64::try_from(wall_clock_ms).unwrap_or(0);
        now_ms.max(self.generation.max(self.last_use.newest_generation()).saturating_add(1))
    }

    /// Whether a checkpoint is damaged, missing or outdated. Files that look like leftovers may then be the
    /// only copy of their records.
    pub fn is_distrusted(&self) -> bool {
        self.checkpoints.is_any_distrusted()
    }

    /// The spill files of this generation, whose records the journals may no longer have.
    pub fn spills(&self) -> Vec<SpillFileId> {
        spill_files_of(&self.spill_files, self.generation)
    }

    /// The commit sequence at which the replay of a journal starts.
    pub fn needed(&self, shard: ShardId, lane: Lane) -> u64 {
        self.checkpoints.needed.get(&shard).map_or(1, |needed| needed[lane.index()])
    }

    /// Whether a checkpoint says where the replay of a shard's journal starts. Otherwise earlier commits may have been overwritten.
    pub fn is_start_known(&self, shard: ShardId) -> bool {
        self.checkpoints.needed.contains_key(&shard) || !self.is_distrusted()
    }

    /// Whether the partition had an incomplete [`Standing`] at startup.
    pub fn was_incomplete(&self, id: PartitionId) -> bool {
        self.incomplete.contains(&id)
    }

    /// Whether a later run, Kafka's or Thalweg's, has written to the segments since the checkpoint's generation ended.
    pub fn has_later_run(&self) -> bool {
        self.has_kafka_run
            || self.last_use.has_clean_mark
            || self.last_use.newest_generation() > self.generation
    }

    /// Whether a power loss may have left a gap in a log, which then has to end there. That requires a topic
    /// without `durability=disk`. Otherwise the records after a gap are served, as in Kafka.
    pub fn may_have_holes(&self) -> bool {
        !self.has_later_run() && self.last_use.journal_files.iter().any(|file| file.lane == Lane::Cached)
    }

    /// Whether the log directory's clean shutdown file applies to this partition. It does not if the
    /// partition was copied here from a running or crashed broker, which shows in a last segment of whole
    /// pages.
    pub fn is_closed(&self, partition: &Partition) -> bool {
        let is_padded = |last: &SegmentSeed| last.bytes > 0 && last.bytes.is_multiple_of(PAGE_BYTES as u64);
        let is_copy = self.checkpoints.base.is_some() && partition.on_disk.last().is_some_and(is_padded);
        self.last_use.has_clean_mark && !is_copy && !self.was_incomplete(partition.id)
    }

    pub fn trust(&self, partition: &Partition) -> Trust {
        if self.checkpoints.is_distrusted(partition.id) || matches!(partition.arrival, Arrival::Damaged) {
            Trust::Outdated
        } else if self.checkpoints.clean {
            Trust::Clean
        } else {
            Trust::Unclean
        }
    }

    /// The latest checkpoint of a partition.
    pub fn stored<'a>(&'a self, partition: &'a Partition) -> Option<Cow<'a, Stored>> {
        let stored = self.checkpoints.partitions.get(&partition.id).map(Cow::Borrowed);
        match &partition.arrival {
            // The entry is of a removed log. Kafka creates the partition again if it still has the topic.
            Arrival::None if self.checkpoints.is_outdated(partition.id) && !partition.is_refused => None,
            Arrival::None => stored,
            // A checkpoint from before the partition was moved away does not apply once it has been moved back.
            Arrival::Whole { arrived, run } if self.has_just_arrived(arrived, *run) => {
                Some(Cow::Owned(Stored::without_identity((**arrived).clone())))
            }
            Arrival::Whole { .. } => stored,
            // The checkpoint's entry may be from before the partition was moved away and back.
            Arrival::Damaged => None,
        }
    }

    /// Whether the checkpoint of a move is newer than the log directory's checkpoints.
    ///
    /// The count of moves alone does not show that, because it restarts when a log is moved by hand or loses its
    /// checkpoint. If the move is from another run and the partition has not left since, the directory is an older copy.
    fn has_just_arrived(&self, arrived: &PartitionCheckpoint, run: (Uuid, u64)) -> bool {
        let stored = self.checkpoints.partitions.get(&arrived.id);
        stored.is_none_or(|stored| arrived.moves > stored.moves && self.may_be_latest_move(arrived.id, run))
    }

    /// Whether a move in that run can be later than what this log directory has recorded of the partition.
    fn may_be_latest_move(&self, id: PartitionId, (journal, generation): (Uuid, u64)) -> bool {
        let may_have_left = !self.checkpoints.has_sidecars
            || self.checkpoints.superseded.contains(&id)
            || self.tombstones.iter().any(|tombstone| tombstone.partition == id);
        journal == self.journal && generation >= self.generation || may_have_left
    }

    /// Whether the partition's only checkpoint is that of a move from before this log directory's journal.
    pub fn has_only_old_arrival(&self, partition: &Partition) -> bool {
        !self.checkpoints.knows(partition.id)
            && matches!(partition.arrival, Arrival::Whole { run, .. } if !self.may_be_latest_move(partition.id, run))
    }

    /// The bounds below which journal entries are obsolete, for both present and missing partitions.
    pub fn floors(&self, partitions: &[Partition]) -> HashMap<PartitionId, Floor> {
        let mut floors: HashMap<_, _> =
            self.checkpoints.partitions.iter().map(|(id, it)| (*id, Floor::of(it))).collect();
        for tombstone in self.tombstones.iter().filter(|tombstone| tombstone.generation == self.generation) {
            let floor = floors.entry(tombstone.partition).or_default();
            floor.sequences =
                [0, 1].map(|lane| floor.sequences[lane].max(Sequence::new(tombstone.below[lane])));
        }
        for partition in partitions {
            let is_trusted =
                self.trust(partition) != Trust::Outdated && !self.has_only_old_arrival(partition);
            let stored = self.stored(partition).filter(|_| is_trusted);
            floors
                .insert(partition.id, stored.as_deref().map(|stored| Floor::of(stored)).unwrap_or_default());
        }
        floors
    }
}

/// The spill files of a generation, in replay order.
pub(super) fn spill_files_of(entries: &[DirEntry], generation: u64) -> Vec<SpillFileId> {
    let mut spills: Vec<_> = entries.iter().filter_map(|entry| SpillFileId::parse(&entry.name)).collect();
    spills.retain(|spill| spill.generation == generation);
    spills.sort_unstable();
    spills
}

#[cfg(test)]
mod tests {
    use thalweg_engine_format::format::clean_shutdown;
    use thalweg_engine_journal::journal::JournalFileId;
    use thalweg_engine_journal::journal::sidecar::Expected;

    use super::*;

    const GENERATION: u64 = 5000;

    fn with_files(names: &[&str]) -> PastRun {
        let entry =
            |name: &&str| DirEntry { name: (*name).to_owned(), is_dir: false, len: 0, modified_ms: 0 };
        let entries = Vec::from_iter(names.iter().map(entry));
        PastRun::of(
            &entries,
            LastUse::of(&entries, true),
            Checkpoints::default(),
            (Uuid::nil(), GENERATION),
            1,
        )
    }

    fn journal_file(lane: Lane) -> JournalFileId {
        JournalFileId { shard: ShardId(0), lane, number: 0 }
    }

    #[test]
    fn no_generation_recurs_after_the_clock_went_back_or_a_checkpoint_was_restored() {
        assert_eq!([9000, 10, -1].map(|now| with_files(&[]).next_generation(now)), [9000, 5001, 5001]);
        let later = Expected { file: journal_file(Lane::Durable), generation: 7000 };
        assert_eq!(with_files(&[&later.file_name()]).next_generation(10), 7001);
    }

    #[test]
    fn only_a_crash_with_a_cached_journal_explains_a_hole() {
        let [durable, cached] = [Lane::Durable, Lane::Cached].map(|lane| journal_file(lane).file_name());
        assert!(with_files(&[&durable, &cached]).may_have_holes());
        assert!(!with_files(&[&durable]).may_have_holes());
        assert!(!with_files(&[&cached, clean_shutdown::FILE_NAME]).may_have_holes());
    }

    #[test]
    fn a_damaged_checkpoint_hides_the_replay_start_of_the_shards_without_a_valid_one() {
        let mut past = with_files(&[]);
        assert!(past.is_start_known(ShardId(1)));
        past.checkpoints.needed.insert(ShardId(0), [7, 1]);
        past.checkpoints.damaged.push(ShardId(1));
        assert_eq!([0, 1].map(|shard| past.is_start_known(ShardId(shard))), [true, false]);
    }
}
