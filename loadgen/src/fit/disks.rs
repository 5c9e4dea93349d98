//! The room on the brokers' disks.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use crate::cluster::Cluster;

/// Thalweg's balancer relieves a disk that is fuller.
pub const USABLE_SHARE: f64 = 0.8;

/// The file systems of one broker.
pub struct Disks {
    pub(super) broker: i32,
    pub(super) host: IpAddr,
    /// The free and the total bytes of each.
    pub(super) spaces: Vec<(u64, u64)>,
    /// Thalweg reports each file system once. Kafka reports directories, which may share one.
    pub(super) are_distinct: bool,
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
    pub fn room(&self, all: &[Self]) -> Option<[f64; 2]> {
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
