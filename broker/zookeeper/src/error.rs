//! The errors of joining a cluster, and of reading and writing its nodes.

use thalweg_lifecycle::FatalError;
use thalweg_security::client::SettingError;

use crate::client::ZkError;

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error(
        "timed out waiting for a connection to ZooKeeper: no server of zookeeper.connect={servers} has responded in \
         {waited_ms} ms (zookeeper.connection.timeout.ms). Start ZooKeeper, or correct the addresses"
    )]
    Unreachable { servers: String, waited_ms: u128 },
    #[error(
        "the broker is trying to join the wrong cluster: log.dirs belong to cluster {stored}, and the ZooKeeper of \
         zookeeper.connect holds cluster {found}. Check zookeeper.connect and its chroot path; a new broker needs empty log.dirs"
    )]
    OtherCluster { stored: String, found: String },
    #[error(
        "log.dirs belong to cluster {stored}, and the ZooKeeper of zookeeper.connect holds no cluster (/cluster/id is missing). \
         Check zookeeper.connect and its chroot path. If ZooKeeper has lost its data, restore that; cluster.mode=standalone serves this \
         broker's replicas without it, and a new cluster needs empty log.dirs"
    )]
    NoCluster { stored: String },
    #[error(
        "Cluster ID mismatch: {variable} is {configured}, but the ZooKeeper of zookeeper.connect holds cluster {found}. Check \
         zookeeper.connect and its chroot path. To join that cluster, set {variable}={found} or remove {variable}"
    )]
    UnwantedCluster { variable: &'static str, configured: String, found: String },
    #[error(
        "broker.id={id} is already registered by a running broker at {at}. Stop that broker, or give this one another broker.id \
         and empty log.dirs. To inspect a copy of a broker's directory, start it with cluster.mode=standalone"
    )]
    IdTaken { id: i32, at: String },
    #[error(
        "the advertised address {address} is already registered by broker {by}. Give each broker an address of its own in \
         advertised.listeners"
    )]
    AddressTaken { address: String, by: i32 },
    #[error("the ZooKeeper node {path} is not in Kafka's format: {what}")]
    Malformed { path: String, what: String },
    #[error(
        "the ACLs in the ZooKeeper node {} cannot be read: {why}. Repair or delete that node",
        path.escape_debug()
    )]
    UnreadableAcls { path: String, why: String },
    /// The JAAS file that KAFKA_OPTS names cannot be used.
    #[error("cannot load the ZooKeeper login: {0}")]
    Login(String),
    #[error("ZooKeeper refuses this broker's login: {0}")]
    Refused(String),
    #[error(
        "zookeeper.set.acl=true requires authentication to ZooKeeper, and this broker has neither a SASL login nor a client \
         certificate. Set KAFKA_OPTS=-Djava.security.auth.login.config=FILE with a Client section in that file, or \
         zookeeper.ssl.client.enable=true with zookeeper.ssl.keystore.location"
    )]
    Unknown,
    #[error("invalid TLS settings for ZooKeeper (zookeeper.ssl.*): {0}")]
    Tls(#[from] SettingError),
    #[error("a ZooKeeper request failed: {0}")]
    ZooKeeper(#[from] ZkError),
}

impl ClusterError {
    /// The event code of the log line that reports this error, if it has one.
    pub fn event(&self) -> Option<&'static str> {
        match self {
            Self::OtherCluster { .. } | Self::UnwantedCluster { .. } => Some("cluster_id_mismatch"),
            Self::NoCluster { .. } => Some("cluster_id_missing"),
            _ => None,
        }
    }
}

impl From<ClusterError> for FatalError {
    fn from(error: ClusterError) -> FatalError {
        FatalError::new(&error).with_event(error.event())
    }
}
