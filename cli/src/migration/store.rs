//! The reader and the writer of ZooKeeper and etcd. Each call has a session of its own, and a time limit.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use thalweg_config::{BrokerConfig, ClusterConfig};
use thalweg_controller::tools::{
    ConfigSession, ConfigSessionError, Custody, Export, Import, StoreAddress, Transfer,
};
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::reactor::Io;
use thalweg_lifecycle::identity;

use super::{about, verification};
use crate::bounds::{EXPORT_MS_MAX, ZOOKEEPER_MS_MAX};
use crate::failure::Failure;
use crate::finding::Finding;

pub(super) struct Store {
    pub address: StoreAddress,
    pub config: ClusterConfig,
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.address.kind().name, self.address)
    }
}

impl Store {
    /// The settings that would keep anonymous clients out, unless they are set.
    pub(super) fn missing_protection(&self) -> Option<&'static str> {
        match &self.address {
            StoreAddress::ZooKeeper(_) => {
                (!self.config.sets_acls).then_some("zookeeper.set.acl=true, with a login")
            }
            StoreAddress::Etcd(etcd) => {
                let has_certificate = etcd.tls.as_ref().is_some_and(|tls| tls.keystore.is_some());
                (etcd.login.is_none() && !has_certificate).then_some("etcd.username and etcd.password")
            }
        }
    }

    /// Whether all its servers are on loopback addresses.
    pub(super) fn is_local(&self) -> bool {
        match &self.address {
            StoreAddress::ZooKeeper(connect) => connect.is_local(),
            StoreAddress::Etcd(etcd) => etcd.endpoints.iter().all(|(host, _)| {
                host.eq_ignore_ascii_case("localhost")
                    || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
            }),
        }
    }

    /// Refuses a store that is older than the log directories of `broker`, if those are on this machine.
    pub(super) fn export(&self, broker: &BrokerConfig) -> Result<Export, Failure> {
        let own = identity::read(broker, &broker.log_dirs).ok();
        let export = self.call(async |session| session.export(own.as_ref()).await)?;
        export.ok_or_else(|| {
            about(self, "it holds no cluster (/cluster/id is missing). Check the chroot path or prefix")
        })
    }

    /// Whether no other broker has a replica. Also works on a retired store.
    pub(super) fn has_only(&self, broker: i32) -> Result<bool, Failure> {
        let topics = self.call(ConfigSession::contents)?.topics;
        Ok(topics.iter().flat_map(|topic| &topic.partitions).all(|partition| partition.replicas == [broker]))
    }

    /// The content and the version of `/cluster/id`.
    pub(super) fn custody(&self) -> Result<Option<(Custody, i32)>, Failure> {
        self.call(ConfigSession::custody)
    }

    pub(super) fn set_custody(&self, custody: &Custody, version: i32) -> Result<i32, Failure> {
        self.call(async |session| session.set_custody(custody, Some(version)).await)
    }

    /// Whether this cluster may move here, and the version of `/cluster/id` for which that holds.
    pub(super) fn vacancy(&self, cluster_id: &str) -> Result<(Finding, Option<i32>), Failure> {
        let in_use = |what: String| {
            Finding::Fault(format!(
                "{self} is in use: it holds {what}. Choose another chroot path or etcd.prefix"
            ))
        };
        let (custody, version) = self.custody()?.unzip();
        let finding = match custody {
            Some(Custody::Staged(old) | Custody::Retired(old)) if old.cluster_id == cluster_id => {
                Finding::Good(
                    "the target has an unused copy of this cluster, which will be replaced".to_owned(),
                )
            }
            Some(other) => in_use(format!("cluster {}", other.cluster_id())),
            None => verification::summary(&self.call(ConfigSession::contents)?)
                .map_or(Finding::Good("the target is empty".to_owned()), in_use),
        };
        Ok((finding, version))
    }

    /// Bars brokers from the store, writes the nodes, and reads them back.
    pub(super) fn stage(
        &self,
        import: &Import,
        transfer: &Transfer,
        version: Option<i32>,
    ) -> Result<Export, Failure> {
        self.call(async |session| {
            let version = session.set_custody(&Custody::Staged(transfer.clone()), version).await?;
            session.import(import, version).await?;
            session.contents().await
        })
    }

    fn call<T>(
        &self,
        call: impl AsyncFnOnce(&ConfigSession) -> Result<T, ConfigSessionError>,
    ) -> Result<T, Failure> {
        let io = Io::new(DriverChoice::Epoll.open().map_err(|error| about(self, error))?);
        let outcome = io.block_on(async {
            let session = ConfigSession::start_as_broker(&io, &self.address, &self.config)?;
            let late = |_| {
                let cause = session.last_failure();
                ConfigSessionError::Other(format!("timed out: {}", cause.as_deref().unwrap_or("no response")))
            };
            let timeout = self.address.connection_timeout(&self.config);
            let timeout = timeout.unwrap_or(Duration::from_millis(ZOOKEEPER_MS_MAX));
            io.timeout(timeout, session.connected()).await.map_err(late)??;
            let outcome =
                io.timeout(Duration::from_millis(EXPORT_MS_MAX), call(&session)).await.map_err(late)?;
            session.close().await;
            outcome
        });
        io.shutdown();
        outcome.map_err(|error| about(self, error))?.map_err(|error| about(self, error))
    }
}
