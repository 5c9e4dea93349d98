//! The functions that the rest of the broker calls, on any shard. They find the coordinator of a share partition, on this broker or
//! on another, and retry while it is not available.
//!
//! They may wait for other brokers, so the caller must not hold a mesh credit. An operation that fails may still have been stored.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::SHARE_STATE_TOPIC;
use thalweg_runtime::{detached_call_on, join_in_batches};

use super::coordinator::ShareCoordinator;
use super::error::StateError;
use super::key::ShareKey;
use super::operation::{Operation, Outcome, StateUpdate, StoredState, Summary};
use crate::bounds::share::{
    STATE_BACKOFF_MAX, STATE_BACKOFF_MIN, STATE_OPERATIONS_AT_ONCE, STATE_RETRY_TIMEOUT,
};
use crate::placement::partition_of;
use crate::runtime::Unavailable;

type Result<T> = std::result::Result<T, StateError>;

/// The location of a share partition's coordinator.
enum Route {
    Local(PartitionId),
    Remote(i32),
}

/// When an operation is retried after its coordinator was unavailable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    Always,
    /// Retry only after an error response. A request without a response could still take effect after its
    /// retry has succeeded.
    AfterResponse,
}

impl ShareCoordinator {
    /// Creates the state of a share partition, or resets it. With `start_offset` -1 its leader chooses where it starts.
    ///
    /// # Errors
    /// FENCED_STATE_EPOCH if the stored epoch is higher.
    pub async fn initialize(
        self: &Rc<Self>,
        key: &ShareKey,
        state_epoch: i32,
        start_offset: i64,
    ) -> Result<()> {
        self.call(key, Operation::Initialize { state_epoch, start_offset }).await.map(drop)
    }

    /// Returns the state to the partition's leader, and fences the leaders of lower epochs.
    ///
    /// # Errors
    /// INVALID_REQUEST if there is no state, FENCED_LEADER_EPOCH if a newer leader has read it.
    pub async fn read(self: &Rc<Self>, key: &ShareKey, leader_epoch: i32) -> Result<StoredState> {
        let Outcome { summary, batches } = self.call(key, Operation::Read { leader_epoch }).await?;
        Ok(StoredState { state_epoch: summary.state_epoch, start_offset: summary.start_offset, batches })
    }

    /// Returns when the update is durable and replicated. Writes may overlap and be repeated.
    ///
    /// # Errors
    /// As [`read`](Self::read), and FENCED_STATE_EPOCH if the state has been reset since it was read.
    pub async fn write(self: &Rc<Self>, key: &ShareKey, update: StateUpdate) -> Result<()> {
        self.call(key, Operation::Write(update)).await.map(drop)
    }

    /// Deletes the state of a share partition.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION. Missing state is not an error.
    pub async fn delete(self: &Rc<Self>, key: &ShareKey) -> Result<()> {
        self.call(key, Operation::Delete).await.map(drop)
    }

    /// Reads the state of a share partition without its ranges.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_OR_PARTITION. A share partition without state has [`Summary::ABSENT`].
    pub async fn read_summary(self: &Rc<Self>, key: &ShareKey) -> Result<Summary> {
        Ok(self.call(key, Operation::ReadSummary).await?.summary)
    }

    /// Runs operations on distinct share partitions, within one timeout. The results are in their order.
    pub(crate) async fn call_all(
        self: &Rc<Self>,
        operations: Vec<(ShareKey, Operation)>,
        retry: Retry,
    ) -> Vec<Result<Outcome>> {
        let mut results: Vec<Result<Outcome>> = Vec::with_capacity(operations.len());
        for some in operations.chunks(STATE_OPERATIONS_AT_ONCE) {
            if results.iter().any(|result| result.as_ref().is_err_and(StateError::is_unavailable)) {
                break;
            }
            let calls = some.iter().map(|(key, operation)| self.call_with(key, operation.clone(), retry));
            results.extend(join_in_batches(calls, STATE_OPERATIONS_AT_ONCE).await);
        }
        results.resize(operations.len(), Err(Unavailable::NotAvailable.into()));
        results
    }

    /// Runs operations that another broker has sent. They are neither forwarded nor retried.
    pub async fn serve(self: &Rc<Self>, operations: Vec<(ShareKey, Operation)>) -> Vec<Result<Outcome>> {
        let serve = |(key, operation): (ShareKey, Operation)| async move {
            let id = self.locate(&key.to_string()).ok_or(Unavailable::NotCoordinator)?;
            self.call_local(id, key, operation).await
        };
        join_in_batches(operations.into_iter().map(serve), STATE_OPERATIONS_AT_ONCE).await
    }

    async fn call(self: &Rc<Self>, key: &ShareKey, operation: Operation) -> Result<Outcome> {
        self.call_with(key, operation, Retry::Always).await
    }

    async fn call_with(
        self: &Rc<Self>,
        key: &ShareKey,
        operation: Operation,
        retry: Retry,
    ) -> Result<Outcome> {
        // Validate on the sending side too, so that an invalid write cannot fail the others in its request.
        operation.validate(key.partition)?;
        let (started, mut backoff) = (self.io.cached_now(), STATE_BACKOFF_MIN);
        loop {
            let error = match self.attempt(key, operation.clone()).await {
                Err(error) if retry == Retry::AfterResponse && error == StateError::NO_RESPONSE => {
                    return Err(error);
                }
                Err(error) if self.is_retriable(key, &error) => error,
                result => return result,
            };
            if self.io.now().since(started) + backoff > STATE_RETRY_TIMEOUT {
                return Err(error);
            }
            self.io.sleep(backoff).await;
            backoff = (2 * backoff).min(STATE_BACKOFF_MAX);
        }
    }

    /// Whether to retry. That includes an unknown partition that exists here, because the coordinator's
    /// metadata may lag behind this broker's.
    fn is_retriable(&self, key: &ShareKey, error: &StateError) -> bool {
        error.is_unavailable() || error.error == ResponseError::UnknownTopicOrPartition && self.exists(key)
    }

    async fn attempt(self: &Rc<Self>, key: &ShareKey, operation: Operation) -> Result<Outcome> {
        match self.route(key) {
            Some(Route::Local(id)) => self.call_local(id, key.clone(), operation).await,
            Some(Route::Remote(broker)) => self.call_remote(broker, key.clone(), operation).await,
            None => {
                // Boxed, so that the rare case does not enlarge the future of every write.
                Box::pin(self.create_topic()).await?;
                Err(Unavailable::NotAvailable.into())
            }
        }
    }

    /// Creates the state topic. Of the operations that find it missing, only one at a time requests its creation.
    async fn create_topic(&self) -> Result<()> {
        let Some(_creating) = self.state.topic_creation.try_acquire(1) else { return Ok(()) };
        self.ensure_topic().await
    }

    pub(super) fn is_coordinated_by(&self, key: &ShareKey, broker: i32) -> bool {
        matches!(self.route(key), Some(Route::Remote(coordinator)) if coordinator == broker)
    }

    /// Finds the coordinator of `key`. None if the state topic or the leader of its partition is missing.
    fn route(&self, key: &ShareKey) -> Option<Route> {
        let image = self.metadata.image();
        let topic = image.topic(SHARE_STATE_TOPIC)?;
        let index = partition_of(&key.to_string(), topic.partitions.len());
        match topic.state(index).filter(|state| state.has_leader())?.leader {
            leader if leader == image.broker.id => topic.partition(index).map(Route::Local),
            leader => Some(Route::Remote(leader)),
        }
    }

    async fn call_local(
        self: &Rc<Self>,
        id: PartitionId,
        key: ShareKey,
        operation: Operation,
    ) -> Result<Outcome> {
        let execute = move |owner: Rc<Self>| async move { owner.execute(id, &key, &operation).await };
        let executed = detached_call_on(self, self.owning_shard(id), execute).await;
        executed.unwrap_or_else(|_gone| Err(Unavailable::NotAvailable.into()))
    }
}
