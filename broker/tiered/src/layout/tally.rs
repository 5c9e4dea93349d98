//! Counts the bytes that are held of a budget. Any thread may add to it, and give bytes back.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Clones share the sum.
#[derive(Clone, Default)]
pub(crate) struct Tally(Arc<AtomicUsize>);

/// Bytes that count until this is dropped.
pub(crate) struct Counted(Tally, usize);

impl Tally {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, bytes: usize) -> Counted {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        Counted(self.clone(), bytes)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}
