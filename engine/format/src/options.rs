//! The topic settings that apply to a log. The server validates the values when it parses them.

use thalweg_protocol::batch::Codec;

use crate::format::segment_index::IndexLimits;

/// What an acknowledgement promises.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum Durability {
    /// On stable storage: survives power loss.
    #[default]
    Disk,
    /// Written to the page cache but not synced: survives a process crash, but not a power loss or kernel crash.
    Os,
    /// In the process's memory: any crash loses it until it is flushed, which happens within a second.
    Memory,
}

/// Formats the value as it is written in the configuration.
impl std::fmt::Display for Durability {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Durability::Disk => "disk",
            Durability::Os => "os",
            Durability::Memory => "memory",
        })
    }
}

/// Whether a record's timestamp comes from the producer or the broker (`message.timestamp.type`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TimestampType {
    #[default]
    CreateTime,
    LogAppendTime,
}

/// A topic's configuration, resolved. The defaults are those of Apache Kafka 3.2.0.
#[derive(Clone, PartialEq, Debug)]
pub struct LogOptions {
    /// A segment is rolled before it grows past this many bytes (`segment.bytes`).
    pub segment_bytes: u32,
    /// A segment is rolled when its records span this much time (`segment.ms`).
    pub segment_ms: u64,
    /// Random reduction of `segment_ms`, at most this much, so that not all logs roll at
    /// once (`segment.jitter.ms`).
    pub segment_jitter_ms: u64,
    /// A segment is rolled when its offset index has this many bytes (`segment.index.bytes`).
    pub segment_index_bytes: u32,
    /// Log bytes between two index entries (`index.interval.bytes`).
    pub index_interval_bytes: u32,
    /// The largest batch, in bytes (`max.message.bytes`).
    pub message_bytes_max: u32,
    pub timestamp_type: TimestampType,
    /// Largest distance of a CreateTime from the broker's clock (`message.timestamp.difference.max.ms`).
    pub timestamp_difference_max_ms: i64,
    pub durability: Durability,
    /// `flush.messages`. Any value below the default, `u64::MAX`, raises the durability to `Disk`.
    pub flush_messages: u64,
    /// `flush.ms`. Any value below the default, `u64::MAX`, raises the durability to `Disk`.
    pub flush_ms: u64,
    /// `retention.ms`. None, for -1, keeps segments forever.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`. None, for -1, sets no limit on the log's size.
    pub retention_bytes: Option<u64>,
    /// How long a deleted segment's files stay on disk (`file.delete.delay.ms`).
    pub file_delete_delay_ms: u64,
    /// Allocate a segment's whole size when it is created (`preallocate`).
    pub preallocate: bool,
    /// Producer state unused for this long is dropped (`producer.id.expiration.ms`).
    pub producer_id_expiration_ms: u64,
    /// Whether the log is compacted, which keeps only the last record of each key (`cleanup.policy` with `compact`).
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
    /// The codec that batches are stored with (`compression.type`). None keeps the producer's codec.
    pub compression: Option<Codec>,
    /// Whether appends may use part of the disk's reserve when it is full for other topics. This is for the
    /// broker's own small records, and is not a topic setting.
    pub uses_reserve: bool,
}

const WEEK_MS: u64 = 7 * 24 * 3_600 * 1_000;

impl LogOptions {
    pub fn index_limits(&self) -> IndexLimits {
        let index_bytes_max = usize::try_from(self.segment_index_bytes).unwrap_or(usize::MAX);
        IndexLimits { interval_bytes: self.index_interval_bytes, index_bytes_max }
    }

    /// The effective durability. A topic that sets `flush.messages` or `flush.ms` below its default gets `Disk`.
    pub fn effective_durability(&self) -> Durability {
        let flushed = self.flush_messages != u64::MAX || self.flush_ms != u64::MAX;
        if flushed { Durability::Disk } else { self.durability }
    }

    /// The journal lane that these options select.
    #[inline]
    pub fn lane(&self) -> Lane {
        if self.is_durable() { Lane::Durable } else { Lane::Cached }
    }

    /// Whether acknowledged records survive a power loss.
    pub fn is_durable(&self) -> bool {
        self.effective_durability() == Durability::Disk
    }
}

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
/// `Log::append_with`. Start from [`AppendOptions::DEFAULT`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AppendOptions {
    /// Which batches have their records validated.
    pub validation: Validation,
    /// How far a CreateTime may lie before the broker's clock (`message.timestamp.before.max.ms`). With `i64::MAX`,
    /// [`LogOptions::timestamp_difference_max_ms`] applies, as in Kafka 3.6 to 3.9.
    pub timestamp_before_max_ms: i64,
    /// How far a CreateTime may lie after the broker's clock (`message.timestamp.after.max.ms`), with the
    /// same fallback.
    pub timestamp_after_max_ms: i64,
    /// Whether a batch is accepted without decoding if its header's maximum timestamp is within the limit.
    /// Applies only if there is no limit on past timestamps, and nothing else requires the records.
    pub trusts_max_timestamp: bool,
    /// The compression levels for recompression to [`LogOptions::compression`].
    pub levels: CompressionLevels,
    /// The batch was converted from message format 0 or 1. Then the broker has compressed it, so the level applies even if the
    /// batch has the topic's codec.
    pub is_converted: bool,
    /// The largest record of a compressed batch, in bytes after decompression and without its length field
    /// (`max.decompressed.message.bytes`). None sets no limit.
    pub decompressed_record_bytes_max: Option<u32>,
    /// Whether a batch whose stored size would exceed [`LogOptions::segment_bytes`] is rejected as too large.
    /// Otherwise it gets a segment of its own, which a Kafka follower cannot replicate.
    pub must_fit_segment: bool,
}

impl AppendOptions {
    /// The options that add no checks to those of [`LogOptions`].
    pub const DEFAULT: AppendOptions = AppendOptions {
        validation: Validation::AsNeeded,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        trusts_max_timestamp: false,
        levels: CompressionLevels::DEFAULT,
        is_converted: false,
        decompressed_record_bytes_max: None,
        must_fit_segment: false,
    };
}

/// Which batches have their records decoded before they are appended. One that is not decoded may be unreadable for consumers,
/// and its header's maximum timestamp decides retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Validation {
    /// Those for which a setting requires it, such as compaction. This suits batches that the program has built itself.
    AsNeeded,
    /// Also every uncompressed batch.
    Uncompressed,
    /// Every batch, as in Kafka.
    Always,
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

    pub fn is_default_for(self, codec: Codec) -> bool {
        match codec {
            Codec::Gzip => self.gzip == Self::DEFAULT.gzip,
            Codec::Lz4 => self.lz4 == Self::DEFAULT.lz4,
            Codec::Zstd => self.zstd == Self::DEFAULT.zstd,
            Codec::None | Codec::Snappy => true,
        }
    }
}

/// The durability of a journal's commits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, PartialOrd, Ord)]
pub enum Lane {
    /// O_DIRECT and O_DSYNC: a finished write survives power loss.
    Durable,
    /// Written to the page cache: a finished commit survives a process crash, but not necessarily a power loss.
    Cached,
}

impl Lane {
    /// The index of this lane in an array with one element per lane.
    pub fn index(self) -> usize {
        match self {
            Lane::Durable => 0,
            Lane::Cached => 1,
        }
    }

    pub fn letter(self) -> &'static str {
        match self {
            Lane::Durable => "d",
            Lane::Cached => "c",
        }
    }
}
