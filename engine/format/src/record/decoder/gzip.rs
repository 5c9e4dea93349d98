//! gzip (RFC 1952), as Java's `GZIPInputStream` reads it: it continues with further members, and ignores other trailing bytes.
//!
//! It does not use `flate2`'s readers. They take any amount of input for one call, and read zeros for a match that refers to
//! before the start of the output, which zlib refuses.

use flate2::Crc;
use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::decompress;
use miniz_oxide::inflate::core::inflate_flags::{
    TINFL_FLAG_HAS_MORE_INPUT, TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF,
};

use super::{DecodeError, Scratch, Step, Stream, room};
use crate::bounds::{DECODE_PIECE_BYTES, GZIP_STEP_INPUT_BYTES};

/// The magic bytes, and the method "deflate".
const MAGIC: [u8; 3] = [0x1f, 0x8b, 8];
const HAS_HEADER_CRC: u8 = 0x02;
const HAS_EXTRA: u8 = 0x04;
const HAS_NAME: u8 = 0x08;
const HAS_COMMENT: u8 = 0x10;
const RESERVED: u8 = 0xe0;
/// How far back a match may refer.
const WINDOW_BYTES: usize = 32 << 10;

pub(super) struct Members {
    /// The checksum and size of the current member's output. None between its header and its first step.
    checksum: Option<Crc>,
    /// The end of the member's output in the buffer. All bytes before it are that member's.
    end: usize,
    has_ended: bool,
}

impl Members {
    pub(super) fn open(stream: &mut Stream<'_>) -> Result<Members, DecodeError> {
        read_header(stream)?;
        Ok(Members { checksum: None, end: 0, has_ended: false })
    }

    pub(super) fn step(&mut self, stream: &mut Stream<'_>, scratch: &mut Scratch) -> Step {
        if self.has_ended {
            return Ok(None);
        }
        let inflater = scratch.gzip.get_or_insert_default();
        let checksum = self.checksum.get_or_insert_with(|| {
            inflater.init();
            self.end = 0;
            Crc::new()
        });
        let output = room(&mut scratch.output, 2 * DECODE_PIECE_BYTES);
        if self.end > DECODE_PIECE_BYTES {
            output.copy_within(self.end - WINDOW_BYTES..self.end, 0);
            self.end = WINDOW_BYTES;
        }
        let (start, input) = (self.end, &stream.rest[..stream.rest.len().min(GZIP_STEP_INPUT_BYTES)]);
        let flags = TINFL_FLAG_HAS_MORE_INPUT | TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF;
        let (status, read, written) = decompress(inflater, input, output, start, flags);
        stream.take(read)?;
        self.end += written;
        checksum.update(&output[start..self.end]);
        match status {
            TINFLStatus::Done => {
                let trailer = [u32::from_le_bytes(stream.array()?), u32::from_le_bytes(stream.array()?)];
                if trailer != [checksum.sum(), checksum.amount()] {
                    return Err(stream.invalid("the checksum or the size in the trailer is wrong"));
                }
                // librdkafka reads only the first member.
                stream.is_irregular |= !stream.rest.is_empty();
                self.checksum = None;
                self.has_ended = stream.rest.is_empty() || read_header(stream).is_err();
            }
            TINFLStatus::NeedsMoreInput | TINFLStatus::HasMoreOutput if read + written > 0 => {}
            TINFLStatus::NeedsMoreInput => return Err(stream.truncated()),
            _ => return Err(stream.invalid("the deflate stream is corrupt")),
        }
        Ok(Some(start..self.end))
    }
}

fn read_header(stream: &mut Stream<'_>) -> Result<(), DecodeError> {
    let start = stream.rest;
    if stream.array()? != MAGIC {
        return Err(stream.invalid("not in gzip format"));
    }
    // The flags, then the time, extra flags and operating system.
    let [flags, ..] = stream.array::<7>()?;
    stream.is_irregular |= flags & RESERVED != 0;
    if flags & HAS_EXTRA != 0 {
        let bytes = u16::from_le_bytes(stream.array()?);
        stream.take(bytes.into())?;
    }
    for _ in 0..(flags & (HAS_NAME | HAS_COMMENT)).count_ones() {
        let text =
            std::ffi::CStr::from_bytes_until_nul(stream.rest).map_err(|error| stream.invalid(error))?;
        stream.take(text.count_bytes() + 1)?;
    }
    if flags & HAS_HEADER_CRC != 0 {
        let mut checksum = Crc::new();
        checksum.update(&start[..start.len() - stream.rest.len()]);
        if stream.array::<2>()? != checksum.sum().to_le_bytes()[..2] {
            return Err(stream.invalid("the checksum of the header is wrong"));
        }
    }
    Ok(())
}
