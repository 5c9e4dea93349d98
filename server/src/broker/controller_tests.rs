//! Whole brokers on a simulated network and disk, standalone or with a simulated ZooKeeper.

mod admin;
mod failover;
mod nodes;
mod zookeeper;

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use thalweg_config::resolve;
use thalweg_engine::id::ShardId;
use thalweg_engine::io::sim::{SimOptions, SimRunner, SimWorld};
use thalweg_engine::reactor::MeshEnd;
use thalweg_engine::recovery::{RecoveryOptions, recover};
use thalweg_engine::runtime::{ShardContext, seeds};
use thalweg_engine::storage::Storage;
use thalweg_lifecycle::{StopRequest, identity};
use thalweg_metadata::Endpoint;
use thalweg_net::Peer;
use thalweg_runtime::Shard;
use thalweg_standalone::StandaloneFactory;
use thalweg_zookeeper::testing::{SessionStore, SimulatedZooKeeper, factory};

use super::services::ShardServices;
use crate::broker::Broker;
use crate::security::Connector;

/// Virtual time that anything may take.
const LIMIT: Duration = Duration::from_secs(120);
const ZOOKEEPER: &str = "127.0.0.1:2181";
const BROKERS_MAX: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Standalone,
    Cluster,
}

/// ZooKeeper and the client run on the runner's shard 0, and broker N on its shard N. Only broker 1 can be the controller.
struct Rig {
    runner: SimRunner,
    zookeeper: Rc<SimulatedZooKeeper>,
    brokers: Vec<Rc<ShardServices>>,
    /// What every broker has beside the rig's own.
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
        let zookeeper = SimulatedZooKeeper::start(runner.io(0), ZOOKEEPER.parse().unwrap());
        let mut rig = Rig { runner, zookeeper, brokers: Vec::new(), settings: settings.to_vec() };
        rig.add_broker(mode);
        rig
    }

    fn add_broker(&mut self, mode: Mode) {
        let id = self.brokers.len() + 1;
        let (dir, listener) = (format!("/data{id}"), format!("PLAINTEXT://127.0.0.1:909{id}"));
        let settings = [
            ("broker.id", &*id.to_string()),
            ("log.dirs", &dir),
            ("listeners", &listener),
            ("zookeeper.connect", ZOOKEEPER),
            ("cluster.controller.enable", if id == 1 { "true" } else { "false" }),
            ("num.partitions", "3"),
        ];
        let config =
            resolve(settings.into_iter().chain(self.settings.iter().copied()).collect(), 1).unwrap().0;
        self.runner.world().make_dirs(&dir).unwrap();
        let identity = identity::read_with(&config, &[PathBuf::from(&dir)], |_| Ok(None)).unwrap();
        let control_plane = match mode {
            Mode::Standalone => Box::new(StandaloneFactory::default()),
            Mode::Cluster => factory(&config, SessionStore::Memory(Arc::default())),
        };
        let broker = Broker::new(config, identity, control_plane, StopRequest::default());
        let (io, options) = (self.runner.io(id).clone(), broker.engine_options());
        let opening = async move {
            let recovery = RecoveryOptions {
                dirs: options.dirs.clone(),
                failed_dirs: Vec::new(),
                shards: 1,
                options: Arc::new(options.default_log_options.clone()),
                memory_bytes_max: options.cache_bytes,
            };
            let recovered = recover(&io, &recovery).await.unwrap();
            let storage = Storage::open(&io, seeds(&options, &recovered).remove(0)).await.unwrap();
            ShardContext { id: ShardId(0), shards: 1, io, storage }
        };
        let context = self.runner.run(id, LIMIT, opening).unwrap();
        let shard = broker.shard(&Shard::attached(context, MeshEnd::wire(1).remove(0)));
        self.brokers.push(Rc::clone(&shard));
        self.runner.io(id).spawn("broker", async move { broker.run(shard).await }).detach();
        self.settle();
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

    fn ask<R: Request + 'static>(&self, version: i16, request: R) -> R::Response {
        self.connected(async move |mut peer| peer.client_request(R::KEY, version, &request).await.unwrap())
    }

    fn create(&self, name: &str, partitions: i32) {
        let request = CreateTopicsRequest::default().with_topics(vec![topic(name, partitions, 1)]);
        assert_eq!(self.ask(7, request).topics[0].error_code, 0);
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
