//! Counts a log's traffic from producers and to consumers.

use std::ops::AddAssign;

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
