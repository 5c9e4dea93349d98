//! Reads batches that are larger than a typical fetch response. Kafka stores batches of up to 2 GiB, and a
//! batch is never split.
//!
//! A large batch is returned alone, and stays in memory until its last reader, on any shard, has dropped it.
//! To keep many such readers from exhausting memory, each shard has a budget, and a read that exceeds it
//! waits. If the machine lacks the memory for a batch, the read fails and the batch stays in the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use thalweg_engine_io::error::ReadError;
use thalweg_engine_io::reactor::Io;

use crate::bounds::{
    LARGE_BATCH_HEADROOM_DIVISOR, LARGE_BATCH_PAUSE, LARGE_BATCH_TIMEOUT, LARGE_BATCHES_BYTES_MAX,
};

/// The total size of the large batches that a shard has read and that are still referenced.
#[derive(Clone, Default)]
pub(crate) struct LargeBatches(Arc<AtomicUsize>);

/// The memory reserved for one large batch. Dropping it releases the reservation.
pub(super) struct Room {
    batches: LargeBatches,
    bytes: usize,
}

/// A piece of a large batch.
struct Piece {
    bytes: Bytes,
    _room: Arc<Room>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Room {
    /// Returns `parts` as pieces that keep the reservation until the last of them is dropped.
    pub fn hold_for(self, parts: Vec<Bytes>) -> Vec<Bytes> {
        let room = Arc::new(self);
        parts.into_iter().map(|bytes| Bytes::from_owner(Piece { bytes, _room: Arc::clone(&room) })).collect()
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.batches.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl LargeBatches {
    /// Reserves `bytes`, waiting until they fit the budget or no other large batch is held.
    pub(super) async fn room_for(&self, io: &Io, bytes: usize) -> Result<Room, ReadError> {
        let until = io.now().after(LARGE_BATCH_TIMEOUT);
        loop {
            let held = self.0.load(Ordering::Relaxed);
            if held == 0 || held.saturating_add(bytes) <= LARGE_BATCHES_BYTES_MAX {
                break;
            }
            if io.now() >= until {
                let available = LARGE_BATCHES_BYTES_MAX.saturating_sub(held) as u64;
                return Err(ReadError::NoMemory { bytes, available });
            }
            // Poll, because readers on other shards release their reservations without a notification.
            io.sleep(LARGE_BATCH_PAUSE).await;
        }
        check_memory(io, bytes)?;
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Ok(Room { batches: self.clone(), bytes })
    }
}

/// Checks that the machine has `bytes` of available memory, plus a safety margin.
///
/// # Errors
/// [`ReadError::NoMemory`].
pub fn check_memory(io: &Io, bytes: usize) -> Result<(), ReadError> {
    let available = io.driver().memory_available();
    let usable = available - available / LARGE_BATCH_HEADROOM_DIVISOR;
    if bytes as u64 > usable { Err(ReadError::NoMemory { bytes, available: usable }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

    use super::*;

    #[test]
    fn a_batch_above_the_budget_waits_for_all_others_or_times_out() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let (io, batches) = (runner.io(0).clone(), LargeBatches::default());
        let reading = async move {
            let half = batches.room_for(&io, LARGE_BATCHES_BYTES_MAX / 2).await.unwrap();
            let other = batches.room_for(&io, LARGE_BATCHES_BYTES_MAX / 2).await.unwrap();
            let (their_io, theirs) = (io.clone(), batches.clone());
            let waiting = io.spawn("large", async move {
                theirs.room_for(&their_io, 4 * LARGE_BATCHES_BYTES_MAX).await.map(|room| room.bytes)
            });
            io.sleep(Duration::from_secs(1)).await;
            drop(half);
            io.sleep(Duration::from_secs(1)).await;
            assert!(!waiting.is_finished());
            drop(other);
            assert_eq!(waiting.await.unwrap(), 4 * LARGE_BATCHES_BYTES_MAX);
            let _held = batches.room_for(&io, 1).await.unwrap();
            let refused = batches.room_for(&io, LARGE_BATCHES_BYTES_MAX).await.err();
            assert!(matches!(refused, Some(ReadError::NoMemory { .. })), "{refused:?}");
        };
        runner.run(0, Duration::from_secs(60), reading).unwrap();
    }
}
