//! Thalweg's counters of a broker's CPU time, network and disks. They travel as JSON in a tagged field of DescribeCluster, which other
//! brokers ignore.

use serde::Deserialize;

use super::decode::Decoder;
use super::encode::Encoder;
use super::{DESCRIBE_CLUSTER, WireError};

const TAG: u64 = 10_117;

/// All figures are totals since the broker's start.
#[derive(Debug, Clone, Deserialize)]
pub struct Usage {
    /// The broker's clock.
    pub seconds: f64,
    pub cpu_seconds: f64,
    pub shards: Vec<Shard>,
    pub received_bytes: f64,
    pub sent_bytes: f64,
    pub disks: Vec<Disk>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Shard {
    /// Without busy polling.
    pub working_seconds: f64,
    /// Waiting for a core.
    pub starved_seconds: f64,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Disk {
    /// The free and the total bytes of its file system.
    pub space: Option<(u64, u64)>,
    /// The durable writes that acknowledgements have waited for.
    pub commits: f64,
    pub commit_seconds: f64,
    pub device: Option<Device>,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Device {
    pub writes: f64,
    pub written_bytes: f64,
    pub read_bytes: f64,
    pub busy_seconds: f64,
}

pub fn request(correlation: i32) -> Vec<u8> {
    let mut e = Encoder::flexible_request(DESCRIBE_CLUSTER, correlation);
    // No authorized operations.
    e.i8(0);
    e.finish_with_tag(TAG as usize, b"\"usage\"")
}

/// `None` from a broker that does not know the request, or refuses it.
pub fn response(d: &mut Decoder<'_>) -> Result<Option<Usage>, WireError> {
    d.tags()?;
    d.i32("throttle")?;
    d.i16("error")?;
    d.compact_bytes("error message")?;
    d.compact_bytes("cluster id")?;
    d.i32("controller")?;
    d.structs("brokers", |d| {
        d.i32("broker")?;
        d.compact_bytes("host")?;
        d.i32("port")?;
        d.compact_bytes("rack").map(drop)
    })?;
    d.i32("authorized operations")?;
    Ok(d.tagged(TAG)?.and_then(|json| serde_json::from_slice(json).ok()))
}
