//! Broker 1 with a topic of two partitions on brokers 1, 2 and 3, and the requests of its controller.

use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_controller::testing::node::path;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::reactor::{Io, Task};
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_protocol::control::{
    LeaderAndIsrPartition, LeaderAndIsrRequest, LiveLeader, StopReplicaPartition, StopReplicaRequest,
    StopReplicaTopic, UpdateMetadataRequest,
};
use uuid::Uuid;

use super::mock::{MockController, MockLeader, port};
use crate::broker::rig::{self, Rig, Topic};
use crate::broker::services::ShardServices;

pub(super) const TOPIC: Topic = ("orders", 5, 2);
pub(super) const TOPIC_ID: Uuid = Uuid::from_u128(TOPIC.1);
/// The partition of all tests that need only one.
pub(super) const PARTITION: PartitionId = PartitionId { topic: TOPIC_ID, index: 0 };
/// Seconds after which a follower that has stopped fetching is proposed to leave the ISR, with the default settings.
pub(super) const ISR_EXPIRY: u64 = 46;

pub(super) type Outcome<T = ()> = Result<T, ResponseError>;

pub(super) fn outcome(error_code: i16) -> Outcome {
    ResponseError::try_from_code(error_code).map_or(Ok(()), Err)
}

/// Broker 1 leads partition 0. The partition epoch is ten times the leader epoch.
pub(super) fn leader(leader_epoch: i32, isr: &[i32]) -> LeaderAndIsrPartition {
    LeaderAndIsrPartition {
        index: 0,
        controller_epoch: 1,
        leader: 1,
        leader_epoch,
        isr: isr.to_vec(),
        partition_epoch: 10 * leader_epoch,
        replicas: vec![1, 2, 3],
        adding_replicas: Vec::new(),
        removing_replicas: Vec::new(),
        is_new: true,
        leader_recovery_state: 0,
    }
}

/// Broker 1 follows broker 2, the [`MockLeader`].
pub(super) fn follower(leader_epoch: i32) -> LeaderAndIsrPartition {
    LeaderAndIsrPartition { leader: 2, ..leader(leader_epoch, &[1, 2]) }
}

/// A test's overrides of the default setup.
#[derive(Default)]
pub(super) struct Setup {
    pub world: Option<SimWorld>,
    pub broker: &'static [(&'static str, &'static str)],
    pub zookeeper: &'static [(&'static str, &'static str)],
    /// The topic's settings, as the members of a JSON object.
    pub topic: &'static str,
}

/// The broker under test with its mock controller and mock leader. The `kraft` tests use another rig and controller.
pub(super) struct Fixture<R = Rig, C = MockController> {
    pub rig: R,
    pub shard: Rc<ShardServices>,
    pub world: SimWorld,
    pub leader: Rc<MockLeader>,
    pub controller: Rc<C>,
}

impl Deref for Fixture {
    type Target = Rig;

    fn deref(&self) -> &Rig {
        &self.rig
    }
}

/// Runs `test` when the broker has the metadata, and no role yet.
pub(super) fn run(test: impl AsyncFnOnce(Rc<Fixture>) + 'static) {
    run_with(Setup::default(), test);
}

/// For a test whose leader is the only ISR member, and takes writes with `acks=all`.
pub(super) fn run_with_min_isr_1(test: impl AsyncFnOnce(Rc<Fixture>) + 'static) {
    run_with(Setup { topic: r#""min.insync.replicas":"1""#, ..Setup::default() }, test);
}

pub(super) fn run_with(setup: Setup, test: impl AsyncFnOnce(Rc<Fixture>) + 'static) {
    let world = setup.world.unwrap_or_else(|| SimWorld::new(SimOptions::new(1)));
    // Each run has a new ZooKeeper. A restarted broker that it did not know would set its logs aside.
    let record = [("/thalweg", ""), ("/thalweg/disks", ""), ("/thalweg/disks/1", "{}")];
    let is_restart = world.read_file("/data/thalweg.disk").is_some();
    let nodes = [if is_restart { &record[..] } else { &[] }, setup.zookeeper].concat();
    // The mocks answer no probes.
    let settings = [&[("broker.probe.timeout.ms", "0")], setup.broker].concat();
    rig::run_on(&world.clone(), &settings, &nodes, async move |rig| {
        rig.store(TOPIC, setup.topic);
        let (leader, controller) = (MockLeader::start(&rig.shard.io), MockController::start(&rig.shard.io));
        let fixture = Rc::new(Fixture { shard: Rc::clone(&rig.shard), rig, world, leader, controller });
        fixture.update_metadata(&follower(0)).await;
        test(fixture).await;
    });
}

impl Fixture {
    /// UpdateMetadata with `state` for both partitions. Broker N is in the rack "rack-N".
    pub(super) async fn update_metadata(&self, state: &LeaderAndIsrPartition) {
        self.update_metadata_with_live(state, &[1, 2, 3, 7]).await;
    }

    /// Like [`update_metadata`](Self::update_metadata), with only the brokers in `live`.
    pub(super) async fn update_metadata_with_live(&self, state: &LeaderAndIsrPartition, live: &[i32]) {
        let mut request: UpdateMetadataRequest = self.metadata(1, &[TOPIC]);
        for partition in &mut request.topics[0].partitions {
            (partition.leader, partition.leader_epoch) = (state.leader, state.leader_epoch);
            (partition.isr, partition.replicas) = (state.isr.clone(), state.replicas.clone());
            partition.partition_epoch = state.partition_epoch;
        }
        let template = request.live_brokers.remove(0);
        for &id in live {
            let mut broker = template.clone();
            (broker.id, broker.rack, broker.endpoints[0].port) =
                (id, Some(format!("rack-{id}")), port(id).into());
            request.live_brokers.push(broker);
        }
        assert_eq!(self.connect().await.request(&request).await.unwrap().error_code, 0);
    }

    pub(super) fn leader_and_isr(&self, state: LeaderAndIsrPartition) -> LeaderAndIsrRequest {
        let live = LiveLeader { broker_id: 2, host: "127.0.0.1".to_owned(), port: port(2).into() };
        let mut request = LeaderAndIsrRequest { live_leaders: vec![live], ..self.roles(1, TOPIC) };
        request.topics[0].partitions = vec![state];
        request
    }

    /// Sends LeaderAndIsr, and returns the top-level error or else that of the first partition.
    pub(super) async fn send_leader_and_isr(&self, request: &LeaderAndIsrRequest) -> Outcome {
        let response = self.connect().await.request(request).await.unwrap();
        outcome(response.error_code)?;
        outcome(response.topics[0].partitions[0].error_code)
    }

    pub(super) async fn try_assign(&self, state: LeaderAndIsrPartition) -> Outcome {
        self.send_leader_and_isr(&self.leader_and_isr(state)).await
    }

    pub(super) async fn assign(&self, state: LeaderAndIsrPartition) {
        self.try_assign(state).await.unwrap();
    }

    pub(super) fn stop_replica(&self, leader_epoch: i32, delete: bool) -> StopReplicaRequest {
        let partitions = vec![StopReplicaPartition { index: 0, leader_epoch, delete }];
        let topics = vec![StopReplicaTopic { name: TOPIC.0.to_owned(), partitions }];
        StopReplicaRequest {
            controller_id: 7,
            controller_epoch: 1,
            broker_epoch: self.broker_epoch(),
            topics,
        }
    }

    /// Sends StopReplica, and returns the top-level error or else that of the first partition.
    pub(super) async fn send_stop_replica(&self, request: &StopReplicaRequest) -> Outcome {
        let response = self.connect().await.request(request).await.unwrap();
        outcome(response.error_code)?;
        outcome(response.partitions[0].error_code)
    }

    pub(super) async fn stop(&self, leader_epoch: i32, delete: bool) -> Outcome {
        self.send_stop_replica(&self.stop_replica(leader_epoch, delete)).await
    }

    /// How often the broker has made the controller send LeaderAndIsr again.
    pub(super) fn log_dir_events(&self) -> usize {
        self.zookeeper.tree.borrow().children(path::LOG_DIR_EVENTS).len()
    }
}

impl<R: 'static, C: 'static> Fixture<R, C> {
    pub(super) async fn pause(&self, seconds: u64) {
        self.shard.io.sleep(Duration::from_secs(seconds)).await;
    }

    pub(super) fn log(&self) -> Rc<Log> {
        self.shard.storage.log(PARTITION).unwrap()
    }

    pub(super) fn has_log(&self) -> bool {
        self.shard.storage.log(PARTITION).is_some()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.shard.replicas.is_leader(PARTITION)
    }

    /// The ISR that the controller has confirmed to the leader, and its partition epoch.
    pub(super) fn isr(&self) -> (Vec<i32>, i32) {
        let assignment = self.shard.replicas.assignment(PARTITION).expect("broker 1 leads");
        (assignment.isr, assignment.partition_epoch)
    }

    /// Starts a request that is expected to wait, and checks that it does.
    pub(super) async fn start_waiting<T: 'static>(
        self: &Rc<Self>,
        request: impl AsyncFnOnce(Rc<Self>) -> T + 'static,
    ) -> Waiting<T> {
        let task = self.shard.io.spawn("waiting request", request(Rc::clone(self)));
        let mut waiting = Waiting { io: self.shard.io.clone(), task };
        waiting.assert_waits().await;
        waiting
    }
}

/// A pending request. Its timeout is much longer than the second of virtual time that each of these methods waits.
pub(super) struct Waiting<T> {
    io: Io,
    task: Task<T>,
}

impl<T: 'static> Waiting<T> {
    async fn poll(&mut self) -> Option<T> {
        self.io.timeout(Duration::from_secs(1), &mut self.task).await.ok()
    }

    pub(super) async fn assert_waits(&mut self) {
        assert!(self.poll().await.is_none(), "the request was answered");
    }

    pub(super) async fn response(mut self) -> T {
        self.poll().await.expect("the request is answered")
    }
}
