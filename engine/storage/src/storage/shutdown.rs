//! A shard's clean shutdown, after which the next start has nothing to recover.

use std::rc::Rc;

use thalweg_engine_io::error::{IoFailure, StorageError};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_log::log::flush_for_shutdown;
use thalweg_engine_log::volume::Volume;

use super::{CleanStop, Storage};
use crate::bounds::SHUTDOWN_LOGS_MAX;

impl Storage {
    /// Shuts down cleanly: rejects appends, flushes and trims all segments, writes Kafka's index and snapshot
    /// files, and writes a clean checkpoint. The next startup then has nothing to recover.
    ///
    /// # Errors
    /// If data could not be written. The journal keeps it, and the next startup recovers it.
    pub fn shutdown(&self) -> Boxed<'_, Result<(), StorageError>> {
        Box::pin(async move {
            self.closing.set(true);
            self.cleaner.borrow().over.set();
            let logs = self.logs();
            for log in &logs {
                log.close_to_appends();
            }
            self.stop_relocations().await;
            let _cleaned = self.cleaning.acquire(1).await;
            let mut outcome = Ok(());
            for volume in &self.volumes {
                // Close the other log directories cleanly even if this one fails.
                outcome = self.close(volume).await.and(outcome);
                volume.seat.vacate();
            }
            outcome?;
            self.clean.set(true);
            Ok(())
        })
    }

    async fn close(&self, volume: &Rc<Volume>) -> Result<(), IoFailure> {
        volume.release_reserve_file().await;
        for journal in volume.journals() {
            journal.close().await;
        }
        if let Some(failure) = volume.failure() {
            return Err(failure);
        }
        let sound = self.logs_on(volume, |log| log.corruption().is_none());
        let finished =
            self.each(sound, SHUTDOWN_LOGS_MAX, |log| async move { flush_for_shutdown(&log).await }).await;
        finished.into_iter().try_for_each(|(_, outcome)| outcome)?;
        self.checkpoint(volume, true).await
    }

    /// After [`shutdown`](Self::shutdown), waits for that of the shards whose journals and checkpoints this one writes.
    pub async fn outlast_other_shards(&self) {
        for volume in self.volumes.iter().filter(|_| self.closing.get()) {
            volume.seat.outlast_others().await;
        }
    }

    /// The shard's part of the files of a clean shutdown, for
    /// [`write_clean_stop`](super::write_clean_stop). None unless `shutdown` has succeeded.
    pub fn clean_shutdown_state(&self) -> Option<CleanStop> {
        self.clean.get().then(|| CleanStop::of(&self.logs(), &self.volumes, self.broker_epoch.get()))
    }
}
