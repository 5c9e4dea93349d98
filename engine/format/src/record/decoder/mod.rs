//! Decompresses a batch's body piece by piece, and accepts the streams that Kafka's Java code accepts.
//!
//! Invariants: a step does a bounded amount of work, whatever the input. A size that the stream declares is checked against
//! the limit before memory is taken for it. It does no I/O.
//!
//! Kafka ignores some faults that stop other clients, such as bytes after the stream or a wrong content checksum in LZ4.
//! Such a stream is decoded, and called *irregular*.

mod gzip;
mod lz4;
mod snappy;
#[cfg(test)]
mod tests;
#[cfg(feature = "zstd")]
mod zstd;

use std::cell::Cell;
use std::ops::Range;

use thalweg_protocol::batch::Codec;

pub(crate) use self::snappy::XERIAL_MAGIC;
use crate::bounds::{DECODE_PIECE_BYTES, DECODE_STEP_WORK, DECODER_KEPT_BYTES_MAX};

/// Why a body cannot be decompressed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the decompressed records exceed {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    #[error("failed to decompress the records with {codec:?}: {what}")]
    Invalid { codec: Codec, what: String },
}

/// The output of one step. It may be empty.
pub struct Piece<'a> {
    pub bytes: &'a [u8],
    /// The most that the step may have cost, in the unit of `DECODE_TURN_WORK`.
    pub work: usize,
}

pub struct Decoder<'a> {
    stream: Stream<'a>,
    format: Format,
    scratch: Scratch,
}

enum Format {
    Plain,
    Gzip(gzip::Members),
    Snappy(snappy::Blocks),
    Lz4(lz4::Frame),
    #[cfg(feature = "zstd")]
    Zstd(zstd::Frames),
}

impl<'a> Decoder<'a> {
    /// # Errors
    /// If the stream's header is invalid, or declares more than `bytes_max`.
    pub fn new(codec: Codec, body: &'a [u8], bytes_max: usize) -> Result<Decoder<'a>, DecodeError> {
        let mut stream = Stream { codec, rest: body, produced: 0, bytes_max, is_irregular: false };
        let format = match codec {
            Codec::None => Format::Plain,
            Codec::Gzip => Format::Gzip(gzip::Members::open(&mut stream)?),
            Codec::Snappy => Format::Snappy(snappy::Blocks::open(&mut stream)?),
            Codec::Lz4 => Format::Lz4(lz4::Frame::open(&mut stream)?),
            #[cfg(feature = "zstd")]
            Codec::Zstd => Format::Zstd(zstd::Frames::open(&stream)?),
            #[cfg(not(feature = "zstd"))]
            Codec::Zstd => return Err(stream.invalid(super::WITHOUT_ZSTD)),
        };
        Ok(Decoder { stream, format, scratch: KEPT.take() })
    }

    /// The next piece, or None at the end of a complete stream. It must not be called after None or an error.
    pub fn step(&mut self) -> Result<Option<Piece<'_>>, DecodeError> {
        let Decoder { stream, format, scratch } = self;
        let input = stream.rest;
        // An input byte can make gzip and zstd build tables, without any output.
        let (range, work_per_input_byte) = match format {
            Format::Plain => {
                let bytes = stream.take(input.len().min(DECODE_PIECE_BYTES))?;
                stream.count(bytes.len())?;
                return Ok((!bytes.is_empty()).then_some(Piece { bytes, work: bytes.len() }));
            }
            Format::Gzip(members) => (members.step(stream, scratch)?, 32),
            Format::Snappy(blocks) => (blocks.step(stream, scratch)?, 1),
            Format::Lz4(frame) => (frame.step(stream, scratch)?, 1),
            #[cfg(feature = "zstd")]
            Format::Zstd(frames) => (frames.step(stream, scratch)?, 4),
        };
        let Some(range) = range else {
            stream.is_irregular |= !stream.rest.is_empty();
            return Ok(None);
        };
        stream.count(range.len())?;
        let work = DECODE_STEP_WORK + range.len() + (input.len() - stream.rest.len()) * work_per_input_byte;
        Ok(Some(Piece { bytes: &scratch.output[range], work }))
    }

    /// After the last piece: whether the stream has a fault that Kafka ignores and other clients do not.
    pub fn is_irregular(&self) -> bool {
        self.stream.is_irregular
    }
}

/// The result of a format's step: its output's place in [`Scratch::output`], or None at the end of the stream.
type Step = Result<Option<Range<usize>>, DecodeError>;

/// The input that is left, and the size of the output so far.
struct Stream<'a> {
    codec: Codec,
    rest: &'a [u8],
    produced: usize,
    bytes_max: usize,
    is_irregular: bool,
}

impl<'a> Stream<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], DecodeError> {
        self.rest.split_off(..bytes).ok_or_else(|| self.truncated())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (array, rest) = self.rest.split_first_chunk().ok_or_else(|| self.truncated())?;
        self.rest = rest;
        Ok(*array)
    }

    /// Checks that `bytes` more of output stay within the limit.
    fn check_room(&self, bytes: u64) -> Result<(), DecodeError> {
        let fits = bytes <= (self.bytes_max - self.produced) as u64;
        if fits { Ok(()) } else { Err(DecodeError::TooLarge { bytes_max: self.bytes_max }) }
    }

    fn count(&mut self, bytes: usize) -> Result<(), DecodeError> {
        self.check_room(bytes as u64)?;
        self.produced += bytes;
        Ok(())
    }

    fn invalid(&self, what: impl ToString) -> DecodeError {
        DecodeError::Invalid { codec: self.codec, what: what.to_string() }
    }

    fn truncated(&self) -> DecodeError {
        self.invalid("the stream ended prematurely")
    }
}

/// Buffers and codec state, which cost more to create than a small batch costs to decompress.
#[derive(Default)]
struct Scratch {
    output: Vec<u8>,
    gzip: Option<Box<miniz_oxide::inflate::core::DecompressorOxide>>,
    #[cfg(feature = "zstd")]
    zstd: Option<::zstd::zstd_safe::DCtx<'static>>,
}

thread_local! {
    /// What the last decoder of this thread has left.
    static KEPT: Cell<Scratch> = Cell::default();
}

/// The first `bytes` of `output`, with any content.
fn room(output: &mut Vec<u8>, bytes: usize) -> &mut [u8] {
    if output.len() < bytes {
        // Not `resize`: fresh zero pages take no memory until they are written.
        *output = vec![0; bytes.next_power_of_two()];
    }
    &mut output[..bytes]
}

impl Drop for Decoder<'_> {
    fn drop(&mut self) {
        let mut scratch = std::mem::take(&mut self.scratch);
        if scratch.output.capacity() > DECODER_KEPT_BYTES_MAX {
            scratch.output = Vec::new();
        }
        #[cfg(feature = "zstd")]
        scratch.zstd.take_if(|context| context.sizeof() > DECODER_KEPT_BYTES_MAX);
        // This fails only while the thread ends.
        let _ = KEPT.try_with(|kept| kept.set(scratch));
    }
}
