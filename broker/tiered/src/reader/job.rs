//! A read at one offset, as a task of its own. It outlives the Fetch that has started it, so a store that is slower than the
//! Fetch's wait is still read. It repeats failed attempts for as long as somebody asks for it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use thalweg_engine::id::PartitionId;
use thalweg_engine::io::Monotonic;
use thalweg_engine::log::{Isolation, LogRole, ReadRequest};
use thalweg_engine::reactor::sync::{Latch, Notify, WaitGroup};
use thalweg_runtime::first_of;

use super::bounds::{
    JOBS_MAX, PREPARE_AHEAD_BYTES, READ_BYTES_MAX, READER_IDLE, READER_IDLE_CONTENDED, READER_IDLE_SHORT,
    RETRY_INTERVAL,
};
use super::partition::Partition;
use super::prepare::Prepared;
use super::{Progress, RemoteError, RemoteRecords, Shared, Unavailable};

/// A partition, an offset, and whether the read is for `read_committed`.
pub(super) type JobKey = (PartitionId, i64, bool);

pub(super) fn key(id: PartitionId, offset: i64, isolation: Isolation) -> JobKey {
    (id, offset, isolation == Isolation::Committed)
}

pub(super) struct Job {
    pub partition: Rc<dyn Partition>,
    /// The log's history may differ in another role, and the read is then void.
    pub role: LogRole,
    pub offset: i64,
    pub isolation: Isolation,
    pub bytes_max: usize,
    pub started: Monotonic,
    asked: Cell<Monotonic>,
    waiters: WaitGroup,
    is_prompt: Cell<bool>,
    failure: RefCell<Option<RemoteError>>,
    prepared: RefCell<Option<Prepared>>,
    changed: Notify,
    ended: Latch,
}

impl Job {
    fn progress(&self) -> Progress {
        if self.prepared.borrow().is_some() {
            return Progress::Ready;
        }
        let loading = self.partition.segments().is_none().then_some(Unavailable::List);
        let failure = self.failure.borrow().as_ref().map(RemoteError::cause).or(loading);
        Progress::Waiting { prompt_since: self.is_prompt.get().then_some(self.started), failure }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Tells the fetches that this read is not worth delaying other partitions for.
    pub(super) fn mark_slow(&self) {
        self.is_prompt.set(false);
        self.changed.notify_all();
    }
}

impl Shared {
    /// The state of the read at the request's offset, which is started if necessary.
    pub(super) fn poll(
        self: &Rc<Self>,
        partition: Rc<dyn Partition>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Progress {
        let job = self.job(partition, request, isolation);
        job.map_or(Progress::Waiting { prompt_since: None, failure: None }, |job| job.progress())
    }

    /// The prepared batches that fit the request, which may be none, or else the state of their read.
    pub(super) fn take(
        self: &Rc<Self>,
        partition: Rc<dyn Partition>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Result<RemoteRecords, Progress> {
        let job = self.job(partition, request, isolation);
        let job = job.ok_or(Progress::Waiting { prompt_since: None, failure: None })?;
        let end_offset = job.partition.visible_end(isolation);
        let cut =
            |prepared: &Prepared| prepared.cut(self, request.max_bytes, request.at_least_one, end_offset);
        let taken = job.prepared.borrow().as_ref().map(cut).ok_or_else(|| job.progress())?;
        let Some(records) = taken else {
            return Ok(RemoteRecords { next_offset: request.offset, ..RemoteRecords::default() });
        };
        self.end(&job);
        self.quota.record(self.io.wall_clock_ms(), records.total_bytes as u64);
        self.count(job.partition.id(), |counts| counts.bytes += records.total_bytes as u64);
        self.prepare_next(&job, ReadRequest { offset: records.next_offset, ..*request });
        Ok(records)
    }

    /// Starts the next read of a sequential reader, so that it is validated while this response is sent.
    fn prepare_next(self: &Rc<Self>, taken: &Job, next: ReadRequest) {
        let partition = &taken.partition;
        let is_sequential =
            self.cursors.find(partition.id(), taken.role, next.offset).is_some_and(|cursor| {
                cursor.next_offset == next.offset && cursor.streak.bytes >= PREPARE_AHEAD_BYTES
            });
        if is_sequential
            && self.prefetch_bytes > 0
            && next.offset < partition.local_start().min(partition.visible_end(taken.isolation))
            && !self.memory.has_waiters()
        {
            self.job(
                Rc::clone(partition),
                &ReadRequest { max_bytes: taken.bytes_max, ..next },
                taken.isolation,
            );
        }
    }

    /// Resolves when a read is no longer in the state `seen`, or has ended.
    pub(super) async fn changed(&self, key: JobKey, seen: Progress) {
        let job = self.jobs.borrow().get(&key).cloned();
        let Some(job) = job else {
            if self.jobs.borrow().len() >= JOBS_MAX {
                self.io.sleep(RETRY_INTERVAL).await;
            }
            return;
        };
        let _waiter = job.waiters.enter();
        while !job.ended.is_set() && job.progress() == seen {
            job.changed.notified().await;
        }
        job.asked.set(self.io.cached_now());
    }

    /// Waits for the batches, or for the first failed attempt.
    pub(super) async fn read(
        self: &Rc<Self>,
        partition: Rc<dyn Partition>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Result<RemoteRecords, RemoteError> {
        let key = key(partition.id(), request.offset, isolation);
        while request.offset >= partition.log_start() {
            let progress = match self.take(Rc::clone(&partition), request, isolation) {
                Ok(records) => return Ok(records),
                Err(progress) => progress,
            };
            if let Some(error) = self.jobs.borrow().get(&key).and_then(|job| job.failure.borrow().clone()) {
                return Err(error);
            }
            self.changed(key, progress).await;
        }
        Err(RemoteError::NoSegment(request.offset))
    }

    fn job(
        self: &Rc<Self>,
        partition: Rc<dyn Partition>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Option<Rc<Job>> {
        let (key, role, now) =
            (key(partition.id(), request.offset, isolation), partition.role(), self.io.cached_now());
        let known = self.jobs.borrow().get(&key).cloned();
        match known {
            Some(job) if job.role == role => {
                // A Fetch whose response is always full before this partition must not hold its memory for ever.
                if job.prepared.borrow().is_none() {
                    job.asked.set(now);
                }
                return Some(job);
            }
            Some(job) => self.end(&job),
            None if self.jobs.borrow().len() >= JOBS_MAX => return None,
            None => {}
        }
        self.count(partition.id(), |counts| counts.requests += 1);
        let job = Rc::new(Job {
            partition,
            role,
            offset: request.offset,
            isolation,
            bytes_max: request.max_bytes.min(READ_BYTES_MAX).min(self.memory_max / 2),
            started: now,
            asked: Cell::new(now),
            waiters: WaitGroup::new(),
            is_prompt: Cell::new(true),
            failure: RefCell::new(None),
            prepared: RefCell::new(None),
            changed: Notify::new(),
            ended: Latch::new(),
        });
        self.jobs.borrow_mut().insert(key, Rc::clone(&job));
        let (shared, running) = (Rc::clone(self), Rc::clone(&job));
        let task = async move {
            first_of(running.ended.wait(), shared.run(&running)).await;
            shared.end(&running);
        };
        self.io.spawn("remote read", task).detach();
        Some(job)
    }

    async fn run(&self, job: &Job) {
        while !self.is_abandoned(job)
            && job.role == job.partition.role()
            && job.offset >= job.partition.log_start()
        {
            if job.prepared.borrow().is_none() {
                let delay = self.quota.delay(self.io.wall_clock_ms()).min(RETRY_INTERVAL);
                if !delay.is_zero() {
                    job.mark_slow();
                    self.count(job.partition.id(), |counts| counts.throttled_ms += delay.as_millis() as u64);
                    self.io.sleep(delay).await;
                    continue;
                }
                self.attempt(job).await;
            }
            let is_prepared = job.prepared.borrow().is_some();
            self.io.sleep(if is_prepared { READER_IDLE_CONTENDED } else { RETRY_INTERVAL }).await;
        }
    }

    async fn attempt(&self, job: &Job) {
        let outcome = self.prepare(job).await;
        // Retention may have deleted the segment during the read. The next probe reports the new log start.
        let is_deleted = job.offset < job.partition.log_start();
        match outcome {
            Ok(prepared) => {
                if prepared.is_some() {
                    job.asked.set(self.io.cached_now());
                }
                job.prepared.replace(prepared);
                job.failure.replace(None);
            }
            Err(_) if is_deleted => return self.end(job),
            Err(error) => {
                self.report(&*job.partition, job.offset, &error);
                job.failure.replace(Some(error));
            }
        }
        job.mark_slow();
    }

    pub(super) fn is_abandoned(&self, job: &Job) -> bool {
        let idle_max = match () {
            () if job.has_failed() => READER_IDLE_SHORT,
            () if self.memory.has_waiters() => READER_IDLE_CONTENDED,
            () if self.jobs.borrow().len() >= JOBS_MAX => READER_IDLE_SHORT,
            () => READER_IDLE,
        };
        job.waiters.members() == 0 && self.io.cached_now().since(job.asked.get()) >= idle_max
    }

    pub(super) fn end(&self, job: &Job) {
        if !job.ended.is_set() {
            self.jobs.borrow_mut().remove(&key(job.partition.id(), job.offset, job.isolation));
            job.prepared.replace(None);
            job.ended.set();
            job.changed.notify_all();
        }
    }
}
