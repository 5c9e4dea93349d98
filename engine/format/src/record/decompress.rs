//! Decompresses a stored batch's body as a whole, up to a size limit.

use std::io::Read;

use thalweg_engine_io::reactor::Io;
use thalweg_engine_io::reactor::sync::OwnedPermit;
use thalweg_protocol::batch::{ATTRIBUTE_CODEC_MASK, ATTRIBUTES_AT, Codec};
use thalweg_protocol::message_set;

use super::decoder::{DecodeError, Decoder};
use super::old_format::is_legacy_format;
use super::sliced::SlicedBuffer;
use crate::bounds::{DECOMPRESS_SLICE_BYTES, DECOMPRESSED_BYTES_MAX};

/// Waits until the shard may decompress the first batch of `stored`, which has any format. An uncompressed batch needs no permit.
///
/// Keep the permit for as long as the decompressed records, and wait for no I/O meanwhile. Appends, conversions and compaction do wait,
/// so they have limits of their own.
pub async fn decompression_permit(io: &Io, stored: &[u8]) -> Option<OwnedPermit> {
    // The attributes of a batch have two bytes, and the codec is in the second.
    let codec_at = if is_legacy_format(stored) { message_set::ATTRIBUTES_AT } else { ATTRIBUTES_AT + 1 };
    if i16::from(*stored.get(codec_at)?) & ATTRIBUTE_CODEC_MASK == 0 {
        return None;
    }
    Some(io.stored_decompressions().acquire(1).await)
}

/// Decompresses `body` in slices, and yields to the shard's other tasks in between, because a small batch can
/// expand enormously. For the same reason, the caller holds a [`decompression_permit`] or has another limit.
///
/// # Errors
/// A description of why the bytes are invalid, or that they exceed the size limit.
pub async fn decompress(io: &Io, codec: Codec, body: &[u8]) -> Result<Vec<u8>, String> {
    decompress_in(Context::on_shard(io), codec, body).await
}

/// Where records are decoded: on a shard, or on a tool's thread.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The shard to yield to. Without one, no future of this context is ever pending.
    pub io: Option<&'a Io>,
    /// The limit on the decompressed size of one batch.
    pub bytes_max: usize,
}

impl Context<'_> {
    pub(crate) fn on_shard(io: &Io) -> Context<'_> {
        Context { io: Some(io), bytes_max: DECOMPRESSED_BYTES_MAX }
    }

    pub async fn yield_now(self) {
        if let Some(io) = self.io {
            io.yield_now().await;
        }
    }
}

pub(crate) async fn decompress_in(
    context: Context<'_>,
    codec: Codec,
    body: &[u8],
) -> Result<Vec<u8>, String> {
    match codec {
        Codec::None => Ok(body.to_vec()),
        // A stored frame may have linked blocks, which `Decoder` refuses as Kafka does.
        Codec::Lz4 => read_bounded(context, lz4_flex::frame::FrameDecoder::new(body)).await,
        _ => decode(context, codec, body).await.map_err(|error| error.to_string()),
    }
}

async fn decode(context: Context<'_>, codec: Codec, body: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut decoder = Decoder::new(codec, body, context.bytes_max)?;
    let mut out = SlicedBuffer::new(context.io);
    while let Some(piece) = decoder.step()? {
        out.extend(&[piece.bytes]).await;
        out.pace().spend(piece.work).await;
    }
    // A caller's loop over many small batches relies on this.
    context.yield_now().await;
    Ok(out.into_vec())
}

async fn read_bounded(context: Context<'_>, mut reader: impl Read) -> Result<Vec<u8>, String> {
    let (mut out, mut slice) = (SlicedBuffer::new(context.io), Vec::new());
    loop {
        slice.clear();
        let read = reader.by_ref().take(DECOMPRESS_SLICE_BYTES).read_to_end(&mut slice);
        if read.map_err(|error| format!("failed to decompress the records: {error}"))? == 0 {
            return Ok(out.into_vec());
        }
        out.extend(&[&slice]).await;
        if out.len() > context.bytes_max {
            return Err(format!("the decompressed records exceed {} bytes", context.bytes_max));
        }
        context.yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::time::Duration;

    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

    use super::super::decoder::XERIAL_MAGIC;
    use super::*;

    fn decompress(codec: Codec, body: &[u8]) -> Result<Vec<u8>, String> {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let (io, body) = (runner.io(0).clone(), body.to_vec());
        let decompression = async move { super::decompress(&io, codec, &body).await };
        runner.run(0, Duration::from_secs(60), decompression).unwrap()
    }

    fn text() -> Vec<u8> {
        b"the quick brown fox ".repeat(1000)
    }

    #[test]
    fn every_codec_is_decompressed() {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        gzip.write_all(&text()).unwrap();
        assert_eq!(decompress(Codec::Gzip, &gzip.finish().unwrap()).unwrap(), text());
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        lz4.write_all(&text()).unwrap();
        assert_eq!(decompress(Codec::Lz4, &lz4.finish().unwrap()).unwrap(), text());
        assert_eq!(decompress(Codec::Zstd, &zstd::encode_all(&text()[..], 1).unwrap()).unwrap(), text());
        let raw = snap::raw::Encoder::new().compress_vec(&text()).unwrap();
        assert_eq!(decompress(Codec::Snappy, &raw).unwrap(), text());
        let mut framed = XERIAL_MAGIC.to_vec();
        framed.extend([0, 0, 0, 1, 0, 0, 0, 1]);
        framed.extend(u32::try_from(raw.len()).unwrap().to_be_bytes());
        framed.extend(&raw);
        assert_eq!(decompress(Codec::Snappy, &framed).unwrap(), text());
    }

    #[test]
    fn a_decompression_bomb_is_rejected() {
        let bomb = zstd::encode_all(std::io::repeat(0).take(DECOMPRESSED_BYTES_MAX as u64 + 1), 1).unwrap();
        assert!(bomb.len() < 1 << 20);
        assert!(decompress(Codec::Zstd, &bomb).unwrap_err().contains("records exceed"));
    }

    #[test]
    fn garbage_is_an_error() {
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            assert!(decompress(codec, &[0xFF; 40]).is_err(), "{codec:?}");
        }
    }
}
