//! The one I/O seam: everything the engine and the server do to the outside world goes through [`Driver`].
//!
//! `UringDriver` is the real one; `SimDriver` is deterministic, with virtual time and a disk that forgets
//! what was not synced. Code above this module reaches clock, random numbers, files and sockets only through
//! the seam, so that one u64 seed replays a whole run. All `unsafe` of engine and server is in here.

mod buf;
mod driver;
mod memory;
pub mod privacy;
mod probe;
pub mod sim;
mod slab;
mod stream;
mod tls;
mod uring;

pub use buf::{AlignedBuf, PAGE_BYTES, SharedRegion, trim_recycled};
pub use driver::{
    Buffer, Completion, DirEntry, Doorbell, Driver, FileId, ListenOptions, ListenerId, Monotonic, Op, OpId,
    OpenMode, Outcome, Park, Query, SocketId,
};
pub(crate) use memory::available_bytes;
pub use memory::memory_limit_bytes;
pub use probe::{Capabilities, Probe, StartError};
pub use tls::{KernelTls, RecordType, TlsCipher, TlsKey, TlsVersion};
pub use uring::UringDriver;
