//! The KRaft control plane before the shards start: read-only checks, and the state that all shards share.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::{BrokerConfig, ControllerListener};
use thalweg_engine_core::format::meta_properties::MetaVersion;
use thalweg_engine_core::handover::{Handover, KRAFT_MARK_NAME};
use thalweg_engine_core::reactor::sync::Latch;
use thalweg_engine_core::recovery::preview;
use thalweg_lifecycle::identity::SESSION_FILE;
use thalweg_lifecycle::{
    BrokerContext, ControlPlaneFactory, FatalError, Identity, Lifecycle, Origin, with_reactor,
};
use thalweg_metadata::METADATA_TOPIC;
use thalweg_net::Connector;
use thalweg_replication::RoleSource;
use thalweg_runtime::budget::MemoryBudget;
use thalweg_runtime::{Shard, first_of, join_all};

use crate::channel::{ChannelError, Connection, discover_leader};
use crate::config::KraftConfig;
use crate::member::{Incarnation, Member};
use crate::plane::Kraft;
use crate::quorum::{Access, Quorum};
use crate::{features, observer};

/// Runs the preflight checks, and builds the KRaft control plane on each shard.
pub(crate) struct KraftFactory {
    access: Arc<Access>,
    incarnation: Arc<Incarnation>,
    /// The origin of the first log directory.
    origin: Option<Origin>,
}

impl KraftFactory {
    /// Creates the factory, and reads the key stores of the controller listener.
    pub(crate) fn new(config: &BrokerConfig, identity: &Identity) -> Result<KraftFactory, FatalError> {
        KraftFactory::with_origin(config, identity, identity.dirs.first().and_then(|dir| Origin::of(dir)))
    }

    pub(crate) fn with_origin(
        config: &BrokerConfig,
        identity: &Identity,
        origin: Option<Origin>,
    ) -> Result<KraftFactory, FatalError> {
        let refused =
            |error: &dyn std::error::Error| FatalError::new(config.properties.redact(&error.to_string()));
        let listener = ControllerListener::resolve(&config.properties).map_err(|error| refused(&error))?;
        let kraft = KraftConfig::resolve(config).map_err(|error| refused(&error))?;
        let connector = Connector::to_controllers(listener).map_err(|error| refused(&error))?;
        let access = Access::new(kraft, connector, &identity.cluster_id, identity.broker_id);
        Ok(KraftFactory { access: Arc::new(access), incarnation: Arc::default(), origin })
    }
}

impl ControlPlaneFactory for KraftFactory {
    fn replicates(&self) -> bool {
        true
    }

    fn role_source(&self) -> RoleSource {
        RoleSource::MetadataLog
    }

    fn handover(&self) -> Handover {
        Handover::KRaft
    }

    /// Dynamic listener settings are in the metadata log, which is read after recovery. So the listeners in
    /// `server.properties` must be usable without them.
    fn may_have_listener_settings(&self, _context: &BrokerContext) -> Result<bool, FatalError> {
        Ok(false)
    }

    /// Refuses a different cluster id or unsupported feature levels before the directories are modified. The
    /// registration checks both again, so only the first start after a migration waits for a controller that is down.
    fn preflight(&self, context: &BrokerContext) -> Result<(), FatalError> {
        with_reactor(context.config.io_driver, async |io| {
            preview::check_no_duplicates(io, &context.identity.dirs).await?;
            let quorum = Rc::new(Quorum::new(io, &self.access));
            let checks = async {
                check_cluster(&quorum).await?;
                check_migrated(&quorum, context).await
            };
            context.stop.unless_requested(checks).await.unwrap_or(Ok(()))
        })
    }

    fn build(
        &self,
        shard: &Rc<Shard>,
        context: &Arc<BrokerContext>,
        _budget: &Arc<MemoryBudget>,
    ) -> Rc<dyn Lifecycle> {
        let member = Member::new(shard, context, &self.access, &self.incarnation);
        Rc::new(Kraft::new(member, self.origin.clone()))
    }
}

/// Queries all configured controllers concurrently, and uses the first response.
async fn check_cluster(quorum: &Quorum) -> Result<(), FatalError> {
    let (refusal, is_answered) = (Cell::new(None), Latch::new());
    let ask = async |at| {
        let Ok(mut connection) = Connection::open(quorum, &at, "preflight").await else { return };
        refusal.set(match discover_leader(quorum, &mut connection).await {
            Err(error @ ChannelError::OtherCluster(_)) => Some(error.to_string()),
            Ok(_) => features::incompatibility(connection.versions()),
            Err(_) => return,
        });
        is_answered.set();
    };
    let all = join_all(quorum.access.config.addresses().into_iter().map(&ask).collect());
    first_of(is_answered.wait(), async { drop(all.await) }).await;
    let Some(why) = refusal.take() else { return Ok(()) };
    let message = format!("unable to register broker {}: {why}", quorum.access.broker_id);
    Err(FatalError::new(message).with_event(Some("registration_refused")))
}

/// Refuses the first KRaft start on the directories of another mode if the controllers know none of their topics.
async fn check_migrated(quorum: &Rc<Quorum>, context: &BrokerContext) -> Result<(), FatalError> {
    let Identity { dirs, stored, .. } = &context.identity;
    let has = |name: &str| dirs.iter().any(|dir| dir.join(name).exists());
    let was_member =
        has(SESSION_FILE) || stored.iter().any(|(_, file)| file.version == MetaVersion::ZooKeeper);
    if !was_member || has(KRAFT_MARK_NAME) {
        return Ok(());
    }
    let mut logs = preview::partitions(&quorum.io, dirs).await;
    logs.retain(|log| log.topic != METADATA_TOPIC);
    let Some(first) = logs.first() else { return Ok(()) };
    let image = observer::read_once(quorum, &context.metadata.snapshot()).await?;
    if logs.iter().any(|log| image.topic_by_id(log.id.topic).is_some()) {
        return Ok(());
    }
    let message = format!(
        "the controllers know none of the topics in log.dirs, such as that of {}. Finish `thalweg migrate`, or start with the \
         old file. If all these topics were deleted, move their directories out of log.dirs",
        first.directory.display()
    );
    Err(FatalError::new(message).with_event(Some("migration_unfinished")))
}
