//! The batches that follow the new log end at once after a truncation. That is how a log ends inside a batch, how its last records
//! leave a segment of deleted ones, and how an atomic write replaces records.
//!
//! They are committed no later than the truncation's amendment, whose truncation sequence lets them count. They join the log in the step
//! that truncates its state, and stay in the tail until the files are shortened.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::{Offset, Position, Sequence};
use thalweg_engine_io::error::{IoFailure, Rejection};
use thalweg_engine_journal::journal::Journal;
use thalweg_engine_journal::journal::commit::Entry;

use crate::log::commit::gap_between;
use crate::log::flush::segment_file::SegmentFile;
use crate::log::state::{AppendLock, FlushLock};
use crate::log::{Log, LogState};

pub(super) struct Carried {
    /// Where the log ends without them.
    at: LogPosition,
    end: Offset,
    /// Each batch, and the sequence of its commit once it is submitted.
    batches: Vec<(Entry, Sequence)>,
    /// The segment's last partial page before them.
    last_page: Vec<u8>,
}

impl Carried {
    pub fn none(at: LogPosition) -> Carried {
        Carried { at, end: at.end(), batches: Vec::new(), last_page: Vec::new() }
    }

    /// Reads what the tail needs of the segment. Call it before the first [`push`](Self::push), on a log that is flushed.
    pub async fn prepare(&mut self, log: &Log) -> Result<(), IoFailure> {
        self.last_page =
            SegmentFile::of(log, self.at.base()).page_before(Position::new(self.at.position)).await?;
        Ok(())
    }

    /// Adds valid `batches` that have their offsets.
    pub fn push(&mut self, log: &Log, batches: &Bytes) -> Result<(), Rejection> {
        for StoredBatch { header, bytes, .. } in StoredBatch::all(batches) {
            assert!(header.base_offset >= self.end, "a carried batch overlaps the log");
            // No segment is rolled during a truncation.
            if header.last_offset - self.at.base() > i64::from(i32::MAX) {
                return Err(Rejection::OffsetsExhausted);
            }
            let (bytes, gap) = (batches.slice_ref(bytes), gap_between(self.end, header.base_offset));
            self.batches.push((Entry { partition: log.id, bytes, gap }, Sequence::NONE));
            self.end = header.last_offset.next();
        }
        Ok(())
    }

    /// The log end offset after them.
    pub fn end(&self) -> Offset {
        self.end
    }

    pub fn count(&self) -> usize {
        self.batches.len()
    }

    pub fn bytes(&self) -> usize {
        self.batches.iter().map(|(entry, _)| entry.bytes.len()).sum()
    }

    pub fn submit(&mut self, journal: &Journal) {
        for (entry, sequence) in &mut self.batches {
            *sequence = Sequence::new(journal.submit_ahead(entry.clone()).sequence);
        }
    }

    /// Appends them to a log whose state has just been truncated.
    pub fn append_to(self, (appends, files): (&AppendLock, &FlushLock), log: &Rc<Log>, state: &mut LogState) {
        assert_eq!(state.end_position(), self.at, "carried batches do not continue their log");
        if !self.batches.is_empty() && !self.last_page.is_empty() {
            state.set_carry(files, self.at, self.last_page);
        }
        for (entry, sequence) in &self.batches {
            assert_ne!(*sequence, Sequence::NONE, "a carried batch is in no commit");
            for batch in StoredBatch::all(&entry.bytes) {
                if let Some(sealed) = state.append_committed(appends, log, &batch, *sequence) {
                    log.tails.sealed(&log.volume().tails, log, sealed);
                }
            }
        }
    }
}
