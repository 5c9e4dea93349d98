//! The bounds of a segment's objects.

/// The largest manifest. That of a compressed segment has up to 6 characters for each chunk.
pub(super) const MANIFEST_BYTES_MAX: usize = 8 << 20;
/// The most chunks of a compressed segment: 2 GiB in chunks of 2 KiB.
pub(super) const CHUNKS_MAX: u32 = 1 << 20;
/// The largest compressed or encrypted chunk that is read. It can only be decoded whole.
pub(super) const READ_CHUNK_BYTES_MAX: u32 = 256 << 20;
/// The largest compressed or encrypted chunk that is written, whatever `chunk.size` says. The manifest states the size.
pub(super) const WRITTEN_CHUNK_BYTES_MAX: u32 = 16 << 20;
/// The largest index: a producer snapshot of nearly three million producers.
pub(super) const INDEX_BYTES_MAX: u32 = 128 << 20;
/// The largest custom metadata: S3 allows keys of 1,024 bytes.
pub(super) const CUSTOM_BYTES_MAX: usize = 4096;
pub(super) const KEY_FILE_BYTES_MAX: u64 = 1 << 20;

/// The size of a block, which is downloaded and verified as a whole. It is rounded to whole chunks if they are compressed or
/// encrypted.
pub(crate) const BLOCK_BYTES: u32 = 2 << 20;
/// How much of each download is requested twice, if nothing else shows that it comes from the right object.
pub(super) const SAMPLE_BYTES: u64 = 64 << 10;

/// Smaller chunks are compressed and encrypted in batches of about this size.
pub(super) const BATCH_BYTES: usize = 1 << 20;
/// The size of an upload's parts, unless the configuration has one.
pub(super) const PART_BYTES: usize = 8 << 20;
/// The parts that one upload may have in flight.
pub(super) const PARTS_IN_FLIGHT_MAX: usize = 4;
/// Beyond this many bytes in flight, each upload holds only one part, which it either reads or sends.
pub(super) const UPLOAD_BYTES_IN_FLIGHT: usize = 64 << 20;
/// The manifests that a scan reads at the same time.
pub(super) const SCAN_REQUESTS: usize = 32;

const _: () = assert!(WRITTEN_CHUNK_BYTES_MAX <= READ_CHUNK_BYTES_MAX);
const _: () = assert!(CHUNKS_MAX as usize * 6 < MANIFEST_BYTES_MAX);
