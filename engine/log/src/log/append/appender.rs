//! The owner of a log's append lock, of what appends must know about the topic's options, and of the traffic counters.
//!
//! It guards the log end offset: outside recovery, only the holder of the [`AppendLock`] moves it. A producer's append, a follower's
//! append, a truncation, a switch between the journal's lanes (synced or cached) and a move to another log directory take that lock, before
//! all other locks of the log. It is granted in the order of the first polls, which is therefore the order of the offsets.
//!
//! Only the methods that take the lock as an argument need it.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use thalweg_engine_io::reactor::sync::{OwnedPermit, Semaphore};

use crate::log::{Appended, Isolation, Traffic};

pub(crate) struct Appender {
    lock: Semaphore,
    /// Whether the options are only the broker's defaults, which the topic may override.
    awaits_options: Cell<bool>,
    /// Whether the options require a more durable lane than the one that has the log's latest batches.
    must_switch_lane: Cell<bool>,
    traffic: Cell<Traffic>,
}

/// The proof that nobody else appends to the log that it was taken from, or truncates it.
pub struct AppendLock {
    _permit: OwnedPermit,
}

impl Appender {
    pub fn new() -> Appender {
        let (awaits_options, must_switch_lane, traffic) = Default::default();
        Appender { lock: Semaphore::new(1), awaits_options, must_switch_lane, traffic }
    }

    pub async fn lock(&self) -> AppendLock {
        AppendLock { _permit: self.lock.acquire(1).await }
    }

    pub fn try_lock(&self) -> Option<AppendLock> {
        self.lock.try_acquire(1).map(|_permit| AppendLock { _permit })
    }

    /// Joins the queues of all locks in one poll. So all logs agree on the order of two calls, which rules out a deadlock. The
    /// appenders must be distinct, and the locks come in any order.
    pub async fn lock_all(appenders: impl ExactSizeIterator<Item = &Appender>) -> Vec<AppendLock> {
        let (mut held, mut queued) = (Vec::with_capacity(appenders.len()), Vec::new());
        for appender in appenders {
            let mut lock = appender.lock.acquire(1);
            match poll_fn(|context| Poll::Ready(Pin::new(&mut lock).poll(context))).await {
                Poll::Ready(_permit) => held.push(AppendLock { _permit }),
                Poll::Pending => queued.push(lock),
            }
        }
        for lock in queued {
            held.push(AppendLock { _permit: lock.await });
        }
        held
    }

    pub fn is_locked(&self) -> bool {
        self.lock.available() == 0
    }

    /// Loads the lock into the CPU cache.
    pub fn prefetch(&self) {
        self.lock.prefetch();
    }

    /// Records that the log has only the broker's defaults. Retention and compaction are off until [`note_options`](Self::note_options).
    pub fn await_options(&self) {
        self.awaits_options.set(true);
    }

    /// True unless [`await_options`](Self::await_options) has been called: a new log is created with its topic's.
    pub fn has_topic_options(&self) -> bool {
        !self.awaits_options.get()
    }

    /// Records that the log has its topic's options, and whether they promise more than its latest batches have got.
    pub fn note_options(&self, must_switch_lane: bool) {
        self.awaits_options.set(false);
        self.must_switch_lane.set(must_switch_lane);
    }

    /// Whether the holder of the lock has to switch lanes before it appends.
    pub fn must_switch_lane(&self, _: &AppendLock) -> bool {
        self.must_switch_lane.get()
    }

    /// Call it without a yield after comparing lane and options, because the options may change at any other time.
    pub fn note_lane_switched(&self, _: &AppendLock) {
        self.must_switch_lane.set(false);
    }

    /// Counts a producer's batch. A follower's appends do not come here.
    pub fn count_appended(&self, appended: &Appended, bytes: usize) {
        let mut traffic = self.traffic.get();
        traffic.appended_records += (appended.last_offset - appended.base_offset + 1).unsigned_abs();
        traffic.appended_bytes += bytes as u64;
        self.traffic.set(traffic);
    }

    /// Counts what a consumer has read. A follower's reads do not count.
    pub fn count_read(&self, isolation: Isolation, bytes: usize) {
        if isolation != Isolation::Replica {
            let mut traffic = self.traffic.get();
            traffic.read_bytes += bytes as u64;
            self.traffic.set(traffic);
        }
    }

    pub fn take_traffic(&self) -> Traffic {
        self.traffic.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_switch_stays_due_until_it_is_done_or_the_options_no_longer_need_it() {
        let appender = Appender::new();
        appender.note_options(true);
        let lock = appender.try_lock().unwrap();
        assert!(appender.must_switch_lane(&lock) && appender.try_lock().is_none());
        appender.note_lane_switched(&lock);
        assert!(!appender.must_switch_lane(&lock));
        appender.note_options(true);
        appender.note_options(false);
        assert!(!appender.must_switch_lane(&lock));
    }

    #[test]
    fn replication_is_no_traffic() {
        let appender = Appender::new();
        appender.count_read(Isolation::Replica, 100);
        appender.count_read(Isolation::Committed, 7);
        assert_eq!(appender.take_traffic(), Traffic { read_bytes: 7, ..Traffic::default() });
        assert_eq!(appender.take_traffic(), Traffic::default());
    }
}
