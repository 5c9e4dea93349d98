//! Replays spill files (`thalweg-rest.*`): batches of logs that could not be flushed, which the journals may
//! no longer have.

use std::rc::Rc;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, ReadError, StartError};
use thalweg_engine_journal::journal::spill::{SpillFileId, SpillReader};
use thalweg_engine_log::log::Log;

use super::Replay;
use crate::recovery::scan::corruption;

impl Replay<'_> {
    /// Replays the spill files that continue their logs. It runs before the journal replay, and again after
    /// it (`is_last`) for what is still missing. A file that begins after its log's end is newer than the
    /// checkpoint, for which the journals are then sufficient.
    pub(super) async fn replay_spill_files(&mut self, is_last: bool) -> Result<(), StartError> {
        for spill in self.dir.past.spills() {
            let Some(log) = self.logs.replayed(spill.partition).cloned() else { continue };
            if log.end().get() >= spill.end {
                continue;
            }
            let path = self.dir.path.join(spill.file_name());
            let damage = if log.end().get() >= spill.start {
                match self.replay_spill_file(spill, &log).await? {
                    Ok(()) => continue,
                    Err(damage) => damage,
                }
            } else if self.dir.past.is_distrusted() {
                let end = log.end().get();
                let what =
                    format!("offset gap: the log ends at offset {end}, but this spill file starts later");
                corruption(&path, 0, Offset::new(spill.start), what)
            } else {
                continue;
            };
            if is_last && log.end().get() < spill.end {
                self.logs.refuse(spill.partition, damage);
            }
        }
        Ok(())
    }

    /// Replays one spill file. The inner error says why the log did not get all of its records.
    async fn replay_spill_file(
        &mut self,
        spill: SpillFileId,
        log: &Rc<Log>,
    ) -> Result<Result<(), Corruption>, StartError> {
        let path = self.dir.path.join(spill.file_name());
        let mut reader = SpillReader::open(&self.dir.io, &path, self.dir.past.journal, spill).await?;
        loop {
            let part = match reader.next().await {
                Ok(Some(part)) => part,
                Ok(None) if log.end().get() >= spill.end => return Ok(Ok(())),
                Ok(None) => {
                    let what = format!("the spill file ends early, at offset {}", log.end().get());
                    return Ok(Err(corruption(&path, 0, Offset::new(spill.end), what)));
                }
                Err(ReadError::Corrupt(damage)) => return Ok(Err(damage)),
                Err(ReadError::Io(failure)) => return Err(failure.into()),
                Err(error) => return Err(StartError::Unsupported(error.to_string())),
            };
            for (batch, gap) in part.stored_batches() {
                self.replay_into(log, &batch, gap).await?;
            }
            self.bound_memory().await?;
        }
    }
}
