//! Replays the [held files](crate::recovery::holding) whose directories are back.

use std::path::Path;
use std::rc::Rc;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{ReadError, StartError};
use thalweg_engine_journal::journal::held::HeldFile;
use thalweg_engine_journal::journal::sidecar::HeldId;
use thalweg_engine_log::log::{Log, Replayed};

use super::Replay;
use crate::recovery::holding::Applied;

impl Replay<'_> {
    /// Replays the held files that match their directories.
    pub async fn held_files(&mut self, applied: &mut [Applied]) -> Result<(), StartError> {
        for Applied { held, end, skipped_from } in applied {
            let id = held.id.partition;
            let Some(log) = self.logs.served(id).cloned() else { continue };
            skipped_from.take_if(|gap| log.offsets().end() <= *gap);
            // Repeat while the log grows: the batches are in journal order, which differs from offset order
            // if the topic changed its durability.
            let mut reached = Offset::UNKNOWN;
            while reached < log.end() && log.offsets().end() < *end {
                reached = log.end();
                self.replay_held_file(&held.path(), held.id, &log).await?;
            }
        }
        Ok(())
    }

    async fn replay_held_file(&mut self, path: &Path, id: HeldId, log: &Rc<Log>) -> Result<(), StartError> {
        let start_error = |error| match error {
            ReadError::Io(failure) => StartError::Io(failure),
            other => StartError::Unsupported(other.to_string()),
        };
        let mut file = HeldFile::open(&self.dir.io, path, id).await.map_err(start_error)?;
        while let Some(part) = file.batches.next().await.map_err(start_error)? {
            for (batch, gap) in part.stored_batches() {
                // Stop if the log has continued in a later epoch without these batches, and only happens to
                // end where they begin.
                let header = &batch.header;
                if id.is_aside
                    && header.base_offset >= log.offsets().end()
                    && header.leader_epoch < log.last_epoch()
                {
                    return Ok(());
                }
                let _: Replayed = self.replay_into(log, &batch, gap).await?;
            }
            self.bound_memory().await?;
        }
        Ok(())
    }
}
