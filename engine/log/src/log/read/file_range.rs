//! Batches that go from the page cache to a socket without a copy, on any shard.
//!
//! The range keeps its file open, and those bytes of the file never change: deletion, compaction and a move
//! only unlink or rename it, and a truncation replaces it with a copy. But a slow reader gives the kernel
//! time to evict the pages. So each step checks that they are still cached and trusted. If not, the range is
//! read in a thread and validated. It is then sent from memory in small pieces, because a slow reader must not
//! hold much: each piece is read once more, and compared with the bytes that were validated.

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use thalweg_engine_format::batch::StoredBatch;
use thalweg_engine_format::span::Span;
use thalweg_engine_io::io::SharedFile;
use thalweg_engine_io::reactor::{Io, Socket};
use thalweg_protocol::checksum::crc32c;

use crate::bounds::{EVICTED_PIECE_BYTES, SEND_FILE_STEP_BYTES, SPAN_LIFETIME};
use crate::canary::Canary;
use crate::log::cold::trusted::Trust;

/// A range of a segment file to send with sendfile. [`Log::fetch`](crate::log::Log::fetch) returns it.
#[derive(Clone, Debug)]
pub struct FileRange {
    pub(super) file: SharedFile,
    pub(super) path: PathBuf,
    pub(super) span: Span,
    pub(super) trust: Trust,
}

impl FileRange {
    /// The length of the range in bytes.
    pub fn bytes(&self) -> usize {
        self.span.bytes as usize
    }

    /// Sends the whole range over a connection without TLS. `sent_bytes` is called with the byte count of each step.
    ///
    /// # Errors
    /// As send(2), or if the batches were evicted and cannot be read intact. The connection is unusable afterwards.
    pub async fn send(&self, io: &Io, socket: &Socket, mut sent_bytes: impl FnMut(usize)) -> io::Result<()> {
        let (mut position, end, mut has_waited) = (self.span.position, self.span.end(), false);
        while position < end {
            let step = position..end.min(position + SEND_FILE_STEP_BYTES);
            // The order of the checks matters: a task that reads evicted pages back revokes the trust first.
            if !io.driver().is_cached(self.file.id(), step.clone()) || !self.is_trusted(io) {
                break;
            }
            let sent = self.send_step(io, socket, step.clone())?;
            if sent == 0 && has_waited {
                // Once the peer has shut down its sending side, io_uring's poll returns without waiting for
                // buffer space.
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
        self.send_from_memory(io, socket, position, sent_bytes).await
    }

    /// Validates the range, and sends it from `position` on.
    async fn send_from_memory(
        &self,
        io: &Io,
        socket: &Socket,
        mut position: u64,
        mut sent_bytes: impl FnMut(usize),
    ) -> io::Result<()> {
        let is_intact = |bytes: &[u8]| self.is_intact(bytes) || Canary::EvictedRangeNotValidated.is_active();
        let permit = io.revalidations().acquire(1).await;
        let whole = self.read_again(io, self.span.range(), is_intact).await?;
        let pieces = whole[(position - self.span.position) as usize..].chunks(EVICTED_PIECE_BYTES);
        let pieces: Vec<(u64, u32)> = pieces.map(|piece| (piece.len() as u64, crc32c(piece))).collect();
        drop((whole, permit));
        for (len, crc) in pieces {
            let piece = self.read_again(io, position..position + len, |bytes| crc32c(bytes) == crc).await?;
            socket.send_counting(vec![piece], false, &mut sent_bytes).await?;
            position += len;
        }
        Ok(())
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
        self.trust.holds() && io.cached_now().since(self.span.since) < SPAN_LIFETIME
    }

    async fn read_again(
        &self,
        io: &Io,
        range: Range<u64>,
        is_valid: impl Fn(&[u8]) -> bool,
    ) -> io::Result<Bytes> {
        // The read may go to the disk or start readahead, so revoke the trust. Skip that if this read is only
        // due to an earlier revocation, or ranges would revoke each other forever.
        if self.trust.holds() || !io.driver().is_cached(self.file.id(), range.clone()) {
            self.trust.revoke();
        }
        let read = io.driver().read_shared(&self.path, &self.file, range).await;
        let validated = read.and_then(|bytes| {
            if is_valid(&bytes) {
                Ok(Bytes::from(bytes))
            } else {
                Err(io::Error::other("a batch is corrupt"))
            }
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

    /// Checks the CRCs, and compares the fields that they do not cover with the span: offsets, epochs and lengths.
    fn is_intact(&self, bytes: &[u8]) -> bool {
        let (mut next_offset, mut checked) = (self.span.base_offset, 0);
        for batch in StoredBatch::all(bytes) {
            let header = &batch.header;
            let is_in_order =
                header.base_offset == next_offset || checked > 0 && header.base_offset > next_offset;
            if !is_in_order || header.leader_epoch != self.span.leader_epoch || !batch.has_valid_crc() {
                return false;
            }
            (next_offset, checked) = (header.last_offset + 1, checked + batch.bytes.len());
        }
        (next_offset, checked) == (self.span.next_offset, bytes.len())
    }
}
