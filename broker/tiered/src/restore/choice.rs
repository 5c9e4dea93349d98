//! Chooses the topic id of each name, and the history of each partition.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::id::METADATA_TOPIC_ID;
use thalweg_engine_core::log::EpochHistory;
use thalweg_metadata::{InternalTopic, METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC, check_topic_name};
use uuid::Uuid;

use super::bounds::{EPOCH_MAX, OFFSET_MAX, PARTITIONS_MAX};
use crate::list::{Lineage, PartitionSegments};
use crate::segment::{RemoteSegment, SegmentState};
use crate::service::PIPELINE_SEGMENTS;

/// The uploads of one topic id.
#[derive(Debug, Default)]
pub struct Uploads {
    pub id: Uuid,
    pub last_upload_ms: i64,
    /// No partition is empty.
    pub partitions: BTreeMap<i32, Vec<RemoteSegment>>,
}

/// Groups the segments by topic name. A name has several ids if its topic was created again; the one with the latest upload comes
/// first. A segment that no broker can have uploaded is described in `problems` instead.
pub fn by_topic(
    segments: Vec<RemoteSegment>,
    problems: &mut Vec<String>,
) -> BTreeMap<Arc<str>, Vec<Uploads>> {
    let mut by_id: BTreeMap<Uuid, (Arc<str>, Uploads)> = BTreeMap::new();
    for segment in segments {
        let (name, id) = (&segment.id.topic, segment.id.partition);
        let has_other_name = by_id.get(&id.topic).is_some_and(|(other, _)| other != name);
        if has_other_name || !is_plausible(&segment) {
            let (uuid, index) = (topic_id::format(segment.id.uuid), id.index);
            problems.push(format!(
                "segment {uuid} of {name}-{index} is skipped: its topic, offsets or epochs are invalid"
            ));
            continue;
        }
        let new = || (Arc::clone(name), Uploads { id: id.topic, ..Uploads::default() });
        let (_, uploads) = by_id.entry(id.topic).or_insert_with(new);
        uploads.last_upload_ms = uploads.last_upload_ms.max(segment.event_timestamp_ms);
        let finished = RemoteSegment { state: SegmentState::CopyFinished, ..segment };
        uploads.partitions.entry(id.index).or_default().push(finished);
    }
    let mut topics: BTreeMap<Arc<str>, Vec<Uploads>> = BTreeMap::new();
    by_id.into_values().for_each(|(name, uploads)| topics.entry(name).or_default().push(uploads));
    topics.values_mut().for_each(|ids| ids.sort_by_key(|uploads| std::cmp::Reverse(uploads.last_upload_ms)));
    topics
}

/// A manifest is outside input, and its topic and partition become a directory's name.
fn is_plausible(segment: &RemoteSegment) -> bool {
    let (name, id) = (&*segment.id.topic, segment.id.partition);
    let is_internal =
        [METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC].contains(&name) || InternalTopic::named(name).is_some();
    check_topic_name(name).is_ok()
        && !is_internal
        && !id.topic.is_nil()
        && id.topic != METADATA_TOPIC_ID
        && (0..PARTITIONS_MAX).contains(&id.index)
        && (0..=segment.end_offset).contains(&segment.start_offset)
        && segment.end_offset <= OFFSET_MAX
        && segment.epochs.iter().all(|start| start.epoch <= EPOCH_MAX)
}

/// The last segment of the newest history. The leader epoch decides before the offset, because a leader that was elected uncleanly, or
/// an earlier restore, has replaced the records behind its own.
pub fn newest<'a>(segments: impl IntoIterator<Item = &'a RemoteSegment>) -> Option<&'a RemoteSegment> {
    segments.into_iter().max_by_key(|segment| (HistoryId::of(segment), segment.event_timestamp_ms))
}

/// Names one of a partition's histories by its last record, as `EPOCH:OFFSET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryId {
    /// -1 for records without a leader epoch.
    pub epoch: i32,
    pub last_offset: i64,
}

impl HistoryId {
    /// The history that ends with `segment`.
    pub fn of(segment: &RemoteSegment) -> HistoryId {
        HistoryId {
            epoch: segment.epochs.last().map_or(-1, |last| last.epoch),
            last_offset: segment.end_offset,
        }
    }

    pub fn parse(text: &str) -> Option<HistoryId> {
        let (epoch, last_offset) = text.split_once(':')?;
        Some(HistoryId { epoch: epoch.parse().ok()?, last_offset: last_offset.parse().ok()? })
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.epoch, self.last_offset)
    }
}

/// Whether the history that ends with `last`, and has its `epochs`, leads through the end of `segment`. The [`newest`] of the segments
/// for which it does not ends another history.
pub fn is_continued(segment: &RemoteSegment, last: &RemoteSegment, epochs: &EpochHistory) -> bool {
    let floor = epochs.starts().first().map_or(0, |first| first.start_offset);
    HistoryId::of(segment) == HistoryId::of(last)
        || ((floor..=last.end_offset).contains(&segment.end_offset)
            && Lineage::remote(epochs).contains(segment))
}

/// What a restore does at offsets that no segment has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holes {
    /// The log starts behind the last hole.
    StartBehind,
    /// The log includes the holes, where a Fetch fails.
    Include,
}

/// The segments of one partition that a restore lists.
#[derive(Debug, PartialEq, Eq)]
pub struct History {
    /// From the log start offset to the end of the newest segment.
    pub offsets: Range<i64>,
    /// In the order of their offsets.
    pub segments: Vec<Arc<RemoteSegment>>,
    /// The ranges that lie between segments of this history, in order. They may be below `offsets`.
    pub holes: Vec<Range<i64>>,
}

impl History {
    /// Chooses the segments that lead to `end`, by the lookup that the broker serves them with. `epochs` is the leader epoch checkpoint
    /// that was uploaded with the [`newest`] segment; it begins at the log start offset of that time. None if it contradicts that segment.
    pub fn choose(
        segments: &[RemoteSegment],
        end: i64,
        epochs: &EpochHistory,
        holes: Holes,
    ) -> Option<History> {
        let floor = epochs.starts().first()?.start_offset;
        let list = PartitionSegments::from_segments(segments.to_vec());
        let mut history = History { offsets: end..end, segments: Vec::new(), holes: Vec::new() };
        let mut next = floor;
        while next < end {
            let (start, segment) = list.find_next(next, epochs)?;
            if start > next && !history.segments.is_empty() {
                history.holes.push(next..start);
                if holes == Holes::StartBehind {
                    history.segments.clear();
                }
            }
            if history.segments.is_empty() {
                history.offsets.start = start;
            }
            next = Some(list.valid_end(segment, epochs)).filter(|valid_end| *valid_end > start)?;
            history.segments.push(Arc::clone(segment));
        }
        (next == end && !history.segments.is_empty()).then_some(history)
    }

    /// Where the log should end instead, for a history that includes its holes. Several segments are uploaded at a time, so a crash
    /// can leave holes among the last ones. They must not cost the longer history before them.
    pub fn interrupted_at(&self) -> Option<i64> {
        let below = |offset| self.segments.partition_point(|segment| segment.start_offset < offset);
        let mut run_start = 0;
        self.holes.iter().map(|hole| hole.start).find(|&hole| {
            let (before, after) = (below(hole) - run_start, self.segments.len() - below(hole));
            run_start = below(hole);
            after < PIPELINE_SEGMENTS && after < before
        })
    }
}
