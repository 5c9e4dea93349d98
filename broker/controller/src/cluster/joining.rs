//! What a broker checks before it joins a cluster: that ZooKeeper holds its own cluster, and that no live broker has its id or
//! one of its addresses.
//!
//! Invariant: the checks only read, in ZooKeeper and in the log directories.

use std::io::ErrorKind;
use std::net::{ToSocketAddrs, UdpSocket};
use std::sync::Arc;

use thalweg_config::ClusterConfig;
use thalweg_engine_core::reactor::Io;
use thalweg_net::Connector;
use thalweg_node_store::{Credentials, Event, Op, Session, StoreError};
use thalweg_security::digest_md5::Login;

use super::acls::all_acls;
use super::configs::{self, Settings};
use super::session_store::SessionStore;
use crate::address::StoreAddress;
use crate::bounds::{REGISTRATION_BACKOFF, STALE_REGISTRATION_MARGIN, ZOOKEEPER_CLOSE_MAX};
use crate::custody::Custody;
use crate::error::ClusterError;
use crate::node::{self, BrokerNode, ClusterIdNode, path};

/// The identity and credentials with which a broker joins its cluster.
pub struct JoinOptions {
    pub address: StoreAddress,
    /// The configured broker id, or None to generate one.
    pub broker_id: Option<i32>,
    /// Generated broker ids are above this value (`reserved.broker.max.id`).
    pub reserved_broker_id_max: i32,
    /// The cluster id in `meta.properties`, if there is one.
    pub cluster_id: Option<String>,
    /// The cluster id to use if the cluster has none yet.
    pub proposed_cluster_id: String,
    /// The environment variable that requires the proposed cluster id, if there is one.
    pub cluster_id_variable: Option<&'static str>,
    /// The SASL login to ZooKeeper, if there is one.
    pub login: Option<Login>,
    /// Opens the controller's connections to the brokers.
    pub connector: Arc<Connector>,
    pub store: SessionStore,
}

impl JoinOptions {
    /// Checks, in a separate session, that this broker may join with these advertised addresses (host and port). `is_on_loopback`: it
    /// advertises a loopback address to other brokers.
    ///
    /// # Errors
    /// [`ClusterError`]. If ZooKeeper is unreachable, the call fails only after `zookeeper.connection.timeout.ms`.
    pub async fn check(
        &self,
        io: &Io,
        config: &ClusterConfig,
        addresses: &[(String, u16)],
        is_on_loopback: bool,
    ) -> Result<(), ClusterError> {
        let left_behind = self.store.load().await.map(|credentials| credentials.id);
        let zk = self.connect_read_only(io, config).await?;
        let mut checked =
            await_no_conflict(io, &zk, self.broker_id, |owner| Some(owner) == left_behind, addresses).await;
        if checked.is_ok() && is_on_loopback {
            checked = check_all_are_here(&zk, self.broker_id).await;
        }
        close(io, &zk).await;
        checked
    }

    /// This broker's own dynamic settings, read in a separate session.
    ///
    /// # Errors
    /// As [`check`](Self::check).
    pub async fn stored_settings(&self, io: &Io, config: &ClusterConfig) -> Result<Settings, ClusterError> {
        let Some(id) = self.broker_id else { return Ok(Settings::new()) };
        let zk = self.connect_read_only(io, config).await?;
        let path = path::config(&format!("brokers/{id}"));
        let found = zk.with_retries(|zk| zk.get(&path, false)).await;
        close(io, &zk).await;
        configs::parse(&path, &found?.unwrap_or_default().0)
    }

    /// Whether the cluster has any ACL, read in a separate session.
    ///
    /// # Errors
    /// As [`check`](Self::check), or if an ACL cannot be read.
    pub async fn has_acls(&self, io: &Io, config: &ClusterConfig) -> Result<bool, ClusterError> {
        let zk = self.connect_read_only(io, config).await?;
        let found = all_acls(&zk).await;
        close(io, &zk).await;
        Ok(!found?.is_empty())
    }

    /// Opens a new session with the cluster's ZooKeeper. `left_behind` is a previous process's session, which
    /// is closed first.
    pub(super) async fn connect(
        &self,
        io: &Io,
        config: &ClusterConfig,
        left_behind: Option<Credentials>,
    ) -> Result<(Session, Credentials), ClusterError> {
        let start = |resume| self.address.start(io, config, self.login.clone(), resume);
        self.connect_with(io, config, left_behind, &start).await
    }

    async fn connect_read_only(&self, io: &Io, config: &ClusterConfig) -> Result<Session, ClusterError> {
        let start = |_| self.address.start_read_only(io, config, self.login.clone());
        Ok(self.connect_with(io, config, None, &start).await?.0)
    }

    async fn connect_with(
        &self,
        io: &Io,
        config: &ClusterConfig,
        left_behind: Option<Credentials>,
        start: &dyn Fn(Option<Credentials>) -> Result<Session, ClusterError>,
    ) -> Result<(Session, Credentials), ClusterError> {
        let mut zk = start(left_behind.clone())?;
        let connected = new_session(&mut zk, left_behind, || start(None));
        let credentials = match self.address.connection_timeout(config) {
            None => connected.await?,
            Some(limit) => {
                let connected = io.timeout(limit, connected).await;
                connected.map_err(|_elapsed| ClusterError::Unreachable {
                    store: self.address.settings(),
                    waited_ms: limit.as_millis(),
                    cause: zk.last_failure().unwrap_or_else(|| "no response".to_owned()),
                })??
            }
        };
        if let Some(stored) = &self.cluster_id {
            zk.with_retries(|zk| zk.sync()).await?;
            let found = zk.with_retries(|zk| zk.get(path::CLUSTER_ID, false)).await?;
            if let Err(error) =
                check_cluster_id(&self.address, stored, found.as_ref().map(|(data, _)| &data[..]))
            {
                close(io, &zk).await;
                return Err(error);
            }
        }
        Ok((zk, credentials))
    }

    /// Reads the cluster id, or writes it if this is the first broker. Later sessions of `zk` are used only
    /// with a ZooKeeper that has this id.
    pub(super) async fn read_or_create_cluster_id(&self, zk: &Session) -> Result<String, ClusterError> {
        let id = match &self.cluster_id {
            Some(stored) => stored.clone(),
            None => {
                zk.ensure_chroot().await?;
                zk.ensure(&["/cluster"]).await?;
                propose_cluster_id(zk, &self.proposed_cluster_id).await?
            }
        };
        if let Some(variable) = self.cluster_id_variable.filter(|_| id != self.proposed_cluster_id) {
            let configured = self.proposed_cluster_id.clone();
            return Err(ClusterError::UnwantedCluster {
                store: self.address.settings(),
                variable,
                configured,
                found: id,
            });
        }
        let (address, expected) = (self.address.clone(), id.clone());
        zk.require(path::CLUSTER_ID, move |found| {
            check_cluster_id(&address, &expected, found).map_err(|why| why.to_string())
        });
        Ok(id)
    }
}

/// Closes a session that owns no nodes. If that fails, the session just expires.
pub(super) async fn close(io: &Io, zk: &Session) {
    let _closed = io.timeout(ZOOKEEPER_CLOSE_MAX, zk.close()).await;
}

/// Creates a session. A session that a killed broker left behind is closed first, so that its registration is gone at once.
async fn new_session(
    zk: &mut Session,
    left_behind: Option<Credentials>,
    start: impl Fn() -> Result<Session, ClusterError>,
) -> Result<Credentials, ClusterError> {
    let store_name = zk.kind().name;
    loop {
        match zk.next_event().await {
            Event::Connected { credentials, is_new: true } => return Ok(credentials),
            // Fail at once: retrying does not fix rejected credentials.
            Event::Refused(why) => return Err(ClusterError::Refused { store_name, why }),
            Event::Connected { credentials, is_new: false } if left_behind.as_ref() == Some(&credentials) => {
                // Without a response, the client reconnects or learns that the session has expired.
                if zk.close().await.is_err() {
                    continue;
                }
                tracing::info!("Closed the {store_name} {credentials:?} of this broker's previous run");
                *zk = start()?;
            }
            _ => {}
        }
    }
}

/// Compares the stored cluster id with `found`, the data of `/cluster/id` if that node exists.
fn check_cluster_id(address: &StoreAddress, stored: &str, found: Option<&[u8]>) -> Result<(), ClusterError> {
    let (store, stored) = (address.settings(), stored.to_owned());
    let Some(found) = found else { return Err(ClusterError::NoCluster { store, stored }) };
    let found = Custody::decode(found)?.usable_id()?;
    if found == stored { Ok(()) } else { Err(ClusterError::OtherCluster { store, stored, found }) }
}

async fn propose_cluster_id(zk: &Session, proposed: &str) -> Result<String, ClusterError> {
    let data = node::write(&ClusterIdNode { version: "1".to_owned(), id: proposed.to_owned() });
    loop {
        if let Some((data, _)) = zk.with_retries(|zk| zk.get(path::CLUSTER_ID, false)).await? {
            return Custody::decode(&data)?.usable_id();
        }
        match zk.with_retries(|zk| zk.create(Op::create(path::CLUSTER_ID, data.clone()))).await {
            Ok(_) | Err(StoreError::NodeExists) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Waits until no other broker is registered with this id or one of these addresses. A crashed broker stays
/// registered until its session expires, so only a registration that lasts longer is an error. `is_own`
/// returns whether a session is this broker's.
pub(super) async fn await_no_conflict(
    io: &Io,
    zk: &Session,
    id: Option<i32>,
    is_own: impl Fn(i64) -> bool,
    addresses: &[(String, u16)],
) -> Result<(), ClusterError> {
    let limit = 2 * zk.session_timeout() + STALE_REGISTRATION_MARGIN;
    // Count attempts instead of elapsed time, because no session expires while ZooKeeper is down.
    let mut attempts = 0;
    while let Some(conflict) = find_conflict(zk, id, &is_own, addresses).await? {
        if REGISTRATION_BACKOFF * attempts >= limit {
            return Err(conflict);
        }
        if attempts == 0 {
            tracing::warn!(
                "Waiting up to {limit:?} for the session of a previous broker process to expire: {conflict}"
            );
        }
        attempts += 1;
        io.sleep(REGISTRATION_BACKOFF).await;
    }
    Ok(())
}

/// A broker that has a session.
struct Registered {
    id: i32,
    session: i64,
    /// None if it cannot be read.
    node: Option<BrokerNode>,
}

async fn registered(zk: &Session) -> Result<Vec<Registered>, StoreError> {
    let names = match zk.with_retries(|zk| zk.children(path::BROKERS, false)).await {
        Err(StoreError::NoNode) => Vec::new(),
        names => names?,
    };
    let mut all = Vec::new();
    for id in names.iter().filter_map(|name| name.parse::<i32>().ok()) {
        let path = path::broker(id);
        let Some((data, stat)) = zk.with_retries(|zk| zk.get(&path, false)).await? else { continue };
        all.push(Registered { id, session: stat.owner, node: node::read(&path, &data).ok() });
    }
    Ok(all)
}

/// Refuses a broker on loopback if another one is on another machine, and so would reach itself at that address. It blocks for DNS.
async fn check_all_are_here(zk: &Session, own: Option<i32>) -> Result<(), ClusterError> {
    // None if the name does not resolve. Only this machine's addresses can be bound.
    let is_here = |host: &str| {
        let mut addresses = (host, 0).to_socket_addrs().ok()?;
        let is_foreign = |error: std::io::Error| error.kind() == ErrorKind::AddrNotAvailable;
        Some(addresses.any(|address| !UdpSocket::bind(address).is_err_and(is_foreign)))
    };
    for Registered { id, node, .. } in registered(zk).await?.into_iter().filter(|it| Some(it.id) != own) {
        let hosts = Vec::from_iter(node.into_iter().flat_map(|node| node.endpoints()).map(|at| at.host));
        if let Some(host) = hosts.first().filter(|_| hosts.iter().all(|host| is_here(host) == Some(false))) {
            return Err(ClusterError::Loopback { other: id, host: host.clone() });
        }
    }
    Ok(())
}

async fn find_conflict(
    zk: &Session,
    id: Option<i32>,
    is_own: &impl Fn(i64) -> bool,
    addresses: &[(String, u16)],
) -> Result<Option<ClusterError>, StoreError> {
    for Registered { id: other, session, node } in registered(zk).await? {
        let endpoints = node.map(|node| node.endpoints()).unwrap_or_default();
        // A dry run beside the running broker has no id, and knows that broker's registration by its session.
        if id.is_none_or(|id| id == other) && is_own(session) {
            continue;
        }
        if Some(other) == id {
            let at: Vec<_> = endpoints.iter().map(|at| format!("{}:{}", at.host, at.port)).collect();
            return Ok(Some(ClusterError::IdTaken { id: other, at: at.join(",") }));
        }
        let is_theirs = |(host, port): &&(String, u16)| {
            endpoints.iter().any(|at| at.port == *port && at.host.eq_ignore_ascii_case(host))
        };
        if let Some((host, port)) = addresses.iter().find(is_theirs) {
            return Ok(Some(ClusterError::AddressTaken { address: format!("{host}:{port}"), by: other }));
        }
    }
    Ok(None)
}
