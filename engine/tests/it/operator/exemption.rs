//! Where the search does not apply a requirement. `docs/internals/format.md` states each case, in "Files that an operator
//! has changed".

use thalweg_engine_core::handover::Handover;
use thalweg_engine_core::log::Durability;

use super::action::Action;
use super::files::Batch;
use super::machine::{Contents, Machine, Served, Stop, Topic};
use super::requirement::Warning;
use super::round::Round;

impl Round {
    /// Whether a start may leave out a batch that is on disk. It has to report that, and to keep the batch.
    pub fn may_set_aside(&self, topic: &Topic, served: &Served, warning: Warning, batch: &Batch) -> bool {
        let has_changed_log = self.has(|action| !action.is_harmless() && action != Action::RunKafka);
        let follows_gap = batch.offset >= served.end && self.is_unproven(topic, batch.offset);
        // A restored segment of an earlier log with this name need not fit into this one.
        let is_foreign = !self.reference[&topic.id].batches.contains(batch);
        // The journal alone cannot restore a removed first segment that had records of its own.
        let precedes_log = warning == Warning::Loss
            && self.ahead.contains(&topic.id)
            && batch.end <= served.batches.first().map_or(served.end, |first| first.offset)
            && !self.stored[&topic.name.to_string()].contains(batch);
        let is_unfit = follows_gap || precedes_log || is_foreign || self.overlapping.contains(batch);
        has_changed_log && warning >= Warning::Torn && is_unfit
    }

    /// Whether files from different points in time have two batches for one offset, of which one is served.
    pub fn has_served_rival(&self, topic: &Topic, served: &Served, batch: &Batch) -> bool {
        let stored = &self.stored[&topic.name.to_string()];
        let is_rival = |other: &Batch| other != batch && other.offset < batch.end && batch.offset < other.end;
        stored.contains(batch)
            && served.batches.iter().any(is_rival)
            && stored.union(&self.shadowed).any(is_rival)
    }

    /// Whether the start has continued the changed segments, so that the originals are now an older copy.
    pub fn has_replayed_into_changes(&self, topic: &Topic, meanwhile: &Contents) -> bool {
        let has_reached_end =
            meanwhile.get(&topic.id).is_some_and(|it| it.end >= self.reference[&topic.id].end);
        has_reached_end && self.stop != Stop::Clean && self.has(Action::changes_segments)
    }

    /// Whether the start may have taken the partition offline for a gap that only the latest checkpoint explains.
    pub fn may_need_recover(&self, topic: &Topic, meanwhile: &Contents) -> bool {
        let skips_journal = topic.durability != Durability::Disk || self.ahead.contains(&topic.id);
        let may_have_gap = self.stop == Stop::PowerLoss && skips_journal
            || self.stop != Stop::Clean && self.had_gap_below(topic, i64::MAX);
        may_have_gap && self.has(Action::takes_checkpoints) && !meanwhile.contains_key(&topic.id)
    }

    /// Whether the start may have ended the log at a gap below the batch, which undoing the action does not revert.
    pub fn may_stay_torn(&self, topic: &Topic, warning: Warning, batch: &Batch) -> bool {
        let removes_segments = self
            .has(|it| matches!(it, Action::RemoveSegments | Action::RestoreSegment | Action::RemoveOwnFiles));
        // The latest checkpoint may be the only evidence that the segments have records that the journal
        // lost in a power loss, or that records were deleted before they were flushed.
        let needs_checkpoint = self.stop == Stop::PowerLoss || topic.durability != Durability::Disk;
        let leaves_gap = removes_segments || needs_checkpoint && self.has(Action::takes_checkpoints);
        // A power loss may lose the marker that a cached journal file is expected, just as it may lose
        // the file's records.
        let is_unrecorded = self.stop == Stop::PowerLoss
            && self.has(Action::takes_journals)
            && topic.durability != Durability::Disk;
        // A gap that the log already had is after the checkpoint, if a start has seen only an older copy, or none.
        let is_missing = |it| matches!(it, Action::RenamePartitionAway | Action::LinkToMissingDisk);
        let is_scanned = self.has_cached_journal && self.has(|it| it.changes_segments() || is_missing(it));
        let is_reported = warning >= Warning::Torn;
        (leaves_gap && is_reported || is_unrecorded) && self.is_unproven(topic, batch.offset)
            || is_scanned && is_reported && self.had_gap_below(topic, batch.offset)
    }

    fn had_gap_below(&self, topic: &Topic, offset: i64) -> bool {
        let stored = &self.stored_before[&topic.name.to_string()];
        let mut pairs = stored.iter().zip(stored.iter().skip(1));
        let first = self.first_segments.get(&topic.id).zip(stored.first());
        pairs.any(|(batch, next)| batch.end < next.offset && next.offset <= offset)
            || first.is_some_and(|(base_offset, batch)| *base_offset < batch.offset && batch.offset <= offset)
            || self.reference[&topic.id].failures.iter().any(|failure| *failure < offset)
    }

    /// Whether the actions have left no evidence that `offset` was assigned, other than a gap that was reported.
    pub fn may_reuse(&self, machine: &Machine, topic: &Topic, warning: Warning, offset: i64) -> bool {
        // A KRaft broker may have truncated its log legitimately, as a follower.
        let is_kafkas = self.has(|it| it == Action::RunKafka) && machine.handover == Handover::KRaft;
        let (stored, reference) = (&self.stored[&topic.name.to_string()], &self.reference[&topic.id]);
        let is_end_removed = stored.intersection(&reference.batches).all(|batch| batch.offset < offset);
        let is_taken = self.has(|it| it == Action::RenamePartitionAway) && stored.is_empty();
        self.has(Action::restores_log_dir)
            || self.stop != Stop::Clean && is_taken && self.returned.contains(&topic.id)
            || is_kafkas && self.stop == Stop::Clean
            || self.is_unproven(topic, offset) && (is_end_removed || warning >= Warning::Torn)
    }

    /// Whether a power loss could explain the absence of a record. With `durability=disk` it cannot, unless the
    /// log's segments were ahead of the journal, or an outdated checkpoint leaves its durability open.
    fn is_unproven(&self, topic: &Topic, offset: i64) -> bool {
        let skips_journal = topic.durability != Durability::Disk || self.ahead.contains(&topic.id);
        let is_outdated = self.has(|it| it == Action::CopyOverLogDir) && self.has_cached_journal;
        let is_unsynced = offset >= self.checkpointed.get(&topic.id).copied().unwrap_or(0);
        let has_crashed =
            self.stop != Stop::Clean || self.is_copy_running && self.has(|it| it == Action::CopyOverLogDir);
        has_crashed && (skips_journal || is_outdated) && is_unsynced
    }
}
