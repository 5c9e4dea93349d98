//! Client-visible behavior of a broker that forwards admin requests to the model of a KRaft quorum.

mod automatic;
mod durability;
mod outage;
mod table;

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{CreateTopicsRequest, MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::Request;
use thalweg_config::resolve;
use thalweg_controller_model::{CLUSTER_ID, Settings, SimulatedQuorum};
use thalweg_engine_core::format::meta_properties;
use thalweg_engine_core::reactor::{Io, MeshEnd, Task};
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_lifecycle::{StopRequest, identity};
use thalweg_metadata::Endpoint;
use thalweg_net::Peer;
use thalweg_runtime::Shard;

use super::BrokerInstance;
use super::rig::open_shard;
use super::services::ShardServices;

/// The timeout of a test, in virtual time.
const LIMIT: Duration = Duration::from_secs(600);

const SETTINGS: [(&str, &str); 7] = [
    ("process.roles", "broker"),
    ("node.id", "1"),
    ("listeners", "PLAINTEXT://127.0.0.1:9092"),
    ("log.dirs", "/data"),
    ("controller.quorum.voters", "7@127.0.0.1:9097,8@127.0.0.1:9098"),
    ("controller.listener.names", "CONTROLLER"),
    ("durability", "os"),
];

struct Rig {
    io: Io,
    shard: Rc<ShardServices>,
    quorum: Rc<SimulatedQuorum>,
}

/// Runs `test` once the broker is unfenced.
fn run(test: impl AsyncFnOnce(Rc<Rig>) + 'static) {
    let world = SimWorld::new(SimOptions::new(1));
    let (broker, runner) = (formatted_broker(&world), SimRunner::new(&world, 3));
    let voters = vec![(7, "127.0.0.1:9097".parse().unwrap()), (8, "127.0.0.1:9098".parse().unwrap())];
    let quorum = SimulatedQuorum::start(Settings::new(voters), &[runner.io(1).clone(), runner.io(2).clone()]);
    let io = runner.io(0).clone();
    let tested = runner.run(0, LIMIT, async move {
        let context = open_shard(&io, &broker).await;
        let shard = broker.shard(&Shard::attached(context, MeshEnd::for_shards(1).remove(0)));
        let on = Rc::clone(&shard);
        io.spawn("broker", async move { broker.run(on).await }).detach();
        let rig = Rc::new(Rig { io, shard, quorum });
        rig.until(|| rig.shard.metadata.image().live_broker(1).is_some()).await;
        rig.pause(1).await;
        test(rig).await;
    });
    (0..3).for_each(|shard| runner.io(shard).shutdown());
    tested.unwrap();
}

fn formatted_broker(world: &SimWorld) -> BrokerInstance {
    let file =
        format!("version=1\nnode.id=1\ncluster.id={CLUSTER_ID}\ndirectory.id=Z0000000000000000000Aw\n");
    world.make_dirs("/data").unwrap();
    world.put_file("/data/meta.properties", file.as_bytes()).unwrap();
    let config = resolve(SETTINGS.into_iter().collect(), 1).unwrap().0;
    let read = |_: &_| Ok(Some((meta_properties::decode(file.as_bytes()).unwrap(), None)));
    let identity = identity::read_with(&config, &[PathBuf::from("/data")], read).unwrap();
    let control_plane = thalweg_kraft::testing::factory(&config, &identity);
    BrokerInstance::new(config, identity, control_plane, StopRequest::default())
}

impl Rig {
    async fn pause(&self, seconds: u64) {
        self.io.sleep(Duration::from_secs(seconds)).await;
    }

    async fn until(&self, holds: impl Fn() -> bool) {
        while !holds() {
            self.io.sleep(Duration::from_micros(100)).await;
        }
    }

    async fn connect(&self) -> Peer {
        let at = Endpoint { host: "127.0.0.1".to_owned(), port: 9092 };
        Peer::connect(&self.io, &self.shard.connector, &at, "test", LIMIT).await.unwrap()
    }

    /// Sends a request on a new connection.
    async fn call<R: Request>(&self, version: i16, request: R) -> R::Response {
        self.connect().await.client_request(R::KEY, version, &request).await.unwrap()
    }

    /// Starts to create a topic. The result is the error code.
    fn create(self: &Rc<Self>, name: &'static str, durability: Option<&'static str>) -> Task<i16> {
        let config = |value: &'static str| {
            CreatableTopicConfig::default().with_name("durability".into()).with_value(Some(value.into()))
        };
        let topic = CreatableTopic::default().with_name(TopicName(name.into())).with_num_partitions(1);
        let topic = topic.with_replication_factor(1).with_configs(Vec::from_iter(durability.map(config)));
        let (rig, request) = (Rc::clone(self), CreateTopicsRequest::default().with_topics(vec![topic]));
        self.io.spawn("client", async move { rig.call(7, request).await.topics[0].error_code })
    }

    /// Requests a topic's metadata, with automatic creation allowed.
    async fn metadata(&self, name: &'static str) -> MetadataResponse {
        let topic = MetadataRequestTopic::default().with_name(Some(TopicName(name.into())));
        self.call(12, MetadataRequest::default().with_topics(Some(vec![topic]))).await
    }

    /// The output of `work`, and the whole seconds of virtual time that it took.
    async fn timed<T>(&self, work: impl Future<Output = T>) -> (T, u64) {
        let began = self.io.now();
        (work.await, self.io.now().since(began).as_secs())
    }
}
