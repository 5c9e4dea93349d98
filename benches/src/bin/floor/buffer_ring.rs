//! A provided buffer ring: the kernel picks one of its buffers for each completion of a multishot receive.
//!
//! An empty inbox swaps its memory with the filled buffer, so a request is copied only if it arrives after
//! unread bytes.

use std::io;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::Submitter;
use io_uring::types::BufRingEntry;
use thalweg_benches::inbox::Inbox;
use thalweg_engine_core::io::AlignedBuf;

/// The id by which a receive selects this ring.
pub const GROUP: u16 = 0;
/// The number of buffers, a power of two. A receive that finds none left fails with ENOBUFS, and is resubmitted.
const BUFFERS: u16 = 32;

pub struct BufferRing {
    entries: AlignedBuf,
    /// The buffers, indexed by buffer id.
    buffers: Vec<Vec<u8>>,
    tail: u16,
}

impl BufferRing {
    /// # Errors
    /// The same as for io_uring_register(2).
    ///
    /// # Safety
    /// The result must live as long as the ring of `submitter` is used.
    pub unsafe fn register(submitter: &Submitter<'_>) -> io::Result<BufferRing> {
        let entries = AlignedBuf::zeroed(usize::from(BUFFERS) * size_of::<BufRingEntry>());
        let buffers = (0..BUFFERS).map(|_| Inbox::default().bytes).collect();
        let mut ring = BufferRing { entries, buffers, tail: 0 };
        let address = ring.entries.as_mut_ptr().expose_provenance() as u64;
        // SAFETY: the entries are page-aligned heap memory, which the caller keeps alive.
        unsafe { submitter.register_buf_ring_with_flags(address, BUFFERS, GROUP, 0)? };
        (0..BUFFERS).for_each(|id| ring.provide(id));
        Ok(ring)
    }

    /// Moves the `bytes` that the kernel put into buffer `id` to the end of `inbox`, and provides that id again.
    pub fn deliver(&mut self, id: u16, bytes: usize, inbox: &mut Inbox) {
        let buffer = &mut self.buffers[usize::from(id)];
        let end = inbox.filled + bytes;
        if inbox.filled == 0 {
            std::mem::swap(&mut inbox.bytes, buffer);
        } else {
            inbox.bytes.resize(inbox.bytes.len().max(end), 0);
            inbox.bytes[inbox.filled..end].copy_from_slice(&buffer[..bytes]);
        }
        inbox.filled = end;
        self.provide(id);
    }

    fn provide(&mut self, id: u16) {
        let entries = self.entries.as_mut_ptr().cast::<BufRingEntry>();
        let buffer = &mut self.buffers[usize::from(id)];
        // SAFETY: the index is within the ring, and the kernel reads this entry only after the tail has passed it.
        let entry = unsafe { &mut *entries.add(usize::from(self.tail % BUFFERS)) };
        entry.set_addr(buffer.as_mut_ptr().expose_provenance() as u64);
        entry.set_len(buffer.len() as u32);
        entry.set_bid(id);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the tail is an aligned field of the first entry, which the kernel reads atomically.
        let tail = unsafe { AtomicU16::from_ptr(BufRingEntry::tail(entries).cast_mut()) };
        tail.store(self.tail, Ordering::Release);
    }
}
