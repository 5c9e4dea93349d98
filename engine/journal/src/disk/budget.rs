//! The budget for a disk's background I/O, which all shards and log directories on that disk share.
//!
//! Commits wait behind whatever else the device is doing. Each [`Job`] knows a pace that is harmless while it runs alone. While it
//! runs, it holds a [`Share`], which says into how many [parts](Share::parts) that pace is divided:
//!
//! - The shards that do the same job divide its pace, so sixteen of them load the disk as one does, and a single one is not slowed.
//! - A job that can wait also yields to the other kinds that are running.
//! - Without producers on the disk, nothing is divided.
//!
//! A job that must outpace the producers limits its own pauses by its shard's [`Load`], so the budget never lets a backlog grow.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;
use thalweg_engine_io::reactor::Io;

use super::load::Load;
use crate::bounds::{DISK_IDLE_AFTER, TURN_WAIT_MAX};

/// A kind of background I/O.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Job {
    /// Reads of old records for consumers and followers.
    Read,
    /// Writes of full chunks.
    Flush,
    /// Writes that make room in the tail cache.
    Eviction,
    /// Syncs of many logs in turn.
    Sweep,
    /// Rolls and deletions of many logs in turn.
    Retention,
    /// Freeing the blocks of a deleted file.
    Discard,
    /// Compaction, and moves between log directories.
    Rewrite,
}

const JOBS: usize = Job::Rewrite as usize + 1;

impl Job {
    /// The others delay readers, or hold back memory or disk space that producers soon need.
    fn can_wait(self) -> bool {
        matches!(self, Job::Discard | Job::Rewrite)
    }
}

/// What the shards share of a disk's budget.
#[derive(Debug, Default)]
pub(super) struct Device {
    /// Until when the disk counts as having producers.
    busy_until: AtomicU64,
    /// By job, how many budgets hold a share of it.
    workers: [AtomicU32; JOBS],
}

/// One shard's access to a disk's budget.
pub struct Budget {
    device: Arc<Device>,
    load: Load,
    /// By job, how many shares are held, and how long its last [`Turn`] has taken.
    shares: [Cell<u32>; JOBS],
    last_turns: [Cell<Duration>; JOBS],
}

/// Counts its shard among those that do a job, until it is dropped.
pub struct Share {
    budget: Rc<Budget>,
    job: Job,
}

/// The share of one read or write.
pub struct Turn {
    share: Share,
    io: Io,
    began: Monotonic,
}

impl Budget {
    pub(super) fn new(device: Arc<Device>) -> Rc<Budget> {
        let (load, shares, last_turns) = Default::default();
        Rc::new(Budget { device, load, shares, last_turns })
    }

    /// Writes to the shared state at most once per [`DISK_IDLE_AFTER`], so that shards do not contend for its cache line.
    #[inline]
    pub fn note_append(&self, bytes: usize, now: Monotonic) {
        self.load.note_append(bytes, now);
        if !self.has_producers(now.after(DISK_IDLE_AFTER)) {
            self.device.busy_until.store(now.after(2 * DISK_IDLE_AFTER).0, Relaxed);
        }
    }

    /// Whether any shard has appended to the disk lately.
    #[inline]
    pub fn has_producers(&self, now: Monotonic) -> bool {
        now.0 < self.device.busy_until.load(Relaxed)
    }

    pub fn has_same_disk(&self, other: &Budget) -> bool {
        Arc::ptr_eq(&self.device, &other.device)
    }

    /// This shard's appends to the disk.
    pub fn load(&self) -> &Load {
        &self.load
    }

    /// How long a step on `bytes` may take at most, for the job to be `factor` times as fast as this shard's producers.
    pub fn time_to_outpace(&self, bytes: u64, factor: f64, now: Monotonic) -> Duration {
        let rate = if self.load.quiet_for(now) < DISK_IDLE_AFTER { self.load.rates().bytes } else { 0.0 };
        Duration::from_secs_f64(bytes as f64 / (rate * factor).max(1.0))
    }

    pub fn join(self: &Rc<Self>, job: Job) -> Share {
        let held = &self.shares[job as usize];
        if held.replace(held.get() + 1) == 0 {
            self.device.workers[job as usize].fetch_add(1, Relaxed);
        }
        Share { budget: Rc::clone(self), job }
    }

    /// Waits before a read or write, for as long as one has last taken for each other shard that does the job. So the disk's queue stays
    /// about as short as with one shard, however fast the disk is. `wait_max` gets the number of parts.
    pub async fn take_turn(
        self: &Rc<Self>,
        io: &Io,
        job: Job,
        wait_max: impl FnOnce(u32) -> Duration,
    ) -> Turn {
        let share = self.join(job);
        let parts = share.parts(io.cached_now());
        let wait =
            (self.last_turns[job as usize].get() * (parts - 1)).min(TURN_WAIT_MAX).min(wait_max(parts));
        if !wait.is_zero() {
            io.sleep(wait).await;
        }
        Turn { share, io: io.clone(), began: io.cached_now() }
    }
}

impl Share {
    /// By how much the job must slow down now. At least 1.
    pub fn parts(&self, now: Monotonic) -> u32 {
        if !self.budget.has_producers(now) {
            return 1;
        }
        let workers = self.budget.device.workers.each_ref().map(|workers| workers.load(Relaxed));
        let kinds = workers.iter().map(|workers| u32::from(*workers > 0)).sum();
        workers[self.job as usize] * if self.job.can_wait() { kinds } else { 1 }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let held = &self.budget.shares[self.job as usize];
        if held.replace(held.get() - 1) == 1 {
            self.budget.device.workers[self.job as usize].fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.share.budget.last_turns[self.share.job as usize].set(self.io.cached_now().since(self.began));
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

    use super::*;

    const NOW: Monotonic = Monotonic(1);

    /// Only the last shard appends.
    fn shards(count: usize) -> Vec<Rc<Budget>> {
        let device = Arc::<Device>::default();
        let budgets = Vec::from_iter((0..count).map(|_| Budget::new(Arc::clone(&device))));
        budgets[count - 1].note_append(100, NOW);
        budgets
    }

    #[test]
    fn the_shards_that_do_a_job_divide_its_pace_while_any_shard_has_producers() {
        let shards = shards(16);
        let (first, second_of_first) = (shards[0].join(Job::Sweep), shards[0].join(Job::Sweep));
        assert_eq!(first.parts(NOW), 1, "the other shards have nothing to do");
        let others = Vec::from_iter(shards[1..].iter().map(|budget| budget.join(Job::Sweep)));
        drop(second_of_first);
        assert_eq!((first.parts(NOW), first.parts(NOW.after(2 * DISK_IDLE_AFTER))), (16, 1));
        drop(others);
        assert_eq!(first.parts(NOW), 1);
    }

    #[test]
    fn a_job_that_can_wait_yields_to_the_other_kinds_and_they_do_not_yield_to_it() {
        let shards = shards(2);
        let jobs = [(0, Job::Rewrite), (1, Job::Rewrite), (0, Job::Discard), (1, Job::Read)];
        let shares = jobs.map(|(shard, job)| shards[shard].join(job));
        assert_eq!(shares.each_ref().map(|share| share.parts(NOW)), [6, 6, 3, 1]);
    }

    #[test]
    fn shards_that_take_turns_keep_about_one_operation_in_flight() {
        const OPERATION: Duration = Duration::from_millis(2);
        for count in [1, 4, 16] {
            let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
            let done = Rc::new(Cell::new(0));
            for budget in shards(count) {
                let (io, done) = (runner.io(0).clone(), Rc::clone(&done));
                let work = async move {
                    loop {
                        budget.note_append(100, io.now());
                        let _turn = budget.take_turn(&io, Job::Flush, |_| Duration::MAX).await;
                        io.sleep(OPERATION).await;
                        done.set(done.get() + 1);
                    }
                };
                runner.io(0).spawn::<()>("flushes", work).detach();
            }
            runner.run_for(1000 * OPERATION).unwrap();
            assert!((900..1200).contains(&done.get()), "{} with {count} shards", done.get());
            runner.io(0).shutdown();
        }
    }
}
