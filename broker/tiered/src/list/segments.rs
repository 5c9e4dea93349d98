//! The remote segments of one partition, and the lookups by offset and leader epoch. It is pure.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use thalweg_engine_core::log::EpochHistory;
use uuid::Uuid;

use super::lineage::{EpochRun, Lineage, epoch_in, runs};
use super::record::SegmentUpdate;
use crate::segment::{RemoteSegment, SegmentState};

/// A segment's start offset and UUID.
type Key = (i64, Uuid);

fn key(segment: &RemoteSegment) -> Key {
    (segment.start_offset, segment.id.uuid)
}

#[derive(Clone, Debug)]
struct Entry {
    segment: Arc<RemoteSegment>,
    /// Neither this segment nor an earlier one ends after this offset. It ascends although segments overlap, which allows a binary
    /// search.
    reach: i64,
}

/// A snapshot of one partition's segments. They may overlap, and may be of different histories.
#[derive(Clone, Debug, Default)]
pub struct PartitionSegments {
    /// In the order of their keys. Uploads add near the back, and retention removes near the front.
    entries: VecDeque<Entry>,
    /// The offsets of finished segments whose deletion has started: the end of each range by its epoch and start. Ranges of one
    /// epoch that touch are merged, so there is about one for each epoch.
    deleted: BTreeMap<(i32, i64), i64>,
}

impl PartitionSegments {
    /// A list of these segments. Those that are deleted, or being deleted, count as having been finished before.
    pub fn from_segments(mut segments: Vec<RemoteSegment>) -> PartitionSegments {
        segments.sort_by_key(key);
        let mut list = PartitionSegments::default();
        for segment in segments {
            if segment.state >= SegmentState::DeleteStarted {
                runs(&segment).for_each(|run| note_deleted(&mut list.deleted, run));
            }
            if segment.state != SegmentState::DeleteFinished {
                list.insert(segment);
            }
        }
        list
    }

    /// All segments but those whose deletion has finished, by start offset.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Arc<RemoteSegment>> {
        self.entries.iter().map(|entry| &entry.segment)
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// What this snapshot has for `segment`, whose state may be another by now.
    pub fn get(&self, segment: &RemoteSegment) -> Option<&Arc<RemoteSegment>> {
        Some(&self.entries[self.position(key(segment)).ok()?].segment)
    }

    /// The finished segment that has `offset` in the epoch that `history` gives it. Of several, it is the one that reaches furthest.
    /// If the epoch is unknown, a segment is returned only if no other has the offset in another epoch.
    pub fn find(&self, offset: i64, history: &EpochHistory) -> Option<&Arc<RemoteSegment>> {
        self.find_in(offset, Lineage::remote(history))
    }

    /// The first offset at or after `offset` that a finished segment of this history has, and that segment.
    pub fn find_next(&self, offset: i64, history: &EpochHistory) -> Option<(i64, &Arc<RemoteSegment>)> {
        let lineage = Lineage::remote(history);
        let mut starts = self.finished_from(offset).map(|segment| segment.start_offset.max(offset));
        starts.find_map(|start| Some((start, self.find_in(start, lineage)?)))
    }

    /// The exclusive end of the part of `segment` that belongs to `history`. After an unclean election, that is not all of it.
    pub fn valid_end(&self, segment: &RemoteSegment, history: &EpochHistory) -> i64 {
        Lineage::remote(history).valid_end(segment)
    }

    /// The end of the gap-free run of finished segments of this history that reaches the records on the disk.
    ///
    /// A history does not say where its last epoch ends, so the result may lie beyond the end of a replica's log. It holds for that
    /// replica only up to its high watermark.
    pub fn uploaded_end(&self, log_start: i64, local_start: i64, history: &EpochHistory) -> Option<i64> {
        let local_start = local_start.max(log_start);
        let lineage = Lineage::with_local(history, local_start);
        let end = self.covered_end(local_start, i64::MAX, lineage);
        let adjoins = || log_start < local_start && self.find_in(local_start - 1, lineage).is_some();
        (end > local_start || adjoins()).then_some(end)
    }

    /// The segments of that run, each with the first offset for which it is needed.
    pub(crate) fn covering<'a>(
        &'a self,
        local_start: i64,
        history: &'a EpochHistory,
    ) -> impl Iterator<Item = (i64, &'a Arc<RemoteSegment>)> {
        let lineage = Lineage::with_local(history, local_start);
        let at = move |offset| Some((offset, self.find_in(offset, lineage)?));
        std::iter::successors(at(local_start), move |(_, segment)| at(lineage.valid_end(segment)))
    }

    /// The first offset from `start` on that no finished segment of this history has. The search may stop at or after `enough`.
    pub(crate) fn covered_end(&self, start: i64, enough: i64, lineage: Lineage<'_>) -> i64 {
        let mut end = start;
        while end < enough
            && let Some(segment) = self.find_in(end, lineage)
        {
            end = lineage.valid_end(segment);
        }
        end
    }

    /// If a finished segment of this history had `offset` and was deleted, the end of the offsets from there of which that is true.
    pub(crate) fn deleted_end(&self, offset: i64, lineage: Lineage<'_>) -> Option<i64> {
        let run = lineage.run_of(lineage.epoch_at(offset))?;
        let (_, end) = self.deleted.range((run.epoch, i64::MIN)..=(run.epoch, offset)).next_back()?;
        Some(run.end.min(*end)).filter(|end| *end > offset)
    }

    /// The finished segments of any history that end at or after `offset`, by start offset.
    pub(crate) fn finished_from(&self, offset: i64) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        self.reaching(offset).filter(|segment| segment.state == SegmentState::CopyFinished)
    }

    fn reaching(&self, offset: i64) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let entries = self.entries.range(self.entries.partition_point(|entry| entry.reach < offset)..);
        entries.map(|entry| &entry.segment).filter(move |segment| segment.end_offset >= offset)
    }

    /// Where the segment with this key is, or else belongs.
    fn position(&self, wanted: Key) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&wanted, |entry| key(&entry.segment))
    }

    fn find_in(&self, offset: i64, lineage: Lineage<'_>) -> Option<&Arc<RemoteSegment>> {
        let around = self.reaching(offset).take_while(|segment| segment.start_offset <= offset);
        let (mut best, mut is_ambiguous) = (None::<((bool, i64), &Arc<RemoteSegment>)>, false);
        for segment in around.filter(|segment| segment.state == SegmentState::CopyFinished) {
            let (epoch, end) = (epoch_in(segment, offset), lineage.valid_end(segment));
            if end > offset {
                is_ambiguous |= best.is_some_and(|(_, other)| epoch_in(other, offset) != epoch);
                let rank = (epoch == lineage.epoch_at(offset), end);
                best = best.filter(|(other, _)| *other >= rank).or(Some((rank, segment)));
            }
        }
        best.filter(|((is_exact, _), _)| *is_exact || !is_ambiguous).map(|(_, segment)| segment)
    }

    /// Whether a broker that has recorded the state `wanted` for `segment` may act on it. Another may have finished its deletion.
    pub(super) fn has_reached(&self, segment: &RemoteSegment, wanted: SegmentState) -> bool {
        self.get(segment).map_or(wanted >= SegmentState::DeleteStarted, |listed| listed.state == wanted)
    }

    /// Adds `segment`, unless its key is present.
    pub(super) fn insert(&mut self, segment: RemoteSegment) {
        let Err(at) = self.position(key(&segment)) else { return };
        let (end, reach) =
            (segment.end_offset, at.checked_sub(1).map_or(i64::MIN, |before| self.entries[before].reach));
        self.entries.insert(at, Entry { segment: Arc::new(segment), reach });
        self.entries
            .range_mut(at..)
            .take_while(|entry| entry.reach < end)
            .for_each(|entry| entry.reach = end);
    }

    /// Applies `update` if Kafka allows that change of state, and returns whether it does. A state may be repeated.
    pub(super) fn update(&mut self, key: Key, update: SegmentUpdate) -> bool {
        use SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
        let Ok(at) = self.position(key) else { return false };
        let segment = Arc::make_mut(&mut self.entries[at].segment);
        match (segment.state, update.state) {
            (CopyStarted | CopyFinished, CopyFinished) | (CopyStarted | DeleteStarted, DeleteStarted) => {}
            (CopyFinished, DeleteStarted) => {
                runs(segment).for_each(|run| note_deleted(&mut self.deleted, run))
            }
            (DeleteStarted, DeleteFinished) => {
                self.entries.remove(at);
                if self.entries.is_empty() {
                    self.entries.shrink_to_fit();
                }
                return true;
            }
            _ => return false,
        }
        (segment.state, segment.custom) = (update.state, update.custom);
        (segment.broker_id, segment.event_timestamp_ms) = (update.broker_id, update.event_timestamp_ms);
        true
    }
}

fn note_deleted(deleted: &mut BTreeMap<(i32, i64), i64>, mut run: EpochRun) {
    while let Some((&key, &end)) = deleted.range((run.epoch, i64::MIN)..=(run.epoch, run.end)).next_back()
        && end >= run.start
    {
        deleted.remove(&key);
        (run.start, run.end) = (run.start.min(key.1), run.end.max(end));
    }
    deleted.insert((run.epoch, run.start), run.end);
}
