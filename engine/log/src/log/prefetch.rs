//! Loads what a request is about to touch in many logs into the CPU cache.
//!
//! With hundreds of partitions, little of a log is still cached when its next batch arrives. An append then waits for memory
//! some forty times in a row, which takes longer than all its instructions. The logs of one request are independent, so their
//! misses can overlap: each [`Depth`] follows one more pointer in all of them, before the next one uses what it has loaded.
//!
//! Invariant: nothing here changes state, so an omission or a wrong guess costs only time.

use thalweg_engine_io::io::prefetch::{Depth, prefetch, prefetch_end};
use thalweg_protocol::batch::BatchView;

use super::{Index, Log};

/// What is about to happen to a log.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Upcoming<'a> {
    /// These batches are appended.
    Append(&'a [u8]),
    /// Its last batch becomes durable.
    Commit,
    /// A reader fetches from this offset.
    Fetch(i64),
}

pub(super) fn prefetch_append(log: &Log, depth: Depth, batches: &[u8]) {
    let state = log.state.borrow();
    let (Some(chunk), active) = (state.tail().chunks().back(), state.active()) else { return };
    match depth {
        Depth::Struct => (),
        Depth::Parts => {
            log.appender.prefetch();
            prefetch(chunk);
            prefetch(active);
            prefetch_end(state.epochs().starts());
        }
        Depth::Lists => {
            chunk.prefetch_marks();
            if let Index::Memory { indexer, bytes, .. } = active.index() {
                prefetch(&**indexer);
                prefetch_end(&bytes.offset_index);
                prefetch_end(&bytes.time_index);
            }
        }
        Depth::Items => {
            chunk.prefetch_room(batches.len());
            if let Ok(view) = BatchView::parse(batches) {
                state.producers().table.prefetch(view.producer_id());
            }
        }
    }
}

pub(super) fn prefetch_read(log: &Log, depth: Depth) {
    let state = log.state.borrow();
    let Some(chunk) = state.tail().chunks().back() else { return };
    match depth {
        Depth::Struct => (),
        Depth::Parts => prefetch(chunk),
        Depth::Lists => chunk.prefetch_marks(),
        Depth::Items => chunk.prefetch_last_batch(),
    }
}
