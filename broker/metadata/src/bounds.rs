//! The limits of the metadata, whatever is configured.

/// Partitions that one CreateTopics creates, over all its topics (KRaft has the same bound):
/// their records are one batch.
pub const PARTITIONS_PER_CREATION_MAX: usize = 10_000;

/// Bytes of the name or value of a setting: a string in a metadata record, as in all
/// of Kafka's older encodings.
pub const CONFIG_TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// Settings that are kept for one broker, or for all: keys that nobody knows are kept too.
pub const DYNAMIC_SETTINGS_MAX: usize = 1000;

/// Different lists of brokers that the metadata remembers, so that partitions share them.
pub const PLACEMENTS_MAX: usize = 4096;

/// Names that a connection is known to have a right to, for each right, without a look at the ACLs.
pub const REMEMBERED_NAMES_MAX: usize = 100;

/// Delegation tokens that there are at the same time, and who may renew one.
pub const DELEGATION_TOKENS_MAX: usize = 10_000;

pub const TOKEN_RENEWERS_MAX: usize = 100;
