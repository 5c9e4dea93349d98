//! Batches that go from the page cache to a socket without a copy, on any shard.
//!
//! The range keeps its file open, and nothing changes those bytes of that file: deletion, compaction and a move only take its name, and a
//! truncation replaces it with a copy. But a slow reader gives the kernel time to evict the pages. So each step checks that they are
//! still cached and trusted. If not, the range is read in a thread, validated, and sent from memory.

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;

use super::span::Span;
use super::trusted::Trust;
use crate::batch::StoredBatch;
use crate::bounds::{SEND_FILE_STEP_BYTES, SPAN_LIFETIME};
use crate::canary::Canary;
use crate::io::SharedFile;
use crate::reactor::{Io, Socket};

/// See the module. [`Log::fetch`](super::Log::fetch) returns it.
#[derive(Clone, Debug)]
pub struct FileRange {
    pub(super) file: SharedFile,
    pub(super) path: PathBuf,
    pub(super) span: Span,
    pub(super) trust: Trust,
}

impl FileRange {
    /// Its length.
    pub fn bytes(&self) -> usize {
        self.span.bytes as usize
    }

    /// Sends all of it over a connection without TLS. `sent_bytes` is told the bytes of each step.
    ///
    /// # Errors
    /// As send(2), or the batches were evicted and cannot be read intact. The connection is of no use afterwards.
    pub async fn send(&self, io: &Io, socket: &Socket, mut sent_bytes: impl FnMut(usize)) -> io::Result<()> {
        let (mut position, end, mut has_waited) = (self.span.position, self.span.end(), false);
        while position < end {
            let step = position..end.min(position + SEND_FILE_STEP_BYTES);
            // In this order: who reads evicted pages revokes the trust first.
            if !io.driver().is_cached(self.file.id(), step.clone()) || !self.is_trusted(io) {
                break;
            }
            let sent = self.send_step(io, socket, step.clone())?;
            if sent == 0 && has_waited {
                // Once the peer has shut down its sending side, io_uring's poll does not wait for room any more.
                break;
            }
            position += sent as u64;
            sent_bytes(sent);
            has_waited = position < step.end;
            if has_waited {
                socket.writable().await?;
            } else if position < end {
                io.yield_now().await;
            }
        }
        if position == end {
            return Ok(());
        }
        let rest = self.read_again(io).await?.split_off((position - self.span.position) as usize);
        socket.send_counting(vec![rest], false, sent_bytes).await
    }

    /// A cached page may carry the kernel's readahead mark. Sending it then brings evicted pages after it back from the disk.
    fn send_step(&self, io: &Io, socket: &Socket, step: Range<u64>) -> io::Result<usize> {
        let blocks_read = io.driver().blocks_read();
        let sent = socket.send_file(&self.file, step);
        if io.driver().blocks_read() != blocks_read {
            self.trust.revoke();
        }
        sent
    }

    fn is_trusted(&self, io: &Io) -> bool {
        self.trust.holds() && io.recent().since(self.span.since) < SPAN_LIFETIME
    }

    async fn read_again(&self, io: &Io) -> io::Result<Bytes> {
        // The read may go to the disk, or start readahead. But ranges that only follow a revocation would revoke each other for ever.
        if self.trust.holds() || !io.driver().is_cached(self.file.id(), self.span.range()) {
            self.trust.revoke();
        }
        let read = io.driver().read_shared(&self.path, &self.file, self.span.range()).await;
        let validated = read.and_then(|bytes| {
            let is_intact = self.is_intact(&bytes) || Canary::EvictedRangeNotValidated.is_active();
            if is_intact { Ok(Bytes::from(bytes)) } else { Err(io::Error::other("a batch is corrupt")) }
        });
        validated.inspect_err(|error| {
            self.trust.revoke();
            tracing::error!(
                event = "segment_read_failed",
                "Failed to read offsets {} to {} of {} while they were being sent: {error}. Closing the connection",
                self.span.base_offset,
                self.span.next_offset - 1,
                self.path.display()
            );
        })
    }

    /// Checks the CRCs, and against the span what they do not cover: offsets, epochs and lengths.
    fn is_intact(&self, bytes: &[u8]) -> bool {
        let (mut next_offset, mut checked) = (self.span.base_offset, 0);
        for batch in StoredBatch::all(bytes) {
            let header = &batch.header;
            let is_in_order =
                header.base_offset == next_offset || checked > 0 && header.base_offset > next_offset;
            if !is_in_order || header.leader_epoch != self.span.leader_epoch || !batch.is_sound() {
                return false;
            }
            (next_offset, checked) = (header.last_offset + 1, checked + batch.bytes.len());
        }
        (next_offset, checked) == (self.span.next_offset, bytes.len())
    }
}
