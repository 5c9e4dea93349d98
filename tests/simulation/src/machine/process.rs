//! A process on a host: reactors that the scheduler steps together.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::io::{Monotonic, Park};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_sim::SimWorld;

use super::driver::{EPOCH_MS, HostDriver};
use super::network::{Host, Network, Port};
use crate::log;

/// The most rounds over the reactors at one instant. After that, time advances even if a reactor is still busy.
const ROUNDS_PER_MOMENT_MAX: usize = 1_000;
const BUSY_MOMENT: Duration = Duration::from_millis(1);

/// A simulated process. Dropping it ends the process, like SIGKILL.
pub struct Process {
    host: Host,
    network: Rc<RefCell<Network>>,
    disk: SimWorld,
    /// The disk has a clock of its own, which is ahead of the cluster's by this much, modulo 2^64.
    disk_clock_offset: u64,
    reactors: RefCell<Vec<Io>>,
    is_ready: Rc<Cell<bool>>,
    due: Cell<Option<Monotonic>>,
    is_paused: Cell<bool>,
}

impl Process {
    pub fn start(network: &Rc<RefCell<Network>>, host: Host, disk: SimWorld) -> Process {
        let now = network.borrow().now();
        let disk_wall_ms = thalweg_engine_core::io::Driver::wall_clock_ms(&*disk.driver());
        disk.step_wall_clock(EPOCH_MS + (now.0 / 1_000_000) as i64 - disk_wall_ms);
        Process {
            host,
            network: Rc::clone(network),
            disk_clock_offset: disk.now().0.wrapping_sub(now.0),
            disk,
            reactors: RefCell::default(),
            is_ready: Rc::new(Cell::new(true)),
            due: Cell::new(None),
            is_paused: Cell::new(false),
        }
    }

    /// Starts a thread with a reactor.
    pub fn spawn_reactor(&self) -> Io {
        self.spawn_reactor_on(self.host)
    }

    /// Like `spawn_reactor`, but with another host's address.
    pub fn spawn_reactor_on(&self, host: Host) -> Io {
        let port = Port { host, completions: RefCell::default(), is_ready: Rc::clone(&self.is_ready) };
        let io = Io::new(Rc::new(HostDriver::new(Rc::clone(&self.network), port, self.disk.driver())));
        self.reactors.borrow_mut().push(io.clone());
        self.wake();
        io
    }

    /// Ends all threads.
    pub fn end_reactors(&self) {
        self.reactors.take().iter().for_each(Io::shutdown);
    }

    /// Marks the process as runnable, after something outside it has woken one of its tasks.
    pub fn wake(&self) {
        self.is_ready.set(true);
    }

    /// Pauses or resumes the process, like SIGSTOP and SIGCONT.
    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.set(is_paused);
    }

    /// The next time at which the process has work.
    pub fn due(&self) -> Option<Monotonic> {
        match (self.is_paused.get(), self.is_ready.get()) {
            (true, _) => None,
            (false, true) => Some(Monotonic(0)),
            (false, false) => self.due.get(),
        }
    }

    /// Runs the process until all its tasks wait.
    pub fn run(&self, now: Monotonic) {
        log::enter(self.host, now);
        let on_disk = Monotonic(now.0.wrapping_add(self.disk_clock_offset));
        while self.disk.advance_until(on_disk) < on_disk {}
        let reactors = self.reactors.borrow();
        let round = || {
            self.is_ready.set(false);
            let step = |io: &Io| io.step(Park::Poll).expect("a simulated driver does not break");
            reactors.iter().fold(false, |progress, io| step(io) | progress) || self.is_ready.get()
        };
        if (0..ROUNDS_PER_MOMENT_MAX).all(|_| round()) {
            self.is_ready.set(false);
            return self.due.set(Some(now.after(BUSY_MOMENT)));
        }
        let disk = self.disk.next_event().map(|at| Monotonic(at.0.wrapping_sub(self.disk_clock_offset)));
        self.due.set(reactors.iter().filter_map(Io::next_deadline).chain(disk).min());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.network.borrow_mut().close_all(self.host);
        self.end_reactors();
        // Destructors of tasks may have started connections.
        self.network.borrow_mut().close_all(self.host);
    }
}
