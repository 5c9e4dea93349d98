//! Finds the histories of a partition in the store. It has several after an unclean election, a lost log or an earlier restore.

use std::fmt::Display;

use bytes::Bytes;
use thalweg_engine_core::format::{epoch_checkpoint, topic_id};
use thalweg_engine_core::log::{EpochHistory, EpochStart};
use thalweg_tiered::layout::{IndexKind, Objects};
use thalweg_tiered::restore::{self, HistoryId};
use thalweg_tiered::segment::RemoteSegment;
use thalweg_tiered::store::block_on;

use crate::backup::Result;
use crate::failure::Failure;

pub(super) struct Found<'a> {
    pub last: &'a RemoteSegment,
    /// For the report.
    pub description: String,
}

/// The histories that `segments` form, the newest first.
pub(super) fn find<'a>(objects: &Objects, partition: &str, segments: &'a [RemoteSegment]) -> Vec<Found<'a>> {
    let (mut found, mut rest) = (Vec::new(), Vec::from_iter(segments));
    while let Some(last) = restore::newest(rest.iter().copied()) {
        // A history that cannot be read fails the restore only if it is chosen. Until then, it is taken to have its whole last epoch.
        let epochs =
            LastSegment { objects, partition, segment: last }.epochs().unwrap_or_else(|_unreadable| {
                EpochHistory::from_starts([EpochStart { epoch: HistoryId::of(last).epoch, start_offset: 0 }])
            });
        let is_continued = |segment: &&RemoteSegment| restore::is_continued(segment, last, &epochs);
        let start =
            segments.iter().filter(is_continued).map(|segment| segment.start_offset).min().unwrap_or(0);
        let before = rest.len();
        rest.retain(|segment| !is_continued(segment));
        let description = format!(
            "with the offsets {start} to {} and {} segments that no newer one has, last uploaded at {}",
            last.end_offset,
            before - rest.len(),
            time(last.event_timestamp_ms)
        );
        found.push(Found { last, description });
    }
    found
}

pub(super) fn time(ms: i64) -> String {
    format!("{:.0}", jiff::Timestamp::from_millisecond(ms).unwrap_or_default())
}

/// The last segment of a history. Its indexes have the state of the log at its end.
pub(super) struct LastSegment<'a> {
    pub objects: &'a Objects,
    pub partition: &'a str,
    pub segment: &'a RemoteSegment,
}

impl LastSegment<'_> {
    /// No checksum ties the epochs or the producers to their segment, and they become the log's for good. So they are read twice.
    pub fn index(&self, kind: IndexKind) -> Result<Bytes> {
        let indexes = block_on(self.objects.confirmed_indexes(self.segment, [kind]));
        match indexes.map_err(|error| self.failed(&error))? {
            Some([index]) => Ok(index),
            None => Err(self.failed(&"two downloads of its indexes differ")),
        }
    }

    pub fn epochs(&self) -> Result<EpochHistory> {
        let stored = self.index(IndexKind::LeaderEpochs)?;
        let starts = epoch_checkpoint::decode(&stored).map_err(|fault| self.failed(&fault))?;
        let starts =
            starts.iter().map(|start| EpochStart { epoch: start.epoch, start_offset: start.start_offset });
        let mut epochs = EpochHistory::from_starts(starts);
        epochs.truncate_from_end(self.segment.end_offset + 1);
        Ok(epochs)
    }

    pub fn failed(&self, why: &dyn Display) -> Failure {
        Failure::message(format!(
            "Cannot read the last segment of {} ({:020}-{}): {why}. If it is damaged for good, move its manifest out of the \
             store, and run the restore again.",
            self.partition,
            self.segment.start_offset,
            topic_id::format(self.segment.id.uuid)
        ))
    }
}
