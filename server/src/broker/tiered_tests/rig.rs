//! A standalone broker, or two brokers under a model of a KRaft controller. Each record fills one segment.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DeleteTopicsRequest, FetchRequest, IncrementalAlterConfigsRequest,
    ProduceRequest, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};
use thalweg_config::resolve;
use thalweg_controller_model::{CLUSTER_ID, Settings, SimulatedQuorum};
use thalweg_engine_core::format::meta_properties::{self, MetaProperties, MetaVersion};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Appended, Log};
use thalweg_engine_core::reactor::MeshEnd;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_lifecycle::{StopRequest, identity};
use thalweg_messages::metadata::RemoveTopicRecord;
use thalweg_metadata::{Endpoint, REMOTE_LOG_METADATA_TOPIC};
use thalweg_metrics::testing::scrape;
use thalweg_net::Connector;
use thalweg_net::Peer;
use thalweg_protocol::batch::BatchBuilder;
use thalweg_runtime::Shard;
use thalweg_standalone::StandaloneFactory;
use thalweg_tiered::segment::{RemoteSegment, SegmentState};
use thalweg_tiered::service::{RemoteLogs, TopicStatistics};
use thalweg_tiered::store::MemoryStore;
use uuid::Uuid;

use crate::broker::rig::open_shard;
use crate::broker::{BrokerInstance, ShardServices};

/// The timeout of each wait, in virtual time.
const LIMIT: Duration = Duration::from_secs(120);
const CONTROLLER: &str = "127.0.0.1:9090";
const REACTORS: usize = 3;
const VALUE: [u8; 700] = [b'v'; 700];

pub(super) type Pairs = &'static [(&'static str, &'static str)];

const SETTINGS: Pairs = &[
    ("remote.log.storage.system.enable", "true"),
    ("rsm.config.storage.root", "/store"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "2"),
    ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
    ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
    ("remote.log.manager.task.interval.ms", "500"),
    ("log.retention.check.interval.ms", "500"),
    ("log.initial.task.delay.ms", "500"),
];

pub(super) const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "1024");
/// A topic that keeps its records for ever, and only its active segment on the disk.
const TIERED: Pairs = &[
    SMALL_SEGMENTS,
    ("remote.storage.enable", "true"),
    ("retention.ms", "-1"),
    ("local.retention.bytes", "1"),
];

/// The controller and the client run on reactor 0, and broker N on reactor N.
pub(super) struct Rig {
    pub runner: SimRunner,
    pub store: Arc<MemoryStore>,
    pub quorum: Option<Rc<SimulatedQuorum>>,
    brokers: Vec<Rc<ShardServices>>,
    settings: Pairs,
}

impl Drop for Rig {
    fn drop(&mut self) {
        (0..REACTORS).for_each(|reactor| self.runner.io(reactor).shutdown());
    }
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

impl Rig {
    pub(super) fn standalone(settings: Pairs) -> Rig {
        Rig::start(&SimWorld::new(SimOptions::new(1)), MemoryStore::new(), settings, false)
    }

    /// Only broker 1 runs at first, so it gets the list's topic.
    pub(super) fn cluster(settings: Pairs) -> Rig {
        Rig::start(&SimWorld::new(SimOptions::new(1)), MemoryStore::new(), settings, true)
    }

    /// Cuts the power of a standalone broker, and starts it again.
    pub(super) fn restart(self) -> Rig {
        let settings = self.settings;
        self.restart_with(settings)
    }

    pub(super) fn restart_with(self, settings: Pairs) -> Rig {
        let (world, store) = (self.runner.world().clone(), Arc::clone(&self.store));
        drop(self);
        Rig::start(&world.power_loss(), store, settings, false)
    }

    fn start(world: &SimWorld, store: Arc<MemoryStore>, settings: Pairs, is_cluster: bool) -> Rig {
        let runner = SimRunner::new(world, REACTORS);
        let voters = Settings::new(vec![(3000, CONTROLLER.parse().unwrap())]);
        let voters = Settings { has_tiered_storage: true, segment_bytes_min: 1024, ..voters };
        let quorum = is_cluster.then(|| SimulatedQuorum::start(voters, &[runner.io(0).clone()]));
        let mut rig = Rig { runner, store, quorum, brokers: Vec::new(), settings };
        rig.add_broker();
        rig
    }

    pub(super) fn add_broker(&mut self) {
        let id = self.brokers.len() + 1;
        let (broker, io) = (self.new_broker(id), self.runner.io(id).clone());
        let start = async move {
            let context = open_shard(&io, &broker).await;
            let shard = broker.shard(&Shard::attached(context, MeshEnd::for_shards(1).remove(0)));
            let services = Rc::clone(&shard);
            io.spawn("broker", async move { broker.run(services).await }).detach();
            shard
        };
        self.brokers.push(self.runner.run(id, LIMIT, start).unwrap());
        self.pause(3);
    }

    fn new_broker(&self, id: usize) -> BrokerInstance {
        let (dir, listener) = (format!("/data{id}"), format!("PLAINTEXT://127.0.0.1:909{id}"));
        let (number, voters) = (id.to_string(), format!("3000@{CONTROLLER}"));
        let mut settings = vec![("log.dirs", &*dir), ("listeners", &listener)];
        match self.quorum {
            None => settings.push(("broker.id", &number)),
            Some(_) => settings.extend([
                ("node.id", &*number),
                ("process.roles", "broker"),
                ("controller.quorum.voters", &voters),
                ("controller.listener.names", "CONTROLLER"),
            ]),
        }
        settings.extend(SETTINGS.iter().chain(self.settings).copied());
        let config = resolve(settings.into_iter().collect(), 1).unwrap().0;
        config.log_dirs.iter().for_each(|dir| self.runner.world().make_dirs(dir).unwrap());
        let formatted = self.quorum.as_ref().map(|_| (self.format(&dir, id), None));
        let mut identity = identity::read_with(&config, &config.log_dirs, |_| Ok(formatted.clone())).unwrap();
        let control_plane = match self.quorum {
            Some(_) => thalweg_kraft::testing::factory(&config, &identity),
            None => {
                identity.cluster_id = CLUSTER_ID.to_owned();
                Box::new(StandaloneFactory::default())
            }
        };
        let broker = BrokerInstance::new(config, identity, control_plane, StopRequest::default());
        broker.with_store(Arc::<MemoryStore>::clone(&self.store)).unwrap()
    }

    fn format(&self, dir: &str, id: usize) -> MetaProperties {
        let properties = MetaProperties {
            version: MetaVersion::KRaft,
            cluster_id: Some(CLUSTER_ID.to_owned()),
            node_id: Some(id as i32),
            directory_id: Some(Uuid::from_u128(1_000 + id as u128)),
        };
        let path = PathBuf::from(dir).join(meta_properties::FILE_NAME);
        self.runner.world().put_file(path, &meta_properties::encode(&properties)).unwrap();
        properties
    }

    pub(super) fn pause(&self, seconds: u64) {
        self.runner.run_for(Duration::from_secs(seconds)).unwrap();
    }

    #[track_caller]
    pub(super) fn until(&self, condition: impl FnMut() -> bool) {
        let statistics = || self.brokers.iter().map(|one| one.tiered.as_ref().unwrap().statistics());
        let reached = self.runner.run_until(LIMIT, condition);
        assert!(reached.is_ok(), "{reached:?}: {:?}", statistics().collect::<Vec<_>>());
    }

    /// Runs `work` on the shard of a broker.
    pub(super) fn on<T: 'static>(&self, broker: usize, work: impl Future<Output = T> + 'static) -> T {
        self.runner.run(broker, LIMIT, work).unwrap()
    }

    pub(super) fn call<R: Request + 'static>(&self, broker: usize, version: i16, request: R) -> R::Response {
        let (io, port) = (self.runner.io(0).clone(), 9090 + broker as u16);
        self.on(0, async move {
            let at = Endpoint { host: "127.0.0.1".to_owned(), port };
            let connector = Arc::new(Connector::plain("PLAINTEXT"));
            let mut peer = Peer::connect(&io, &connector, &at, "test", LIMIT).await.unwrap();
            peer.client_request(R::KEY, version, &request).await.unwrap()
        })
    }

    pub(super) fn create(&self, name: &str, replicas: &[i32], settings: &[(&str, &str)]) {
        let config = |(name, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
        };
        let replicas = replicas.iter().copied().map(BrokerId).collect();
        let topic = CreatableTopic::default()
            .with_name(TopicName(text(name)))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(replicas)])
            .with_configs(settings.iter().map(config).collect());
        let created =
            self.call(1, 7, CreateTopicsRequest::default().with_topics(vec![topic])).topics.remove(0);
        assert_eq!(created.error_code, 0, "{:?}", created.error_message);
        self.pause(1);
    }

    pub(super) fn create_tiered(&self, name: &str, replicas: &[i32]) {
        self.create(name, replicas, TIERED);
    }

    /// Creates a tiered topic on broker 1, whose last record is the only one on the disk.
    pub(super) fn create_with_history(&self, name: &str, records: i64) {
        self.create_tiered(name, &[1]);
        self.produce(1, name, records);
        self.until_starts(1, name, (0, records - 1));
    }

    pub(super) fn alter(&self, topic: &str, settings: &[(&str, &str)]) {
        let (code, message) = self.try_alter(topic, settings);
        assert_eq!(code, 0, "{message:?}");
    }

    pub(super) fn try_alter(&self, topic: &str, settings: &[(&str, &str)]) -> (i16, Option<StrBytes>) {
        let config = |(name, value): &(&str, &str)| {
            AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)))
        };
        let resource = AlterConfigsResource::default().with_resource_type(2).with_resource_name(text(topic));
        let resources = vec![resource.with_configs(settings.iter().map(config).collect())];
        let request = IncrementalAlterConfigsRequest::default().with_resources(resources);
        let altered = self.call(1, 1, request).responses.remove(0);
        (altered.error_code, altered.error_message)
    }

    pub(super) fn delete(&self, topic: &str) {
        let request = DeleteTopicsRequest::default().with_topic_names(vec![TopicName(text(topic))]);
        assert_eq!(self.call(1, 5, request.with_timeout_ms(10_000)).responses[0].error_code, 0);
    }

    /// Makes the controller delete the list's topic.
    pub(super) fn lose_list(&self) {
        let topic_id = self.id(REMOTE_LOG_METADATA_TOPIC).topic;
        self.quorum.as_ref().unwrap().write(vec![RemoveTopicRecord { topic_id }.into()]);
        self.pause(1);
    }

    pub(super) fn broker(&self, broker: usize) -> &Rc<ShardServices> {
        &self.brokers[broker - 1]
    }

    pub(super) fn tiered(&self, broker: usize) -> Rc<RemoteLogs> {
        self.broker(broker).tiered.clone().unwrap()
    }

    pub(super) fn id(&self, topic: &str) -> PartitionId {
        self.broker(1).metadata.image().partition(topic, 0).unwrap()
    }

    pub(super) fn log(&self, broker: usize, topic: &str) -> Rc<Log> {
        self.broker(broker).storage.log(self.id(topic)).unwrap()
    }

    /// The log start and the local start, if the broker has the log.
    pub(super) fn starts(&self, broker: usize, topic: &str) -> Option<(i64, i64)> {
        self.broker(broker)
            .storage
            .log(self.id(topic))
            .map(|log| (log.log_start().get(), log.local_start().get()))
    }

    #[track_caller]
    pub(super) fn until_starts(&self, broker: usize, topic: &str, starts: (i64, i64)) {
        let _reached = self.runner.run_until(LIMIT, || self.starts(broker, topic) == Some(starts));
        assert_eq!(self.starts(broker, topic), Some(starts), "{:?}", self.tiered(broker).statistics());
    }

    pub(super) fn append(&self, broker: usize, topic: &str, batch: BatchBuilder) -> Appended {
        let (log, now_ms) = (self.log(broker, topic), self.runner.io(0).wall_clock_ms());
        let batch = batch.record(now_ms, None, Some(&VALUE)).build();
        self.on(broker, async move { log.append(batch.into()).await.unwrap() })
    }

    pub(super) fn produce(&self, broker: usize, topic: &str, records: i64) {
        for _ in 0..records {
            self.append(broker, topic, BatchBuilder::new());
        }
    }

    /// The offset of the first batch that a consumer gets, or the error code.
    pub(super) fn fetch(&self, broker: usize, topic: &str, offset: i64) -> Result<i64, i16> {
        let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(TopicName(text(topic))).with_partitions(vec![partition]);
        let request =
            FetchRequest::default().with_max_wait_ms(500).with_min_bytes(1).with_topics(vec![topic]);
        let data = self.call(broker, 12, request).responses.remove(0).partitions.remove(0);
        match data.error_code {
            0 => Ok(i64::from_be_bytes(*data.records.unwrap().first_chunk().unwrap())),
            code => Err(code),
        }
    }

    /// Sends one record without a key to broker 1, and returns the error code.
    pub(super) fn send(&self, topic: &str, partition: i32) -> i16 {
        let batch = BatchBuilder::new().record(self.runner.io(0).wall_clock_ms(), None, Some(&VALUE)).build();
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.into()));
        let topic =
            TopicProduceData::default().with_name(TopicName(text(topic))).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(5000).with_topic_data(vec![topic]);
        self.call(1, 9, request).responses[0].partition_responses[0].error_code
    }

    /// The body of the response of broker 1 to an HTTP request.
    pub(super) fn get(&self, path: &'static str) -> String {
        let sampler = Rc::clone(&self.broker(1).sampler);
        self.on(1, async move { scrape(&sampler, path).await })
    }

    pub(super) fn status(&self) -> serde_json::Value {
        serde_json::from_str(&self.get("/status.json")).unwrap()
    }

    /// The segments in the list of broker 1.
    pub(super) fn listed(&self, id: PartitionId) -> Vec<RemoteSegment> {
        let segments = self.tiered(1).list().segments(id).unwrap_or_default();
        segments.iter().map(|segment| RemoteSegment::clone(segment)).collect()
    }

    /// The start offsets of the finished segments.
    pub(super) fn finished(&self, topic: &str) -> Vec<i64> {
        let listed = self.listed(self.id(topic)).into_iter();
        listed.filter(|one| one.state == SegmentState::CopyFinished).map(|one| one.start_offset).collect()
    }

    pub(super) fn statistics(&self, broker: usize, topic: &str) -> TopicStatistics {
        self.tiered(broker).statistics().into_iter().find(|one| &*one.topic == topic).unwrap_or_default()
    }
}
