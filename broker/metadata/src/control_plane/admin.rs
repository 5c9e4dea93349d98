//! The admin operations of a control plane. Results come one per item, in the order of the request.
//!
//! A successful change is durable and applied on this broker. In a cluster, a failed change may be partly applied.
//!
//! A control plane either executes admin requests or [forwards](Admin::forwarding) them. A request that is
//! forwarded verbatim never reaches its method here, which by default fails with NOT_CONTROLLER.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::format::metadata_record::MetadataRecord;
use uuid::Uuid;

use super::forwarding::{Caller, Forwarding};
use super::placement::{
    Election, ElectionResult, PartitionName, Reassignment, ReassignmentError, ReassignmentTarget,
    UnregistrationError,
};
use super::{ControlPlane, Pending};
use crate::acl::{Binding, Filter};
use crate::alteration::{Alteration, AlterationError};
use crate::creation::{Creation, CreationError, TopicSpec};
use crate::delegation::{TokenError, Tokens};
use crate::deletion::{DeletionError, TopicRef};
use crate::error::ChangeError;
use crate::expansion::{Expansion, ExpansionError};
use crate::quota::QuotaChange;

/// A user, the name of a setting, and its value. `None` removes the setting.
pub type UserSetting = (String, &'static str, Option<String>);

/// Computes the records of a change from the delegation tokens that exist.
pub type TokenUpdate = Box<dyn FnOnce(&Tokens) -> Result<Vec<MetadataRecord>, TokenError> + Send>;

/// The result of an operation that chooses among brokers. `None` means that this control plane has only one
/// broker, so the response is built from the image. The error, such as NOT_CONTROLLER, applies to the whole
/// request.
type Placed<T> = Option<Result<Vec<T>, ResponseError>>;

fn not_controller<'a, T, E: From<ChangeError>>() -> Pending<'a, Result<T, E>> {
    Box::pin(async { Err(ChangeError::NotController.into()) })
}

fn each_not_controller<'a, T, E: From<ChangeError>>(count: usize) -> Pending<'a, Vec<Result<T, E>>> {
    Box::pin(async move { (0..count).map(|_| Err(ChangeError::NotController.into())).collect() })
}

/// The admin operations of a control plane.
pub trait Admin {
    /// The interface for forwarding requests, if the controller is never a broker. The result is the same for
    /// the life of the process.
    fn forwarding(&self) -> Option<&dyn Forwarding> {
        None
    }

    /// Creates topics, and returns each with its replication factor. `timeout` bounds the wait for leaders on other brokers.
    fn create_topics(
        &self,
        specs: Vec<TopicSpec>,
        validate_only: bool,
        timeout: Duration,
    ) -> Pending<'_, Vec<Result<(Creation, i16), CreationError>>>;

    /// Deletes topics, and returns their names and ids. `timeout` bounds the wait for replicas on other brokers.
    fn delete_topics(
        &self,
        topics: Vec<TopicRef>,
        _timeout: Duration,
    ) -> Pending<'_, Vec<Result<(String, Uuid), DeletionError>>> {
        each_not_controller(topics.len())
    }

    /// Adds partitions to topics. `timeout` bounds the wait for leaders on other brokers.
    fn create_partitions(
        &self,
        expansions: Vec<Expansion>,
        _validate_only: bool,
        _timeout: Duration,
    ) -> Pending<'_, Vec<Result<(), ExpansionError>>> {
        each_not_controller(expansions.len())
    }

    /// Alters topic and broker settings. Values are stored as given, so the caller encodes passwords.
    fn alter_configs(
        &self,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Pending<'_, Vec<Result<(), AlterationError>>>;

    /// Sets or removes credentials. The settings of one user must be adjacent.
    fn set_users(&self, _settings: Vec<UserSetting>) -> Pending<'_, Result<(), ChangeError>> {
        not_controller()
    }

    /// Whether [`set_users`](Self::set_users) changes several users atomically. If not, it may fail between two of them.
    fn sets_users_atomically(&self) -> bool {
        true
    }

    /// Sets or removes client quotas.
    fn set_quotas(&self, _changes: Vec<QuotaChange>) -> Pending<'_, Result<(), ChangeError>> {
        not_controller()
    }

    /// Checks that ACLs for a resource with this name can be stored.
    ///
    /// # Errors
    /// The reason, for the client.
    fn check_acl_name(&self, _name: &str) -> Result<(), String> {
        Ok(())
    }

    fn create_acls(&self, _bindings: Vec<Binding>) -> Pending<'_, Result<(), ChangeError>> {
        not_controller()
    }

    /// Removes the ACLs that the filters match, and returns those of each filter.
    fn delete_acls(&self, _filters: Vec<Filter>) -> Pending<'_, Result<Vec<Vec<Binding>>, ChangeError>> {
        not_controller()
    }

    /// Changes delegation tokens. No other token change through this broker can happen between `update` and
    /// storing its records.
    fn update_tokens(&self, _update: TokenUpdate) -> Pending<'_, Result<(), TokenError>> {
        not_controller()
    }

    /// Applies the settings, credentials and quotas that were altered through other brokers, so that a client reads its own
    /// writes. The wait is bounded.
    fn refresh_settings(&self) -> Pending<'_, ()> {
        Box::pin(async {})
    }

    /// Like [`refresh_settings`](Self::refresh_settings), for ACLs.
    fn refresh_acls(&self) -> Pending<'_, ()> {
        Box::pin(async {})
    }

    /// Whether this control plane has a record of members of its own, and so carries out
    /// [`unregister_broker`](Self::unregister_broker).
    fn keeps_members(&self) -> bool {
        false
    }

    /// Removes a broker from the cluster's members. The wait is bounded.
    fn unregister_broker(&self, id: i32) -> Pending<'_, Result<(), UnregistrationError>> {
        Box::pin(async move { Err(UnregistrationError::NotRegistered(id)) })
    }

    /// Elects leaders for `partitions`, or for all that need one.
    fn elect_leaders(
        &self,
        _election: Election,
        _partitions: Option<Vec<PartitionName>>,
    ) -> Pending<'_, Placed<ElectionResult>> {
        Box::pin(async { None })
    }

    /// Starts or cancels reassignments.
    fn reassign(
        &self,
        _targets: Vec<ReassignmentTarget>,
    ) -> Pending<'_, Placed<Result<(), ReassignmentError>>> {
        Box::pin(async { None })
    }

    /// The reassignments in progress, of `partitions` or of all.
    fn reassignments(&self, _partitions: Option<Vec<PartitionName>>) -> Pending<'_, Placed<Reassignment>> {
        Box::pin(async { None })
    }
}

impl dyn ControlPlane {
    /// Calls [`alter_configs`](Admin::alter_configs) on behalf of a client or, if there is none, of this broker.
    pub fn alter_configs_as(
        &self,
        caller: Option<Caller>,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Pending<'_, Vec<Result<(), AlterationError>>> {
        match self.forwarding().zip(caller) {
            Some((forwarding, caller)) => forwarding.alter_configs_for(caller, alterations, validate_only),
            None => self.alter_configs(alterations, validate_only),
        }
    }

    /// [`update_tokens`](Admin::update_tokens) for an update that also computes a result.
    ///
    /// # Errors
    /// [`TokenError`].
    pub async fn change_tokens<R: Send + 'static>(
        &self,
        update: impl FnOnce(&Tokens) -> Result<(Vec<MetadataRecord>, R), TokenError> + Send + 'static,
    ) -> Result<R, TokenError> {
        let result = Arc::new(Mutex::new(None));
        let slot = Arc::clone(&result);
        let update = move |tokens: &Tokens| {
            let (records, result) = update(tokens)?;
            *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(result);
            Ok(records)
        };
        self.update_tokens(Box::new(update)).await?;
        let result = result.lock().unwrap_or_else(PoisonError::into_inner).take();
        result.ok_or(ChangeError::Closing.into())
    }
}
