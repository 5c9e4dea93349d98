//! BrokerInstance 1 under the model of a controller. Brokers 2 and 3 exist only as registrations; 2 is the [`MockLeader`].

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::fetch_request::ReplicaState;
use kafka_protocol::protocol::StrBytes;
use thalweg_config::resolve;
use thalweg_controller_model::{CLUSTER_ID, Partition, Settings, SimulatedQuorum};
use thalweg_engine_core::format::meta_properties;
use thalweg_engine_core::reactor::MeshEnd;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_lifecycle::{StopRequest, identity};
use thalweg_messages::metadata::register_broker_record::BrokerEndpoint;
use thalweg_messages::metadata::{
    BrokerRegistrationChangeRecord, ConfigRecord, PartitionChangeRecord, PartitionRecord, Record,
    RegisterBrokerRecord, TopicRecord,
};
use thalweg_metadata::directory;
use thalweg_runtime::Shard;
use uuid::Uuid;

use super::super::client::Fetch;
use super::super::fixture::{self, Outcome, TOPIC, TOPIC_ID, outcome};
use super::super::mock::{MockLeader, port};
use crate::broker::BrokerInstance;
use crate::broker::rig::open_shard;

/// The broker epoch of brokers 2 and 3.
pub(super) const BROKER_EPOCH: i64 = 1_000;
/// The id of the log directory that works.
pub(super) const DIRECTORY: Uuid = Uuid::from_u128(1_001);

const SETTINGS: [(&str, &str); 7] = [
    ("process.roles", "broker"),
    ("node.id", "1"),
    ("listeners", "PLAINTEXT://127.0.0.1:9092"),
    ("log.dirs", "/data"),
    ("controller.quorum.voters", "7@127.0.0.1:9098"),
    ("controller.listener.names", "CONTROLLER"),
    // The batches of these tests have a timestamp far in the future.
    ("log.message.timestamp.after.max.ms", "9223372036854775807"),
];

pub(super) type Fixture = fixture::Fixture<Rc<BrokerInstance>, SimulatedQuorum>;

/// A test's overrides of the default setup.
#[derive(Default)]
pub(super) struct Setup {
    pub world: Option<SimWorld>,
    pub broker: &'static [(&'static str, &'static str)],
    /// Records that are in the metadata log before the broker registers. Its registration changes no
    /// partition, unless the controller `notices_restart`.
    pub records: Vec<Record>,
    pub notices_restart: bool,
    pub stop: StopRequest,
    /// The leader epoch of each offset in broker 2's log.
    pub epochs_of_2: Vec<i32>,
}

/// Runs `test` when the broker is unfenced, in a cluster without topics.
pub(super) fn run(test: impl AsyncFnOnce(Rc<Fixture>) + 'static) {
    run_with(Setup::default(), test);
}

pub(super) fn run_with(setup: Setup, test: impl AsyncFnOnce(Rc<Fixture>) + 'static) {
    let world = setup.world.unwrap_or_else(|| SimWorld::new(SimOptions::new(1)));
    let broker = Rc::new(formatted_broker(&world, setup.broker, setup.stop));
    let runner = SimRunner::new(&world, 2);
    let settings = Settings::new(vec![(7, "127.0.0.1:9098".parse().unwrap())]);
    let (controller, io) = (SimulatedQuorum::start(settings, &[runner.io(1).clone()]), runner.io(0).clone());
    let tested = runner.run(0, Duration::from_secs(600), async move {
        io.sleep(Duration::from_millis(100)).await;
        controller.write(
            [vec![registration(2, BROKER_EPOCH, 2), registration(3, BROKER_EPOCH, 3)], setup.records]
                .concat(),
        );
        controller.miss_restart_of((!setup.notices_restart).then_some(1));
        let leader = MockLeader::start(&io);
        leader.log(0).epochs = setup.epochs_of_2;
        let context = open_shard(&io, &broker).await;
        let shard = broker.shard(&Shard::attached(context, MeshEnd::for_shards(1).remove(0)));
        let (running, on) = (Rc::clone(&broker), Rc::clone(&shard));
        io.spawn("broker", async move { running.run(on).await }).detach();
        let fixture = Rc::new(Fixture { rig: broker, shard, world, leader, controller });
        fixture.until(|| fixture.shard.metadata.image().live_broker(1).is_some()).await;
        test(fixture).await;
    });
    (0..2).for_each(|shard| runner.io(shard).shutdown());
    tested.unwrap();
}

fn formatted_broker(world: &SimWorld, settings: &[(&str, &str)], stop: StopRequest) -> BrokerInstance {
    let directory_id = thalweg_engine_core::format::topic_id::format(DIRECTORY);
    let file = format!("version=1\nnode.id=1\ncluster.id={CLUSTER_ID}\ndirectory.id={directory_id}\n");
    world.make_dirs("/data").unwrap();
    world.put_file("/data/meta.properties", file.as_bytes()).unwrap();
    let config = resolve(SETTINGS.iter().chain(settings).copied().collect(), 1).unwrap().0;
    let properties = meta_properties::decode(file.as_bytes()).unwrap();
    let identity =
        identity::read_with(&config, &[PathBuf::from("/data")], |_| Ok(Some((properties.clone(), None))))
            .unwrap();
    let control_plane = thalweg_kraft::testing::factory(&config, &identity);
    BrokerInstance::new(config, identity, control_plane, stop)
}

/// An unfenced broker that listens at the address of broker `at`.
pub(super) fn registration(broker_id: i32, broker_epoch: i64, at: i32) -> Record {
    let (name, host) = (StrBytes::from_static_str("PLAINTEXT"), StrBytes::from_static_str("127.0.0.1"));
    let end_points = vec![BrokerEndpoint { name, host, port: port(at), security_protocol: 0 }];
    RegisterBrokerRecord { broker_id, broker_epoch, end_points, fenced: false, ..Default::default() }.into()
}

pub(super) fn fencing(broker_id: i32, is_fenced: bool) -> Record {
    let fenced = if is_fenced { 1 } else { -1 };
    BrokerRegistrationChangeRecord { broker_id, broker_epoch: BROKER_EPOCH, fenced, ..Default::default() }
        .into()
}

/// Partition 0 on brokers 1, 2 and 3, in leader epoch 5.
pub(super) fn partition(leader: i32, isr: &[i32]) -> PartitionRecord {
    PartitionRecord {
        topic_id: TOPIC_ID,
        partition_id: 0,
        replicas: vec![1, 2, 3],
        directories: vec![DIRECTORY, directory::UNASSIGNED, directory::UNASSIGNED],
        isr: isr.to_vec(),
        leader,
        leader_epoch: 5,
        partition_epoch: 50,
        ..Default::default()
    }
}

/// The topic with this one partition.
pub(super) fn topic(partition: PartitionRecord, settings: &[(&'static str, &'static str)]) -> Vec<Record> {
    let topic = TopicRecord { name: StrBytes::from_static_str(TOPIC.0), topic_id: partition.topic_id };
    let settings = settings.iter().map(|(key, value)| setting(key, value));
    [topic.into()].into_iter().chain(settings).chain([partition.into()]).collect()
}

pub(super) fn setting(key: &'static str, value: &'static str) -> Record {
    let [resource_name, name, value] = [TOPIC.0, key, value].map(StrBytes::from_static_str);
    ConfigRecord { resource_type: 2, resource_name, name, value: Some(value) }.into()
}

/// A change of partition 0 that keeps the leader epoch.
pub(super) fn isr_change(isr: &[i32]) -> PartitionChangeRecord {
    PartitionChangeRecord {
        topic_id: TOPIC_ID,
        partition_id: 0,
        isr: Some(isr.to_vec()),
        ..Default::default()
    }
}

impl Fixture {
    /// Appends one batch to the metadata log, and leaves the broker time to apply it.
    pub(super) async fn write(&self, records: Vec<Record>) {
        self.controller.write(records);
        self.pause(1).await;
    }

    /// Partition 0 as the controller has it.
    pub(super) fn state(&self) -> Partition {
        self.controller.state().topics[TOPIC.0].partitions[0].clone()
    }

    pub(super) fn is_marked_lost(&self) -> bool {
        self.state().directories[0] == directory::LOST
    }

    pub(super) async fn until(&self, condition: impl Fn() -> bool) {
        for _ in 0..600 {
            if condition() {
                return;
            }
            self.shard.io.sleep(Duration::from_millis(100)).await;
        }
        panic!("not reached within a minute: {:#?}", self.controller.state().topics);
    }

    /// A Kafka follower reports that it has everything below `offset`. It sends no ApiVersions first.
    pub(super) async fn fetch_as(
        &self,
        version: i16,
        (follower, broker_epoch): (i32, i64),
        offset: i64,
    ) -> Outcome {
        let state =
            ReplicaState::default().with_replica_id(BrokerId(follower)).with_replica_epoch(broker_epoch);
        let mut request = Fetch::by(-1, offset).request().with_replica_state(state);
        if version >= 18 {
            request.topics[0].partitions[0].high_watermark = 0;
        }
        outcome(self.call(version, &request).await.responses[0].partitions[0].error_code)
    }

    /// Like [`fetch_as`](Self::fetch_as), with the follower's current broker epoch.
    pub(super) async fn report(&self, follower: i32, offset: i64) {
        self.fetch_as(18, (follower, BROKER_EPOCH), offset).await.unwrap();
    }
}
