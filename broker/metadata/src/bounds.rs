//! The limits of the metadata. None of them is configurable.

/// The most partitions that one CreateTopics request may create over all its topics, because their records
/// form one batch. KRaft has the same limit.
pub const PARTITIONS_PER_CREATION_MAX: usize = 10_000;

/// The maximum size of a setting's name or value, in bytes. It is the limit of a string in a metadata record,
/// and in all of Kafka's older encodings.
pub const CONFIG_TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// Dynamic settings of one broker, or of the cluster's default. Unknown keys are stored too.
pub(crate) const DYNAMIC_SETTINGS_MAX: usize = 1000;

/// Distinct replica lists that the image caches, so that partitions share them.
pub(crate) const PLACEMENTS_MAX: usize = 4096;

/// Authorized resource names that a connection caches for each operation and resource type.
pub(crate) const CACHED_NAMES_MAX: usize = 100;

/// Delegation tokens that exist at the same time, and renewers of one token.
pub(crate) const DELEGATION_TOKENS_MAX: usize = 10_000;

pub(crate) const TOKEN_RENEWERS_MAX: usize = 100;

/// Groups with settings of their own.
pub(crate) const CONFIGURED_GROUPS_MAX: usize = 10_000;

/// The maximum size in bytes of a configured group's id, and of each of its values. The longest useful value
/// is a topic name.
pub(crate) const GROUP_CONFIG_TEXT_BYTES_MAX: usize = 255;

/// How many topics a warning about many of them names.
pub(crate) const WARNED_TOPICS_MAX: usize = 10;

/// How many deletions of tiered topics the image of a KRaft broker remembers.
pub(crate) const DELETED_TIERED_TOPICS_MAX: usize = 4096;

/// How many different topic configurations a replay remembers, so that topics with equal ones share them.
pub(crate) const SHARED_CONFIGS_MAX: usize = 16;

/// How often a change to all topics starts again because another change has overtaken it. Then it no longer yields.
pub(crate) const YIELDING_ATTEMPTS_MAX: usize = 5;
