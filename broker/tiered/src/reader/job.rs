//! A read at one offset, as a task of its own. It outlives the Fetch that has started it, so a store that is slower than the
//! Fetch's wait is still read. It repeats failed attempts for as long as somebody asks for it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use thalweg_engine_core::bounds::COLD_CHUNK_BYTES;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{Isolation, LogRole, ReadRequest};
use thalweg_engine_core::reactor::sync::{Latch, Notify, WaitGroup};
use thalweg_runtime::first_of;

use super::bounds::{
    JOBS_MAX, PREPARE_AHEAD_BYTES, READ_BYTES_MAX, READER_IDLE, READER_IDLE_CONTENDED, READER_IDLE_SHORT,
    RETRY_INTERVAL,
};
use super::prepare::Prepared;
use super::{Log, Progress, RemoteError, RemoteReader, RemoteRecords, Unavailable};

/// The state of a read while there are [`JOBS_MAX`] others.
const NOT_STARTED: Progress = Progress::Waiting { prompt_since: None, failure: None };

/// A partition, an offset, and whether the read is for `read_committed`.
pub(super) type JobKey = (PartitionId, i64, bool);

fn key(id: PartitionId, offset: i64, isolation: Isolation) -> JobKey {
    (id, offset, isolation == Isolation::Committed)
}

pub(super) struct Job {
    pub log: Rc<Log>,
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
    pub(super) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Tells the fetches that this read is not worth delaying other partitions for.
    pub(super) fn mark_slow(&self) {
        self.is_prompt.set(false);
        self.changed.notify_all();
    }
}

impl RemoteReader {
    /// The state of the read at the request's offset, which is started if necessary. It ends if nobody asks for it.
    pub fn poll(self: &Rc<Self>, log: &Rc<Log>, request: &ReadRequest, isolation: Isolation) -> Progress {
        self.job(log, request, isolation).map_or(NOT_STARTED, |job| self.progress(&job))
    }

    /// The prepared batches that fit the request. They stay prepared if not even the first one does.
    ///
    /// # Errors
    /// What [`poll`](Self::poll) returns, if the read is not ready.
    pub fn take(
        self: &Rc<Self>,
        log: &Rc<Log>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Result<RemoteRecords, Progress> {
        let job = self.job(log, request, isolation).ok_or(NOT_STARTED)?;
        let end_offset = job.log.visible_end(isolation).get();
        let cut =
            |prepared: &Prepared| prepared.cut(self, request.max_bytes, request.at_least_one, end_offset);
        let taken = job.prepared.borrow().as_ref().map(cut).ok_or_else(|| self.progress(&job))?;
        let Some(records) = taken else {
            return Ok(RemoteRecords { next_offset: request.offset, ..RemoteRecords::default() });
        };
        self.end(&job);
        self.quota.record(self.io.wall_clock_ms(), records.total_bytes as u64);
        self.count(job.log.id(), |counts| counts.bytes += records.total_bytes as u64);
        self.prepare_next(&job, ReadRequest { offset: records.next_offset, ..*request });
        Ok(records)
    }

    /// Starts the next read of a sequential reader, so that it is validated while this response is sent.
    fn prepare_next(self: &Rc<Self>, taken: &Job, next: ReadRequest) {
        let log = &taken.log;
        let is_sequential = self.cursors.find(log.id(), taken.role, next.offset).is_some_and(|cursor| {
            cursor.next_offset == next.offset && cursor.streak.bytes >= PREPARE_AHEAD_BYTES
        });
        if is_sequential
            && self.prefetch_bytes > 0
            && next.offset < log.local_start().get().min(log.visible_end(taken.isolation).get())
            && !self.is_contended()
        {
            self.job(log, &ReadRequest { max_bytes: taken.bytes_max, ..next }, taken.isolation);
        }
    }

    /// Resolves when a read is no longer in the state `seen`, or has ended.
    pub async fn changed(&self, id: PartitionId, offset: i64, isolation: Isolation, seen: Progress) {
        let job = self.jobs.borrow().get(&key(id, offset, isolation)).cloned();
        let Some(job) = job else {
            if self.jobs.borrow().len() >= JOBS_MAX {
                self.io.sleep(RETRY_INTERVAL).await;
            }
            return;
        };
        let _waiter = job.waiters.enter();
        while !job.ended.is_set() && self.progress(&job) == seen {
            job.changed.notified().await;
        }
        job.asked.set(self.io.cached_now());
    }

    /// As [`take`](Self::take), but waits for the store.
    ///
    /// # Errors
    /// The first failed attempt.
    pub async fn read(
        self: &Rc<Self>,
        log: &Rc<Log>,
        request: &ReadRequest,
        isolation: Isolation,
    ) -> Result<RemoteRecords, RemoteError> {
        let key = key(log.id(), request.offset, isolation);
        while request.offset >= log.log_start().get() {
            let progress = match self.take(log, request, isolation) {
                Ok(records) => return Ok(records),
                Err(progress) => progress,
            };
            if let Some(error) = self.jobs.borrow().get(&key).and_then(|job| job.failure.borrow().clone()) {
                return Err(error);
            }
            self.changed(log.id(), request.offset, isolation, progress).await;
        }
        Err(RemoteError::NoSegment(request.offset))
    }

    fn progress(&self, job: &Job) -> Progress {
        if job.prepared.borrow().is_some() {
            return Progress::Ready;
        }
        let loading = self.list.segments(job.log.id()).is_none().then_some(Unavailable::List);
        let failure = job.failure.borrow().as_ref().map(RemoteError::cause).or(loading);
        Progress::Waiting { prompt_since: job.is_prompt.get().then_some(job.started), failure }
    }

    fn job(self: &Rc<Self>, log: &Rc<Log>, request: &ReadRequest, isolation: Isolation) -> Option<Rc<Job>> {
        let (key, role, now) = (key(log.id(), request.offset, isolation), log.role(), self.io.cached_now());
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
        self.count(log.id(), |counts| counts.requests += 1);
        let job = Rc::new(Job {
            log: Rc::clone(log),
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
        let (reader, running) = (Rc::clone(self), Rc::clone(&job));
        let task = async move {
            first_of(running.ended.wait(), reader.run(&running)).await;
            reader.end(&running);
        };
        self.io.spawn("remote read", task).detach();
        Some(job)
    }

    async fn run(&self, job: &Job) {
        while !self.is_abandoned(job) && job.role == job.log.role() && job.offset >= job.log.log_start().get()
        {
            if job.prepared.borrow().is_none() {
                let delay = self.quota.delay(self.io.wall_clock_ms()).min(RETRY_INTERVAL);
                if !delay.is_zero() {
                    job.mark_slow();
                    self.count(job.log.id(), |counts| counts.throttled_ms += delay.as_millis() as u64);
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
        let is_deleted = job.offset < job.log.log_start().get();
        match outcome {
            Ok(prepared) => {
                if let Some(prepared) = &prepared {
                    // In the chunks of a read from the disk, because the throttle limits the delay of each call.
                    for start in (0..prepared.bytes()).step_by(COLD_CHUNK_BYTES) {
                        job.log.throttle_remote_read(COLD_CHUNK_BYTES.min(prepared.bytes() - start)).await;
                    }
                    job.asked.set(self.io.cached_now());
                }
                job.prepared.replace(prepared);
                job.failure.replace(None);
            }
            Err(_) if is_deleted => return self.end(job),
            Err(error) => {
                self.report(&job.log, job.offset, &error);
                job.failure.replace(Some(error));
            }
        }
        job.mark_slow();
    }

    pub(super) fn is_abandoned(&self, job: &Job) -> bool {
        let idle_max = match () {
            () if job.has_failed() => READER_IDLE_SHORT,
            () if self.is_contended() => READER_IDLE_CONTENDED,
            () if self.jobs.borrow().len() >= JOBS_MAX => READER_IDLE_SHORT,
            () => READER_IDLE,
        };
        job.waiters.members() == 0 && self.io.cached_now().since(job.asked.get()) >= idle_max
    }

    pub(super) fn end(&self, job: &Job) {
        if !job.ended.is_set() {
            self.jobs.borrow_mut().remove(&key(job.log.id(), job.offset, job.isolation));
            job.prepared.replace(None);
            job.ended.set();
            job.changed.notify_all();
        }
    }
}
