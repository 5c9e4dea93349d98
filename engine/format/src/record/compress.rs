//! Compresses a batch's body; the inverse of `decompress`. It uses Kafka's framings: gzip, xerial snappy, LZ4
//! frames with independent blocks of 64 KiB, and zstd.

use std::io::Write;

use thalweg_engine_io::reactor::{Boxed, Io};
use thalweg_protocol::batch::{BatchView, Codec};

use super::decoder::XERIAL_MAGIC;
use super::lz4_high;
use super::reseal::new_header;
use super::sliced::SlicedBuffer;
use crate::bounds::DECOMPRESS_SLICE_BYTES;
use crate::options::CompressionLevels;

/// The block size of xerial snappy, as in the Java client.
const SNAPPY_BLOCK_BYTES: usize = 32 << 10;

/// Compresses at the default levels, as Kafka's log cleaner does regardless of the topic's levels.
pub async fn compress(io: &Io, codec: Codec, body: &[u8]) -> Result<Vec<u8>, String> {
    compress_at(io, codec, CompressionLevels::DEFAULT, body).await
}

/// Compresses `body` in slices, and yields to the shard's other tasks in between.
///
/// # Errors
/// The codec's error message.
pub fn compress_at<'a>(
    io: &'a Io,
    codec: Codec,
    levels: CompressionLevels,
    body: &'a [u8],
) -> Boxed<'a, Result<Vec<u8>, String>> {
    Box::pin(async move {
        let failed =
            |error: std::io::Error| format!("failed to compress the records with {codec:?}: {error}");
        let mut out = SlicedBuffer::new(Some(io));
        // What the encoder has not handed over yet.
        let rest = match codec {
            Codec::None => {
                out.extend(&[body]).await;
                Vec::new()
            }
            Codec::Gzip => {
                let level = u32::try_from(levels.gzip).map(flate2::Compression::new).unwrap_or_default();
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
                write_slices(io, &mut encoder, |it| it.get_mut(), body, &mut out).await.map_err(failed)?;
                encoder.finish().map_err(failed)?
            }
            Codec::Snappy => return compress_snappy(io, body).await,
            Codec::Lz4 if !levels.is_default_for(codec) => {
                return Ok(compress_lz4_high(io, levels.lz4, body).await);
            }
            Codec::Lz4 => {
                let frame = lz4_flex::frame::FrameInfo::new()
                    .block_size(lz4_flex::frame::BlockSize::Max64KB)
                    .block_mode(lz4_flex::frame::BlockMode::Independent);
                let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(frame, Vec::new());
                write_slices(io, &mut encoder, |it| it.get_mut(), body, &mut out).await.map_err(failed)?;
                // Without this, the header of a single block would state its size, which Kafka's does not.
                encoder.flush().map_err(failed)?;
                encoder
                    .finish()
                    .map_err(|error| format!("failed to compress the records with {codec:?}: {error}"))?
            }
            #[cfg(not(feature = "zstd"))]
            Codec::Zstd => return Err(super::WITHOUT_ZSTD.to_owned()),
            #[cfg(feature = "zstd")]
            Codec::Zstd => {
                let mut encoder = zstd_encoder(levels.zstd, body.len()).map_err(failed)?;
                write_slices(io, &mut encoder, |it| it.get_mut(), body, &mut out).await.map_err(failed)?;
                encoder.finish().map_err(failed)?
            }
        };
        out.extend(&[&rest]).await;
        Ok(out.into_vec())
    })
}

/// Compresses an uncompressed batch with `codec`.
///
/// # Errors
/// If compression fails, or `batch` is not a valid batch.
pub async fn compress_batch(io: &Io, batch: &[u8], codec: Codec) -> Result<Vec<u8>, String> {
    let view = BatchView::parse(batch).map_err(|error| error.to_string())?;
    let body = compress(io, codec, view.body()).await?;
    Ok(new_header(&view, codec, view.max_timestamp()).seal_in_slices(io, &body).await)
}

/// Feeds `body` to the encoder, and moves its `output` to `out` after each slice, so that its own vector stays small.
async fn write_slices<E: Write>(
    io: &Io,
    encoder: &mut E,
    output: fn(&mut E) -> &mut Vec<u8>,
    body: &[u8],
    out: &mut SlicedBuffer<'_>,
) -> std::io::Result<()> {
    for slice in body.chunks(usize::try_from(DECOMPRESS_SLICE_BYTES).unwrap_or(usize::MAX)) {
        encoder.write_all(slice)?;
        let output = output(encoder);
        out.extend(&[output]).await;
        output.clear();
        io.yield_now().await;
    }
    Ok(())
}

#[cfg(feature = "zstd")]
fn zstd_encoder(level: i32, body_bytes: usize) -> std::io::Result<zstd::Encoder<'static, Vec<u8>>> {
    /// Levels above this one would use a zstd window of up to 128 MiB, and tables of five times that size. They keep its 8 MiB.
    const ZSTD_FULL_WINDOW_LEVEL_MAX: i32 = 19;
    const ZSTD_WINDOW_LOG_MAX: u32 = 23;
    let mut encoder = zstd::Encoder::new(Vec::new(), level)?;
    if level > CompressionLevels::DEFAULT.zstd {
        // Otherwise zstd sizes and clears its tables for an endless stream: tens of megabytes for each small batch.
        encoder.set_pledged_src_size(Some(body_bytes as u64))?;
    }
    if level > ZSTD_FULL_WINDOW_LEVEL_MAX {
        encoder.window_log(ZSTD_WINDOW_LOG_MAX)?;
    }
    Ok(encoder)
}

async fn compress_lz4_high(io: &Io, level: i32, body: &[u8]) -> Vec<u8> {
    let (mut frame, mut packed) = (SlicedBuffer::new(Some(io)), Vec::new());
    frame.extend(&[&lz4_high::FRAME_HEADER]).await;
    for block in body.chunks(lz4_high::BLOCK_BYTES) {
        packed.clear();
        lz4_high::push_block(&mut packed, block, level);
        frame.extend(&[&packed]).await;
        io.yield_now().await;
    }
    frame.extend(&[&lz4_high::FRAME_END]).await;
    frame.into_vec()
}

async fn compress_snappy(io: &Io, body: &[u8]) -> Result<Vec<u8>, String> {
    let mut out = SlicedBuffer::new(Some(io));
    // The xerial format's version, and its minimum compatible version.
    out.extend(&[&XERIAL_MAGIC, &[0, 0, 0, 1, 0, 0, 0, 1]]).await;
    let mut encoder = snap::raw::Encoder::new();
    for block in body.chunks(SNAPPY_BLOCK_BYTES) {
        let packed = encoder.compress_vec(block).map_err(|error| format!("snappy: {error}"))?;
        out.extend(&[&u32::try_from(packed.len()).unwrap_or(u32::MAX).to_be_bytes(), &packed]).await;
        io.yield_now().await;
    }
    Ok(out.into_vec())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

    use super::super::decompress::decompress;
    use super::*;

    #[test]
    fn an_lz4_frame_has_the_header_that_kafka_writes() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        for bytes in [0, 100, 200_000] {
            let io = runner.io(0).clone();
            let packing = async move { compress(&io, Codec::Lz4, &vec![7; bytes]).await };
            let frame = runner.run(0, Duration::from_secs(60), packing).unwrap().unwrap();
            assert_eq!(frame[..7], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82], "{bytes} bytes");
        }
    }

    #[test]
    fn every_codec_round_trips() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let text = b"the quick brown fox ".repeat(20_000);
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let (io, body) = (runner.io(0).clone(), text.clone());
            let round = async move {
                let packed = compress(&io, codec, &body).await?;
                assert!(codec == Codec::None || packed.len() < body.len() / 4, "{codec:?}: {}", packed.len());
                decompress(&io, codec, &packed).await
            };
            assert_eq!(runner.run(0, Duration::from_secs(60), round).unwrap().unwrap(), text, "{codec:?}");
        }
    }
}
