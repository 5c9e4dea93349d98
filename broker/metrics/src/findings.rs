//! What the survey has learned from other brokers. Results older than [`SURVEY_AGE_MAX`] are not used.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_balance::message::{Status, Top};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::Reassignment;

use crate::bounds::SURVEY_AGE_MAX;

/// The results of polling other brokers, as included in a sample.
#[derive(Default)]
pub(crate) struct Findings {
    /// When the sample was taken.
    pub now: Monotonic,
    pub measurements: Arc<Measurements>,
    /// The ongoing reassignments. This field and the next are filled only on shard 0.
    pub reassignments: Reassignments,
    /// This broker is not ready, but the other brokers list it as alive, so it has not been replaced as a coordinator.
    pub is_confirmed_alive: bool,
    /// The cluster's load, and the balancer's status or why it is unknown. Only on shard 0, and None without a recent response.
    pub top: Option<Arc<Top>>,
    pub balancer: Option<Arc<Result<Status, String>>>,
}

/// The cluster's reassignments, as last reported to this broker.
#[derive(Debug, Clone, Default)]
pub(crate) enum Reassignments {
    /// There is no recent response yet.
    #[default]
    Pending,
    Known(Arc<Vec<Reassignment>>),
    NoController,
    /// The request to this controller has failed.
    Failed(i32, Arc<io::Error>),
    Refused(i32, ResponseError),
}

/// The measurements by group and partition. A re-created topic has another id, so it inherits none.
pub(crate) type Measurements = HashMap<String, HashMap<PartitionId, Measurement>>;

/// The lag measurement of one group on one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Measurement {
    Taken {
        committed: i64,
        high_watermark: i64,
        at: Monotonic,
    },
    /// The partition has no leader, or its leader has not responded with an offset.
    Failed,
}

impl Findings {
    /// The latest measurement; None if no round has covered this group and partition yet.
    pub(crate) fn measurement(&self, group: &str, partition: PartitionId) -> Option<Measurement> {
        Some(match *self.measurements.get(group)?.get(&partition)? {
            Measurement::Taken { at, .. } if !is_recent(at, self.now) => Measurement::Failed,
            measurement => measurement,
        })
    }
}

pub(crate) fn is_recent(at: Monotonic, now: Monotonic) -> bool {
    now.since(at) <= SURVEY_AGE_MAX
}
