//! Names what a probe that has failed has met.
//!
//! A broker that syncs always has a write in flight under load, however fast its disk is. So a disk is the limit only if no CPU is.

use std::fmt;

use serde::Serialize;

use super::load::{BrokerLoad, DiskLoad, ShardLoad, percent};
use crate::measured::{Measured, SATURATED};
use crate::screen::time;
use crate::sweep::search::Limits;
use crate::units::figure;

/// A shard that has to finish its work between two commits limits the rate from this share on.
const SHARD_LIMITING: f64 = 0.6;
/// A thread that waits for a core for less than this share has one to itself.
const STARVED_MIN: f64 = 0.1;
/// Commits also wait for the journal's space, which does not count as the time of a write.
const DISK_OCCUPIED_MIN: f64 = 0.4;
/// A disk explains a p99 of up to this many of its commits.
const COMMITS_IN_P99_MAX: f64 = 10.0;
/// A device that is always busy with commits this slow is at its limit, however long the queue before it is.
const SLOW_COMMIT_US: f64 = 10e3;
/// A device that takes this many times the bytes in large writes was not limited by its bytes.
const LARGE_WRITE_GAIN: f64 = 1.3;

#[derive(Debug, Clone, Default)]
pub struct Symptoms<'a> {
    is_rate_held: bool,
    is_throttled: bool,
    /// A wait of the producers' own that is most of the latency which has missed its limit.
    own_wait: Option<Limit>,
    are_acknowledgements_late: bool,
    are_consumers_behind: bool,
    consumer_busy: Option<f64>,
    /// Of the load generator's thread that wanted a core for longest: the shares in which it had one, and waited for one.
    generator: (f64, f64),
    /// The p99 from the actual send, because the wait for a slot in flight only multiplies it.
    p99_us: f64,
    brokers: &'a [BrokerLoad],
}

impl<'a> Symptoms<'a> {
    /// `sustained` is the highest rate that has met the `limits`, or 0.
    pub fn of(measured: &Measured, brokers: &'a [BrokerLoad], limits: Limits, sustained: f64) -> Self {
        let workers = measured.worker_busy.iter().copied().zip(measured.worker_starved.iter().copied());
        let stats = &measured.stats;
        let [service_us, latency_us, end_to_end_us, fill_us] =
            [&stats.service, &stats.latency, &stats.end_to_end, &stats.transaction_fill]
                .map(|latency| latency.percentile(99.0) as f64);
        let linger_us = (latency_us - service_us).min(measured.linger.as_micros() as f64);
        let are_acknowledgements_late = limits.p99_us.is_some_and(|max| latency_us > max);
        let is_delivery_late = limits.end_to_end_p99_us.is_some_and(|max| end_to_end_us > max);
        let own_wait = if are_acknowledgements_late {
            (2.0 * linger_us >= latency_us).then_some(Limit::Linger)
        } else {
            let longer = if fill_us > linger_us { Limit::Transactions } else { Limit::Linger };
            (is_delivery_late && 2.0 * (fill_us + linger_us) >= end_to_end_us).then_some(longer)
        };
        Self {
            is_rate_held: measured.is_rate_held() == Some(true),
            is_throttled: measured.throttle.responses > 0,
            // These waits grow as the rate falls, so they are not the limit if a lower rate has passed.
            own_wait: own_wait.filter(|_| sustained == 0.0),
            are_acknowledgements_late,
            are_consumers_behind: stats.unread_consumers > 0 || end_to_end_us - fill_us > 2.0 * latency_us,
            consumer_busy: measured.consumer_busy,
            generator: workers.max_by(|a, b| (a.0 + a.1).total_cmp(&(b.0 + b.1))).unwrap_or_default(),
            p99_us: service_us,
            brokers,
        }
    }
}

#[derive(Debug, Clone, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Limit {
    Quota,
    /// Records wait for their batch to fill.
    Linger,
    /// Records wait for their transaction to fill.
    Transactions,
    Consumers {
        busy: Option<f64>,
    },
    LoadGenerator {
        busy: f64,
        starved: f64,
    },
    /// `mean` is that of all shards of all brokers.
    ShardCpu {
        broker: i32,
        shard: usize,
        working: f64,
        mean: f64,
    },
    /// A shard waits for a core.
    BrokerCores {
        broker: i32,
        starved: f64,
    },
    /// Not known to be one of the next two.
    Disk {
        broker: i32,
        index: usize,
        load: DiskLoad,
        /// Its commits are too quick for the latency, which only a queue before the disk would explain.
        #[serde(skip)]
        is_suspected: bool,
        #[serde(skip)]
        is_rate_held: bool,
    },
    DiskWrites {
        broker: i32,
        load: DiskLoad,
        large_batch_bytes: f64,
    },
    DiskBytes {
        broker: i32,
        load: DiskLoad,
        large_batch_bytes: f64,
    },
    Unknown {
        has_usage: bool,
        is_rate_held: bool,
    },
}

fn highest<T>(all: impl Iterator<Item = T>, by: impl Fn(&T) -> f64) -> Option<T> {
    all.filter(|one| by(one) >= SATURATED).max_by(|a, b| by(a).total_cmp(&by(b)))
}

impl Limit {
    pub fn of(seen: &Symptoms<'_>) -> Self {
        let shards = || {
            seen.brokers
                .iter()
                .flat_map(|load| load.shards.iter().enumerate().map(|(at, shard)| (load.broker, at, *shard)))
        };
        let disks = seen
            .brokers
            .iter()
            .flat_map(|load| load.disks.iter().enumerate().map(|(at, disk)| (load.broker, at, *disk)));
        let ((busy, starved), is_rate_held) = (seen.generator, seen.is_rate_held);
        let starving =
            highest(shards().filter(|it| it.2.starved > STARVED_MIN), |it| it.2.working + it.2.starved);
        let explains = |disk: &DiskLoad| {
            if is_rate_held {
                disk.commit_us * COMMITS_IN_P99_MAX >= seen.p99_us
                    || disk.commit_us >= SLOW_COMMIT_US && disk.occupied() >= SATURATED
            } else {
                disk.occupied() >= DISK_OCCUPIED_MIN
            }
        };
        let of_shard = |(broker, shard, load): (i32, usize, ShardLoad)| {
            let mean = shards().map(|it| it.2.working).sum::<f64>() / shards().count() as f64;
            Self::ShardCpu { broker, shard, working: load.working, mean }
        };
        let of_devices = disks.clone().filter_map(|it| it.2.busy).fold(SHARD_LIMITING, f64::max);
        let busier_than_devices = shards()
            .filter(|it| it.2.working + it.2.starved > of_devices)
            .max_by(|a, b| a.2.working.total_cmp(&b.2.working));
        let is_past_producers = is_rate_held && !seen.are_acknowledgements_late;
        if seen.is_throttled {
            Self::Quota
        } else if let Some(wait) = seen.own_wait.clone().filter(|_| is_rate_held) {
            wait
        } else if is_past_producers && seen.consumer_busy.is_some_and(|busy| busy >= SATURATED) {
            Self::Consumers { busy: seen.consumer_busy }
        } else if let Some(busiest) = highest(shards(), |it| it.2.working).filter(|it| it.2.working > busy) {
            of_shard(busiest)
        } else if busy + starved >= SATURATED || starving.is_some() && starved > STARVED_MIN {
            Self::LoadGenerator { busy, starved }
        } else if let Some((broker, _, load)) = starving {
            Self::BrokerCores { broker, starved: load.starved }
        } else if is_past_producers && seen.are_consumers_behind {
            Self::Consumers { busy: seen.consumer_busy }
        } else if let Some(busiest) = busier_than_devices {
            of_shard(busiest)
        } else if let Some((broker, index, load)) = disks
            .filter(|it| explains(&it.2) || it.2.occupied() >= DISK_OCCUPIED_MIN)
            .max_by(|a, b| a.2.occupied().total_cmp(&b.2.occupied()))
        {
            Self::Disk { broker, index, load, is_suspected: !explains(&load), is_rate_held }
        } else {
            Self::Unknown { has_usage: !seen.brokers.is_empty(), is_rate_held }
        }
    }

    /// Tells a disk's writes from its bytes, by the brokers' load with `large` batches.
    pub fn beside(self, large: &[BrokerLoad]) -> Self {
        let Self::Disk { broker, index, load, is_suspected, is_rate_held } = self else { return self };
        let large = large.iter().find(|one| one.broker == broker).and_then(|one| one.disks.get(index));
        let elsewhere = Self::Unknown { has_usage: true, is_rate_held };
        match load.written_bytes.zip(large.and_then(|large| large.written_bytes)) {
            Some((bytes, large_batch_bytes)) if large_batch_bytes < bytes * LARGE_WRITE_GAIN => {
                // Behind a slow network, the disk gets no more with large batches either, but is then idle.
                match large.is_some_and(|large| large.occupied() >= DISK_OCCUPIED_MIN) {
                    true => Self::DiskBytes { broker, load, large_batch_bytes },
                    false => Self::Unknown { has_usage: true, is_rate_held: false },
                }
            }
            _ if is_suspected => elsewhere,
            Some((_, large_batch_bytes)) => Self::DiskWrites { broker, load, large_batch_bytes },
            None => self,
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let megabytes = |bytes: f64| format!("{} MB/s", figure(bytes / 1e6));
        f.write_str(&match self {
            Self::Quota => "a client quota. Raise that of the load generator's user".into(),
            Self::Linger => "the wait for a batch to fill. Lower --linger, and the producers' linger.ms".into(),
            Self::Transactions => {
                "the transactions, because consumers get a record only after its commit. Commit after fewer records; a lower rate only takes longer to fill one".into()
            }
            Self::Consumers { busy: Some(busy) } => format!(
                "the consumers. The busiest was processing for {} of the time. Add consumers and partitions, or spread the keys",
                percent(*busy)
            ),
            Self::Consumers { busy: None } => "the consumers. Add some, or change their fetch settings".into(),
            Self::LoadGenerator { starved, .. } if *starved > STARVED_MIN => format!(
                "the load generator, which waited for a core for {} of the time. Run it on another machine, or on other --cpus than the brokers",
                percent(*starved)
            ),
            Self::LoadGenerator { busy, .. } => {
                format!("the load generator, whose thread used {} of its core. Raise --threads, and have as many --producers", percent(*busy))
            }
            Self::ShardCpu { broker, shard, working, mean } => format!(
                "a shard's CPU. Shard {shard} of broker {broker} was {} busy, and all shards {} on average. {}",
                percent(*working),
                percent(*mean),
                if *mean < SATURATED / 2.0 { "Spread the load with more partitions or producers" } else { "Add cores or brokers, or send larger batches" }
            ),
            Self::BrokerCores { broker, starved } => format!(
                "the CPU of broker {broker}, where a shard waited for a core for {} of the time. Give it cores of its own, or lower num.shards",
                percent(*starved)
            ),
            Self::Disk { broker, load, .. } => format!("the disk of broker {broker}, on which a commit took {}", time(load.commit_us)),
            Self::DiskWrites { broker, load, large_batch_bytes } => format!(
                "the writes of broker {broker}'s disk. It made {} a second, and a commit took {}. It wrote {}, but {} with large batches. \
                 Send larger batches, or use a disk with more IOPS and a lower latency",
                figure(load.writes.unwrap_or(0.0)),
                time(load.commit_us),
                megabytes(load.written_bytes.unwrap_or(0.0)),
                megabytes(*large_batch_bytes)
            ),
            Self::DiskBytes { broker, load, large_batch_bytes } => format!(
                "the bytes of broker {broker}'s disk. It wrote {}, and {} with large batches. Compress the records, or add disk throughput or brokers",
                megabytes(load.written_bytes.unwrap_or(0.0)),
                megabytes(*large_batch_bytes)
            ),
            Self::Unknown { has_usage: false, .. } => "the brokers or the network. It is neither the load generator nor the consumers".into(),
            Self::Unknown { is_rate_held: true, .. } => {
                "the latency limit. No CPU or disk was saturated, so look at the network, and at pauses of the disks".into()
            }
            Self::Unknown { .. } => "no CPU and no disk. Look at the network, or raise --producers or --batch-bytes".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::driver::DriverChoice;

    /// Its disk always has a commit of 1 ms in flight.
    fn broker(working: f64, starved: f64, megabytes: f64) -> [BrokerLoad; 1] {
        let disk = DiskLoad {
            commits: 1000.0,
            commit_us: 1000.0,
            written_bytes: Some(megabytes * 1e6),
            ..DiskLoad::default()
        };
        [BrokerLoad {
            shards: vec![ShardLoad { working, starved }],
            disks: vec![disk],
            ..BrokerLoad::default()
        }]
    }

    #[test]
    fn a_disk_is_the_limit_only_if_nothing_else_is() {
        let [idle, fairly_busy, busy, starved] = [(0.3, 0.0), (0.7, 0.05), (0.9, 0.0), (0.5, 0.4)]
            .map(|(working, starved)| broker(working, starved, 100.0));
        let on = |brokers| Symptoms { brokers, generator: (0.2, 0.0), ..Symptoms::default() };
        let held = |brokers| Symptoms { is_rate_held: true, ..on(brokers) };
        for (seen, large_megabytes, kind) in [
            (on(&idle), 110.0, "disk_bytes"),
            (on(&idle), 200.0, "disk_writes"),
            (on(&busy), 0.0, "shard_cpu"),
            (on(&fairly_busy), 200.0, "shard_cpu"),
            (on(&starved), 0.0, "broker_cores"),
            (Symptoms { generator: (0.3, 0.3), ..on(&starved) }, 0.0, "load_generator"),
            (Symptoms { generator: (0.95, 0.0), ..on(&busy) }, 0.0, "load_generator"),
            (Symptoms { consumer_busy: Some(1.0), ..held(&idle) }, 0.0, "consumers"),
            (Symptoms { are_consumers_behind: true, ..held(&idle) }, 0.0, "consumers"),
            (Symptoms { is_throttled: true, ..on(&idle) }, 0.0, "quota"),
            (Symptoms { p99_us: 5e3, ..held(&idle) }, 200.0, "disk_writes"),
            (Symptoms { p99_us: 50e3, ..held(&idle) }, 200.0, "unknown"),
            (Symptoms { p99_us: 50e3, ..held(&idle) }, 101.0, "disk_bytes"),
            (on(&[]), 0.0, "unknown"),
        ] {
            let limit = Limit::of(&seen).beside(&broker(0.0, 0.0, large_megabytes));
            assert_eq!(serde_json::json!(limit)["kind"], kind, "{seen:?}");
        }
        let mut capped = broker(0.02, 0.0, 1.0);
        (capped[0].disks[0].commits, capped[0].disks[0].commit_us) = (25.0, 40e3);
        let limit = Limit::of(&Symptoms { p99_us: 600e3, ..held(&capped) }).beside(&idle);
        assert!(matches!(limit, Limit::DiskWrites { .. }), "{limit:?}");
        let mut behind_a_slow_network = broker(0.0, 0.0, 100.0);
        behind_a_slow_network[0].disks[0].commits = 100.0;
        assert!(matches!(Limit::of(&on(&idle)).beside(&behind_a_slow_network), Limit::Unknown { .. }));
    }

    /// A probe that has held its rate. Its p99 are in ms: from the actual send, from the intended one, and to a consumer.
    fn probe(
        [service, latency, end_to_end]: [u64; 3],
        linger: u64,
        fill: u64,
        consumer_busy: f64,
    ) -> Measured {
        let mut measured = Measured::new(Default::default(), DriverChoice::Auto.resolve(), SystemTime::now());
        let stats = &mut measured.stats;
        for (histogram, ms) in [
            (&mut stats.service, service),
            (&mut stats.latency, latency),
            (&mut stats.end_to_end, end_to_end),
            (&mut stats.transaction_fill, fill),
        ] {
            histogram.record(ms * 1_000_000, 1);
        }
        (stats.window_acked_records, stats.late_acked_records) = (10_000, 5_000);
        (measured.window_seconds, measured.offered_records_per_second) = (10.0, Some(1000.0));
        (measured.linger, measured.consumer_busy) = (Duration::from_millis(linger), Some(consumer_busy));
        measured
    }

    #[test]
    fn the_limit_is_the_longest_wait_within_the_latency_that_was_missed() {
        let mut slow = broker(0.02, 0.0, 1.0);
        (slow[0].disks[0].commits, slow[0].disks[0].commit_us) = (50.0, 20e3);
        let acknowledged = Limits { p99_us: Some(50e3), end_to_end_p99_us: None };
        let consumed = Limits { p99_us: None, end_to_end_p99_us: Some(100e3) };
        for (measured, limits, sustained, kind) in [
            (probe([20, 25, 550], 5, 500, 0.0), consumed, 0.0, "transactions"),
            (probe([20, 25, 550], 5, 500, 0.5), consumed, 0.0, "transactions"),
            (probe([20, 25, 550], 5, 500, 0.9), consumed, 0.0, "transactions"),
            (probe([20, 25, 3000], 5, 500, 1.0), consumed, 0.0, "consumers"),
            (probe([20, 25, 550], 5, 10, 0.1), consumed, 0.0, "consumers"),
            (probe([20, 225, 230], 200, 0, 0.0), acknowledged, 0.0, "linger"),
            (probe([20, 225, 230], 200, 0, 0.0), consumed, 0.0, "linger"),
            // The batches are full long before they have lingered.
            (probe([80, 85, 90], 200, 0, 0.0), acknowledged, 0.0, "disk"),
            // Neither a transaction nor a consumer delays an acknowledgement.
            (probe([80, 85, 600], 5, 500, 0.0), acknowledged, 0.0, "disk"),
            (probe([80, 85, 600], 5, 0, 0.9), acknowledged, 0.0, "disk"),
            // A lower rate has passed, at which batches and transactions took even longer to fill.
            (probe([40, 45, 110], 5, 60, 0.1), consumed, 900.0, "disk"),
            (probe([20, 55, 60], 35, 0, 0.0), acknowledged, 900.0, "disk"),
        ] {
            let seen = Symptoms::of(&measured, &slow, limits, sustained);
            assert_eq!(serde_json::json!(Limit::of(&seen))["kind"], kind, "{seen:?}");
        }
    }
}
