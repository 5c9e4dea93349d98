//! The disk space that a retention takes.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::Serialize;

use crate::cluster::Cluster;
use crate::gate::Verdict;
use crate::measured::Measured;
use crate::units::decimal_size;

/// Thalweg's balancer relieves a disk that is fuller.
const USABLE_SHARE: f64 = 0.8;
/// The defaults of `segment.bytes` and `segment.ms`, for a user who may not read them.
const SEGMENT_BYTES: f64 = (1 << 30) as f64;
const SEGMENT_MS: f64 = 604_800_000.0;

/// The file systems of one broker.
pub struct Disks {
    broker: i32,
    host: IpAddr,
    /// The free and the total bytes of each.
    spaces: Vec<(u64, u64)>,
    /// Thalweg reports each file system once. Kafka reports directories, which may share one.
    are_distinct: bool,
}

impl Disks {
    pub fn of(cluster: &mut Cluster<'_>, broker: i32, address: SocketAddr) -> Self {
        let usage = cluster.usage(address).ok().flatten();
        let spaces = match &usage {
            Some(usage) => usage.disks.iter().filter_map(|disk| disk.space).collect(),
            None => {
                let dirs = cluster.log_dirs(address, &[]).unwrap_or_default();
                dirs.iter().map(|dir| (dir.free_bytes, dir.total_bytes)).collect()
            }
        };
        Self { broker, host: address.ip(), spaces, are_distinct: usage.is_some() }
    }

    /// The least and the most that the broker can take. Disks of equal size on one host may be the same.
    fn room(&self, all: &[Self]) -> Option<[f64; 2]> {
        let mut by_size = BTreeMap::<u64, Vec<f64>>::new();
        for (free, total) in &self.spaces {
            let room = (*free as f64 - *total as f64 * (1.0 - USABLE_SHARE)).max(0.0);
            by_size.entry(*total).or_default().push(room);
        }
        let bounds = by_size.iter().map(|(total, rooms)| {
            let is_sharing = |other: &&Self| {
                (other.host == self.host || other.host.is_loopback() && self.host.is_loopback())
                    && other.spaces.iter().any(|space| space.1 == *total)
            };
            let most = rooms.iter().sum();
            let own = if self.are_distinct { most } else { rooms.iter().copied().fold(0.0, f64::max) };
            [own / all.iter().filter(is_sharing).count() as f64, most]
        });
        bounds.reduce(|a, b| [a[0] + b[0], a[1] + b[1]])
    }
}

/// All sizes are in bytes, and include the replicas.
#[derive(Debug, Serialize)]
pub struct Space {
    replication_factor: usize,
    /// The size of a record in its batch, as the producers have compressed it.
    record: f64,
    retained: f64,
    /// Retention deletes whole segments, so each replica keeps up to one more.
    slack: f64,
    /// If the replicas are spread evenly.
    per_broker: f64,
    /// The broker that has the least room, and that room.
    least_room: Option<(i32, f64)>,
    /// The same if disks of equal size on one host are one disk.
    least_shared_room: Option<(i32, f64)>,
}

impl Space {
    pub fn of(measured: &Measured, retention: Duration, disks: &[Disks]) -> Self {
        let (target, record) = (
            &measured.target,
            measured.batching().map_or(0.0, |it| it.bytes_per_batch / it.records_per_batch),
        );
        let (replicas, rate) =
            (target.replication_factor.max(1), record * measured.offered_records_per_second.unwrap_or(0.0));
        let setting =
            |key, default: f64| target.setting(key).and_then(|value| value.parse().ok()).unwrap_or(default);
        let segments = (setting("segment.bytes", SEGMENT_BYTES) * target.partitions as f64)
            .min(rate * setting("segment.ms", SEGMENT_MS) / 1e3);
        let [retained, slack] =
            [rate * retention.as_secs_f64(), segments].map(|bytes| bytes * replicas as f64);
        let all_replicas = (target.partitions * replicas).max(1);
        let fullest_share = all_replicas.div_ceil(disks.len().max(1)) as f64 / all_replicas as f64;
        let rooms = disks.iter().map(|one| Some((one.broker, one.room(disks)?))).collect::<Option<Vec<_>>>();
        let [least_shared_room, least_room] = [0, 1].map(|bound| {
            rooms
                .iter()
                .flatten()
                .map(|(broker, room)| (*broker, room[bound]))
                .min_by(|a, b| a.1.total_cmp(&b.1))
        });
        Self {
            replication_factor: replicas,
            record,
            retained,
            slack,
            per_broker: (retained + slack) * fullest_share,
            least_room,
            least_shared_room,
        }
    }

    pub fn check(&self) -> (Verdict, String) {
        let needed = decimal_size(self.per_broker);
        let Some((broker, room)) = self.least_room else {
            return (
                Verdict::Undecided,
                format!("each broker needs {needed}, but not all report their free space"),
            );
        };
        let text = format!(
            "each broker needs {needed}, and broker {broker} can take {} until it is {:.0} % full",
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

impl fmt::Display for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [retained, slack, each, disk] =
            [self.retained, self.slack, self.per_broker, self.per_broker / USABLE_SHARE].map(decimal_size);
        write!(
            f,
            "Disk space: {retained} at {:.0} bytes a record and replication factor {}, and up to {slack} in segments that have not expired \
             as a whole. With evenly loaded partitions, that is {each} on each broker, or a disk of {disk}.",
            self.record, self.replication_factor
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::driver::DriverChoice;
    use crate::measured::Target;

    #[test]
    fn the_space_counts_replicas_and_a_segment_for_each_and_leaves_a_fifth_of_a_disk() {
        let settings = Some([("segment.bytes".to_string(), "1000000".to_string())].into());
        let target = Target { partitions: 4, replication_factor: 3, settings, ..Target::default() };
        let mut measured = Measured::new(target.into(), DriverChoice::Auto.resolve(), SystemTime::now());
        let stats = &mut measured.stats;
        (
            stats.acked_bytes,
            stats.window_acked_records,
            stats.window_acked_batches,
            stats.window_acked_requests,
        ) = (5000, 10, 2, 2);
        measured.offered_records_per_second = Some(1000.0);
        let space = |disks: [Disks; 3]| Space::of(&measured, Duration::from_secs(100), &disks);
        let apart = |free, count, are_distinct| {
            space([1, 2, 3].map(|broker| Disks {
                broker,
                host: [10, 0, 0, broker as u8].into(),
                spaces: vec![(free, 100_000_000); count],
                are_distinct,
            }))
        };
        let empty = apart(0, 1, true);
        assert_eq!([empty.retained, empty.slack, empty.per_broker.round()], [150e6, 12e6, 54e6]);
        let on_one_host = [1, 2, 3].map(|broker| Disks {
            broker,
            host: [127, 0, 0, broker as u8].into(),
            spaces: vec![(75_000_000, 100_000_000)],
            are_distinct: true,
        });
        for (space, verdict) in [
            (apart(75_000_000, 1, true), Verdict::Pass),
            (apart(73_000_000, 1, true), Verdict::Fail),
            (apart(48_000_000, 2, true), Verdict::Pass),
            (apart(48_000_000, 2, false), Verdict::Undecided),
            (apart(46_000_000, 2, false), Verdict::Fail),
            (space(on_one_host), Verdict::Undecided),
        ] {
            assert_eq!(space.check().0, verdict, "{space:?}");
        }
    }
}
