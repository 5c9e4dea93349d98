//! Why the list could not be read or written.

use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC as TOPIC;
use uuid::Uuid;

use super::bounds::TIMEOUT;
use crate::segment::SegmentState;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    #[error("the topic {TOPIC} does not exist yet")]
    TopicMissing,
    #[error(
        "cannot create the topic {TOPIC}: {0}. Check that as many brokers are running as \
         rlmm.config.remote.log.metadata.topic.replication.factor asks for"
    )]
    Creation(String),
    /// A write that has failed this way may still take effect.
    #[error(
        "{TOPIC}-{partition} was not available within {TIMEOUT:?}: {cause}. Check that it has a leader and enough in-sync \
         replicas, and that brokers may describe, read and write it"
    )]
    Unavailable { partition: i32, cause: String },
    #[error(
        "cannot use the batch at offset {offset} of {TOPIC}-{partition}: {cause}. The remote segments that this partition lists \
         are neither served nor deleted. If a newer broker has written the batch, upgrade this one; no client may write to the topic"
    )]
    Unreadable { partition: i32, offset: i64, cause: String },
    #[error("the partitions of {TOPIC} are still being read")]
    Loading,
    #[error(
        "{TOPIC} has {0} partitions, and its records were written with several partition counts. To go on without the remote \
         segments that were listed before partitions were added, set rlmm.config.remote.log.metadata.topic.num.partitions={0}. \
         Their objects stay in the store"
    )]
    Repartitioned(i32),
    /// Nothing was written.
    #[error("{TOPIC} cannot take this record: {0}")]
    Refused(String),
    #[error(
        "the remote segment {segment} did not become {wanted:?}, because another broker has changed its state"
    )]
    Superseded { segment: Uuid, wanted: SegmentState },
    #[error("the broker is shutting down")]
    Closing,
}

impl From<ListError> for String {
    fn from(error: ListError) -> String {
        error.to_string()
    }
}
