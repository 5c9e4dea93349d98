//! One LZ4 frame, as Kafka's `Lz4BlockInputStream` reads it: without a dictionary, and with independent blocks.

use std::hash::Hasher;

use twox_hash::XxHash32;

use super::{DecodeError, Scratch, Step, Stream, room};

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
/// The version and the reserved bits of the flags, and their required value.
const FIXED_FLAGS: (u8, u8) = (0xc3, 0x40);
const HAS_INDEPENDENT_BLOCKS: u8 = 0x20;
const HAS_BLOCK_CHECKSUMS: u8 = 0x10;
const HAS_CONTENT_SIZE: u8 = 0x08;
const HAS_CONTENT_CHECKSUM: u8 = 0x04;
/// In the length of a block.
const IS_STORED: u32 = 1 << 31;
/// One byte of a match's length stands for at most this many.
const EXPANSION_MAX: usize = 255;
/// A block ends with at least this many literals, unless it is shorter.
const LAST_LITERALS: usize = 5;
/// No match starts this near the end of the output buffer.
const MATCH_FREE_BYTES: usize = 12;
const MATCH_BYTES_MIN: usize = 4;

pub(super) struct Frame {
    block_bytes_max: usize,
    has_block_checksums: bool,
    content_bytes: Option<u64>,
    content_checksum: Option<XxHash32>,
}

impl Frame {
    pub(super) fn open(stream: &mut Stream<'_>) -> Result<Frame, DecodeError> {
        if stream.array()? != MAGIC {
            return Err(stream.invalid("not an LZ4 frame"));
        }
        let descriptor = stream.rest;
        let [flags, block_size] = stream.array()?;
        if flags & FIXED_FLAGS.0 != FIXED_FLAGS.1 || block_size & 0xcf != 0x40 {
            return Err(stream.invalid("the frame descriptor is invalid"));
        }
        if flags & HAS_INDEPENDENT_BLOCKS == 0 {
            return Err(stream.invalid(
                "Dependent block stream is unsupported. Set the producer's LZ4 library to independent blocks",
            ));
        }
        let content_bytes = (flags & HAS_CONTENT_SIZE != 0).then(|| stream.array()).transpose()?;
        let hash = XxHash32::oneshot(0, &descriptor[..descriptor.len() - stream.rest.len()]);
        if stream.array()? != [hash.to_le_bytes()[1]] {
            return Err(stream.invalid("the checksum of the frame descriptor is wrong"));
        }
        Ok(Frame {
            block_bytes_max: 1 << (8 + 2 * (block_size >> 4)),
            has_block_checksums: flags & HAS_BLOCK_CHECKSUMS != 0,
            content_bytes: content_bytes.map(u64::from_le_bytes),
            content_checksum: (flags & HAS_CONTENT_CHECKSUM != 0).then(|| XxHash32::with_seed(0)),
        })
    }

    pub(super) fn step(&mut self, stream: &mut Stream<'_>, scratch: &mut Scratch) -> Step {
        let length = u32::from_le_bytes(stream.array()?);
        let bytes = (length & !IS_STORED) as usize;
        if bytes == 0 {
            // Other readers take an empty stored block for a block, and not for the end mark.
            stream.is_irregular |= length != 0;
            return self.end(stream).map(|()| None);
        }
        if bytes > self.block_bytes_max {
            return Err(
                stream.invalid(format!("a block has {bytes} bytes, more than {}", self.block_bytes_max))
            );
        }
        let block = stream.take(bytes)?;
        if self.has_block_checksums && u32::from_le_bytes(stream.array()?) != XxHash32::oneshot(0, block) {
            return Err(stream.invalid("the checksum of a block is wrong"));
        }
        let output = room(&mut scratch.output, self.block_bytes_max.min(bytes * EXPANSION_MAX));
        let written = if length & IS_STORED == 0 {
            lz4_flex::block::decompress_into(block, output).map_err(|error| stream.invalid(error))?
        } else {
            output[..bytes].copy_from_slice(block);
            bytes
        };
        if length & IS_STORED == 0 && !ends_properly(block, written, self.block_bytes_max) {
            return Err(stream.invalid("the last match of a block is too near its end"));
        }
        // Some readers take a block without output for the end.
        stream.is_irregular |= written == 0;
        if let Some(checksum) = &mut self.content_checksum {
            checksum.write(&output[..written]);
        }
        Ok(Some(0..written))
    }

    /// Kafka verifies neither the content's size nor its checksum.
    fn end(&self, stream: &mut Stream<'_>) -> Result<(), DecodeError> {
        if let Some(checksum) = &self.content_checksum {
            let stored = u32::from_le_bytes(stream.array()?);
            stream.is_irregular |= stored != checksum.finish_32();
        }
        stream.is_irregular |= self.content_bytes.is_some_and(|bytes| bytes != stream.produced as u64);
        Ok(())
    }
}

/// Checks the two rules for the end of a block, on which the reference decoder relies and `lz4_flex` does not.
/// `block` was decompressed to `written` bytes.
fn ends_properly(mut block: &[u8], written: usize, capacity: usize) -> bool {
    fn length(short: u8, block: &mut &[u8]) -> usize {
        let mut length = usize::from(short);
        let mut has_more = short == 15;
        while has_more && let Some(&more) = block.split_off_first() {
            (length, has_more) = (length + usize::from(more), more == 255);
        }
        length
    }
    let mut last_match = None;
    while let Some(&token) = block.split_off_first() {
        let literals = length(token >> 4, &mut block);
        // The literals are followed by the offset of a match, except at the end.
        let Some(rest) = block.get(literals + 2..) else {
            return last_match.is_none_or(|bytes| {
                literals >= LAST_LITERALS && written + MATCH_FREE_BYTES <= capacity + literals + bytes
            });
        };
        block = rest;
        last_match = Some(MATCH_BYTES_MIN + length(token & 15, &mut block));
    }
    false
}
