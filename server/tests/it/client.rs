//! A blocking Kafka client with just enough for these tests.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    FetchRequest, MetadataRequest, ProduceRequest, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use thalweg_protocol::batch::{BatchBuilder, BatchView};
use thalweg_server::Broker;

pub struct Client(TcpStream);

fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

impl Client {
    pub fn of(broker: &Broker) -> Client {
        Client(TcpStream::connect(broker.bootstrap_servers()).unwrap())
    }

    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.send(version, request);
        self.receive::<R>(version)
    }

    pub fn send<R: Request>(&mut self, version: i16, request: &R) {
        let mut body = BytesMut::new();
        let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        header.encode(&mut body, R::header_version(version)).unwrap();
        request.encode(&mut body, version).unwrap();
        self.0.write_all(&[&(body.len() as u32).to_be_bytes(), &body[..]].concat()).unwrap();
    }

    /// Sends bytes as they are.
    pub fn write(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).unwrap();
    }

    /// Whether the broker closes the connection within a minute, without another response.
    pub fn is_closed(&mut self) -> bool {
        self.0.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        self.0
            .read(&mut [0])
            .map_or_else(|error| error.kind() == std::io::ErrorKind::ConnectionReset, |bytes| bytes == 0)
    }

    pub fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).unwrap();
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut response).unwrap();
        let mut response = Bytes::from(response);
        ResponseHeader::decode(&mut response, R::Response::header_version(version)).unwrap();
        R::Response::decode(&mut response, version).unwrap()
    }

    /// The topic's partition count, once it exists. The request creates it.
    pub fn partitions(&mut self, topic: &str) -> usize {
        let topics = vec![MetadataRequestTopic::default().with_name(Some(name(topic)))];
        let request =
            MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(true);
        for _ in 0..6000 {
            let topic = self.call(9, &request).topics.remove(0);
            if topic.error_code == 0 {
                return topic.partitions.len();
            }
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        panic!("{topic} was not created");
    }

    /// Appends one record with an old timestamp, and returns its offset.
    pub fn produce(&mut self, topic: &str, partition: i32, value: &str) -> i64 {
        self.partitions(topic);
        let batch = BatchBuilder::new().record(1, None, Some(value.as_bytes())).build();
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.into()));
        let data = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![data]);
        let response = self.call(8, &request).responses.remove(0).partition_responses.remove(0);
        assert_eq!(response.error_code, 0);
        response.base_offset
    }

    fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> PartitionData {
        let from = FetchPartition::default().with_partition(partition).with_fetch_offset(offset);
        let from = FetchTopic::default()
            .with_topic(name(topic))
            .with_partitions(vec![from.with_partition_max_bytes(1 << 20)]);
        self.call(11, &FetchRequest::default().with_topics(vec![from]))
            .responses
            .remove(0)
            .partitions
            .remove(0)
    }

    /// Whether partition 0 still has offset 0.
    pub fn is_readable_from_start(&mut self, topic: &str) -> bool {
        self.fetch(topic, 0, 0).error_code != ResponseError::OffsetOutOfRange.code()
    }

    /// The values of all records of a partition, from offset 0.
    pub fn consume(&mut self, topic: &str, partition: i32) -> Vec<String> {
        let mut values = Vec::new();
        loop {
            let response = self.fetch(topic, partition, values.len() as i64);
            assert_eq!(response.error_code, 0, "{topic}-{partition}");
            let records = response.records.unwrap_or_default();
            let mut rest = &records[..];
            while let Ok(batch) = BatchView::parse(rest) {
                let records = batch.records().unwrap().map(|record| record.unwrap().value.unwrap());
                values.extend(records.map(|value| String::from_utf8(value.to_vec()).unwrap()));
                rest = &rest[batch.total_bytes()..];
            }
            if values.len() as i64 == response.high_watermark {
                return values;
            }
        }
    }
}
