//! Validates a dead-letter topic, creates it if that is enabled, and appends to it with `acks=all`, here or on another broker.
//!
//! No client's ACLs apply. That is why a topic must opt in, by its name and by a setting.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use thalweg_engine_core::error::{AppendError, ReadError};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::Origin;
use thalweg_metadata::{CreationError, CreationFault, Topic, TopicSpec};
use thalweg_net::NamedPartition;
use thalweg_runtime::detached_call_on;

use super::SharePartitions;
use crate::bounds::DEAD_LETTER_TIMEOUT_MS;

/// Why dead letters were not stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeadLetterError {
    #[error("the topic name {0:?} starts with \"__\". Change the group's errors.deadletterqueue.topic.name")]
    Internal(String),
    #[error(
        "the topic name {name:?} does not start with {prefix:?}. Change the group's errors.deadletterqueue.topic.name, or \
         the broker's errors.deadletterqueue.topic.name.prefix"
    )]
    Prefix { name: String, prefix: String },
    #[error("the topic {0:?} does not exist. Create it with errors.deadletterqueue.group.enable=true")]
    Missing(String),
    #[error("the topic {0:?} does not accept dead letters. Set its errors.deadletterqueue.group.enable=true")]
    NotEnabled(String),
    #[error("cannot create the dead-letter topic: {0}")]
    Creation(CreationError),
    #[error("cannot read the records to copy: {0}")]
    Read(#[from] ReadError),
    #[error("cannot read the records to copy from the object store: {0}")]
    Remote(String),
    #[error("the record at offset {0} is not below the high watermark yet")]
    NotReadable(i64),
    #[error("cannot append to the dead-letter topic: {0}")]
    Append(AppendError),
    #[error("the leader of the dead-letter partition returned {0:?}")]
    Refused(#[from] ResponseError),
    #[error("cannot reach the leader of the dead-letter partition: {0}")]
    Network(#[from] std::io::Error),
}

/// A partition of a dead-letter topic.
pub(super) struct Destination {
    topic: Arc<Topic>,
    id: PartitionId,
    pub batch_bytes_max: usize,
}

impl SharePartitions {
    /// The partition of the dead-letter topic for the source partition with `source_index`.
    pub(super) async fn destination(
        &self,
        name: &str,
        source_index: i32,
    ) -> Result<Destination, DeadLetterError> {
        let config = Arc::clone(&self.metadata.image().config);
        let (share, find) = (&config.groups.share, || self.metadata.image().topic(name).cloned());
        if name.starts_with("__") {
            return Err(DeadLetterError::Internal(name.to_owned()));
        }
        if !name.starts_with(&share.dead_letter_topic_prefix) {
            return Err(DeadLetterError::Prefix {
                name: name.to_owned(),
                prefix: share.dead_letter_topic_prefix.clone(),
            });
        }
        if share.dead_letter_auto_create && find().is_none() {
            self.create_topic(name).await?;
        }
        let topic = find().ok_or_else(|| DeadLetterError::Missing(name.to_owned()))?;
        if !topic.config.accepts_dead_letters {
            return Err(DeadLetterError::NotEnabled(name.to_owned()));
        }
        let index = source_index % i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX).max(1);
        let (id, options) = (PartitionId { topic: topic.id, index }, &topic.config.log);
        let segment_bytes =
            if self.replicas.batches_must_fit_segment() { options.segment_bytes } else { u32::MAX };
        let batch_bytes_max = options.message_bytes_max.min(segment_bytes) as usize;
        Ok(Destination { topic, id, batch_bytes_max })
    }

    /// Appends `batch` to `destination`, and waits until the in-sync replicas have it.
    pub(super) async fn produce(
        self: &Rc<Self>,
        destination: Destination,
        batch: Bytes,
    ) -> Result<(), DeadLetterError> {
        let leader = destination.topic.state(destination.id.index).map_or(-1, |state| state.leader);
        if self.replicas.membership().is_some() && leader != self.metadata.image().broker.id {
            let to = NamedPartition { topic: &destination.topic.name, index: destination.id.index };
            return Ok(self.leaders.produce(self, leader, to, batch, DEAD_LETTER_TIMEOUT_MS).await??);
        }
        let owner = self.owning_shard(destination.id);
        let appended = detached_call_on(self, owner, move |there| there.append(destination, batch)).await;
        appended.unwrap_or(Err(ResponseError::NotLeaderOrFollower.into()))
    }

    async fn create_topic(&self, name: &str) -> Result<(), DeadLetterError> {
        let configs =
            [("errors.deadletterqueue.group.enable", "true"), ("message.timestamp.type", "CreateTime")];
        let configs = configs.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).into();
        let spec = TopicSpec { configs, ..TopicSpec::with_defaults(name.to_owned()) };
        match self.control_plane.auto_create_topics(vec![spec]).await.pop() {
            Some(Err(error)) if error.fault != CreationFault::Exists => Err(DeadLetterError::Creation(error)),
            _ => Ok(()),
        }
    }

    async fn append(
        self: Rc<Self>,
        Destination { topic, id, .. }: Destination,
        batch: Bytes,
    ) -> Result<(), DeadLetterError> {
        let log = self.replicas.leader_log(id)?;
        if self.replicas.check_min_isr(id).is_err() {
            return Err(ResponseError::NotEnoughReplicas.into());
        }
        let mut options = topic.config.append;
        options.must_fit_segment = self.replicas.batches_must_fit_segment();
        let appended =
            self.replicas.while_leading(id, log.append_with(Origin::Producer(None), batch, &options)).await?;
        let appended = appended.map_err(|failure| DeadLetterError::Append(failure.error))?;
        Ok(self.replicas.wait_for_followers(id, appended.last_offset).await?)
    }
}
