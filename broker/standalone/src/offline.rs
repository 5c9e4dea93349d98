//! The metadata log of a stopped broker or a backup, for `thalweg restore`. No I/O: the tool reads and appends the batches.

use std::sync::Arc;

use bytes::Bytes;
use thalweg_engine::format::metadata_record::RemoveTopicRecord;
use thalweg_metadata::{BrokerInfo, MetadataImage, creation, pending_deletion};
use thalweg_protocol::batch::BatchView;
use uuid::Uuid;

use crate::adoption::adopt;
use crate::batch::{self, Reader};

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

/// A topic whose logs are put into a stopped broker's directories.
pub struct RestoredTopic<'a> {
    pub name: &'a str,
    pub id: Uuid,
    pub partitions: usize,
    /// The image to take the topic's settings from. A topic that it lacks gets the settings of an adopted topic.
    pub origin: &'a MetadataImage,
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
                creation::records(self.name, self.id, &topic.config, self.partitions, image.broker.id)
            }
            None => adopt(self.name, self.id, self.partitions, image),
        });
        batch::encode(&records, now_ms).map_err(|error| error.to_string())
    }
}
