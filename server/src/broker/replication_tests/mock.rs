//! Mocks of the brokers that the broker under test connects to on the simulated network: a leader, and the controller.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::SupportedFeatureKey;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{EpochEndOffset, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    AllocateProducerIdsResponse, ApiKey, ApiVersionsResponse, FetchRequest, FetchResponse,
    ListOffsetsRequest, ListOffsetsResponse, ListPartitionReassignmentsResponse, MetadataResponse,
    ProduceRequest, ProduceResponse, RequestHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable};
use thalweg_engine_core::io::ListenOptions;
use thalweg_engine_core::reactor::sync::{OneshotSender, oneshot};
use thalweg_engine_core::reactor::{Io, Socket};
use thalweg_protocol::batch::BatchBuilder;
use thalweg_protocol::control::{
    AlterPartitionRequest, AlterPartitionResponse, AlteredPartition, AlteredTopic, Message,
    PartitionAlteration,
};
use thalweg_replication::FETCH_AHEAD_FEATURE;

use super::fixture::{TOPIC, TOPIC_ID};

/// A record timestamp half an hour after the simulated clock's start, which the broker accepts and retention does not delete.
pub(super) const TIMESTAMP: i64 = 1_700_001_800_000;

pub(super) fn port(broker: i32) -> u16 {
    9091 + u16::try_from(broker).unwrap()
}

pub(super) fn address(broker: i32) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port(broker)))
}

/// Reads one frame; None if the connection has closed.
pub(super) async fn read_frame(socket: &Socket) -> Option<Bytes> {
    let read = async |bytes: usize| {
        let mut buffer = BytesMut::with_capacity(bytes);
        while buffer.len() < bytes {
            let (left, count);
            left = bytes - buffer.len();
            (count, buffer) = socket.recv(buffer, left).await;
            count.ok().filter(|count| *count > 0)?;
        }
        Some(buffer.freeze())
    };
    let length = read(4).await?.get_u32();
    read(length as usize).await
}

pub(super) async fn write_frame(socket: &Socket, frame: BytesMut) -> Option<()> {
    let length = Bytes::copy_from_slice(&u32::try_from(frame.len()).unwrap().to_be_bytes());
    socket.send_counting(vec![length, frame.freeze()], false, |_| ()).await.ok()
}

/// Listens as `broker`. `respond` returns the body of the response, or None to close the connection.
fn listen(io: &Io, broker: i32, respond: impl AsyncFn(RequestHeader, Bytes) -> Option<BytesMut> + 'static) {
    let options = ListenOptions { backlog: 64, ..ListenOptions::default() };
    let (listener, _) = io.driver().listen(address(broker), options).unwrap();
    let (accepting, respond) = (io.clone(), Rc::new(respond));
    let accept = async move {
        while let Ok((socket, _)) = accepting.accept(listener).await {
            let respond = Rc::clone(&respond);
            let serve = async move {
                loop {
                    let mut request = read_frame(&socket).await?;
                    let header = RequestHeader::decode(&mut request, 2).unwrap();
                    let mut response = BytesMut::new();
                    response.put_i32(header.correlation_id);
                    if header.request_api_key != ApiKey::ApiVersions as i16 {
                        response.put_u8(0);
                    }
                    response.put(respond(header, request).await?);
                    write_frame(&socket, response).await?;
                }
            };
            accepting.spawn::<Option<()>>("mock connection", serve).detach();
        }
    };
    io.spawn("mock listener", accept).detach();
}

/// The deterministic one-record batch for this offset and leader epoch.
pub(super) fn batch(offset: i64, epoch: i32) -> Vec<u8> {
    BatchBuilder::new()
        .base_offset(offset)
        .leader_epoch(epoch)
        .record(TIMESTAMP, None, Some(b"value"))
        .build()
}

/// A partition of the [`MockLeader`].
#[derive(Default)]
pub(super) struct MockLog {
    pub start: i64,
    /// The leader epoch of each offset, from 0.
    pub epochs: Vec<i32>,
    pub high_watermark: i64,
    pub fetch_error: Option<ResponseError>,
    pub list_offsets_error: Option<ResponseError>,
    /// The batch at this offset is sent with a wrong checksum.
    pub corrupt_offset: Option<i64>,
    /// Ignores the last fetched epoch, like a leader whose log has no epochs.
    pub ignores_epochs: bool,
    /// The fetches received, in order.
    pub fetches: Vec<FetchPartition>,
}

impl MockLog {
    fn end(&self) -> i64 {
        self.epochs.len() as i64
    }

    fn fetch(&mut self, requested: &FetchPartition) -> PartitionData {
        self.fetches.push(requested.clone());
        let data = PartitionData::default().with_partition_index(requested.partition);
        let (offset, last_epoch) = (requested.fetch_offset, requested.last_fetched_epoch);
        let epoch_end = self.epochs.partition_point(|epoch| *epoch <= last_epoch);
        let epoch = epoch_end.checked_sub(1).map_or(last_epoch, |last| self.epochs[last]);
        let diverges =
            last_epoch >= 0 && !self.ignores_epochs && (epoch < last_epoch || (epoch_end as i64) < offset);
        let is_out_of_range = offset < self.start || !diverges && offset > self.end();
        if let Some(error) = self.fetch_error.or(is_out_of_range.then_some(ResponseError::OffsetOutOfRange)) {
            return data.with_error_code(error.code());
        }
        let data = data.with_high_watermark(self.high_watermark).with_log_start_offset(self.start);
        if diverges {
            return data.with_diverging_epoch(
                EpochEndOffset::default().with_epoch(epoch).with_end_offset(epoch_end as i64),
            );
        }
        let batches = (offset..self.end()).flat_map(|offset| {
            let mut batch = batch(offset, self.epochs[offset as usize]);
            *batch.last_mut().unwrap() ^= u8::from(self.corrupt_offset == Some(offset));
            batch
        });
        data.with_records(Some(batches.collect()))
    }
}

/// A fetch session of the [`MockLeader`]: each partition's parameters, and the offsets that were last sent for it.
#[derive(Default)]
pub(super) struct MockSession {
    epoch: i32,
    pub partitions: BTreeMap<i32, (FetchPartition, Option<(i64, i64)>)>,
}

/// A mock of broker 2. It serves Fetch and ListOffsets from logs that the test edits.
#[derive(Default)]
pub(super) struct MockLeader {
    logs: RefCell<[MockLog; 2]>,
    /// The delay of non-empty responses that are built from now on.
    pub delay: Cell<Duration>,
    /// Closes the connection instead of responding.
    pub disconnects: Cell<bool>,
    /// Closes the connection on the next request only.
    pub disconnects_once: Cell<bool>,
    /// Only the first partition with records gets any, as if that partition filled the response.
    pub serves_one_partition: Cell<bool>,
    /// Each partition gets another record with each fetch.
    pub is_under_load: Cell<bool>,
    /// ApiVersions lists the feature for fetching ahead. The mock sends from the fetch offset all the same.
    pub allows_ahead: Cell<bool>,
    /// A request that fetches ahead gets its response after a minute.
    pub stalls_ahead: Cell<bool>,
    /// Whether a follower gets a fetch session if it asks for one.
    pub grants_sessions: Cell<bool>,
    pub sessions: RefCell<BTreeMap<i32, MockSession>>,
    last_session_id: Cell<i32>,
    /// The partitions that Fetch requests have carried, in order.
    pub carried: RefCell<Vec<i32>>,
    pub last_fetch: RefCell<Option<(i16, FetchRequest)>>,
    pub offset_requests: RefCell<Vec<ListOffsetsRequest>>,
    /// The brokers that the mock lists in Metadata responses.
    pub live_brokers: RefCell<Vec<i32>>,
    /// The error of the mock's Produce responses. It discards the records.
    pub produce_error: Cell<Option<ResponseError>>,
    pub last_produce: RefCell<Option<ProduceRequest>>,
}

impl MockLeader {
    pub(super) fn start(io: &Io) -> Rc<MockLeader> {
        let leader = Rc::<MockLeader>::default();
        let (mock, timer) = (Rc::clone(&leader), io.clone());
        listen(io, 2, async move |header, mut request| {
            let (version, mut body, mut delay) =
                (header.request_api_version, BytesMut::new(), mock.delay.get());
            if header.request_api_key == ApiKey::Fetch as i16 {
                let request = FetchRequest::decode(&mut request, version).unwrap();
                let (response, is_empty) = mock.fetch(&request);
                response.encode(&mut body, version).unwrap();
                delay = if is_empty { Duration::from_millis(100) } else { delay };
                if mock.stalls_ahead.get() && !request.unknown_tagged_fields.is_empty() {
                    delay = Duration::from_secs(60);
                }
                mock.last_fetch.replace(Some((version, request)));
            } else if header.request_api_key == ApiKey::ApiVersions as i16 {
                let feature = SupportedFeatureKey::default().with_name(FETCH_AHEAD_FEATURE.into());
                let features = Vec::from_iter(mock.allows_ahead.get().then_some(feature));
                ApiVersionsResponse::default()
                    .with_supported_features(features)
                    .encode(&mut body, version)
                    .unwrap();
            } else if header.request_api_key == ApiKey::Produce as i16 {
                mock.last_produce.replace(Some(ProduceRequest::decode(&mut request, version).unwrap()));
                let code = mock.produce_error.get().map_or(0, |error| error.code());
                let partition = PartitionProduceResponse::default().with_error_code(code);
                let topic = TopicProduceResponse::default().with_partition_responses(vec![partition]);
                ProduceResponse::default().with_responses(vec![topic]).encode(&mut body, version).unwrap();
            } else if header.request_api_key == ApiKey::Metadata as i16 {
                let broker = |id: &i32| MetadataResponseBroker::default().with_node_id((*id).into());
                let brokers = mock.live_brokers.borrow().iter().map(broker).collect();
                MetadataResponse::default().with_brokers(brokers).encode(&mut body, version).unwrap();
            } else if header.request_api_key == ApiKey::DescribeCluster as i16 {
                return None;
            } else {
                let request = ListOffsetsRequest::decode(&mut request, version).unwrap();
                mock.list_offsets(&request).encode(&mut body, version).unwrap();
                mock.offset_requests.borrow_mut().push(request);
            }
            timer.sleep(delay).await;
            (!mock.disconnects.get() && !mock.disconnects_once.take()).then_some(body)
        });
        leader
    }

    pub(super) fn log(&self, index: i32) -> RefMut<'_, MockLog> {
        RefMut::map(self.logs.borrow_mut(), |logs| &mut logs[index as usize])
    }

    /// Builds a Fetch response. It also returns whether a real leader would have waited for records.
    fn fetch(&self, request: &FetchRequest) -> (FetchResponse, bool) {
        if self.is_under_load.get() {
            self.logs.borrow_mut().iter_mut().for_each(|log| log.epochs.push(0));
        }
        let (session_id, requested) = match self.resolve_session(request) {
            Ok(resolved) => resolved,
            Err(error) => return (FetchResponse::default().with_error_code(error.code()), false),
        };
        let mut partitions: Vec<_> =
            requested.iter().map(|requested| self.log(requested.partition).fetch(requested)).collect();
        let has_records =
            |data: &PartitionData| data.records.as_ref().is_some_and(|records| !records.is_empty());
        if self.serves_one_partition.get() {
            partitions
                .iter_mut()
                .filter(|data| has_records(data))
                .skip(1)
                .for_each(|data| data.records = None);
        }
        let has_news = |data: &PartitionData| {
            has_records(data) || data.error_code != 0 || data.diverging_epoch.epoch >= 0
        };
        let is_empty = !partitions.iter().any(has_news);
        if let Some(session) = self.sessions.borrow_mut().get_mut(&session_id) {
            partitions.retain(|data| {
                let offsets = (data.error_code == 0).then_some((data.high_watermark, data.log_start_offset));
                let (_, sent) = session.partitions.get_mut(&data.partition_index).unwrap();
                std::mem::replace(sent, offsets) != offsets || has_news(data)
            });
        }
        let topic = FetchableTopicResponse::default().with_topic_id(TOPIC_ID).with_partitions(partitions);
        (FetchResponse::default().with_session_id(session_id).with_responses(vec![topic]), is_empty)
    }

    /// The session's id, or 0, and the partitions that the request stands for.
    fn resolve_session(&self, request: &FetchRequest) -> Result<(i32, Vec<FetchPartition>), ResponseError> {
        let carried = request.topics.iter().flat_map(|topic| topic.partitions.clone());
        self.carried.borrow_mut().extend(carried.clone().map(|partition| partition.partition));
        let (mut sessions, mut id) = (self.sessions.borrow_mut(), request.session_id);
        if request.session_epoch <= 0 {
            sessions.remove(&id);
            if request.session_epoch < 0 || !self.grants_sessions.get() {
                return Ok((0, carried.collect()));
            }
            id = self.last_session_id.get() + 1;
            self.last_session_id.set(id);
            sessions.insert(id, MockSession::default());
        }
        let session = sessions.get_mut(&id).ok_or(ResponseError::FetchSessionIdNotFound)?;
        assert_eq!(request.session_epoch, session.epoch);
        session.epoch += 1;
        for partition in carried {
            let cached = session.partitions.entry(partition.partition).or_default();
            cached.0 = partition;
        }
        for index in request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions) {
            session.partitions.remove(index);
        }
        Ok((id, session.partitions.values().map(|(partition, _)| partition.clone()).collect()))
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let partitions = request.topics[0].partitions.iter().map(|requested| {
            let log = self.log(requested.partition_index);
            let found =
                ListOffsetsPartitionResponse::default().with_partition_index(requested.partition_index);
            match log.list_offsets_error {
                Some(error) => found.with_error_code(error.code()),
                None => found.with_offset(if requested.timestamp == -1 { log.end() } else { log.start }),
            }
        });
        let topic = ListOffsetsTopicResponse::default().with_name(request.topics[0].name.clone());
        ListOffsetsResponse::default().with_topics(vec![topic.with_partitions(partitions.collect())])
    }
}

/// A mock controller, broker 7. It hands each AlterPartition request to the test.
pub(super) struct MockController {
    io: Io,
    received: RefCell<VecDeque<Proposal>>,
    pub reassignments: RefCell<ListPartitionReassignmentsResponse>,
}

/// An AlterPartition request. Dropping it closes its connection.
pub(super) struct Proposal {
    pub request: AlterPartitionRequest,
    response: OneshotSender<AlterPartitionResponse>,
}

impl MockController {
    pub(super) fn start(io: &Io) -> Rc<MockController> {
        let (received, reassignments) = Default::default();
        let controller = Rc::new(MockController { io: io.clone(), received, reassignments });
        let mock = Rc::clone(&controller);
        listen(io, 7, async move |header, request| {
            let mut body = BytesMut::new();
            if [ApiKey::Metadata as i16, ApiKey::DescribeCluster as i16].contains(&header.request_api_key) {
                return None;
            }
            if header.request_api_key == ApiKey::ListPartitionReassignments as i16 {
                mock.reassignments.borrow().encode(&mut body, 0).unwrap();
                return Some(body);
            }
            if header.request_api_key == ApiKey::AllocateProducerIds as i16 {
                AllocateProducerIdsResponse::default()
                    .with_producer_id_len(1000)
                    .encode(&mut body, 0)
                    .unwrap();
                return Some(body);
            }
            let (response, responded) = oneshot();
            let request = AlterPartitionRequest::decode(&request).unwrap();
            mock.received.borrow_mut().push_back(Proposal { request, response });
            responded.await.ok()?.encode(&mut body).unwrap();
            Some(body)
        });
        controller
    }

    /// The next request, if one arrives within `seconds`.
    pub(super) async fn within(&self, seconds: u64) -> Option<Proposal> {
        for _ in 0..20 * seconds {
            if let Some(proposal) = self.received.borrow_mut().pop_front() {
                return Some(proposal);
            }
            self.io.sleep(Duration::from_millis(50)).await;
        }
        None
    }

    pub(super) async fn next(&self) -> Proposal {
        self.within(3).await.expect("the leader sends AlterPartition")
    }

    pub(super) async fn is_idle(&self) -> bool {
        self.within(3).await.is_none()
    }
}

impl Proposal {
    pub(super) fn partitions(&self) -> &[PartitionAlteration] {
        &self.request.topics[0].partitions
    }

    /// The proposed ISR of the request's only partition.
    pub(super) fn isr(&self) -> &[i32] {
        let [partition] = self.partitions() else { panic!("{:?}", self.request) };
        &partition.new_isr
    }

    pub(super) fn accept(self) {
        self.respond(0, Some(0));
    }

    pub(super) fn refuse_partitions(self, error: ResponseError) {
        self.respond(0, Some(error.code()));
    }

    /// Sends the response. `of_partitions` is the error code of each partition; None omits the partitions.
    pub(super) fn respond(self, error_code: i16, of_partitions: Option<i16>) {
        let partitions = self.partitions().iter().filter_map(|requested| {
            Some(AlteredPartition {
                index: requested.index,
                error_code: of_partitions?,
                leader: 1,
                leader_epoch: requested.leader_epoch,
                isr: requested.new_isr.clone(),
                leader_recovery_state: 0,
                partition_epoch: requested.partition_epoch + 1,
            })
        });
        let topics = vec![AlteredTopic { name: TOPIC.0.to_owned(), partitions: partitions.collect() }];
        self.response.send(AlterPartitionResponse { throttle_time_ms: 0, error_code, topics });
    }
}
