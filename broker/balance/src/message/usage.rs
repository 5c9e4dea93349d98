//! What a broker has used of its machine since it started. `thalweg-loadgen fit` reads it, with types of its own.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    /// The broker's monotonic clock.
    pub seconds: f64,
    /// Of all threads.
    pub cpu_seconds: f64,
    pub shards: Vec<ShardUsage>,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// One for each file system that has log directories.
    pub disks: Vec<DiskUsage>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ShardUsage {
    /// The time in which its thread ran, without busy polling.
    pub working_seconds: f64,
    /// The time in which its thread waited for a core.
    pub starved_seconds: f64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskUsage {
    /// The free and the total bytes.
    pub space: Option<(u64, u64)>,
    /// The durable writes that acknowledgements have waited for, and the sum of their durations.
    pub commits: u64,
    pub commit_seconds: f64,
    /// None if the file system has no block device of its own.
    pub device: Option<DeviceUsage>,
}

/// The kernel's counts, which include other programs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DeviceUsage {
    pub writes: u64,
    pub written_bytes: u64,
    pub read_bytes: u64,
    /// The time in which it had a request.
    pub busy_seconds: f64,
}
