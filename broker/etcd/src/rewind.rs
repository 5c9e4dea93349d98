//! Detects an etcd that was restored from a snapshot. Pure.
//!
//! It keeps its cluster id and its leases, while epochs and producer ids would repeat. Its revision falls, unless the restore has
//! bumped it. The write counter falls in any case. A process that has seen none of the lost writes goes by the [gauge](crate::gauge).

use std::cell::{Cell, OnceCell};

/// The highest values that this process has seen.
#[derive(Default)]
pub(crate) struct Seen {
    revision: Cell<i64>,
    writes: Cell<i64>,
    /// The upper bound of its first measurement.
    pub gauge: OnceCell<i64>,
}

impl Seen {
    pub(crate) fn note(&self, revision: i64, writes: i64) {
        self.revision.set(self.revision.get().max(revision));
        self.writes.set(self.writes.get().max(writes));
    }

    /// What has gone back in a linearizable read with these values.
    pub(crate) fn rewound(&self, revision: i64, writes: i64) -> Option<String> {
        let values = [
            ("its revision", self.revision.get(), revision),
            ("the cluster's write counter", self.writes.get(), writes),
        ];
        let (what, seen, found) = values.into_iter().find(|(_, seen, found)| found < seen)?;
        Some(format!("{what} was {seen} and is {found}"))
    }
}
