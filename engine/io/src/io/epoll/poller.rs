//! An epoll instance that also waits for the doorbell and for a deadline.
//!
//! The deadline is a timerfd: `epoll_wait` counts whole milliseconds, and `epoll_pwait2` needs Linux 5.11 and a recent seccomp profile.
//! The timer is set again only for an earlier deadline or after it has fired, so most waits start no timer. Everything is
//! edge-triggered, so neither the timer nor the doorbell is ever read.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};

use crate::bounds::EPOLL_EVENTS_MAX;
use crate::io::kernel::backend::Sleeper;
use crate::io::kernel::blocking::monotonic;
use crate::io::{Monotonic, Park};

const SOCKET_EVENTS: EpollFlags =
    EpollFlags::EPOLLIN.union(EpollFlags::EPOLLOUT).union(EpollFlags::EPOLLRDHUP).union(EpollFlags::EPOLLPRI);

pub struct Poller {
    epoll: Epoll,
    timer: TimerFd,
    /// The timer's deadline. None once its event has been received. Only the driver's own thread uses this and the next two.
    timer_deadline: Cell<Option<Monotonic>>,
    events: RefCell<Vec<EpollEvent>>,
    /// How many of `events` the last wait has filled.
    count: Cell<usize>,
}

impl Poller {
    pub fn new(doorbell: RawFd) -> io::Result<Poller> {
        let poller = Poller {
            epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?,
            timer: TimerFd::new(ClockId::CLOCK_MONOTONIC, TimerFlags::TFD_CLOEXEC)?,
            timer_deadline: Cell::new(None),
            events: RefCell::new(vec![EpollEvent::empty(); EPOLL_EVENTS_MAX]),
            count: Cell::new(0),
        };
        poller.watch(doorbell, EpollFlags::EPOLLIN)?;
        poller.watch(poller.timer.as_fd().as_raw_fd(), EpollFlags::EPOLLIN)?;
        Ok(poller)
    }

    /// Registers a socket. Its first event reports its current readiness.
    pub fn add(&self, socket: RawFd) -> nix::Result<()> {
        self.watch(socket, SOCKET_EVENTS)
    }

    fn watch(&self, descriptor: RawFd, events: EpollFlags) -> nix::Result<()> {
        self.epoll.add(borrowed(descriptor), EpollEvent::new(events | EpollFlags::EPOLLET, descriptor as u64))
    }

    pub fn remove(&self, socket: RawFd) {
        let removed = self.epoll.delete(borrowed(socket));
        debug_assert_eq!(removed, Ok(()), "a registered socket was closed without its driver");
    }

    /// Passes on the descriptors that had events in the last sleep, the doorbell and the timer included.
    pub fn take_events(&self, mut take: impl FnMut(RawFd, EpollFlags)) {
        self.events.borrow()[..self.count.take()]
            .iter()
            .for_each(|event| take(event.data() as RawFd, event.events()));
    }

    /// Makes sure that the timer fires no later than the end of `park`.
    fn timeout_for(&self, park: Park) -> io::Result<EpollTimeout> {
        if has_passed(park) {
            return Ok(EpollTimeout::ZERO);
        }
        if let Park::Until(deadline) = park
            && self.timer_deadline.get().is_none_or(|set| deadline < set)
        {
            let expiration = Expiration::OneShot(Duration::from_nanos(deadline.0).into());
            self.timer.set(expiration, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?;
            self.timer_deadline.set(Some(deadline));
        }
        Ok(EpollTimeout::NONE)
    }
}

impl Sleeper for Rc<Poller> {
    fn sleep(&self, park: Park) -> io::Result<()> {
        let (timer, mut events) = (self.timer.as_fd().as_raw_fd() as u64, self.events.borrow_mut());
        let count = loop {
            let timeout = self.timeout_for(park)?;
            let count = match self.epoll.wait(&mut events, timeout) {
                Err(Errno::EINTR) => continue,
                count => count?,
            };
            if !events[..count].iter().any(|event| event.data() == timer) {
                break count;
            }
            self.timer_deadline.set(None);
            // If only the timer fired, it may have been set for an earlier wait.
            if count > 1 || timeout == EpollTimeout::ZERO || has_passed(park) {
                break count;
            }
        };
        self.count.set(count);
        Ok(())
    }
}

fn has_passed(park: Park) -> bool {
    match park {
        Park::Poll => true,
        Park::Until(deadline) => deadline <= monotonic(),
        Park::Forever => false,
    }
}

fn borrowed(descriptor: RawFd) -> BorrowedFd<'static> {
    // SAFETY: the driver closes a descriptor only after it has deregistered it here, and no caller keeps the result.
    unsafe { BorrowedFd::borrow_raw(descriptor) }
}
