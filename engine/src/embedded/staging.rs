//! Packs small batches into shared blocks on their way to a shard, which would contend for the caller's allocator if it freed each.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};

use crate::embedded::bounds::EMBEDDED_STAGING_BYTES;

#[derive(Default)]
pub(super) struct Staging {
    /// The unused rest of the newest block.
    free: BytesMut,
    /// The size of that block. Blocks double, so that a small [`Batch`](super::Batch) takes little memory.
    block_bytes: usize,
}

impl Staging {
    /// The batch as the shard gets it. Only a borrowed one is copied.
    pub fn stage(&mut self, batch: Cow<'_, [u8]>) -> Bytes {
        if let Cow::Owned(batch) = batch {
            return batch.into();
        }
        if self.free.capacity() < batch.len() {
            self.block_bytes = (2 * self.block_bytes).min(EMBEDDED_STAGING_BYTES).max(batch.len());
            self.free = BytesMut::with_capacity(self.block_bytes);
        }
        self.free.extend_from_slice(&batch);
        self.free.split().freeze()
    }
}
