//! The per-shard service that all parts of this control plane build on: the broker's identity, its metadata and the quorum.

use std::cell::{OnceCell, RefCell};
use std::ops::Deref;
use std::rc::{Rc, Weak};
use std::sync::{Arc, OnceLock};

use thalweg_config::BrokerConfig;
use thalweg_engine_core::reactor::sync::{Latch, Notified, Notify};
use thalweg_lifecycle::{BrokerContext, FatalError, Host};
use thalweg_metadata::{Broker, Metadata, MetadataImage};
use thalweg_replication::ReplicaManager;
use thalweg_runtime::Shard;
use uuid::Uuid;

use crate::channel::Channel;
use crate::config::KraftConfig;
use crate::quorum::{Access, Quorum};

/// This incarnation of the broker, as it is registered with the controller. All shards share it.
#[derive(Default)]
pub(crate) struct Incarnation {
    id: OnceLock<Uuid>,
    /// The broker epoch. It never changes: a broker that loses its registration shuts down.
    epoch: OnceLock<i64>,
}

/// The per-shard base service of the KRaft control plane.
pub(crate) struct Member {
    shard: Rc<Shard>,
    pub context: Arc<BrokerContext>,
    pub config: Arc<BrokerConfig>,
    pub kraft: Arc<KraftConfig>,
    pub metadata: Arc<Metadata>,
    /// Only the controller shard's instance tracks the quorum's leader.
    pub quorum: Rc<Quorum>,
    incarnation: Arc<Incarnation>,
    replicas: OnceCell<Weak<ReplicaManager>>,
    /// This and the fields below are used only on the controller shard.
    host: OnceCell<Weak<dyn Host>>,
    published: Notify,
    failure: RefCell<Option<FatalError>>,
    has_failed: Latch,
}

impl Deref for Member {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

impl Member {
    pub(crate) fn new(
        shard: &Rc<Shard>,
        context: &Arc<BrokerContext>,
        access: &Arc<Access>,
        incarnation: &Arc<Incarnation>,
    ) -> Rc<Member> {
        shard.register(Member {
            shard: Rc::clone(shard),
            context: Arc::clone(context),
            config: Arc::clone(&context.config),
            kraft: Arc::clone(&access.config),
            metadata: Arc::clone(&context.metadata),
            quorum: Rc::new(Quorum::new(&shard.io, access)),
            incarnation: Arc::clone(incarnation),
            replicas: OnceCell::new(),
            host: OnceCell::new(),
            published: Notify::new(),
            failure: RefCell::new(None),
            has_failed: Latch::new(),
        })
    }

    pub(crate) fn broker_id(&self) -> i32 {
        self.context.identity.broker_id
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.context.identity.cluster_id
    }

    /// The incarnation id, which is random and new at each start.
    pub(crate) fn incarnation_id(&self) -> Uuid {
        *self.incarnation.id.get_or_init(|| {
            let bits = Uuid::from_u64_pair(self.io.random(), self.io.random());
            uuid::Builder::from_random_bytes(bits.into_bytes()).into_uuid()
        })
    }

    /// The broker epoch, or None before the registration. The broker registers before it takes any role.
    pub(crate) fn broker_epoch(&self) -> Option<i64> {
        self.incarnation.epoch.get().copied()
    }

    /// Sets the broker epoch. Only the first call has an effect: the registration's response and its metadata
    /// record race to make it.
    pub(crate) fn set_broker_epoch(&self, epoch: i64) {
        self.incarnation.epoch.get_or_init(|| epoch);
    }

    /// This incarnation's registration. Only the incarnation id identifies it, because the broker epoch is
    /// not the record's offset.
    pub(crate) fn registration<'a>(&self, image: &'a MetadataImage) -> Option<&'a Broker> {
        let broker: &Broker = image.brokers().get(&self.broker_id())?;
        (broker.incarnation_id == self.incarnation_id()).then_some(broker)
    }

    /// A dedicated channel to the active controller, which connects on first use. For use on the controller shard.
    pub(crate) fn channel(&self, purpose: &'static str) -> Channel {
        Channel::new(&self.quorum, purpose)
    }

    pub(crate) fn attach_replicas(&self, replicas: &Rc<ReplicaManager>) {
        assert!(self.replicas.set(Rc::downgrade(replicas)).is_ok(), "a shard has one replica manager");
    }

    /// The replica manager, or None once the broker has shut down.
    pub(crate) fn replicas(&self) -> Option<Rc<ReplicaManager>> {
        self.replicas.get()?.upgrade()
    }

    pub(crate) fn attach_host(&self, host: &Rc<dyn Host>) {
        assert!(self.host.set(Rc::downgrade(host)).is_ok(), "a broker starts once");
    }

    /// The server, or None once the broker has shut down.
    pub(crate) fn host(&self) -> Option<Rc<dyn Host>> {
        self.host.get()?.upgrade()
    }

    /// Wakes when the next image is published and its roles are in effect.
    pub(crate) fn published(&self) -> Notified {
        self.published.notified()
    }

    pub(crate) fn notify_published(&self) {
        self.published.notify_all();
    }

    /// Shuts the broker down. Only the first error is kept.
    pub(crate) fn fail(&self, error: FatalError) {
        self.failure.borrow_mut().get_or_insert(error);
        self.has_failed.set();
    }

    /// Resolves once [`fail`](Self::fail) has been called.
    pub(crate) async fn failed(&self) {
        self.has_failed.wait().await;
    }

    pub(crate) fn take_failure(&self) -> Option<FatalError> {
        self.failure.take()
    }
}
