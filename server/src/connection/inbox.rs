//! The receive buffer of a connection, and the request frames split from it.
//!
//! The buffer starts small and grows with the bytes that actually arrive, never by a length field alone. Once a client
//! has sent requests of some size, later ones get that much room immediately. Frames are zero-copy slices of the
//! buffer. A pending receive borrows the buffer, which still counts as held and as received. This module does no I/O
//! and copies at most one slice at a time: the borrower moves the contents of a large buffer to a larger one.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use thalweg_protocol::frame::{FrameError, FrameSplitter, HEADER_BYTES_MIN, SIZE_BYTES, Split};

use crate::bounds::{
    IDLE_RECEIVE_BYTES_MAX, LARGE_REQUEST_BYTES, RECEIVE_BYTES_MIN, RECEIVE_GROWTH, RECEIVE_MOVE_BYTES,
    RECEIVE_PIPELINED_REQUESTS, WAITING_BYTES_MAX,
};

/// The most complete requests that may be queued. One full receive buffer of minimal requests may exceed it.
const WAITING_FRAMES_MAX: usize = WAITING_BYTES_MAX / (SIZE_BYTES + HEADER_BYTES_MIN);

/// The receiving end of one connection.
pub(super) struct Inbox {
    buffer: BytesMut,
    /// The size of the buffer while a pending receive has borrowed it.
    lent: Option<Lent>,
    /// Complete requests, oldest first.
    frames: VecDeque<Bytes>,
    frames_bytes: usize,
    /// The size of the largest request that this client has completed. Later requests get that much room at once.
    largest_request_bytes: usize,
    /// The bytes of the current burst of back-to-back requests, and of the previous burst.
    burst_bytes: usize,
    last_burst_bytes: usize,
    splitter: FrameSplitter,
}

/// A buffer that is lent to a receive.
pub(super) struct Loan {
    /// The bytes received so far. The receive appends to this buffer unless there is a `larger` one.
    received: BytesMut,
    /// A larger buffer that the received bytes must be copied to first.
    larger: Option<BytesMut>,
}

impl Loan {
    /// Whether bytes still have to be copied to the larger buffer before the receive can start.
    pub(super) fn is_moving(&self) -> bool {
        self.larger.as_ref().is_some_and(|larger| larger.len() < self.received.len())
    }

    /// Moves at most [`RECEIVE_MOVE_BYTES`] to the larger buffer.
    pub(super) fn move_slice(&mut self) {
        let Some(larger) = &mut self.larger else { return };
        let end = self.received.len().min(larger.len() + RECEIVE_MOVE_BYTES);
        larger.extend_from_slice(&self.received[larger.len()..end]);
    }

    /// The buffer, with everything that was received so far in it.
    pub(super) fn into_buffer(mut self) -> BytesMut {
        while self.is_moving() {
            self.move_slice();
        }
        self.larger.unwrap_or(self.received)
    }

    fn capacity(&self) -> usize {
        self.received.capacity() + self.larger.as_ref().map_or(0, BytesMut::capacity)
    }
}

/// The length and capacity of a buffer when it was lent.
#[derive(Debug, Clone, Copy)]
struct Lent {
    received: usize,
    capacity: usize,
}

impl Inbox {
    /// Creates an empty inbox. `frame_bytes_max` is `socket.request.max.bytes`.
    pub(super) fn new(frame_bytes_max: usize) -> Inbox {
        Inbox {
            buffer: BytesMut::new(),
            lent: None,
            frames: VecDeque::new(),
            frames_bytes: 0,
            largest_request_bytes: RECEIVE_BYTES_MIN,
            burst_bytes: 0,
            last_burst_bytes: 0,
            splitter: FrameSplitter::new(frame_bytes_max),
        }
    }

    /// Lends the buffer to a receive, with free space in it; it is returned through
    /// [`received`](Self::received). The buffer grows by at most `growth_bytes_max`, or by the size of a
    /// minimal buffer if that is more.
    pub(super) fn lend(&mut self, growth_bytes_max: usize) -> Loan {
        let received = std::mem::take(&mut self.buffer);
        let room = self
            .room_for(&received, growth_bytes_max > LARGE_REQUEST_BYTES)
            .min(growth_bytes_max.max(RECEIVE_BYTES_MIN));
        let grows = received.capacity() - received.len() < room.div_ceil(4);
        // Avoid `reserve`, which may double the capacity: the budget covers only this much.
        let larger = grows.then(|| BytesMut::with_capacity(received.len() + room));
        let mut loan = Loan { received, larger };
        if grows && loan.received.len() <= RECEIVE_MOVE_BYTES {
            loan = Loan { received: loan.into_buffer(), larger: None };
        }
        self.lent = Some(Lent { received: loan.received.len(), capacity: loan.capacity() });
        loan
    }

    /// The free space that the next receive should have after the contents of `buffer`.
    fn room_for(&self, buffer: &BytesMut, has_memory_to_spare: bool) -> usize {
        let have = buffer.len();
        let Ok(Some(length)) = self.splitter.frame_bytes(buffer) else {
            return self.room_between_requests();
        };
        let missing = (length + SIZE_BYTES).saturating_sub(have).max(1);
        let earned = self.largest_request_bytes.max(have.saturating_mul(RECEIVE_GROWTH));
        missing.min(earned)
            + if has_memory_to_spare { self.room_for_pipelined(length + SIZE_BYTES) } else { 0 }
    }

    /// The buffer size between requests: enough for the last burst, and a little more so that a longer burst
    /// is detected.
    fn room_between_requests(&self) -> usize {
        if self.last_burst_bytes > IDLE_RECEIVE_BYTES_MAX {
            // The burst needs a second receive anyway. Start small, so that few bytes must be copied to the
            // larger buffer.
            return RECEIVE_BYTES_MIN;
        }
        let spare = (self.last_burst_bytes + 1).next_multiple_of(RECEIVE_BYTES_MIN);
        spare.max(self.largest_request_bytes).min(IDLE_RECEIVE_BYTES_MAX)
    }

    /// Room for the requests that may follow one of this size, so that their responses can be coalesced. It is never so
    /// much that a small request counts as large and has to wait for memory.
    fn room_for_pipelined(&self, request_bytes: usize) -> usize {
        let requests = ((LARGE_REQUEST_BYTES - 1) / request_bytes).clamp(1, RECEIVE_PIPELINED_REQUESTS);
        if request_bytes <= self.largest_request_bytes { (requests - 1) * request_bytes } else { 0 }
    }

    /// Takes the buffer back and splits off the complete frames.
    ///
    /// # Errors
    /// If a size is invalid. The connection must then be closed.
    pub(super) fn received(&mut self, buffer: BytesMut) -> Result<(), FrameError> {
        self.buffer = buffer;
        self.lent = None;
        while let Split::Frame(frame) = self.splitter.split(&mut self.buffer)? {
            self.largest_request_bytes = self.largest_request_bytes.max(frame.len() + SIZE_BYTES);
            self.frames_bytes += frame.len();
            self.burst_bytes += frame.len() + SIZE_BYTES;
            self.frames.push_back(frame);
        }
        if self.buffer.is_empty() {
            // Drop the buffer, whose memory the frames keep alive. The next receive starts with a small buffer.
            self.buffer = BytesMut::new();
            self.last_burst_bytes = std::mem::take(&mut self.burst_bytes);
        }
        Ok(())
    }

    /// Takes the buffer back unread: the connection has ended.
    pub(super) fn drop_lent(&mut self, buffer: BytesMut) {
        drop(buffer);
        self.lent = None;
    }

    /// The bytes received so far of the next request.
    pub(super) fn unread(&self) -> &[u8] {
        &self.buffer
    }

    /// The size field of the request that is being received. None while the buffer is lent.
    pub(super) fn announced_bytes(&self) -> Option<usize> {
        self.splitter.frame_bytes(&self.buffer).ok().flatten()
    }

    /// The first bytes of the request that is being received, and its size. None until they include its API and version.
    pub(super) fn partial(&self) -> Option<(&[u8], usize)> {
        let start = self.buffer.get(SIZE_BYTES..).filter(|start| start.len() >= HEADER_BYTES_MIN)?;
        Some((start, self.announced_bytes()?))
    }

    /// The oldest complete request.
    pub(super) fn front(&self) -> Option<&Bytes> {
        self.frames.front()
    }

    /// Takes the oldest complete request.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let frame = self.frames.pop_front()?;
        self.frames_bytes -= frame.len();
        Some(frame)
    }

    /// Discards the queued requests and any partial one.
    pub(super) fn discard(&mut self) {
        self.frames.clear();
        self.frames_bytes = 0;
        self.buffer = BytesMut::new();
    }

    /// Whether so many requests are queued that the connection should not be read.
    pub(super) fn is_full(&self) -> bool {
        self.frames_bytes >= WAITING_BYTES_MAX || self.frames.len() >= WAITING_FRAMES_MAX
    }

    /// The bytes held by the buffer and the queued requests. The buffer of an idle connection is not counted:
    /// it is small, and idle connections must not use up the request budget.
    pub(super) fn held_bytes(&self) -> usize {
        let lent = self.lent.filter(|lent| lent.received > 0).map_or(0, |lent| lent.capacity);
        self.buffer.capacity() + lent + self.frames_bytes
    }

    /// Whether part of a request has been received.
    pub(super) fn is_inside_frame(&self) -> bool {
        !self.buffer.is_empty() || self.lent.is_some_and(|lent| lent.received > 0)
    }

    /// Forgets the client's largest request size, so that an idle connection falls back to a small buffer.
    pub(super) fn forget_largest_request(&mut self) {
        self.largest_request_bytes = RECEIVE_BYTES_MIN;
        self.last_burst_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(length: usize) -> Vec<u8> {
        let mut bytes = i32::try_from(length).unwrap().to_be_bytes().to_vec();
        bytes.extend((0..length).map(|index| (index % 251) as u8));
        bytes
    }

    /// Feeds `bytes` as a socket would: never more than the lent buffer has room for. Returns the largest buffer size.
    fn feed(inbox: &mut Inbox, mut bytes: &[u8], step: usize) -> usize {
        let mut largest = 0;
        while !bytes.is_empty() {
            let mut buffer = inbox.lend(usize::MAX).into_buffer();
            let room = buffer.capacity() - buffer.len();
            assert!(room > 0);
            largest = largest.max(buffer.capacity());
            let (now, later) = bytes.split_at(bytes.len().min(room).min(step));
            buffer.extend_from_slice(now);
            inbox.received(buffer).unwrap();
            bytes = later;
        }
        largest
    }

    #[test]
    fn frames_are_reassembled_however_the_bytes_are_split() {
        let stream = [frame(8), frame(9), frame(5000), frame(30)].concat();
        for step in [1, 3, 4, 7, 100, 4096, 100_000] {
            let mut inbox = Inbox::new(1 << 20);
            feed(&mut inbox, &stream, step);
            for length in [8, 9, 5000, 30] {
                assert_eq!(inbox.pop().unwrap()[..], frame(length)[4..], "step {step}");
            }
            assert!(inbox.pop().is_none() && !inbox.is_inside_frame());
        }
    }

    /// Feeds `count` requests that arrive together, and returns how many of them each receive completed.
    fn receives(inbox: &mut Inbox, count: usize, length: usize) -> Vec<usize> {
        let (mut stream, mut completed) = (Bytes::from(frame(length).repeat(count)), Vec::new());
        while !stream.is_empty() {
            let mut buffer = inbox.lend(usize::MAX).into_buffer();
            assert!(buffer.capacity() < LARGE_REQUEST_BYTES);
            buffer.extend_from_slice(&stream.split_to(stream.len().min(buffer.capacity() - buffer.len())));
            inbox.received(buffer).unwrap();
            completed.push(std::iter::from_fn(|| inbox.pop()).count());
        }
        completed
    }

    #[test]
    fn requests_that_arrive_together_are_received_together() {
        let mut inbox = Inbox::new(1 << 20);
        for (count, length, due) in
            [(5, 1_100, vec![5]), (1, 16_500, vec![1]), (4, 16_000, vec![0, 4]), (1, 16_000, vec![1])]
        {
            receives(&mut inbox, count, length);
            assert_eq!(receives(&mut inbox, count, length), due, "{count} of {length} bytes");
        }
    }

    #[test]
    fn under_memory_pressure_the_buffer_fits_only_one_request() {
        let mut inbox = Inbox::new(1 << 20);
        receives(&mut inbox, 4, 16_000);
        feed(&mut inbox, &frame(16_000)[..RECEIVE_BYTES_MIN], usize::MAX);
        assert_eq!(inbox.lend(LARGE_REQUEST_BYTES).into_buffer().capacity(), 16_000 + SIZE_BYTES);
    }

    #[test]
    fn a_claimed_length_does_not_size_the_buffer() {
        let mut inbox = Inbox::new(100 << 20);
        let claim = frame(90 << 20);
        assert!(feed(&mut inbox, &claim[..8], 8) <= 2 * IDLE_RECEIVE_BYTES_MAX);
        assert!(feed(&mut inbox, &claim[8..40_000], 1000) <= 40_000 * (RECEIVE_GROWTH + 1));
    }

    #[test]
    fn a_previously_seen_request_size_is_received_without_growing_in_steps() {
        let mut inbox = Inbox::new(100 << 20);
        feed(&mut inbox, &frame(1 << 20), usize::MAX);
        inbox.pop().unwrap();
        let second = frame(1 << 20);
        feed(&mut inbox, &second[..100], usize::MAX);
        let buffer = inbox.lend(usize::MAX).into_buffer();
        assert!(buffer.capacity() >= (1 << 20));
        inbox.received(buffer).unwrap();
        inbox.forget_largest_request();
    }

    #[test]
    fn the_buffer_of_a_pending_receive_counts_as_held() {
        let mut inbox = Inbox::new(100 << 20);
        let idle = inbox.lend(usize::MAX).into_buffer();
        assert_eq!((inbox.held_bytes(), inbox.is_inside_frame()), (0, false));
        inbox.received(idle).unwrap();
        feed(&mut inbox, &frame(90 << 20)[..1 << 20], usize::MAX);
        let buffer = inbox.lend(usize::MAX).into_buffer();
        assert!(inbox.is_inside_frame());
        assert_eq!(inbox.held_bytes(), buffer.capacity());
        inbox.received(buffer).unwrap();
    }

    #[test]
    fn growth_is_exact_and_within_the_budget() {
        let mut inbox = Inbox::new(100 << 20);
        let whole = frame(3 << 20);
        feed(&mut inbox, &whole[..1 << 20], usize::MAX);
        let before = inbox.held_bytes();
        let tight = inbox.lend(100_000).into_buffer();
        assert!(tight.capacity() <= before.max((1 << 20) + 100_000));
        inbox.received(tight).unwrap();
        let largest = feed(&mut inbox, &whole[1 << 20..], usize::MAX);
        assert!(largest <= whole.len(), "{largest}");
    }

    #[test]
    fn a_large_buffer_moves_in_slices() {
        let mut inbox = Inbox::new(100 << 20);
        let whole = frame(3 << 20);
        let mut full = BytesMut::with_capacity(1 << 20);
        full.extend_from_slice(&whole[..1 << 20]);
        inbox.buffer = full;
        let mut loan = inbox.lend(usize::MAX);
        assert!(inbox.held_bytes() > 2 << 20, "both buffers count while they are there");
        let mut slices = 0;
        while loan.is_moving() {
            loan.move_slice();
            slices += 1;
        }
        assert_eq!(slices, (1 << 20) / RECEIVE_MOVE_BYTES);
        let buffer = loan.into_buffer();
        assert_eq!(buffer[..], whole[..1 << 20]);
        inbox.received(buffer).unwrap();
        feed(&mut inbox, &whole[1 << 20..], usize::MAX);
        assert_eq!(inbox.pop().unwrap()[..], whole[4..]);
    }

    #[test]
    fn impossible_lengths_are_refused() {
        let refused = |length: i32| {
            let mut inbox = Inbox::new(1000);
            let mut buffer = inbox.lend(usize::MAX).into_buffer();
            buffer.extend_from_slice(&length.to_be_bytes());
            inbox.received(buffer).unwrap_err()
        };
        assert_eq!(refused(-1), FrameError::Size { size: -1 });
        assert_eq!(refused(1001), FrameError::TooLarge { size: 1001, limit: 1000 });
    }
}
