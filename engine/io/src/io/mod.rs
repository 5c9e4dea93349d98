//! The I/O layer: all I/O of the engine and the server goes through [`Driver`].
//!
//! `UringDriver` and `EpollDriver` are the real drivers, and [`DriverChoice`] selects between them.
//! `SimDriver` is deterministic, with virtual time and a disk that loses unsynced data. Code above this
//! module reaches clocks, random numbers, files and sockets only through the driver, so that one u64 seed
//! replays a whole run. All `unsafe` code of engine and server is in this module.

pub mod abandoned;
mod buf;
mod choice;
mod driver;
mod epoll;
mod kernel;
mod link;
mod memory;
pub mod prefetch;
pub mod privacy;
mod probe;
mod seccomp;
mod shared_file;
mod slab;
mod stream;
mod tls;
mod uring;
mod write_lock;
mod zero_copy;

pub use crate::bounds::PAGE_BYTES;
pub use buf::disable_prefault;
pub use buf::{AlignedBuf, SharedRegion, trim_recycled};
pub use choice::{DriverChoice, DriverOptions, SelectedDriver};
pub use driver::{
    Buffer, Completion, DirEntry, Doorbell, Driver, FileId, ListenOptions, ListenerId, Monotonic, Op, OpId,
    OpenMode, Outcome, Park, Query, SocketId,
};
pub use epoll::EpollDriver;
pub use link::UNSHARED_EXTENSION;
pub use link::{FileUsers, PathStatus, Symlink};
pub use memory::available_bytes;
pub use memory::memory_limit_bytes;
pub use probe::{Capabilities, Probe, StartError};
pub use seccomp::may_change_scheduling;
pub use shared_file::SharedFile;
pub use tls::{KernelTls, RecordType, TlsCipher, TlsKey, TlsVersion};
pub use uring::UringDriver;
pub use write_lock::has_direct_writer;
pub(crate) use zero_copy::ZeroCopyConnection;
pub use zero_copy::{PinnedBuffers, ZeroCopyStats};
