//! A commit stream: the two journals and the running checkpoint that several shards share in one log directory.
//!
//! On disk, a stream looks like the work of a single shard, so recovery does not know how many shards have shared it. Each of them has a
//! [`Seat`]. The shard in the first seat is the **committer**: it alone owns the files and writes them. The others reach it through the
//! queue of each lane (`queue`) and through the parts of the checkpoint (`parts`).
//!
//! Invariant: a failure on any seat ends the acknowledgements of all, because a shard that cannot write a checkpoint would keep the
//! journal from ever being freed.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::ShardId;
use thalweg_engine_io::reactor::sync::Signal;

use super::file::Lane;
use super::parts::Parts;
use super::queue::Queue;

pub(super) struct Stream {
    /// The number in the names of the stream's files, which is also that of its committer.
    number: ShardId,
    queues: [Queue; 2],
    pub parts: Parts,
    failure: OnceLock<IoFailure>,
    /// Whether the shutdown of any seat has begun.
    is_closing: AtomicBool,
    progress: Vec<Progress>,
    cached_wanted: Signal,
    /// Raised for the committer when a seat is given up.
    vacated: Signal,
}

/// How far a seat's shutdown has come.
#[derive(Default)]
struct Progress {
    /// It submits no more entries.
    is_closed: AtomicBool,
    /// It needs nothing more from the committer.
    is_vacant: AtomicBool,
}

/// One shard's share in a stream. Dropping it gives the seat up.
pub struct Seat {
    pub(super) stream: Arc<Stream>,
    pub(super) index: usize,
}

impl Seat {
    /// The seats in one log directory, in the order of the shards. A shard's partitions are in the stream that would own them if it
    /// were a shard ([`PartitionId::owning_shard`](thalweg_engine_io::id::PartitionId::owning_shard)).
    ///
    /// # Panics
    /// Unless `streams` divides `shards`.
    pub fn for_shards(shards: u16, streams: u16) -> Vec<Seat> {
        assert!(shards.is_multiple_of(streams), "{shards} shards cannot share {streams} journals evenly");
        let seats = usize::from(shards / streams);
        let all = Vec::from_iter((0..streams).map(|number| Stream::new(ShardId(number), seats)));
        let seat = |shard| Seat { stream: Arc::clone(&all[shard % all.len()]), index: shard / all.len() };
        (0..usize::from(shards)).map(seat).collect()
    }

    /// The only seat of a stream.
    pub fn alone(number: ShardId) -> Seat {
        Seat { stream: Stream::new(number, 1), index: 0 }
    }

    /// The number in the names of the stream's files.
    pub fn number(&self) -> ShardId {
        self.stream.number
    }

    /// How many shards share the stream.
    pub fn sharers(&self) -> usize {
        self.stream.progress.len()
    }

    pub fn is_committer(&self) -> bool {
        self.index == 0
    }

    /// The failure after which nothing more is acknowledged, if there was one.
    #[inline]
    pub fn failure(&self) -> Option<IoFailure> {
        self.stream.failure.get().cloned()
    }

    /// Ends all acknowledgements. Returns whether this is the stream's first failure.
    pub fn fence(&self, failure: &IoFailure) -> bool {
        let is_first = self.stream.failure.set(failure.clone()).is_ok();
        self.stream.queues.iter().for_each(Queue::wake_committer);
        is_first
    }

    /// Ready on the committer when another shard waits for the cached journal to be opened.
    pub async fn cached_journal_wanted(&self) {
        self.stream.cached_wanted.wait().await;
    }

    pub(super) fn want_cached_journal(&self) {
        self.stream.cached_wanted.raise();
    }

    #[inline]
    pub(super) fn queue(&self, lane: Lane) -> &Queue {
        &self.stream.queues[lane.index()]
    }

    /// Announces that this shard submits no more entries.
    pub(super) fn close(&self) {
        self.stream.is_closing.store(true, Ordering::Relaxed);
        self.note_closed();
    }

    fn note_closed(&self) {
        self.stream.progress[self.index].is_closed.store(true, Ordering::SeqCst);
        self.stream.queues.iter().for_each(Queue::wake_committer);
    }

    /// Whether the shutdown of any of the shards has begun.
    pub fn is_closing(&self) -> bool {
        self.stream.is_closing.load(Ordering::Relaxed)
    }

    pub(super) fn are_all_closed(&self) -> bool {
        self.stream.progress.iter().all(|seat| seat.is_closed.load(Ordering::SeqCst))
    }

    /// Announces that this shard needs nothing more from the committer.
    pub fn vacate(&self) {
        self.note_closed();
        self.stream.progress[self.index].is_vacant.store(true, Ordering::SeqCst);
        self.stream.vacated.raise();
    }

    /// On the committer, waits until no shard needs it any more.
    pub async fn outlast_others(&self) {
        let is_needed = || self.stream.progress.iter().any(|seat| !seat.is_vacant.load(Ordering::SeqCst));
        while self.is_committer() && is_needed() {
            self.stream.vacated.wait().await;
        }
    }

    /// Fails all that waits for the committer, now and later, because its tasks have ended.
    pub(super) fn abandon(&self, dir: &Path) {
        let stopped = || io::Error::other("the shard that writes it has stopped");
        let failure =
            self.stream.failure.get_or_init(|| IoFailure::new("use the journal in", dir, stopped()));
        self.stream.queues.iter().for_each(|queue| queue.abandon(failure));
        self.stream.parts.abandon(failure);
    }
}

impl Stream {
    fn new(number: ShardId, seats: usize) -> Arc<Stream> {
        Arc::new(Stream {
            number,
            queues: [Lane::Durable, Lane::Cached].map(|lane| Queue::new(lane, seats)),
            parts: Parts::new(seats),
            failure: OnceLock::new(),
            is_closing: AtomicBool::new(false),
            progress: (0..seats).map(|_| Progress::default()).collect(),
            cached_wanted: Signal::default(),
            vacated: Signal::default(),
        })
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.vacate();
        if self.is_committer() {
            self.abandon(Path::new("the log directory"));
        }
    }
}

impl fmt::Debug for Seat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seat {} of {} in stream {}", self.index, self.sharers(), self.number().0)
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_io::id::PartitionId;
    use uuid::Uuid;

    use super::*;

    /// Recovery finds a partition's journal and checkpoint by that rule.
    #[test]
    fn a_partition_is_in_the_stream_that_would_own_it_as_a_shard() {
        for (shards, streams) in [(1, 1), (3, 1), (3, 3), (12, 4), (16, 2)] {
            let seats = Seat::for_shards(shards, streams);
            for index in 0..40 {
                let id = PartitionId { topic: Uuid::from_u128(77 + index as u128 / 20), index };
                assert_eq!(seats[usize::from(id.owning_shard(shards).0)].number(), id.owning_shard(streams));
            }
            let committers = (0..).zip(&seats).filter(|(_, seat)| seat.is_committer());
            assert!(committers.map(|(shard, seat)| (shard, seat.number().0)).eq((0..streams).zip(0..)));
        }
    }
}
