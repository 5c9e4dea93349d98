//! The metadata log of a stopped broker or a backup, for `thalweg restore` and `thalweg migrate`. No I/O: the tools read and
//! append the batches.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use thalweg_config::{Key, describe_topic, is_minimum, topic_key};
use thalweg_engine_core::format::metadata_record::{MetadataRecord, RemoveTopicRecord};
use thalweg_lifecycle::backup::{RETENTION_KEYS, TopicDefaults};
use thalweg_metadata::creation::{CreationFault, TopicSpec};
use thalweg_metadata::{BrokerInfo, MetadataImage, creation, pending_deletion};
use thalweg_protocol::batch::{BatchView, stamp};
use uuid::Uuid;

use crate::adoption::adopt;
use crate::batch::{self, Reader};
use crate::bounds::IMPORTED_BATCH_RECORDS;
pub use crate::producer_id::first_block_start;

/// Replays a metadata log.
pub struct MetadataReader(Reader);

impl MetadataReader {
    /// Creates a reader with an empty image.
    ///
    /// # Errors
    /// Only if the default configuration is invalid.
    pub fn new(broker_id: i32) -> Result<MetadataReader, String> {
        let no_settings: [(&str, &str); 0] = [];
        let config = thalweg_config::resolve(no_settings.into_iter().collect(), 1);
        let config = Arc::new(config.map_err(|error| error.to_string())?.0);
        let broker = BrokerInfo { id: broker_id, cluster_id: String::new(), rack: None };
        Ok(MetadataReader(Reader::new(MetadataImage::new(broker, config))))
    }

    /// Applies the next batch, beginning at the log start offset.
    ///
    /// # Errors
    /// If the batch cannot be replayed.
    pub fn apply(&mut self, batch: &BatchView<'_>) -> Result<(), String> {
        self.0.apply(batch).map(drop).map_err(|fault| fault.to_string())
    }

    pub fn finish(self) -> MetadataImage {
        self.0.finish().builder.finish().0
    }
}

/// The first segment of a new metadata log with these records.
///
/// # Errors
/// If a record cannot be encoded.
pub fn first_segment(records: &[MetadataRecord], leader_epoch: i32, now_ms: i64) -> Result<Vec<u8>, String> {
    let mut segment = Vec::new();
    for (offset, records) in (0..).step_by(IMPORTED_BATCH_RECORDS).zip(records.chunks(IMPORTED_BATCH_RECORDS))
    {
        let start = segment.len();
        segment.extend(batch::encode(records, now_ms).map_err(|error| error.to_string())?);
        stamp(&mut segment[start..], offset, leader_epoch);
    }
    Ok(segment)
}

/// The settings that a broker gives to topics that have none of their own.
#[derive(Clone, Copy)]
pub struct BrokerDefaults<'a> {
    pub image: &'a MetadataImage,
    pub file: &'a TopicDefaults,
}

impl BrokerDefaults<'_> {
    fn value(&self, key: &Key) -> Option<String> {
        let (stored, synonym) = (self.image.config.stored(), key.synonym?);
        let own = self.file.get(key.name);
        // A minimum gives way to a file that keeps more.
        let applies =
            |value: &&String| !is_minimum(value) || own.is_none_or(|own| limit(own) <= limit(value));
        stored.broker.get(synonym).or(stored.cluster.get(synonym).filter(applies)).or(own).cloned()
    }

    /// The settings that `topic` has inherited from this broker, and would not inherit from `target`. A retention limit is left out
    /// if the target's keeps more.
    pub fn inherited(&self, topic: &str, target: BrokerDefaults<'_>) -> BTreeMap<String, String> {
        let Some(topic) = self.image.topic(topic) else { return BTreeMap::new() };
        // If the origin's file is unknown, assume that the target has the same.
        let target =
            BrokerDefaults { file: if self.file.is_empty() { self.file } else { target.file }, ..target };
        let lost = |key: &Key| {
            let (default, is_limit) = (key.default.map(str::to_owned), RETENTION_KEYS.contains(&key.name));
            let value = self.value(key).or(default.clone().filter(|_| is_limit))?;
            let instead = target.value(key).or(default).unwrap_or_default();
            let is_lost = if is_limit { limit(&value) > limit(&instead) } else { value != instead };
            is_lost.then(|| (key.name.to_owned(), value))
        };
        let keys = describe_topic(&self.image.config, &topic.config, |_| true);
        let is_inherited = |key: &&Key| topic.config.stored().all(|(own, _)| own != key.name);
        keys.iter().filter_map(|key| topic_key(&key.name)).filter(is_inherited).filter_map(lost).collect()
    }
}

/// A retention limit as a number. A value that does not parse disables retention, as -1 does.
fn limit(text: &str) -> u64 {
    text.trim().parse().unwrap_or(u64::MAX)
}

/// Checks that the new ones of `topics` can be created beside those of `image` and each other.
///
/// # Errors
/// The broker's message for a name that is illegal, or collides as `a.b` does with `a_b`.
pub fn check_names<'a>(topics: impl Iterator<Item = &'a str>, image: &MetadataImage) -> Result<(), String> {
    let mut names = image.metric_names();
    for name in topics {
        match creation::validate(&TopicSpec::with_defaults(name.to_owned()), image, &names) {
            Err(error) if error.fault == CreationFault::Name => return Err(error.to_string()),
            _ => names.insert(name),
        }
    }
    Ok(())
}

/// A topic whose logs are put into a stopped broker's directories.
pub struct RestoredTopic<'a> {
    pub name: &'a str,
    pub id: Uuid,
    pub partitions: usize,
    /// The image to take the topic's settings from. A topic that it lacks gets the settings of an adopted topic.
    pub origin: &'a MetadataImage,
    /// Further settings of a topic that `origin` has.
    pub inherited: &'a BTreeMap<String, String>,
}

impl RestoredTopic<'_> {
    /// The batch that creates the topic in `image`, replacing any other topic with its name.
    ///
    /// # Errors
    /// If a record cannot be encoded.
    pub fn batch(&self, image: &MetadataImage, now_ms: i64) -> Result<Bytes, String> {
        let mut records = Vec::new();
        if let Some(replaced) = image.topic(self.name) {
            records.extend([
                RemoveTopicRecord { topic_id: replaced.id }.into(),
                pending_deletion::gone(replaced.id),
            ]);
        }
        records.extend(match self.origin.topic(self.name) {
            Some(topic) => {
                let inherited = self.inherited.iter().map(|(key, value)| (key.as_str(), value.as_str()));
                let config =
                    image.config.stored_topic_config(topic.config.stored().chain(inherited), |_, _| {});
                creation::records(self.name, self.id, &config, self.partitions, image.broker.id)
            }
            None => adopt(self.name, self.id, self.partitions, image),
        });
        batch::encode(&records, now_ms).map_err(|error| error.to_string())
    }
}
