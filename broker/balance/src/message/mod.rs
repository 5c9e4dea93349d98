//! Thalweg's own requests, for balancing, `thalweg top` and the load generator.
//!
//! One travels as JSON in a tagged field of DescribeCluster, and so does its response. Kafka and earlier versions ignore the field, so a
//! response without it means that the broker does not know the request. A refusal is the error of DescribeCluster.

mod load;
mod status;
mod top;
mod usage;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use load::{Load, LogLoad, Pace};
pub use status::{BrokerStatus, MoveStatus, Pending, Phase, Status};
pub use top::{BrokerRow, ClientRow, GroupRow, Lag, PartitionRow, Top};
pub use usage::{DeviceUsage, DiskUsage, ShardUsage, Usage};

pub use crate::note::Note;
use crate::stop::StopRequest;
use crate::{Order, TopicPartition};

/// The largest request, in bytes.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;

/// Each variant names its response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// `()`.
    Ping,
    /// [`Load`].
    Load,
    /// `()`.
    Pace(Pace),
    /// The [`Top`] of this broker alone.
    Activity,
    /// For each partition and committed offset, an `Option<Lag>`: none unless this broker leads the partition.
    Lags(Vec<(TopicPartition, i64)>),
    /// The [`Top`] of the cluster.
    Top,
    /// [`Usage`].
    Usage,
    Controller(Command),
}

/// A request to the active controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// [`Status`].
    Status,
    /// `Vec<(TopicPartition, u64)>`: the bytes per second that clients write and read, of the partitions that have any.
    Traffic,
    /// `()`.
    SetPaused(bool),
    /// `()`.
    Order(Order),
    /// `()`. Only the work of the order counts, and not its options.
    Cancel(Order),
    /// [`StopResponse`](crate::stop::StopResponse).
    MayStop(StopRequest),
    /// `bool`: whether there was a permit or a maintenance for this broker.
    ReturnPermit(i32),
}

pub fn encode(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).expect("the keys of a message's maps are strings or numbers")
}

/// # Errors
/// If `json` is not a `T`.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> std::io::Result<T> {
    Ok(serde_json::from_slice(json)?)
}
