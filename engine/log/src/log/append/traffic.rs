//! Counts a log's traffic from producers and to consumers.

use std::cell::Cell;
use std::ops::AddAssign;

use crate::log::{Appended, Isolation};

/// A log's produced and consumed traffic. It excludes replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub appended_records: u64,
    pub appended_bytes: u64,
    pub read_bytes: u64,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, more: Traffic) {
        self.appended_records += more.appended_records;
        self.appended_bytes += more.appended_bytes;
        self.read_bytes += more.read_bytes;
    }
}

#[derive(Default)]
pub(crate) struct TrafficCounter(Cell<Traffic>);

impl TrafficCounter {
    /// Counts a producer's batch. A follower's appends do not come here.
    pub fn count_appended(&self, appended: &Appended, bytes: usize) {
        let mut traffic = self.0.get();
        traffic.appended_records += (appended.last_offset - appended.base_offset + 1).unsigned_abs();
        traffic.appended_bytes += bytes as u64;
        self.0.set(traffic);
    }

    /// Counts what a consumer has read. A follower's reads do not count.
    pub fn count_read(&self, isolation: Isolation, bytes: usize) {
        if isolation != Isolation::Replica {
            self.0.update(|traffic| Traffic { read_bytes: traffic.read_bytes + bytes as u64, ..traffic });
        }
    }

    pub fn take(&self) -> Traffic {
        self.0.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_is_no_traffic() {
        let counter = TrafficCounter::default();
        counter.count_read(Isolation::Replica, 100);
        counter.count_read(Isolation::Committed, 7);
        assert_eq!(counter.take(), Traffic { read_bytes: 7, ..Traffic::default() });
        assert_eq!(counter.take(), Traffic::default());
    }
}
