//! Chooses the journal lane for a log's batches, and switches lanes at run time.
//!
//! Lanes commit independently, and after a power loss the cached lane may have lost any part of its end. So a
//! log switches only when a durable checkpoint covers all of its data. The old lane is then not needed for
//! recovery, and the next append continues durable segments. Appends wait until a switch to `disk` is
//! complete, so every later acknowledgement means stable storage.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_format::options::LogOptions;
use thalweg_engine_io::error::{AppendError, IoFailure};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_journal::disk::DelayCause;
use thalweg_engine_journal::journal::Lane;

use crate::log::append::Admission;
use crate::log::{AppendLock, Log, LogState};

impl Log {
    /// Replaces the options, starting with the next append. Written data stays as it is, and
    /// `index.interval.bytes`, `segment.index.bytes` and `segment.jitter.ms` apply from the next segment on.
    ///
    /// After a change to `durability=disk` appends first wait until everything before them is on stable
    /// storage. See [`apply_durability`](Self::apply_durability).
    pub fn set_options(&self, options: Arc<LogOptions>) {
        let mut state = self.state.borrow_mut();
        let stronger = options.lane() == Lane::Durable && state.journal().lane() == Lane::Cached;
        self.appender.note_options(stronger && !state.is_drained());
        state.set_options(self.volume().options.copy_of(options));
    }

    /// Disables retention and compaction until [`set_options`](Self::set_options) is called.
    pub fn await_options(&self) {
        self.appender.await_options();
    }

    /// Whether [`options`](Self::options) are the topic's. In a cluster, a log that was loaded at startup has
    /// the broker's defaults until the topic's configuration arrives.
    pub fn has_topic_options(&self) -> bool {
        self.appender.has_topic_options()
    }

    /// Completes a change of `durability`, pausing appends if necessary. When it returns, every later
    /// acknowledgement has the new guarantee.
    ///
    /// # Errors
    /// If earlier appends cannot be made durable; appends then fail with the same error until they can. A
    /// change to a weaker durability never fails: the log keeps the stronger guarantee for the time being.
    pub fn apply_durability(self: &Rc<Self>) -> Boxed<'_, Result<(), AppendError>> {
        Box::pin(async move {
            let wanted = self.options().lane();
            self.volume().open_lane(wanted).await;
            if self.state().journal().lane() == wanted {
                return Ok(());
            }
            let change = async {
                // A truncation holds the lock until its checkpoint is written, which a full disk delays indefinitely.
                let lock = Admission::to(self).lock().await?;
                self.change_lane(&lock).await
            };
            match change.await {
                Err(error) if wanted == Lane::Cached => {
                    tracing::info!(
                        "Failed to lower the durability of {}: {error}. It keeps durability=disk for now",
                        self.name
                    );
                    Ok(())
                }
                outcome => outcome,
            }
        })
    }

    /// Waits until the log may switch lanes.
    pub(crate) fn change_lane<'a>(
        self: &'a Rc<Self>,
        lock: &'a AppendLock,
    ) -> Boxed<'a, Result<(), AppendError>> {
        super::delayed(self, DelayCause::LogSetup, async move {
            loop {
                self.state().check_appendable()?;
                let end = {
                    let state = self.state.borrow();
                    if state.is_drained() || state.journal().lane() == state.options().lane() {
                        break;
                    }
                    state.end()
                };
                self.wait_committed(end - 1).await?;
                self.volume().try_checkpointed().await?;
                if self.flusher.is_failing() {
                    // The checkpoint left this log out because its writes fail, so waiting for another one would never end.
                    let error = io::Error::other(
                        "the previous write failed (see the earlier error in the broker log)",
                    );
                    return Err(IoFailure::new("write", self.directory(), error).into());
                }
            }
            self.appender.note_lane_switched(lock);
            Ok(())
        })
    }
}

impl LogState {
    /// Whether a durable checkpoint covers all appended data, so that no journal is needed to recover it.
    pub(crate) fn is_drained(&self) -> bool {
        self.offsets().checkpointed().end() >= self.end()
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_format::options::Durability;

    use super::*;

    #[test]
    fn flush_settings_raise_the_durability_to_disk() {
        let os = LogOptions { durability: Durability::Os, ..LogOptions::default() };
        assert_eq!(os.effective_durability(), Durability::Os);
        assert_eq!(LogOptions { flush_ms: 1000, ..os.clone() }.effective_durability(), Durability::Disk);
        assert_eq!(LogOptions { flush_messages: 1, ..os }.effective_durability(), Durability::Disk);
    }
}
