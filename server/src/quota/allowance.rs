//! What the client of one connection may use, and for how long it must rest.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_config::Windows;
use thalweg_engine::io::Monotonic;
use thalweg_metadata::quota::{Entity, Kind};

use super::field;
use super::limit::{Owner, limit};
use super::meter::{Forgettable, Meter, Purse, Shelf};
use crate::api::{HandlerFuture, Reply, Request, RequestError, k00_produce, k01_fetch};
use crate::security::ANONYMOUS;
use crate::shard::ServerShard;

/// What brokers ask of each other is never held back: LeaderAndIsr, StopReplica, UpdateMetadata, ControlledShutdown,
/// WriteTxnMarkers, AlterPartition, AllocateProducerIds.
const EXEMPT: [i16; 7] = [4, 5, 6, 7, 27, 56, 67];

/// A hundredth of a second of a shard each second, in nanoseconds.
const PERCENT: f64 = 10_000_000.0;

/// See the module.
#[derive(Default)]
pub struct Allowance {
    /// What was found for the latest request that had a quota.
    found: RefCell<Option<Rc<Found>>>,
    /// The quotas of the request that is being handled, if it is one that nothing overlaps.
    current: RefCell<Option<Rc<Found>>>,
    /// How long the client has to rest on account of what the request's handler has seen.
    rest: Cell<Duration>,
    /// A follower's request costs no client anything.
    is_exempt: Cell<bool>,
    resting_until: Cell<Monotonic>,
}

/// The quotas of a user and client id.
struct Found {
    /// Of the metadata's quotas.
    version: u64,
    user: Option<String>,
    client_id: Bytes,
    produce: Option<Held<Meter>>,
    fetch: Option<Held<Meter>>,
    request: Option<Held<Meter>>,
    mutation: Option<Held<Purse>>,
}

/// One quota of a client.
struct Held<T> {
    limit: f64,
    windows: Windows,
    meter: Arc<T>,
}

impl Held<Meter> {
    fn charge(&self, amount: i64, now: Monotonic) -> Duration {
        self.meter.charge(self.windows, self.limit, amount, now)
    }
}

impl Allowance {
    /// When the connection is read from again, if it is not now.
    pub fn resting_until(&self, now: Monotonic) -> Option<Monotonic> {
        Some(self.resting_until.get()).filter(|until| *until > now)
    }

    /// Record bytes that a Fetch may answer with: what is more would be too much by itself.
    pub fn fetch_bytes_max(&self) -> i32 {
        let current = self.current.borrow();
        let held = current.as_ref().and_then(|found| found.fetch.as_ref());
        held.map(|held| held.windows.burst(held.limit)).filter(|burst| *burst > 0.0).map_or(i32::MAX, whole)
    }

    /// Whether a Fetch may answer with that many bytes of records. If not, it is answered without, and the client rests.
    pub fn fetch(&self, bytes: usize, now: Monotonic) -> bool {
        let current = self.current.borrow();
        let Some(held) = current.as_ref().and_then(|found| found.fetch.as_ref()) else { return true };
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        match held.meter.offer(held.windows, held.limit, bytes, now) {
            Ok(()) => true,
            Err(rest) => {
                self.rest.set(rest);
                false
            }
        }
    }

    /// Whether changes of topics cost the client something.
    pub fn bounds_changes(&self) -> bool {
        self.current.borrow().as_ref().is_some_and(|found| found.mutation.is_some())
    }

    /// Pays for so many partitions that are created or deleted. False if the client must rest first, which only a strict quota
    /// asks for: otherwise it rests afterwards.
    pub fn pay(&self, partitions: usize, is_strict: bool, now: Monotonic) -> bool {
        let current = self.current.borrow();
        let Some(held) = current.as_ref().and_then(|found| found.mutation.as_ref()) else { return true };
        let tokens = f64::from(u32::try_from(partitions).unwrap_or(u32::MAX));
        let paid = if is_strict {
            held.meter.take(held.windows, held.limit, tokens, now)
        } else {
            Err(held.meter.force(held.windows, held.limit, tokens, now))
        };
        let rest = paid.err().unwrap_or_default();
        self.rest.set(self.rest.get().max(rest));
        !is_strict || paid.is_ok()
    }

    /// What is being handled is for another broker.
    pub fn exempt(&self) {
        self.is_exempt.set(self.current.borrow().is_some());
    }

    fn find(&self, shard: &ServerShard, version: u64, request: &Request) -> Rc<Found> {
        let user = request.client.session.user();
        let mut found = self.found.borrow_mut();
        let is_it = |found: &&Rc<Found>| {
            found.version == version && found.client_id == request.client_id && found.user == user
        };
        match found.as_ref().filter(is_it) {
            Some(found) => Rc::clone(found),
            None => Rc::clone(found.insert(Rc::new(Found::new(shard, version, user, &request.client_id)))),
        }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "it saturates")]
fn whole(number: f64) -> i32 {
    number as i32
}

impl Found {
    fn new(shard: &ServerShard, version: u64, user: Option<String>, client_id: &Bytes) -> Found {
        let image = shard.metadata.image();
        let now = shard.io.now();
        let name = String::from_utf8_lossy(client_id);
        let of = |kind: Kind| {
            let quota_of = |entity: &Entity| image.quotas().get(entity)?.get(kind.key()).copied();
            limit(user.as_deref().unwrap_or(ANONYMOUS), &name, quota_of)
        };
        let (clients, changes) = (shard.config.quotas.clients, shard.config.quotas.changes);
        // Of no time at all something must be left, since it is divided by.
        let nanos = |(percent, owner): (f64, Owner)| ((percent * PERCENT).max(f64::MIN_POSITIVE), owner);
        Found {
            produce: held(of(Kind::Produce), &shard.meters.produce, clients, now),
            fetch: held(of(Kind::Fetch), &shard.meters.fetch, clients, now),
            request: held(of(Kind::Request).map(nanos), &shard.meters.request, clients, now),
            mutation: held(of(Kind::Mutation), &shard.meters.mutation, changes, now),
            version,
            user,
            // A slice would keep the whole request.
            client_id: Bytes::copy_from_slice(client_id),
        }
    }

    fn is_empty(&self) -> bool {
        self.produce.is_none() && self.fetch.is_none() && self.request.is_none() && self.mutation.is_none()
    }
}

fn held<T: Forgettable>(
    quota: Option<(f64, Owner)>,
    shelf: &Shelf<T>,
    windows: Windows,
    now: Monotonic,
) -> Option<Held<T>> {
    let (limit, owner) = quota?;
    Some(Held { limit, windows, meter: shelf.meter(owner, windows, now) })
}

/// Starts a request's handler, and holds the client to its quotas if it has some.
pub fn handle(shard: &Rc<ServerShard>, request: Request) -> HandlerFuture {
    let version = shard.metadata.quotas_version();
    // Quotas keep nothing of a client that has not authenticated.
    if version == 0 || EXEMPT.contains(&request.api.key) || !request.client.session.is_established() {
        return (request.api.handle)(Rc::clone(shard), request);
    }
    let found = request.client.allowance.find(shard, version, &request);
    if found.is_empty() {
        return (request.api.handle)(Rc::clone(shard), request);
    }
    Box::pin(hold(Rc::clone(shard), request, found))
}

async fn hold(shard: Rc<ServerShard>, request: Request, found: Rc<Found>) -> Result<Reply, RequestError> {
    let (api, version, bytes) = (request.api, request.version, request.frame.len());
    let client = Rc::clone(&request.client);
    let allowance = &client.allowance;
    if !api.overlaps {
        allowance.current.replace(Some(Rc::clone(&found)));
    }
    let mut handler = (api.handle)(Rc::clone(&shard), request);
    let mut spent = Duration::ZERO;
    let outcome = poll_fn(|cx| {
        let began = shard.io.now();
        let polled = handler.as_mut().poll(cx);
        spent += shard.io.now().since(began);
        polled
    });
    let outcome = outcome.await;
    let now = shard.io.now();
    let seen = if api.key == k01_fetch::API.key { Kind::Fetch } else { Kind::Mutation };
    let mut rest = (Duration::ZERO, seen);
    if !api.overlaps {
        allowance.current.take();
        rest.0 = allowance.rest.take();
    }
    let is_exempt = allowance.is_exempt.take();
    let reply = outcome?;
    let is_silent = matches!(reply, Reply::Silent);
    if let Some(produce) = found.produce.as_ref().filter(|_| api.key == k00_produce::API.key) {
        rest = (produce.charge(i64::try_from(bytes).unwrap_or(i64::MAX), now), Kind::Produce);
    }
    if let Some(request) = found.request.as_ref().filter(|_| !is_exempt && !is_silent) {
        let nanos = i64::try_from(spent.as_nanos()).unwrap_or(i64::MAX);
        let longest = Duration::from_millis(request.windows.size_ms);
        let by_time = request.charge(nanos, now).min(longest);
        if by_time > rest.0 {
            rest = (by_time, Kind::Request);
        }
    }
    let (rest, kind) = rest;
    if rest.is_zero() {
        return Ok(reply);
    }
    shard.metrics.counters.rested_ms(kind).add(u64::try_from(rest.as_millis()).unwrap_or(u64::MAX));
    allowance.resting_until.set(allowance.resting_until.get().max(now.after(rest)));
    Ok(field::say(reply, api, version, rest))
}
