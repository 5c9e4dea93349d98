//! Snappy, as snappy-java reads it: blocks in the xerial framing, which the Java client writes, or a single block, which
//! librdkafka writes.

use super::{DecodeError, Scratch, Step, Stream, room};
use crate::bounds::{DECODE_PIECE_BYTES, SNAPPY_WHOLE_BLOCK_BYTES_MAX};

pub(crate) const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// The magic bytes, the version and the oldest compatible version.
const XERIAL_HEADER_BYTES: usize = 16;
const XERIAL_VERSION_MIN: i32 = 1;
/// A copy of 64 bytes takes 3.
const EXPANSION_MAX: usize = 22;

pub(super) struct Blocks {
    is_framed: bool,
    has_ended: bool,
    large: Option<LargeBlock>,
}

impl Blocks {
    pub(super) fn open(stream: &mut Stream<'_>) -> Result<Blocks, DecodeError> {
        let version = if stream.rest.len() >= XERIAL_HEADER_BYTES { read_header(stream)? } else { None };
        // snappy-java checks the version in every header but the first.
        stream.is_irregular |= version.is_some_and(|version| version < XERIAL_VERSION_MIN);
        Ok(Blocks { is_framed: version.is_some(), has_ended: false, large: None })
    }

    pub(super) fn step(&mut self, stream: &mut Stream<'_>, scratch: &mut Scratch) -> Step {
        if let Some(large) = &mut self.large {
            let range = large.step(stream, &mut scratch.output)?;
            self.large.take_if(|large| large.input_left == 0);
            return Ok(Some(range));
        }
        if self.has_ended || self.is_framed && stream.rest.len() < 4 {
            return Ok(None);
        }
        if self.is_framed && stream.rest.starts_with(&XERIAL_MAGIC[..4]) {
            // A second stream, which only snappy-java expects.
            stream.is_irregular = true;
            return match read_header(stream)? {
                Some(XERIAL_VERSION_MIN..) => Ok(Some(0..0)),
                Some(version) => Err(stream.invalid(format!("the framing has the version {version}"))),
                None => Ok(None),
            };
        }
        self.has_ended = !self.is_framed;
        let input_bytes =
            if self.is_framed { u32::from_be_bytes(stream.array()?) as usize } else { stream.rest.len() };
        let block = stream.rest.get(..input_bytes).ok_or_else(|| stream.truncated())?;
        let bytes = snap::raw::decompress_len(block).map_err(|error| stream.invalid(error))?;
        if bytes > block.len() * EXPANSION_MAX {
            return Err(stream.invalid(format!("a block of {} bytes cannot hold {bytes}", block.len())));
        }
        stream.check_room(bytes as u64)?;
        let output = room(&mut scratch.output, bytes);
        if bytes > SNAPPY_WHOLE_BLOCK_BYTES_MAX {
            let length_bytes = block.iter().take_while(|byte| **byte >= 0x80).count() + 1;
            stream.take(length_bytes)?;
            self.large = Some(LargeBlock { input_left: input_bytes - length_bytes, bytes, written: 0 });
            return Ok(Some(0..0));
        }
        snap::raw::Decoder::new().decompress(block, output).map_err(|error| stream.invalid(error))?;
        stream.take(input_bytes)?;
        Ok(Some(0..bytes))
    }
}

/// Reads a xerial header, and returns its version. `None`, with the stream unchanged, if its bytes are something else.
fn read_header(stream: &mut Stream<'_>) -> Result<Option<i32>, DecodeError> {
    if !stream.rest.get(..XERIAL_HEADER_BYTES).ok_or_else(|| stream.truncated())?.starts_with(&XERIAL_MAGIC) {
        return Ok(None);
    }
    stream.take(XERIAL_MAGIC.len())?;
    let (version, _compatible) = (i32::from_be_bytes(stream.array()?), stream.array::<4>()?);
    Ok(Some(version))
}

/// A block that is decompressed in steps, which `snap` cannot do. A copy may refer to any earlier output of its block.
struct LargeBlock {
    input_left: usize,
    bytes: usize,
    written: usize,
}

impl LargeBlock {
    fn step(
        &mut self,
        stream: &mut Stream<'_>,
        output: &mut [u8],
    ) -> Result<std::ops::Range<usize>, DecodeError> {
        let (start, mut input) = (self.written, &stream.rest[..self.input_left]);
        while !input.is_empty() && self.written - start < DECODE_PIECE_BYTES {
            let bytes = element(&mut input, &mut output[..self.bytes], self.written);
            self.written += bytes.ok_or_else(|| stream.invalid("a literal or a copy is out of bounds"))?;
        }
        stream.take(self.input_left - input.len())?;
        self.input_left = input.len();
        if input.is_empty() && self.written != self.bytes {
            return Err(stream.truncated());
        }
        Ok(start..self.written)
    }
}

/// Decodes one literal or copy to `output[at..]`, and returns its length.
fn element(input: &mut &[u8], output: &mut [u8], at: usize) -> Option<usize> {
    let tag = usize::from(*input.split_off_first()?);
    let mut number = |bytes: usize| {
        Some(input.split_off(..bytes)?.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    };
    let (length, distance) = match (tag & 3, tag >> 2) {
        (0, short @ ..60) => (short + 1, None),
        (0, long) => (number(long - 59)? + 1, None),
        (1, bits) => (4 + (bits & 7), Some(bits >> 3 << 8 | number(1)?)),
        (2, bits) => (bits + 1, Some(number(2)?)),
        (_, bits) => (bits + 1, Some(number(4)?)),
    };
    let output = output.get_mut(..at + length)?;
    match distance {
        None => output[at..].copy_from_slice(input.split_off(..length)?),
        Some(distance) if distance == 0 || distance > at => return None,
        Some(distance) if distance >= length => output.copy_within(at - distance..at - distance + length, at),
        // The copy repeats its own output.
        Some(distance) => (at..at + length).for_each(|to| output[to] = output[to - distance]),
    }
    Some(length)
}
