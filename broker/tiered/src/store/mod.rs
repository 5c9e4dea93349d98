//! The object store: one trait, behind which are S3, a directory, or the simulation.

mod backend;
mod testing;

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

pub use self::backend::{Retries, check_s3_response, open, open_with};
#[doc(hidden)]
pub use self::testing::{MemoryStore, Operation};

/// The result of a request. Dropping the future cancels the request, which may still take effect.
pub type Request<T> = LocalBoxFuture<'static, Result<T, StoreError>>;

/// Why a request has failed. The messages name the bucket or directory and the object, and never a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store is reachable, and does not have the object.
    #[error("{0}")]
    NotFound(String),
    /// The object is in an archive storage class, and cannot be read before it is brought back.
    #[error("{0}")]
    Archived(String),
    /// Any other failure, including a timeout.
    #[error("{0}")]
    Failed(String),
}

/// An object store. Each request times out if it makes no progress, and its future may be awaited on any thread.
pub trait Store: Send + Sync {
    /// Reads the whole object. It fails without downloading an object that is larger than `bytes_max`.
    fn get(&self, key: &str, bytes_max: usize) -> Request<Bytes>;

    /// Reads exactly this range. A response of another length is an error.
    fn get_range(&self, key: &str, range: Range<u64>) -> Request<Bytes>;

    /// Writes an object, which is durable when the request completes.
    fn put(&self, key: &str, content: Vec<Bytes>) -> Request<()>;

    /// Starts to write an object in parts.
    fn start_upload(&self, key: &str) -> Request<Box<dyn Upload>>;

    /// Deletes an object. A missing object is no error, but a missing bucket or directory is.
    fn delete(&self, key: &str) -> Request<()>;

    /// The keys that start with `prefix`, each with its object's size.
    fn list(&self, prefix: &str) -> Request<Vec<(String, u64)>>;

    /// Runs compression or cryptography outside the caller's thread.
    fn offload(&self, work: Box<dyn FnOnce() + Send>) -> Request<()>;

    /// A count that rises while uploads move, also in the middle of a request. It stays 0 if the store cannot tell.
    fn bytes_sent(&self) -> u64 {
        0
    }

    /// Whether the store is a directory without any entry, as a mount point is while nothing is mounted on it.
    fn is_blank(&self) -> Request<bool> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Whether deleted objects remain as old versions. Ask after a write.
    fn keeps_versions(&self) -> Request<bool> {
        Box::pin(std::future::ready(Ok(false)))
    }
}

/// An object that is being written in parts. Dropping it before [`finish`](Self::finish) aborts the upload.
pub trait Upload: Send {
    /// Adds the next part. Several may be in flight. All but the last must have the same size, of at least 5 MiB.
    fn put_part(&mut self, content: Vec<Bytes>) -> Request<()>;

    /// Makes the object visible and durable, after all parts have completed.
    fn finish(self: Box<Self>) -> Request<()>;

    /// Like dropping the upload, but waits for a store that charges for the parts.
    fn abort(self: Box<Self>) -> Request<()> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// Waits for `future` on this thread. It is for tools and tests, and never for a shard.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = std::pin::pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => std::thread::park(),
        }
    }
}
