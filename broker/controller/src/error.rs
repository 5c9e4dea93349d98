//! The errors of joining a cluster, and of reading and writing its nodes.

use std::path::PathBuf;

use thalweg_lifecycle::FatalError;
use thalweg_node_store::StoreError;
use thalweg_security::client::SettingError;

/// A store's name, and the settings that locate it.
#[derive(Debug, thiserror::Error)]
#[error("the {name} of {address}")]
pub struct StoreSettings {
    pub(crate) name: &'static str,
    pub(crate) address: String,
}

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error(
        "timed out waiting for a connection to {0}: no server of {1} has accepted a session in {waited_ms} ms \
         ({2}.connection.timeout.ms). Start {0}, or correct the addresses. Last failure: {cause}",
        store.name, store.address, store.name.to_lowercase()
    )]
    Unreachable { store: StoreSettings, waited_ms: u128, cause: String },
    #[error(
        "the broker is trying to join the wrong cluster: log.dirs belong to cluster {stored}, and {store} holds cluster \
         {found}. Check these servers and the chroot or prefix; a new broker needs empty log.dirs"
    )]
    OtherCluster { store: StoreSettings, stored: String, found: String },
    #[error(
        "log.dirs belong to cluster {stored}, and {store} holds no cluster (/cluster/id is missing). Check these servers and \
         the chroot or prefix. If {} has lost its data, restore that. cluster.mode=standalone leaves the cluster with this \
         broker's replicas, but without topic settings and ACLs. A new cluster needs empty log.dirs", store.name
    )]
    NoCluster { store: StoreSettings, stored: String },
    #[error(
        "Cluster ID mismatch: {variable} is {configured}, but {store} holds cluster {found}. Check these servers and the \
         chroot or prefix. To join that cluster, set {variable}={found} or remove {variable}"
    )]
    UnwantedCluster { store: StoreSettings, variable: &'static str, configured: String, found: String },
    #[error(
        "broker.id={id} is already registered by a running broker at {at}. If that one has crashed, its registration expires \
         by itself. Otherwise stop it, or give this one another broker.id and empty log.dirs. To inspect a copy of a broker's directory, start it with cluster.mode=standalone"
    )]
    IdTaken { id: i32, at: String },
    #[error(
        "another process has registered with broker.id={id} while this one had no session, so the logs here may be outdated. Give \
         each broker an id of its own, and start this one again"
    )]
    IdUsed { id: i32 },
    #[error(
        "{} cannot be read: {why}. Make it readable, or delete it. Without it, the directory counts as an older one", path.display()
    )]
    UnusableStamp { path: PathBuf, why: String },
    #[error(
        "the advertised address {address} is already registered by broker {by}. Give each broker an address of its own in \
         advertised.listeners"
    )]
    AddressTaken { address: String, by: i32 },
    #[error(
        "this broker advertises a loopback address to other brokers, but broker {other} is on another machine ({}) and cannot reach \
         that. Set listeners to an address of this machine, such as listeners=PLAINTEXT://:9092", host.escape_debug()
    )]
    Loopback { other: i32, host: String },
    #[error(
        "`thalweg migrate --execute` has not finished writing to the metadata store. Run it again with the same files"
    )]
    Staged,
    #[error(
        "the metadata store is retired: `thalweg migrate` has moved the cluster to {}. Use the settings of the file that it got \
         as --to", to.escape_debug()
    )]
    Retired { to: String },
    #[error("the metadata node {path} is not in Kafka's format: {what}")]
    Malformed { path: String, what: String },
    #[error(
        "the ACLs in the metadata node {} cannot be read: {why}. Repair or delete that node",
        path.escape_debug()
    )]
    UnreadableAcls { path: String, why: String },
    #[error(
        "the metadata store was restored from a snapshot, and its repair needs all logs of this broker, but {0}"
    )]
    RestoredWithoutAllLogs(String),
    #[error("{0}")]
    UnusableProgress(String),
    /// The JAAS file that KAFKA_OPTS names cannot be used.
    #[error("cannot load the ZooKeeper login: {0}")]
    Login(String),
    #[error("{store_name} refuses this broker's login: {why}")]
    Refused { store_name: &'static str, why: String },
    #[error(
        "zookeeper.set.acl=true requires authentication to ZooKeeper, and this broker has neither a SASL login nor a client \
         certificate. Set KAFKA_OPTS=-Djava.security.auth.login.config=FILE with a Client section in that file, or \
         zookeeper.ssl.client.enable=true with zookeeper.ssl.keystore.location"
    )]
    Unknown,
    #[error(
        "the cluster has ACLs, but authorizer.class.name is not set, so every client of this broker could do everything. Add the line \
         authorizer.class.name=kafka.security.authorizer.AclAuthorizer, and super.users as on the other brokers. To serve clients \
         without the ACLs, add the line authorizer.class.name="
    )]
    NoAuthorizer,
    #[error("invalid TLS settings for ZooKeeper (zookeeper.ssl.*): {0}")]
    Tls(#[from] SettingError),
    #[error("invalid TLS settings for etcd (etcd.ssl.*): {0}")]
    EtcdTls(SettingError),
    #[error("a request to the metadata store failed: {0}")]
    Store(#[from] StoreError),
}

impl ClusterError {
    /// The event code of the log line that reports this error, if it has one.
    pub fn event(&self) -> Option<&'static str> {
        match self {
            Self::OtherCluster { .. } | Self::UnwantedCluster { .. } => Some("cluster_id_mismatch"),
            Self::NoCluster { .. } => Some("cluster_id_missing"),
            Self::IdUsed { .. } => Some("broker_id_used"),
            Self::NoAuthorizer => Some("secured_data_refused"),
            Self::Staged => Some("migration_unfinished"),
            Self::Retired { .. } => Some("metadata_migrated"),
            _ => None,
        }
    }
}

impl From<ClusterError> for FatalError {
    fn from(error: ClusterError) -> FatalError {
        FatalError::new(&error).with_event(error.event())
    }
}
