//! One turn of a real driver: it starts the submitted operations, waits, and collects completions from the
//! backend and from pool threads.
//!
//! Dropping the driver cancels the operations in flight and waits for them, so that the kernel never touches
//! freed memory and no descriptor stays open.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::backend::{Backend, Sleeper};
use super::blocking::{self, monotonic};
use super::busy_poll::BusyPoll;
use super::contention::SchedulingMode;
use super::doorbell::EventDoorbell;
use super::file_call::keep_access_time;
use super::isolation::{Class, Isolation};
use super::offload::Offload;
use super::scheduling::Scheduling;
use crate::bounds::{UNPOLLED_WRITE_BYTES, WRITE_YIELDS_MAX};
use crate::io::{Capabilities, Completion, FileId, Monotonic, Op, OpId, Outcome, Park, SocketId, abandoned};

/// How long dropping a driver waits for the kernel; what is still in flight then is leaked, not freed.
const DROP_WAIT: Duration = Duration::from_secs(30);

pub(super) struct EventLoop<B: Backend> {
    pub backend: B,
    pub doorbell: Arc<EventDoorbell>,
    pub isolation: Isolation,
    pub offload: Offload,
    pub busy_poll: BusyPoll,
    pub scheduling: Scheduling,
    /// The latest buffered write while it is in flight, and how often the CPU was yielded to it.
    buffered_write: Option<(OpId, u32)>,
    /// See [`Driver::has_unstarted`](crate::io::Driver::has_unstarted).
    pub has_unstarted: bool,
    /// Whoever uses the driver now is another thread.
    pub is_asleep: bool,
    wait_began: Monotonic,
}

impl<B: Backend> EventLoop<B> {
    pub fn new(capabilities: &Capabilities) -> io::Result<Self> {
        let doorbell = Arc::new(EventDoorbell::new()?);
        Ok(EventLoop {
            backend: B::new(capabilities, &doorbell)?,
            isolation: Isolation::new(capabilities.buffered_dirs.clone()),
            offload: Offload::new(Arc::clone(&doorbell)),
            doorbell,
            busy_poll: BusyPoll::new(Duration::ZERO),
            scheduling: Scheduling::new(),
            buffered_write: None,
            has_unstarted: false,
            is_asleep: false,
            wait_began: Monotonic(0),
        })
    }

    pub fn submit(&mut self, id: OpId, op: Op) {
        if is_bulk(&op) {
            self.busy_poll.suspend(monotonic());
        }
        match self.isolation.submit(id, op) {
            Some(on_socket) => self.backend.submit(id, on_socket),
            None => self.start_ready(),
        }
    }

    pub fn submit_gathered(&mut self, id: OpId, file: FileId, offset: u64, parts: Vec<Bytes>) {
        self.isolation.submit_gathered(id, file, offset, parts);
        self.start_ready();
    }

    fn start_ready(&mut self) {
        while let Some(ready) = self.isolation.next_ready() {
            if ready.is_buffered && ready.class == Class::Write {
                self.buffered_write = Some((ready.id, 0));
            }
            if let Some(declined) = self.backend.offer(ready) {
                self.offload.queue(declined);
            }
        }
    }

    /// Whether the CPU is to be yielded to a buffered write once more.
    pub fn take_write_yield(&mut self) -> bool {
        let write = self.buffered_write.as_mut().filter(|(_, yields)| *yields < WRITE_YIELDS_MAX);
        write.map(|(_, yields)| *yields += 1).is_some()
    }

    /// Starts the submitted operations. If the thread has to wait, it busy-polls first if that is likely to pay off, and then returns
    /// the sleep, which [`end_sleep`](Self::end_sleep) must follow.
    pub fn begin_turn(&mut self, park: Park) -> io::Result<Option<B::Sleeper>> {
        self.has_unstarted = false;
        self.scheduling.adapt(monotonic);
        // Files first: the disk works while the sockets are served.
        self.offload.wake_threads();
        if self.backend.prepare() || park == Park::Poll {
            return self.backend.poll().map(|()| None);
        }
        self.wait_began = monotonic();
        let found = self.scheduling.scheduling_mode() == SchedulingMode::Pinned
            && (B::POLLS_BESIDE_THREADS || self.offload.in_flight() == 0)
            && self.busy_poll.should_poll(self.wait_began, || self.scheduling.times().waited)
            && self.poll_for_work(park)?;
        let sleeper = if found { self.backend.collect().map(|()| None)? } else { self.begin_sleep()? };
        if sleeper.is_none() {
            self.busy_poll.waited(monotonic().since(self.wait_began));
        }
        Ok(sleeper)
    }

    fn begin_sleep(&mut self) -> io::Result<Option<B::Sleeper>> {
        if !self.doorbell.park() {
            return self.backend.poll().map(|()| None);
        }
        let sleeper = self.backend.sleeper();
        self.is_asleep = matches!(sleeper, Ok(Some(_)));
        if !self.is_asleep {
            self.doorbell.unpark();
        }
        sleeper
    }

    pub fn end_sleep(&mut self) {
        self.is_asleep = false;
        self.doorbell.unpark();
        self.backend.wake_up();
        self.busy_poll.waited(monotonic().since(self.wait_began));
    }

    /// Collects the completions, and starts the operations that were queued behind them.
    pub fn reap(&mut self, completions: &mut Vec<Completion>) {
        let before = completions.len();
        self.backend.reap(completions);
        while let Some(returned) = self.backend.take_returned() {
            self.offload.queue(returned);
        }
        self.offload.reap(completions);
        for completion in &completions[before..] {
            if let Ok(Outcome::File(opened)) = completion.result {
                keep_access_time(opened);
            }
            self.isolation.finish(completion);
            self.buffered_write.take_if(|(id, _)| *id == completion.id);
        }
        self.start_ready();
    }

    /// Submits, and busy-polls for work. Returns whether there is any.
    fn poll_for_work(&mut self, park: Park) -> io::Result<bool> {
        self.backend.poll()?;
        let deadline = match park {
            Park::Until(deadline) => Some(deadline),
            Park::Poll | Park::Forever => None,
        };
        let (backend, doorbell) = (&mut self.backend, &self.doorbell);
        Ok(self.busy_poll.poll_for_work(deadline, monotonic, || backend.has_work() || doorbell.take_rung()))
    }

    /// Cancels all operations, and waits until the kernel has released their memory. Returns false after a timeout.
    fn drain(&mut self) -> io::Result<bool> {
        let deadline = Instant::now() + DROP_WAIT;
        let mut completions = Vec::new();
        self.backend.poll()?;
        self.backend.cancel_all();
        while self.is_busy() && Instant::now() < deadline {
            self.offload.wake_threads();
            // The wait is short because the ring's read of the doorbell is cancelled, so pool threads cannot wake it.
            if let Some(sleeper) = self.begin_sleep()? {
                sleeper.sleep(Park::Until(monotonic().after(Duration::from_millis(1))))?;
                self.end_sleep();
            }
            self.reap(&mut completions);
            completions.drain(..).for_each(close_opened);
        }
        self.backend.poll()?;
        Ok(!self.is_busy())
    }

    fn is_busy(&self) -> bool {
        self.backend.is_busy() || self.offload.in_flight() > 0
    }
}

/// Whether the operation indicates a load that is bound by disk bandwidth, where busy polling only adds CPU time.
fn is_bulk(op: &Op) -> bool {
    match op {
        Op::Read { .. } => true,
        Op::Write { data, durable: true, .. } | Op::WriteBoth { data: [data, _], durable: true, .. } => {
            data.len() >= UNPOLLED_WRITE_BYTES
        }
        _ => false,
    }
}

/// Closes the file or socket that an operation opened while the driver was being dropped.
fn close_opened(completion: Completion) {
    match completion.result {
        Ok(
            Outcome::File(FileId(descriptor))
            | Outcome::Accepted(SocketId(descriptor), _)
            | Outcome::Connected(SocketId(descriptor)),
        ) => blocking::close(descriptor),
        Ok(Outcome::Done | Outcome::Count(_)) | Err(_) => {}
    }
}

impl<B: Backend> Drop for EventLoop<B> {
    fn drop(&mut self) {
        let drained = self.drain();
        if !matches!(drained, Ok(true)) {
            tracing::error!(
                event = "io_abandoned",
                ?drained,
                "I/O operations did not complete before the driver was closed. Leaking their buffers"
            );
            self.isolation.unfinished().for_each(abandoned::note);
            self.backend.leak();
        }
    }
}
