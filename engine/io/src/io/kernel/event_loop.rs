//! One turn of a real driver: it starts the submitted operations, waits, and collects completions from the
//! backend and from pool threads.
//!
//! Dropping the driver cancels the operations in flight and waits for them, so that the kernel never touches
//! freed memory and no descriptor stays open.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::backend::Backend;
use super::blocking::{self, monotonic};
use super::busy_poll::BusyPoll;
use super::contention::SchedulingMode;
use super::doorbell::EventDoorbell;
use super::isolation::{Class, Isolation};
use super::offload::Offload;
use super::scheduling::Scheduling;
use crate::bounds::{UNPOLLED_WRITE_BYTES, WRITE_YIELDS_MAX};
use crate::io::{Capabilities, Completion, FileId, Op, OpId, Outcome, Park, SocketId, abandoned};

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

    pub fn turn(&mut self, park: Park, completions: &mut Vec<Completion>) -> io::Result<()> {
        self.scheduling.adapt(monotonic);
        // Files first: the disk works while the sockets are served.
        self.offload.wake_threads();
        let park = if self.backend.prepare() { Park::Poll } else { park };
        let entered = if park == Park::Poll { self.backend.enter(park) } else { self.wait(park) };
        self.reap(completions);
        entered
    }

    /// Collects the completions, and starts the operations that were queued behind them.
    fn reap(&mut self, completions: &mut Vec<Completion>) {
        let before = completions.len();
        self.backend.reap(completions);
        while let Some(returned) = self.backend.take_returned() {
            self.offload.queue(returned);
        }
        self.offload.reap(completions);
        for completion in &completions[before..] {
            self.isolation.finish(completion);
            self.buffered_write.take_if(|(id, _)| *id == completion.id);
        }
        self.start_ready();
    }

    /// Waits for a completion, the doorbell, or the end of `park`. It busy-polls first if that is likely to pay off.
    fn wait(&mut self, park: Park) -> io::Result<()> {
        let begun = monotonic();
        let found = self.scheduling.scheduling_mode() == SchedulingMode::Pinned
            && (B::POLLS_BESIDE_THREADS || self.offload.in_flight() == 0)
            && self.busy_poll.should_poll(begun, || self.scheduling.times().waited)
            && self.poll_for_work(park)?;
        let entered = if found { self.backend.collect() } else { self.sleep(park) };
        self.busy_poll.waited(monotonic().since(begun));
        entered
    }

    fn sleep(&mut self, park: Park) -> io::Result<()> {
        if !self.doorbell.park() {
            return self.backend.enter(Park::Poll);
        }
        let entered = self.backend.enter(park);
        self.doorbell.unpark();
        entered
    }

    /// Submits, and busy-polls for work. Returns whether there is any.
    fn poll_for_work(&mut self, park: Park) -> io::Result<bool> {
        self.backend.enter(Park::Poll)?;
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
        self.backend.enter(Park::Poll)?;
        self.backend.cancel_all();
        while self.is_busy() && Instant::now() < deadline {
            self.offload.wake_threads();
            // The wait is short because the ring's read of the doorbell is cancelled, so pool threads cannot wake it.
            self.sleep(Park::Until(monotonic().after(Duration::from_millis(1))))?;
            self.reap(&mut completions);
            completions.drain(..).for_each(close_opened);
        }
        self.backend.enter(Park::Poll)?;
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
