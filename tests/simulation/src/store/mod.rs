//! The object store that all brokers share, in the cluster's virtual time.
//!
//! A request travels to the store, takes effect there, and its response travels back. Nothing cancels it, so it may take
//! effect after its deadline, or after its broker was killed.

mod bucket;
mod connection;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_sim::Prng;
use thalweg_tiered::store::{Store, StoreError};

pub use self::bucket::Bucket;
use self::connection::{Caller, Connection};

/// The timeout of the brokers' requests.
const DEADLINE: Duration = Duration::from_secs(2);

/// The share of the requests that a fault other than an outage affects.
const FAULT_SHARE: f64 = 0.4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    /// Every request fails without effect.
    Down,
    /// Requests arrive only when the fault ends.
    Stalled,
    /// Requests take effect, and fail.
    ResponsesLost,
    /// Reads return other bytes of the right length.
    WrongBytes,
}

impl StoreFault {
    pub const ALL: [StoreFault; 4] =
        [StoreFault::Down, StoreFault::Stalled, StoreFault::ResponsesLost, StoreFault::WrongBytes];
}

enum Operation {
    /// Reads the whole object, unless it is larger than this.
    Get(usize),
    GetRange(Range<u64>),
    Put(Bytes),
    Delete,
}

type Response = Result<Bytes, StoreError>;

enum Event {
    Arrival(String, Operation),
    Response(Response),
}

/// A handle to the store.
#[derive(Clone)]
pub struct SimulatedStore(Arc<Mutex<State>>);

pub struct State {
    pub bucket: Bucket,
    /// Whether a broker has sent a deletion since this was last reset.
    pub has_new_deletion: bool,
    now: Monotonic,
    prng: Prng,
    latency_max: Duration,
    /// The current fault, its broker unless it affects all, and its end.
    fault: Option<(StoreFault, Option<i32>, Monotonic)>,
    /// By time and sequence number.
    events: BTreeMap<(Monotonic, u64), (Caller, Event)>,
    sequence: u64,
    wrong_responses: BTreeSet<Vec<u8>>,
}

impl SimulatedStore {
    pub fn new(prng: Prng, latency_max: Duration) -> SimulatedStore {
        SimulatedStore(Arc::new(Mutex::new(State {
            bucket: Bucket::default(),
            has_new_deletion: false,
            now: Monotonic(0),
            prng,
            latency_max,
            fault: None,
            events: BTreeMap::new(),
            sequence: 0,
            wrong_responses: BTreeSet::new(),
        })))
    }

    pub fn connect(&self, broker: i32) -> Arc<dyn Store> {
        Arc::new(Connection { store: self.clone(), broker })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a panic ends the run")
    }
}

impl State {
    /// Replaces the current fault. It affects the requests of `broker`, or of all, that are sent within `duration`.
    pub fn inject(&mut self, fault: StoreFault, broker: Option<i32>, duration: Duration) {
        self.fault = Some((fault, broker, self.now.after(duration)));
    }

    pub fn next_due(&self) -> Option<Monotonic> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    /// Advances the time. Returns the brokers that have received a response.
    pub fn advance(&mut self, now: Monotonic) -> Vec<i32> {
        self.now = now;
        let mut woken = Vec::new();
        while let Some(due) = self.events.first_entry().filter(|first| first.key().0 <= now) {
            match due.remove() {
                (caller, Event::Arrival(key, operation)) => {
                    let response = self.serve(caller.fault, &key, operation);
                    self.schedule(now, caller, Event::Response(response));
                }
                (caller, Event::Response(response)) => {
                    caller.complete(response);
                    woken.push(caller.broker);
                }
            }
        }
        woken
    }

    fn send(&mut self, mut caller: Caller, key: &str, operation: Operation) {
        self.has_new_deletion |= matches!(operation, Operation::Delete);
        let mut sent = self.now;
        if let Some((fault, broker, end)) = self.fault
            && self.now < end
            && broker.is_none_or(|broker| broker == caller.broker)
            && (fault == StoreFault::Down || self.prng.chance(FAULT_SHARE))
        {
            caller.fault = Some(fault);
            sent = if fault == StoreFault::Stalled { end } else { sent };
        }
        if sent.since(self.now) > DEADLINE {
            let timeout = Err(StoreError::Failed(format!("The request for {key} has timed out")));
            self.schedule(self.now.after(DEADLINE), caller.clone(), Event::Response(timeout));
        }
        self.schedule(sent, caller, Event::Arrival(key.to_owned(), operation));
    }

    /// Delivers `event` one latency after `sent`.
    fn schedule(&mut self, sent: Monotonic, caller: Caller, event: Event) {
        let latency = Duration::from_micros(self.prng.between(1, self.latency_max.as_micros() as u64));
        self.sequence += 1;
        self.events.insert((sent.after(latency), self.sequence), (caller, event));
    }

    fn serve(&mut self, fault: Option<StoreFault>, key: &str, operation: Operation) -> Response {
        let failed = |why: &str| Err(StoreError::Failed(format!("The request for {key} has failed: {why}")));
        if fault == Some(StoreFault::Down) {
            return failed("the store is down");
        }
        let response = self.bucket.apply(key, operation)?;
        match fault {
            Some(StoreFault::ResponsesLost) => failed("the connection was reset"),
            Some(StoreFault::WrongBytes) if !response.is_empty() => Ok(self.falsify(key, response)),
            _ => Ok(response),
        }
    }

    /// No wrong response is given twice: where no checksum applies, a broker could not tell that from the truth.
    fn falsify(&mut self, key: &str, right: Bytes) -> Bytes {
        let (mut wrong, at) = (right.to_vec(), self.prng.below(right.len() as u64) as usize);
        match self.prng.below(4) {
            0 => wrong.rotate_left(at),
            1 => {
                let other = self.bucket.any_like(key, &mut self.prng);
                wrong.iter_mut().zip(other).for_each(|(byte, other)| *byte = other);
            }
            // A low bit turns a digit into another one, so that text still parses.
            2 => wrong[at] ^= 1,
            _ => wrong[at] ^= 1 << self.prng.below(8),
        }
        if !self.wrong_responses.insert(wrong.clone()) {
            return right;
        }
        tracing::debug!("The store returns wrong bytes of {key}");
        wrong.into()
    }
}
