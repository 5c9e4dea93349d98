//! The state of the disk under a log directory: its free space, its load and write latency, and whether it has failed.
//!
//! Acknowledged records must fit when they are flushed to segments, so appends are rejected while less than a
//! reserve is free, or after a segment write found the disk full. Some appends are still accepted then,
//! depending on their [`Claim`], because freeing space depends on them. Free space is queried off the shard's
//! thread. Decisions use the latest sample, minus the claims of all shards that it does not include yet
//! (`ledger`).

mod budget;
mod delay;
mod discard;
mod files;
mod ledger;
pub mod linger;
mod load;
mod offline_links;
mod pulse;
mod purge;
mod reserve_file;
mod write_behind;

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub use budget::{Budget, Job, Share, Turn};
pub use delay::{DelayCause, DelayTotals, Delays};
pub use discard::{Discarder, settled_users};
pub use files::SegmentFiles;
pub(crate) use files::forbids_writing;
use ledger::Account;
pub use ledger::{InodeLoan, Ledgers};
pub(crate) use ledger::{Ledger, SpaceClaim};
pub use load::Load;
pub use offline_links::OfflineLinks;
pub(crate) use pulse::Wait;
pub use pulse::{Pulse, StepCounts};
pub use purge::{purge, purge_slowly};
pub use reserve_file::{ReserveFile, is_reserve_file};
use thalweg_engine_io::error::{AppendError, IoFailure};
use thalweg_engine_io::io::{Monotonic, Query};
use thalweg_engine_io::meter::Histogram;
use thalweg_engine_io::reactor::Io;
pub use write_behind::WriteBehind;

use crate::bounds::{
    DISCARD_URGENT_SHARE, DISK_CREDIT_BYTES_MAX, DISK_CREDIT_SHARE, DISK_FULL_FOR, DISK_LOW_BYTES,
    DISK_RESERVE_BYTES, DISK_SPACE_EVERY_MS, DISK_SPACE_EVERY_MS_WHEN_LOW, DISK_SPACE_TIMEOUT,
    SHORT_DISK_DELAY,
};

/// The assumed size of a file system that reports none, such as ramfs and some FUSE file systems. Only a failed write shows that it
/// is full.
const UNLIMITED_BYTES: u64 = 1 << 62;

/// A flag that is set once any shard has seen a log directory fail. All shards share it.
#[derive(Clone, Debug, Default)]
pub struct FailedMark {
    has_failed: Arc<AtomicBool>,
    /// The claimed disk space of each file system. It is shared by all log directories, like `offline_links`.
    pub ledgers: Ledgers,
    pub offline_links: OfflineLinks,
}

impl FailedMark {
    pub fn set(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    pub fn is_set(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }
}

/// The free space below which appends are rejected. A small disk keeps a smaller reserve.
pub fn reserve_bytes_of(total_bytes: u64) -> u64 {
    DISK_RESERVE_BYTES.min(total_bytes / 50)
}

/// How much of a disk's reserve an append may use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Claim {
    /// The append may not use the reserve.
    Spare,
    /// The append may use half of the reserve. The other half is for shutdown, startup, and operations that free space.
    Reserve,
    /// The append may use all free space. This is for metadata changes, such as deletions and shorter
    /// retention, which free space.
    All,
}

/// A query of the free space that has not returned.
struct PendingQuery {
    result: Query<(u64, u64)>,
    began: Monotonic,
    /// The ledger's settled bytes when the query began. The result may not include bytes that were settled later.
    settled_bytes: u64,
}

/// The free space of a disk, as one shard sees it.
pub struct DiskSpace {
    io: Io,
    dir: PathBuf,
    free_bytes: Cell<u64>,
    total_bytes: Cell<u64>,
    /// When an append last triggered a query of the free space. `refreshed` is the last query for any reason.
    requested: Cell<Option<Monotonic>>,
    refreshed: Cell<Option<Monotonic>>,
    query: RefCell<Option<PendingQuery>>,
    account: Account,
    /// The part of the ledger's claims that `free_bytes` includes.
    sampled_bytes: Cell<u64>,
    /// The last query failed. The failure is logged only once.
    is_unknown: Cell<bool>,
    budget: Rc<Budget>,
    /// When a segment write last failed with ENOSPC, unless one has succeeded since.
    full: Cell<Option<Monotonic>>,
    /// Commits that failed with ENOSPC and are being retried.
    blocked_commits: Cell<usize>,
    /// Less than the reserve was free at the last check.
    short: Cell<bool>,
    /// Whether more than the reserve was free at the last call of `has_regained_space`.
    had_space: Cell<bool>,
    /// Latency of the writes that an acknowledgement waits for.
    pub write_latency: Histogram,
    delays: Delays,
}

/// A guard that makes the disk count as full, so that appends are rejected until it is dropped.
pub(crate) struct BlockedCommit<'a>(&'a DiskSpace);

impl Drop for BlockedCommit<'_> {
    fn drop(&mut self) {
        let room = self.0;
        room.change(|| room.blocked_commits.set(room.blocked_commits.get() - 1));
    }
}

impl DiskSpace {
    /// Tracks a file system that nothing else in this process writes to.
    pub fn new(io: &Io, dir: &Path) -> DiskSpace {
        DiskSpace::with_ledger(io, dir, Arc::default())
    }

    pub fn with_ledger(io: &Io, dir: &Path, ledger: Arc<Ledger>) -> DiskSpace {
        DiskSpace {
            io: io.clone(),
            dir: dir.to_path_buf(),
            delays: Delays::new(io, Arc::clone(&ledger.pulse)),
            free_bytes: Cell::new(UNLIMITED_BYTES),
            total_bytes: Cell::new(UNLIMITED_BYTES),
            requested: Cell::new(None),
            refreshed: Cell::new(None),
            query: RefCell::new(None),
            budget: Budget::new(Arc::clone(&ledger.device)),
            account: Account::new(ledger),
            sampled_bytes: Cell::new(0),
            is_unknown: Cell::new(false),
            full: Cell::new(None),
            blocked_commits: Cell::new(0),
            short: Cell::new(false),
            had_space: Cell::new(true),
            write_latency: Histogram::default(),
        }
    }

    /// # Errors
    /// [`AppendError::NoSpace`].
    pub fn check(&self) -> Result<(), AppendError> {
        self.update_sample();
        let (reserve_bytes, free_bytes) = (self.reserve_bytes(), self.free_bytes());
        // Hysteresis: appends resume only with a margin above the reserve, so that the state does not flap.
        let enough = if self.short.get() { reserve_bytes + reserve_bytes / 4 } else { reserve_bytes };
        self.note_short(free_bytes < enough, free_bytes);
        if self.is_full() || self.short.get() {
            return Err(AppendError::NoSpace { dir: self.dir.clone(), free_bytes, reserve_bytes });
        }
        Ok(())
    }

    /// Checks that an append with this claim may write `bytes` more.
    ///
    /// # Errors
    /// [`AppendError::NoSpace`].
    pub fn check_claim(&self, claim: Claim, bytes: u64) -> Result<(), AppendError> {
        self.check_free(claim, bytes)?;
        if self.has_credit(bytes) {
            return Ok(());
        }
        let spare_bytes = self.spare_bytes().saturating_sub(bytes);
        self.account.raise_credit(bytes + (spare_bytes / DISK_CREDIT_SHARE).min(DISK_CREDIT_BYTES_MAX));
        // Another shard may have claimed the same space meanwhile.
        self.check_free(claim, bytes).inspect_err(|_| self.account.release_credit())
    }

    /// Whether other shards already count `bytes` more of this shard's appends as used.
    pub fn has_credit(&self, bytes: u64) -> bool {
        self.account.credit() >= bytes
    }

    /// Claims `bytes` if they fit without using the reserve.
    pub fn claim_spare(&self, bytes: u64) -> Option<SpaceClaim> {
        if !self.fits_above_reserve(bytes) {
            return None;
        }
        let claim = SpaceClaim::new(&self.account.ledger, bytes);
        if self.free_bytes() >= self.reserve_bytes() {
            return Some(claim);
        }
        claim.cancel();
        None
    }

    fn check_free(&self, claim: Claim, bytes: u64) -> Result<(), AppendError> {
        match claim {
            Claim::Spare => self.check(),
            Claim::Reserve => {
                self.update_sample();
                let (reserve_bytes, free_bytes) = (self.reserve_bytes() / 2, self.free_bytes());
                if self.is_full() || free_bytes < reserve_bytes.saturating_add(bytes) {
                    return Err(AppendError::NoSpace { dir: self.dir.clone(), free_bytes, reserve_bytes });
                }
                Ok(())
            }
            Claim::All => Ok(()),
        }
    }

    fn note_short(&self, short: bool, free_bytes: u64) {
        if self.short.replace(short) == short {
            return;
        }
        let (dir, reserve_bytes) = (self.dir.display(), self.reserve_bytes());
        if short {
            tracing::error!(
                event = "disk_space_low",
                "Log directory {dir} is low on disk space: {free_bytes} bytes are free, and {reserve_bytes} \
                 are reserved for flushing acknowledged records. Appends are rejected until space is freed"
            );
        } else {
            tracing::info!("Log directory {dir} has free space again. Accepting appends");
        }
    }

    /// Waits for `delay`, but only briefly while appends are rejected for lack of space. Producers would time out before a deletion
    /// frees any.
    pub async fn sleep_unless_short(&self, delay: Duration) {
        let end = self.io.now().after(delay);
        loop {
            self.io.sleep_until(end.min(self.io.now().after(SHORT_DISK_DELAY))).await;
            if self.io.now() >= end || self.check().is_err() {
                return;
            }
        }
    }

    /// Whether `bytes` more fit without using the reserve.
    pub fn fits_above_reserve(&self, bytes: u64) -> bool {
        self.check().is_ok() && self.spare_bytes() >= bytes
    }

    /// Bytes that may be taken without touching the reserve.
    pub fn spare_bytes(&self) -> u64 {
        self.update_sample();
        self.free_bytes().saturating_sub(self.reserve_bytes())
    }

    /// The bytes that will be free once all shards have written what they claimed. This shard's unused credit
    /// counts as free.
    fn free_bytes(&self) -> u64 {
        let covered = self.sampled_bytes.get() + self.account.credit();
        self.free_bytes.get().saturating_sub(self.account.ledger.claimed().saturating_sub(covered))
    }

    fn reserve_bytes(&self) -> u64 {
        reserve_bytes_of(self.total_bytes.get())
    }

    /// Free and total bytes of the file system in the last sample; None if that query failed, or it reports no size.
    pub fn space(&self) -> Option<(u64, u64)> {
        self.update_sample();
        let is_known = !self.is_unknown.get() && self.total_bytes.get() != UNLIMITED_BYTES;
        is_known.then(|| (self.free_bytes.get(), self.total_bytes.get()))
    }

    /// Whether so little is free that deletions must not be paced.
    pub fn needs_space_urgently(&self) -> bool {
        self.space().is_some_and(|(free, total)| free < total / DISCARD_URGENT_SHARE)
    }

    fn update_sample(&self) {
        if self.is_due(self.requested.get()) {
            self.requested.set(Some(self.io.cached_now()));
            self.start_query();
        }
        self.take_result();
    }

    /// Keeps the sample current while nothing is appended. Call it several times a second.
    pub fn refresh(&self) {
        self.account.release_credit();
        self.account.settle();
        if self.is_due(self.refreshed.get()) {
            self.start_query();
        }
        self.take_result();
        if self.full.get().is_some_and(|at| self.io.cached_now().since(at) > DISK_FULL_FOR) {
            self.set_full(false);
        }
    }

    fn is_due(&self, last: Option<Monotonic>) -> bool {
        let is_short = self.free_bytes() < DISK_LOW_BYTES;
        let every_ms = if is_short { DISK_SPACE_EVERY_MS_WHEN_LOW } else { DISK_SPACE_EVERY_MS };
        last.is_none_or(|at| self.io.cached_now().since(at).as_millis() >= u128::from(every_ms))
    }

    /// Starts a query of the free space unless one is in flight, so that a hung file system blocks only one thread.
    fn start_query(&self) {
        self.account.settle();
        let settled_bytes = self.account.ledger.settled();
        if self.refreshed.replace(Some(self.io.cached_now())).is_none() {
            // The first query blocks: it runs when the volume is opened, and every decision needs its result.
            self.sampled_bytes.set(settled_bytes);
            return self.note_space(self.io.driver().disk_space(&self.dir));
        }
        self.take_result();
        self.query.borrow_mut().get_or_insert_with(|| PendingQuery {
            result: self.io.driver().query_space(&self.dir),
            began: self.io.cached_now(),
            settled_bytes,
        });
    }

    /// Only a sample shows freed space, so a disk would appear to fill up if flushes kept adding up while queries fail or hang.
    fn take_result(&self) {
        let mut query = self.query.borrow_mut();
        let Some(pending) = query.as_mut() else { return };
        if let Poll::Ready(space) = pending.result.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            self.sampled_bytes.set(pending.settled_bytes);
            *query = None;
            self.note_space(space);
        } else if self.io.cached_now().since(pending.began) > DISK_SPACE_TIMEOUT {
            self.account.settle();
            pending.settled_bytes = self.account.ledger.settled();
            self.sampled_bytes.set(pending.settled_bytes);
        }
    }

    fn note_space(&self, space: std::io::Result<(u64, u64)>) {
        let was_unknown = self.is_unknown.replace(space.is_err());
        match space {
            Ok((free, total)) => {
                let (free, total) =
                    if total == 0 { (UNLIMITED_BYTES, UNLIMITED_BYTES) } else { (free, total) };
                self.free_bytes.set(free);
                self.total_bytes.set(total);
            }
            Err(_) if was_unknown => (),
            Err(error) => {
                tracing::warn!("Failed to read the free disk space of {}: {error}", self.dir.display())
            }
        }
    }

    /// Runs a write that an acknowledgement waits for, and records its latency.
    pub async fn timed_write<T>(&self, write: impl Future<Output = T>) -> T {
        let began = self.io.now();
        let output = self.delays.write(Wait::DurableWrite, write).await;
        self.write_latency.observe(self.io.now().since(began));
        output
    }

    /// What slow commits have waited for.
    pub fn delays(&self) -> &Delays {
        &self.delays
    }

    /// Records that `bytes` were appended.
    pub fn appended(&self, bytes: u64) {
        self.account.append(bytes);
    }

    /// The disk's budget for background I/O.
    pub fn budget(&self) -> &Rc<Budget> {
        &self.budget
    }

    /// `bytes` were written to segments. They count as used until a sample includes them.
    pub fn flushed(&self, bytes: u64) {
        if self.account.flush(bytes) >= DISK_CREDIT_BYTES_MAX {
            self.account.settle();
        }
    }

    /// Records that `bytes` of appended data will never be flushed, because their log was dropped.
    pub fn discarded(&self, bytes: u64) {
        self.account.discard(bytes);
    }

    /// Records that a segment write or allocation failed with ENOSPC (`true`), or succeeded again (`false`).
    pub fn set_full(&self, full: bool) {
        self.change(|| self.full.set(full.then(|| self.io.cached_now())));
    }

    /// Records that a commit failed with ENOSPC and is being retried.
    pub(crate) fn block_commit(&self) -> BlockedCommit<'_> {
        self.change(|| self.blocked_commits.set(self.blocked_commits.get() + 1));
        BlockedCommit(self)
    }

    /// Whether the disk counts as full although space has become free since the last call, so that a write should be tried again.
    pub fn has_regained_space(&self) -> bool {
        let has_space = self.spare_bytes() > 0;
        !self.had_space.replace(has_space) && has_space && self.is_full()
    }

    /// Whether `failure` says that the disk is full although it has free space: it lacks inodes, or a quota is used up. Appends are
    /// not rejected ahead of that, so nothing is left for the files that a deletion would usually wait for.
    pub fn is_hidden_shortage(&self, failure: &IoFailure) -> bool {
        failure.is_no_space() && self.spare_bytes() > 0
    }

    /// Whether a checkpoint of any shard is using the inode of a [reserve file](ReserveFile::lend_inode) on this file system. A new
    /// segment would take that inode for good.
    pub fn is_inode_lent(&self) -> bool {
        self.account.ledger.has_inode_loans()
    }

    /// Whether a write has found no space.
    pub fn is_full(&self) -> bool {
        self.full.get().is_some() || self.blocked_commits.get() > 0
    }

    /// Applies `change`, and logs a message if the disk becomes full or stops being full.
    fn change(&self, change: impl FnOnce()) {
        let was_full = self.is_full();
        change();
        if self.is_full() == was_full {
            return;
        }
        self.requested.set(None);
        let dir = self.dir.display();
        if was_full {
            tracing::info!("Log directory {dir} has free space again. Accepting appends");
        } else {
            tracing::error!(
                event = "log_dir_full",
                "Log directory {dir} is full: it has run out of space or inodes (df -i), or exceeds a quota. Appends are \
                 rejected until space is freed. No acknowledged record is lost"
            );
        }
    }

    pub fn unwritten_bytes(&self) -> u64 {
        self.account.unwritten()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

    use super::*;

    const DISK_BYTES: u64 = 100 << 20;

    /// A disk to which its whole size was flushed during a query.
    fn filled_during(result: Query<(u64, u64)>) -> (SimRunner, DiskSpace) {
        let world = SimWorld::new(SimOptions { disk_bytes: DISK_BYTES, ..SimOptions::new(1) });
        world.make_dirs("/data").unwrap();
        let runner = SimRunner::new(&world, 1);
        let room = DiskSpace::new(runner.io(0), "/data".as_ref());
        room.check().unwrap();
        room.query.replace(Some(PendingQuery { result, began: room.io.cached_now(), settled_bytes: 0 }));
        room.appended(DISK_BYTES);
        room.flushed(DISK_BYTES);
        (runner, room)
    }

    #[test]
    fn a_sample_does_not_free_what_was_flushed_during_its_query() {
        let (_runner, room) = filled_during(Box::pin(ready(Ok((DISK_BYTES, DISK_BYTES)))));
        assert!(room.check().is_err());
    }

    /// If each shard counted only its own records, together they would use the free space several times over.
    #[test]
    fn all_shards_together_claim_no_more_than_the_free_space() {
        const BATCH_BYTES: u64 = 100_000;
        let world = SimWorld::new(SimOptions { disk_bytes: DISK_BYTES, ..SimOptions::new(1) });
        let (runner, ledger) = (SimRunner::new(&world, 8), Arc::<Ledger>::default());
        let room = |shard| DiskSpace::with_ledger(runner.io(shard), "/".as_ref(), Arc::clone(&ledger));
        let rooms: Vec<_> = (0..8).map(room).collect();
        let (spare_bytes, mut taken) = (rooms[0].spare_bytes(), 30 << 20);
        let allocations: Vec<_> = rooms.iter().filter_map(|room| room.claim_spare(60 << 20)).collect();
        assert_eq!(allocations.len(), 1);
        allocations.into_iter().for_each(SpaceClaim::cancel);
        let _allocation = rooms[0].claim_spare(taken).unwrap();
        let mut claims = 0;
        for room in rooms.iter().cycle().take(10_000) {
            let before = ledger.claimed();
            if room.check_claim(Claim::Spare, BATCH_BYTES).is_ok() {
                room.appended(BATCH_BYTES);
                taken += BATCH_BYTES;
            }
            claims += u64::from(ledger.claimed() != before);
        }
        assert!((spare_bytes - 8 * BATCH_BYTES..=spare_bytes + BATCH_BYTES).contains(&taken), "{taken}");
        assert!(claims < taken / BATCH_BYTES / 2, "{claims} appends wrote to the shared count");
        assert!(rooms.iter().all(|room| room.check_claim(Claim::Reserve, 1000).is_ok()));
    }

    #[test]
    fn a_file_system_without_a_size_is_full_only_after_a_failed_write() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions { disk_bytes: 0, ..SimOptions::new(1) }), 1);
        let room = DiskSpace::new(runner.io(0), "/".as_ref());
        let accepted = || [Claim::Spare, Claim::Reserve].map(|claim| room.check_claim(claim, 1000).is_ok());
        assert_eq!(accepted(), [true; 2]);
        assert!(room.claim_spare(DISK_BYTES).is_some());
        assert_eq!(room.space(), None);
        room.set_full(true);
        assert_eq!(accepted(), [false; 2]);
    }

    #[test]
    fn a_query_that_hangs_rejects_appends_only_until_its_timeout() {
        let (runner, room) = filled_during(Box::pin(pending()));
        assert!(room.check().is_err());
        runner.run_for(2 * DISK_SPACE_TIMEOUT).unwrap();
        // Updates the shard's cached time.
        room.io.now();
        room.check().unwrap();
    }
}
