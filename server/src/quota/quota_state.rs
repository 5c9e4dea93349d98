//! The quotas and the throttle state of one connection.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_config::{QuotaConfig, Windows};
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::Metadata;
use thalweg_metadata::quota::{Entity, Kind};
use thalweg_statistics::Counters;

use super::limit::{Owner, limit};
use super::meter::{Expiring, Meter, MeterTable, Meters, MutationMeter};
use crate::security::ANONYMOUS;

/// One percent of a shard's time, in nanoseconds per second.
const PERCENT: f64 = 10_000_000.0;

/// The quotas and the throttle state of one connection.
#[derive(Default)]
pub(crate) struct QuotaState {
    /// The cached quotas of the latest request that had any.
    found: RefCell<Option<Rc<ClientQuotas>>>,
    /// The quotas of the running request, unless it may overlap with others.
    current: RefCell<Option<Rc<ClientQuotas>>>,
    /// The throttle time that the request's handler has reported.
    throttle_time: Cell<Duration>,
    /// Whether the running request is exempt from client quotas, as a follower's is.
    is_exempt: Cell<bool>,
    muted_until: Cell<Monotonic>,
}

/// The quotas of a user and client id.
pub(crate) struct ClientQuotas {
    /// The version of the metadata's quotas that these were resolved from.
    version: u64,
    user: Option<String>,
    client_id: Bytes,
    produce: Option<Quota<Meter>>,
    fetch: Option<Quota<Meter>>,
    request: Option<Quota<Meter>>,
    mutation: Option<Quota<MutationMeter>>,
}

/// One quota of a client.
struct Quota<T> {
    limit: f64,
    windows: Windows,
    meter: Arc<T>,
}

impl Quota<Meter> {
    fn charge(&self, amount: i64, now: Monotonic) -> Duration {
        self.meter.charge(self.windows, self.limit, amount, now)
    }
}

impl QuotaState {
    /// When the connection will be read again, if it is muted now.
    pub(crate) fn muted_until(&self, now: Monotonic) -> Option<Monotonic> {
        Some(self.muted_until.get()).filter(|until| *until > now)
    }

    /// The most record bytes that a Fetch response may have. More would exceed the quota on their own.
    pub(crate) fn fetch_bytes_max(&self) -> i32 {
        let current = self.current.borrow();
        let quota = current.as_ref().and_then(|found| found.fetch.as_ref());
        quota
            .map(|quota| quota.windows.burst(quota.limit))
            .filter(|burst| *burst > 0.0)
            .map_or(i32::MAX, whole)
    }

    /// Whether a Fetch may return this many record bytes. If not, the response is empty and the client is throttled.
    pub(crate) fn fetch(&self, bytes: usize, now: Monotonic) -> bool {
        let current = self.current.borrow();
        let Some(quota) = current.as_ref().and_then(|found| found.fetch.as_ref()) else { return true };
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        match quota.meter.offer(quota.windows, quota.limit, bytes, now) {
            Ok(()) => true,
            Err(throttle_time) => {
                self.throttle_time.set(throttle_time);
                false
            }
        }
    }

    /// Whether the client has a controller mutation quota.
    pub(crate) fn limits_mutations(&self) -> bool {
        self.current.borrow().as_ref().is_some_and(|found| found.mutation.is_some())
    }

    /// Charges for created or deleted partitions. Returns false if a strict quota rejects the change; otherwise the
    /// client is throttled afterwards.
    pub(crate) fn charge_mutations(&self, partitions: usize, is_strict: bool, now: Monotonic) -> bool {
        let current = self.current.borrow();
        let Some(quota) = current.as_ref().and_then(|found| found.mutation.as_ref()) else { return true };
        let tokens = f64::from(u32::try_from(partitions).unwrap_or(u32::MAX));
        let paid = if is_strict {
            quota.meter.take(quota.windows, quota.limit, tokens, now)
        } else {
            Err(quota.meter.force(quota.windows, quota.limit, tokens, now))
        };
        let throttle_time = paid.err().unwrap_or_default();
        self.throttle_time.set(self.throttle_time.get().max(throttle_time));
        !is_strict || paid.is_ok()
    }

    /// Throttles the client for the controller's throttle time, or for longer if its local quotas require it.
    pub(crate) fn throttle(&self, throttle_time: Duration, now: Monotonic) {
        if self.current.borrow().is_some() {
            self.throttle_time.set(self.throttle_time.get().max(throttle_time));
        } else if !throttle_time.is_zero() {
            self.muted_until.set(self.muted_until.get().max(now.after(throttle_time)));
        }
    }

    /// Exempts the running request from client quotas, because it comes from another broker.
    pub(crate) fn exempt(&self) {
        self.is_exempt.set(self.current.borrow().is_some());
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn whole(number: f64) -> i32 {
    number as i32
}

impl ClientQuotas {
    fn new(manager: &QuotaManager, version: u64, user: Option<String>, client_id: &Bytes) -> ClientQuotas {
        let image = manager.metadata.image();
        let now = manager.io.now();
        let name = String::from_utf8_lossy(client_id);
        let of = |kind: Kind| {
            let quota_of = |entity: &Entity| image.quotas().get(entity)?.get(kind.key()).copied();
            limit(user.as_deref().unwrap_or(ANONYMOUS), &name, quota_of)
        };
        let (clients, changes) = (manager.config.clients, manager.config.changes);
        // The limit is used as a divisor, so it must stay above zero.
        let nanos = |(percent, owner): (f64, Owner)| ((percent * PERCENT).max(f64::MIN_POSITIVE), owner);
        ClientQuotas {
            produce: with_meter(of(Kind::Produce), &manager.meters.produce, clients, now),
            fetch: with_meter(of(Kind::Fetch), &manager.meters.fetch, clients, now),
            request: with_meter(of(Kind::Request).map(nanos), &manager.meters.request, clients, now),
            mutation: with_meter(of(Kind::Mutation), &manager.meters.mutation, changes, now),
            version,
            user,
            // Copy the id, because a slice would keep the whole request in memory.
            client_id: Bytes::copy_from_slice(client_id),
        }
    }

    fn is_empty(&self) -> bool {
        self.produce.is_none() && self.fetch.is_none() && self.request.is_none() && self.mutation.is_none()
    }
}

fn with_meter<T: Expiring>(
    quota: Option<(f64, Owner)>,
    table: &MeterTable<T>,
    windows: Windows,
    now: Monotonic,
) -> Option<Quota<T>> {
    let (limit, owner) = quota?;
    Some(Quota { limit, windows, meter: table.meter(owner, windows, now) })
}

/// The resources that a request has used.
pub(crate) struct Usage {
    /// [`Kind::Produce`] and [`Kind::Fetch`] for those APIs, [`Kind::Mutation`] for all others.
    pub kind: Kind,
    pub request_bytes: usize,
    /// The time that its handler ran on the shard.
    pub cpu_time: Duration,
    /// False for a Produce with acks=0.
    pub has_response: bool,
}

/// The values that a request's handler has reported through its [`QuotaState`].
pub(crate) struct Reported {
    throttle: Duration,
    is_exempt: bool,
}

impl QuotaState {
    /// Lets the handler that starts now see `quotas`, unless its request may overlap with others.
    pub(crate) fn begin_request(&self, quotas: &Rc<ClientQuotas>, overlaps: bool) {
        if !overlaps {
            self.current.replace(Some(Rc::clone(quotas)));
        }
    }

    /// Ends what [`begin_request`](Self::begin_request) began, whether the handler has succeeded or not.
    pub(crate) fn end_request(&self, overlaps: bool) -> Reported {
        let mut throttle = Duration::ZERO;
        if !overlaps {
            self.current.take();
            throttle = self.throttle_time.take();
        }
        Reported { throttle, is_exempt: self.is_exempt.take() }
    }
}

/// Finds the quotas of clients and charges their requests. There is one per shard; the meters are shared by all.
pub(crate) struct QuotaManager {
    io: Io,
    config: QuotaConfig,
    metadata: Arc<Metadata>,
    meters: Arc<Meters>,
    counters: Arc<Counters>,
}

impl QuotaManager {
    pub(crate) fn new(
        io: Io,
        config: QuotaConfig,
        metadata: Arc<Metadata>,
        meters: Arc<Meters>,
        counters: Arc<Counters>,
    ) -> QuotaManager {
        QuotaManager { io, config, metadata, meters, counters }
    }

    /// The quotas of a client, if it has any. `user` is not called on a broker that has never had a quota.
    pub(crate) fn find(
        &self,
        quota_state: &QuotaState,
        user: impl FnOnce() -> Option<String>,
        client_id: &Bytes,
    ) -> Option<Rc<ClientQuotas>> {
        let version = self.metadata.quotas_version();
        if version == 0 {
            return None;
        }
        let (user, mut cached) = (user(), quota_state.found.borrow_mut());
        let is_current = |found: &&Rc<ClientQuotas>| {
            found.version == version && found.client_id == *client_id && found.user == user
        };
        let found = match cached.as_ref().filter(is_current) {
            Some(found) => Rc::clone(found),
            None => Rc::clone(cached.insert(Rc::new(ClientQuotas::new(self, version, user, client_id)))),
        };
        (!found.is_empty()).then_some(found)
    }

    /// Charges a completed request. Returns the throttle time, for which the connection is muted.
    pub(crate) fn charge(
        &self,
        quota_state: &QuotaState,
        quotas: &ClientQuotas,
        reported: &Reported,
        usage: &Usage,
    ) -> Duration {
        let now = self.io.now();
        let (mut throttle, mut kind) = (reported.throttle, usage.kind);
        if let Some(produce) = quotas.produce.as_ref().filter(|_| usage.kind == Kind::Produce) {
            throttle = produce.charge(i64::try_from(usage.request_bytes).unwrap_or(i64::MAX), now);
        }
        if let Some(request) = quotas.request.as_ref().filter(|_| !reported.is_exempt && usage.has_response) {
            let nanos = i64::try_from(usage.cpu_time.as_nanos()).unwrap_or(i64::MAX);
            let by_time = request.charge(nanos, now).min(Duration::from_millis(request.windows.size_ms));
            if by_time > throttle {
                (throttle, kind) = (by_time, Kind::Request);
            }
        }
        if !throttle.is_zero() {
            self.counters.throttled_ms(kind).add(u64::try_from(throttle.as_millis()).unwrap_or(u64::MAX));
            quota_state.muted_until.set(quota_state.muted_until.get().max(now.after(throttle)));
        }
        throttle
    }
}
