//! A broker's membership in its cluster: session, registration, and the controller's id.
//!
//! Every task here reads ZooKeeper again whenever something may have changed, so the order of events does not matter.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::ClusterConfig;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{Notified, Notify};
use thalweg_metadata::ControllerStatistics;
use thalweg_net::Connector;
use thalweg_node_store::{CreateMode, Event, Op, OpReply, Session, StoreError};

use super::acls::AclNotifications;
use super::configs::ConfigNotifications;
use super::connection_state::{ConnectionState, Epochs};
use super::disk_claim::DiskClaim;
use super::features::FeatureWatch;
use super::joining::{JoinOptions, await_no_conflict};
use super::session_store::SessionStore;
use super::tokens::TokenNotifications;
use crate::bounds::{REGISTRATION_BACKOFF, ZOOKEEPER_CLOSE_MAX, ZOOKEEPER_LOG_REPEAT_INTERVAL};
use crate::controller::{ActiveController, Candidate, depose};
use crate::disks::DISKS;
use crate::error::ClusterError;
use crate::node::{self, BrokerNode, ControllerNode, LogDirEventNode, path};
use crate::stale::Stale;

/// This broker's membership in a ZooKeeper cluster.
pub struct Cluster {
    pub(super) io: Io,
    pub(super) zk: Rc<Session>,
    store: SessionStore,
    id: i32,
    cluster_id: String,
    /// The session whose credentials are stored; 0 while there is none.
    session: Cell<i64>,
    /// The content of this broker's registration.
    node: RefCell<Option<BrokerNode>>,
    /// The registration in ZooKeeper may have outdated endpoints.
    is_node_outdated: Cell<bool>,
    /// Whether all log directories are cordoned. Included whenever the registration is written.
    is_cordoned: Cell<bool>,
    /// An update of the endpoints that arrived before the broker was registered.
    early_node: RefCell<Option<BrokerNode>>,
    /// The session that created the registration, and its broker epoch.
    registered: Cell<Option<(i64, i64)>>,
    registration: Stale,
    registrations: Notify,
    pub(crate) disk_claim: DiskClaim,
    controller: Cell<Option<i32>>,
    /// The connection state, except for the broker epoch, which is in `registered`.
    connection_state: Cell<ConnectionState>,
    contact_changes: Notify,
    election: Stale,
    pub(super) candidate: Candidate,
    notifications: ConfigNotifications,
    pub(super) acls: AclNotifications,
    pub(super) tokens: TokenNotifications,
    pub(super) features: FeatureWatch,
}

impl Cluster {
    /// Connects, and reads or generates the broker id and the cluster id. The broker is not a member before
    /// [`register`](Self::register).
    ///
    /// # Errors
    /// [`ClusterError`]. If ZooKeeper is unreachable, the call fails only after `zookeeper.connection.timeout.ms`.
    pub async fn join(
        io: &Io,
        config: &ClusterConfig,
        member: JoinOptions,
    ) -> Result<Rc<Cluster>, ClusterError> {
        let (zk, credentials) = member.connect(io, config, member.store.load().await).await?;
        let cluster_id = member.read_or_create_cluster_id(&zk).await?;
        member.store.store_or_give_up(io, credentials.clone()).await;
        // In etcd, each refused creation is a Raft entry, which lowers the gauge that shows a restore.
        if zk.kind().admits_kafka
            || zk.get_all(&path::PERSISTENT.map(str::to_owned), false).await?.iter().any(Option::is_none)
        {
            zk.ensure(&path::PERSISTENT).await?;
        }
        let id = match member.broker_id {
            Some(id) => id,
            None => {
                let stat = zk.with_retries(|zk| zk.set(path::BROKER_SEQUENCE, b"", -1)).await?;
                member.reserved_broker_id_max.saturating_add(stat.version)
            }
        };
        let cluster = Rc::new(Cluster {
            io: io.clone(),
            zk: Rc::new(zk),
            store: member.store,
            id,
            cluster_id,
            session: Cell::new(credentials.id),
            node: RefCell::default(),
            is_node_outdated: Cell::new(false),
            is_cordoned: Cell::new(false),
            early_node: RefCell::default(),
            registered: Cell::default(),
            registration: Stale::default(),
            registrations: Notify::new(),
            disk_claim: DiskClaim::default(),
            controller: Cell::default(),
            connection_state: Cell::default(),
            contact_changes: Notify::new(),
            election: Stale::default(),
            candidate: Candidate::new(config.controller),
            notifications: ConfigNotifications::default(),
            acls: AclNotifications::default(),
            tokens: TokenNotifications::default(),
            features: FeatureWatch::default(),
        });
        io.spawn("cluster events", Rc::clone(&cluster).handle_events()).detach();
        io.spawn("registration", Rc::clone(&cluster).keep_registered()).detach();
        io.spawn("controller watch", Rc::clone(&cluster).follow_controller()).detach();
        io.spawn("configurations", Rc::clone(&cluster).follow_configs()).detach();
        if config.is_controller_eligible {
            io.spawn("controller", Rc::clone(&cluster).run_for_controller(member.connector)).detach();
        }
        cluster.invalidate_watched_state();
        Ok(cluster)
    }

    pub fn id(&self) -> i32 {
        self.id
    }

    pub(crate) fn session(&self) -> &Session {
        &self.zk
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The broker epoch: the id of the transaction that created this broker's node. None while the node may not exist.
    pub fn broker_epoch(&self) -> Option<i64> {
        self.registered.get().map(|(_, epoch)| epoch)
    }

    /// The id of the active controller, as last read from ZooKeeper.
    pub fn controller(&self) -> Option<i32> {
        self.controller.get()
    }

    /// The latest state that this broker has received from ZooKeeper and from controllers.
    pub fn connection_state(&self) -> ConnectionState {
        ConnectionState { broker_epoch: self.broker_epoch(), ..self.connection_state.get() }
    }

    /// Resolves when [`connection_state`](Self::connection_state), the metadata or watched producer ids may have changed since this call.
    pub fn contact_changed(&self) -> Notified {
        self.contact_changes.notified()
    }

    /// Notes that an UpdateMetadata has been applied.
    pub fn note_metadata(&self, epochs: Epochs) {
        self.update_connection_state(|connection_state| {
            connection_state.metadata = Some(self.completed(epochs))
        });
    }

    /// Notes that a LeaderAndIsr has been applied.
    pub fn note_roles(&self, epochs: Epochs) {
        self.update_connection_state(|connection_state| {
            connection_state.roles = Some(self.completed(epochs))
        });
    }

    /// Fills in the current broker epoch if the request had none.
    fn completed(&self, epochs: Epochs) -> Epochs {
        Epochs {
            broker: self.broker_epoch().filter(|_| epochs.broker < 0).unwrap_or(epochs.broker),
            ..epochs
        }
    }

    fn update_connection_state(&self, change: impl FnOnce(&mut ConnectionState)) {
        let mut connection_state = self.connection_state.get();
        change(&mut connection_state);
        self.connection_state.set(connection_state);
        self.contact_changes.notify_all();
    }

    /// Sets the brokers that should not lead, and whether this one should let others become the controller.
    pub(crate) fn set_health(&self, demoted: BTreeSet<i32>, is_unfit: bool) {
        self.candidate.set_health(demoted, is_unfit);
    }

    /// Ends the term of `controller`, if that is still the controller. An election follows.
    pub(crate) async fn depose(&self, controller: i32) {
        match depose(&self.zk, controller).await {
            Ok(true) => tracing::warn!(
                event = "controller_deposed",
                "The controller, broker {controller}, does not respond to one or more of the other brokers, or its disk blocks it. They elect a new one."
            ),
            Ok(false) => (),
            Err(error) => tracing::debug!("Failed to end the term of controller {controller}: {error}"),
        }
    }

    /// The active controller, if it runs on this broker.
    pub fn active(&self) -> Option<Rc<ActiveController>> {
        self.candidate.active()
    }

    pub(crate) async fn until_active(&self) -> Rc<ActiveController> {
        self.candidate.until_active().await
    }

    pub(crate) fn store_refusal(&self) -> Option<String> {
        self.zk.state().refusal.borrow().clone()
    }

    pub(crate) fn controller_statistics(&self) -> ControllerStatistics {
        self.candidate.statistics()
    }

    /// Waits until no other broker advertises one of the addresses of `node`.
    ///
    /// # Errors
    /// [`ClusterError::AddressTaken`] if the conflict lasts longer than a crashed broker stays registered.
    pub async fn check_addresses(&self, node: &BrokerNode) -> Result<(), ClusterError> {
        let addresses: Vec<_> = node.endpoints().into_iter().map(|at| (at.host, at.port)).collect();
        await_no_conflict(&self.io, &self.zk, Some(self.id), |_| true, &addresses).await
    }

    /// Registers the broker, now and after each session expiry. Resolves when it is registered.
    pub async fn register(&self, node: BrokerNode) {
        // The listeners may have changed since the caller built `node`.
        self.node.replace(Some(self.early_node.take().unwrap_or(node)));
        self.registration.mark();
        self.await_registration().await;
    }

    /// Waits until this broker is registered, and returns the broker epoch. None if it has not begun to
    /// register, or has left the cluster.
    pub async fn await_registration(&self) -> Option<i64> {
        loop {
            let registered = self.registrations.notified();
            if self.broker_epoch().is_some() || self.node.borrow().is_none() {
                return self.broker_epoch();
            }
            registered.await;
        }
    }

    /// Updates the endpoints in this broker's registration, in the background. The broker epoch is unchanged,
    /// so no leadership moves.
    pub fn update_registration(&self, node: BrokerNode) {
        match &mut *self.node.borrow_mut() {
            None => drop(self.early_node.replace(Some(node))),
            Some(known) if known.endpoints() == node.endpoints() => {}
            Some(known) => {
                *known = node;
                self.is_node_outdated.set(true);
                self.registration.mark();
            }
        }
    }

    /// Records in the registration, in the background, whether all log directories of this broker are cordoned.
    pub fn set_cordoned(&self, is_cordoned: bool) {
        if self.is_cordoned.replace(is_cordoned) != is_cordoned && self.node.borrow().is_some() {
            self.is_node_outdated.set(true);
            self.registration.mark();
        }
    }

    /// Sets how this broker replicates the internal topics when it is the controller. Call it before the broker registers.
    pub(crate) fn set_internal_topics(&self, wanted: Vec<thalweg_metadata::InternalReplication>) {
        self.candidate.internal_topics.replace(wanted);
    }

    /// Closes the session, which removes the registration.
    pub async fn leave(&self) {
        self.node.replace(None);
        self.registered.set(None);
        self.registrations.notify_all();
        if self.io.timeout(ZOOKEEPER_CLOSE_MAX, self.zk.close()).await.is_err() {
            tracing::warn!(
                "Timed out closing the session with the metadata store. This broker stays registered until the session expires."
            );
        }
    }

    /// Notifies the controller that a topic's settings, or the defaults of all topics, may have changed.
    /// `allows_unclean` is the default of `unclean.leader.election.enable`.
    pub fn settings_changed(&self, topic: Option<&str>, allows_unclean: bool) {
        self.candidate.allows_unclean.set(allows_unclean);
        self.contact_changes.notify_all();
        self.active().inspect(|active| active.settings_changed(topic));
    }

    /// Notifies the controller that a log directory of this broker has failed.
    ///
    /// # Errors
    /// As [`StoreError`]; a connection loss is retried.
    pub async fn report_log_dir_failure(&self) -> Result<(), StoreError> {
        let event = node::write(&LogDirEventNode { version: 1, broker: self.id, event: 1 });
        let event = Op::Create {
            path: format!("{}/log_dir_event_", path::LOG_DIR_EVENTS),
            data: event,
            mode: CreateMode::PersistentSequential,
        };
        self.zk.with_retries(|zk| zk.create(event.clone())).await.map(drop)
    }

    /// Waits until there is an entity whose settings may have changed.
    pub async fn some_changed_settings(&self) {
        self.notifications.some().await;
    }

    /// Takes the next entity whose settings may have changed.
    pub fn next_changed_settings(&self) -> Option<String> {
        self.notifications.pop()
    }

    /// Reads the new change notifications.
    ///
    /// # Errors
    /// As [`settings`](Self::settings).
    pub async fn read_changed_settings(&self) -> Result<(), ClusterError> {
        self.notifications.read(&self.zk, &self.io).await
    }

    /// A protected record must not keep the broker out of its cluster.
    pub(crate) fn warn_of_unrecorded_disks(error: StoreError) {
        tracing::warn!(
            "Failed to record this broker's log directories in {DISKS}: {error}. An older or missing disk may go unnoticed. Check \
             that node's ACL."
        );
    }

    fn invalidate_watched_state(&self) {
        self.registration.mark();
        self.election.mark();
        self.notifications.stale.mark();
        self.acls.invalidate();
        self.tokens.invalidate();
        self.features.stale.mark();
    }

    async fn handle_events(self: Rc<Self>) {
        loop {
            match self.zk.next_event().await {
                Event::Connected { credentials, is_new: true } => {
                    let session = credentials.id;
                    self.store.store_or_give_up(&self.io, credentials).await;
                    self.session.set(session);
                    self.update_connection_state(|connection_state| connection_state.expires = None);
                    self.notifications.has_missed.set(true);
                    self.invalidate_watched_state();
                }
                Event::Connected { .. } => {
                    self.update_connection_state(|connection_state| connection_state.expires = None)
                }
                // Track the session's expiry locally: a client learns of it only from a server, and may not reach one.
                Event::Disconnected => {
                    let expires = self.zk.expiry();
                    self.update_connection_state(|connection_state| {
                        connection_state.expires = connection_state.expires.or(Some(expires))
                    });
                }
                Event::Refused(_) => {}
                Event::Expired => {
                    self.session.set(0);
                    self.registered.set(None);
                    self.controller.set(None);
                    self.update_connection_state(|connection_state| connection_state.controller_epoch = None);
                    self.candidate.active().inspect(|active| active.end());
                }
                Event::Changed { path, .. } if self.acls.changed(&path) || self.tokens.changed(&path) => {}
                Event::Changed { path, .. } => match path.as_str() {
                    path::CONFIG_CHANGES => self.notifications.stale.mark(),
                    path::PRODUCER_IDS => self.contact_changes.notify_all(),
                    path::CONTROLLER => self.election.mark(),
                    path => {
                        self.features.changed(path);
                        self.candidate.active().inspect(|active| active.changed(path));
                    }
                },
            }
        }
    }

    async fn run_for_controller(self: Rc<Self>, connector: Arc<Connector>) {
        let is_member = || self.broker_epoch().is_some();
        self.candidate.run(&self.io, &self.zk, self.id, &connector, is_member).await;
    }

    async fn keep_registered(self: Rc<Self>) {
        let mut last_warning: Option<Monotonic> = None;
        loop {
            self.registration.marked().await;
            let (session, node) = (self.session.get(), self.node.borrow().clone());
            let is_done = self.registered.get().is_some_and(|(by, _)| by == session);
            let Some(node) = node.filter(|_| session != 0) else { continue };
            let node = BrokerNode { thalweg_cordoned: self.is_cordoned.get(), ..node };
            if is_done {
                self.rewrite_node(&node).await;
                continue;
            }
            match create_node(&self.zk, self.id, &node, &self.disk_claim).await {
                Ok(Registration::Own(epoch)) => {
                    tracing::info!(
                        "Registered broker {} at {} with epoch {epoch}",
                        self.id,
                        path::broker(self.id)
                    );
                    last_warning = None;
                    self.registered.set(Some((session, epoch)));
                    self.registrations.notify_all();
                    self.contact_changes.notify_all();
                    self.election.mark();
                    if self.is_node_outdated.get() {
                        self.registration.mark();
                    }
                    continue;
                }
                Ok(Registration::Others(owner)) => {
                    let now = self.io.now();
                    if last_warning.is_none_or(|at| now.since(at) >= ZOOKEEPER_LOG_REPEAT_INTERVAL) {
                        last_warning = Some(now);
                        tracing::warn!(
                            "Broker {} is registered by another session ({owner:#x}). Waiting for that session to \
                             expire. If another broker has this id, give one of them another broker.id.",
                            self.id
                        );
                    }
                }
                Err(StoreError::Closed) => return,
                Err(_) if self.disk_claim.is_lost() => {}
                Err(error) => {
                    tracing::warn!(
                        "Failed to register broker {} in the metadata store: {error}. Retrying.",
                        self.id
                    )
                }
            }
            self.io.sleep(REGISTRATION_BACKOFF).await;
            self.registration.mark();
        }
    }

    async fn rewrite_node(&self, node: &BrokerNode) {
        if !self.is_node_outdated.take() {
            return;
        }
        match update_node(&self.zk, self.id, node).await {
            Ok(()) => {
                tracing::info!("Updated the registration of broker {}: {}", self.id, node.endpoints.join(","))
            }
            Err(StoreError::Closed) => {}
            Err(error) => {
                tracing::warn!("Failed to update the registration of broker {}: {error}. Retrying", self.id);
                self.is_node_outdated.set(true);
                self.io.sleep(REGISTRATION_BACKOFF).await;
                self.registration.mark();
            }
        }
    }

    async fn follow_controller(self: Rc<Self>) {
        loop {
            self.election.marked().await;
            match self.read_controller().await {
                Ok(()) => {}
                Err(ClusterError::Store(StoreError::Closed)) => return,
                Err(error) => {
                    tracing::warn!("Failed to read the active controller from the metadata store: {error}")
                }
            }
        }
    }

    /// Reads the controller's id, and resigns if that is no longer this broker.
    async fn read_controller(&self) -> Result<(), ClusterError> {
        let active = self.active();
        let found = self.zk.with_retries(|zk| zk.get(path::CONTROLLER, true)).await?;
        if found.is_none() && self.zk.with_retries(|zk| zk.exists(path::CONTROLLER, true)).await?.is_some() {
            // `/controller` was created between the two reads, so read it again.
            self.election.mark();
            return Ok(());
        }
        let named = found.as_ref().map(|(data, _)| node::read::<ControllerNode>(path::CONTROLLER, data));
        let own = found.map(|(_, stat)| stat).filter(|stat| stat.owner == self.zk.credentials().id);
        if own.is_none() || !matches!(&named, Some(Ok(node)) if node.brokerid == self.id) {
            match active {
                Some(active) => active.end(),
                // This broker was elected during the read, so the result may be stale. Read again.
                None if self.active().is_some() => self.election.mark(),
                None => {}
            }
            // This session's `/controller` node has been overwritten. Delete it, because no broker can be
            // elected while it exists.
            if let Some(stat) = own {
                match self.zk.with_retries(|zk| zk.delete(path::CONTROLLER, stat.version)).await {
                    Ok(()) | Err(StoreError::NoNode | StoreError::BadVersion) => return Ok(()),
                    Err(error) => return Err(error.into()),
                }
            }
        }
        let controller = named.transpose()?.map(|node| node.brokerid);
        self.controller.set(controller);
        let epoch = match controller {
            Some(_) => self.zk.with_retries(|zk| zk.get(path::CONTROLLER_EPOCH, false)).await?,
            None => {
                self.candidate.vacant.mark();
                None
            }
        };
        let epoch = epoch.and_then(|(data, _)| std::str::from_utf8(&data).ok()?.trim().parse().ok());
        self.update_connection_state(|connection_state| connection_state.controller_epoch = epoch);
        Ok(())
    }

    async fn follow_configs(self: Rc<Self>) {
        loop {
            self.notifications.stale.marked().await;
            match self.notifications.read(&self.zk, &self.io).await {
                Ok(()) => {}
                Err(ClusterError::Store(StoreError::Closed)) => return,
                Err(error) => {
                    tracing::warn!(
                        "Failed to read config change notifications from the metadata store: {error}"
                    )
                }
            }
        }
    }
}

enum Registration {
    /// This session owns the registration. Holds the broker epoch.
    Own(i64),
    /// Another session owns the registration. Holds that session's id.
    Others(i64),
}

/// Updates the registration only if this session owns it: after an expiry another broker may have taken the id.
async fn update_node(zk: &Session, id: i32, node: &BrokerNode) -> Result<(), StoreError> {
    let path = path::broker(id);
    let own =
        zk.with_retries(|zk| zk.exists(&path, false)).await?.filter(|stat| stat.owner == zk.credentials().id);
    zk.set(&path, &node::write(node), own.ok_or(StoreError::NoNode)?.version).await.map(drop)
}

async fn create_node(
    zk: &Session,
    id: i32,
    node: &BrokerNode,
    disks: &DiskClaim,
) -> Result<Registration, StoreError> {
    let path = path::broker(id);
    let mut ops = vec![Op::ephemeral(&path, ""), Op::set(&path, node::write(node), 0)];
    // Bumping this counter proves that the registration was not a Kafka broker's, even if the node is gone
    // before any broker reads it.
    let counter_at = ops.len();
    ops.extend(
        (zk.kind().admits_kafka && node.reads_group_records()).then(|| Op::set(path::THALWEG, "", -1)),
    );
    let mut record = match disks.operation(zk, id).await {
        Err(error @ StoreError::NoAuth) => {
            Cluster::warn_of_unrecorded_disks(error);
            None
        }
        record => record?,
    };
    loop {
        match zk.multi(&[&ops, record.as_slice()].concat()).await {
            Ok(replies) => match replies.get(1) {
                Some(OpReply::Set(stat)) => return Ok(Registration::Own(stat.mzxid)),
                _ => return Err(StoreError::Malformed),
            },
            Err(failure) if failure.at == Some(ops.len()) => match failure.error {
                StoreError::NoAuth => {
                    Cluster::warn_of_unrecorded_disks(failure.error);
                    record = None;
                }
                error => return Err(error),
            },
            // A missing or protected counter must not keep the broker out of its cluster.
            Err(failure) if failure.at == Some(counter_at) => {
                tracing::warn!(
                    "Failed to count the registration in {}: {}. If this broker restarts quickly, consumer groups with \
                     group.protocol=consumer and share groups may be disabled while any broker is stopped. Check that node's ACL.",
                    path::THALWEG,
                    failure.error
                );
                ops.truncate(counter_at);
            }
            // An earlier attempt of this session may have created the node, and its response was lost.
            Err(failure) if failure.error == StoreError::NodeExists => {
                if let Some(stat) = zk.exists(&path, false).await? {
                    let is_own = stat.owner == zk.credentials().id;
                    return Ok(if is_own {
                        Registration::Own(stat.czxid)
                    } else {
                        Registration::Others(stat.owner)
                    });
                }
            }
            Err(failure) => return Err(failure.error),
        }
    }
}
