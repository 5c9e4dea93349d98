//! Adds to the opened logs what only other files have: held files, then spill files and journals, and last the segments that no
//! checkpoint explains.
//!
//! Invariant: a log grows without a gap, or goes offline. What follows a gap that a crash explains is left to the caller to hold.

mod held;
mod journal;
mod spill;
mod unexplained;

use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, IoFailure, StartError};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_journal::journal::JournalFileId;
use thalweg_engine_log::log::{Log, Replayed, replay_into_segments};

use super::RecoveryReport;
use super::directory::Directory;
use super::logs::{Logs, OpenLog};
use super::writeback::Writeback;

pub(super) struct Replay<'a> {
    dir: &'a Directory,
    logs: &'a mut Logs,
    writeback: &'a mut Writeback,
    report: &'a mut RecoveryReport,
}

/// What the journals have that no log has got.
pub(super) struct Remains {
    /// For each log with a gap, the offset of the first batch after it.
    pub gaps: BTreeMap<PartitionId, Offset>,
    /// The files of cached journals that a power loss left incomplete.
    pub torn_journals: Vec<JournalFileId>,
}

impl<'a> Replay<'a> {
    pub fn new(
        dir: &'a Directory,
        logs: &'a mut Logs,
        writeback: &'a mut Writeback,
        report: &'a mut RecoveryReport,
    ) -> Replay<'a> {
        Replay { dir, logs, writeback, report }
    }

    pub fn logs(&self) -> &Logs {
        self.logs
    }

    /// Replays one batch into its log, and flushes any chunk that it fills.
    async fn replay_into(
        &mut self,
        log: &Rc<Log>,
        batch: &StoredBatch<'_>,
        gap: u32,
    ) -> Result<Replayed, StartError> {
        let found = self.logs.get_mut(log.id()).map_or(&[][..], |open| &open.notes().found);
        let replayed = replay_into_segments(log, batch, gap, found).await.map_err(start_error)?;
        if let Replayed::Appended { sealed } = replayed {
            self.report.replayed_batches += 1;
            self.report.replayed_bytes += batch.bytes.len() as u64;
            if sealed {
                self.writeback.write_full_chunks(Rc::clone(log)).await?;
            }
        }
        Ok(replayed)
    }

    async fn bound_memory(&mut self) -> Result<(), IoFailure> {
        self.writeback.bound_memory(self.logs.iter().map(OpenLog::log)).await
    }
}

fn start_error(error: AppendError) -> StartError {
    match error {
        AppendError::Io(failure) => StartError::Io(failure),
        other => StartError::Unsupported(other.to_string()),
    }
}
