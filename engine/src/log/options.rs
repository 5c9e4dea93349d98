//! What a topic's configuration means to its logs. Values are validated where they are parsed, in the server.

use thalweg_protocol::batch::Codec;

/// What an acknowledgement promises.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum Durability {
    /// On stable storage: survives power loss.
    #[default]
    Disk,
    /// Given to the kernel and the disk, not synced: survives the death of the
    /// process, not that of the machine.
    Os,
    /// In the process's memory: survives nothing until it is flushed, within a second.
    Memory,
}

/// As the settings have it.
impl std::fmt::Display for Durability {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Durability::Disk => "disk",
            Durability::Os => "os",
            Durability::Memory => "memory",
        })
    }
}

/// Whose clock a record's timestamp is (`message.timestamp.type`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TimestampType {
    #[default]
    CreateTime,
    LogAppendTime,
}

/// A topic's configuration, resolved. The defaults are those of Apache Kafka 3.2.0.
#[derive(Clone, PartialEq, Debug)]
pub struct LogOptions {
    /// A segment is closed before it grows past this many bytes (`segment.bytes`).
    pub segment_bytes: u32,
    /// ... or when its records span this much time (`segment.ms`).
    pub segment_ms: u64,
    /// Random reduction of `segment_ms`, at most this much, so that not all logs roll at
    /// once (`segment.jitter.ms`).
    pub segment_jitter_ms: u64,
    /// ... or when its offset index has this many bytes (`segment.index.bytes`).
    pub segment_index_bytes: u32,
    /// Log bytes between two index entries (`index.interval.bytes`).
    pub index_interval_bytes: u32,
    /// Largest batch, bytes (`max.message.bytes`).
    pub message_bytes_max: u32,
    pub timestamp_type: TimestampType,
    /// Largest distance of a CreateTime from the broker's clock (`message.timestamp.difference.max.ms`).
    pub timestamp_difference_max_ms: i64,
    pub durability: Durability,
    /// Strengthens `Os` and `Memory`: sync at least after this many records (`flush.messages`).
    pub flush_messages: u64,
    /// Strengthens `Os` and `Memory`: sync at least after this long (`flush.ms`).
    pub flush_ms: u64,
    /// None keeps segments for ever (`retention.ms` = -1).
    pub retention_ms: Option<u64>,
    /// None sets no bound on the log's size (`retention.bytes` = -1).
    pub retention_bytes: Option<u64>,
    /// How long a deleted segment's files stay on disk (`file.delete.delay.ms`).
    pub file_delete_delay_ms: u64,
    /// Allocate a segment's whole size when it is created (`preallocate`).
    pub preallocate: bool,
    /// Producer state unused for this long is dropped (`producer.id.expiration.ms`).
    pub producer_id_expiration_ms: u64,
    /// The last record of every key is kept and older ones are cleaned away
    /// (`cleanup.policy` with `compact`).
    pub compact: bool,
    /// How long a tombstone stays after it was first cleaned (`delete.retention.ms`).
    pub delete_retention_ms: u64,
    /// Records stay at least this long before they are cleaned (`min.compaction.lag.ms`).
    pub min_compaction_lag_ms: u64,
    /// Records are cleaned at the latest after this long (`max.compaction.lag.ms`).
    pub max_compaction_lag_ms: u64,
    /// Share of a log's bytes that must be uncleaned before it is cleaned
    /// (`min.cleanable.dirty.ratio`), 0 to 1.
    pub min_cleanable_dirty_ratio: f64,
    /// What batches are stored with (`compression.type`); None keeps what the producer chose.
    pub compression: Option<Codec>,
    /// Small records of the broker's own, which are also taken while the disk has no room for others, within a part
    /// of its reserve. No setting of a topic.
    pub uses_reserve: bool,
}

const WEEK_MS: u64 = 7 * 24 * 3_600 * 1_000;

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions {
            segment_bytes: 1 << 30,
            segment_ms: WEEK_MS,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            message_bytes_max: 1_048_588,
            timestamp_type: TimestampType::CreateTime,
            timestamp_difference_max_ms: i64::MAX,
            durability: Durability::Disk,
            flush_messages: u64::MAX,
            flush_ms: u64::MAX,
            retention_ms: Some(WEEK_MS),
            retention_bytes: None,
            file_delete_delay_ms: 60_000,
            preallocate: false,
            producer_id_expiration_ms: 24 * 3_600 * 1_000,
            compact: false,
            delete_retention_ms: 24 * 3_600 * 1_000,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX as u64,
            min_cleanable_dirty_ratio: 0.5,
            compression: None,
            uses_reserve: false,
        }
    }
}

/// The topic settings that concern only a producer's batch, and are passed with it to
/// [`Log::append_with`](super::Log::append_with). Start from [`AppendOptions::DEFAULT`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AppendOptions {
    /// How far a CreateTime may lie before the broker's clock (`message.timestamp.before.max.ms`). With `i64::MAX`,
    /// [`LogOptions::timestamp_difference_max_ms`] applies, as in Kafka 3.6 to 3.9.
    pub timestamp_before_max_ms: i64,
    /// The same for a CreateTime after the broker's clock (`message.timestamp.after.max.ms`).
    pub timestamp_after_max_ms: i64,
    /// Without a limit into the past, a batch passes undecoded if the maximum timestamp in its header is within the limit.
    pub trusts_max_timestamp: bool,
    /// For recompression to [`LogOptions::compression`].
    pub levels: CompressionLevels,
    /// The batch was converted from message format 0 or 1. Then the broker has compressed it, so the level applies even if the
    /// batch has the topic's codec.
    pub is_converted: bool,
    /// The largest record of a compressed batch, in bytes after decompression and without its length field
    /// (`max.decompressed.message.bytes`). With None such a batch is not decompressed for that.
    pub decompressed_record_bytes_max: Option<u32>,
    /// A batch that would be stored with more than [`LogOptions::segment_bytes`] is rejected as too large, with that limit.
    /// Otherwise it gets a segment of its own, which a Kafka follower cannot replicate.
    pub must_fit_segment: bool,
}

impl AppendOptions {
    /// Adds nothing to [`LogOptions`].
    pub const DEFAULT: AppendOptions = AppendOptions {
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        trusts_max_timestamp: false,
        levels: CompressionLevels::DEFAULT,
        is_converted: false,
        decompressed_record_bytes_max: None,
        must_fit_segment: false,
    };
}

/// `compression.gzip.level`, `compression.lz4.level` and `compression.zstd.level` (KIP-390).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompressionLevels {
    /// 1 to 9, or -1 for the codec's default, which is 6.
    pub gzip: i32,
    /// 1 to 17. As in Kafka, 9 selects the fast compressor, and every other level high compression.
    pub lz4: i32,
    /// -131072 to 22.
    pub zstd: i32,
}

impl CompressionLevels {
    /// Kafka's defaults.
    pub const DEFAULT: CompressionLevels = CompressionLevels { gzip: -1, lz4: 9, zstd: 3 };

    pub(super) fn is_default_for(self, codec: Codec) -> bool {
        match codec {
            Codec::Gzip => self.gzip == Self::DEFAULT.gzip,
            Codec::Lz4 => self.lz4 == Self::DEFAULT.lz4,
            Codec::Zstd => self.zstd == Self::DEFAULT.zstd,
            Codec::None | Codec::Snappy => true,
        }
    }
}
