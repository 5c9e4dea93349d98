//! The records inside a batch: compression, validation and the formats before version 2. Long work yields to the reactor.

pub mod blocking;
pub mod compress;
pub mod convert;
pub mod decoder;
pub mod decompress;
mod lz4_high;
pub mod old_format;
pub mod part;
pub mod record_check;
pub mod reseal;
pub mod sliced;

pub use compress::{compress, compress_batch};
pub use decompress::{decompress, decompression_permit};
pub use old_format::{decompress_message_set, first_batch, is_legacy_format};
pub use reseal::BatchHeaderBytes;

#[cfg(not(feature = "zstd"))]
const WITHOUT_ZSTD: &str = "this build has no zstd. Enable the feature `zstd` of thalweg-engine";
