//! Finds the position at which a log can end.

use std::rc::Rc;

use thalweg_engine_format::state::LogPosition;
use thalweg_engine_format::unit::{Offset, Position};
use thalweg_engine_io::error::ReadError;

use crate::log::Log;
use crate::log::read::seek::Seek;
use crate::log::read::window::SegmentWindow;

/// The end of the last batch that is entirely below `offset`. That is below `offset` if a gap follows the
/// batch: a log must not end in a gap, because a fetch from there would find no batch.
pub(super) async fn position_of(log: &Rc<Log>, offset: Offset) -> Result<LogPosition, ReadError> {
    log.consistent(async || {
        let Some(segment) = log.cold_segment(offset) else { return Err(ReadError::Removed) };
        if let Some(found) = Seek::of(log, &segment).batch_with(offset).await? {
            // Usually a batch ends right before this one, which saves a scan of the segment.
            let end = found.base_offset.min(offset);
            if has_batch_at(log, end - 1).await? {
                return Ok(LogPosition::new(segment.base_offset, Position::new(found.position), end));
            }
        }
        let at = end_below(log, offset, offset).await?;
        if at.position > 0 || at.base() <= log.offsets().local_start() {
            return Ok(at);
        }
        let before = end_below(log, at.base(), at.base() - 1).await?;
        Ok(if before.end() < at.base() && before.position > 0 { before } else { at })
    })
    .await
}

async fn has_batch_at(log: &Rc<Log>, offset: Offset) -> Result<bool, ReadError> {
    let Some(segment) = log.cold_segment(offset) else { return Ok(false) };
    Ok(Seek::of(log, &segment).batch_with(offset).await?.is_some_and(|found| found.base_offset <= offset))
}

/// Scans the segment that holds offset `inside` for the end of the last batch that is entirely below `offset`.
async fn end_below(log: &Rc<Log>, offset: Offset, inside: Offset) -> Result<LogPosition, ReadError> {
    let Some(segment) = log.cold_segment(inside) else { return Err(ReadError::Removed) };
    let mut at = LogPosition::start_of(segment.base_offset);
    let mut window = SegmentWindow::new(log, &segment, 0);
    while let Some(found) = window.header(at.position).await?
        && found.last_offset < offset
    {
        at.position += found.total as u64;
        at.offset = found.last_offset.next().get();
        window.advance_to(at.position);
    }
    Ok(at)
}
