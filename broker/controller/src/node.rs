//! The paths and formats of the znodes, as Kafka 3.2.0 reads and writes them (`ZkData.scala`).
//!
//! Unknown fields are skipped, as in Kafka. Fields that older versions lack have their defaults.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thalweg_balance::planner::Reason;
use thalweg_config::Protocol;
use thalweg_engine_core::format::topic_id;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::{AdvertisedListener, Endpoint, FeatureLevel, Features};
use uuid::Uuid;

use crate::error::ClusterError;

/// Paths of the nodes.
pub mod path {
    pub const CONTROLLER: &str = "/controller";
    pub const CONTROLLER_EPOCH: &str = "/controller_epoch";
    pub const BROKERS: &str = "/brokers/ids";
    pub const BROKER_SEQUENCE: &str = "/brokers/seqid";
    pub const TOPICS: &str = "/brokers/topics";
    pub const DELETE_TOPICS: &str = "/admin/delete_topics";
    pub const REASSIGN_PARTITIONS: &str = "/admin/reassign_partitions";
    pub const PREFERRED_ELECTION: &str = "/admin/preferred_replica_election";
    pub const CONFIG_CHANGES: &str = "/config/changes";
    pub const CLUSTER_ID: &str = "/cluster/id";
    pub const PRODUCER_IDS: &str = "/latest_producer_id_block";
    pub const ISR_CHANGES: &str = "/isr_change_notification";
    pub const LOG_DIR_EVENTS: &str = "/log_dir_event_notification";
    pub const FEATURE: &str = "/feature";
    /// The parent of Thalweg's own nodes. Its version counts the registrations of brokers that support the
    /// new group types.
    pub const THALWEG: &str = "/thalweg";
    /// The node that records which brokers can read the records of consumer groups (KIP-848) and share groups.
    pub const GROUP_SUPPORT: &str = "/thalweg/group_support";
    /// An empty marker node that exists once `__consumer_offsets` has records of consumer groups (KIP-848) or
    /// share groups.
    pub const GROUP_RECORDS: &str = "/thalweg/group_records";
    /// The record of the cluster's members, including those that are down.
    pub const MEMBERS: &str = "/thalweg/members";
    /// The balancer's [`Intent`](thalweg_balance::Intent).
    pub const BALANCER: &str = "/thalweg/balancer";

    /// The persistent nodes that every broker creates if they are missing.
    pub const PERSISTENT: [&str; 15] = [
        "/cluster",
        "/consumers",
        BROKERS,
        TOPICS,
        CONFIG_CHANGES,
        DELETE_TOPICS,
        BROKER_SEQUENCE,
        ISR_CHANGES,
        PRODUCER_IDS,
        LOG_DIR_EVENTS,
        "/config/topics",
        "/config/clients",
        "/config/users",
        "/config/brokers",
        "/config/ips",
    ];

    /// The node whose version a broker on etcd raises as it records its progress.
    pub fn progress(broker: i32) -> String {
        format!("{THALWEG}/progress/{broker}")
    }

    pub fn broker(id: i32) -> String {
        format!("{BROKERS}/{id}")
    }

    pub fn topic(name: &str) -> String {
        format!("{TOPICS}/{name}")
    }

    pub fn partitions(topic: &str) -> String {
        format!("{TOPICS}/{topic}/partitions")
    }

    pub fn partition(topic: &str, index: i32) -> String {
        format!("{TOPICS}/{topic}/partitions/{index}")
    }

    pub fn state(topic: &str, index: i32) -> String {
        format!("{TOPICS}/{topic}/partitions/{index}/state")
    }

    /// The path of the settings of `entity`, such as `topics/T`, `brokers/1` or `brokers/<default>`.
    pub fn config(entity: &str) -> String {
        format!("/config/{entity}")
    }

    pub fn topic_config(name: &str) -> String {
        config(&format!("topics/{name}"))
    }

    pub fn delete_topic(name: &str) -> String {
        format!("{DELETE_TOPICS}/{name}")
    }
}

/// Reads a node's JSON.
///
/// # Errors
/// [`ClusterError::Malformed`] with the path.
pub fn read<T: DeserializeOwned>(path: &str, data: &[u8]) -> Result<T, ClusterError> {
    serde_json::from_slice(data)
        .map_err(|error| ClusterError::Malformed { path: path.to_owned(), what: error.to_string() })
}

/// The JSON of a node.
pub fn write<T: Serialize>(node: &T) -> Vec<u8> {
    match serde_json::to_vec(node) {
        Ok(json) => json,
        Err(error) => unreachable!("maps with text keys, numbers and texts are always JSON: {error}"),
    }
}

/// The JSON in `/controller`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerNode {
    pub version: i32,
    pub brokerid: i32,
    pub timestamp: String,
}

/// The JSON in `/brokers/ids/N`, version 5.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerNode {
    pub version: i32,
    /// The host of a plaintext listener, for old clients that do not read `endpoints`.
    pub host: Option<String>,
    pub port: i32,
    #[serde(default = "unknown_port")]
    pub jmx_port: i32,
    #[serde(default)]
    pub timestamp: String,
    /// The listeners, each as `NAME://HOST:PORT`.
    #[serde(default)]
    pub endpoints: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    #[serde(default)]
    pub listener_security_protocol_map: BTreeMap<String, String>,
    /// `min_version` and `max_version` of each supported feature (KIP-584). Kafka 3.2.0 has none.
    #[serde(default)]
    pub features: BTreeMap<String, BTreeMap<String, i16>>,
    /// All of the broker's log directories are cordoned. Kafka ignores this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub thalweg_cordoned: bool,
    /// The broker has tiered storage. Kafka ignores this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub thalweg_tiered: bool,
    /// The broker compares its logs with the metadata, so a deletion need not wait for it. Kafka ignores this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub thalweg_reconciles_logs: bool,
}

fn unknown_port() -> i32 {
    -1
}

/// The listener name and the address in `LISTENER://HOST:PORT`.
pub(crate) fn parse_endpoint(uri: &str) -> Option<(&str, Endpoint)> {
    let (listener, address) = uri.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((listener, Endpoint { host: host.to_owned(), port: port.parse().ok()? }))
}

impl BrokerNode {
    /// A registration with these endpoints.
    pub fn new(endpoints: &[AdvertisedListener], rack: Option<String>, now_ms: i64) -> BrokerNode {
        let plain = endpoints.iter().find(|endpoint| endpoint.protocol == Protocol::Plaintext);
        let uri = |endpoint: &AdvertisedListener| {
            let host = if endpoint.host.contains(':') {
                format!("[{}]", endpoint.host)
            } else {
                endpoint.host.clone()
            };
            format!("{}://{host}:{}", endpoint.listener, endpoint.port)
        };
        let protocol =
            |endpoint: &AdvertisedListener| (endpoint.listener.clone(), endpoint.protocol.name().to_owned());
        let supported = |feature: FeatureLevel| {
            let range = [("min_version".to_owned(), 1), ("max_version".to_owned(), feature.supported_max)];
            (feature.name.to_owned(), range.into())
        };
        BrokerNode {
            version: 5,
            host: plain.map(|endpoint| endpoint.host.clone()),
            port: plain.map_or(-1, |endpoint| endpoint.port.into()),
            jmx_port: -1,
            timestamp: now_ms.to_string(),
            endpoints: endpoints.iter().map(uri).collect(),
            rack,
            listener_security_protocol_map: endpoints.iter().map(protocol).collect(),
            features: Features::ALL.levels().map(supported).into(),
            thalweg_cordoned: false,
            thalweg_tiered: false,
            thalweg_reconciles_logs: false,
        }
    }

    /// Whether the broker follows only Kafka 3.2's rules: it is Kafka, or a Thalweg that cannot be told from it.
    pub fn is_kafka(&self) -> bool {
        self.features.is_empty()
    }

    /// Whether the broker can read all records that this version writes for consumer groups (KIP-848) and share groups.
    pub fn reads_group_records(&self) -> bool {
        let max = |name| self.features.get(name)?.get("max_version").copied();
        Features::ALL.levels().iter().all(|feature| max(feature.name) >= Some(feature.supported_max))
    }

    /// The broker's listeners, leaving out those that cannot be parsed.
    pub fn endpoints(&self) -> Vec<AdvertisedListener> {
        if self.endpoints.is_empty() {
            let old = self.host.clone().zip(u16::try_from(self.port).ok());
            let protocol = Protocol::Plaintext;
            let old = old.map(|(host, port)| AdvertisedListener {
                listener: protocol.name().to_owned(),
                protocol,
                host,
                port,
            });
            return old.into_iter().collect();
        }
        let endpoint = |uri: &String| {
            let (listener, Endpoint { host, port }) = parse_endpoint(uri)?;
            let protocol = self.listener_security_protocol_map.get(listener);
            let protocol = Protocol::parse(protocol.map_or(listener, String::as_str))?;
            Some(AdvertisedListener { listener: listener.to_owned(), protocol, host, port })
        };
        self.endpoints.iter().filter_map(endpoint).collect()
    }
}

/// The JSON in `/brokers/topics/T`, version 3.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicNode {
    pub version: i32,
    /// None for a topic created before Kafka 2.8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,
    /// Replicas by partition, the preferred leader first.
    pub partitions: BTreeMap<String, Vec<i32>>,
    #[serde(default)]
    pub adding_replicas: BTreeMap<String, Vec<i32>>,
    #[serde(default)]
    pub removing_replicas: BTreeMap<String, Vec<i32>>,
    /// The partitions whose replicas an operator has chosen.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub thalweg_pinned: BTreeSet<i32>,
    /// The reassignments in progress that the balancer has started, each with its reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub thalweg_moves: BTreeMap<i32, Reason>,
}

impl TopicNode {
    pub fn new(id: Uuid, replicas: &[Vec<i32>]) -> TopicNode {
        let partitions =
            replicas.iter().enumerate().map(|(index, replicas)| (index.to_string(), replicas.clone()));
        TopicNode {
            version: 3,
            topic_id: Some(topic_id::format(id)),
            partitions: partitions.collect(),
            ..TopicNode::default()
        }
    }

    pub fn id(&self) -> Option<Uuid> {
        self.topic_id.as_deref().and_then(|text| topic_id::parse(text).ok())
    }
}

pub(crate) fn new_topic_id(io: &Io) -> Uuid {
    loop {
        let random = u128::from(io.random()) << 64 | u128::from(io.random());
        if let Some(id) = topic_id::from_random(random.to_be_bytes()) {
            return id;
        }
    }
}

/// The JSON in `/brokers/topics/T/partitions/P/state`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateNode {
    pub version: i32,
    /// The leader's broker id, or -1 if there is none.
    pub leader: i32,
    pub leader_epoch: i32,
    pub controller_epoch: i32,
    pub isr: Vec<i32>,
    /// 1 after an unclean election, until the leader has recovered (KIP-704).
    #[serde(default, skip_serializing_if = "is_zero")]
    pub leader_recovery_state: i8,
    /// The latest broker registration that the leader epoch accounts for. Kafka ignores it, and drops it when it writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thalweg_broker_epoch: Option<i64>,
    /// The replicas that may not have created their logs yet, and whose brokers had not restarted up to
    /// `thalweg_broker_epoch`. Leader epoch 0 implies the ISR. Kafka ignores it, and drops it when it writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub thalweg_new_replicas: Vec<i32>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks so")]
fn is_zero(value: &i8) -> bool {
    *value == 0
}

/// The JSON in `/cluster/id`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdNode {
    pub version: String,
    pub id: String,
}

/// The JSON in an entity's node under `/config`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigNode {
    pub version: i32,
    #[serde(default)]
    pub config: BTreeMap<String, String>,
}

/// The JSON in `/config/changes/config_change_N`, version 2.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigChangeNode {
    pub version: i32,
    pub entity_path: String,
}

/// The JSON in `/log_dir_event_notification/log_dir_event_N`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogDirEventNode {
    pub version: i32,
    pub broker: i32,
    /// The event type. 1 means that a log directory has failed.
    pub event: i32,
}

/// The JSON in `/admin/reassign_partitions` and `/admin/preferred_replica_election`, which tools write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanNode {
    #[serde(default)]
    pub version: i32,
    pub partitions: Vec<PlannedPartition>,
}

/// An entry of a [`PlanNode`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedPartition {
    pub topic: String,
    pub partition: i32,
    /// The target replicas of a reassignment. Empty for an election.
    #[serde(default)]
    pub replicas: Vec<i32>,
}

/// The JSON in `/latest_producer_id_block`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdsNode {
    pub version: i32,
    pub broker: i32,
    pub block_start: String,
    pub block_end: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(listener: &str, host: &str, port: u16) -> AdvertisedListener {
        let (listener, host) = (listener.to_owned(), host.to_owned());
        AdvertisedListener { listener, protocol: Protocol::Plaintext, host, port }
    }

    /// The test data was written by Kafka 3.2.0.
    #[test]
    fn nodes_are_read_and_written_in_kafkas_format() {
        let text = r#"{"features":{},"listener_security_protocol_map":{"PLAINTEXT":"PLAINTEXT"},"endpoints":["PLAINTEXT://127.0.0.1:9226"],"jmx_port":-1,"port":9226,"host":"127.0.0.1","version":5,"timestamp":"1766260000000"}"#;
        let broker: BrokerNode = read("/b", text.as_bytes()).unwrap();
        let endpoint = plain("PLAINTEXT", "127.0.0.1", 9226);
        assert_eq!(broker.endpoints(), std::slice::from_ref(&endpoint));
        let ours = BrokerNode::new(&[endpoint], None, 1_766_260_000_000);
        assert!(ours.reads_group_records() && !broker.reads_group_records());
        let features = r#"{"group.version":{"max_version":1,"min_version":1},"share.version":{"max_version":2,"min_version":1}}"#;
        assert!(String::from_utf8(write(&ours)).unwrap().ends_with(&format!("\"features\":{features}}}")));
        assert_eq!(BrokerNode { features: BTreeMap::new(), ..ours }, broker);

        let text = r#"{"removing_replicas":{},"partitions":{"0":[1,2],"1":[2,1]},"topic_id":"a4Ge7KMDR5CQgJP3Lxs6Rw","adding_replicas":{},"version":3}"#;
        let topic: TopicNode = read("/t", text.as_bytes()).unwrap();
        assert_eq!(TopicNode::new(topic.id().unwrap(), &[vec![1, 2], vec![2, 1]]), topic);
        let old: TopicNode = read("/t", br#"{"version":1,"partitions":{"0":[1]}}"#).unwrap();
        assert_eq!(old.id(), None);

        let text = r#"{"controller_epoch":1,"leader":1,"version":1,"leader_epoch":0,"isr":[1,2]}"#;
        let state: StateNode = read("/s", text.as_bytes()).unwrap();
        assert_eq!((state.leader, &state.isr[..], state.leader_recovery_state), (1, &[1, 2][..], 0));
        assert!(!String::from_utf8(write(&state)).unwrap().contains("recovery"));
        assert!(read::<StateNode>("/s", b"7").unwrap_err().to_string().contains("/s"));
    }

    #[test]
    fn an_address_with_colons_is_in_brackets() {
        let endpoint = plain("A", "::1", 9);
        let node = BrokerNode::new(std::slice::from_ref(&endpoint), Some("r".into()), 0);
        assert_eq!((&node.endpoints[0], node.endpoints()), (&"A://[::1]:9".to_owned(), vec![endpoint]));
    }

    /// Without a plaintext listener, Kafka 3.2.0 does not set `host` and `port` either.
    #[test]
    fn the_legacy_host_and_port_name_only_a_plaintext_listener() {
        let secured = AdvertisedListener { protocol: Protocol::SaslSsl, ..plain("B", "b", 2) };
        let node = BrokerNode::new(std::slice::from_ref(&secured), None, 0);
        assert_eq!((node.host.as_deref(), node.port, node.endpoints()), (None, -1, vec![secured.clone()]));
        let node = BrokerNode::new(&[secured, plain("A", "a", 1)], None, 0);
        assert_eq!((node.host.as_deref(), node.port), (Some("a"), 1));
    }
}
