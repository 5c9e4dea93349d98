//! Per-shard request counters. Only the shard's thread writes them, so a request costs a few plain additions.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::{ParseResponseErrorCode, ResponseError};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::meter::{Counter, Histogram};
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::quota::Kind;

use crate::kafka::{RequestKind, Statistics};

/// The number of error counters. Code N has slot N + 1, and slot 0 counts both -1 and codes out of range.
const ERROR_CODES: usize = 200;

/// The keys of all supported APIs are below this.
const API_KEYS: usize = 96;

/// The request counters of one shard. They have their own cache lines, because other shards write theirs all the time.
#[repr(align(128))]
pub struct Counters {
    /// Bytes received from clients, and bytes sent to them.
    pub received_bytes: Counter,
    pub sent_bytes: Counter,
    /// The request counters, indexed by API key.
    requests: Box<[Requests]>,
    /// The partition errors of Produce and Fetch requests, by error code.
    pub refused_produces: Refusals,
    pub refused_fetches: Refusals,
    pub failed_handshakes: Counter,
    pub failed_logins: Counter,
    /// Throttle time imposed on clients, by kind of quota.
    throttled_ms: [Counter; Kind::ALL.len()],
}

/// The requests of one API.
#[derive(Default)]
pub struct Requests {
    /// The latency from the start of a request until its response is ready.
    pub latency: Histogram,
    /// The requests that closed their connection.
    pub closed: Counter,
}

impl Default for Counters {
    fn default() -> Counters {
        Counters {
            received_bytes: Counter::default(),
            sent_bytes: Counter::default(),
            requests: (0..API_KEYS).map(|_| Requests::default()).collect(),
            refused_produces: Refusals::default(),
            refused_fetches: Refusals::default(),
            failed_handshakes: Counter::default(),
            failed_logins: Counter::default(),
            throttled_ms: Default::default(),
        }
    }
}

impl Counters {
    #[inline]
    pub fn requests(&self, api_key: i16) -> Option<&Requests> {
        self.requests.get(usize::try_from(api_key).ok()?)
    }

    #[inline]
    pub fn throttled_ms(&self, kind: Kind) -> &Counter {
        &self.throttled_ms[kind as usize]
    }
}

/// A counter for each error code.
pub struct Refusals(Box<[Counter]>);

impl Default for Refusals {
    fn default() -> Refusals {
        Refusals((0..ERROR_CODES).map(|_| Counter::default()).collect())
    }
}

impl Refusals {
    pub fn count(&self, error: ResponseError) {
        let place = usize::try_from(error.code() + 1).ok().filter(|place| *place < ERROR_CODES);
        self.0[place.unwrap_or(0)].add(1);
    }

    /// The errors that have occurred, each with its count.
    pub fn counted(&self) -> impl Iterator<Item = (ResponseError, u64)> {
        let counted = (-1..).zip(&self.0).filter(|(_, counter)| counter.get() > 0);
        counted.filter_map(|(code, counter): (i16, &Counter)| Some((code.err()?, counter.get())))
    }
}

/// Times the requests of a connection.
pub struct Stopwatch {
    io: Io,
    counters: Arc<Counters>,
    statistics: Option<Rc<Statistics>>,
}

impl Stopwatch {
    pub fn new(io: &Io, counters: &Arc<Counters>, statistics: Option<Rc<Statistics>>) -> Stopwatch {
        Stopwatch { io: io.clone(), counters: Arc::clone(counters), statistics }
    }

    /// The timestamp for the start of a request.
    #[inline]
    pub fn begin(&self) -> Monotonic {
        self.io.cached_now()
    }

    /// The timestamp for the end of a request.
    #[inline]
    pub fn now(&self) -> Monotonic {
        self.io.now()
    }

    /// Records a request that has its response or has closed its connection.
    #[inline]
    pub fn end(&self, api_key: i16, took: Duration, now: Monotonic, has_response: bool) {
        let Some(requests) = self.counters.requests(api_key) else { return };
        if let Some(statistics) = &self.statistics {
            statistics.complete_request(RequestKind::Api(api_key), took, now);
        }
        if has_response {
            requests.latency.observe(took);
        } else {
            requests.closed.add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_code_has_a_counter() {
        let counters = Counters::default();
        let refused = &counters.refused_produces;
        let errors = [ResponseError::UnknownServerError, ResponseError::NotLeaderOrFollower];
        errors.iter().for_each(|error| refused.count(*error));
        refused.count(errors[1]);
        assert_eq!(refused.counted().collect::<Vec<_>>(), [(errors[0], 1), (errors[1], 2)]);
    }
}
