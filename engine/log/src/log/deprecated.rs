//! The released names of renamed items.

use thalweg_engine_io::reactor::Io;
use thalweg_protocol::batch::Codec;
use thalweg_protocol::message_set::Message;

#[deprecated(since = "0.2.0", note = "renamed to `VerificationGuard`")]
pub type TransactionPass = super::VerificationGuard;

#[deprecated(since = "0.2.0", note = "renamed to `Unflushed`")]
pub type LeftOut = super::Unflushed;

#[deprecated(since = "0.2.0", note = "renamed to `decompress`")]
pub async fn unpack(io: &Io, codec: Codec, body: &[u8]) -> Result<Vec<u8>, String> {
    super::decompress(io, codec, body).await
}

#[deprecated(since = "0.2.0", note = "renamed to `decompress_message_set`")]
pub async fn unpack_set(io: &Io, codec: Codec, message: &Message<'_>) -> Result<Vec<u8>, String> {
    super::decompress_message_set(io, codec, message).await
}

#[deprecated(since = "0.2.0", note = "renamed to `is_legacy_format`")]
pub fn is_old(records: &[u8]) -> bool {
    super::is_legacy_format(records)
}

#[deprecated(since = "0.2.0", note = "renamed to `compress_batch`")]
pub async fn packed_batch(io: &Io, batch: &[u8], codec: Codec) -> Result<Vec<u8>, String> {
    super::compress_batch(io, batch, codec).await
}
