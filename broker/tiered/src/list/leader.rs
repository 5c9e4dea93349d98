//! The leader of a partition of the list's topic: this broker, or another one, which may be Apache Kafka.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Log, Origin, ReadRequest};
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::{Metadata, REMOTE_LOG_METADATA_TOPIC, Topic};
use thalweg_net::{BrokerDirectory, Connector, Endpoint, NamedPartition, PeerPool, listed_offset};
use thalweg_replication::ReplicaManager;

use super::bounds::{PRODUCE_TIMEOUT_MS, READ_BYTES};
use super::loader::{Leader, Response};

/// The API keys, each with its first flexible version.
const FETCH: (i16, i16) = (1, 12);
const LIST_OFFSETS: (i16, i16) = (2, 6);

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const CONSUMER: BrokerId = BrokerId(-1);
const TOPIC: TopicName = TopicName(StrBytes::from_static_str(REMOTE_LOG_METADATA_TOPIC));

/// Reaches the leaders of the partitions that one shard owns.
pub(crate) struct Leaders {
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
        let partition = NamedPartition { topic: REMOTE_LOG_METADATA_TOPIC, index: id.index };
        Ok(Box::new(RemoteLeader { leaders: Rc::clone(self), partition, broker, epoch }))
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
        Box::pin(async { self.check_leadership().map(|()| self.log.log_start().get()) })
    }

    fn high_watermark(&self) -> Response<'_, i64> {
        Box::pin(async { self.check_leadership().map(|()| self.log.high_watermark().get()) })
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
            options.must_fit_segment = self.replicas.batches_must_fit_segment();
            let append = self.log.append_with(Origin::Producer(None), batch, &options);
            let appended = self.replicas.while_leading(self.id, append).await.map_err(refusal)?;
            let appended = appended.map_err(|failure| failure.error.to_string())?;
            self.replicas.wait_for_followers(self.id, appended.last_offset).await.map_err(refusal)
        })
    }
}

struct RemoteLeader {
    leaders: Rc<Leaders>,
    partition: NamedPartition<'static>,
    broker: i32,
    epoch: i32,
}

impl RemoteLeader {
    async fn request<A: Decodable>(&self, api: (i16, i16), request: &impl Encodable) -> Result<A, String> {
        let response = self.leaders.pool.request(&self.leaders, self.broker, api, request).await;
        response.map_err(|error| self.unreachable(&error))
    }

    async fn list_offset(&self, timestamp: i64) -> Result<i64, String> {
        let request = self.partition.list_offsets(CONSUMER, self.epoch, timestamp);
        listed_offset(&self.request(LIST_OFFSETS, &request).await?).map_err(refusal)
    }

    fn unreachable(&self, error: &io::Error) -> String {
        format!("cannot reach its leader, broker {}: {error}", self.broker)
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
                .with_partition(self.partition.index)
                .with_current_leader_epoch(self.epoch)
                .with_fetch_offset(offset)
                .with_partition_max_bytes(READ_BYTES as i32);
            let topic = FetchTopic::default().with_topic(TOPIC).with_partitions(vec![partition]);
            let request = FetchRequest::default().with_replica_id(CONSUMER).with_topics(vec![topic]);
            let response: FetchResponse = self.request(FETCH, &request).await?;
            check(response.error_code)?;
            let read = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
            let read = read.ok_or("its leader's response lacks the partition, which a quota may cause")?;
            if read.error_code == ResponseError::OffsetOutOfRange.code() {
                return Ok(None);
            }
            check(read.error_code).map(|()| Some(read.records.unwrap_or_default()))
        })
    }

    fn append(&self, batch: Bytes) -> Response<'_, ()> {
        Box::pin(async move {
            let RemoteLeader { leaders, partition, broker, .. } = self;
            let sent = leaders.pool.produce(leaders, *broker, *partition, batch, PRODUCE_TIMEOUT_MS).await;
            sent.map_err(|error| self.unreachable(&error))?.map_err(refusal)
        })
    }
}

fn check(code: i16) -> Result<(), String> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(refusal(error)))
}

fn refusal(error: ResponseError) -> String {
    format!("its leader has returned {error:?}")
}
