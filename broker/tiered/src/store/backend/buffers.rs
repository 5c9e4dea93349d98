//! Reuses the memory of downloads. The allocator returns blocks of this size to the kernel, and faulting them in again costs
//! more than filling them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;

use super::bounds::{REUSED_BUFFER_BYTES, REUSED_BUFFERS_MAX};

/// The free buffers of one store, oldest first.
#[derive(Default)]
pub(super) struct Buffers(Mutex<VecDeque<Vec<u8>>>);

impl Buffers {
    /// An empty buffer with a capacity of exactly `bytes`, because the caches count a download by its length.
    pub(super) fn take(&self, bytes: usize) -> Vec<u8> {
        let mut free = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fitting = free.iter().rposition(|buffer| buffer.capacity() == bytes);
        fitting.and_then(|index| free.remove(index)).unwrap_or_else(|| Vec::with_capacity(bytes))
    }

    /// Shares `content`, whose memory returns here when its last slice is dropped.
    pub(super) fn share(self: &Arc<Self>, content: Vec<u8>) -> Bytes {
        match REUSED_BUFFER_BYTES.contains(&content.capacity()) {
            true => Bytes::from_owner(Shared { content, buffers: Arc::downgrade(self) }),
            false => content.into(),
        }
    }
}

struct Shared {
    content: Vec<u8>,
    buffers: Weak<Buffers>,
}

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let Some(buffers) = self.buffers.upgrade() else { return };
        self.content.clear();
        let mut free = buffers.0.lock().unwrap_or_else(PoisonError::into_inner);
        if free.len() == REUSED_BUFFERS_MAX {
            free.pop_front();
        }
        free.push_back(std::mem::take(&mut self.content));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: usize = *REUSED_BUFFER_BYTES.start();

    #[test]
    fn a_buffer_is_reused_empty_and_only_after_its_last_slice() {
        let buffers = Arc::new(Buffers::default());
        let slice = buffers.share(vec![7; BYTES]).slice(..1);
        let address = slice.as_ptr();
        let while_shared = buffers.take(BYTES);
        drop(slice);
        let smaller = buffers.take(BYTES - 1);
        assert!(while_shared.as_ptr() != address && smaller.as_ptr() != address);
        let reused = buffers.take(BYTES);
        assert_eq!((reused.as_ptr(), reused.len()), (address, 0));
    }

    #[test]
    fn the_number_of_free_buffers_is_bounded() {
        let buffers = Arc::new(Buffers::default());
        drop(Vec::from_iter((0..2 * REUSED_BUFFERS_MAX).map(|_| buffers.share(vec![0; BYTES]))));
        assert_eq!(buffers.0.lock().unwrap().len(), REUSED_BUFFERS_MAX);
    }
}
