//! Whole brokers on a simulated network and disk, standalone, with a simulated ZooKeeper or etcd, or with a model of a KRaft controller.

mod admin;
mod cost;
mod failover;
mod kafka_metrics;
mod kraft;
mod members;
mod nodes;
mod store;

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use thalweg_config::resolve;
use thalweg_controller::testing::{SessionStore, SimulatedZooKeeper};
use thalweg_controller_model::{CLUSTER_ID, Settings, SimulatedEtcd, SimulatedNodeStore, SimulatedQuorum};
use thalweg_engine_core::format::meta_properties::{self, MetaProperties, MetaVersion};
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::reactor::MeshEnd;
use thalweg_engine_core::recovery::{RecoveryOptions, recover_with};
use thalweg_engine_core::runtime::{ShardContext, seeds};
use thalweg_engine_core::storage::Storage;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_lifecycle::{StopRequest, identity};
use thalweg_metadata::Endpoint;
use thalweg_net::Peer;
use thalweg_runtime::Shard;
use thalweg_standalone::StandaloneFactory;
use uuid::Uuid;

use super::services::ShardServices;
use crate::broker::BrokerInstance;
use thalweg_net::Connector;

/// The timeout of a test, in virtual time.
const LIMIT: Duration = Duration::from_secs(120);
const STORE: &str = "127.0.0.1:2181";
const CONTROLLER: &str = "127.0.0.1:9090";
const BROKERS_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Standalone,
    ZooKeeper,
    Etcd,
    KRaft,
}

fn on_each_store(test: impl Fn(Mode)) {
    for mode in [Mode::ZooKeeper, Mode::Etcd] {
        println!("On {mode:?}");
        test(mode);
    }
}

/// The control plane and the client run on the runner's shard 0, and broker N on its shard N. Without KRaft only broker 1 can be
/// the controller.
struct Rig {
    runner: SimRunner,
    store: Rc<dyn SimulatedNodeStore>,
    quorum: Option<Rc<SimulatedQuorum>>,
    brokers: Vec<Rc<ShardServices>>,
    /// Settings for every broker, in addition to the rig's defaults.
    settings: Vec<(&'static str, &'static str)>,
}

impl Drop for Rig {
    fn drop(&mut self) {
        (0..=BROKERS_MAX).for_each(|shard| self.runner.io(shard).shutdown());
    }
}

impl Rig {
    fn new(mode: Mode) -> Rig {
        Rig::with(mode, &[])
    }

    fn with(mode: Mode, settings: &[(&'static str, &'static str)]) -> Rig {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1 + BROKERS_MAX);
        let store: Rc<dyn SimulatedNodeStore> = match mode {
            Mode::Etcd => SimulatedEtcd::start(&[(runner.io(0).clone(), STORE.parse().unwrap())]),
            _ => SimulatedZooKeeper::start(runner.io(0), STORE.parse().unwrap()),
        };
        let quorum = (mode == Mode::KRaft).then(|| {
            let settings = Settings::new(vec![(3000, CONTROLLER.parse().unwrap())]);
            SimulatedQuorum::start(Settings { default_partitions: 3, ..settings }, &[runner.io(0).clone()])
        });
        let mut rig = Rig { runner, store, quorum, brokers: Vec::new(), settings: settings.to_vec() };
        rig.add_broker(mode);
        rig
    }

    fn add_broker(&mut self, mode: Mode) {
        let id = self.brokers.len() + 1;
        let broker = self.new_broker(id, mode);
        let (io, options, handover) =
            (self.runner.io(id).clone(), broker.engine_options(), broker.handover());
        let opening = async move {
            let recovery = RecoveryOptions {
                dirs: options.dirs.clone(),
                failed_dirs: Vec::new(),
                journals: 1,
                options: Arc::new(options.default_log_options.clone()),
                memory_bytes_max: options.cache_bytes,
            };
            let recovered = recover_with(&io, &recovery, handover).await.unwrap();
            let storage = Storage::open(&io, seeds(&options, &recovered).remove(0)).await.unwrap();
            ShardContext { id: ShardId(0), shards: 1, io, storage }
        };
        let context = self.runner.run(id, LIMIT, opening).unwrap();
        let shard = broker.shard(&Shard::attached(context, MeshEnd::for_shards(1).remove(0)));
        self.brokers.push(Rc::clone(&shard));
        self.runner.io(id).spawn("broker", async move { broker.run(shard).await }).detach();
        self.settle();
    }

    fn new_broker(&self, id: usize, mode: Mode) -> BrokerInstance {
        let (dir, listener) = (format!("/data{id}"), format!("PLAINTEXT://127.0.0.1:909{id}"));
        let (number, voters) = (id.to_string(), format!("3000@{CONTROLLER}"));
        let mut settings = vec![("log.dirs", &*dir), ("listeners", &listener)];
        settings.extend(match mode {
            Mode::KRaft => [
                ("node.id", &*number),
                ("process.roles", "broker"),
                ("controller.quorum.voters", &voters),
                ("controller.listener.names", "CONTROLLER"),
            ],
            Mode::Standalone | Mode::ZooKeeper | Mode::Etcd => [
                ("broker.id", &*number),
                (if mode == Mode::Etcd { "etcd.endpoints" } else { "zookeeper.connect" }, STORE),
                ("cluster.controller.enable", if id == 1 { "true" } else { "false" }),
                ("num.partitions", "3"),
            ],
        });
        let config =
            resolve(settings.into_iter().chain(self.settings.iter().copied()).collect(), 1).unwrap().0;
        self.runner.world().make_dirs(&dir).unwrap();
        let formatted = (mode == Mode::KRaft).then(|| (self.format(&dir, id), None));
        let identity =
            identity::read_with(&config, &[PathBuf::from(&dir)], |_| Ok(formatted.clone())).unwrap();
        let control_plane = match mode {
            Mode::Standalone => Box::new(StandaloneFactory::default()),
            Mode::ZooKeeper | Mode::Etcd => {
                thalweg_controller::testing::factory(&config, SessionStore::Memory(Arc::default()))
            }
            Mode::KRaft => thalweg_kraft::testing::factory(&config, &identity),
        };
        BrokerInstance::new(config, identity, control_plane, StopRequest::default())
    }

    fn format(&self, dir: &str, id: usize) -> MetaProperties {
        let properties = MetaProperties {
            version: MetaVersion::KRaft,
            cluster_id: Some(CLUSTER_ID.to_owned()),
            node_id: Some(id as i32),
            directory_id: Some(Uuid::from_u128(1_000 + id as u128)),
        };
        let path = format!("{dir}/{}", meta_properties::FILE_NAME);
        self.runner.world().put_file(path, &meta_properties::encode(&properties)).unwrap();
        properties
    }

    /// Lets enough virtual time pass for the controller and the brokers to finish what they can.
    fn settle(&self) {
        self.runner.run_for(Duration::from_secs(3)).unwrap();
    }

    /// Runs `work` with a connection to broker 1.
    fn connected<T: 'static>(&self, work: impl AsyncFnOnce(Peer) -> T + 'static) -> T {
        let io = self.runner.io(0).clone();
        let client = async move {
            let at = Endpoint { host: "127.0.0.1".to_owned(), port: 9091 };
            let connector = Arc::new(Connector::plain("PLAINTEXT"));
            work(Peer::connect(&io, &connector, &at, "test", LIMIT).await.unwrap()).await
        };
        self.runner.run(0, LIMIT, client).unwrap()
    }

    fn call<R: Request + 'static>(&self, version: i16, request: R) -> R::Response {
        self.connected(async move |mut peer| peer.client_request(R::KEY, version, &request).await.unwrap())
    }

    fn create(&self, name: &str, partitions: i32) {
        let request = CreateTopicsRequest::default().with_topics(vec![topic(name, partitions, 1)]);
        assert_eq!(self.call(7, request).topics[0].error_code, 0);
    }

    /// The topics that clients of broker 1 see, with their numbers of partitions, ordered by name.
    fn topics(&self) -> Vec<(String, usize)> {
        let image = self.brokers[0].metadata.image();
        let mut topics: Vec<_> =
            image.topics().map(|topic| (topic.name.clone(), topic.partitions.len())).collect();
        topics.sort();
        topics
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn topic(name: &str, partitions: i32, replication_factor: i16) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(TopicName(text(name)))
        .with_num_partitions(partitions)
        .with_replication_factor(replication_factor)
}
