//! A Kafka client on the simulated network: connections, routing, and one function for each request that tests send.
//!
//! It retries nothing and checks nothing: the workload does both.

mod acl;
mod admin;
mod balancer;
mod controller;
mod coordinator;
mod group;
mod records;
mod share;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, MetadataRequest, MetadataResponse, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use thalweg_engine_core::reactor::Socket;

pub use admin::Resource;
pub use group::{Identity, JOIN_EPOCH, LEAVE_EPOCH, Topic};
pub use records::{Acks, Batch, Isolation, Producer, Read, Sequence, table_of};
pub use share::{AcknowledgeType, Acknowledgements, ShareSession, Shared};

use crate::cluster::Cluster;
use crate::history::Partition;
use crate::machine::Host;

/// How long a broker may take for a request that waits for other brokers.
const BROKER_TIMEOUT_MS: i32 = 3_000;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(3_500);

/// NETWORK_EXCEPTION stands for a broken connection and for a timeout.
pub type Reply<T> = Result<T, ResponseError>;

/// The broker to send a partition's requests to, and the leader epoch that the client knows (-1 for none).
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub broker: i32,
    pub epoch: i32,
}

impl Route {
    pub fn to(broker: i32) -> Route {
        Route { broker, epoch: -1 }
    }
}

/// A simulated Kafka client.
pub struct Client {
    pub cluster: Rc<Cluster>,
    connections: BTreeMap<i32, Socket>,
    leaders: BTreeMap<Partition, Route>,
}

impl Client {
    pub fn new(cluster: &Rc<Cluster>) -> Client {
        Client { cluster: Rc::clone(cluster), connections: BTreeMap::new(), leaders: BTreeMap::new() }
    }

    pub async fn call<R: Request>(&mut self, broker: i32, version: i16, request: &R) -> Reply<R::Response> {
        let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let body = |frame: &mut BytesMut| request.encode(frame, version).expect("a request can be encoded");
        let mut response = self.exchange(broker, framed(&header, R::header_version(version), body)).await?;
        ResponseHeader::decode(&mut response, R::Response::header_version(version))
            .expect("a response has a header");
        Ok(R::Response::decode(&mut response, version).expect("a response can be decoded"))
    }

    /// Sends a frame with its length prefix, and returns the response without one.
    pub async fn exchange(&mut self, broker: i32, frame: Bytes) -> Reply<Bytes> {
        let (io, connection) = (&self.cluster.io, self.connections.remove(&broker));
        let exchange = async {
            let socket = match connection {
                Some(socket) => socket,
                None => io.connect(Host::broker(broker).address()).await.ok()?,
            };
            socket.send_all(vec![frame], false).await.ok()?;
            let length = receive(&socket, 4).await?.get_u32();
            Some((receive(&socket, length as usize).await?, socket))
        };
        let exchanged = io.timeout(REQUEST_TIMEOUT, exchange).await.ok().flatten();
        let (response, socket) = exchanged.ok_or(ResponseError::NetworkException)?;
        self.connections.insert(broker, socket);
        Ok(response)
    }

    /// Opens a connection unless one exists. A NETWORK_EXCEPTION from the next request then implies that the
    /// request was sent.
    pub async fn connect(&mut self, broker: i32) -> Reply<()> {
        if self.connections.contains_key(&broker) {
            return Ok(());
        }
        self.call(broker, 0, &ApiVersionsRequest::default()).await.map(drop)
    }

    pub async fn metadata(&mut self, broker: i32, topic: &str) -> Reply<MetadataResponse> {
        let topics = vec![MetadataRequestTopic::default().with_name(Some(topic_name(topic)))];
        let request =
            MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
        self.call(broker, 9, &request).await
    }

    /// The cached leader, or else the leader in a random broker's metadata. The partition must have existed
    /// before any fault.
    pub async fn leader(&mut self, partition: &Partition) -> Reply<Route> {
        if let Some(route) = self.leaders.get(partition) {
            return Ok(*route);
        }
        let broker = self.cluster.any_broker();
        let topic = self.metadata(broker, &partition.topic).await?.topics.remove(0);
        let known = check(topic.error_code);
        assert!(
            known != Err(ResponseError::UnknownTopicOrPartition),
            "broker {broker} denies that {partition} exists"
        );
        known?;
        let found = topic.partitions.iter().find(|found| found.partition_index == partition.partition);
        let found = found.filter(|found| found.leader_id.0 >= 0).ok_or(ResponseError::LeaderNotAvailable)?;
        let route = Route { broker: found.leader_id.0, epoch: found.leader_epoch };
        self.leaders.insert(partition.clone(), route);
        Ok(route)
    }

    pub fn forget_leaders(&mut self) {
        self.leaders.clear();
    }

    /// Drops the cached leader after an error.
    fn routed<T>(&mut self, partition: &Partition, reply: Reply<T>) -> Reply<T> {
        reply.inspect_err(|_| {
            self.leaders.remove(partition);
        })
    }
}

fn framed(header: &RequestHeader, header_version: i16, body: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    header.encode(&mut frame, header_version).expect("a header can be encoded");
    body(&mut frame);
    let length = frame.len() as i32 - 4;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    frame.freeze()
}

async fn receive(socket: &Socket, length: usize) -> Option<Bytes> {
    let mut buffer = BytesMut::with_capacity(length);
    while buffer.len() < length {
        let (missing, count);
        missing = length - buffer.len();
        (count, buffer) = socket.recv(buffer, missing).await;
        count.ok().filter(|count| *count > 0)?;
    }
    Some(buffer.freeze())
}

pub fn check(code: i16) -> Reply<()> {
    ResponseError::try_from_code(code).map_or(Ok(()), Err)
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn topic_name(topic: &str) -> TopicName {
    TopicName(text(topic))
}
