//! Sends the scripts' requests, follows the metadata log, and writes the transcript.
//!
//! The transcript is deterministic. Topic ids, directory ids and broker epochs are replaced by names. Offsets
//! and NoOps are omitted, and so is the order of partitions within a batch, which comes from a hash table.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use thalweg_messages::metadata::{Record, RemoveTopicRecord};
use thalweg_protocol::batch::{BatchHeaderWalker, BatchView};
use uuid::Uuid;

use super::broker::Broker;
use super::target::{Target, VOTERS};
use crate::log::Position;
use crate::raft::TOPIC_ID;
use crate::settings::CLUSTER_ID;
use crate::state::{Partition, State};
use crate::wire::text;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLLS_MAX: usize = 1_200;

/// The `DefaultPrincipalData` of `User:ANONYMOUS`, prefixed with its version.
const PRINCIPAL: &[u8] = b"\0\0\x05User\x0aANONYMOUS\0\0";

/// Runs scripts against a target, and writes the transcript.
pub(super) struct Driver {
    pub target: Box<dyn Target>,
    pub lines: Vec<String>,
    pub leader: i32,
    pub epoch: i32,
    pub position: Position,
    /// The state that results from replaying the target's records.
    pub state: State,
    /// The running brokers, which send heartbeats.
    pub brokers: BTreeMap<i32, Broker>,
    /// Pairs of a run-specific text in a record, and the name that replaces it.
    names: Vec<(String, String)>,
}

impl Driver {
    pub fn connect(target: Box<dyn Target>) -> Driver {
        let mut driver = Driver {
            target,
            lines: Vec::new(),
            leader: -1,
            epoch: 0,
            position: Position::default(),
            state: State::default(),
            brokers: BTreeMap::new(),
            names: Vec::new(),
        };
        let directories =
            (1..=5).flat_map(|broker| (0..4).map(move |disk| super::broker::directory(broker, disk)));
        for id in directories.chain((0..3).map(Uuid::from_u128)) {
            driver.name(id, &format!("dir{}", id.as_u128()));
        }
        driver.find_leader();
        driver.wait_until("the cluster is formatted", |driver| driver.state.has_elr());
        driver.lines.sort();
        driver
    }

    /// Waits until a voter other than the last leader is the active controller.
    pub fn find_leader(&mut self) {
        let probe = AllocateProducerIdsRequest::default().with_broker_id(BrokerId(99));
        let voters: Vec<i32> = VOTERS.into_iter().filter(|id| *id != self.leader).collect();
        for voter in voters.into_iter().cycle().take(POLLS_MAX) {
            if self.try_call(voter, 0, &probe).is_some_and(|response| response.error_code == 77) {
                self.leader = voter;
                self.epoch = self.fetch(voter, 0, Position::default()).current_leader.leader_epoch;
                return;
            }
            self.target.pause(POLL_INTERVAL);
        }
        panic!("no controller becomes active");
    }

    pub fn wait_until(&mut self, what: &str, condition: impl Fn(&Driver) -> bool) {
        for _ in 0..POLLS_MAX {
            self.settle();
            if condition(self) {
                return self.settle();
            }
            self.target.pause(POLL_INTERVAL);
        }
        panic!("timed out waiting until {what}");
    }

    pub fn try_call<R: Request>(&mut self, voter: i32, version: i16, request: &R) -> Option<R::Response> {
        Some(decode::<R>(self.target.exchange(voter, encode(version, request))?, version))
    }

    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.try_call(self.leader, version, request).expect("the active controller responds")
    }

    pub fn forward<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let response = self.call(0, &envelope(encode(version, request)));
        assert_eq!(response.error_code, 0);
        decode::<R>(response.response_data.expect("an Envelope has a response"), version)
    }

    pub fn fetch(&mut self, voter: i32, epoch: i32, from: Position) -> fetch_response::PartitionData {
        let response = self.try_call(voter, 18, &fetch_request(epoch, from));
        response.expect("a voter responds").responses.remove(0).partitions.remove(0)
    }

    pub fn section(&mut self, title: &str) {
        self.lines.push(format!("\n# {title}"));
    }

    /// Writes a step and its result to the transcript, followed by the records that it caused.
    pub fn note(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
        self.settle();
    }

    fn settle(&mut self) {
        self.follow();
        self.keep_sessions();
        self.follow();
    }

    fn follow(&mut self) {
        loop {
            let found = self.fetch(self.leader, self.epoch, self.position);
            assert_eq!((found.error_code, found.snapshot_id.end_offset), (0, -1), "{:?}", self.lines.last());
            let bytes = found.records.unwrap_or_default();
            for batch in batches(&bytes).iter().filter(|batch| batch.last_offset() < found.high_watermark) {
                self.replay(batch);
            }
            if self.position.offset >= found.high_watermark {
                return;
            }
        }
    }

    fn replay(&mut self, batch: &BatchView<'_>) {
        let mut shown = Vec::new();
        for (offset, (record, version)) in (batch.base_offset()..).zip(records(batch)) {
            self.name_what_is_new(&record, offset);
            self.state.replay(&record);
            let key = record.record_type().key;
            shown.extend(self.show(&record, version).map(|line| (key, line)));
        }
        for same_type in shown.chunk_by_mut(|one, other| one.0 == other.0) {
            same_type.sort_by(|one, other| subject(&one.1).cmp(subject(&other.1)));
        }
        self.lines.extend(shown.into_iter().map(|(_, line)| line));
        self.position = Position { offset: batch.last_offset() + 1, epoch: batch.leader_epoch() };
    }

    fn name_what_is_new(&mut self, record: &Record, offset: i64) {
        match record {
            Record::Topic(topic) => self.name(topic.topic_id, &topic.name),
            Record::RegisterBroker(new) if self.registered_epoch(new.broker_id) != new.broker_epoch => {
                let name = format!("e{}", self.names.len());
                self.lines.push(format!(
                    "    epoch {name} is {} below its record's offset",
                    offset - new.broker_epoch
                ));
                self.names
                    .push((format!("brokerEpoch:{},", new.broker_epoch), format!("brokerEpoch:{name},")));
            }
            _ => (),
        }
    }

    fn name(&mut self, topic_id: Uuid, name: &str) {
        let json = Record::from(RemoveTopicRecord { topic_id }).to_json(0);
        self.names.push((json.split('"').nth(3).expect("an id").to_owned(), name.to_owned()));
    }

    fn show(&self, record: &Record, version: i16) -> Option<String> {
        let hidden = ["NO_OP", "REGISTER_CONTROLLER", "BEGIN_TRANSACTION", "END_TRANSACTION"];
        let kind = record.record_type().name.strip_suffix("_RECORD").filter(|kind| !hidden.contains(kind))?;
        let mut record = record.clone();
        if let Record::RegisterBroker(broker) = &mut record {
            broker.features.truncate(1);
        }
        let fields = record.to_json(version).replace('"', "").replace('}', ",}");
        let fields = self.names.iter().fold(fields, |fields, (id, name)| fields.replace(id, name));
        Some(format!("    {kind}.{version} {}", fields.replace(",}", "}")))
    }

    /// The broker's epoch; -1 if it is not registered.
    pub fn registered_epoch(&self, broker: i32) -> i64 {
        self.state.brokers.get(&broker).map_or(-1, |known| known.broker_epoch)
    }

    pub fn topic_id(&self, name: &str) -> Uuid {
        self.state.topics.get(name).map_or(Uuid::from_u128(999), |topic| topic.id)
    }

    pub fn partition(&self, topic: &str, index: i32) -> Partition {
        self.state.topics.get(topic).and_then(|topic| topic.partition(index)).cloned().unwrap_or_default()
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "The transcript ends with:\n{}",
                self.lines[self.lines.len().saturating_sub(30)..].join("\n")
            );
        }
    }
}

/// A record's first two fields, which name its partition if it has one.
fn subject(line: &str) -> &str {
    line.match_indices(',').nth(1).map_or(line, |(at, _)| &line[..at])
}

pub(super) fn batches(bytes: &[u8]) -> Vec<BatchView<'_>> {
    let mut walker = BatchHeaderWalker::checked(bytes);
    std::iter::from_fn(|| Some(walker.next_view()?.ok()?.1)).collect()
}

/// The records of a batch, with their versions. A control batch has none.
pub(super) fn records(batch: &BatchView<'_>) -> Vec<(Record, i16)> {
    let records = batch.records().expect("an uncompressed batch").filter(|_| !batch.is_control());
    let values = records.map(|record| record.expect("a record").value.expect("a value"));
    values.map(|value| Record::read_versioned(value).expect("a metadata record")).collect()
}

pub(super) fn fetch_request(epoch: i32, from: Position) -> FetchRequest {
    let partition = FetchPartition::default().with_current_leader_epoch(epoch);
    let partition = partition.with_fetch_offset(from.offset).with_last_fetched_epoch(from.epoch);
    let topic = FetchTopic::default().with_topic_id(TOPIC_ID).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_cluster_id(Some(text(CLUSTER_ID)))
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic])
}

pub(super) fn envelope(request: Bytes) -> EnvelopeRequest {
    EnvelopeRequest::default()
        .with_request_data(request)
        .with_request_principal(Some(Bytes::from_static(PRINCIPAL)))
        .with_client_host_address(Bytes::from_static(&[127, 0, 0, 1]))
}

pub(super) fn encode<R: Request>(version: i16, request: &R) -> Bytes {
    let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
    let mut frame = BytesMut::new();
    header.encode(&mut frame, R::header_version(version)).expect("a header can be encoded");
    request.encode(&mut frame, version).expect("a request can be encoded");
    frame.freeze()
}

fn decode<R: Request>(mut frame: Bytes, version: i16) -> R::Response {
    ResponseHeader::decode(&mut frame, R::Response::header_version(version)).expect("a response header");
    R::Response::decode(&mut frame, version).expect("a well-formed response")
}
