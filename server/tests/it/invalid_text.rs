//! Strings that are not UTF-8, as a client on Windows sends them. They closed the connection, where Kafka serves the client.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, FindCoordinatorRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use thalweg_server::{Broker, Config};

use crate::client::Client;

/// Sends the request from a client with a Windows-1252 id, and with that encoding's "ü" for each tilde.
fn call<R: Request>(broker: &Broker, version: i16, request: &R) -> R::Response {
    let mut frame = BytesMut::new();
    [R::KEY, version, 0, 0, 4].into_iter().for_each(|field| frame.put_i16(field));
    frame.put_slice(b"B~ro");
    frame.put_bytes(0, usize::from(R::header_version(version) == 2));
    request.encode(&mut frame, version).unwrap();
    frame.iter_mut().filter(|byte| **byte == b'~').for_each(|byte| *byte = 0xfc);
    let mut socket = TcpStream::connect(broker.bootstrap_servers()).unwrap();
    socket.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()).unwrap();
    let mut length = [0; 4];
    socket.read_exact(&mut length).unwrap();
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut response).unwrap();
    let header_bytes = 4 + usize::from(R::Response::header_version(version) == 1);
    R::Response::decode(&mut Bytes::from(response).slice(header_bytes..), version).unwrap()
}

#[test]
fn ids_and_names_need_not_be_utf_8() {
    let broker = Broker::start(Config::temporary()).unwrap();
    Client::of(&broker).produce("t", 0, "value");

    let find = FindCoordinatorRequest::default().with_coordinator_keys(vec!["gr~n".into()]);
    assert_eq!(call(&broker, 4, &find).coordinators[0].key.as_str(), "gr\u{fffd}n");

    let long = "x".repeat(20_000);
    let find =
        find.with_coordinator_keys(vec![format!("a{long}").into(), format!("b{long}").into(), "gr~n".into()]);
    assert!(call(&broker, 4, &find).coordinators.iter().any(|found| found.key.as_str() == "gr\u{fffd}n"));

    let partition = FetchPartition::default().with_partition_max_bytes(1000);
    let topic = FetchTopic::default().with_topic(TopicName("t".into())).with_partitions(vec![partition]);
    let fetch = FetchRequest::default().with_topics(vec![topic]).with_rack_id("s~d".into());
    assert_eq!(call(&broker, 11, &fetch).responses[0].partitions[0].high_watermark, 1);

    let topic = TopicProduceData::default().with_name(TopicName("m~ll".into()));
    let topic = topic.with_partition_data(vec![PartitionProduceData::default()]);
    let response = call(&broker, 9, &ProduceRequest::default().with_acks(1).with_topic_data(vec![topic]));
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    assert_eq!(response.responses[0].partition_responses[0].error_code, unknown);
}
