//! One whole cluster member on a simulated disk and network, with a simulated ZooKeeper. The test plays its controller.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_config::resolve;
use thalweg_controller::testing::node::{self, TopicNode, path};
use thalweg_controller::testing::{Op, SessionStore, SimulatedZooKeeper, cluster, factory};
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::reactor::{Io, MeshEnd};
use thalweg_engine_core::recovery::{RecoveryOptions, recover_with};
use thalweg_engine_core::runtime::{ShardContext, seeds};
use thalweg_engine_core::storage::Storage;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_lifecycle::{StopRequest, identity};
use thalweg_metadata::Endpoint;
use thalweg_net::Peer;
use thalweg_protocol::control::{
    LeaderAndIsrPartition, LeaderAndIsrRequest, LeaderAndIsrTopic, UpdateMetadataBroker,
    UpdateMetadataEndpoint, UpdateMetadataPartition, UpdateMetadataRequest, UpdateMetadataTopic,
};
use thalweg_runtime::Shard;
use uuid::Uuid;

use super::BrokerInstance;
use super::services::ShardServices;

/// The timeout of a test, in virtual time.
const LIMIT: Duration = Duration::from_secs(600);

const SETTINGS: [(&str, &str); 6] = [
    ("broker.id", "1"),
    ("listeners", "PLAINTEXT://127.0.0.1:9092"),
    ("log.dirs", "/data"),
    ("zookeeper.connect", "127.0.0.1:2181"),
    ("cluster.controller.enable", "false"),
    ("auto.create.topics.enable", "false"),
];

/// Name, id and number of partitions.
pub(crate) type Topic = (&'static str, u128, i32);

/// One simulated cluster member, with its ZooKeeper.
pub(crate) struct Rig {
    pub broker: Rc<BrokerInstance>,
    pub shard: Rc<ShardServices>,
    pub zookeeper: Rc<SimulatedZooKeeper>,
}

/// Runs `test` with a broker that has had time to register. ZooKeeper starts with `nodes`, and with broker 7
/// as the controller.
pub(crate) fn run(nodes: &[(&str, &str)], test: impl AsyncFnOnce(Rig) + 'static) {
    run_on(&SimWorld::new(SimOptions::new(1)), &[], nodes, test);
}

/// Like [`run`](Self::run), on a given simulated machine and with more `settings` for the broker.
pub(crate) fn run_on(
    world: &SimWorld,
    settings: &[(&str, &str)],
    nodes: &[(&str, &str)],
    test: impl AsyncFnOnce(Rig) + 'static,
) {
    world.make_dirs("/data").unwrap();
    let runner = SimRunner::new(world, 2);
    let zookeeper = SimulatedZooKeeper::start(runner.io(1), "127.0.0.1:2181".parse().unwrap());
    let controller =
        [(path::CONTROLLER, r#"{"version":1,"brokerid":7,"timestamp":"1"}"#), (path::CONTROLLER_EPOCH, "1")];
    controller.iter().chain(nodes).for_each(|(path, data)| zookeeper.change(&[Op::create(*path, *data)]));
    let config = resolve(SETTINGS.iter().chain(settings).copied().collect(), 1).unwrap().0;
    let identity = identity::read_with(&config, &[PathBuf::from("/data")], |_| Ok(None)).unwrap();
    let control_plane = factory(&config, SessionStore::Memory(Arc::default()));
    let broker = Rc::new(BrokerInstance::new(config, identity, control_plane, StopRequest::default()));
    let io = runner.io(0).clone();
    let tested = runner.run(0, LIMIT, async move {
        let context = open_shard(&io, &broker).await;
        let shard = broker.shard(&Shard::attached(context, MeshEnd::for_shards(1).remove(0)));
        let (running, on) = (Rc::clone(&broker), Rc::clone(&shard));
        io.spawn("broker", async move { running.run(on).await }).detach();
        let rig = Rig { broker, shard, zookeeper };
        rig.pause(2).await;
        test(rig).await;
    });
    (0..2).for_each(|shard| runner.io(shard).shutdown());
    tested.unwrap();
}

/// Recovers the log directories, and opens them for a broker with one shard.
pub(crate) async fn open_shard(io: &Io, broker: &BrokerInstance) -> ShardContext {
    let options = broker.engine_options();
    let (dirs, defaults) = (options.dirs.clone(), Arc::new(options.default_log_options.clone()));
    let memory_bytes_max = options.cache_bytes;
    let recovery =
        RecoveryOptions { dirs, failed_dirs: Vec::new(), journals: 1, options: defaults, memory_bytes_max };
    let seed = seeds(&options, &recover_with(io, &recovery, broker.handover()).await.unwrap()).remove(0);
    ShardContext {
        id: ShardId(0),
        shards: 1,
        io: io.clone(),
        storage: Storage::open(io, seed).await.unwrap(),
    }
}

impl Rig {
    pub(crate) async fn pause(&self, seconds: u64) {
        self.shard.io.sleep(Duration::from_secs(seconds)).await;
    }

    pub(crate) async fn connect(&self) -> Peer {
        let at = Endpoint { host: "127.0.0.1".to_owned(), port: 9092 };
        Peer::connect(&self.shard.io, &self.shard.connector, &at, "test", LIMIT).await.unwrap()
    }

    /// Writes a node, whether it exists or not.
    pub(crate) fn put(&self, path: &str, data: impl Into<Vec<u8>>) {
        let exists = self.zookeeper.tree.borrow().get(path).is_some();
        self.zookeeper.change(&[if exists { Op::set(path, data, -1) } else { Op::create(path, data) }]);
    }

    /// Puts a topic into ZooKeeper, with its `settings` as the members of a JSON object.
    pub(crate) fn store(&self, (name, id, partitions): Topic, settings: &str) {
        self.put(
            &path::config(&format!("topics/{name}")),
            format!(r#"{{"version":1,"config":{{{settings}}}}}"#),
        );
        let replicas: Vec<_> = (0..partitions).map(|_| vec![1]).collect();
        self.put(&path::topic(name), node::write(&TopicNode::new(Uuid::from_u128(id), &replicas)));
        self.put(&path::partitions(name), "");
        for index in 0..partitions {
            self.put(&path::partition(name, index), "");
            self.put(&path::state(name, index), "");
        }
    }

    /// The controller's UpdateMetadata: broker 1 leads every partition.
    pub(crate) fn metadata(&self, controller_epoch: i32, topics: &[Topic]) -> UpdateMetadataRequest {
        let partition = |index| UpdateMetadataPartition {
            index,
            controller_epoch,
            leader: 1,
            leader_epoch: 0,
            isr: vec![1],
            partition_epoch: 0,
            replicas: vec![1],
            offline_replicas: Vec::new(),
        };
        let topic = |(name, id, partitions): &Topic| UpdateMetadataTopic {
            name: (*name).to_owned(),
            id: Uuid::from_u128(*id),
            partitions: (0..*partitions).map(partition).collect(),
        };
        let (host, listener) = ("127.0.0.1".to_owned(), "PLAINTEXT".to_owned());
        let endpoints = vec![UpdateMetadataEndpoint { port: 9092, host, listener, security_protocol: 0 }];
        UpdateMetadataRequest {
            controller_id: 7,
            controller_epoch,
            broker_epoch: self.broker_epoch(),
            topics: topics.iter().map(topic).collect(),
            live_brokers: vec![UpdateMetadataBroker { id: 1, endpoints, rack: None }],
        }
    }

    /// The controller's LeaderAndIsr: broker 1 leads every partition of the topic.
    pub(crate) fn roles(&self, controller_epoch: i32, (name, id, partitions): Topic) -> LeaderAndIsrRequest {
        let partition = |index| LeaderAndIsrPartition {
            index,
            controller_epoch,
            leader: 1,
            leader_epoch: 0,
            isr: vec![1],
            partition_epoch: 0,
            replicas: vec![1],
            adding_replicas: Vec::new(),
            removing_replicas: Vec::new(),
            is_new: true,
            leader_recovery_state: 0,
        };
        let partitions = (0..partitions).map(partition).collect();
        LeaderAndIsrRequest {
            controller_id: 7,
            controller_epoch,
            broker_epoch: self.broker_epoch(),
            kind: 0,
            topics: vec![LeaderAndIsrTopic { name: name.to_owned(), id: Uuid::from_u128(id), partitions }],
            live_leaders: Vec::new(),
        }
    }

    /// Sends [`metadata`](Self::metadata), and gives the broker time to apply it.
    pub(crate) async fn send_metadata(&self, controller_epoch: i32, topics: &[Topic]) {
        let request = self.metadata(controller_epoch, topics);
        assert_eq!(self.connect().await.request(&request).await.unwrap().error_code, 0);
        self.pause(1).await;
    }

    /// Sends [`roles`](Self::roles), and gives the broker time to apply them.
    pub(crate) async fn send_roles(&self, controller_epoch: i32, topic: Topic) {
        let request = self.roles(controller_epoch, topic);
        assert_eq!(self.connect().await.request(&request).await.unwrap().error_code, 0);
        self.pause(1).await;
    }

    /// Makes ZooKeeper unreachable for a while, from now on.
    pub(crate) fn disconnect_zookeeper(&self, seconds: u64) {
        self.zookeeper.open.set(false);
        self.zookeeper.disconnect();
        let (io, zookeeper) = (self.shard.io.clone(), Rc::clone(&self.zookeeper));
        let heal = async move {
            io.sleep(Duration::from_secs(seconds)).await;
            zookeeper.open.set(true);
        };
        self.shard.io.spawn("heal", heal).detach();
    }

    pub(crate) fn broker_epoch(&self) -> i64 {
        cluster(&self.shard.lifecycle).broker_epoch().unwrap()
    }
}
