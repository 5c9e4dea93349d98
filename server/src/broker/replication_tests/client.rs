//! The requests of producers, consumers and followers, each on a connection of its own.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    BrokerId, DeleteRecordsRequest, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest,
    ProduceRequest, RequestHeader, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use thalweg_engine_core::log::{AppendOptions, Origin, TransactionMarker};
use thalweg_protocol::batch::{BatchBuilder, BatchView};

use super::fixture::{Fixture, Outcome, TOPIC, TOPIC_ID, outcome};
use super::mock::{TIMESTAMP, address, batch, read_frame, write_frame};

pub(super) const CONSUMER: i32 = -1;
pub(super) const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
/// The timeout of requests that wait, longer than a follower takes to leave the ISR.
pub(super) const LONG_WAIT_MS: i32 = 100_000;

fn name() -> TopicName {
    TopicName(StrBytes::from_static_str(TOPIC.0))
}

/// A fetch of one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fetch {
    pub version: i16,
    pub replica: i32,
    pub index: i32,
    pub offset: i64,
    pub log_start: i64,
    pub leader_epoch: i32,
    pub last_fetched_epoch: i32,
    pub wait_ms: i32,
    pub read_committed: bool,
    pub rack: &'static str,
}

impl Fetch {
    /// A fetch by a follower or a [`CONSUMER`], without epochs and without waiting.
    pub(super) fn by(replica: i32, offset: i64) -> Fetch {
        Fetch {
            version: 13,
            replica,
            index: 0,
            offset,
            log_start: 0,
            leader_epoch: -1,
            last_fetched_epoch: -1,
            wait_ms: 0,
            read_committed: false,
            rack: "",
        }
    }

    pub(super) fn waiting(self) -> Fetch {
        Fetch { wait_ms: LONG_WAIT_MS, ..self }
    }

    pub(super) fn request(self) -> FetchRequest {
        let partition = FetchPartition::default()
            .with_partition(self.index)
            .with_fetch_offset(self.offset)
            .with_log_start_offset(self.log_start)
            .with_current_leader_epoch(self.leader_epoch)
            .with_last_fetched_epoch(self.last_fetched_epoch)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_partitions(vec![partition]);
        let topic = if self.version < 13 { topic.with_topic(name()) } else { topic.with_topic_id(TOPIC_ID) };
        FetchRequest::default()
            .with_replica_id(BrokerId(self.replica))
            .with_max_wait_ms(self.wait_ms)
            .with_min_bytes(1)
            .with_isolation_level(self.read_committed.into())
            .with_rack_id(StrBytes::from_static_str(self.rack))
            .with_topics(vec![topic])
    }
}

/// ListOffsets for partition 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListOffsets {
    pub version: i16,
    pub replica: i32,
    pub timestamp: i64,
    pub leader_epoch: i32,
    pub read_committed: bool,
}

impl ListOffsets {
    pub(super) fn by(replica: i32, timestamp: i64) -> ListOffsets {
        ListOffsets { version: 7, replica, timestamp, leader_epoch: -1, read_committed: false }
    }
}

/// The base offset and the leader epoch of each batch.
pub(super) fn batches(mut records: &[u8]) -> Vec<(i64, i32)> {
    let mut found = Vec::new();
    while !records.is_empty() {
        let length = 12 + u32::from_be_bytes(records[8..12].try_into().unwrap()) as usize;
        let epoch = i32::from_be_bytes(records[12..16].try_into().unwrap());
        found.push((BatchView::parse(&records[..length]).unwrap().base_offset(), epoch));
        records = &records[length..];
    }
    found
}

/// The base offsets of the batches in a response.
pub(super) fn offsets(data: &PartitionData) -> Vec<i64> {
    batches(data.records.as_deref().unwrap_or_default()).into_iter().map(|(offset, _)| offset).collect()
}

impl<R: 'static, C: 'static> Fixture<R, C> {
    /// Sends a request, and returns the response with its header.
    pub(super) async fn exchange<Q: Request>(&self, version: i16, body: &[u8]) -> Bytes {
        let socket = self.shard.io.connect(address(1)).await.unwrap();
        let header = RequestHeader::default().with_request_api_key(Q::KEY).with_request_api_version(version);
        let mut frame = BytesMut::new();
        header.encode(&mut frame, Q::header_version(version)).unwrap();
        frame.put_slice(body);
        write_frame(&socket, frame).await.unwrap();
        read_frame(&socket).await.unwrap()
    }

    pub(super) async fn call<Q: Request>(&self, version: i16, request: &Q) -> Q::Response {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).unwrap();
        let mut response = self.exchange::<Q>(version, &body).await;
        ResponseHeader::decode(&mut response, Q::Response::header_version(version)).unwrap();
        Q::Response::decode(&mut response, version).unwrap()
    }

    pub(super) async fn fetch(&self, fetch: Fetch) -> Outcome<PartitionData> {
        let data = self.call(fetch.version, &fetch.request()).await.responses.remove(0).partitions.remove(0);
        outcome(data.error_code).map(|()| data)
    }

    /// A follower reports that it has everything below `offset`.
    pub(super) async fn replicate(&self, follower: i32, offset: i64) {
        self.fetch(Fetch::by(follower, offset)).await.unwrap();
    }

    pub(super) async fn produce_batch(&self, acks: i16, batch: Vec<u8>) -> PartitionProduceResponse {
        let partition = PartitionProduceData::default().with_records(Some(batch.into()));
        let topic = TopicProduceData::default().with_name(name()).with_partition_data(vec![partition]);
        let request = ProduceRequest::default().with_acks(acks).with_timeout_ms(LONG_WAIT_MS);
        self.call(9, &request.with_topic_data(vec![topic]))
            .await
            .responses
            .remove(0)
            .partition_responses
            .remove(0)
    }

    /// Produces one record, and returns its offset.
    pub(super) async fn produce(&self, acks: i16) -> Outcome<i64> {
        let response = self.produce_batch(acks, batch(0, -1)).await;
        outcome(response.error_code).map(|()| response.base_offset)
    }

    /// Produces `count` batches of one record with `acks=1`.
    pub(super) async fn append(&self, count: usize) {
        for _ in 0..count {
            self.produce(1).await.unwrap();
        }
    }

    /// Appends the first record of a transaction, without a coordinator.
    pub(super) async fn begin_transaction(&self, producer_id: i64) {
        let batch =
            BatchBuilder::new().producer(producer_id, 0, 0).transactional().record(TIMESTAMP, None, None);
        let origin = Origin::Producer(self.log().verification_guard(producer_id));
        self.log().append_with(origin, batch.build().into(), &AppendOptions::DEFAULT).await.unwrap();
    }

    pub(super) async fn end_transaction(&self, producer_id: i64, commits: bool) {
        let marker = TransactionMarker { producer_id, epoch: 0, coordinator_epoch: 0, commits };
        self.log().end_transaction(marker, false).await.unwrap();
    }

    /// Sends ListOffsets, and returns the offset and its leader epoch.
    pub(super) async fn list_offsets(&self, requested: ListOffsets) -> Outcome<(i64, i32)> {
        let partition = ListOffsetsPartition::default().with_timestamp(requested.timestamp);
        let partitions = vec![partition.with_current_leader_epoch(requested.leader_epoch)];
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(requested.replica))
            .with_isolation_level(requested.read_committed.into())
            .with_topics(vec![ListOffsetsTopic::default().with_name(name()).with_partitions(partitions)]);
        let found = self.call(requested.version, &request).await.topics.remove(0).partitions.remove(0);
        outcome(found.error_code).map(|()| (found.offset, found.leader_epoch))
    }

    /// Sends OffsetForLeaderEpoch, and returns an epoch and its end offset.
    pub(super) async fn end_of_epoch(&self, epoch: i32, current_leader_epoch: i32) -> Outcome<(i32, i64)> {
        let partition = OffsetForLeaderPartition::default().with_leader_epoch(epoch);
        let partitions = vec![partition.with_current_leader_epoch(current_leader_epoch)];
        let topic = OffsetForLeaderTopic::default().with_topic(name()).with_partitions(partitions);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let found = self.call(4, &request).await.topics.remove(0).partitions.remove(0);
        outcome(found.error_code).map(|()| (found.leader_epoch, found.end_offset))
    }

    /// Sends DeleteRecords, and returns the new log start offset.
    pub(super) async fn delete_records(&self, offset: i64) -> Outcome<i64> {
        let partitions = vec![DeleteRecordsPartition::default().with_offset(offset)];
        let topic = DeleteRecordsTopic::default().with_name(name()).with_partitions(partitions);
        let request = DeleteRecordsRequest::default().with_timeout_ms(LONG_WAIT_MS).with_topics(vec![topic]);
        let found = self.call(2, &request).await.topics.remove(0).partitions.remove(0);
        outcome(found.error_code).map(|()| found.low_watermark)
    }
}
