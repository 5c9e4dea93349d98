//! The leader of a partition of the list's topic: this broker, or another one, which may be Apache Kafka.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, ProduceRequest,
    ProduceResponse, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use thalweg_engine::error::ReadError;
use thalweg_engine::id::PartitionId;
use thalweg_engine::log::{Log, Origin, ReadRequest};
use thalweg_engine::reactor::Io;
use thalweg_metadata::{Metadata, REMOTE_LOG_METADATA_TOPIC, Topic};
use thalweg_net::{BrokerDirectory, Connector, Endpoint, PeerPool};
use thalweg_replication::ReplicaManager;

use super::bounds::{PRODUCE_TIMEOUT_MS, READ_BYTES};
use super::loader::{Leader, Response};

/// The API keys, each with its first flexible version.
const PRODUCE: (i16, i16) = (0, 9);
const FETCH: (i16, i16) = (1, 12);
const LIST_OFFSETS: (i16, i16) = (2, 6);

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const CONSUMER: BrokerId = BrokerId(-1);
const TOPIC: TopicName = TopicName(StrBytes::from_static_str(REMOTE_LOG_METADATA_TOPIC));

/// Reaches the leaders of the partitions that one shard owns.
pub(super) struct Leaders {
    pub io: Io,
    pub metadata: Arc<Metadata>,
    pub connector: Arc<Connector>,
    pub replicas: Rc<ReplicaManager>,
    pub pool: PeerPool,
}

impl Leaders {
    /// The current leader of `id`.
    pub(super) fn find(self: &Rc<Self>, id: PartitionId) -> Result<Box<dyn Leader>, String> {
        let image = self.metadata.image();
        let topic = image.topic_by_id(id.topic).ok_or("the topic has been deleted")?;
        let (broker, epoch) =
            topic.state(id.index).map_or((-1, -1), |state| (state.leader, state.leader_epoch));
        if self.replicas.membership().is_none() || broker == image.broker.id {
            let log = self.replicas.leader_log(id).map_err(refusal)?;
            let (replicas, topic) = (Rc::clone(&self.replicas), Arc::clone(topic));
            return Ok(Box::new(LocalLeader { replicas, topic, id, epoch: log.leader_epoch(), log }));
        }
        if broker < 0 {
            return Err("it has no leader".to_owned());
        }
        Ok(Box::new(RemoteLeader { leaders: Rc::clone(self), index: id.index, broker, epoch }))
    }
}

impl BrokerDirectory for Leaders {
    fn io(&self) -> &Io {
        &self.io
    }

    fn connector(&self) -> &Arc<Connector> {
        &self.connector
    }

    fn local_id(&self) -> i32 {
        self.metadata.image().broker.id
    }

    fn endpoint(&self, broker: i32) -> Option<Endpoint> {
        self.metadata.image().endpoint_on(broker, self.connector.listener()).cloned()
    }
}

struct LocalLeader {
    replicas: Rc<ReplicaManager>,
    topic: Arc<Topic>,
    id: PartitionId,
    log: Rc<Log>,
    epoch: i32,
}

impl LocalLeader {
    fn check_leadership(&self) -> Result<(), String> {
        let log = self.replicas.leader_log(self.id).map_err(refusal)?;
        match (
            Rc::ptr_eq(&log, &self.log) && log.leader_epoch() == self.epoch,
            self.replicas.is_catching_up(self.id),
        ) {
            (false, _) => Err(refusal(ResponseError::FencedLeaderEpoch)),
            (true, true) => Err(refusal(ResponseError::OffsetNotAvailable)),
            (true, false) => Ok(()),
        }
    }
}

impl Leader for LocalLeader {
    fn log_start(&self) -> Response<'_, i64> {
        Box::pin(async { self.check_leadership().map(|()| self.log.log_start()) })
    }

    fn high_watermark(&self) -> Response<'_, i64> {
        Box::pin(async { self.check_leadership().map(|()| self.log.high_watermark()) })
    }

    fn read(&self, offset: i64) -> Response<'_, Option<Bytes>> {
        Box::pin(async move {
            let read = self
                .log
                .read(ReadRequest { offset, max_bytes: READ_BYTES, at_least_one: true, once: true })
                .await;
            self.check_leadership()?;
            match read {
                Ok(slice) => Ok(Some(slice.bytes.concat().into())),
                Err(ReadError::OutOfRange { .. }) => Ok(None),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    fn append(&self, batch: Bytes) -> Response<'_, ()> {
        Box::pin(async move {
            if let Err((in_sync, minimum)) = self.replicas.check_min_isr(self.id) {
                return Err(format!(
                    "it has {in_sync} in-sync replicas, and min.insync.replicas is {minimum}"
                ));
            }
            let mut options = self.topic.config.append;
            options.must_fit_segment = self.replicas.replicates();
            let appended = self.log.append_with(Origin::Producer(None), batch, &options).await;
            let appended = appended.map_err(|failure| failure.error.to_string())?;
            self.replicas.wait_for_followers(self.id, appended.last_offset).await.map_err(refusal)
        })
    }
}

struct RemoteLeader {
    leaders: Rc<Leaders>,
    index: i32,
    broker: i32,
    epoch: i32,
}

impl RemoteLeader {
    async fn request<A: Decodable>(&self, api: (i16, i16), request: &impl Encodable) -> Result<A, String> {
        let response = self.leaders.pool.request(&self.leaders, self.broker, api, request).await;
        response.map_err(|error| format!("cannot reach its leader, broker {}: {error}", self.broker))
    }

    async fn list_offset(&self, timestamp: i64) -> Result<i64, String> {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(self.index)
            .with_current_leader_epoch(self.epoch)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(TOPIC).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_replica_id(CONSUMER).with_topics(vec![topic]);
        let response: ListOffsetsResponse = self.request(LIST_OFFSETS, &request).await?;
        let found = response.topics.iter().flat_map(|topic| &topic.partitions).next().ok_or(NO_PARTITION)?;
        check(found.error_code)?;
        if found.offset < 0 { Err(refusal(ResponseError::OffsetNotAvailable)) } else { Ok(found.offset) }
    }
}

impl Leader for RemoteLeader {
    fn log_start(&self) -> Response<'_, i64> {
        Box::pin(self.list_offset(EARLIEST))
    }

    /// The high watermark in a Fetch response would not do: a new leader reports it before it has caught up.
    fn high_watermark(&self) -> Response<'_, i64> {
        Box::pin(self.list_offset(LATEST))
    }

    fn read(&self, offset: i64) -> Response<'_, Option<Bytes>> {
        Box::pin(async move {
            let partition = FetchPartition::default()
                .with_partition(self.index)
                .with_current_leader_epoch(self.epoch)
                .with_fetch_offset(offset)
                .with_partition_max_bytes(READ_BYTES as i32);
            let topic = FetchTopic::default().with_topic(TOPIC).with_partitions(vec![partition]);
            let request = FetchRequest::default().with_replica_id(CONSUMER).with_topics(vec![topic]);
            let response: FetchResponse = self.request(FETCH, &request).await?;
            check(response.error_code)?;
            let read = response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partitions)
                .next()
                .ok_or(NO_PARTITION)?;
            if read.error_code == ResponseError::OffsetOutOfRange.code() {
                return Ok(None);
            }
            check(read.error_code).map(|()| Some(read.records.unwrap_or_default()))
        })
    }

    fn append(&self, batch: Bytes) -> Response<'_, ()> {
        Box::pin(async move {
            let partition = PartitionProduceData::default().with_index(self.index).with_records(Some(batch));
            let topic = TopicProduceData::default().with_name(TOPIC).with_partition_data(vec![partition]);
            let request = ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(PRODUCE_TIMEOUT_MS)
                .with_topic_data(vec![topic]);
            let response: ProduceResponse = self.request(PRODUCE, &request).await?;
            let result = response.responses.iter().flat_map(|topic| &topic.partition_responses).next();
            check(result.ok_or(NO_PARTITION)?.error_code)
        })
    }
}

const NO_PARTITION: &str = "its leader's response lacks the partition, which a quota may cause";

fn check(code: i16) -> Result<(), String> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(refusal(error)))
}

fn refusal(error: ResponseError) -> String {
    format!("its leader has returned {error:?}")
}
