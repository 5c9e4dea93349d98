//! The services that each family of handlers may use. A shard has one instance of each struct, built at startup.
//!
//! A handler that needs something else gets a new field here, or belongs to another family.

use std::cell::OnceCell;
use std::ops::Deref;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use thalweg_config::BrokerConfig;
use thalweg_coordinator::{GroupCoordinator, ShareCoordinator, TransactionCoordinator};
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::{Alteration, AlterationError, Caller, ChangeError, ControlPlane, Metadata, Pending};
use thalweg_metrics::Inquiries;
use thalweg_replication::ReplicaManager;
use thalweg_runtime::{InTurns, Shard, SlowWaits};
use thalweg_share::SharePartitions;
use thalweg_statistics::refused_writes::RefusedWrites;
use thalweg_statistics::{Counters, Statistics};
use thalweg_tiered::service::RemoteLogs;

use super::config_warning;
use super::k01_fetch::FetchSessions;
use crate::authorizer::Authorizer;
use crate::conversion::Conversions;
use crate::response_memory::ResponseMemory;
use crate::security::LoginPace;

/// The services of Produce, Fetch and the other APIs that work on partitions. Their handlers call this
/// service on each partition's shard.
pub(crate) struct DataServices {
    pub(crate) shard: Rc<Shard>,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) authorizer: Authorizer,
    pub(crate) replicas: Rc<ReplicaManager>,
    /// None unless the broker has tiered storage.
    pub(crate) tiered: Option<Rc<RemoteLogs>>,
    /// Verifies that a partition belongs to its producer's transaction.
    pub(crate) transactions: Rc<TransactionCoordinator>,
    pub(crate) conversions: Conversions,
    /// Limits how long a Produce request waits for the disk.
    pub(crate) commit_waits: SlowWaits,
    /// Shared with the connections, because a session moves with its connection.
    pub(crate) fetch_sessions: Rc<FetchSessions>,
    pub(crate) response_memory: Rc<ResponseMemory>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) refused_writes: Rc<RefusedWrites>,
    pub(crate) statistics: Option<Rc<Statistics>>,
}

impl Deref for DataServices {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.shard
    }
}

/// The services of the APIs for group membership and committed offsets.
pub(crate) struct GroupServices {
    pub(crate) io: Io,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) authorizer: Authorizer,
    pub(crate) groups: Rc<GroupCoordinator>,
}

/// The services of ShareFetch and ShareAcknowledge.
pub(crate) struct ShareServices {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) authorizer: Authorizer,
    pub(crate) partitions: Rc<SharePartitions>,
    pub(crate) statistics: Option<Rc<Statistics>>,
    pub(crate) response_memory: Rc<ResponseMemory>,
}

/// The services of the APIs for transactions and producer ids, of FindCoordinator, and of other brokers'
/// requests to the share coordinator.
pub(crate) struct TransactionServices {
    pub(crate) io: Io,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) authorizer: Authorizer,
    pub(crate) transactions: Rc<TransactionCoordinator>,
    pub(crate) groups: Rc<GroupCoordinator>,
    pub(crate) share_state: Rc<ShareCoordinator>,
    /// Allocates the ids of idempotent producers.
    pub(crate) control_plane: Rc<dyn ControlPlane>,
}

/// The services of the APIs that describe or change the cluster's metadata.
pub(crate) struct AdminServices {
    pub(crate) io: Io,
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) authorizer: Authorizer,
    pub(crate) control_plane: Rc<dyn ControlPlane>,
    pub(crate) inquiries: Rc<Inquiries>,
    /// Weak and set last, because the listeners own the connections, which own this struct.
    pub(crate) config_writer: OnceCell<Weak<dyn ConfigWriter>>,
}

/// Stores changes of dynamic settings, and applies those that reconfigure this broker's listeners.
pub(crate) trait ConfigWriter {
    /// Returns one result per alteration, in their order.
    fn alter_configs(
        self: Rc<Self>,
        caller: Option<Caller>,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Pending<'static, Vec<Result<(), AlterationError>>>;
}

impl AdminServices {
    pub(super) async fn alter_configs(
        &self,
        caller: Caller,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Vec<Result<(), AlterationError>> {
        let Some(writer) = self.config_writer.get().and_then(Weak::upgrade) else {
            return alterations.iter().map(|_| Err(ChangeError::Closing.into())).collect();
        };
        let warnings = alterations.iter().map(|one| config_warning::of_alteration(&self.config, one));
        let warnings = warnings.collect_in_turns(&self.io).await;
        let results = writer.alter_configs(Some(caller), alterations, validate_only).await;
        let stored = warnings.iter().zip(&results).filter(|(_, result)| result.is_ok() && !validate_only);
        for warning in stored.flat_map(|(warnings, _)| warnings) {
            tracing::warn!(event = "config_warning", "{warning}");
        }
        results
    }
}

/// The services of the APIs that a client may use before it has authenticated.
pub(crate) struct AuthenticationServices {
    pub(crate) io: Io,
    pub(crate) config: Arc<BrokerConfig>,
    /// Holds the SCRAM credentials and the delegation tokens.
    pub(crate) metadata: Arc<Metadata>,
    pub(crate) login_pace: LoginPace,
    pub(crate) counters: Arc<Counters>,
    /// These two answer the probes of other brokers.
    pub(crate) authorizer: Authorizer,
    pub(crate) replicas: Rc<ReplicaManager>,
    /// Decides which APIs and features are advertised.
    pub(crate) control_plane: Rc<dyn ControlPlane>,
}

/// The services of the requests between the controller and the brokers. Dispatch authorizes those requests.
pub(crate) struct InterBrokerServices {
    pub(crate) control_plane: Rc<dyn ControlPlane>,
    /// The most partitions that one such request may name.
    pub(crate) controller_partitions_max: usize,
}
