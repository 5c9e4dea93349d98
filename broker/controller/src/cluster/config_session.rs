//! A separate ZooKeeper session for `kafka-configs.sh --zookeeper`, which reads and alters settings without a
//! running broker.
//!
//! Invariant: reading creates no node. Writing creates only what a broker would create, with the same ACLs.

use thalweg_config::ClusterConfig;
use thalweg_engine_core::reactor::Io;
use thalweg_node_store::{Event, Session, StoreError};

use super::configs::{self, Settings};
use super::joining::close;
use crate::address::{StoreAddress, has_identity};
use crate::error::ClusterError;
use crate::node::path;

/// Why a [`ConfigSession`] failed, worded for the user of a command-line tool.
#[derive(Debug, thiserror::Error)]
pub enum ConfigSessionError {
    #[error(
        "SASL authentication with ZooKeeper failed for {0}. Check the Client section of the JAAS file in KAFKA_OPTS"
    )]
    Refused(String),
    #[error(
        "ZooKeeper denied access (NoAuth). Authenticate with the brokers' identity: set \
         KAFKA_OPTS=-Djava.security.auth.login.config=FILE with their Client section, or name their certificate in \
         --zk-tls-config-file"
    )]
    Denied,
    #[error(
        "ZooKeeper has not authenticated this client, so new nodes cannot be protected (InvalidACL). ZooKeeper's \
         configuration needs an authProvider for SASL or X.509"
    )]
    Unauthenticated,
    #[error("{0}")]
    Other(String),
}

impl From<ClusterError> for ConfigSessionError {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Store(StoreError::NoAuth) => Self::Denied,
            ClusterError::Store(StoreError::InvalidAcl) => Self::Unauthenticated,
            other => Self::Other(other.to_string()),
        }
    }
}

impl From<StoreError> for ConfigSessionError {
    fn from(error: StoreError) -> Self {
        ClusterError::from(error).into()
    }
}

/// A tool's ZooKeeper session for reading and altering settings. Calls wait for as long as ZooKeeper is
/// unreachable, so the caller must set a timeout.
pub struct ConfigSession {
    io: Io,
    uses_sasl: bool,
    zk: Session,
}

impl ConfigSession {
    /// Begins to connect, with the TLS settings of `config` and the login in `KAFKA_OPTS`. As with Kafka's tool, new nodes get
    /// the ACLs of `zookeeper.set.acl=true` if there is a login or a client certificate.
    ///
    /// # Errors
    /// If the JAAS file or a key store cannot be read.
    pub fn start(
        io: &Io,
        address: &StoreAddress,
        config: &ClusterConfig,
    ) -> Result<Self, ConfigSessionError> {
        let login = address.sasl_login()?;
        let uses_sasl = login.is_some();
        let config = ClusterConfig { sets_acls: has_identity(config, login.as_ref()), ..config.clone() };
        let zk = address.start(io, &config, login, None)?;
        Ok(ConfigSession { io: io.clone(), uses_sasl, zk })
    }

    /// Like [`start`](Self::start), but new nodes get the ACLs that a broker with `config` would give them.
    ///
    /// # Errors
    /// Also if `zookeeper.set.acl` is set and there is no login.
    pub fn start_as_broker(
        io: &Io,
        address: &StoreAddress,
        config: &ClusterConfig,
    ) -> Result<Self, ConfigSessionError> {
        let login = address.sasl_login()?;
        Ok(ConfigSession {
            io: io.clone(),
            uses_sasl: login.is_some(),
            zk: address.start(io, config, login, None)?,
        })
    }

    /// Like [`start`](Self::start), but only for reads. On etcd it takes no lease, and writes no session key.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn start_read_only(
        io: &Io,
        address: &StoreAddress,
        config: &ClusterConfig,
    ) -> Result<Self, ConfigSessionError> {
        let login = address.sasl_login()?;
        Ok(ConfigSession {
            io: io.clone(),
            uses_sasl: login.is_some(),
            zk: address.start_read_only(io, config, login)?,
        })
    }

    /// Waits for the session, and for its server to catch up with the others.
    ///
    /// # Errors
    /// If the login is rejected.
    pub async fn connected(&self) -> Result<(), ConfigSessionError> {
        loop {
            match self.zk.next_event().await {
                Event::Connected { .. } => return Ok(self.zk.with_retries(|zk| zk.sync()).await?),
                Event::Refused(why) if self.uses_sasl => return Err(ConfigSessionError::Refused(why)),
                Event::Refused(why) => return Err(ConfigSessionError::Other(why)),
                _ => {}
            }
        }
    }

    pub(crate) fn client(&self) -> &Session {
        &self.zk
    }

    /// The store's product name, for messages.
    pub fn store_name(&self) -> &'static str {
        self.zk.kind().name
    }

    /// Why the last connection failed, if one has.
    pub fn last_failure(&self) -> Option<String> {
        self.zk.last_failure()
    }

    /// Whether the chroot exists. True if no chroot is configured.
    ///
    /// # Errors
    /// If ZooKeeper refuses the request.
    pub async fn has_root(&self) -> Result<bool, ConfigSessionError> {
        Ok(self.zk.with_retries(|zk| zk.exists("/", false)).await?.is_some())
    }

    /// The ids of the registered brokers.
    ///
    /// # Errors
    /// If ZooKeeper refuses the request.
    pub async fn running_brokers(&self) -> Result<Vec<i32>, ConfigSessionError> {
        let names = match self.zk.with_retries(|zk| zk.children(path::BROKERS, false)).await {
            Err(StoreError::NoNode) => Vec::new(),
            names => names?,
        };
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// The node names of all entities of a kind, such as `users`.
    ///
    /// # Errors
    /// If ZooKeeper refuses the request.
    pub async fn entities(&self, kind: &str) -> Result<Vec<String>, ConfigSessionError> {
        Ok(configs::entities(&self.zk, kind).await?)
    }

    /// The settings of an entity, such as `users/NAME`.
    ///
    /// # Errors
    /// If ZooKeeper refuses the request, or the node is not in Kafka's format.
    pub async fn settings(&self, entity: &str) -> Result<Settings, ConfigSessionError> {
        Ok(configs::read(&self.zk, entity).await?)
    }

    /// Sets and removes single keys of an entity, and notifies the brokers in the same transaction.
    ///
    /// # Errors
    /// As [`settings`](Self::settings). A node that cannot be parsed is left as it is.
    pub async fn edit(
        &self,
        entity: &str,
        edits: &[(String, Option<String>)],
    ) -> Result<(), ConfigSessionError> {
        self.zk.ensure_chroot().await?;
        if self.zk.with_retries(|zk| zk.exists(path::CONFIG_CHANGES, false)).await?.is_none() {
            self.zk.ensure(&[path::CONFIG_CHANGES]).await?;
        }
        Ok(configs::edit(&self.zk, entity, edits).await?)
    }

    /// Ends the session.
    pub async fn close(&self) {
        close(&self.io, &self.zk).await;
    }
}
