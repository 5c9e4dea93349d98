//! The real stores. Only this module uses `object_store`, `reqwest` and `tokio`, and only [`open`] leads into it.

mod bounds;
mod buffers;
mod credentials;
mod directory;
mod http;
mod s3;
#[cfg(test)]
mod tests;
mod thread;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_config::tiered::{Backend, TieredConfig};

use self::thread::{Failure, Lane, StoreThread};
use super::{Request, Store};

/// Opens the configured store. No thread starts and no request is sent before the first use.
///
/// # Errors
/// Names the setting that cannot work.
pub fn open(config: &TieredConfig) -> Result<Arc<dyn Store>, String> {
    if check_key(&format!("{}topic", config.key_prefix)).is_err() {
        return Err(format!("rsm.config.key.prefix={:?} is not supported: {KEY_RULE}", config.key_prefix));
    }
    Ok(match &config.backend {
        Backend::Directory(root) => Arc::new(directory::Directory::new(root)),
        Backend::S3(s3) => Arc::new(s3::S3::new(s3)?),
    })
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

const KEY_RULE: &str = "a key must not start with a slash, nor have two slashes in a row, a part . or .., or a control character";

/// Refuses a key that would leave the directory, or that `object_store` would alter.
fn check_key(key: &str) -> Result<(), Failure> {
    let is_valid =
        |part: &str| !matches!(part, "" | "." | "..") && !part.contains(|c: char| c.is_ascii_control());
    if key.split('/').all(is_valid) { Ok(()) } else { Err(Failure::Other(KEY_RULE.to_owned())) }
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
