//! One or more complete Zstandard frames (RFC 8878). Kafka uses the same library.

use zstd::zstd_safe::{self, DCtx, InBuffer, OutBuffer, ResetDirective};

use super::{DecodeError, Scratch, Step, Stream, room};
use crate::bounds::DECODE_PIECE_BYTES;

pub(super) struct Frames {
    has_begun: bool,
    is_between_frames: bool,
}

impl Frames {
    pub(super) fn open(stream: &Stream<'_>) -> Result<Frames, DecodeError> {
        if let Ok(Some(bytes)) = zstd_safe::get_frame_content_size(stream.rest) {
            stream.check_room(bytes)?;
        }
        Ok(Frames { has_begun: false, is_between_frames: false })
    }

    pub(super) fn step(&mut self, stream: &mut Stream<'_>, scratch: &mut Scratch) -> Step {
        if self.is_between_frames && stream.rest.is_empty() {
            return Ok(None);
        }
        if self.is_between_frames || !self.has_begun {
            // Not every client reads a skippable frame, or one from before version 0.8 of the format.
            stream.is_irregular |= !stream.rest.starts_with(&zstd_safe::MAGICNUMBER.to_le_bytes());
        }
        let failed = |code| stream.invalid(zstd_safe::get_error_name(code));
        let context = scratch.zstd.get_or_insert_with(DCtx::create);
        if !std::mem::replace(&mut self.has_begun, true) {
            context.reset(ResetDirective::SessionOnly).map_err(failed)?;
        }
        let mut input = InBuffer::around(&stream.rest[..stream.rest.len().min(DECODE_PIECE_BYTES)]);
        let mut output = OutBuffer::around(room(&mut scratch.output, DECODE_PIECE_BYTES));
        self.is_between_frames = context.decompress_stream(&mut output, &mut input).map_err(failed)? == 0;
        if input.pos() + output.pos() == 0 && !self.is_between_frames {
            return Err(stream.truncated());
        }
        stream.take(input.pos())?;
        Ok(Some(0..output.pos()))
    }
}
