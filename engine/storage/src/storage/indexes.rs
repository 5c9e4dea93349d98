//! Keeps the index entries of a shard's open segments within their share of `cache.bytes`.

use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_log::bounds::CLOSING_RETRY_MS;
use thalweg_engine_log::log::spill_indexes;
use thalweg_engine_log::volume::Volume;

use super::Storage;
use crate::bounds::CHECKPOINT_SYNCS_MAX;

impl Storage {
    /// Writes index entries to files on request. Each log directory has its own task, so that a hung disk
    /// blocks only its own entries.
    pub(super) async fn spill_indexes_when_asked(self: Rc<Self>, volume: Rc<Volume>) {
        while !self.closing.get() {
            volume.index_spill_wanted.notified().await;
            if !self.spill_indexes(&volume).await {
                self.io.sleep(Duration::from_millis(CLOSING_RETRY_MS)).await;
            }
        }
    }

    /// Writes index entries to files, starting with the logs that have the most. Returns false if a write failed.
    async fn spill_indexes(&self, volume: &Rc<Volume>) -> bool {
        let mut logs = self.logs_on(volume, |log| log.index_entry_bytes() > 0);
        logs.sort_by_key(|log| Reverse(log.index_entry_bytes()));
        let mut is_written = true;
        for some in logs.chunks(CHECKPOINT_SYNCS_MAX) {
            if self.cold.indexes.is_half_free() || self.closing.get() || volume.failure().is_some() {
                break;
            }
            let spill = |log: Rc<thalweg_engine_log::log::Log>| async move { spill_indexes(&log).await };
            for (log, outcome) in self.each(some.to_vec(), CHECKPOINT_SYNCS_MAX, spill).await {
                let Err(failure) = outcome else { continue };
                // The volume reports a full disk once for all its logs.
                if std::mem::take(&mut is_written) && !failure.is_no_space() {
                    tracing::warn!("Failed to write the index of {}: {failure}. Retrying", log.name());
                }
            }
        }
        is_written
    }
}
