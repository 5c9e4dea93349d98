//! Receives the responses of one connection into a buffer that is reused.
//!
//! A follower's fetch responses are megabytes in size. The allocator returns such blocks to the kernel, so a
//! new buffer for each response costs a page fault for every 4 KiB. With a preallocated buffer, the size
//! field and the body also arrive in one receive.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use thalweg_protocol::frame::SIZE_BYTES;

use crate::bounds::{PEER_BUFFER_BYTES_MAX, PEER_BUFFER_SHRINK_RATIO, RECEIVE_BYTES_MIN};

/// The receive buffer of one connection. Drop it after any error.
#[derive(Default)]
pub(super) struct Receiver {
    /// The rest of the allocation after the last response.
    buffer: BytesMut,
    /// The size of the whole allocation.
    capacity: usize,
}

impl Receiver {
    /// Receives the next response, without its size field. `recv` appends to a buffer, as a socket does.
    ///
    /// # Errors
    /// If the connection closes, or the response is larger than `bytes_max`.
    pub(super) async fn receive(
        &mut self,
        bytes_max: usize,
        recv: impl AsyncFn(BytesMut, usize) -> (io::Result<usize>, BytesMut),
    ) -> io::Result<Bytes> {
        // Reclaiming fails while a slice of the last response is still referenced.
        if self.capacity == 0 || !self.buffer.try_reclaim(self.capacity - self.buffer.len()) {
            self.reallocate(self.capacity);
        }
        self.fill(SIZE_BYTES, &recv).await?;
        let length = (&self.buffer[..]).get_u32() as usize;
        if length > bytes_max {
            let message = format!("a response of {length} bytes exceeds the limit of {bytes_max}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        let total = SIZE_BYTES + length;
        if total > self.capacity {
            self.reallocate(total.next_power_of_two().min(PEER_BUFFER_BYTES_MAX).max(total));
        }
        self.fill(total, &recv).await?;
        let response = self.buffer.split_to(total).freeze().slice(SIZE_BYTES..);
        let is_oversized = self.capacity
            > (total * PEER_BUFFER_SHRINK_RATIO).clamp(RECEIVE_BYTES_MIN, PEER_BUFFER_BYTES_MAX);
        if is_oversized {
            self.reallocate(0);
        }
        Ok(response)
    }

    fn reallocate(&mut self, capacity: usize) {
        self.capacity = capacity.max(self.buffer.len()).max(RECEIVE_BYTES_MIN);
        let received = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(self.capacity));
        self.buffer.extend_from_slice(&received);
    }

    async fn fill(
        &mut self,
        bytes: usize,
        recv: &impl AsyncFn(BytesMut, usize) -> (io::Result<usize>, BytesMut),
    ) -> io::Result<()> {
        while self.buffer.len() < bytes {
            let (room, count);
            room = self.capacity - self.buffer.len();
            (count, self.buffer) = recv(std::mem::take(&mut self.buffer), room).await;
            if count? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn frame(length: usize) -> Vec<u8> {
        let size = u32::try_from(length).unwrap().to_be_bytes();
        size.into_iter().chain((0..length).map(|index| (index % 251) as u8)).collect()
    }

    /// Receives from `stream`, at most `step` bytes at a time.
    fn receive(receiver: &mut Receiver, stream: &mut &[u8], step: usize) -> io::Result<Bytes> {
        let stream = RefCell::new(stream);
        let received = receiver.receive(1 << 20, async |mut buffer: BytesMut, room: usize| {
            assert!((1..=buffer.capacity() - buffer.len()).contains(&room));
            let count = room.min(step).min(stream.borrow().len());
            buffer.extend_from_slice(stream.borrow_mut().split_off(..count).unwrap());
            (Ok(count), buffer)
        });
        let Poll::Ready(received) = pin!(received).poll(&mut Context::from_waker(Waker::noop())) else {
            panic!("nothing waits")
        };
        received
    }

    #[test]
    fn responses_stay_intact_across_partial_receives_and_while_referenced() {
        let frames = [0, 3, 100_000, 70_000, 1, 300_000, 5, 5].map(frame);
        let bytes = frames.concat();
        for step in [1, 3, 4_096, usize::MAX] {
            let (mut receiver, mut stream) = (Receiver::default(), &bytes[..]);
            let held = frames.each_ref().map(|_| receive(&mut receiver, &mut stream, step).unwrap());
            assert!(held.iter().zip(&frames).all(|(response, frame)| response[..] == frame[SIZE_BYTES..]));
        }
    }

    #[test]
    fn the_buffer_is_kept_for_large_responses_and_freed_after_a_small_one() {
        let mut receiver = Receiver::default();
        let mut capacity_after = |length| {
            receive(&mut receiver, &mut &frame(length)[..], usize::MAX).unwrap();
            receiver.capacity
        };
        assert_eq!([200_000, 20_000, 20].map(&mut capacity_after), [1 << 18, 1 << 18, RECEIVE_BYTES_MIN]);
    }

    #[test]
    fn a_response_that_is_too_large_or_incomplete_is_an_error() {
        let error =
            |mut stream: &[u8]| receive(&mut Receiver::default(), &mut stream, 100).unwrap_err().kind();
        assert_eq!(error(&[0, 16, 0, 1]), io::ErrorKind::InvalidData);
        assert_eq!(error(&frame(10)[..13]), io::ErrorKind::UnexpectedEof);
    }
}
