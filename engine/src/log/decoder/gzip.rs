//! gzip (RFC 1952), as Java's `GZIPInputStream` reads it: it continues with further members, and ignores other trailing bytes.
//!
//! The framing is read here because `flate2`'s readers take any amount of input for one call.

use flate2::{Crc, Decompress, FlushDecompress, Status};

use super::{DecodeError, Scratch, Step, Stream, room};
use crate::bounds::{DECODE_PIECE_BYTES, GZIP_STEP_INPUT_BYTES};

/// The magic bytes, and the method "deflate".
const MAGIC: [u8; 3] = [0x1f, 0x8b, 8];
const HAS_HEADER_CRC: u8 = 0x02;
const HAS_EXTRA: u8 = 0x04;
const HAS_NAME: u8 = 0x08;
const HAS_COMMENT: u8 = 0x10;
const RESERVED: u8 = 0xe0;

pub(super) struct Members {
    /// The checksum and size of the current member's output. None between its header and its first step.
    checksum: Option<Crc>,
    has_ended: bool,
}

impl Members {
    pub(super) fn open(stream: &mut Stream<'_>) -> Result<Members, DecodeError> {
        read_header(stream)?;
        Ok(Members { checksum: None, has_ended: false })
    }

    pub(super) fn step(&mut self, stream: &mut Stream<'_>, scratch: &mut Scratch) -> Step {
        if self.has_ended {
            return Ok(None);
        }
        let inflater = scratch.gzip.get_or_insert_with(|| Decompress::new(false));
        let checksum = self.checksum.get_or_insert_with(|| {
            inflater.reset(false);
            Crc::new()
        });
        let input = &stream.rest[..stream.rest.len().min(GZIP_STEP_INPUT_BYTES)];
        let output = room(&mut scratch.output, DECODE_PIECE_BYTES);
        let (read_before, written_before) = (inflater.total_in(), inflater.total_out());
        let status = inflater
            .decompress(input, output, FlushDecompress::None)
            .map_err(|error| stream.invalid(error))?;
        let growth = |now: u64, before: u64| usize::try_from(now - before).unwrap_or(usize::MAX);
        let read = growth(inflater.total_in(), read_before);
        let written = growth(inflater.total_out(), written_before);
        stream.take(read)?;
        checksum.update(&output[..written]);
        if status == Status::StreamEnd {
            let trailer = [u32::from_le_bytes(stream.array()?), u32::from_le_bytes(stream.array()?)];
            if trailer != [checksum.sum(), checksum.amount()] {
                return Err(stream.invalid("the checksum or the size in the trailer is wrong"));
            }
            // librdkafka reads only the first member.
            stream.is_irregular |= !stream.rest.is_empty();
            self.checksum = None;
            self.has_ended = stream.rest.is_empty() || read_header(stream).is_err();
        } else if read + written == 0 {
            return Err(stream.truncated());
        }
        Ok(Some(0..written))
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
