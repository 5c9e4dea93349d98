//! Zero-copy sends: which responses qualify, and how their memory is held until the kernel releases it.
//!
//! The kernel reads the pages of such a send until the peer has acknowledged them, long after the send has completed. Meanwhile
//! the driver keeps a [`PinnedBuffers`], so the memory cannot return to a pool, and nothing writes to the memory of a live `Bytes`.
//!
//! Invariants: a shard is charged at most [`ZERO_COPY_PINNED_BYTES_MAX`], and copies instead of waiting when that is used up. A
//! connection on which the kernel has copied or refused a send makes no further attempt on this shard. A lack of memory only pauses it.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use nix::libc;

use super::{Op, SocketId};
use crate::bounds::{
    COLD_CHUNK_BYTES, SEND_BUFFERS_MAX, ZERO_COPY_BACKOFF_SENDS, ZERO_COPY_BYTES_MAX, ZERO_COPY_BYTES_MIN,
    ZERO_COPY_PART_BYTES_MIN, ZERO_COPY_PINNED_BYTES_MAX,
};

/// A shard's zero-copy sends since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ZeroCopyStats {
    /// Bytes that the kernel has released without having copied them.
    pub sent_bytes: u64,
    /// Bytes that the kernel may still read.
    pub pinned_bytes: usize,
    /// Connections that went back to plain sends because the kernel copied anyway.
    pub copied_connections: u64,
    /// Connections that went back to plain sends because the kernel refused a zero-copy send.
    pub refused_connections: u64,
    /// Connections that paused zero-copy sends at least once because the kernel lacked memory.
    pub paused_connections: u64,
    /// The bytes that count toward [`ZERO_COPY_PINNED_BYTES_MAX`].
    charged_bytes: usize,
}

/// The zero-copy state of one connection on one shard.
#[derive(Debug)]
pub(crate) struct ZeroCopyConnection {
    shard: Rc<Cell<ZeroCopyStats>>,
    has_fallen_back: Cell<bool>,
    has_paused: Cell<bool>,
    /// Sends to copy before the next attempt.
    backoff_sends: Cell<u32>,
}

/// The memory of one zero-copy send. It counts as pinned until this is dropped.
#[derive(Debug)]
pub struct PinnedBuffers {
    connection: Rc<ZeroCopyConnection>,
    parts: Vec<Bytes>,
    bytes: usize,
    charged_bytes: usize,
}

impl ZeroCopyConnection {
    pub fn new(shard: &Rc<Cell<ZeroCopyStats>>) -> Rc<ZeroCopyConnection> {
        Rc::new(ZeroCopyConnection {
            shard: Rc::clone(shard),
            has_fallen_back: Cell::new(false),
            has_paused: Cell::new(false),
            backoff_sends: Cell::new(0),
        })
    }

    /// The prefix of `data` for the next zero-copy send. None if the next send is to be a plain one.
    pub fn pin(self: &Rc<Self>, data: &[Bytes]) -> Option<PinnedBuffers> {
        if self.has_fallen_back.get() {
            return None;
        }
        if let Some(left) = self.backoff_sends.get().checked_sub(1) {
            self.backoff_sends.set(left);
            return None;
        }
        let parts = prefix(data);
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        let is_worthwhile = bytes >= ZERO_COPY_BYTES_MIN.max(parts.len() * ZERO_COPY_PART_BYTES_MIN);
        let charged_bytes: usize = parts.iter().map(|part| part.len().max(COLD_CHUNK_BYTES)).sum();
        if !is_worthwhile || self.shard.get().charged_bytes + charged_bytes > ZERO_COPY_PINNED_BYTES_MAX {
            return None;
        }
        self.update(|stats| {
            stats.pinned_bytes += bytes;
            stats.charged_bytes += charged_bytes;
        });
        Some(PinnedBuffers { connection: Rc::clone(self), parts, bytes, charged_bytes })
    }

    /// Falls back to plain sends if `error` only rules out zero-copy. A send that fails has sent nothing.
    ///
    /// # Errors
    /// `error`, if it concerns the connection itself.
    pub fn fall_back_after(&self, error: io::Error) -> io::Result<()> {
        // These errors come from the locked memory limit (since Linux 6.15) and net.core.optmem_max, and
        // clear as peers acknowledge.
        if matches!(error.raw_os_error(), Some(libc::ENOMEM | libc::ENOBUFS)) {
            self.pause();
            return Ok(());
        }
        if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EINTR)) {
            self.backoff_sends.set(ZERO_COPY_BACKOFF_SENDS);
            return Ok(());
        }
        // These errors mean a kernel without usage reports, a socket without zero-copy support, and pages
        // that cannot be pinned.
        let refusals = [libc::EINVAL, libc::EOPNOTSUPP, libc::EFAULT];
        if !error.raw_os_error().is_some_and(|code| refusals.contains(&code)) {
            return Err(error);
        }
        tracing::debug!("The kernel refused a zero-copy send: {error}. The connection uses plain sends");
        self.fall_back(|stats| stats.refused_connections += 1);
        Ok(())
    }

    fn pause(&self) {
        self.backoff_sends.set(ZERO_COPY_BACKOFF_SENDS);
        if !self.has_paused.replace(true) {
            self.update(|stats| stats.paused_connections += 1);
        }
    }

    fn fall_back(&self, count: impl FnOnce(&mut ZeroCopyStats)) {
        if !self.has_fallen_back.replace(true) {
            self.update(count);
        }
    }

    fn update(&self, change: impl FnOnce(&mut ZeroCopyStats)) {
        let mut stats = self.shard.get();
        change(&mut stats);
        debug_assert!(stats.charged_bytes <= ZERO_COPY_PINNED_BYTES_MAX, "too much memory is pinned");
        self.shard.set(stats);
    }
}

/// As much of `data` as one zero-copy send takes.
fn prefix(data: &[Bytes]) -> Vec<Bytes> {
    let mut room = ZERO_COPY_BYTES_MAX;
    let shortened = data.iter().filter(|part| !part.is_empty()).map_while(|part| {
        let len = part.len().min(room);
        room -= len;
        (len > 0).then(|| part.slice(..len))
    });
    shortened.take(SEND_BUFFERS_MAX).collect()
}

impl PinnedBuffers {
    /// The buffers to send, in order.
    pub fn parts(&self) -> &[Bytes] {
        &self.parts
    }

    /// A send of the same bytes with a copy.
    pub(super) fn into_plain_send(mut self, socket: SocketId) -> Op {
        Op::Send { socket, data: std::mem::take(&mut self.parts), more: false, record: None }
    }

    /// Releases the memory once the kernel has stopped reading it. It has sent `sent_bytes`, and `was_copied`
    /// says whether it copied any of them.
    pub fn release(self, sent_bytes: usize, was_copied: bool) {
        if !was_copied {
            self.connection.update(|stats| stats.sent_bytes += sent_bytes as u64);
        } else if sent_bytes > 0 {
            // The kernel also reports a copy for a send that failed before it used a page.
            self.connection.fall_back(|stats| stats.copied_connections += 1);
        }
    }
}

impl Drop for PinnedBuffers {
    fn drop(&mut self) {
        self.connection.update(|stats| {
            stats.pinned_bytes -= self.bytes;
            stats.charged_bytes -= self.charged_bytes;
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(count: usize, bytes: usize) -> Vec<Bytes> {
        vec![Bytes::from(vec![0; bytes]); count]
    }

    #[test]
    fn small_and_fragmented_responses_are_copied() {
        let connection = ZeroCopyConnection::new(&Rc::default());
        assert!(connection.pin(&parts(1, ZERO_COPY_BYTES_MIN - 1)).is_none());
        assert!(connection.pin(&parts(100, ZERO_COPY_PART_BYTES_MIN - 1)).is_none());
        assert!(connection.pin(&parts(1, ZERO_COPY_BYTES_MIN)).is_some());
        let many = connection.pin(&parts(100, ZERO_COPY_PART_BYTES_MIN)).unwrap();
        assert_eq!(many.parts().len(), SEND_BUFFERS_MAX);
    }

    #[test]
    fn a_small_slice_is_charged_as_a_whole_chunk() {
        let (connection, data) = (ZeroCopyConnection::new(&Rc::default()), parts(8, 8 << 10));
        let pinned: Vec<_> = std::iter::from_fn(|| connection.pin(&data)).collect();
        assert_eq!(pinned.len() * data.len() * COLD_CHUNK_BYTES, ZERO_COPY_PINNED_BYTES_MAX);
    }

    #[test]
    fn a_connection_tries_again_after_the_kernel_has_lacked_memory() {
        let (shard, data) = (Rc::default(), parts(1, ZERO_COPY_BYTES_MIN));
        let connection = ZeroCopyConnection::new(&shard);
        for code in [libc::ENOMEM, libc::ENOBUFS] {
            connection.fall_back_after(io::Error::from_raw_os_error(code)).unwrap();
            assert!((0..ZERO_COPY_BACKOFF_SENDS).all(|_| connection.pin(&data).is_none()));
            assert!(connection.pin(&data).is_some());
        }
        assert_eq!((shard.get().paused_connections, shard.get().refused_connections), (1, 0));
    }

    #[test]
    fn a_shard_copies_while_it_has_pinned_its_limit() {
        let (shard, data) = (Rc::default(), parts(3, ZERO_COPY_BYTES_MAX / 2 + 1));
        let (stalled, other) = (ZeroCopyConnection::new(&shard), ZeroCopyConnection::new(&shard));
        let mut pinned: Vec<_> = std::iter::from_fn(|| stalled.pin(&data)).collect();
        assert_eq!(shard.get().pinned_bytes, ZERO_COPY_PINNED_BYTES_MAX);
        assert!(other.pin(&data).is_none());
        pinned.pop();
        assert!(other.pin(&data).is_some());
        drop(pinned);
        assert_eq!(shard.get(), ZeroCopyStats::default());
    }
}
