//! The counters of this broker's CPU time, network and disks.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use nix::sys::stat::{major, minor};
use thalweg_balance::message::{DeviceUsage, DiskUsage, ShardUsage, Usage};
use thalweg_engine_core::io::Monotonic;
use thalweg_runtime::{on_all_shards, run_blocking};

use super::Inquiries;

/// The unit of a block device's statistics, whatever its sectors are.
const SECTOR_BYTES: u64 = 512;

pub(super) async fn report(inquiries: &Rc<Inquiries>) -> io::Result<Usage> {
    let (mut usage, mut disks) = (Usage::default(), BTreeMap::<u64, DiskUsage>::new());
    for (shard, [received, sent], volumes) in on_all_shards(inquiries, of_shard).await {
        usage.shards.push(shard);
        usage.received_bytes += received;
        usage.sent_bytes += sent;
        for (device, part) in volumes {
            let disk = disks.entry(device).or_default();
            disk.space = disk.space.or(part.space);
            disk.commits += part.commits;
            disk.commit_seconds += part.commit_seconds;
        }
    }
    usage.seconds = inquiries.io.now().since(Monotonic::default()).as_secs_f64();
    usage.cpu_seconds = inquiries.io.driver().process_cpu().as_secs_f64();
    let with_device = |(number, disk): (u64, DiskUsage)| {
        let text =
            std::fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(number), minor(number)));
        DiskUsage { device: text.ok().as_deref().and_then(device), ..disk }
    };
    usage.disks = run_blocking("usage", move || disks.into_iter().map(with_device).collect()).await?;
    Ok(usage)
}

async fn of_shard(there: Rc<Inquiries>) -> (ShardUsage, [u64; 2], Vec<(u64, DiskUsage)>) {
    let (driver, metrics) = (there.io.driver(), &there.broker.metrics);
    let (wanted, starved) = (driver.cpu_wanted(), driver.cpu_wait());
    let working_seconds = wanted.saturating_sub(starved + driver.busy_polled()).as_secs_f64();
    let mut disks = Vec::new();
    for volume in there.storage.volumes().iter() {
        let commits = volume.disk_space.write_latency.read();
        let (space, commit_seconds) = (metrics.space_of(volume), commits.sum.as_secs_f64());
        disks.push((
            volume.device,
            DiskUsage { space, commits: commits.count(), commit_seconds, device: None },
        ));
    }
    let replicated = there.broker.replicas.totals().fetched_bytes;
    let bytes = [metrics.counters.received_bytes.get() + replicated, metrics.counters.sent_bytes.get()];
    (ShardUsage { working_seconds, starved_seconds: starved.as_secs_f64() }, bytes, disks)
}

/// Parses the fields of Linux's Documentation/block/stat.rst.
fn device(stat: &str) -> Option<DeviceUsage> {
    let fields: Vec<u64> = stat.split_whitespace().map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let [_, _, read_sectors, _, writes, _, written_sectors, _, _, busy_ms, ..] = fields[..] else {
        return None;
    };
    let (written_bytes, read_bytes) = (written_sectors * SECTOR_BYTES, read_sectors * SECTOR_BYTES);
    Some(DeviceUsage { writes, written_bytes, read_bytes, busy_seconds: busy_ms as f64 / 1e3 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_counts_sectors_of_512_bytes_and_milliseconds() {
        let expected =
            DeviceUsage { writes: 5, written_bytes: 7 * 512, read_bytes: 3 * 512, busy_seconds: 1.5 };
        assert_eq!(device("  1 2 3 4 5 6 7 8 9 1500 11\n"), Some(expected));
        assert_eq!(device("1 2 3 4"), None);
    }
}
