//! The released names of renamed methods.

use std::io;
use std::time::Duration;

use crate::id::{PartitionId, ShardId};
use crate::io::{AlignedBuf, EpollDriver, KernelTls, Monotonic, RecordType, TlsKey, UringDriver};
use crate::reactor::sync::Semaphore;
use crate::reactor::{Io, MeshEnd, Socket};

#[doc(hidden)]
impl AlignedBuf {
    #[deprecated(since = "0.2.0", note = "renamed to `copy_non_temporal`")]
    pub fn stream(&mut self, at: usize, bytes: &[u8]) {
        self.copy_non_temporal(at, bytes)
    }
}

#[doc(hidden)]
impl EpollDriver {
    #[deprecated(since = "0.2.0", note = "renamed to `with_busy_poll`")]
    pub fn lingering(self, window_max: Duration) -> Self {
        self.with_busy_poll(window_max)
    }
}

#[doc(hidden)]
impl Io {
    #[deprecated(since = "0.2.0", note = "renamed to `cached_now`")]
    pub fn recent(&self) -> Monotonic {
        self.cached_now()
    }
}

#[doc(hidden)]
impl KernelTls {
    #[deprecated(since = "0.2.0", note = "renamed to `probe`")]
    pub fn ask() -> KernelTls {
        Self::probe()
    }
}

#[doc(hidden)]
impl<C: 'static> MeshEnd<C> {
    #[deprecated(since = "0.2.0", note = "renamed to `for_shards`")]
    pub fn wire(shards: u16) -> Vec<MeshEnd<C>> {
        Self::for_shards(shards)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `for_shards_bounded`")]
    pub fn wire_bounded(shards: u16, calls_per_pair: usize) -> Vec<MeshEnd<C>> {
        Self::for_shards_bounded(shards, calls_per_pair)
    }
}

#[doc(hidden)]
impl PartitionId {
    #[deprecated(since = "0.2.0", note = "renamed to `owning_shard`")]
    pub fn home(self, shards: u16) -> ShardId {
        self.owning_shard(shards)
    }
}

#[doc(hidden)]
impl Semaphore {
    #[deprecated(since = "0.2.0", note = "renamed to `has_waiters`")]
    pub fn is_awaited(&self) -> bool {
        self.has_waiters()
    }
}

#[doc(hidden)]
impl Socket {
    #[deprecated(since = "0.2.0", note = "renamed to `prepare_kernel_tls`")]
    pub fn offer_tls(&self) -> io::Result<()> {
        self.prepare_kernel_tls()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `enable_kernel_tls`")]
    pub fn encrypt(&mut self, sends: &TlsKey, receives: &TlsKey) -> io::Result<()> {
        self.enable_kernel_tls(sends, receives)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `read_tls_control_record`")]
    pub fn take_record(&self) -> io::Result<(RecordType, Vec<u8>)> {
        self.read_tls_control_record()
    }
}

#[doc(hidden)]
impl UringDriver {
    #[deprecated(since = "0.2.0", note = "renamed to `with_busy_poll`")]
    pub fn lingering(self, window_max: Duration) -> Self {
        self.with_busy_poll(window_max)
    }
}
