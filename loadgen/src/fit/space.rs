//! The disk space that a retention takes.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::gate::Verdict;
use crate::measured::Measured;
use crate::units::decimal_size;
use crate::wire::log_dirs::LogDir;

/// Thalweg's balancer relieves a disk that is fuller.
const USABLE_SHARE: f64 = 0.8;
/// The defaults of `segment.bytes` and `segment.ms`, for a user who may not read them.
const SEGMENT_BYTES: f64 = (1 << 30) as f64;
const SEGMENT_MS: f64 = 604_800_000.0;
/// Directories of equal size whose free bytes differ by less are taken for one file system.
const SAME_FILE_SYSTEM_BYTES: u64 = 16 << 20;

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
}

impl Space {
    pub fn of(measured: &Measured, retention: Duration, disks: &[(i32, Vec<LogDir>)]) -> Self {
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
        let rooms =
            disks.iter().map(|(broker, dirs)| Some((*broker, room(dirs)?))).collect::<Option<Vec<_>>>();
        let least_room = rooms.into_iter().flatten().min_by(|a, b| a.1.total_cmp(&b.1));
        Self {
            replication_factor: replicas,
            record,
            retained,
            slack,
            per_broker: (retained + slack) * fullest_share,
            least_room,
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
        ((self.per_broker <= room).into(), text)
    }
}

/// `None` without a directory.
fn room(dirs: &[LogDir]) -> Option<f64> {
    let mut spaces = Vec::from_iter(dirs.iter().map(|dir| (dir.total_bytes, dir.free_bytes)));
    spaces.sort_unstable();
    spaces.dedup_by(|next, kept| next.0 == kept.0 && next.1 - kept.1 < SAME_FILE_SYSTEM_BYTES);
    spaces
        .into_iter()
        .map(|(total, free)| (free as f64 - total as f64 * (1.0 - USABLE_SHARE)).max(0.0))
        .reduce(|a, b| a + b)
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
        let space = |free_bytes| {
            let dir = || LogDir { path: String::new(), total_bytes: 100_000_000, free_bytes };
            Space::of(
                &measured,
                Duration::from_secs(100),
                &[1, 2, 3].map(|broker| (broker, vec![dir(), dir()])),
            )
        };
        assert_eq!([space(0).retained, space(0).slack, space(0).per_broker.round()], [150e6, 12e6, 54e6]);
        assert_eq!(
            [75_000_000, 73_000_000].map(|free| space(free).check().0),
            [Verdict::Pass, Verdict::Fail]
        );
    }
}
