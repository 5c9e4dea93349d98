//! Counts a log's traffic from producers and to consumers.

use std::ops::AddAssign;

use crate::log::{Appended, Isolation, Log};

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

impl Log {
    pub(super) fn count_appended(&self, appended: &Appended, bytes: usize) {
        let mut traffic = self.appender.traffic.get();
        traffic.appended_records += (appended.last_offset - appended.base_offset + 1).unsigned_abs();
        traffic.appended_bytes += bytes as u64;
        self.appender.traffic.set(traffic);
    }

    pub(crate) fn count_read(&self, isolation: Isolation, bytes: usize) {
        if isolation != Isolation::Replica {
            let mut traffic = self.appender.traffic.get();
            traffic.read_bytes += bytes as u64;
            self.appender.traffic.set(traffic);
        }
    }

    /// Returns the traffic since the last call, and resets the counters.
    pub fn take_traffic(&self) -> Traffic {
        self.appender.traffic.take()
    }
}
