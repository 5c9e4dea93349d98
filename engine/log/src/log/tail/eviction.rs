//! Decides which of a log's chunks are evicted, and reads back the page that the next one needs.

use std::rc::Rc;

use thalweg_engine_format::unit::{Offset, Position};
use thalweg_engine_io::error::AppendError;

use super::Chunk;
use crate::bounds::{CHUNK_BYTES_MIN, CHUNK_IDLE_MS};
use crate::log::append::Admission;
use crate::log::flush::segment_file::SegmentFile;
use crate::log::read::damage::lost_file;
use crate::log::{Log, LogState};

/// Evicts the oldest chunk if it is completely written to its segment. Returns whether it was evicted.
pub(crate) fn drop_oldest_chunk(log: &Log) -> bool {
    let mut state = log.state.borrow_mut();
    let written = state.offsets().written_end();
    let droppable = |chunk: &Chunk| chunk.sealed && chunk.is_written() && chunk.end_offset <= written;
    state.tail().chunks().front().is_some_and(droppable) && state.evict_written_front(log)
}

/// Reads the active segment's last partial page, with which the next chunk must start.
pub(crate) async fn load_carry(log: &Rc<Log>) -> Result<(), AppendError> {
    let lock = log.flusher.lock().await;
    log.state().check_appendable()?;
    let at = log.with_state(LogState::end_position);
    let page = SegmentFile::of(log, at.base()).page_before(Position::new(at.position)).await;
    let page =
        page.map_err(|failure| lost_file(log, &failure).map_or(AppendError::Io(failure), Into::into))?;
    log.state.borrow_mut().set_carry(&lock, at, page);
    Ok(())
}

/// Whether the oldest chunk in memory is sealed and starts at or before `first_offset`.
pub(super) fn holds_chunk(log: &Log, first_offset: Offset) -> bool {
    log.state()
        .tail()
        .chunks()
        .front()
        .is_some_and(|chunk| chunk.sealed && chunk.first_offset() <= first_offset)
}

/// Evicts chunks that have been idle for long, including the open one, so that an idle log holds no memory.
pub(super) fn drop_idle_chunks(log: &Log) {
    let now = log.io.now();
    let mut state = log.state.borrow_mut();
    loop {
        let (synced, end) = (state.offsets().synced_end(), state.offsets().end());
        let idle = |chunk: &Chunk| now.since(chunk.touched).as_millis() >= u128::from(CHUNK_IDLE_MS);
        let droppable =
            |chunk: &Chunk| idle(chunk) && chunk.end_offset <= synced && (chunk.sealed || synced == end);
        if !state.tail().chunks().front().is_some_and(droppable) || !state.evict_written_front(log) {
            return;
        }
    }
}

/// Whether the tail is a single chunk above the size of a slow log's, which a flush makes evictable. A log that is exempt
/// from backpressure does not count, because its flushes may never catch up.
pub(super) fn has_large_last_chunk(log: &Log) -> bool {
    let is_large = |state: &LogState| {
        let chunks = state.tail().chunks();
        chunks.len() == 1 && chunks[0].capacity() > CHUNK_BYTES_MIN
    };
    log.with_state(is_large)
        && Admission::to(log).has_backpressure()
        && !log.is_failing()
        && !log.is_removed()
}

/// Evicts the whole tail if it is committed and written, and returns whether it did.
pub(super) fn evict_tail(log: &Log) -> bool {
    let state = &mut *log.state.borrow_mut();
    if !state.offsets().is_flushed() {
        return false;
    }
    state.evict_written_tail(log, state.offsets().written());
    true
}

impl LogState {
    pub fn has_tail(&self) -> bool {
        !self.tail().chunks().is_empty()
    }
}
