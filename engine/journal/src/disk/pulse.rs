//! Counts the steps that commits wait for on one disk, over all shards, so that any thread can see that they do not end.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// What a commit waits for. One kind may hang while the others go on.
#[derive(Clone, Copy)]
pub(crate) enum Wait {
    DurableWrite,
    CachedWrite,
    /// Journal space or memory, which other writes have to free.
    Resource,
}

/// How many steps of one kind have begun, and how many have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StepCounts {
    pub begun: u64,
    pub ended: u64,
}

#[derive(Debug, Default)]
#[repr(align(128))]
struct Counters {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// The counts of one disk, and the verdict of whoever watches them.
#[derive(Debug, Default)]
pub struct Pulse {
    counters: [Counters; Pulse::KINDS],
    is_slow: AtomicBool,
}

/// Counts its step as ended when it is dropped.
pub(super) struct Step<'a>(&'a Counters);

impl Drop for Step<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}

impl Pulse {
    pub const KINDS: usize = Wait::Resource as usize + 1;

    pub(super) fn begin(&self, kind: Wait) -> Step<'_> {
        let counters = &self.counters[kind as usize];
        counters.begun.fetch_add(1, Relaxed);
        Step(counters)
    }

    pub fn counts(&self) -> [StepCounts; Pulse::KINDS] {
        self.counters
            .each_ref()
            .map(|it| StepCounts { begun: it.begun.load(Relaxed), ended: it.ended.load(Relaxed) })
    }

    /// Whether the disk hangs or crawls.
    pub fn is_slow(&self) -> bool {
        self.is_slow.load(Relaxed)
    }

    pub fn set_slow(&self, is_slow: bool) {
        self.is_slow.store(is_slow, Relaxed);
    }
}
