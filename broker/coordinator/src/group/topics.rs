//! The topic metadata for the group state machines, and the hash by which a group detects that its topics have changed.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Weak};

use thalweg_metadata::{MetadataImage, Topic};
use twox_hash::XxHash3_64;
use uuid::Uuid;

/// The properties of a topic that an assignment depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TopicInfo {
    pub id: Uuid,
    pub partitions: i32,
}

/// The topics that exist.
pub(crate) trait Topics {
    fn get(&self, name: &str) -> Option<TopicInfo>;

    /// Looks up a topic by id, and returns it with its name.
    fn by_id(&self, id: Uuid) -> Option<(&str, TopicInfo)>;

    /// A version that is at least 1, and changes whenever the topics may have changed. It has no meaning on
    /// another shard or after a restart.
    fn version(&self) -> u64;
}

/// Kafka's hash of the topics that a group subscribes to. `names` are distinct, in any order; those of missing topics are skipped.
///
/// Kafka also hashes the racks of each partition's replicas. No assignor here uses racks, so they are left out: otherwise every
/// restart of a broker would raise the epoch of every group.
pub(crate) fn metadata_hash<'a>(topics: &dyn Topics, names: impl IntoIterator<Item = &'a str>) -> i64 {
    let mut found: Vec<_> = names.into_iter().filter_map(|name| Some((name, topics.get(name)?))).collect();
    if found.is_empty() {
        return 0;
    }
    found.sort_unstable_by_key(|(name, _)| *name);
    let hashes = found.iter().flat_map(|(name, topic)| topic_hash(name, *topic).to_le_bytes());
    XxHash3_64::oneshot(&hashes.collect::<Vec<u8>>()).cast_signed()
}

/// Hashes one topic. Numbers are little-endian, and a string is its UTF-16 units followed by their count.
fn topic_hash(name: &str, topic: TopicInfo) -> u64 {
    let (high, low) = topic.id.as_u64_pair();
    let mut bytes = vec![0];
    bytes.extend(high.to_le_bytes());
    bytes.extend(low.to_le_bytes());
    bytes.extend(name.encode_utf16().flat_map(u16::to_le_bytes));
    bytes.extend(i32::try_from(name.encode_utf16().count()).unwrap_or(i32::MAX).to_le_bytes());
    bytes.extend(topic.partitions.to_le_bytes());
    bytes.extend((0..topic.partitions).flat_map(i32::to_le_bytes));
    XxHash3_64::oneshot(&bytes)
}

/// The topics of a metadata image.
pub(super) struct ImageTopics {
    pub image: Arc<MetadataImage>,
    version: u64,
}

fn info(topic: &Topic) -> TopicInfo {
    TopicInfo { id: topic.id, partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX) }
}

impl Topics for ImageTopics {
    fn get(&self, name: &str) -> Option<TopicInfo> {
        self.image.topic(name).map(|topic| info(topic))
    }

    fn by_id(&self, id: Uuid) -> Option<(&str, TopicInfo)> {
        self.image.topic_by_id(id).map(|topic| (topic.name.as_str(), info(topic)))
    }

    fn version(&self) -> u64 {
        self.version
    }
}

/// Assigns version numbers to the images that one shard sees.
#[derive(Default)]
pub(super) struct ImageVersions {
    /// The last image. A weak reference keeps its address from being reused, without keeping its content alive.
    last: RefCell<Weak<MetadataImage>>,
    version: Cell<u64>,
}

impl ImageVersions {
    pub(super) fn view(&self, image: Arc<MetadataImage>) -> ImageTopics {
        if self.last.borrow().as_ptr() != Arc::as_ptr(&image) {
            self.last.replace(Arc::downgrade(&image));
            self.version.set(self.version.get() + 1);
        }
        ImageTopics { image, version: self.version.get() }
    }
}

/// Topics for the tests of state machines.
#[cfg(test)]
#[derive(Default)]
pub(crate) struct FakeTopics {
    topics: std::collections::BTreeMap<String, TopicInfo>,
    changes: u64,
}

#[cfg(test)]
impl FakeTopics {
    /// Creates a topic, or changes its partition count. Returns its id.
    pub(crate) fn set(&mut self, name: &str, partitions: i32) -> Uuid {
        self.changes += 1;
        let id = Uuid::from_u64_pair(1, self.changes);
        let topic = self.topics.entry(name.to_owned()).or_insert(TopicInfo { id, partitions });
        topic.partitions = partitions;
        topic.id
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.changes += 1;
        self.topics.remove(name);
    }
}

#[cfg(test)]
impl Topics for FakeTopics {
    fn get(&self, name: &str) -> Option<TopicInfo> {
        self.topics.get(name).copied()
    }

    fn by_id(&self, id: Uuid) -> Option<(&str, TopicInfo)> {
        self.topics.iter().find(|(_, topic)| topic.id == id).map(|(name, topic)| (name.as_str(), *topic))
    }

    fn version(&self) -> u64 {
        self.changes + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With another hash, every group would rebalance when its directory moves between Kafka and this broker.
    #[test]
    fn the_hash_matches_kafkas_and_changes_with_topic_ids_and_partition_counts() {
        let mut topics = FakeTopics::default();
        let hash = |topics: &FakeTopics| metadata_hash(topics, ["payments", "missing", "orders"]);
        assert_eq!(hash(&topics), 0);
        topics.set("orders", 3);
        topics.set("payments", 100);
        let first = hash(&topics);
        assert_eq!(
            first, 2_613_326_846_792_655_357,
            "computed with hash4j 0.22, the library that Kafka 4.4.0 uses"
        );
        topics.set("orders", 4);
        assert_ne!(hash(&topics), first);
        topics.remove("orders");
        topics.set("orders", 3);
        assert_ne!(hash(&topics), first);
    }
}
