//! The broker's and the topics' settings of tiered storage (KIP-405).

pub use crate::broker::tiered::{
    Backend, CustomMetadataFields, EncryptionConfig, KeyPairFiles, ListTopicConfig, RemoteQuota, S3Config,
    S3Credentials, S3Keys, S3Origins, TieredConfig, TieredStorage, check_profile_file,
};
pub use crate::topic::tiering::{InvalidTiering, TopicTiering, is_broker_key, is_topic_key};
