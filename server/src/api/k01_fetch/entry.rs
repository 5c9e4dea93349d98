//! One partition of a Fetch request, and its resolution in the metadata.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_protocol::TopicRef;
use thalweg_protocol::batch::Codec;
use thalweg_protocol::fetch::{FetchPartition, FetchRequest};
use uuid::Uuid;

use thalweg_metadata::{MetadataImage, Topic};

/// A topic's name or id as the client sent it, in an owned form that outlives the request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum TopicKey {
    Name(Arc<str>),
    Id(Uuid),
}

impl TopicKey {
    pub(crate) fn of(topic: TopicRef<'_>) -> TopicKey {
        match topic {
            TopicRef::Name(name) => TopicKey::Name(Arc::from(name)),
            TopicRef::Id(id) => TopicKey::Id(id),
        }
    }

    /// The length of the topic name in bytes; 0 for a topic id.
    pub(crate) fn name_bytes(&self) -> usize {
        match self {
            TopicKey::Name(name) => name.len(),
            TopicKey::Id(_) => 0,
        }
    }

    /// The topic name or id for the response.
    pub(crate) fn as_ref(&self) -> TopicRef<'_> {
        match self {
            TopicKey::Name(name) => TopicRef::Name(name),
            TopicKey::Id(id) => TopicRef::Id(*id),
        }
    }
}

/// The fetch parameters of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub topic: TopicKey,
    pub index: i32,
    /// The offset from which to read.
    pub fetch_offset: i64,
    /// The request's fetch offset. It is below the other if a follower fetches ahead of what it has stored.
    pub stored: i64,
    /// The byte limit for this partition; 0 if the client sent a negative value.
    pub bytes_max: usize,
    /// The client's current leader epoch; -1 if unknown.
    pub current_leader_epoch: i32,
    /// The epoch of the client's last fetched record; -1 if unknown.
    pub last_fetched_epoch: i32,
    /// A follower's log start offset; -1 from consumers.
    pub log_start: i64,
}

impl Entry {
    fn new(topic: &TopicKey, requested: &FetchPartition, send_from: Option<i64>) -> Entry {
        Entry {
            topic: topic.clone(),
            index: requested.index,
            fetch_offset: send_from.map_or(requested.fetch_offset, |from| from.max(requested.fetch_offset)),
            stored: requested.fetch_offset,
            bytes_max: usize::try_from(requested.max_bytes).unwrap_or(0),
            current_leader_epoch: requested.current_leader_epoch,
            last_fetched_epoch: requested.last_fetched_epoch,
            log_start: requested.log_start_offset,
        }
    }
}

/// The partitions of a request, in its order.
pub(super) fn entries(fetch: &FetchRequest) -> Vec<Entry> {
    let mut entries = Vec::with_capacity(fetch.topics().map(|topic| topic.partitions.len()).sum());
    let mut send_from = fetch.send_from().filter(|_| fetch.replica.replica_id >= 0);
    for topic in fetch.topics() {
        let key = TopicKey::of(topic.topic);
        entries.extend(topic.partitions.map(|requested| Entry::new(&key, &requested, send_from.next())));
    }
    entries
}

/// The partition that an entry resolves to, or its error.
pub(super) type Resolved = Result<PartitionId, ResponseError>;

/// Resolves every entry in the metadata. `may_read` authorizes the client for a topic name.
pub(super) fn resolve(
    image: &MetadataImage,
    entries: &[Entry],
    version: i16,
    may_read: impl Fn(&str) -> bool,
) -> Vec<Resolved> {
    let mut resolved = Vec::with_capacity(entries.len());
    for of_topic in entries.chunk_by(|one, next| one.topic == next.topic) {
        let topic = authorized(image, &of_topic[0].topic, &may_read);
        resolved.extend(of_topic.iter().map(|entry| resolve_partition(topic?, entry.index, version)));
    }
    resolved
}

/// Whether a topic's records are converted for clients that read older formats.
pub(super) fn converts_down(image: &MetadataImage, topic: &TopicKey) -> bool {
    find(image, topic).ok().is_none_or(|topic| topic.config.converts_down)
}

fn find<'i>(image: &'i MetadataImage, topic: &TopicKey) -> Result<&'i Arc<Topic>, ResponseError> {
    match topic {
        TopicKey::Name(name) => image.topic(name).ok_or(ResponseError::UnknownTopicOrPartition),
        TopicKey::Id(id) => image.topic_by_id(*id).ok_or(ResponseError::UnknownTopicId),
    }
}

fn authorized<'i>(
    image: &'i MetadataImage,
    key: &TopicKey,
    may_read: impl Fn(&str) -> bool,
) -> Result<&'i Topic, ResponseError> {
    let check = |name: &str| match may_read(name) {
        true => Ok(()),
        false => Err(ResponseError::TopicAuthorizationFailed),
    };
    // A client without read permission must not learn whether the topic exists.
    if let TopicKey::Name(name) = key {
        check(name)?;
    }
    let topic = find(image, key)?;
    if let TopicKey::Id(_) = key {
        check(&topic.name)?;
    }
    Ok(topic)
}

fn resolve_partition(topic: &Topic, index: i32, version: i16) -> Resolved {
    let partition = topic.partition(index).ok_or(ResponseError::UnknownTopicOrPartition)?;
    // Clients below version 10 cannot decompress zstd (KIP-110). As in Kafka, only the topic's setting is
    // checked: batches that producers compressed are sent as they are.
    if version < 10 && topic.config.log.compression == Some(Codec::Zstd) {
        return Err(ResponseError::UnsupportedCompressionType);
    }
    Ok(partition)
}
