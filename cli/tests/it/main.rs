//! Tests the client against fake brokers that misbehave, which real brokers do not do on demand.

#![allow(clippy::unwrap_used)]

mod fake_broker;
mod hanging;
mod library;
mod output;
mod restore;
#[cfg(feature = "librdkafka")]
mod share;
#[cfg(feature = "librdkafka")]
mod timeout;
mod verify;

use std::time::Duration;

use fake_broker::FakeBroker;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{ApiKey, BrokerId, CreateTopicsResponse, MetadataResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_cli::admin::topics::{self, NewTopic};
use thalweg_cli::client::{Client, ClientError, Settings};
use thalweg_cli::{groups, tool};

const NOT_CONTROLLER: i16 = 41;

fn settings() -> Settings {
    Settings {
        api_timeout: Duration::from_secs(20),
        retry_backoff: Duration::from_millis(5),
        ..Settings::default()
    }
}

fn metadata(port: u16) -> MetadataResponse {
    let broker = MetadataResponseBroker::default()
        .with_node_id(BrokerId(1))
        .with_host(StrBytes::from_static_str("127.0.0.1"))
        .with_port(i32::from(port));
    MetadataResponse::default().with_controller_id(BrokerId(1)).with_brokers(vec![broker])
}

fn created(code: i16) -> CreateTopicsResponse {
    CreateTopicsResponse::default()
        .with_topics(vec![CreatableTopicResult::default().with_error_code(code).with_error_message(None)])
}

#[test]
fn a_controller_that_moved_is_looked_up_again() {
    let broker = FakeBroker::start(|port, api, count| match api {
        ApiKey::Metadata => fake_broker::encoded(&metadata(port), 12),
        _ if count == 0 => fake_broker::encoded(&created(NOT_CONTROLLER), 7),
        _ => fake_broker::encoded(&created(0), 7),
    });
    let mut client = Client::new(&broker.address(), settings()).unwrap();
    topics::create(&mut client, &NewTopic { name: "t".to_owned(), ..NewTopic::default() }).unwrap();
    assert_eq!(broker.request_count(ApiKey::CreateTopics), 2);
    assert_eq!(broker.request_count(ApiKey::Metadata), 2, "the cluster was not learnt again");
}

#[test]
fn the_empty_metadata_of_a_starting_broker_is_not_a_cluster_without_topics() {
    let broker = FakeBroker::start(|port, _, count| {
        let topic =
            MetadataResponseTopic::default().with_name(Some(TopicName(StrBytes::from_static_str("t"))));
        let response =
            if count < 2 { MetadataResponse::default() } else { metadata(port).with_topics(vec![topic]) };
        fake_broker::encoded(&response, 12)
    });
    let mut client = Client::new(&broker.address(), settings()).unwrap();
    assert_eq!(topics::names(&mut client).unwrap(), [("t".to_owned(), false)]);
}

#[test]
fn a_non_retriable_error_is_not_retried() {
    let broker = FakeBroker::start(|port, api, _| match api {
        ApiKey::Metadata => fake_broker::encoded(&metadata(port), 12),
        _ => fake_broker::encoded(&created(36), 7),
    });
    let mut client = Client::new(&broker.address(), settings()).unwrap();
    let refused = topics::create(&mut client, &NewTopic::default()).unwrap_err();
    assert_eq!(
        refused.described(),
        "org.apache.kafka.common.errors.TopicExistsException: Topic with this name already exists."
    );
    assert_eq!(broker.request_count(ApiKey::CreateTopics), 1);
}

#[test]
fn the_second_bootstrap_server_is_used_if_the_first_is_down() {
    let broker = FakeBroker::start(|port, _, _| fake_broker::encoded(&metadata(port), 12));
    // A port that was free a moment ago.
    let dead = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut client = Client::new(&format!("{dead},{}", broker.address()), settings()).unwrap();
    assert_eq!(client.nodes().unwrap()[0].id, 1);
}

/// Such a broker responds to ApiVersions, and holds all other requests.
#[test]
fn the_second_bootstrap_server_is_used_if_the_first_is_not_ready() {
    let broker = FakeBroker::start(|port, _, _| fake_broker::encoded(&metadata(port), 12));
    let unready = FakeBroker::start(|_, _, _| {
        loop {
            std::thread::park();
        }
    });
    let settings = Settings { request_timeout: Duration::from_secs(1), ..settings() };
    let mut client = Client::new(&format!("{},{}", unready.address(), broker.address()), settings).unwrap();
    assert_eq!(client.nodes().unwrap()[0].id, 1);
}

#[test]
fn an_oversized_response_is_rejected_before_it_is_read() {
    let broker = FakeBroker::raw(&[0x7f, 0xff, 0xff, 0xff]);
    let mut client = Client::new(&broker.address(), settings()).unwrap();
    let error = client.nodes().unwrap_err();
    assert!(matches!(error, ClientError::Malformed { .. }), "{error}");
    assert!(error.to_string().contains("TLS"), "{error}");
}

#[test]
fn an_unreachable_broker_causes_a_timeout() {
    let dead = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let impatient = Settings { api_timeout: Duration::from_millis(50), ..settings() };
    let error = Client::new(&dead.to_string(), impatient).unwrap().nodes().unwrap_err();
    assert!(matches!(error, ClientError::TimedOut(_)), "{error}");
}

/// For a missing topic or partition, Kafka's tool only says that the server does not host it, and names no line.
#[test]
fn a_reset_plan_error_names_the_line_with_the_missing_topic_or_partition() {
    let topic = |name, code, partitions: i32| {
        let partition = |index| MetadataResponsePartition::default().with_partition_index(index);
        MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_static_str(name))))
            .with_error_code(code)
            .with_partitions((0..partitions).map(partition).collect())
    };
    let broker = FakeBroker::start(move |port, _, _| {
        let topics = vec![topic("absent", 3, 0), topic("planned", 0, 2)];
        fake_broker::encoded(&metadata(port).with_topics(topics), 12)
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    let refused = |text: &str| {
        std::fs::write(file.path(), text).unwrap();
        let path = file.path().to_str().unwrap();
        let line = format!(
            "--bootstrap-server {} --group g --reset-offsets --dry-run --from-file {path}",
            broker.address()
        );
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let mut out = Vec::new();
        tool::start(&groups::TOOL, &arguments, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    };
    let absent = refused("\u{feff}planned;0;5\r\n\r\nabsent;0;5\r\n");
    assert!(absent.contains("Line 3 of the reset plan: the topic `absent` does not exist"), "{absent}");
    let beyond = refused("planned,1,5\nplanned,2,5\n");
    assert!(
        beyond.contains("Line 2 of the reset plan: the topic `planned` has no partition 2, only 0 to 1"),
        "{beyond}"
    );
}
