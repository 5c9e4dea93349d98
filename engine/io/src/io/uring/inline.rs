//! Decides whether a direct transfer may start on the shard's own thread.
//!
//! The kernel first tries an entry inline, and promises not to wait there. ext4 breaks that promise: it records a file's
//! modification time in its journal, and reads extent trees, regardless (fs/ext4/file.c, `ext4_dio_write_checks`). If the disk hangs, so
//! does the shard, with all its requests. A kernel worker is safe, but on busy cores it doubles a commit's latency.
//!
//! So a transfer is inline only if another one in its log directory has just begun and ended. The shard can then block only if the
//! disk stops within [`INLINE_TRANSFER_WINDOW`] of a commit of the file system's journal.

use crate::bounds::INLINE_TRANSFER_WINDOW;
use crate::io::kernel::isolation::{Ready, Request};
use crate::io::{Monotonic, Op};

/// For each log directory, when the latest direct transfer that has ended began.
#[derive(Default)]
pub(super) struct InlineTransfers(Vec<Option<Monotonic>>);

impl InlineTransfers {
    /// Whether the operation is a read or write that always reaches the device.
    pub fn is_direct(ready: &Ready) -> bool {
        let is_transfer =
            matches!(ready.request, Request::Op(Op::Read { .. } | Op::Write { .. } | Op::WriteBoth { .. }));
        is_transfer && !ready.is_buffered
    }

    pub fn allows(&self, directory: usize, now: Monotonic) -> bool {
        self.0
            .get(directory)
            .copied()
            .flatten()
            .is_some_and(|began| now.since(began) < INLINE_TRANSFER_WINDOW)
    }

    pub fn note_end(&mut self, directory: usize, began: Monotonic) {
        if self.0.len() <= directory {
            self.0.resize(directory + 1, None);
        }
        self.0[directory] = self.0[directory].max(Some(began));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_that_has_just_been_quick_gets_inline_transfers() {
        let (mut inline, start) = (InlineTransfers::default(), Monotonic(0));
        let [soon, late] = [INLINE_TRANSFER_WINDOW / 2, INLINE_TRANSFER_WINDOW].map(|time| start.after(time));
        assert!(!inline.allows(1, start));
        inline.note_end(1, start);
        assert!(inline.allows(1, soon) && !inline.allows(0, soon) && !inline.allows(2, soon));
        assert!(!inline.allows(1, late), "the disk is idle or hangs, or that transfer was slow");
        inline.note_end(1, soon);
        inline.note_end(1, start);
        assert!(inline.allows(1, late), "a slow transfer does not outweigh a later one");
    }
}
