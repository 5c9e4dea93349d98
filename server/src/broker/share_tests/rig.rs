//! The broker, with the topic "work" of two partitions, one on each shard. The group starts at the earliest offset.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_config::resolve;
use thalweg_coordinator::share_state::ShareKey;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::reactor::{Io, MeshEnd};
use thalweg_engine_core::recovery::{RecoveryOptions, recover};
use thalweg_engine_core::runtime::{ShardContext, seeds};
use thalweg_engine_core::storage::Storage;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_lifecycle::{StopRequest, identity};
use thalweg_metadata::{Alteration, ConfigEdit, ConfigResource, EditKind, Endpoint, TopicSpec};
use thalweg_net::Peer;
use thalweg_protocol::batch::BatchBuilder;
use thalweg_runtime::{Shard, call_on};
use thalweg_share::ShareStatistics;
use thalweg_standalone::StandaloneFactory;
use uuid::Uuid;

use super::member::{GROUP, Member};
use crate::broker::{BrokerInstance, ShardServices};

/// The timeout of a test, in virtual time.
const LIMIT: Duration = Duration::from_secs(3600);

const SETTINGS: [(&str, &str); 7] = [
    ("broker.id", "1"),
    ("listeners", "PLAINTEXT://127.0.0.1:9092"),
    ("log.dirs", "/data"),
    ("num.shards", "2"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.share.max.share.sessions", "4"),
    ("group.share.max.size", "4"),
];

/// A simulated standalone broker with two shards.
#[derive(Clone)]
pub(super) struct Rig {
    pub world: SimWorld,
    pub io: Io,
    pub shards: Vec<Rc<ShardServices>>,
}

pub(super) fn run(test: impl AsyncFnOnce(Rig) + 'static) {
    run_with(&[], test);
}

pub(super) fn run_with(settings: &[(&str, &str)], test: impl AsyncFnOnce(Rig) + 'static) {
    run_on(&SimWorld::new(SimOptions::new(1)), settings, test);
}

/// Cuts the power when `test` returns, and returns the machine's state at the next boot.
pub(super) fn crash_after(test: impl AsyncFnOnce(Rig) + 'static) -> SimWorld {
    let world = SimWorld::new(SimOptions::new(1));
    run_on(&world, &[], test);
    world.power_loss()
}

/// Starts a broker on `world`, which may hold the data of an earlier one. It is not shut down.
pub(super) fn run_on(world: &SimWorld, settings: &[(&str, &str)], test: impl AsyncFnOnce(Rig) + 'static) {
    world.make_dirs("/data").unwrap();
    let runner = SimRunner::new(world, 2);
    let rig = Rig { world: world.clone(), io: runner.io(0).clone(), shards: start(&runner, settings) };
    let tested = runner.run(0, LIMIT, async move {
        rig.pause(2).await;
        if rig.shards[0].metadata.image().topic("work").is_none() {
            rig.create_topic("work", &[]).await;
            rig.set_group("share.auto.offset.reset", "earliest").await;
            for index in 0..2 {
                rig.shards[0].share_state.initialize(&rig.key(index), 1, -1).await.unwrap();
            }
        }
        test(rig).await;
    });
    (0..2).for_each(|shard| runner.io(shard).shutdown());
    tested.unwrap();
}

fn start(runner: &SimRunner, settings: &[(&str, &str)]) -> Vec<Rc<ShardServices>> {
    let config = resolve(SETTINGS.iter().chain(settings).copied().collect(), 2).unwrap().0;
    let mut identity = identity::read_with(&config, &[PathBuf::from("/data")], |_| Ok(None)).unwrap();
    identity.cluster_id = "AAAAAAAAAAAAAAAAAAAAAg".to_owned();
    let broker = Rc::new(BrokerInstance::new(
        config,
        identity,
        Box::<StandaloneFactory>::default(),
        StopRequest::default(),
    ));
    let (options, io) = (broker.engine_options(), runner.io(0).clone());
    let recovery = RecoveryOptions {
        dirs: options.dirs.clone(),
        failed_dirs: Vec::new(),
        journals: 1,
        options: Arc::new(options.default_log_options.clone()),
        memory_bytes_max: options.cache_bytes,
    };
    let recovered = runner.run(0, LIMIT, async move { recover(&io, &recovery).await.unwrap() }).unwrap();
    let shards = Rc::new(RefCell::new(Vec::new()));
    for (index, (seed, end)) in
        seeds(&options, &recovered).into_iter().zip(MeshEnd::for_shards(2)).enumerate()
    {
        let (io, broker, shards) = (runner.io(index).clone(), Rc::clone(&broker), Rc::clone(&shards));
        let build = async move {
            let (id, storage) = (seed.shard, Storage::open(&io, seed).await.unwrap());
            let shard = broker.shard(&Shard::attached(ShardContext { id, shards: 2, io, storage }, end));
            shards.borrow_mut().push(shard);
        };
        runner.run(index, LIMIT, build).unwrap();
    }
    for shard in shards.borrow().iter() {
        let (broker, services) = (Rc::clone(&broker), Rc::clone(shard));
        shard.io.spawn("broker", async move { broker.run(services).await }).detach();
    }
    shards.take()
}

/// A batch of `count` records, with the keys "k0", "k1" and so on.
pub(super) fn batch(timestamp: i64, count: usize, value: &[u8]) -> BatchBuilder {
    (0..count).fold(BatchBuilder::new(), |batch, at| {
        batch.record(timestamp, Some(format!("k{at}").as_bytes()), Some(value))
    })
}

impl Rig {
    pub(super) async fn pause(&self, seconds: u64) {
        self.io.sleep(Duration::from_secs(seconds)).await;
    }

    /// How long `work` takes, in whole milliseconds of virtual time.
    pub(super) async fn time<T>(&self, work: impl Future<Output = T>) -> (T, u128) {
        let began = self.io.now();
        (work.await, self.io.now().since(began).as_millis())
    }

    pub(super) fn topic_id(&self, name: &str) -> Uuid {
        self.shards[0].metadata.image().topic(name).unwrap().id
    }

    pub(super) fn key(&self, partition: i32) -> ShareKey {
        ShareKey { group: StrBytes::from_static_str(GROUP), topic: self.topic_id("work"), partition }
    }

    pub(super) async fn member(&self, id: &'static str) -> Member {
        let at = Endpoint { host: "127.0.0.1".to_owned(), port: 9092 };
        let peer = Peer::connect(&self.io, &self.shards[0].connector, &at, "test", LIMIT).await.unwrap();
        Member::new(peer, id, self.topic_id("work"))
    }

    pub(super) async fn create_topic(&self, name: &str, settings: &[(&str, &str)]) {
        let configs =
            settings.iter().map(|(key, value)| (key.to_string(), Some(value.to_string()))).collect();
        let spec = TopicSpec { partitions: 2, configs, ..TopicSpec::with_defaults(name.to_owned()) };
        self.shards[0].control_plane.auto_create_topics(vec![spec]).await.remove(0).unwrap();
    }

    pub(super) async fn set(&self, resource: ConfigResource, name: &str, value: &str) {
        let edits =
            vec![ConfigEdit { name: name.to_owned(), kind: EditKind::Set, value: Some(value.to_owned()) }];
        let alteration = Alteration { resource, edits, replaces: false };
        self.shards[0].control_plane.alter_configs(vec![alteration], false).await.remove(0).unwrap();
    }

    pub(super) async fn set_group(&self, name: &str, value: &str) {
        self.set(ConfigResource::Group(GROUP.to_owned()), name, value).await;
    }

    /// Runs `work` with a log, on its shard.
    pub(super) async fn with_log<T: Send + 'static, F: Future<Output = T> + 'static>(
        &self,
        (topic, index): (&str, i32),
        work: impl FnOnce(Rc<Log>) -> F + Send + 'static,
    ) -> T {
        let (id, here) = (PartitionId { topic: self.topic_id(topic), index }, &self.shards[0]);
        call_on(here, here.owning_shard(id), move |there| work(there.storage.log(id).unwrap())).await.unwrap()
    }

    pub(super) async fn append(&self, index: i32, batch: Vec<u8>) {
        self.with_log(("work", index), async |log| log.append(Bytes::from(batch)).await.unwrap()).await;
    }

    /// Appends `batches` batches of ten records to partition 0.
    pub(super) async fn produce(&self, batches: usize) {
        for _ in 0..batches {
            self.append(0, batch(self.io.wall_clock_ms(), 10, b"value").build()).await;
        }
    }

    /// The sum of one statistic over the shards.
    pub(super) fn total(&self, figure: fn(ShareStatistics) -> u64) -> u64 {
        self.shards.iter().map(|shard| figure(shard.share_partitions.statistics())).sum()
    }
}
