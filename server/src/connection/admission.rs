//! Connection admission: `max.connections`, `max.connections.per.ip` and its overrides, `max.connection.creation.rate`,
//! per-listener limits (KIP-402) and per-address quotas (KIP-612).
//!
//! The acceptors on shard 0 own this state. Connections run on other shards, so the counters are atomic: a [`Ticket`]
//! travels with each connection and decrements them on the thread where it closes.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use thalweg_config::BrokerConfig;
use thalweg_config::Windows;
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::io::Monotonic;

use crate::bounds::{ADDRESSES_KEPT_MAX, CONNECTIONS_HELD_MAX};
use crate::quota::Rate;

/// Counts of open connections.
pub(super) struct Admission {
    by_shard: Arc<[AtomicUsize]>,
    by_ip: RefCell<HashMap<IpAddr, Arc<AtomicUsize>>>,
    /// The most connections that still leave enough file descriptors for log files.
    sockets_max: usize,
    second: Second,
    /// The recent connection rate of each address that has a quota.
    rates: RefCell<HashMap<IpAddr, Rate>>,
    /// The number of connections that are held until the throttle time of their address has passed.
    held: Rc<Cell<usize>>,
}

/// The connection counts of one listener.
pub(super) struct Gate {
    pub name: String,
    /// Whether this is the inter-broker listener among several. Only its own limits apply to it.
    pub is_protected: Cell<bool>,
    open: Arc<AtomicUsize>,
    second: Second,
}

impl Gate {
    pub(super) fn new(name: &str) -> Gate {
        Gate {
            name: name.to_owned(),
            is_protected: Cell::new(false),
            open: Arc::default(),
            second: Second::default(),
        }
    }
}

/// A one-second window: its start, and the number of connections accepted in it.
#[derive(Default)]
struct Second(Cell<(Monotonic, u32)>);

impl Second {
    const LENGTH: Duration = Duration::from_secs(1);

    fn wait(&self, rate_max: u32, now: Monotonic) -> Option<Duration> {
        let (start, accepted) = self.0.get();
        let left = Second::LENGTH.checked_sub(now.since(start)).filter(|left| !left.is_zero());
        left.filter(|_| accepted >= rate_max)
    }

    fn count(&self, now: Monotonic) {
        let (start, accepted) = self.0.get();
        let is_over = now.since(start) >= Second::LENGTH;
        self.0.set(if is_over { (now, 1) } else { (start, accepted + 1) });
    }
}

/// Represents one open connection in the counts, which are decremented on drop.
pub(super) struct Ticket {
    by_shard: Arc<[AtomicUsize]>,
    shard: usize,
    ip: Arc<AtomicUsize>,
    listener: Arc<AtomicUsize>,
}

impl Ticket {
    /// Counts the connection on the shard that it moves to.
    pub(super) fn move_to(&mut self, shard: ShardId) {
        self.by_shard[self.shard].fetch_sub(1, Ordering::Relaxed);
        self.shard = usize::from(shard.0);
        self.by_shard[self.shard].fetch_add(1, Ordering::Relaxed);
    }
}

/// The error for an address that is at its connection limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("address {ip} already has the configured maximum of {limit} connections (max.connections.per.ip)")]
pub(super) struct TooMany {
    ip: IpAddr,
    limit: usize,
}

impl Admission {
    pub(super) fn new(shards: u16, sockets_max: usize) -> Admission {
        Admission {
            by_shard: (0..shards).map(|_| AtomicUsize::default()).collect(),
            by_ip: RefCell::default(),
            sockets_max,
            second: Second::default(),
            rates: RefCell::default(),
            held: Rc::default(),
        }
    }

    /// Open connections of all shards.
    pub(super) fn open(&self) -> usize {
        self.by_shard.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// The name of the limit that the next connection has to wait for, if any. Kafka leaves such a connection
    /// in the listener's backlog.
    pub(super) fn limit_reached(&self, config: &BrokerConfig, gate: &Gate) -> Option<&'static str> {
        let (open, is_protected) = (self.open(), gate.is_protected.get());
        if open >= config.connections_max && !is_protected {
            Some("max.connections")
        } else if gate.open.load(Ordering::Relaxed) >= config.connections_max_of(&gate.name) {
            Some("the listener's max.connections")
        } else if open >= self.sockets_max.saturating_add(is_protected.into()) {
            // A protected listener gets one more, for which another connection is closed.
            Some("the open file limit (ulimit -n)")
        } else {
            None
        }
    }

    /// The number of connections above the broker's limit.
    pub(super) fn excess(&self, config: &BrokerConfig) -> usize {
        self.open().saturating_sub(config.connections_max.min(self.sockets_max))
    }

    /// How long a listener's next connection has to wait for `max.connection.creation.rate`, the broker's or
    /// the listener's. If it need not wait, it is counted.
    pub(super) fn throttle(&self, config: &BrokerConfig, gate: &Gate, now: Monotonic) -> Option<Duration> {
        let both = [
            (&gate.second, config.connection_rate_max_of(&gate.name)),
            (&self.second, config.connection_rate_max),
        ];
        let rates = if gate.is_protected.get() { &both[..1] } else { &both };
        let wait = rates.iter().filter_map(|(second, rate_max)| second.wait(*rate_max, now)).max();
        if wait.is_none() {
            rates.iter().for_each(|(second, _)| second.count(now));
        }
        wait
    }

    /// The throttle time for an address that opens more than `limit` connections per second, at most one window. As in
    /// Kafka, the connection is held for that long before it is closed, because clients retry immediately.
    pub(super) fn quota_delay(
        &self,
        windows: Windows,
        limit: f64,
        ip: IpAddr,
        now: Monotonic,
    ) -> Option<Duration> {
        let now_ms = now.0 / 1_000_000;
        let mut rates = self.rates.borrow_mut();
        if rates.len() >= ADDRESSES_KEPT_MAX {
            rates.retain(|_, rate| !rate.is_expired(windows, now_ms));
        }
        let rate = rates.entry(ip).or_default();
        rate.record(windows, 1, now_ms);
        // A limit of 0 rejects all connections.
        let throttle_ms =
            rate.throttle_ms(windows, limit.max(f64::MIN_POSITIVE), now_ms).min(windows.size_ms);
        if throttle_ms == 0 {
            return None;
        }
        rate.record(windows, -1, now_ms);
        Some(Duration::from_millis(throttle_ms))
    }

    /// Takes a slot for holding a throttled connection; None if too many are held.
    pub(super) fn hold(&self) -> Option<Holding> {
        (self.held.get() < CONNECTIONS_HELD_MAX).then(|| {
            self.held.set(self.held.get() + 1);
            Holding(Rc::clone(&self.held))
        })
    }

    /// Counts a new connection, and assigns it to the shard with the fewest.
    ///
    /// # Errors
    /// [`TooMany`] if the address is at its limit: Kafka closes the connection.
    pub(super) fn admit(
        &self,
        config: &BrokerConfig,
        gate: &Gate,
        ip: IpAddr,
    ) -> Result<(ShardId, Ticket), TooMany> {
        let ip = ip.to_canonical();
        let limit =
            config.connections_per_ip_overrides.get(&ip).copied().unwrap_or(config.connections_per_ip_max);
        let count = self.count_of(ip);
        if count.load(Ordering::Relaxed) >= limit {
            return Err(TooMany { ip, limit });
        }
        let load = |shard: &usize| self.by_shard[*shard].load(Ordering::Relaxed);
        let shard = (0..self.by_shard.len()).min_by_key(load).unwrap_or(0);
        let ticket = Ticket {
            by_shard: Arc::clone(&self.by_shard),
            shard,
            ip: count,
            listener: Arc::clone(&gate.open),
        };
        ticket.listener.fetch_add(1, Ordering::Relaxed);
        self.by_shard[shard].fetch_add(1, Ordering::Relaxed);
        ticket.ip.fetch_add(1, Ordering::Relaxed);
        Ok((ShardId(u16::try_from(shard).unwrap_or(0)), ticket))
    }

    fn count_of(&self, ip: IpAddr) -> Arc<AtomicUsize> {
        let mut by_ip = self.by_ip.borrow_mut();
        if by_ip.len() >= ADDRESSES_KEPT_MAX {
            by_ip.retain(|_, count| count.load(Ordering::Relaxed) > 0);
        }
        Arc::clone(by_ip.entry(ip).or_default())
    }
}

/// A slot from [`Admission::hold`], which is released on drop.
pub(super) struct Holding(Rc<Cell<usize>>);

impl Drop for Holding {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.by_shard[self.shard].fetch_sub(1, Ordering::Relaxed);
        self.ip.fetch_sub(1, Ordering::Relaxed);
        self.listener.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(connections_max: usize, per_ip_max: usize) -> BrokerConfig {
        BrokerConfig {
            connections_max,
            connections_per_ip_max: per_ip_max,
            connections_per_ip_overrides: HashMap::from([("10.0.0.9".parse().unwrap(), 1)]),
            connection_rate_max: 2,
            ..thalweg_config::resolve(thalweg_config::Properties::default(), 1).unwrap().0
        }
    }

    #[test]
    fn connections_go_to_the_least_loaded_shard_and_are_uncounted_on_close() {
        let (admission, limits) = (Admission::new(3, 100), limits(100, 100));
        let ip = "10.0.0.1".parse().unwrap();
        let mut tickets: Vec<_> =
            (0..6).map(|_| admission.admit(&limits, &Gate::new("A"), ip).unwrap()).collect();
        let shards: Vec<u16> = tickets.iter().map(|(shard, _)| shard.0).collect();
        assert_eq!(shards, [0, 1, 2, 0, 1, 2]);
        drop(tickets.remove(4));
        assert_eq!(admission.admit(&limits, &Gate::new("A"), ip).unwrap().0, ShardId(1));
        drop(tickets);
        assert_eq!(admission.open(), 0);
    }

    #[test]
    fn a_moved_connection_is_counted_on_its_new_shard() {
        let (admission, limits) = (Admission::new(2, 100), limits(100, 100));
        let ip = "10.0.0.1".parse().unwrap();
        let mut tickets: Vec<_> =
            (0..2).map(|_| admission.admit(&limits, &Gate::new("A"), ip).unwrap()).collect();
        tickets[0].1.move_to(ShardId(1));
        tickets.push(admission.admit(&limits, &Gate::new("A"), ip).unwrap());
        tickets.push(admission.admit(&limits, &Gate::new("A"), ip).unwrap());
        assert_eq!((tickets[2].0, tickets[3].0), (ShardId(0), ShardId(0)));
        drop(tickets);
        assert_eq!(admission.open(), 0);
    }

    #[test]
    fn per_address_and_total_limits_are_enforced() {
        let (admission, limits) = (Admission::new(1, 100), limits(3, 2));
        let (one, nine): (IpAddr, IpAddr) = ("10.0.0.1".parse().unwrap(), "10.0.0.9".parse().unwrap());
        let held = [
            admission.admit(&limits, &Gate::new("A"), one).unwrap(),
            admission.admit(&limits, &Gate::new("A"), one).unwrap(),
        ];
        assert!(
            admission.admit(&limits, &Gate::new("A"), one).is_err()
                && admission.limit_reached(&limits, &Gate::new("A")).is_none()
        );
        let mapped: IpAddr = "::ffff:10.0.0.1".parse().unwrap();
        assert!(
            admission.admit(&limits, &Gate::new("A"), mapped).is_err(),
            "an IPv4 address through an IPv6 listener is the same one"
        );
        let last = admission.admit(&limits, &Gate::new("A"), nine).unwrap();
        assert!(
            admission.admit(&limits, &Gate::new("A"), nine).is_err()
                && admission.limit_reached(&limits, &Gate::new("A")).is_some()
        );
        drop((held, last));
        assert!(admission.admit(&limits, &Gate::new("A"), one).is_ok());
    }

    #[test]
    fn the_creation_rate_is_per_second() {
        let (admission, gate) = (Admission::new(1, 100), Gate::new("A"));
        let throttle = |limits: &BrokerConfig, ms: u64| {
            admission.throttle(limits, &gate, Monotonic(10_000_000_000 + ms * 1_000_000))
        };
        let limits = limits(100, 100);
        assert_eq!(
            [0, 100, 400, 1000].map(|ms| throttle(&limits, ms)),
            [None, None, Some(Duration::from_millis(600)), None]
        );
        let own = of_file(&[("listener.name.a.max.connection.creation.rate", "1")]);
        assert_eq!(throttle(&own, 1500), Some(Duration::from_millis(500)));
    }

    fn of_file(settings: &[(&str, &str)]) -> BrokerConfig {
        thalweg_config::resolve(settings.iter().copied().collect(), 1).unwrap().0
    }

    #[test]
    fn a_listeners_own_limit_does_not_affect_other_listeners() {
        let (admission, limits) =
            (Admission::new(1, 100), of_file(&[("listener.name.a.max.connections", "1")]));
        let (a, b) = (Gate::new("A"), Gate::new("B"));
        let ticket = admission.admit(&limits, &a, "10.0.0.1".parse().unwrap()).unwrap();
        assert!(
            admission.limit_reached(&limits, &a).is_some() && admission.limit_reached(&limits, &b).is_none()
        );
        drop(ticket);
        assert_eq!(admission.limit_reached(&limits, &a), None);
    }

    #[test]
    fn the_inter_broker_listener_is_exempt_from_the_broker_wide_limits() {
        let (limits, ip, now) = (limits(2, 100), "10.0.0.1".parse().unwrap(), Monotonic(10_000_000_000));
        let (admission, clients, brokers) = (Admission::new(1, 100), Gate::new("A"), Gate::new("B"));
        brokers.is_protected.set(true);
        let is_open = |gate| {
            [
                admission.limit_reached(&limits, gate).is_none(),
                admission.throttle(&limits, gate, now).is_none(),
            ]
        };
        let mut tickets = Vec::new();
        for gate in [&clients, &brokers] {
            for _ in 0..2 {
                assert_eq!(is_open(gate), [true; 2]);
                tickets.push(admission.admit(&limits, gate, ip).unwrap());
            }
            assert_eq!(is_open(gate), [false; 2]);
        }
        assert_eq!(admission.excess(&limits), 2);
    }

    #[test]
    fn only_an_address_above_its_quota_is_throttled() {
        let (admission, windows) = (Admission::new(1, 100), Windows { samples: 11, size_ms: 1000 });
        let (one, other): (IpAddr, IpAddr) = ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        let quota_delay =
            |ip, seconds: u64| admission.quota_delay(windows, 2.0, ip, Monotonic(seconds * 1_000_000_000));
        assert!((0..20).all(|_| quota_delay(one, 0).is_none()), "those of ten seconds may come at once");
        assert_eq!(quota_delay(one, 0), Some(Duration::from_millis(500)));
        assert_eq!((quota_delay(one, 5), quota_delay(other, 0)), (Some(Duration::from_millis(500)), None));
        assert_eq!(quota_delay(one, 11), None);
        let held: Vec<_> = std::iter::from_fn(|| admission.hold()).collect();
        assert_eq!(held.len(), CONNECTIONS_HELD_MAX);
        drop(held);
        assert!(admission.hold().is_some());
    }

    #[test]
    fn connections_leave_descriptors_for_files() {
        let (admission, limits) = (Admission::new(1, 2), limits(3, 3));
        let ip = "10.0.0.1".parse().unwrap();
        let _one = admission.admit(&limits, &Gate::new("A"), ip).unwrap();
        assert_eq!(admission.limit_reached(&limits, &Gate::new("A")), None);
        let _other = admission.admit(&limits, &Gate::new("A"), ip).unwrap();
        assert!(admission.limit_reached(&limits, &Gate::new("A")).unwrap().contains("ulimit"));
    }
}
