//! Tracks the changes to a log's files that are not synced yet: segment writes and new directory entries.

use std::collections::BTreeMap;
use thalweg_engine_format::unit::Offset;

#[derive(Default)]
pub(crate) struct Unsynced {
    /// The number of the last write to each segment, by base offset.
    segments: BTreeMap<Offset, u64>,
    writes: u64,
    /// The number of files created, and how many of their directory entries are synced.
    names: u64,
    names_synced: u64,
    /// The active segment, if its file was trimmed to its data length. Cleared once the file's growth is synced.
    pub trimmed_segment: Option<Offset>,
}

/// A segment and its last write, which a sync that starts now will make durable.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SyncMark {
    pub segment: Offset,
    last_write: u64,
}

impl Unsynced {
    /// Records that the active segment's file ends with its data.
    pub fn note_trimmed(&mut self, segment: Offset) {
        self.trimmed_segment = Some(segment);
    }

    /// Records that a write to the segment begins.
    pub fn note(&mut self, segment: Offset) {
        self.writes += 1;
        self.segments.insert(segment, self.writes);
    }

    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// The marks of all unsynced segments. No write may be in flight.
    pub fn marks(&self) -> Vec<SyncMark> {
        self.segments
            .iter()
            .map(|(segment, last)| SyncMark { segment: *segment, last_write: *last })
            .collect()
    }

    /// Records a completed sync. The segment stays unsynced if it was written since `mark`.
    pub fn synced(&mut self, mark: SyncMark) {
        self.trimmed_segment.take_if(|trimmed| *trimmed == mark.segment);
        if self.segments.get(&mark.segment) == Some(&mark.last_write) {
            self.segments.remove(&mark.segment);
        }
    }

    /// Records that a file was created, so the directory needs a sync.
    pub fn note_name(&mut self) {
        self.names += 1;
    }

    pub fn has_names(&self) -> bool {
        self.names_synced < self.names
    }

    /// The number of created files that a directory sync that starts now will make durable.
    pub fn names(&self) -> u64 {
        self.names
    }

    pub fn names_synced(&mut self, names: u64) {
        self.names_synced = self.names_synced.max(names);
    }

    /// Removes the entries of deleted segments.
    pub fn forget(&mut self, is_gone: impl Fn(Offset) -> bool) {
        self.segments.retain(|segment, _| !is_gone(*segment));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_during_a_sync_needs_another_sync() {
        let mut unsynced = Unsynced::default();
        unsynced.note(Offset::new(5));
        let [mark] = unsynced.marks()[..] else { panic!("one segment was written to") };
        unsynced.note(Offset::new(5));
        unsynced.synced(mark);
        let [mark] = unsynced.marks()[..] else { panic!("the later write is not synced") };
        unsynced.synced(mark);
        assert_eq!(unsynced.marks().len(), 0);
    }

    #[test]
    fn a_file_created_during_a_directory_sync_needs_another_sync() {
        let mut unsynced = Unsynced::default();
        unsynced.note_name();
        let names = unsynced.names();
        unsynced.note_name();
        unsynced.names_synced(names);
        assert!(unsynced.has_names());
        unsynced.names_synced(unsynced.names());
        assert!(!unsynced.has_names());
    }
}
