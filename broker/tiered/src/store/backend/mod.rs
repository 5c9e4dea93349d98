//! The real stores. Only this module uses `object_store`, `reqwest` and `tokio`, and only [`open_with`] leads into it.

mod bounds;
mod buffers;
mod credentials;
mod directory;
mod http;
mod mounts;
mod progress;
mod s3;
#[cfg(test)]
mod tests;
mod thread;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_config::tiered::{Backend, TieredConfig};

pub use self::s3::check_s3_response;
use self::thread::{Failure, Lane, StoreThread};
use super::{Request, Store};

/// How often a request to S3 is repeated after throttling, an error of the server or a lost connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retries {
    /// For a caller that reports the failure and tries again, as the broker does.
    Few,
    /// Until `s3.api.call.timeout`, for a caller that would lose its work.
    UntilTimeout,
}

/// Opens the configured store, with [few](Retries::Few) retries.
///
/// # Errors
/// Names the setting that cannot work.
pub fn open(config: &TieredConfig) -> Result<Arc<dyn Store>, String> {
    open_with(config, Retries::Few)
}

/// Opens the configured store. No thread starts and no request is sent before the first use.
///
/// # Errors
/// Names the setting that cannot work.
pub fn open_with(config: &TieredConfig, retries: Retries) -> Result<Arc<dyn Store>, String> {
    let key = format!("{}topic", config.key_prefix);
    let (store, key_check): (Arc<dyn Store>, _) = match &config.backend {
        Backend::Directory(root) => (Arc::new(directory::Directory::new(root)), directory::check_key(&key)),
        Backend::S3(s3) => (Arc::new(s3::S3::new(s3, retries)?), s3::check_key(&key)),
    };
    match key_check {
        Err(Failure::Other(rule)) => {
            Err(format!("rsm.config.key.prefix={:?} is not supported: {rule}", config.key_prefix))
        }
        _ => Ok(store),
    }
}

struct Lanes {
    reads: Arc<Lane>,
    writes: Arc<Lane>,
    offloads: Arc<Lane>,
}

impl Lanes {
    fn new(place: &str, timeout: Duration) -> Lanes {
        let thread = Arc::new(StoreThread::default());
        Lanes {
            reads: Lane::new(&thread, place, bounds::READS, timeout),
            writes: Lane::new(&thread, place, bounds::WRITES, timeout),
            offloads: Lane::new(&thread, place, bounds::OFFLOADS, bounds::REQUEST_TIMEOUT),
        }
    }

    fn offload(&self, work: Box<dyn FnOnce() + Send>) -> Request<()> {
        let work = self.offloads.blocking(|| {
            work();
            Ok(())
        });
        self.offloads.request("encode or decode an object".to_owned(), 0, work)
    }
}

/// The length of `range`, if it lies in an object of `size` bytes and is not too long.
fn check_size(range: &Range<u64>, size: u64, bytes_max: u64) -> Result<usize, Failure> {
    match range.end.checked_sub(range.start).filter(|_| range.end <= size) {
        None => Err(Failure::Other(format!("the object has {size} bytes, and lacks the range {range:?}"))),
        Some(bytes) if bytes > bytes_max => {
            Err(Failure::Other(format!("the object has {size} bytes, and the limit is {bytes_max}")))
        }
        Some(bytes) => Ok(bytes as usize),
    }
}

fn check_listed(keys: usize) -> Result<(), Failure> {
    match keys > bounds::LISTED_KEYS_MAX {
        true => Err(Failure::Other(format!("it has more than {} objects", bounds::LISTED_KEYS_MAX))),
        false => Ok(()),
    }
}

fn total_bytes(content: &[Bytes]) -> u64 {
    content.iter().map(|piece| piece.len() as u64).sum()
}
