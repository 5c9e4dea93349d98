//! The format of `/thalweg/members`, the lasting record of a cluster's brokers and of the replication of its internal topics.
//!
//! The active controller keeps the node current, and any broker removes a member from it. Each write compares the node's version.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thalweg_metadata::Endpoint;

use crate::error::ClusterError;
use crate::node::{self, BrokerNode, path};

const VERSION: i32 = 1;

/// The JSON in `/thalweg/members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembersNode {
    version: i32,
    pub brokers: BTreeMap<i32, Member>,
    /// The `timestamp` in the registration of each broker that was unregistered while it ran. That process is no member even if it
    /// loses its session and registers again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub retired: BTreeMap<i32, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub internal_topics: BTreeMap<String, InternalTopicRecord>,
}

/// A broker as it was last registered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Its listeners, as in its registration. A broker without a session may still run there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// All of its log directories are cordoned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cordoned: bool,
    /// It runs Kafka, or is not known to run Thalweg.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub kafka: bool,
    /// It was unregistered while it ran with this broker epoch, and leaves the record when it stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unregistered_epoch: Option<i64>,
}

/// What the controller has to remember about an internal topic, so that it never undoes an operator's change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InternalTopicRecord {
    pub topic_id: String,
    /// The highest replication factor that all partitions have had. A topic with a lower one is as an operator wants it.
    pub replication_factor: usize,
    /// The topic's `min.insync.replicas`, while that follows the replication factor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_isr: Option<i16>,
}

impl Default for MembersNode {
    fn default() -> MembersNode {
        MembersNode {
            version: VERSION,
            brokers: BTreeMap::new(),
            retired: BTreeMap::new(),
            internal_topics: BTreeMap::new(),
        }
    }
}

impl MembersNode {
    /// # Errors
    /// [`ClusterError::Malformed`], also for a later version of the format.
    pub(crate) fn read(data: &[u8]) -> Result<MembersNode, ClusterError> {
        let node: MembersNode = node::read(path::MEMBERS, data)?;
        if node.version != VERSION {
            let what = format!("version {} is not supported", node.version);
            return Err(ClusterError::Malformed { path: path::MEMBERS.to_owned(), what });
        }
        Ok(node)
    }

    /// Call it when a broker is unregistered. An internal topic that was narrowed only to fit the remaining members gets its
    /// replicas back when others join.
    pub(crate) fn note_shrinking(&mut self) {
        let remaining = self.brokers.values().filter(|member| member.unregistered_epoch.is_none()).count();
        for topic in self.internal_topics.values_mut() {
            topic.replication_factor = topic.replication_factor.min(remaining);
        }
    }
}

impl Member {
    pub(crate) fn endpoint(&self, listener: &str) -> Option<Endpoint> {
        let mut listeners = self.endpoints.iter().filter_map(|uri| node::parse_endpoint(uri));
        listeners.find(|(name, _)| *name == listener).map(|(_, endpoint)| endpoint)
    }

    pub(crate) fn of(registration: &BrokerNode) -> Member {
        Member {
            rack: registration.rack.clone(),
            endpoints: registration.endpoints.clone(),
            cordoned: registration.thalweg_cordoned,
            kafka: registration.is_kafka(),
            unregistered_epoch: None,
        }
    }
}
