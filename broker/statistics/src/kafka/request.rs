//! Requests by API and version, and how long they took.

use std::ops::AddAssign;
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;

use super::{RecentLatency, Statistics};

/// A value of Kafka's `request` label. A fetch is counted twice: under its API, and as a consumer's or a follower's.
#[derive(Clone, Copy, Debug)]
pub enum RequestKind {
    FetchConsumer,
    FetchFollower,
    /// The key of a supported API.
    Api(i16),
}

impl RequestKind {
    #[inline]
    fn index(self) -> usize {
        match self {
            RequestKind::FetchConsumer => 0,
            RequestKind::FetchFollower => 1,
            RequestKind::Api(key) => 2 + usize::from(key.unsigned_abs()),
        }
    }
}

/// The requests of one kind.
#[derive(Clone, Debug, Default)]
pub struct RequestCounts {
    /// The number of started requests, by API version.
    pub started: Vec<u64>,
    pub completed: u64,
    pub latency: RecentLatency,
}

impl AddAssign<&RequestCounts> for RequestCounts {
    fn add_assign(&mut self, other: &RequestCounts) {
        for (version, count) in other.started.iter().enumerate() {
            *grown_to(&mut self.started, version) += count;
        }
        self.completed += other.completed;
        self.latency += &other.latency;
    }
}

/// The requests of all kinds.
#[derive(Clone, Debug, Default)]
pub struct RequestTable(Vec<RequestCounts>);

impl RequestTable {
    pub fn get(&self, kind: RequestKind) -> Option<&RequestCounts> {
        self.0.get(kind.index())
    }
}

fn grown_to<T: Default>(items: &mut Vec<T>, index: usize) -> &mut T {
    if index >= items.len() {
        items.resize_with(index + 1, T::default);
    }
    &mut items[index]
}

/// Records a request's latency when it is dropped.
pub struct RequestTimer<'a> {
    statistics: &'a Statistics,
    kind: RequestKind,
    received: Monotonic,
}

impl Drop for RequestTimer<'_> {
    fn drop(&mut self) {
        let now = self.statistics.io.now();
        self.statistics.complete_request(self.kind, now.since(self.received), now);
    }
}

impl Statistics {
    /// Counts the start of a request. `version` must be a supported one.
    pub fn start_request(&self, kind: RequestKind, version: i16) {
        let table = &mut self.requests.borrow_mut().0;
        *grown_to(&mut grown_to(table, kind.index()).started, version.unsigned_abs().into()) += 1;
    }

    pub fn complete_request(&self, kind: RequestKind, took: Duration, now: Monotonic) {
        let table = &mut self.requests.borrow_mut().0;
        let counts = grown_to(table, kind.index());
        counts.completed += 1;
        counts.latency.observe(took, now);
    }

    /// Counts a fetch as a follower's or a consumer's.
    pub fn time_fetch(&self, replica_id: i32, version: i16, received: Monotonic) -> RequestTimer<'_> {
        let kind = if replica_id >= 0 { RequestKind::FetchFollower } else { RequestKind::FetchConsumer };
        self.start_request(kind, version);
        RequestTimer { statistics: self, kind, received }
    }

    pub fn requests(&self) -> RequestTable {
        let (mut table, now) = (self.requests.borrow().clone(), self.io.now());
        table.0.iter_mut().for_each(|counts| counts.latency.decay(now));
        table
    }
}
