//! Carries batches across a truncation: they follow the new log end at once, and a crash leaves the old log or the new one with
//! all of them. That is how a log ends inside a batch, and how its last records leave a segment of deleted ones.
//!
//! 1. A durable checkpoint covers the whole log. Recovery therefore skips journal entries with the log's offsets.
//! 2. The batches are committed to the journal, which keeps them from then on.
//! 3. The state is truncated and gets the batches, in one step. They stay in the tail while `is_truncating`.
//! 4. The checkpoint of the truncation has the lower log end, and lets the commits of step 2 count. This is the commit point.
//! 5. The files are shortened, and the batches are flushed as after an append.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::Sequence;
use thalweg_engine_io::error::AppendError;
use thalweg_engine_journal::disk::Claim;
use thalweg_engine_journal::journal::Lane;
use thalweg_engine_journal::journal::commit::Entry;

use crate::log::commit::gap_between;
use crate::log::{AppendLock, Log, LogState};

/// Durable batches that continue a log after its truncation.
#[derive(Default)]
pub(super) struct Carried {
    /// Each batch with the sequence of its commit.
    batches: Vec<(Bytes, Sequence)>,
    /// The segment's last partial page before them.
    last_page: Vec<u8>,
}

impl Carried {
    /// Steps 1 and 2, for a log that is flushed and synced. `batches` are valid, and continue the log `at`.
    pub async fn commit(
        log: &Rc<Log>,
        _: &AppendLock,
        at: LogPosition,
        batches: Bytes,
    ) -> Result<Carried, AppendError> {
        let volume = log.volume();
        if !log.with_state(LogState::is_drained) {
            volume.try_state_stored().await?;
        }
        log.check_appendable()?;
        assert!(
            log.with_state(LogState::is_drained),
            "recovery would replay carried batches over their originals"
        );
        let last_page = log.read_last_page(at).await?;
        let mut admitted = volume.admit(Claim::All, batches.len()).await?;
        volume.check_committing()?;
        let (journal, mut end, mut ticket) = (volume.journal(Lane::Durable), at.offset, None);
        let mut carried = Carried { batches: Vec::new(), last_page };
        for batch in StoredBatch::all(&batches) {
            let (bytes, gap) = (batches.slice_ref(batch.bytes), gap_between(end, batch.header.base_offset));
            end = batch.header.last_offset + 1;
            let permit = admitted.split(bytes.len().min(admitted.permits()));
            let submitted = journal.submit(
                Entry { partition: log.id, bytes: bytes.clone(), gap },
                end,
                Rc::clone(log) as Rc<_>,
                permit,
            );
            carried.batches.push((bytes, Sequence(submitted.sequence)));
            ticket = Some(submitted.ticket);
        }
        log.state.borrow_mut().journal.keep_from(carried.first_sequence());
        if let Some(ticket) = ticket {
            // Without a timeout: a later truncation would not know of this commit, and recovery would replay it.
            ticket.outcome().await?;
        }
        Ok(carried)
    }

    pub fn first_sequence(&self) -> Option<Sequence> {
        self.batches.first().map(|(_, sequence)| *sequence)
    }

    /// Step 3, for a log whose state has just been truncated.
    pub fn append_to(self, log: &Rc<Log>, state: &mut LogState) {
        if !self.last_page.is_empty() {
            state.tail.set_carry(state.end_position(), self.last_page);
        }
        for (bytes, sequence) in &self.batches {
            for batch in StoredBatch::all(bytes) {
                if let Some(sealed) = log.append_committed(state, &batch, *sequence) {
                    log.tails.sealed(&log.volume().tails, log, sealed);
                }
            }
        }
    }
}
