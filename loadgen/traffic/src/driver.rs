//! The kernel interface of a worker: `io_uring` where it is available, and epoll elsewhere.
//!
//! Both run tasks on a single-threaded tokio runtime. Only sockets and timers differ, and buffers are passed by
//! value with either, because the ring owns them while an operation is pending.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::OnceLock;
use std::time::Duration;

use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio_uring::buf::BoundedBuf;

const RING_ENTRIES: u32 = 1024;

/// The value of `--io-driver`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DriverChoice {
    Auto,
    Uring,
    Epoll,
}

impl DriverChoice {
    pub fn resolve(self) -> Driver {
        static AVAILABLE: OnceLock<bool> = OnceLock::new();
        match self {
            Self::Uring => Driver::Uring,
            Self::Auto if *AVAILABLE.get_or_init(|| uring_runtime().is_ok()) => Driver::Uring,
            Self::Auto | Self::Epoll => Driver::Epoll,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    Uring,
    Epoll,
}

impl Driver {
    /// The name in `--io-driver` and in results.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uring => "uring",
            Self::Epoll => "epoll",
        }
    }

    /// Runs `task`, and the local tasks that it spawns, on this thread. An error can occur only before `task` starts.
    pub fn block_on<T>(self, task: impl Future<Output = T>) -> io::Result<T> {
        match self {
            Self::Uring => Ok(uring_runtime()?.block_on(task)),
            Self::Epoll => {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                Ok(tokio::task::LocalSet::new().block_on(&runtime, task))
            }
        }
    }
}

fn uring_runtime() -> io::Result<tokio_uring::Runtime> {
    let mut ring = tokio_uring::uring_builder();
    ring.setup_coop_taskrun().setup_taskrun_flag();
    let mut builder = tokio_uring::builder();
    builder.entries(RING_ENTRIES).uring_builder(&ring);
    tokio_uring::Runtime::new(&builder).map_err(|e| {
        io::Error::other(format!(
            "io_uring is not available ({e}): it needs Linux 5.19 or newer, sysctl kernel.io_uring_disabled=0, \
             a seccomp profile that allows it, and some memlock (ulimit -l); or use --io-driver epoll"
        ))
    })
}

/// A TCP connection on the runtime of the current thread.
pub enum Socket {
    Uring(tokio_uring::net::TcpStream),
    Epoll(tokio::net::TcpStream),
}

impl Socket {
    pub async fn connect(driver: Driver, address: SocketAddr) -> io::Result<Self> {
        match driver {
            Driver::Uring => {
                let stream = tokio_uring::net::TcpStream::connect(address).await?;
                stream.set_nodelay(true).map(|()| Self::Uring(stream))
            }
            Driver::Epoll => {
                let stream = tokio::net::TcpStream::connect(address).await?;
                stream.set_nodelay(true).map(|()| Self::Epoll(stream))
            }
        }
    }

    pub fn from_std(driver: Driver, stream: std::net::TcpStream) -> io::Result<Self> {
        match driver {
            Driver::Uring => Ok(Self::Uring(tokio_uring::net::TcpStream::from_std(stream))),
            Driver::Epoll => {
                stream.set_nonblocking(true)?;
                tokio::net::TcpStream::from_std(stream).map(Self::Epoll)
            }
        }
    }

    /// Writes `range` of `buffer`.
    pub async fn write_all(&self, buffer: Vec<u8>, range: Range<usize>) -> (io::Result<()>, Vec<u8>) {
        match self {
            Self::Uring(stream) => {
                let (result, slice) = stream.write_all(buffer.slice(range)).await;
                (result, slice.into_inner())
            }
            Self::Epoll(stream) => (write_when_ready(stream, &buffer[range]).await, buffer),
        }
    }

    /// Appends to `buffer`, which must have spare capacity. Returns 0 at the end of the stream.
    pub async fn read(&self, mut buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        match self {
            Self::Uring(stream) => {
                let filled = buffer.len();
                let (result, slice) = stream.read(buffer.slice(filled..)).await;
                (result, slice.into_inner())
            }
            Self::Epoll(stream) => {
                let read = || Ok(rustix::io::read(stream, rustix::buffer::spare_capacity(&mut buffer))?);
                (stream.async_io(Interest::READABLE, read).await, buffer)
            }
        }
    }

    /// Shuts down both directions, which also ends pending reads and writes.
    pub fn shutdown(&self) -> io::Result<()> {
        match self {
            Self::Uring(stream) => stream.shutdown(Shutdown::Both),
            Self::Epoll(stream) => {
                Ok(nix::sys::socket::shutdown(stream.as_raw_fd(), nix::sys::socket::Shutdown::Both)?)
            }
        }
    }
}

async fn write_when_ready(stream: &tokio::net::TcpStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        // Unlike `writable`, this counts against tokio's cooperative budget, so a sender that never blocks
        // still yields.
        std::future::poll_fn(|context| stream.poll_write_ready(context)).await?;
        match stream.try_write(bytes) {
            Ok(written) => bytes = &bytes[written..],
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// A timerfd, because tokio's own timers have a resolution of a millisecond.
#[derive(Debug)]
pub struct Timer {
    timer: TimerFd,
    expiry: Expiry,
}

/// A second descriptor of the timer, from which its expiry is read.
#[derive(Debug)]
enum Expiry {
    Uring { file: tokio_uring::fs::File, count: Vec<u8> },
    Epoll(AsyncFd<OwnedFd>),
}

impl Timer {
    pub fn new(driver: Driver) -> io::Result<Self> {
        let mut flags = TimerFlags::TFD_CLOEXEC;
        flags.set(TimerFlags::TFD_NONBLOCK, driver == Driver::Epoll);
        let timer = TimerFd::new(ClockId::CLOCK_MONOTONIC, flags)?;
        let fd = timer.as_fd().try_clone_to_owned()?;
        let expiry = match driver {
            Driver::Uring => {
                Expiry::Uring { file: tokio_uring::fs::File::from_std(fd.into()), count: vec![0; 8] }
            }
            Driver::Epoll => {
                // SAFETY: the `AsyncFd` owns the descriptor, and nothing replaces or closes it before it is dropped.
                Expiry::Epoll(unsafe { AsyncFd::register_with_interest(fd, Interest::READABLE) }?)
            }
        };
        Ok(Self { timer, expiry })
    }

    /// `time` must not be zero, which would disarm the timer.
    pub async fn sleep(&mut self, time: Duration) -> io::Result<()> {
        self.timer.set(Expiration::OneShot(TimeSpec::from_duration(time)), TimerSetTimeFlags::empty())?;
        match &mut self.expiry {
            Expiry::Uring { file, count } => {
                let (result, buffer) = file.read_at(std::mem::take(count), 0).await;
                *count = buffer;
                result.map(drop)
            }
            Expiry::Epoll(fd) => {
                let read = |fd: &OwnedFd| Ok(rustix::io::read(fd, &mut [0u8; 8])?);
                fd.async_io(Interest::READABLE, read).await.map(drop)
            }
        }
    }
}
