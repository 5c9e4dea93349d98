//! The limits of the codecs, with the relations between them checked at compile time.

/// Producers that a partition remembers while their first batch is being verified, or has failed that. Producers with a
/// stored batch are limited only by the `ProducerBudget`.
pub const PRODUCERS_PER_PARTITION_MAX: usize = 10_000;

/// Batches remembered per producer to detect duplicates (Kafka's `ProducerStateEntry.NUM_BATCHES_TO_RETAIN`).
pub const PRODUCER_BATCHES_MAX: usize = 5;

/// A span of validated batches grows up to this size. A response that uses sendfile may fall short of its
/// size limit by as much.
pub const SPAN_BYTES_MAX: usize = 64 << 10;

/// The unit of reading and caching index files, bytes: a multiple of the entry sizes of offset and time indexes.
pub const INDEX_BLOCK_BYTES: usize = 4080;

/// Maximum decompressed size of a batch whose records are inspected: when it is produced, for a lookup by timestamp, or
/// by the cleaner.
pub const DECOMPRESSED_BYTES_MAX: usize = 128 << 20;

/// The work of validation after which a shard's other tasks run. The unit is the cost of one decompressed byte, about a nanosecond.
pub const DECODE_TURN_WORK: usize = 512 << 10;
/// The fixed cost of a step of a decoder, in the same unit.
pub const DECODE_STEP_WORK: usize = 1 << 10;

/// The output of one step of a decoder, unless the format has larger blocks: LZ4 up to 4 MiB, and snappy up to the next limit.
pub const DECODE_PIECE_BYTES: usize = 64 << 10;
pub const SNAPPY_WHOLE_BLOCK_BYTES_MAX: usize = 1 << 20;
/// The input of one step of gzip, in which every ten bits may begin a block.
pub const GZIP_STEP_INPUT_BYTES: usize = 4 << 10;

/// The largest buffer, and the largest zstd context, that a thread keeps for its next batch.
pub const DECODER_KEPT_BYTES_MAX: usize = 4 << 20;

/// Maximum number of invalid records that the error for a rejected batch lists.
pub const REFUSED_RECORDS_MAX: usize = 100;

/// Bytes that are decompressed before a task yields to the shard's other tasks.
pub const DECOMPRESS_SLICE_BYTES: u64 = 64 << 10;
