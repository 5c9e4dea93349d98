//! Quota usage, summed over all shards.
//!
//! Each group of clients that shares a quota has one meter, which a connection looks up once and keeps. To charge it, a
//! shard tries its lock, which is held for a few instructions, and never waits. If another shard holds the lock, the
//! amount is added to a pending counter and included in the next charge. Idle meters expire.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::Duration;

use thalweg_config::Windows;
use thalweg_engine_core::io::Monotonic;
use thalweg_net::rate::Rate;
use thalweg_runtime::occupancy;

use super::bucket::Bucket;
use super::limit::Owner;
use crate::bounds::METERS_MAX;

/// The usage of one quota owner.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    rate: Mutex<Rate>,
    /// Usage that has not been added to the rate yet, because the lock was busy.
    pending: AtomicI64,
}

impl Meter {
    /// Records `amount`, and returns the resulting throttle time.
    pub(crate) fn charge(&self, windows: Windows, limit: f64, amount: i64, now: Monotonic) -> Duration {
        self.pending.fetch_add(amount, Ordering::Relaxed);
        let Some(mut rate) = self.try_rate() else { return Duration::ZERO };
        let now_ms = millis(now);
        rate.record(windows, self.pending.swap(0, Ordering::Relaxed), now_ms);
        Duration::from_millis(rate.throttle_ms(windows, limit, now_ms))
    }

    /// Records `amount` unless that would throttle the client.
    ///
    /// An amount that exceeds the quota by itself is accepted if there was no recent usage, because it could never pass
    /// otherwise.
    ///
    /// # Errors
    /// The throttle time. Nothing is recorded.
    pub(crate) fn offer(
        &self,
        windows: Windows,
        limit: f64,
        amount: i64,
        now: Monotonic,
    ) -> Result<(), Duration> {
        let Some(mut rate) = self.try_rate() else {
            self.pending.fetch_add(amount, Ordering::Relaxed);
            return Ok(());
        };
        let now_ms = millis(now);
        rate.record(windows, self.pending.swap(0, Ordering::Relaxed), now_ms);
        let was_quiet = rate.is_quiet(windows, now_ms);
        rate.record(windows, amount, now_ms);
        let throttle_ms = rate.throttle_ms(windows, limit, now_ms);
        if throttle_ms == 0 || was_quiet {
            return Ok(());
        }
        rate.record(windows, -amount, now_ms);
        Err(Duration::from_millis(throttle_ms))
    }

    fn try_rate(&self) -> Option<MutexGuard<'_, Rate>> {
        match self.rate.try_lock() {
            Ok(rate) => Some(rate),
            Err(TryLockError::Poisoned(rate)) => Some(rate.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

fn millis(now: Monotonic) -> u64 {
    now.0 / 1_000_000
}

/// The remaining mutation tokens of a quota owner. It is rarely used, so callers wait for the lock.
#[derive(Debug, Default)]
pub(crate) struct MutationMeter(Mutex<Bucket>);

impl MutationMeter {
    /// Like [`Bucket::take`].
    ///
    /// # Errors
    /// The throttle time, if the bucket is empty.
    pub(crate) fn take(
        &self,
        windows: Windows,
        limit: f64,
        tokens: f64,
        now: Monotonic,
    ) -> Result<(), Duration> {
        self.bucket().take(windows, limit, tokens, millis(now)).map_err(Duration::from_millis)
    }

    /// Like [`Bucket::force`].
    pub(crate) fn force(&self, windows: Windows, limit: f64, tokens: f64, now: Monotonic) -> Duration {
        Duration::from_millis(self.bucket().force(windows, limit, tokens, millis(now)))
    }

    fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A meter that can be evicted once it is equivalent to a new one.
pub(crate) trait Expiring: Default {
    fn is_expired(&self, windows: Windows, now: Monotonic) -> bool;
}

impl Expiring for Meter {
    fn is_expired(&self, windows: Windows, now: Monotonic) -> bool {
        self.pending.load(Ordering::Relaxed) == 0
            && self.try_rate().is_some_and(|rate| rate.is_expired(windows, millis(now)))
    }
}

impl Expiring for MutationMeter {
    fn is_expired(&self, _: Windows, now: Monotonic) -> bool {
        self.bucket().is_expired(millis(now))
    }
}

/// The meters of one kind of quota.
#[derive(Debug)]
pub(crate) struct MeterTable<T>(Mutex<Kept<T>>);

#[derive(Debug)]
struct Kept<T> {
    meters: HashMap<Owner, Arc<T>>,
    /// The table size at which expired meters are next evicted, and the time of the last eviction.
    evict_at_len: usize,
    evicted_at: Monotonic,
    /// The bytes that the [long names](occupancy) of the meters' owners take.
    long_bytes: usize,
}

impl<T> Default for MeterTable<T> {
    fn default() -> MeterTable<T> {
        MeterTable(Mutex::new(Kept {
            meters: HashMap::new(),
            evict_at_len: EVICTION_LEN_MIN,
            evicted_at: Monotonic(0),
            long_bytes: 0,
        }))
    }
}

const EVICTION_LEN_MIN: usize = 64;

impl<T: Expiring> MeterTable<T> {
    /// The meter of `owner`. When the table is full, new owners share one meter.
    pub(crate) fn meter(&self, owner: Owner, windows: Windows, now: Monotonic) -> Arc<T> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(meter) = kept.meters.get(&owner) {
            return Arc::clone(meter);
        }
        let is_due = now.since(kept.evicted_at) >= Duration::from_millis(windows.size_ms);
        let bytes = |owner: &Owner| owner.user.len() + owner.client_id.len();
        if (kept.meters.len() >= kept.evict_at_len || !occupancy::fits(kept.long_bytes, bytes(&owner)))
            && is_due
        {
            kept.evicted_at = now;
            kept.meters.retain(|_, meter| Arc::strong_count(meter) > 1 || !meter.is_expired(windows, now));
            kept.evict_at_len = (2 * kept.meters.len()).clamp(EVICTION_LEN_MIN, METERS_MAX);
            kept.long_bytes = kept.meters.keys().map(|owner| occupancy::long_bytes(bytes(owner))).sum();
        }
        let is_full = kept.meters.len() >= METERS_MAX || !occupancy::fits(kept.long_bytes, bytes(&owner));
        let owner = if is_full { Owner { user: String::new(), client_id: String::new() } } else { owner };
        kept.long_bytes += occupancy::long_bytes(bytes(&owner));
        Arc::clone(kept.meters.entry(owner).or_default())
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.0.lock().unwrap().meters.len()
    }
}

/// All meters of a broker, shared by its shards.
#[derive(Debug, Default)]
pub(crate) struct Meters {
    pub produce: MeterTable<Meter>,
    pub fetch: MeterTable<Meter>,
    pub request: MeterTable<Meter>,
    pub mutation: MeterTable<MutationMeter>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: Windows = Windows { samples: 11, size_ms: 1000 };

    fn at(seconds: u64) -> Monotonic {
        Monotonic(0).after(Duration::from_secs(seconds))
    }

    fn owner(client_id: usize) -> Owner {
        Owner { user: String::new(), client_id: client_id.to_string() }
    }

    #[test]
    fn shards_share_a_clients_usage() {
        let meters = Meters::default();
        let (one, other) =
            (meters.produce.meter(owner(1), WINDOWS, at(0)), meters.produce.meter(owner(1), WINDOWS, at(0)));
        assert_eq!(one.charge(WINDOWS, 1000.0, 10_000, at(0)), Duration::ZERO);
        assert_eq!(other.charge(WINDOWS, 1000.0, 10_000, at(0)), Duration::from_secs(10));
        let quota = one.rate.lock().unwrap();
        assert_eq!(other.charge(WINDOWS, 1000.0, 5000, at(0)), Duration::ZERO, "nobody waits");
        drop(quota);
        assert_eq!(one.charge(WINDOWS, 1000.0, 0, at(0)), Duration::from_secs(15), "and it counts");
    }

    #[test]
    fn a_rejected_amount_is_not_recorded_and_an_oversized_one_passes_when_idle() {
        let meter = Meter::default();
        assert_eq!(meter.offer(WINDOWS, 1000.0, 50_000, at(0)), Ok(()));
        assert_eq!(meter.offer(WINDOWS, 1000.0, 10_000, at(1)), Err(Duration::from_secs(50)));
        assert_eq!(meter.offer(WINDOWS, 1000.0, 10_000, at(11)), Ok(()), "it has rested");
    }

    #[test]
    fn idle_meters_are_evicted() {
        let meters = Meters::default();
        let stays = meters.fetch.meter(owner(0), WINDOWS, at(0));
        for client in 1..10_000 {
            let now = at(u64::try_from(client).unwrap());
            meters.fetch.meter(owner(client), WINDOWS, now).charge(WINDOWS, 1.0, 100, now);
        }
        assert!(meters.fetch.len() <= EVICTION_LEN_MIN, "{}", meters.fetch.len());
        assert!(Arc::ptr_eq(&stays, &meters.fetch.meter(owner(0), WINDOWS, at(0))));
    }

    #[test]
    fn owners_with_long_names_share_a_meter_once_there_are_many() {
        let (table, windows) = (MeterTable::<Meter>::default(), WINDOWS);
        let owner = |number: usize| Owner { user: String::new(), client_id: format!("{number:16384}") };
        let _held: Vec<_> =
            (0..2000).map(|number| table.meter(owner(number), windows, Monotonic(0))).collect();
        assert_eq!(table.len(), thalweg_runtime::bounds::LONG_NAMES_BYTES_MAX / 16384 + 1);
    }
}
