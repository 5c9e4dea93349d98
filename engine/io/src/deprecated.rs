//! The released names of renamed methods.

use std::io;
use std::time::Duration;

use crate::id::{PartitionId, ShardId};
use crate::io::{AlignedBuf, EpollDriver, KernelTls, Monotonic, RecordType, TlsKey, UringDriver};
use crate::reactor::sync::Semaphore;
use crate::reactor::{Io, MeshEnd, Socket};

/// Defines deprecated methods, each of which calls the one after its `=`.
#[macro_export]
macro_rules! renamed {
    ($(fn $old:ident($($name:ident: $type:ty),*) $(-> $output:ty)? = $new:ident;)+) => {$(
        #[deprecated = concat!("renamed to `", stringify!($new), "`")]
        pub fn $old($($name: $type),*) $(-> $output)? { Self::$new($($name),*) }
    )+};
    ($(async fn $old:ident($($name:ident: $type:ty),*) $(-> $output:ty)? = $new:ident;)+) => {$(
        #[deprecated = concat!("renamed to `", stringify!($new), "`")]
        pub async fn $old($($name: $type),*) $(-> $output)? { Self::$new($($name),*).await }
    )+};
}

#[doc(hidden)]
impl AlignedBuf {
    renamed! { fn stream(self: &mut Self, at: usize, bytes: &[u8]) = copy_non_temporal; }
}

#[doc(hidden)]
impl EpollDriver {
    renamed! { fn lingering(self: Self, window_max: Duration) -> Self = with_busy_poll; }
}

#[doc(hidden)]
impl Io {
    renamed! { fn recent(self: &Self) -> Monotonic = cached_now; }
}

#[doc(hidden)]
impl KernelTls {
    renamed! { fn ask() -> KernelTls = probe; }
}

#[doc(hidden)]
impl<C: 'static> MeshEnd<C> {
    renamed! {
        fn wire(shards: u16) -> Vec<MeshEnd<C>> = for_shards;
        fn wire_bounded(shards: u16, calls_per_pair: usize) -> Vec<MeshEnd<C>> = for_shards_bounded;
    }
}

#[doc(hidden)]
impl PartitionId {
    renamed! { fn home(self: Self, shards: u16) -> ShardId = owning_shard; }
}

#[doc(hidden)]
impl Semaphore {
    renamed! { fn is_awaited(self: &Self) -> bool = has_waiters; }
}

#[doc(hidden)]
impl Socket {
    renamed! {
        fn offer_tls(self: &Self) -> io::Result<()> = prepare_kernel_tls;
        fn encrypt(self: &mut Self, sends: &TlsKey, receives: &TlsKey) -> io::Result<()> = enable_kernel_tls;
        fn take_record(self: &Self) -> io::Result<(RecordType, Vec<u8>)> = read_tls_control_record;
    }
}

#[doc(hidden)]
impl UringDriver {
    renamed! { fn lingering(self: Self, window_max: Duration) -> Self = with_busy_poll; }
}
