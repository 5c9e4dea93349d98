//! A connection's receive buffer: bytes are appended at its end, and frames are removed from its front.

use std::io;

use crate::wire;

const FIRST_BYTES: usize = 64 << 10;

/// A receive buffer. It grows with the bytes received, never with a frame's declared size.
#[derive(Debug)]
pub struct Inbox {
    /// The buffer, which is initialised over its whole length.
    pub bytes: Vec<u8>,
    /// The number of received bytes at the front of the buffer.
    pub filled: usize,
}

impl Default for Inbox {
    fn default() -> Inbox {
        Inbox { bytes: vec![0; FIRST_BYTES], filled: 0 }
    }
}

impl Inbox {
    /// The end position of the first frame, if it is complete.
    ///
    /// # Errors
    /// The same as for [`wire::frame_end`].
    pub fn whole_frame(&self) -> io::Result<Option<usize>> {
        Ok(wire::frame_end(&self.bytes[..self.filled])?.filter(|end| *end <= self.filled))
    }

    /// Drops the first `bytes`.
    pub fn consume(&mut self, bytes: usize) {
        self.bytes.copy_within(bytes..self.filled, 0);
        self.filled -= bytes;
    }

    /// Makes space after `filled`. Returns how many bytes the first frame still lacks, or 0 if its size is
    /// not known yet.
    ///
    /// # Errors
    /// The same as for [`wire::frame_end`].
    pub fn make_room(&mut self) -> io::Result<usize> {
        let end = wire::frame_end(&self.bytes[..self.filled])?.unwrap_or(0);
        if self.filled == self.bytes.len() {
            self.bytes.resize(2 * self.bytes.len(), 0);
        }
        Ok(end.saturating_sub(self.filled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_returned_in_order_however_they_arrive() {
        let mut inbox = Inbox::default();
        let stream = [&[0, 0, 0, 2, 7, 7][..], &[0, 0, 0, 1, 9], &[0, 0]].concat();
        inbox.bytes[..stream.len()].copy_from_slice(&stream);
        inbox.filled = stream.len();
        assert_eq!(inbox.whole_frame().unwrap(), Some(6));
        inbox.consume(6);
        assert_eq!(inbox.whole_frame().unwrap(), Some(5));
        inbox.consume(5);
        assert_eq!((inbox.whole_frame().unwrap(), inbox.filled), (None, 2));
    }

    #[test]
    fn memory_grows_with_received_bytes_and_not_with_the_declared_size() {
        let mut inbox = Inbox::default();
        inbox.bytes[..4].copy_from_slice(&(2_u32 << 20).to_be_bytes());
        inbox.filled = 4;
        assert_eq!(inbox.make_room().unwrap(), 2 << 20);
        assert_eq!(inbox.bytes.len(), FIRST_BYTES);
        inbox.filled = FIRST_BYTES;
        inbox.make_room().unwrap();
        assert_eq!(inbox.bytes.len(), 2 * FIRST_BYTES);
    }
}
