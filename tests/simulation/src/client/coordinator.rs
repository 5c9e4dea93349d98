//! Requests to group and transaction coordinators. Methods without a broker argument first look the
//! coordinator up at a random broker.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, GroupId,
    InitProducerIdRequest, OffsetCommitRequest, OffsetFetchRequest, ProducerId, TransactionalId,
    TxnOffsetCommitRequest,
};

use super::{Client, Identity, Producer, Reply, check, text, topic_name};
use crate::history::Partition;

const TRANSACTION_TIMEOUT_MS: i32 = 5_000;
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

impl Client {
    async fn coordinator(&mut self, kind: i8, key: &str) -> Reply<i32> {
        let request = FindCoordinatorRequest::default().with_key_type(kind).with_key(text(key));
        let response = self.call(self.cluster.any_broker(), 3, &request).await?;
        check(response.error_code).map(|()| response.node_id.0)
    }

    pub async fn group_coordinator(&mut self, group: &str) -> Reply<i32> {
        self.coordinator(GROUP, group).await
    }

    pub async fn transaction_coordinator(&mut self, transactional_id: &str) -> Reply<i32> {
        self.coordinator(TRANSACTION, transactional_id).await
    }

    pub async fn init_producer(&mut self, transactional_id: Option<&str>) -> Reply<Producer> {
        let broker = match transactional_id {
            Some(id) => self.coordinator(TRANSACTION, id).await?,
            None => self.cluster.any_broker(),
        };
        let request = InitProducerIdRequest::default()
            .with_transactional_id(transactional_id.map(|id| TransactionalId(text(id))))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let response = self.call(broker, 2, &request).await?;
        check(response.error_code)?;
        let transactional_id = transactional_id.map(str::to_owned);
        Ok(Producer {
            id: response.producer_id.0,
            epoch: response.producer_epoch,
            transactional_id,
            bumps_epoch: false,
        })
    }

    pub async fn add_to_transaction(&mut self, producer: &Producer, partition: &Partition) -> Reply<()> {
        let id = id_of(producer);
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name(&partition.topic));
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(TransactionalId(text(id)))
            .with_v3_and_below_producer_id(ProducerId(producer.id))
            .with_v3_and_below_producer_epoch(producer.epoch)
            .with_v3_and_below_topics(vec![topic.with_partitions(vec![partition.partition])]);
        let broker = self.coordinator(TRANSACTION, id).await?;
        let response = self.call(broker, 3, &request).await?;
        check(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)
    }

    pub async fn commit_offset_in(
        &mut self,
        producer: &Producer,
        group: &str,
        partition: &Partition,
        offset: i64,
    ) -> Reply<()> {
        let id = || TransactionalId(text(id_of(producer)));
        if !producer.bumps_epoch {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(id())
                .with_producer_id(ProducerId(producer.id))
                .with_producer_epoch(producer.epoch)
                .with_group_id(GroupId(text(group)));
            let broker = self.coordinator(TRANSACTION, id_of(producer)).await?;
            check(self.call(broker, 3, &request).await?.error_code)?;
        }
        let committed = TxnOffsetCommitRequestPartition::default().with_partition_index(partition.partition);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name(&partition.topic))
            .with_partitions(vec![committed.with_committed_offset(offset)]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(id())
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_group_id(GroupId(text(group)))
            .with_topics(vec![topic]);
        let broker = self.coordinator(GROUP, group).await?;
        check(self.call(broker, version_of(producer), &request).await?.topics[0].partitions[0].error_code)
    }

    /// Returns the producer for the next transaction.
    pub async fn end_transaction(&mut self, producer: &Producer, commits: bool) -> Reply<Producer> {
        let broker = self.coordinator(TRANSACTION, id_of(producer)).await?;
        self.end_transaction_at(broker, producer, commits).await
    }

    pub async fn end_transaction_at(
        &mut self,
        broker: i32,
        producer: &Producer,
        commits: bool,
    ) -> Reply<Producer> {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(id_of(producer))))
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_committed(commits);
        let response = self.call(broker, version_of(producer), &request).await?;
        check(response.error_code)?;
        Ok(match producer.bumps_epoch {
            true => {
                Producer { id: response.producer_id.0, epoch: response.producer_epoch, ..producer.clone() }
            }
            false => producer.clone(),
        })
    }

    pub async fn commit_offset(&mut self, group: &str, partition: &Partition, offset: i64) -> Reply<()> {
        let broker = self.coordinator(GROUP, group).await?;
        self.commit_offset_at(broker, group, None, partition, offset).await
    }

    pub async fn commit_offset_at(
        &mut self,
        broker: i32,
        group: &str,
        member: Option<&Identity>,
        partition: &Partition,
        offset: i64,
    ) -> Reply<()> {
        let committed = OffsetCommitRequestPartition::default().with_partition_index(partition.partition);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(&partition.topic))
            .with_partitions(vec![committed.with_committed_offset(offset)]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(group)))
            .with_topics(vec![topic])
            .with_member_id(text(member.map_or("", |member| &member.id)))
            .with_generation_id_or_member_epoch(member.map_or(-1, |member| member.epoch));
        check(
            self.call(broker, if member.is_some() { 9 } else { 8 }, &request).await?.topics[0].partitions[0]
                .error_code,
        )
    }

    /// The group's committed offset; -1 if there is none.
    pub async fn committed_offset(&mut self, group: &str, partition: &Partition) -> Reply<i64> {
        let broker = self.coordinator(GROUP, group).await?;
        self.committed_offset_at(broker, group, partition).await
    }

    /// As `committed_offset`, but it fails while an open transaction has committed an offset.
    pub async fn stable_offset(&mut self, group: &str, partition: &Partition) -> Reply<i64> {
        let broker = self.coordinator(GROUP, group).await?;
        self.fetch_offset(broker, offset_fetch(group, partition).with_require_stable(true)).await
    }

    pub async fn committed_offset_at(
        &mut self,
        broker: i32,
        group: &str,
        partition: &Partition,
    ) -> Reply<i64> {
        self.fetch_offset(broker, offset_fetch(group, partition)).await
    }

    async fn fetch_offset(&mut self, broker: i32, request: OffsetFetchRequest) -> Reply<i64> {
        let response = self.call(broker, 7, &request).await?;
        check(response.error_code)?;
        let found = &response.topics[0].partitions[0];
        check(found.error_code).map(|()| found.committed_offset)
    }
}

fn offset_fetch(group: &str, partition: &Partition) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name(&partition.topic))
        .with_partition_indexes(vec![partition.partition]);
    OffsetFetchRequest::default().with_group_id(GroupId(text(group))).with_topics(Some(vec![topic]))
}

fn id_of(producer: &Producer) -> &str {
    producer.transactional_id.as_deref().expect("a transactional producer")
}

/// The version of TxnOffsetCommit and EndTxn, which selects the transaction version.
fn version_of(producer: &Producer) -> i16 {
    if producer.bumps_epoch { 5 } else { 3 }
}
