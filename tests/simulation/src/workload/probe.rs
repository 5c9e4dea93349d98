//! Clients for the APIs and versions that no other client uses. They assert nothing and continue after most
//! errors, because they exist only to feed the error code check. They change only their own topic, group and
//! transactional id.

use std::ops::RangeInclusive;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Request, StrBytes};
use thalweg_messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;

use super::{ConsumerGroup, ShareGroup, Workload};
use crate::client::{Acks, Batch, Client, Producer, Reply, check, topic_name};
use crate::history::Partition;

/// The name of the probes' topic, group and transactional id.
pub const NAME: &str = "probed";

const PAUSE_MS: u64 = 150;

fn id<T: From<StrBytes>>() -> T {
    StrBytes::from_static_str(NAME).into()
}

struct Probe {
    workload: Rc<Workload>,
    client: Client,
}

impl Probe {
    fn new(workload: Rc<Workload>) -> Probe {
        Probe { client: Client::new(&workload.cluster), workload }
    }

    fn any_of(&self, range: RangeInclusive<i16>) -> i16 {
        self.workload.cluster.random(|prng| prng.between(*range.start() as u64, *range.end() as u64)) as i16
    }

    /// Pauses, and sends the request in one of `versions`, now and then to the wrong broker.
    async fn call<R: Request>(
        &mut self,
        broker: i32,
        versions: RangeInclusive<i16>,
        request: R,
    ) -> Reply<R::Response> {
        if !self.workload.continues_after(PAUSE_MS).await {
            return Err(ResponseError::NetworkException);
        }
        let broker = if self.any_of(0..=19) == 0 { self.workload.cluster.any_broker() } else { broker };
        self.client.call(broker, self.any_of(versions), &request).await
    }

    async fn send(&mut self, broker: i32, versions: RangeInclusive<i16>, request: impl Request) -> Reply<()> {
        self.call(broker, versions, request).await.map(drop)
    }
}

/// Transactions with records and offsets, in both protocols.
pub async fn transactions(workload: Rc<Workload>) {
    let mut probe = Probe::new(workload);
    while probe.workload.continues_after_scaled(300).await {
        let _retried = transact(&mut probe).await;
    }
}

async fn transact(probe: &mut Probe) -> Reply<()> {
    let coordinator = probe.client.transaction_coordinator(NAME).await?;
    let group_coordinator = probe.client.group_coordinator(NAME).await?;
    let partition = Partition { topic: NAME.to_owned(), partition: 0 };
    let leader = probe.client.leader(&partition).await?.broker;
    probe.client.forget_leaders();
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id()))
        .with_transaction_timeout_ms(probe.any_of(200..=2_000).into());
    let InitProducerIdResponse { error_code, producer_id, producer_epoch, .. } =
        probe.call(coordinator, 0..=5, request).await?;
    check(error_code)?;
    let (is_original, transactional_id) = (probe.any_of(0..=1) == 0, Some(NAME.to_owned()));
    let producer =
        Producer { id: producer_id.0, epoch: producer_epoch, transactional_id, bumps_epoch: !is_original };
    let (produce, others) = if is_original { (3..=11, 0..=4) } else { (12..=12, 5..=5) };
    if is_original {
        let _ignored = probe.client.add_to_transaction(&producer, &partition).await;
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(id())
            .with_producer_id(producer_id)
            .with_producer_epoch(producer_epoch)
            .with_group_id(id());
        probe.send(coordinator, others.clone(), request).await?;
    }
    let batch = Batch::new(&[0], Some((&producer, 0)), probe.workload.cluster.io.wall_clock_ms());
    probe.send(leader, produce, batch.request(&partition, Acks::All)).await?;
    let offsets = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default()
        .with_name(id())
        .with_partitions(vec![Default::default()]);
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(id())
        .with_producer_id(producer_id)
        .with_producer_epoch(producer_epoch)
        .with_group_id(id())
        .with_topics(vec![offsets]);
    probe.send(group_coordinator, others.clone(), request).await?;
    let request = EndTxnRequest::default()
        .with_transactional_id(id())
        .with_producer_id(producer_id)
        .with_producer_epoch(producer_epoch)
        .with_committed(probe.any_of(0..=1) == 0);
    probe.send(coordinator, others, request).await
}

/// A member of a classic group, and an operator who deletes that group.
pub async fn classic_group(workload: Rc<Workload>) {
    let mut probe = Probe::new(workload);
    while probe.workload.continues_after_scaled(300).await {
        let _retried = join_and_leave(&mut probe).await;
    }
}

async fn join_and_leave(probe: &mut Probe) -> Reply<()> {
    let broker = probe.client.group_coordinator(NAME).await?;
    let request = JoinGroupRequest::default()
        .with_group_id(id())
        .with_session_timeout_ms(6_000)
        .with_rebalance_timeout_ms(500)
        .with_protocol_type(id())
        .with_protocols(vec![join_group_request::JoinGroupRequestProtocol::default().with_name(id())]);
    let mut joined = probe.call(broker, 1..=9, request.clone()).await?;
    if check(joined.error_code) == Err(ResponseError::MemberIdRequired) {
        joined = probe.call(broker, 4..=9, request.with_member_id(joined.member_id)).await?;
    }
    let (member, generation) = (|| joined.member_id.clone(), joined.generation_id);
    let request = SyncGroupRequest::default().with_member_id(member()).with_generation_id(generation);
    probe.send(broker, 0..=4, request.with_group_id(id())).await?;
    let request = HeartbeatRequest::default().with_member_id(member()).with_generation_id(generation);
    probe.send(broker, 0..=4, request.with_group_id(id())).await?;
    let offsets = offset_commit_request::OffsetCommitRequestTopic::default()
        .with_name(id())
        .with_partitions(vec![Default::default()]);
    let request = OffsetCommitRequest::default()
        .with_member_id(member())
        .with_generation_id_or_member_epoch(generation)
        .with_topics(vec![offsets]);
    probe.send(broker, 2..=9, request.with_group_id(id())).await?;
    let request = LeaveGroupRequest::default().with_member_id(member());
    probe.send(broker, 0..=2, request.with_group_id(id())).await?;
    let offsets = offset_delete_request::OffsetDeleteRequestTopic::default()
        .with_name(id())
        .with_partitions(vec![Default::default()]);
    let request = OffsetDeleteRequest::default().with_topics(vec![offsets]);
    probe.send(broker, 0..=0, request.with_group_id(id())).await?;
    probe.send(broker, 0..=2, DeleteGroupsRequest::default().with_groups_names(vec![id()])).await
}

/// Requests that change nothing, to any broker.
pub async fn descriptions(workload: Rc<Workload>) {
    let mut probe = Probe::new(workload);
    while probe.workload.continues_after_scaled(20).await {
        let broker = probe.workload.cluster.any_broker();
        let _ignored = match probe.any_of(0..=2) {
            0 => describe_coordinators(&mut probe, broker).await,
            1 => describe_partition(&mut probe, broker).await,
            _ => describe_cluster(&mut probe, broker).await,
        };
    }
}

async fn describe_coordinators(probe: &mut Probe, broker: i32) -> Reply<()> {
    let names = [NAME, ConsumerGroup::ID, ShareGroup::ID].map(StrBytes::from_static_str);
    let groups = names.clone().map(GroupId).to_vec();
    match probe.any_of(0..=7) {
        0 => probe.send(broker, 0..=5, ListGroupsRequest::default()).await,
        1 => probe.send(broker, 0..=6, DescribeGroupsRequest::default().with_groups(groups)).await,
        2 => probe.send(broker, 0..=1, ConsumerGroupDescribeRequest::default().with_group_ids(groups)).await,
        3 => probe.send(broker, 1..=1, ShareGroupDescribeRequest::default().with_group_ids(groups)).await,
        4 => {
            let all_topics = |group_id| DescribeShareGroupOffsetsRequestGroup { group_id, topics: None };
            let groups = names.map(all_topics).into();
            probe.send(broker, 0..=1, thalweg_messages::DescribeShareGroupOffsetsRequest { groups }).await
        }
        5 => {
            let request = OffsetFetchRequest::default().with_group_id(id()).with_topics(None);
            probe.send(broker, 2..=7, request).await
        }
        6 => probe.send(broker, 0..=2, ListTransactionsRequest::default()).await,
        _ => {
            let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
            probe.send(broker, 0..=0, request).await
        }
    }
}

async fn describe_partition(probe: &mut Probe, broker: i32) -> Reply<()> {
    let partition = probe.workload.any_partition();
    let (name, index) = (topic_name(&partition.topic), partition.partition);
    match probe.any_of(0..=3) {
        0 => {
            let wanted = fetch_request::FetchPartition::default().with_partition(index);
            let topic = fetch_request::FetchTopic::default().with_topic(name).with_partitions(vec![wanted]);
            probe.send(broker, 4..=12, FetchRequest::default().with_topics(vec![topic])).await
        }
        1 => {
            let wanted = list_offsets_request::ListOffsetsPartition::default()
                .with_partition_index(index)
                .with_timestamp(i64::from(probe.any_of(0..=2)) - 2);
            let topic = list_offsets_request::ListOffsetsTopic::default()
                .with_name(name)
                .with_partitions(vec![wanted]);
            let request =
                ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
            probe.send(broker, 1..=10, request).await
        }
        2 => {
            let wanted = offset_for_leader_epoch_request::OffsetForLeaderPartition::default()
                .with_partition(index)
                .with_current_leader_epoch(i32::from(probe.any_of(0..=5)) - 1);
            let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default()
                .with_topic(name)
                .with_partitions(vec![wanted]);
            probe.send(broker, 2..=4, OffsetForLeaderEpochRequest::default().with_topics(vec![topic])).await
        }
        _ => {
            let topic = describe_producers_request::TopicRequest::default()
                .with_name(name)
                .with_partition_indexes(vec![index]);
            probe.send(broker, 0..=0, DescribeProducersRequest::default().with_topics(vec![topic])).await
        }
    }
}

async fn describe_cluster(probe: &mut Probe, broker: i32) -> Reply<()> {
    match probe.any_of(0..=3) {
        0 => probe.send(broker, 1..=13, MetadataRequest::default().with_topics(None)).await,
        1 => probe.send(broker, 1..=4, DescribeLogDirsRequest::default().with_topics(None)).await,
        2 => probe.send(broker, 0..=0, ListPartitionReassignmentsRequest::default()).await,
        _ => {
            let topic = create_partitions_request::CreatePartitionsTopic::default()
                .with_name(id())
                .with_count(2)
                .with_assignments(None);
            let request =
                CreatePartitionsRequest::default().with_topics(vec![topic]).with_validate_only(true);
            probe.send(broker, 0..=3, request).await
        }
    }
}
