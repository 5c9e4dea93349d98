//! Each broker's use of CPU, network and disks during a probe, from the counters that Thalweg reports on its listener.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use serde::Serialize;

use crate::access::Access;
use crate::cluster::Cluster;
use crate::measured::Measured;
use crate::screen::time;
use crate::units::figure;
use crate::wire::usage::{Device, Disk, Usage};

const INTERVAL: Duration = Duration::from_millis(200);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Rates are per second, and shares are those of the time.
#[derive(Debug, Clone, Default, Serialize)]
pub struct BrokerLoad {
    pub broker: i32,
    pub cores: f64,
    pub shards: Vec<ShardLoad>,
    pub received_bytes: f64,
    pub sent_bytes: f64,
    pub disks: Vec<DiskLoad>,
}

#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct ShardLoad {
    pub working: f64,
    /// Waiting for a core.
    pub starved: f64,
}

#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct DiskLoad {
    /// The durable writes that acknowledgements wait for, and the mean time of one.
    pub commits: f64,
    pub commit_us: f64,
    /// Of the device, if the broker can see it.
    pub writes: Option<f64>,
    pub written_bytes: Option<f64>,
    pub read_bytes: Option<f64>,
    pub busy: Option<f64>,
}

impl DiskLoad {
    /// A throttled device is idle while its requests wait.
    pub fn occupied(&self) -> f64 {
        self.busy.unwrap_or(0.0).max(self.commits * self.commit_us / 1e6).min(1.0)
    }
}

/// By broker.
pub struct Samples(Vec<(i32, Vec<(SystemTime, Usage)>)>);

/// Each broker has a thread, so that one that is slow delays no other's samples.
pub fn sample_during<T>(
    bootstrap: &str,
    access: &Arc<Access>,
    brokers: &[(i32, SocketAddr)],
    work: impl FnOnce() -> T,
) -> (T, Samples) {
    let is_done = AtomicBool::new(false);
    let sample = |address: SocketAddr| {
        let (mut cluster, mut samples) =
            (Cluster::new(bootstrap, None, access.clone()).with_timeout(RESPONSE_TIMEOUT), Vec::new());
        while !is_done.load(Ordering::Relaxed) {
            match cluster.usage(address) {
                Ok(Some(usage)) => samples.push((SystemTime::now(), usage)),
                Ok(None) => break,
                Err(_busy_or_down) => {}
            }
            std::thread::sleep(INTERVAL);
        }
        samples
    };
    std::thread::scope(|scope| {
        let threads =
            Vec::from_iter(brokers.iter().map(|(id, address)| (*id, scope.spawn(|| sample(*address)))));
        let outcome = work();
        is_done.store(true, Ordering::Relaxed);
        (
            outcome,
            Samples(
                threads.into_iter().map(|(id, thread)| (id, thread.join().unwrap_or_default())).collect(),
            ),
        )
    })
}

impl Samples {
    /// Of the brokers that have reported twice in the window.
    pub fn within(&self, measured: &Measured) -> Vec<BrokerLoad> {
        let window = measured.started..measured.started + Duration::from_secs_f64(measured.window_seconds);
        let load = |(broker, samples): &(i32, Vec<(SystemTime, Usage)>)| {
            let mut inside = samples.iter().filter(|(at, _)| window.contains(at)).map(|(_, usage)| usage);
            let (first, last) = (inside.next()?, inside.next_back()?);
            // A broker that has restarted counts from 0 again.
            (last.seconds > first.seconds && last.cpu_seconds >= first.cpu_seconds)
                .then(|| BrokerLoad::between(*broker, first, last))
        };
        self.0.iter().filter_map(load).collect()
    }
}

impl BrokerLoad {
    fn between(broker: i32, first: &Usage, last: &Usage) -> Self {
        let rate = |from: f64, to: f64| (to - from).max(0.0) / (last.seconds - first.seconds);
        let disk = |(from, to): (&Disk, &Disk)| {
            let of_device =
                |read: fn(&Device) -> f64| Some(rate(read(from.device.as_ref()?), read(to.device.as_ref()?)));
            DiskLoad {
                commits: rate(from.commits, to.commits),
                commit_us: (to.commit_seconds - from.commit_seconds) * 1e6
                    / (to.commits - from.commits).max(1.0),
                writes: of_device(|device| device.writes),
                written_bytes: of_device(|device| device.written_bytes),
                read_bytes: of_device(|device| device.read_bytes),
                busy: of_device(|device| device.busy_seconds),
            }
        };
        let shards = first.shards.iter().zip(&last.shards).map(|(from, to)| ShardLoad {
            working: rate(from.working_seconds, to.working_seconds),
            starved: rate(from.starved_seconds, to.starved_seconds),
        });
        Self {
            broker,
            cores: rate(first.cpu_seconds, last.cpu_seconds),
            shards: shards.collect(),
            received_bytes: rate(first.received_bytes, last.received_bytes),
            sent_bytes: rate(first.sent_bytes, last.sent_bytes),
            disks: first.disks.iter().zip(&last.disks).map(disk).collect(),
        }
    }
}

pub fn percent(share: f64) -> String {
    format!("{:.0} %", share.min(1.0) * 100.0)
}

pub fn table(brokers: &[BrokerLoad], measured: &Measured) -> String {
    const HEADER: [&str; 9] = [
        "broker",
        "cores",
        "busiest shard",
        "in MB/s",
        "out MB/s",
        "disk writes/s",
        "written MB/s",
        "read MB/s",
        "commit",
    ];
    let line = |cells: [String; 9]| {
        String::from_iter(cells.iter().zip(HEADER).map(|(cell, title)| format!("  {cell:>0$}", title.len())))
            + "\n"
    };
    let row = |load: &BrokerLoad| {
        let sum = |read: fn(&DiskLoad) -> Option<f64>| load.disks.iter().map(read).sum::<Option<f64>>();
        let megabytes = |bytes: Option<f64>| bytes.map_or("-".into(), |bytes| format!("{:.1}", bytes / 1e6));
        let commit_us = load.disks.iter().map(|disk| disk.commit_us).fold(0.0, f64::max);
        line([
            load.broker.to_string(),
            format!("{:.2}", load.cores),
            percent(load.shards.iter().map(|shard| shard.working).fold(0.0, f64::max)),
            megabytes(Some(load.received_bytes)),
            megabytes(Some(load.sent_bytes)),
            sum(|disk| disk.writes).map_or("-".into(), |writes| figure(writes.round())),
            megabytes(sum(|disk| disk.written_bytes)),
            megabytes(sum(|disk| disk.read_bytes)),
            time(commit_us),
        ])
    };
    let mut out = match (brokers, measured.server_cpu_ns) {
        ([], Some(ns)) => {
            format!("  The brokers used {:.2} cores.\n", ns as f64 / 1e9 / measured.window_seconds)
        }
        ([], None) => {
            "  The brokers report no usage. That takes Thalweg, and Describe on the cluster.\n".into()
        }
        _ => line(HEADER.map(String::from)) + &String::from_iter(brokers.iter().map(row)),
    };
    out += &format!(
        "  The load generator's busiest thread used {} of a core.",
        percent(measured.worker_busy.iter().copied().fold(0.0, f64::max))
    );
    out.extend(
        measured.consumer_busy.map(|busy| format!(" The busiest consumer was {} busy.", percent(busy))),
    );
    out + "\n"
}
