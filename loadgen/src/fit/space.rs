//! The disk space that a retention takes.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::disks::{Disks, USABLE_SHARE};
use super::load::BrokerLoad;
use crate::gate::Verdict;
use crate::measured::Measured;
use crate::units::decimal_size;

/// The batch that ends a transaction in one partition.
const MARKER_BYTES: f64 = 78.0;
/// The defaults of `segment.bytes` and `segment.ms`.
const SEGMENT_BYTES: f64 = (1 << 30) as f64;
const SEGMENT_MS: f64 = 604_800_000.0;

/// All sizes are in bytes, and include the replicas.
#[derive(Debug, Serialize)]
pub struct Space {
    replication_factor: usize,
    /// The size of a record in its batch, as the producers have compressed it, and its share of the transaction markers.
    record: f64,
    retained: f64,
    /// Retention deletes whole segments, so each replica keeps up to one more.
    slack: f64,
    /// Of the broker that gets most.
    per_broker: f64,
    /// The broker that has the least room, and that room.
    least_room: Option<(i32, f64)>,
    /// The same if disks of equal size on one host are one disk.
    least_shared_room: Option<(i32, f64)>,
    planned_disk: Option<f64>,
    /// The `retention.ms` that the figures assume, and the cluster's default if that differs.
    retention_ms: u64,
    default_retention_ms: Option<i64>,
    /// A setting of the topic with which the rate and the retention do not decide the space.
    obstacle: Option<(Verdict, String)>,
}

impl Space {
    pub fn of(measured: &Measured, loads: &[BrokerLoad], retention: Duration, disks: &[Disks]) -> Self {
        let target = &measured.target;
        let markers = measured.stats.transaction_markers as f64 / measured.stats.acked_records.max(1) as f64;
        let record = measured.batching().map_or(0.0, |it| it.bytes_per_batch / it.records_per_batch)
            + markers * MARKER_BYTES;
        let rate = record * measured.offered_records_per_second.unwrap_or(0.0);
        let (replicas, partitions) = (target.replication_factor.max(1), target.partitions.max(1));
        let number = |key| target.setting(key)?.parse().ok().filter(|value: &f64| *value >= 0.0);
        let segments = (number("segment.bytes").unwrap_or(SEGMENT_BYTES) * partitions as f64)
            .min(rate * number("segment.ms").unwrap_or(SEGMENT_MS) / 1e3);
        let all = rate * retention.as_secs_f64();
        let local = match target.setting("remote.storage.enable") {
            Some("true") => [
                number("local.retention.ms").map(|ms| rate * ms / 1e3),
                number("local.retention.bytes").map(|bytes| bytes * partitions as f64),
            ],
            _ => [None; 2],
        };
        let [retained, slack] =
            [local.into_iter().flatten().fold(all, f64::min), segments].map(|bytes| bytes * replicas as f64);
        let rooms = disks.iter().map(|one| Some((one.broker, one.room(disks)?))).collect::<Option<Vec<_>>>();
        let [least_shared_room, least_room] = [0, 1].map(|bound| {
            let each = rooms.iter().flatten().map(|(broker, room)| (*broker, room[bound]));
            each.min_by(|a, b| a.1.total_cmp(&b.1))
        });
        Self {
            replication_factor: replicas,
            record,
            retained,
            slack,
            per_broker: (retained + slack) * fullest_share(partitions, replicas, disks.len(), loads),
            least_room,
            least_shared_room,
            planned_disk: None,
            retention_ms: retention.as_millis() as u64,
            default_retention_ms: target
                .setting("retention.ms")
                .and_then(|ms| ms.parse().ok())
                .filter(|ms| *ms != retention.as_millis() as i64),
            obstacle: obstacle(measured, all / partitions as f64, number("retention.bytes")),
        }
    }

    /// Holds the space against an empty disk of this size on each broker, instead of the measured ones.
    pub fn plan_disks(&mut self, bytes: u64) {
        self.planned_disk = Some(bytes as f64);
    }

    pub fn leave_open(&mut self, reason: &str) {
        self.obstacle = Some((Verdict::Undecided, reason.into()));
    }

    pub fn check(&self) -> (Verdict, String) {
        if let Some(obstacle) = &self.obstacle {
            return obstacle.clone();
        }
        let needed = decimal_size(self.per_broker);
        if let Some(disk) = self.planned_disk {
            let text = format!(
                "a broker needs {needed}, which is {:.0} % of --disk-bytes",
                self.per_broker / disk * 100.0
            );
            return (
                (self.per_broker <= disk * USABLE_SHARE).into(),
                format!("{text}, and {:.0} % is allowed", USABLE_SHARE * 100.0),
            );
        }
        let Some((broker, room)) = self.least_room else {
            return (
                Verdict::Undecided,
                format!("a broker needs {needed}, but not all report their free space"),
            );
        };
        let text = format!(
            "a broker needs {needed}, and broker {broker} can take {} until it is {:.0} % full",
            decimal_size(room),
            USABLE_SHARE * 100.0
        );
        match self
            .least_shared_room
            .filter(|(_, shared)| *shared < self.per_broker && self.per_broker <= room)
        {
            Some((broker, shared)) => (
                Verdict::Undecided,
                format!(
                    "{text}; but broker {broker} can take only {} if the equally large disks of its host are one disk",
                    decimal_size(shared)
                ),
            ),
            None => ((self.per_broker <= room).into(), text),
        }
    }
}

/// The largest share of all replicas' bytes that one broker gets. What the brokers have received shows the skew of the keys.
fn fullest_share(partitions: usize, replicas: usize, brokers: usize, loads: &[BrokerLoad]) -> f64 {
    let even = (partitions * replicas).div_ceil(brokers.max(1)) as f64 / (partitions * replicas) as f64;
    let received = || loads.iter().map(|load| load.received_bytes);
    let seen = if loads.len() == brokers {
        received().fold(0.0, f64::max) / received().sum::<f64>().max(1.0)
    } else {
        0.0
    };
    // No broker has two replicas of a partition, even while another is down.
    seen.max(even).min(1.0 / replicas as f64)
}

fn obstacle(
    measured: &Measured,
    partition_bytes: f64,
    retention_bytes: Option<f64>,
) -> Option<(Verdict, String)> {
    if measured.target.settings.is_none() {
        let why = "the topics' settings decide the disk space, and could not be read; allow DescribeConfigs on the prefix thalweg-loadgen-";
        return Some((Verdict::Undecided, why.into()));
    }
    if measured.target.setting("cleanup.policy").is_some_and(|policy| policy.contains("compact")) {
        let why = "a compacted topic keeps the last record of each key, so the number of keys decides its size, and not the rate";
        return Some((Verdict::Undecided, why.into()));
    }
    if let Some(why) = measured.recompression() {
        return Some((Verdict::Undecided, why));
    }
    retention_bytes.filter(|limit| *limit < partition_bytes).map(|limit| {
        let [limit, needed] = [limit, partition_bytes].map(decimal_size);
        (
            Verdict::Fail,
            format!(
                "retention.bytes keeps {limit} of a partition, but the retention takes {needed}; raise it"
            ),
        )
    })
}

fn hours(ms: u64) -> String {
    format!("{} h", (ms as f64 / 3600.0).round() / 1e3)
}

impl fmt::Display for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((Verdict::Undecided, _)) = self.obstacle {
            return f.write_str("Disk space: unknown, for the reason below.");
        }
        let [retained, slack, each, disk] =
            [self.retained, self.slack, self.per_broker, self.per_broker / USABLE_SHARE].map(decimal_size);
        write!(
            f,
            "Disk space for {}: {retained} at {:.0} bytes a record and replication factor {}, and up to {slack} in segments that have not expired \
             as a whole. The fullest broker gets {each}, which takes a disk of {disk}.",
            hours(self.retention_ms),
            self.record,
            self.replication_factor
        )?;
        self.default_retention_ms.map_or(Ok(()), |default| {
            write!(
                f,
                " Set retention.ms={} on the topics, because the cluster's default is {default}.",
                self.retention_ms
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::driver::DriverChoice;
    use crate::measured::Target;

    /// 500 KB/s, to four partitions with three replicas.
    fn measured(settings: Option<&[(&str, &str)]>) -> Measured {
        let owned = |(key, value): &(&str, &str)| (key.to_string(), value.to_string());
        let settings =
            settings.map(|named| [("segment.bytes", "1000000")].iter().chain(named).map(owned).collect());
        let target = Target {
            partitions: 4,
            replication_factor: 3,
            settings,
            compression: "lz4".into(),
            ..Target::default()
        };
        let mut measured = Measured::new(target.into(), DriverChoice::Auto.resolve(), SystemTime::now());
        let stats = &mut measured.stats;
        (stats.acked_bytes, stats.window_acked_records, stats.acked_records) = (5000, 10, 10);
        (stats.window_acked_batches, stats.window_acked_requests) = (2, 2);
        measured.offered_records_per_second = Some(1000.0);
        measured
    }

    fn space(settings: &[(&str, &str)], disks: [Disks; 3]) -> Space {
        Space::of(&measured(Some(settings)), &[], Duration::from_secs(100), &disks)
    }

    /// Three brokers in a network, each with `count` disks of 100 MB.
    fn disks(network: u8, free_mb: u64, count: usize, are_distinct: bool) -> [Disks; 3] {
        [1, 2, 3].map(|broker| Disks {
            broker,
            host: [network, 0, 0, broker as u8].into(),
            spaces: vec![(free_mb * 1_000_000, 100_000_000); count],
            are_distinct,
        })
    }

    #[test]
    fn the_space_counts_replicas_and_a_segment_for_each_and_leaves_a_fifth_of_each_distinct_disk() {
        let empty = space(&[], disks(10, 0, 1, true));
        assert_eq!([empty.retained, empty.slack, empty.per_broker.round()], [150e6, 12e6, 54e6]);
        for (disks, verdict) in [
            (disks(10, 75, 1, true), Verdict::Pass),
            (disks(10, 73, 1, true), Verdict::Fail),
            (disks(10, 48, 2, true), Verdict::Pass),
            (disks(10, 48, 2, false), Verdict::Undecided),
            (disks(10, 46, 2, false), Verdict::Fail),
            (disks(127, 75, 1, true), Verdict::Undecided),
        ] {
            let space = space(&[], disks);
            assert_eq!(space.check().0, verdict, "{space:?}");
        }
    }

    #[test]
    fn a_planned_disk_replaces_the_measured_ones() {
        let verdicts = [68_000_000, 67_000_000].map(|bytes| {
            let mut space = space(&[], disks(10, 0, 1, true));
            space.plan_disks(bytes);
            space.check().0
        });
        assert_eq!(verdicts, [Verdict::Pass, Verdict::Fail]);
    }

    #[test]
    fn the_topics_own_settings_count() {
        let with = |settings: &[_]| space(settings, disks(10, 75, 1, true));
        for (setting, verdict) in [
            (("retention.bytes", "-1"), Verdict::Pass),
            (("retention.bytes", "12500000"), Verdict::Pass),
            (("retention.bytes", "12000000"), Verdict::Fail),
            (("cleanup.policy", "compact"), Verdict::Undecided),
            (("compression.type", "zstd"), Verdict::Undecided),
            (("compression.type", "uncompressed"), Verdict::Undecided),
            (("compression.type", "lz4"), Verdict::Pass),
        ] {
            assert_eq!(with(&[setting]).check().0, verdict, "{setting:?}");
        }
        let is_named = |ms| with(&[("retention.ms", ms)]).to_string().contains("Set retention.ms=100000 ");
        assert_eq!(["30000", "100000", "-1"].map(is_named), [true, false, true]);
        let tiered = |ms| with(&[("remote.storage.enable", "true"), ("local.retention.ms", ms)]).retained;
        assert_eq!([tiered("10000"), tiered("-2")], [15e6, 150e6]);
    }

    #[test]
    fn transaction_markers_take_space_and_unreadable_settings_decide_nothing() {
        let of = |measured| Space::of(measured, &[], Duration::from_secs(100), &disks(10, 100, 1, true));
        let (mut transacted, unread) = (measured(Some(&[])), measured(None));
        transacted.stats.transaction_markers = 5;
        assert_eq!((of(&transacted).record, of(&unread).check().0), (539.0, Verdict::Undecided));
    }

    #[test]
    fn skewed_keys_fill_one_broker_unless_each_has_every_partition() {
        let loads =
            [6.0, 2.0, 2.0].map(|received_bytes| BrokerLoad { received_bytes, ..BrokerLoad::default() });
        assert_eq!([1, 2, 3].map(|replicas| fullest_share(12, replicas, 3, &loads)), [0.6, 0.5, 1.0 / 3.0]);
        assert_eq!(fullest_share(12, 3, 2, &loads[1..]), 1.0 / 3.0, "a broker is down");
    }
}
