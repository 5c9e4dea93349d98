//! Where a cluster's metadata is, and how a session with that store begins.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use thalweg_config::{ClusterConfig, ConnectString, EtcdConfig};
use thalweg_engine_core::reactor::Io;
use thalweg_etcd::Etcd;
use thalweg_node_store::{Credentials, Session, StoreKind};
use thalweg_security::client::{TlsOptions, zookeeper_login};
use thalweg_security::digest_md5::Login;
use thalweg_zookeeper::{Options, ZooKeeper};

use crate::access;
use crate::error::{ClusterError, StoreSettings};

/// The store of a cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreAddress {
    ZooKeeper(ConnectString),
    Etcd(Box<EtcdConfig>),
}

/// The settings that name the store, with their values.
impl fmt::Display for StoreAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ZooKeeper(ConnectString { servers, chroot }) => {
                let servers: Vec<_> = servers.iter().map(|(host, port)| format!("{host}:{port}")).collect();
                write!(f, "zookeeper.connect={}{chroot}", servers.join(","))
            }
            Self::Etcd(etcd) => etcd.fmt(f),
        }
    }
}

impl StoreAddress {
    pub fn kind(&self) -> &'static StoreKind {
        match self {
            Self::ZooKeeper(_) => &ZooKeeper::KIND,
            Self::Etcd(_) => &Etcd::KIND,
        }
    }

    /// How long a start waits for the store. None waits indefinitely.
    pub fn connection_timeout(&self, config: &ClusterConfig) -> Option<Duration> {
        match self {
            Self::ZooKeeper(_) => config.connection_timeout,
            Self::Etcd(etcd) => etcd.connection_timeout,
        }
    }

    pub(crate) fn settings(&self) -> StoreSettings {
        StoreSettings { name: self.kind().name, address: self.to_string() }
    }

    /// The SASL login in `KAFKA_OPTS`, if this store uses it.
    pub(crate) fn sasl_login(&self) -> Result<Option<Login>, ClusterError> {
        match self {
            Self::ZooKeeper(_) => zookeeper_login().map_err(ClusterError::Login),
            Self::Etcd(_) => Ok(None),
        }
    }

    /// Begins to connect, for a caller that neither writes nor watches. In etcd, a session would itself be a write.
    pub(crate) fn start_read_only(
        &self,
        io: &Io,
        config: &ClusterConfig,
        login: Option<Login>,
    ) -> Result<Session, ClusterError> {
        match self {
            Self::ZooKeeper(_) => self.start(io, config, login, None),
            Self::Etcd(etcd) => Etcd::start_read_only(io, etcd).map_err(ClusterError::EtcdTls),
        }
    }

    /// Begins to connect. `resume` is an existing session.
    pub(crate) fn start(
        &self,
        io: &Io,
        config: &ClusterConfig,
        login: Option<Login>,
        resume: Option<Credentials>,
    ) -> Result<Session, ClusterError> {
        let servers = match self {
            Self::ZooKeeper(servers) => servers.clone(),
            Self::Etcd(etcd) => return Etcd::start(io, etcd, resume).map_err(ClusterError::EtcdTls),
        };
        if config.sets_acls && !has_identity(config, login.as_ref()) {
            return Err(ClusterError::Unknown);
        }
        let options = Options {
            servers,
            session_timeout: config.session_timeout,
            tls: config.zookeeper_tls.as_ref().map(TlsOptions::config).transpose()?.map(Arc::new),
            login,
            access: if config.sets_acls { access::protected } else { access::open },
            in_flight_max: config.in_flight_max,
            resume,
        };
        Ok(ZooKeeper::start(io, options))
    }
}

/// Whether ZooKeeper can authenticate this client, by SASL or by certificate.
pub(crate) fn has_identity(config: &ClusterConfig, login: Option<&Login>) -> bool {
    login.is_some() || config.zookeeper_tls.as_ref().is_some_and(|tls| tls.keystore.is_some())
}
