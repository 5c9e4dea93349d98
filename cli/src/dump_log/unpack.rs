//! Decompresses the records of one batch, with a size limit because a small batch can expand enormously.

use std::io::Read;

use thalweg_protocol::batch::Codec;

use super::{DumpError, corrupt};
use crate::bounds::DECOMPRESSED_BYTES_MAX;

/// The magic number of the Xerial block framing that the Java client uses for snappy, and the size of its
/// header (the magic and two version fields).
const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const XERIAL_HEADER_BYTES: usize = 16;

/// # Errors
/// If the data is malformed, or decompresses to more than the limit.
pub fn unpack(codec: Codec, body: &[u8]) -> Result<Vec<u8>, DumpError> {
    match codec {
        Codec::None => Ok(body.to_vec()),
        Codec::Gzip => bounded(flate2::read::GzDecoder::new(body)),
        Codec::Snappy => snappy(body),
        Codec::Lz4 => bounded(lz4_flex::frame::FrameDecoder::new(body)),
        Codec::Zstd => bounded(zstd::stream::read::Decoder::new(body).map_err(|error| malformed(&error))?),
    }
}

fn malformed(why: &dyn std::fmt::Display) -> DumpError {
    corrupt(format!("org.apache.kafka.common.KafkaException: failed to decompress the records: {why}"))
}

fn too_much() -> DumpError {
    malformed(&format!("the decompressed size exceeds {DECOMPRESSED_BYTES_MAX} bytes"))
}

fn bounded(reader: impl Read) -> Result<Vec<u8>, DumpError> {
    let mut out = Vec::new();
    reader.take(DECOMPRESSED_BYTES_MAX + 1).read_to_end(&mut out).map_err(|error| malformed(&error))?;
    if out.len() as u64 > DECOMPRESSED_BYTES_MAX { Err(too_much()) } else { Ok(out) }
}

fn snappy(body: &[u8]) -> Result<Vec<u8>, DumpError> {
    let mut out = Vec::new();
    if !body.starts_with(&XERIAL_MAGIC) {
        snappy_block(body, &mut out)?;
        return Ok(out);
    }
    let mut rest = body.get(XERIAL_HEADER_BYTES..).ok_or_else(|| malformed(&"truncated snappy framing"))?;
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let block = after.split_at_checked(u32::from_be_bytes(*length) as usize);
        let (block, behind) = block.ok_or_else(|| malformed(&"truncated snappy block"))?;
        snappy_block(block, &mut out)?;
        rest = behind;
    }
    Ok(out)
}

fn snappy_block(block: &[u8], out: &mut Vec<u8>) -> Result<(), DumpError> {
    let length = snap::raw::decompress_len(block).map_err(|error| malformed(&error))?;
    // A 64-byte copy is encoded in three bytes, so a valid block expands to at most about 22 times its size.
    if length > block.len().saturating_mul(32).saturating_add(64) {
        return Err(malformed(&format!("invalid snappy block length of {length} bytes")));
    }
    if (out.len() + length) as u64 > DECOMPRESSED_BYTES_MAX {
        return Err(too_much());
    }
    let start = out.len();
    out.resize(start + length, 0);
    let unpacked = snap::raw::Decoder::new().decompress(block, &mut out[start..]);
    unpacked.map(drop).map_err(|error| malformed(&error))
}
