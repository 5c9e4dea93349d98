//! Inspects one partition's directory, and opens its log before the journals are replayed.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use thalweg_engine_format::checkpoint::PartitionCheckpoint;
use thalweg_engine_format::format::epoch_checkpoint;
use thalweg_engine_format::format::names::{FileKind, FileStage, PartitionDirectory, SegmentFile};
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::state::{LogPosition, Transactions};
use thalweg_engine_io::canary::Canary;
use thalweg_engine_io::error::{IoContext, IoFailure, StartError};
use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::io::{DirEntry, PAGE_BYTES};
use thalweg_engine_io::small_file::{sync, unlink};
use thalweg_engine_journal::journal::Lane;
use thalweg_engine_log::log::relocation::ARRIVAL_NAME;
use uuid::Uuid;

use super::adopt::TrailingBytes;
use super::checkpoints::Stored;
use super::comparison::{Fit, Trust};
use super::directory::{Directory, REFUSED_MARK, list, reason_of_refusal, segments_on_disk};
use super::reconciliation::Plan;
use super::relocation::{Arrival, read_arrival};
use super::survey::Floor;

/// A live partition directory.
pub(super) struct Partition {
    pub id: PartitionId,
    pub name: TopicPartition,
    pub path: PathBuf,
    pub files: Vec<DirEntry>,
    pub on_disk: Vec<SegmentSeed>,
    arrival: Arrival,
    /// The number of moves according to the arrival file, even if that is not trusted.
    arrival_moves: u32,
    /// Whether an earlier recovery has taken the partition offline as corrupt.
    pub is_refused: bool,
}

impl Directory {
    /// Adds the directory to [`partitions`](Directory::partitions) if it holds a partition.
    pub(super) async fn find_partition(
        &mut self,
        path: PathBuf,
        parsed: PartitionDirectory,
    ) -> Result<(), StartError> {
        let files = list(&self.io, &path)?;
        let parsed_files = files.iter().filter_map(|file| SegmentFile::parse(&file.name));
        let last_deleted =
            parsed_files.filter(|file| file.stage == FileStage::Deleted).map(|file| file.base_offset).max();
        let files = self.settle_replacements(&path, files).await?;
        let on_disk = segments_on_disk(&files);
        let Some(topic) = self.topic_id(&path, &parsed, &files).await? else { return Ok(()) };
        let id = PartitionId { topic, index: parsed.partition };
        let name = TopicPartition { topic: parsed.topic, partition: parsed.partition };
        self.deleting.extend(last_deleted.map(|base_offset| (id, base_offset)));
        let arrival = self.arrival(&path, &files).await?;
        let arrival_moves = if let Arrival::Whole { arrived, .. } = &arrival { arrived.moves } else { 0 };
        // Without a base checkpoint, changes since the move are unknown, so the file cannot be trusted.
        let arrival = if self.checkpoints.base.is_some() { arrival } else { Arrival::None };
        let is_refused = files.iter().any(|file| file.name == REFUSED_MARK);
        let mut partition = Partition { id, name, path, files, on_disk, arrival, arrival_moves, is_refused };
        self.set_aside_put_back(&mut partition).await?;
        self.partitions.push(partition);
        Ok(())
    }

    /// Reads the checkpoint that a move has left in the partition's directory. That file is deleted once the
    /// new base checkpoint has the partition.
    async fn arrival(&mut self, path: &Path, files: &[DirEntry]) -> Result<Arrival, IoFailure> {
        if !files.iter().any(|file| file.name == ARRIVAL_NAME) {
            return Ok(Arrival::None);
        }
        let file = path.join(ARRIVAL_NAME);
        if let Ok(name) = file.strip_prefix(&self.path) {
            self.stale_names.push(name.to_string_lossy().into_owned());
        }
        read_arrival(&self.io, path).await
    }

    /// The latest checkpoint of a partition.
    pub(super) fn stored<'a>(&'a self, partition: &'a Partition) -> Option<Cow<'a, Stored>> {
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
    fn has_only_old_arrival(&self, partition: &Partition) -> bool {
        !self.checkpoints.knows(partition.id)
            && matches!(partition.arrival, Arrival::Whole { run, .. } if !self.may_be_latest_move(partition.id, run))
    }

    /// Ignores such a checkpoint if the journal has batches of the partition. They are those of a log that was created
    /// since, and the checkpoint would make them count as obsolete.
    pub(super) fn ignore_old_arrival(&self, partition: &mut Partition) {
        let is_journaled = self.survey.batches.get(&partition.id).is_some_and(|batches| !batches.is_empty());
        if is_journaled && self.has_only_old_arrival(partition) {
            partition.arrival = Arrival::None;
        }
    }

    pub(super) fn trust(&self, partition: &Partition) -> Trust {
        if self.checkpoints.is_distrusted(partition.id) || matches!(partition.arrival, Arrival::Damaged) {
            Trust::Outdated
        } else if self.checkpoints.clean {
            Trust::Clean
        } else {
            Trust::Unclean
        }
    }

    /// The bounds below which journal entries are obsolete, for both present and missing partitions.
    pub(super) fn floors(&self) -> HashMap<PartitionId, Floor> {
        let floor =
            |stored: &Stored| Floor { offset: stored.synced.offset, sequences: stored.truncated_below() };
        let mut floors: HashMap<_, _> =
            self.checkpoints.partitions.iter().map(|(id, it)| (*id, floor(it))).collect();
        for tombstone in self.tombstones.iter().filter(|tombstone| tombstone.generation == self.generation) {
            let floor = floors.entry(tombstone.partition).or_default();
            floor.sequences = [0, 1].map(|lane| floor.sequences[lane].max(tombstone.below[lane]));
        }
        for partition in &self.partitions {
            let is_trusted =
                self.trust(partition) != Trust::Outdated && !self.has_only_old_arrival(partition);
            let stored = self.stored(partition).filter(|_| is_trusted);
            floors.insert(partition.id, stored.as_deref().map(floor).unwrap_or_default());
        }
        floors
    }

    /// Opens the log as `plan` says.
    pub(super) async fn open_partition(
        &mut self,
        mut partition: Partition,
        plan: Plan,
    ) -> Result<(), StartError> {
        let (id, name) = (partition.id, partition.name.clone());
        let mut seed = LogSeed {
            id: Some(id),
            name: Some(name),
            directory: partition.path.clone(),
            ..LogSeed::default()
        };
        if let Some(conflict) = plan.conflict {
            tracing::error!(
                event = "partition_conflict",
                "Partition {} is offline: {conflict}",
                partition.name
            );
            // The held file is the evidence, from which the next recovery finds the conflict again.
            self.refused_before.insert(id);
            self.open(LogSeed { corruption: Some(conflict), ..seed });
            return Ok(());
        }
        let aborted = self.aborted_transactions(id, &partition.path, &partition.files).await?;
        self.last_indexed_aborts
            .extend(aborted.iter().map(|one| one.last_offset).max().map(|last| (id, last)));
        seed.transactions = Transactions::recovered([], aborted, []);
        tracing::debug!(
            "{}: {:?}, {:?}",
            partition.path.display(),
            plan.stored.as_ref().map(|it| (it.synced, it.may_exceed_journal(), it.log_start, it.identity)),
            plan.comparison
        );
        self.seed(&mut seed, &partition, &plan).await?;
        // A crash may prevent the deletion of the arrival file, which must not override the new checkpoint then.
        seed.moves = seed.moves.max(partition.arrival_moves);
        let remote_start = self.recover_remote_part(&mut seed, &partition, &plan).await?;
        self.note_stray_snapshots(&partition, remote_start.map(|start| start..=seed.log_start));
        if partition.is_refused {
            seed.corruption = Some(reason_of_refusal(&self.io, &partition.path).await?);
            self.refused_before.insert(id);
        } else if seed.corruption.is_none() {
            self.report_mismatch(&partition, &seed, &plan).await?;
            if remote_start.is_none() {
                self.report_trimmed(&partition, &seed, &plan).await?;
            }
            self.keep_unexplained_segments(&mut partition, &seed, &plan).await?;
            if plan.comparison.as_ref().is_some_and(|comparison| comparison.has_truncated_batches) {
                self.finish_truncation(&mut partition, &seed).await?;
            }
        }
        self.leader_epoch = self.leader_epoch.max(seed.epochs.latest().unwrap_or(-1));
        self.found.insert(id, partition.on_disk);
        self.open(seed);
        Ok(())
    }

    async fn seed(
        &mut self,
        seed: &mut LogSeed,
        partition: &Partition,
        plan: &Plan,
    ) -> Result<(), IoFailure> {
        let (on_disk, fit) = (&partition.on_disk, plan.comparison.as_ref().map(|comparison| comparison.fit));
        let is_anchored = plan.comparison.as_ref().is_some_and(|comparison| comparison.is_anchored);
        let stored =
            plan.stored.as_ref().filter(|_| is_anchored).map(|stored| with_restored(stored, partition));
        if let Some(stored) = &stored
            && let Some(anchor) = stored.identity.anchor
        {
            self.anchors.borrow_mut().insert(partition.id, (stored.synced.segment, anchor));
        }
        // Before the first record is synced, only a clean shutdown and Kafka write this file.
        let is_older = partition.files.iter().any(|file| file.name == epoch_checkpoint::FILE_NAME);
        let synced = stored.as_ref().map_or(LogPosition::start_of(0), |stored| stored.synced);
        let is_foreign = !on_disk.iter().any(|segment| segment.base_offset == synced.segment)
            || synced.offset == 0 && (is_older || plan.trust == Trust::Clean);
        match (plan.trust, fit, stored) {
            (Trust::Outdated, None | Some(Fit::Exact | Fit::Detached), stored) => {
                *seed = self.walk(std::mem::take(seed), stored.as_ref(), on_disk).await?;
                self.note_doubtful_indexes(seed, stored.map(|stored| stored.synced.segment));
                self.unexplained.push(partition.id);
            }
            (_, Some(Fit::Ahead), _) if is_foreign => self.adopt_partition(seed, partition, plan).await?,
            (Trust::Clean, Some(Fit::Exact | Fit::Ahead), Some(stored)) => {
                self.seed_clean(seed, partition, &stored, plan).await?
            }
            // Neither the segments nor the journal continue the checkpoint. After a clean shutdown no power loss explains
            // that, so the checkpoint is a restored one.
            (_, Some(Fit::Exact), Some(_))
                if self.last_use.has_clean_mark
                    && plan.journal_start > Some(synced.offset)
                    && on_disk.first().is_some_and(|first| first.base_offset > synced.segment) =>
            {
                self.adopt_partition(seed, partition, plan).await?
            }
            (_, Some(Fit::Exact), Some(stored)) => {
                self.seed_unclean(seed, partition, &after_deletions(stored, on_disk, plan), plan).await?
            }
            (_, Some(Fit::Ahead), stored) => {
                let stored = stored.unwrap_or_else(|| Stored::empty(partition.id, String::new()));
                self.seed_unclean(seed, partition, &stored, plan).await?;
            }
            // The partition was created after the last checkpoint, so the journal has all of it and its
            // segments are not synced.
            (Trust::Unclean, Some(Fit::Exact), None)
                if plan.journal_start == Some(0)
                    || on_disk.first().is_none_or(|first| first.base_offset == 0) =>
            {
                let empty = Stored::empty(partition.id, String::new());
                if self.outlasts_journal(&empty, plan) {
                    self.seed_unclean(seed, partition, &empty, plan).await?;
                }
                self.unexplained.push(partition.id)
            }
            (Trust::Unclean, None, _)
                if !is_foreign && self.may_have_holes() && !self.rewound.contains(&partition.id) =>
            {
                self.unexplained.push(partition.id)
            }
            _ => self.adopt_partition(seed, partition, plan).await?,
        }
        Ok(())
    }

    async fn seed_clean(
        &mut self,
        seed: &mut LogSeed,
        partition: &Partition,
        stored: &Stored,
        plan: &Plan,
    ) -> Result<(), IoFailure> {
        let on_disk = &partition.on_disk;
        if self.has_kafka_rolled(seed, stored, on_disk).await? {
            // The log was absent at the shutdown, so the offset checkpoints may be those of another with its name.
            if !self.checkpoints.knows(partition.id) {
                return self.adopt_partition(seed, partition, plan).await;
            }
            // After a clean shutdown, the recovery point is the end of the log. A segment after it was put back since.
            let point = self.recovery_point(seed).await?;
            let is_put_back =
                on_disk.last().is_some_and(|last| last.bytes > 0 && Some(last.base_offset) == point);
            let is_closed =
                self.is_closed(partition) && !is_put_back && self.has_kafka_written(seed, partition).await?;
            let trailing = if is_closed { TrailingBytes::Nothing } else { TrailingBytes::Kafkas };
            return self.adopt(seed, on_disk, trailing).await;
        }
        self.seed_from(seed, stored, on_disk);
        let last = (stored.synced.position > 0).then_some((stored.synced.segment, stored.synced.position));
        seed.indexed = on_disk.last().map(|last| (last.base_offset, last.bytes)) == last;
        if !seed.indexed && seed.corruption.is_none() {
            // Another program, such as Kafka, has written here since the clean shutdown.
            let trailing =
                if self.is_closed(partition) { TrailingBytes::Nothing } else { TrailingBytes::Kafkas };
            self.scan_from(seed, from_first_kept(seed, on_disk, stored), stored.synced, trailing).await?;
            self.sync_scanned(seed).await?;
            self.take_kafkas_high_watermark(seed).await?;
        }
        Ok(())
    }

    async fn seed_unclean(
        &mut self,
        seed: &mut LogSeed,
        partition: &Partition,
        stored: &Stored,
        plan: &Plan,
    ) -> Result<(), IoFailure> {
        let on_disk = &partition.on_disk;
        self.seed_from(seed, stored, on_disk);
        if seed.corruption.is_some() {
            return Ok(());
        }
        // The segments have batches that the journal lacks, although the checkpoint does not announce that.
        let is_ahead = plan.comparison.as_ref().is_some_and(|comparison| comparison.fit == Fit::Ahead);
        if is_ahead || stored.may_exceed_journal() || self.outlasts_journal(stored, plan) {
            let was_absent = self.was_absent(seed, partition, stored, plan).await?;
            let is_continued = plan.journal_start == Some(stored.synced.offset);
            let trailing = match stored.may_exceed_journal() {
                true if !self.has_later_run() || was_absent => TrailingBytes::Leading,
                // The scan must not cross a gap that the journal fills.
                false if is_continued && (self.may_have_holes() || was_absent) => TrailingBytes::Leading,
                false if self.may_have_holes() => TrailingBytes::Journaled,
                _ => TrailingBytes::Kafkas,
            };
            self.scan_past_checkpoint(seed, stored, from_first_kept(seed, on_disk, stored), trailing).await?;
        }
        if stored.truncated_below() != [0, 0] {
            self.truncated.insert(stored.id);
            // The last segment may still have truncated data.
            self.leading.insert(stored.id);
        }
        Ok(())
    }

    /// Whether the segments continue the checkpoint, and have whole batches that are torn in the journal. They are scanned
    /// then, because a replay would end before those and overwrite them.
    fn outlasts_journal(&self, stored: &Stored, plan: &Plan) -> bool {
        plan.comparison.as_ref().is_some_and(|comparison| !comparison.only_copies.is_empty())
            && plan.journal_start == Some(stored.synced.offset)
            && self.may_have_holes()
    }

    /// Whether nobody has written to a held file's directory since the crash. A gap or a damaged batch is then a torn
    /// write, and otherwise compaction or corruption, which must not hide the later records.
    async fn was_absent(
        &self,
        seed: &LogSeed,
        partition: &Partition,
        stored: &Stored,
        plan: &Plan,
    ) -> Result<bool, IoFailure> {
        if !plan.is_held || plan.has_later_checkpoint || self.has_kafka_run {
            return Ok(false);
        }
        let has_grown = self.recovery_point(seed).await? > Some(stored.synced.offset);
        Ok(!(has_grown && self.has_kafka_written(seed, partition).await?))
    }

    /// Whether a later run, Kafka's or Thalweg's, has written to the segments since the checkpoint's generation ended.
    pub(super) fn has_later_run(&self) -> bool {
        self.has_kafka_run
            || self.last_use.has_clean_mark
            || self.last_use.newest_generation() > self.generation
    }

    /// Whether a power loss may have left a gap in a log, which then has to end there. That requires a topic
    /// without `durability=disk`. Otherwise the records after a gap are served, as in Kafka.
    pub(super) fn may_have_holes(&self) -> bool {
        !self.has_later_run() && self.last_use.journal_files.iter().any(|file| file.lane == Lane::Cached)
    }

    /// Recovers a partition from its own files only, as Kafka would.
    async fn adopt_partition(
        &mut self,
        seed: &mut LogSeed,
        partition: &Partition,
        plan: &Plan,
    ) -> Result<(), IoFailure> {
        // The clean shutdown file does not cover a partition that was absent or empty at that shutdown.
        let was_present = self.checkpoints.base.is_none() || self.recovery_point(seed).await? > Some(0);
        let is_kafkas = self.has_kafka_written(seed, partition).await?;
        if !is_kafkas {
            // Kafka's offset checkpoints, like the clean shutdown file, describe the log that had this name at the last
            // shutdown. They would hide this one's records.
            self.ignored_kafka_offsets.insert(partition.name.clone());
        }
        let last = partition.on_disk.last().map(|last| last.base_offset);
        let is_journaled =
            plan.mismatch.is_none() && plan.journal_start.is_some_and(|start| Some(start) <= last);
        let trailing = if was_present && is_kafkas && self.is_closed(partition) {
            TrailingBytes::Nothing
        } else if is_journaled && !self.has_later_run() {
            // The replay writes a torn batch again. Kafka's rules would keep it as a corrupt one.
            TrailingBytes::Torn
        } else {
            TrailingBytes::Kafkas
        };
        self.adopt(seed, &partition.on_disk, trailing).await
    }

    /// Whether Kafka, and not Thalweg's last clean shutdown, wrote this partition's entries in the offset checkpoints.
    pub(super) async fn has_kafka_written(
        &self,
        seed: &LogSeed,
        partition: &Partition,
    ) -> Result<bool, IoFailure> {
        let Some(own) = self.synced_by_name.get(&partition.name).filter(|_| !self.has_kafka_run) else {
            return Ok(true);
        };
        let has_rolled = |point| partition.on_disk.last().is_some_and(|last| last.base_offset == point);
        Ok(self.recovery_point(seed).await?.is_some_and(|point| point != *own || has_rolled(point)))
    }

    /// Whether the log directory's clean shutdown file applies to this partition. It does not if the
    /// partition was copied here from a running or crashed broker, which shows in a last segment of whole
    /// pages.
    fn is_closed(&self, partition: &Partition) -> bool {
        let is_padded = |last: &SegmentSeed| last.bytes > 0 && last.bytes.is_multiple_of(PAGE_BYTES as u64);
        let is_copy = self.checkpoints.base.is_some() && partition.on_disk.last().is_some_and(is_padded);
        self.last_use.has_clean_mark && !is_copy && !self.rewound.contains(&partition.id)
    }

    /// Durably removes what follows the end of `seed`. This precedes the replay: once a replayed batch is in its segment, the next
    /// recovery could not tell the truncated batches after it from appended ones.
    async fn finish_truncation(&self, partition: &mut Partition, seed: &LogSeed) -> Result<(), IoFailure> {
        for later in partition
            .on_disk
            .extract_if(.., |segment| segment.base_offset > seed.active_base)
            .collect::<Vec<_>>()
        {
            for kind in FileKind::ALL {
                unlink(&self.io, &kind.path(&partition.path, later.base_offset)).await?;
            }
        }
        if let (Some(file), Some(kept)) = (partition.on_disk.last_mut(), seed.segments.last())
            && file.base_offset == seed.active_base
        {
            let path = FileKind::Log.path(&partition.path, file.base_offset);
            self.volume.truncate_unshared(&path, kept.bytes).await?.sync().await.context("sync", &path)?;
            file.bytes = kept.bytes;
        }
        sync(&self.io, &partition.path).await
    }

    /// Renames the segments that are not part of the log and may have the only copy of a batch, because a replay would
    /// overwrite or delete them: those with unknown batches or with ones that are torn in the journal, and those that the
    /// scan has skipped as overlapping.
    async fn keep_unexplained_segments(
        &self,
        partition: &mut Partition,
        seed: &LogSeed,
        plan: &Plan,
    ) -> Result<(), IoFailure> {
        let unexplained = plan.comparison.iter().flat_map(|it| it.unexplained.iter().chain(&it.only_copies));
        let is_in_log = |base_offset: i64| {
            base_offset == seed.active_base
                || seed.segments.binary_search_by_key(&base_offset, |it| it.base_offset).is_ok()
        };
        let inside =
            seed.segments.first().map_or(seed.active_base, |first| first.base_offset)..seed.active_base;
        let found = partition.on_disk.iter().map(|segment| segment.base_offset);
        let skipped = found.filter(|base_offset| inside.contains(base_offset));
        let later: BTreeSet<i64> =
            unexplained.copied().chain(skipped).filter(|base_offset| !is_in_log(*base_offset)).collect();
        for base_offset in &later {
            self.keep_as_torn(&FileKind::Log.path(&partition.path, *base_offset)).await?;
            self.remove_indexes(&partition.path, *base_offset).await?;
        }
        partition.on_disk.retain(|segment| !later.contains(&segment.base_offset));
        if later.is_empty() { Ok(()) } else { sync(&self.io, &partition.path).await }
    }
}

/// Lowers the checkpoint's log start offset to include segments that an operator has restored. An empty segment restores no
/// record, and would expose the deleted ones at the start of the next.
fn with_restored(stored: &Stored, partition: &Partition) -> Stored {
    let mut stored = stored.clone();
    let first = partition.on_disk.iter().find(|segment| segment.bytes > 0);
    let restored = first.filter(|first| first.base_offset < stored.identity.first_file);
    if let Some(first) = restored.filter(|_| !Canary::RestoredSegmentsDeleted.is_active()) {
        tracing::warn!(
            event = "segments_restored",
            "Partition {} has segments below its log start offset {}. Serving them, from offset {}. Retention applies to them again",
            partition.name,
            stored.log_start,
            first.base_offset
        );
        stored.checkpoint.log_start = first.base_offset;
        // The checksum does not cover the restored segments' transactions.
        stored.identity.aborted_checksum = None;
    }
    stored
}

/// Advances the checkpoint past its segment, if that has been deleted.
fn after_deletions(mut stored: Stored, on_disk: &[SegmentSeed], plan: &Plan) -> Stored {
    if let Some(first) = plan.start_after_deletions(&stored, on_disk) {
        let checkpoint = &mut stored.checkpoint;
        checkpoint.synced = LogPosition::start_of(first);
        // The deleted segments may have ended these transactions, or held later batches of these producers.
        checkpoint.open.clear();
        checkpoint.producers.clear();
        stored.identity.aborted_checksum = None;
    }
    stored
}

/// The segments without those below the log start offset, whose deletion is pending.
fn from_first_kept<'a>(seed: &LogSeed, on_disk: &'a [SegmentSeed], stored: &Stored) -> &'a [SegmentSeed] {
    let first = seed.segments.first().map_or(stored.synced.segment, |first| first.base_offset);
    &on_disk[on_disk.partition_point(|segment| segment.base_offset < first)..]
}
