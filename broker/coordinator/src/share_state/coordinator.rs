//! The share coordinator of one shard: loads its partitions, and executes operations on them.

use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::{OneshotSender, Semaphore, oneshot};
use thalweg_metadata::InternalTopic;
use thalweg_net::{BrokerDirectory, Connector, Endpoint, PeerPool};
use thalweg_protocol::batch::{BatchView, Records};
use thalweg_runtime::budget::{Charge, Claimant};

use super::deleted_topic::TopicNames;
use super::error::StateError;
use super::key::ShareKey;
use super::lock::GroupLocks;
use super::operation::{Operation, Outcome};
use super::record::StateRecord;
use super::remote::Outbox;
use super::retention::{Kind, Retention};
use super::state::{Context, States, empty_state_bytes};
use crate::runtime::{
    CoordinatorRuntime, Dependencies, Partition, RecordSet, StateMachine, StoreError, Unavailable,
};

/// The service that stores the state of share partitions.
pub type ShareCoordinator = CoordinatorRuntime<ShareStates>;

pub(super) type SharePartition = Partition<ShareStates>;

/// The state that all partitions of a shard share.
pub struct ShareStates {
    connector: Arc<Connector>,
    /// Connections to other share coordinators, for the share state APIs (keys 83 to 87).
    pub(super) coordinators: PeerPool,
    /// Connections for ListOffsets.
    pub(super) leaders: PeerPool,
    pub(super) outbox: Outbox,
    pub(super) topic_creation: Semaphore,
    pub(super) topic_names: TopicNames,
    /// The locks of the share groups whose group coordinator is on this shard.
    pub(crate) locks: Rc<GroupLocks>,
}

/// One partition of the state topic.
pub struct PartitionState {
    pub(super) states: RefCell<States>,
    pub(super) retention: RefCell<Retention>,
    /// Share partitions whose state is truncated at the first append to their empty log.
    pub(super) deferred_truncations: RefCell<HashSet<ShareKey>>,
    memory: Charge,
}

/// The share state that has been replayed so far.
#[derive(Default)]
pub struct Replay {
    states: States,
    retention: Retention,
}

type Done = OneshotSender<Result<(), StoreError>>;

/// The action to take when a record is stored or, without a record, when all earlier ones are.
pub struct Effect {
    record: Option<(ShareKey, Kind)>,
    done: Option<Done>,
}

impl StateMachine for ShareStates {
    const TOPIC: InternalTopic = InternalTopic::ShareState;
    const CONTENTS: &'static str = "share state";
    /// `submit` checks the minimum ISR before it changes the in-memory state, which avoids a reload.
    const CHECKS_MIN_ISR: bool = false;

    type Error = StateError;
    type Slot = ();
    type PartitionState = PartitionState;
    type Replay = Replay;
    type Effect = Effect;

    fn partition_state(coordinator: &ShareCoordinator) -> PartitionState {
        let (states, retention, deferred_truncations) = Default::default();
        PartitionState {
            states,
            retention,
            deferred_truncations,
            memory: Charge::new(&coordinator.budget.offsets),
        }
    }

    fn replay(replay: &mut Replay, batch: &BatchView<'_>, body: Option<&[u8]>) -> Result<(), String> {
        if batch.is_control() {
            return Ok(());
        }
        for read in Records::new(body.unwrap_or(batch.body()), batch.count()) {
            let read = read.map_err(|error| error.to_string())?;
            let (key, record) = StateRecord::decode(read.key.unwrap_or_default(), read.value)?;
            replay.retention.stored(&key, Kind::from(&record), batch.base_offset());
            replay.states.apply(&key, record);
        }
        Ok(())
    }

    async fn install(
        coordinator: &Rc<ShareCoordinator>,
        partition: &Rc<SharePartition>,
        replay: Replay,
    ) -> String {
        let (state, summary) = (&partition.state, format!("{} share partitions", replay.states.len()));
        let image = coordinator.metadata.snapshot();
        replay.states.topics().for_each(|topic| coordinator.state.topic_names.note(&image, topic));
        state.memory.set(replay.states.bytes());
        state.states.replace(replay.states);
        state.retention.replace(replay.retention);
        coordinator.truncate_to_logs(partition).await;
        summary
    }

    /// Nothing to do: a partition releases its memory when it is dropped.
    async fn unload(_: &Rc<ShareCoordinator>, _: Vec<Rc<SharePartition>>) {}

    fn complete(
        _: &Rc<ShareCoordinator>,
        partition: &Rc<SharePartition>,
        effect: Effect,
        stored: Result<i64, StoreError>,
    ) {
        match (effect.record, stored) {
            (Some((key, kind)), Ok(at)) => partition.state.retention.borrow_mut().stored(&key, kind, at),
            (Some(_), Err(_)) => partition.fail(),
            (None, _) => (),
        }
        if let Some(done) = effect.done {
            done.send(stored.map(drop));
        }
    }

    fn spawn_tasks(coordinator: &Rc<ShareCoordinator>) {
        let config = &coordinator.config.share_coordinator;
        coordinator.spawn_periodic(
            "share snapshots",
            config.cold_snapshot_interval,
            ShareCoordinator::snapshot_idle,
        );
        coordinator.spawn_periodic("share state pruning", config.prune_interval, ShareCoordinator::prune);
    }
}

impl BrokerDirectory for ShareCoordinator {
    fn io(&self) -> &Io {
        &self.io
    }

    fn connector(&self) -> &Arc<Connector> {
        &self.state.connector
    }

    fn local_id(&self) -> i32 {
        self.metadata.image().broker.id
    }

    fn endpoint(&self, broker: i32) -> Option<Endpoint> {
        self.metadata.image().endpoint(broker, self.config.inter_broker_listener).cloned()
    }
}

impl ShareCoordinator {
    /// Builds one shard's share coordinator. It loads nothing until [`start`](Self::start).
    pub fn new(dependencies: Dependencies, connector: Arc<Connector>) -> Rc<ShareCoordinator> {
        let states = ShareStates {
            connector,
            coordinators: PeerPool::default(),
            leaders: PeerPool::default(),
            outbox: Outbox::default(),
            topic_creation: Semaphore::new(1),
            topic_names: TopicNames::default(),
            locks: Rc::default(),
        };
        CoordinatorRuntime::register(dependencies, states)
    }

    /// Whether the metadata has the topic and the partition.
    pub(super) fn exists(&self, key: &ShareKey) -> bool {
        self.metadata.image().topic_by_id(key.topic).is_some_and(|topic| topic.state(key.partition).is_some())
    }

    /// Runs an operation on the shard that owns `id`, the partition of the state topic.
    pub(super) async fn execute(
        self: &Rc<Self>,
        id: PartitionId,
        key: &ShareKey,
        operation: &Operation,
    ) -> Result<Outcome, StateError> {
        let partition = self.partition(id)?;
        self.truncate_if_due(&partition, key).await;
        let context = Context {
            now_ms: self.io.wall_clock_ms(),
            updates_per_snapshot: self.config.share_coordinator.updates_per_snapshot,
            partition_exists: self.exists(key),
        };
        let decision = partition.state.states.borrow().decide(key, operation, context);
        let (result, record) = match decision {
            Ok((outcome, record)) => (Ok(outcome), record),
            Err(error) => (Err(error), None),
        };
        if record.is_some() && matches!(operation, Operation::Initialize { .. }) {
            self.admit(&partition, key)?;
        }
        self.store(&partition, record.map(|record| (key, record))).await?;
        result
    }

    /// Checks that the memory budget has room for the share partition, if it is new.
    fn admit(&self, partition: &SharePartition, key: &ShareKey) -> Result<(), Unavailable> {
        self.state.topic_names.note(&self.metadata.image(), key.topic);
        let claimant = Claimant::Established.with_name(&key.group);
        let fits = partition.state.states.borrow().contains(key)
            || self.budget.offsets.admits(claimant, empty_state_bytes(key), &key.group, self.io.cached_now());
        if fits { Ok(()) } else { Err(Unavailable::NotAvailable) }
    }

    /// Submits the record, if there is one, and waits until it and all earlier ones are durable and replicated.
    pub(super) async fn store(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        record: Option<(&ShareKey, StateRecord)>,
    ) -> Result<(), StateError> {
        let (done, stored) = oneshot();
        match record {
            Some((key, record)) => self.submit(partition, key, record, Some(done))?,
            None => {
                partition.write(self, None, &RecordSet::default(), Effect { record: None, done: Some(done) })
            }
        }
        match self.io.timeout(self.config.share_coordinator.write_timeout, stored).await {
            Ok(Ok(stored)) => stored.map_err(StateError::from),
            Ok(Err(_shutting_down)) => Err(Unavailable::NotCoordinator.into()),
            Err(_elapsed) => Err(Unavailable::NotAvailable.into()),
        }
    }

    /// Applies a record and queues it for the log. After an error nothing has changed.
    pub(super) fn submit(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        key: &ShareKey,
        record: StateRecord,
        done: Option<Done>,
    ) -> Result<(), StateError> {
        if !partition.is_ready() || !self.is_current(partition) {
            return Err(Unavailable::NotCoordinator.into());
        }
        if let Err((in_sync, minimum)) = self.replicas.check_min_isr(partition.id) {
            let name = partition.log.name();
            let message = format!(
                "The ISR of {name} has {in_sync} replicas, fewer than min.insync.replicas={minimum}."
            );
            return Err(StateError::new(ResponseError::CoordinatorNotAvailable, message));
        }
        self.apply_and_queue(partition, key, record, done)
    }

    /// Like [`submit`](Self::submit), but also allowed while the partition loads.
    pub(super) fn apply_and_queue(
        self: &Rc<Self>,
        partition: &Rc<SharePartition>,
        key: &ShareKey,
        record: StateRecord,
        done: Option<Done>,
    ) -> Result<(), StateError> {
        let records = record.encode(key);
        if records.batch_bytes() > partition.record_set_bytes_max() {
            return Err(StoreError::TooLarge.into());
        }
        let effect = Effect { record: Some((key.clone(), Kind::from(&record))), done };
        partition.state.states.borrow_mut().apply(key, record);
        partition.state.memory.set(partition.state.states.borrow().bytes());
        partition.write(self, None, &records, effect);
        Ok(())
    }
}
