//! Produce, Fetch, ListOffsets and DeleteRecords.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, DeleteRecordsRequest, FetchRequest, ListOffsetsRequest, ProduceRequest, TransactionalId,
};
use thalweg_protocol::batch::{BatchBuilder, BatchView};

use super::{BROKER_TIMEOUT_MS, Client, Reply, Route, check, text, topic_name};
use crate::history::{Partition, RecordId, key_of};

/// Values are padded to this size, so that segments roll.
const VALUE_BYTES: usize = 100;

/// Two values of this size make a response large enough for sendfile.
const LARGE_VALUE_BYTES: usize = 35_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    Leader = 1,
    All = -1,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    Uncommitted = 0,
    Committed = 1,
}

/// An idempotent or transactional producer.
#[derive(Clone, Debug)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
    pub transactional_id: Option<String>,
    /// Transaction version 2 (KIP-890): the brokers add the partitions, and each transaction has its own epoch.
    pub bumps_epoch: bool,
}

/// A producer and the sequence number of a batch's first record.
pub type Sequence<'a> = (&'a Producer, i32);

/// A batch to be produced; a retry sends the same bytes.
pub struct Batch {
    bytes: Bytes,
    transactional_id: Option<String>,
    /// The Produce version, which selects the transaction version.
    version: i16,
}

impl Batch {
    pub fn new(records: &[RecordId], sequence: Option<Sequence<'_>>, now_ms: i64) -> Batch {
        Batch::with_values_of(VALUE_BYTES, records, sequence, now_ms)
    }

    pub fn large(records: &[RecordId], now_ms: i64) -> Batch {
        Batch::with_values_of(LARGE_VALUE_BYTES, records, None, now_ms)
    }

    /// Sets a row of the [table](table_of), or deletes it with a tombstone. The history does not know these records.
    pub fn of_row(row: u8, value: Option<u8>, now_ms: i64) -> Batch {
        let value = value.map(|value| [value; VALUE_BYTES]);
        let builder =
            BatchBuilder::new().record(now_ms, Some(&[row]), value.as_ref().map(|value| &value[..]));
        Batch { bytes: builder.build().into(), transactional_id: None, version: 9 }
    }

    fn with_values_of(
        bytes: usize,
        records: &[RecordId],
        sequence: Option<Sequence<'_>>,
        now_ms: i64,
    ) -> Batch {
        let transactional_id = sequence.and_then(|(producer, _)| producer.transactional_id.clone());
        let mut builder = BatchBuilder::new();
        if let Some((producer, sequence)) = sequence {
            builder = builder.producer(producer.id, producer.epoch, sequence);
        }
        if transactional_id.is_some() {
            builder = builder.transactional();
        }
        for record in records {
            let mut value = vec![0; bytes];
            value[..8].copy_from_slice(&record.to_be_bytes());
            builder.push(now_ms, Some(&key_of(*record).to_be_bytes()), Some(&value), &[]);
        }
        let version = if sequence.is_some_and(|(producer, _)| producer.bumps_epoch) { 12 } else { 9 };
        Batch { bytes: builder.build().into(), transactional_id, version }
    }

    pub fn request(&self, partition: &Partition, acks: Acks) -> ProduceRequest {
        let data = PartitionProduceData::default()
            .with_index(partition.partition)
            .with_records(Some(self.bytes.clone()));
        let topic = TopicProduceData::default()
            .with_name(topic_name(&partition.topic))
            .with_partition_data(vec![data]);
        ProduceRequest::default()
            .with_transactional_id(self.transactional_id.as_deref().map(|id| TransactionalId(text(id))))
            .with_acks(acks as i16)
            .with_timeout_ms(BROKER_TIMEOUT_MS)
            .with_topic_data(vec![topic])
    }
}

/// What a fetch returned.
#[derive(Debug)]
pub struct Read {
    /// The records with their offsets. With `read_committed`, those of aborted transactions are left out.
    pub records: Vec<(i64, RecordId)>,
    pub next_offset: i64,
    pub high_watermark: i64,
    pub batches: Bytes,
}

impl Client {
    /// Returns the offset of the first record.
    pub async fn produce(
        &mut self,
        broker: i32,
        partition: &Partition,
        acks: Acks,
        batch: &Batch,
    ) -> Reply<i64> {
        let reply =
            self.call(broker, batch.version, &batch.request(partition, acks)).await.and_then(|response| {
                let result = &response.responses[0].partition_responses[0];
                check(result.error_code).map(|()| result.base_offset)
            });
        self.routed(partition, reply)
    }

    /// Sends one batch for each of these partitions of one topic, in one request. Returns the offsets of their first records.
    pub async fn produce_many(
        &mut self,
        broker: i32,
        batches: &[(&Partition, Batch)],
    ) -> Reply<Vec<Reply<i64>>> {
        let mut requests = batches.iter().map(|(partition, batch)| batch.request(partition, Acks::All));
        let Some(mut request) = requests.next() else { return Ok(Vec::new()) };
        let others = requests.flat_map(|other| other.topic_data).flat_map(|topic| topic.partition_data);
        request.topic_data[0].partition_data.extend(others);
        let response = self.call(broker, batches[0].1.version, &request).await?;
        let results =
            batches.iter().zip(&response.responses[0].partition_responses).map(|((partition, _), result)| {
                assert_eq!(result.index, partition.partition, "a response keeps the order of its request");
                check(result.error_code).map(|()| result.base_offset)
            });
        Ok(results.collect())
    }

    /// Reads from a leader or a follower, without waiting for records.
    pub async fn fetch(
        &mut self,
        route: Route,
        partition: &Partition,
        offset: i64,
        isolation: Isolation,
    ) -> Reply<Read> {
        let wanted = FetchPartition::default()
            .with_partition(partition.partition)
            .with_current_leader_epoch(route.epoch)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20);
        let topic =
            FetchTopic::default().with_topic(topic_name(&partition.topic)).with_partitions(vec![wanted]);
        let request = FetchRequest::default().with_isolation_level(isolation as i8).with_topics(vec![topic]);
        let reply = self.call(route.broker, 12, &request).await.and_then(|mut response| {
            check(response.error_code)?;
            let data = response.responses.remove(0).partitions.remove(0);
            check(data.error_code).map(|()| decode(data, offset, isolation))
        });
        self.routed(partition, reply)
    }

    /// Sends ListOffsets. A `timestamp` of -1 requests the latest offset, and -2 the earliest.
    pub async fn list_offset(
        &mut self,
        route: Route,
        partition: &Partition,
        timestamp: i64,
        isolation: Isolation,
    ) -> Reply<i64> {
        let wanted = ListOffsetsPartition::default()
            .with_partition_index(partition.partition)
            .with_current_leader_epoch(route.epoch)
            .with_timestamp(timestamp);
        let topic =
            ListOffsetsTopic::default().with_name(topic_name(&partition.topic)).with_partitions(vec![wanted]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(isolation as i8)
            .with_topics(vec![topic]);
        let reply = self.call(route.broker, 7, &request).await.and_then(|response| {
            let found = &response.topics[0].partitions[0];
            check(found.error_code).map(|()| found.offset)
        });
        self.routed(partition, reply)
    }

    /// Returns the low watermark.
    pub async fn delete_records(&mut self, broker: i32, partition: &Partition, before: i64) -> Reply<i64> {
        let wanted =
            DeleteRecordsPartition::default().with_partition_index(partition.partition).with_offset(before);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(&partition.topic))
            .with_partitions(vec![wanted]);
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(BROKER_TIMEOUT_MS);
        let reply = self.call(broker, 2, &request).await.and_then(|response| {
            let result = &response.topics[0].partitions[0];
            check(result.error_code).map(|()| result.low_watermark)
        });
        self.routed(partition, reply)
    }
}

/// The records of these batches, without transaction markers.
pub(super) fn all_of(batches: Bytes) -> Vec<(i64, RecordId)> {
    decode(PartitionData::default().with_records(Some(batches)), 0, Isolation::Uncommitted).records
}

/// The rows that remain after these batches. A row's key has one byte, unlike that of a numbered record.
pub fn table_of(mut batches: &[u8]) -> BTreeMap<u8, u8> {
    let mut table = BTreeMap::new();
    while let Ok(batch) = BatchView::parse(batches) {
        batches = &batches[batch.total_bytes()..];
        for record in batch.records().expect("batches are not compressed").flatten() {
            match (record.key, record.value) {
                (Some(&[row]), Some(value)) => drop(table.insert(row, value[0])),
                (Some(&[row]), None) => drop(table.remove(&row)),
                _ => (),
            }
        }
    }
    table
}

/// Leaves out aborted records as Kafka's consumer does: from a listed transaction's first offset up to its abort marker.
fn decode(data: PartitionData, offset: i64, isolation: Isolation) -> Read {
    let batches = data.records.unwrap_or_default();
    let mut listed =
        data.aborted_transactions.filter(|_| isolation == Isolation::Committed).unwrap_or_default();
    let (mut aborting, mut records, mut next_offset) = (BTreeSet::new(), Vec::new(), offset);
    let mut rest = &batches[..];
    while !rest.is_empty() {
        let batch = BatchView::parse(rest).expect("a broker sends whole batches");
        assert!(batch.crc_ok(), "the batch at offset {} is damaged", batch.base_offset());
        rest = &rest[batch.total_bytes()..];
        next_offset = batch.last_offset() + 1;
        let begun = listed.extract_if(.., |aborted| aborted.first_offset < next_offset);
        aborting.extend(begun.map(|aborted| aborted.producer_id.0));
        for record in batch.records().expect("batches are not compressed") {
            let record = record.expect("a record is whole");
            let at = batch.base_offset() + i64::from(record.offset_delta);
            if batch.is_control() {
                if record.key.is_some_and(|key| key.ends_with(&[0, 0])) {
                    aborting.remove(&batch.producer_id());
                }
            } else if record.key.is_some_and(|key| key.len() == 1) {
                continue;
            } else if at >= offset && !(batch.is_transactional() && aborting.contains(&batch.producer_id())) {
                let id = record.value.and_then(<[u8]>::first_chunk).expect("a value begins with its number");
                records.push((at, RecordId::from_be_bytes(*id)));
            }
        }
    }
    Read { records, next_offset, high_watermark: data.high_watermark, batches }
}
