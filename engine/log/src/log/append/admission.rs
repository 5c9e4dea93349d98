//! Backpressure: what an append waits for before it gets its offsets, and when it is refused instead. A producer's append, a
//! follower's and an atomic one all ask here.
//!
//! Invariant: every wait ends with an error once the append would be refused, unless it may use all disk space.

use std::time::Duration;

use thalweg_engine_io::error::AppendError;
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::reactor::sync::OwnedPermit;
use thalweg_engine_journal::disk::{Claim, DelayCause};

use crate::bounds::MEMORY_EVERY_MS;
use crate::log::{AppendLock, Log};

/// One append's claim on disk space and memory.
#[derive(Clone, Copy)]
pub(crate) struct Admission<'l> {
    log: &'l Log,
    claim: Claim,
}

impl<'l> Admission<'l> {
    /// With the claim of the log's topic.
    pub fn to(log: &'l Log) -> Admission<'l> {
        let claim = match () {
            () if log.id.is_metadata() => Claim::All,
            () if log.state().options().uses_reserve => Claim::Reserve,
            () => Claim::Spare,
        };
        Admission { log, claim }
    }

    pub fn with_at_least(self, claim: Claim) -> Admission<'l> {
        Admission { claim: self.claim.max(claim), ..self }
    }

    /// Whether the append waits for memory. Metadata and appends that may use the reserve, such as transaction markers, do not.
    pub fn has_backpressure(self) -> bool {
        self.claim == Claim::Spare
    }

    /// Checks that `bytes` more would be accepted now.
    pub fn check(self, bytes: usize) -> Result<(), AppendError> {
        let Admission { log, claim } = self;
        match claim {
            Claim::All => log.volume().check_acknowledging(),
            claim if log.files.is_on_other_disk() => {
                log.volume().check_writable(claim, 0)?;
                log.files.disk_space().check_claim(claim, bytes as u64)
            }
            claim => log.volume().check_writable(claim, bytes),
        }
    }

    /// Checks again after the waits, during which other appends may have used up the free space.
    pub fn confirm(self, bytes: usize) -> Result<(), AppendError> {
        let has_credit = self.claim != Claim::Reserve && self.log.files.disk_space().has_credit(bytes as u64);
        if has_credit { Ok(()) } else { self.check(bytes) }
    }

    /// Takes the append lock, but fails if the disk becomes full while it waits.
    pub async fn lock(self) -> Result<AppendLock, AppendError> {
        let Admission { log, claim } = self;
        match log.appender.try_lock() {
            Some(lock) => Ok(lock),
            None => Box::pin(log.volume().wait_unless_full(claim, log.appender.lock())).await,
        }
    }

    /// Waits until the tail cache has room, and `bytes` fit the limit on uncommitted data.
    pub async fn admit(self, bytes: usize) -> Result<OwnedPermit, AppendError> {
        if self.log.tails.is_full() {
            self.wait_for_memory().await?;
        }
        self.log.volume().admit(self.claim, bytes).await
    }

    fn wait_for_memory(self) -> Boxed<'l, Result<(), AppendError>> {
        delayed(self.log, DelayCause::Memory, async move {
            let (log, volume) = (self.log, self.log.volume());
            while self.has_backpressure() && log.tails.is_full_for(&volume.tails) {
                let freed = log.tails.freed();
                if !log.tails.reclaim(&volume.tails) {
                    break;
                }
                log.tails.write_oldest(&volume.tails);
                // Poll with a timeout, because the log whose flush would free memory may fail meanwhile.
                let _ = log.io.timeout(Duration::from_millis(MEMORY_EVERY_MS), freed).await;
                log.state().check_appendable()?;
                self.check(0)?;
            }
            Ok(())
        })
    }
}

/// Boxes a rare step that appends wait for, and records it if it is slow.
pub(crate) fn delayed<'a, T>(
    log: &'a Log,
    cause: DelayCause,
    step: impl Future<Output = T> + 'a,
) -> Boxed<'a, T> {
    Box::pin(async move { log.volume().disk_space.delays().wait(cause, step).await })
}
