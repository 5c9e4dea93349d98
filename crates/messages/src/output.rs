//! The buffer that a message is encoded into. Large byte fields, such as record batches, are referenced and not copied.

use bytes::{Bytes, BytesMut};
use thalweg_protocol::wire::Writer;

/// From this size on, referencing a byte field as a separate piece is cheaper than copying it.
const SHARED_BYTES_MIN: usize = 2048;

pub struct Output {
    pub(crate) version: i16,
    pub(crate) flexible: bool,
    buffer: BytesMut,
    /// Referenced fields, each with its position in `buffer`.
    shared: Vec<(usize, Bytes)>,
}

impl Output {
    pub(crate) fn new(version: i16, flexible: bool) -> Output {
        Output { version, flexible, buffer: BytesMut::with_capacity(128), shared: Vec::new() }
    }

    pub(crate) fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.buffer, self.flexible)
    }

    pub(crate) fn put_bytes(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            self.buffer.extend_from_slice(bytes);
        } else {
            self.shared.push((self.buffer.len(), bytes.clone()));
        }
    }

    pub(crate) fn append(&mut self, other: &Output) {
        other.for_each_slice(&mut |slice| self.buffer.extend_from_slice(slice));
    }

    pub(crate) fn len(&self) -> usize {
        self.buffer.len() + self.shared.iter().map(|(_, bytes)| bytes.len()).sum::<usize>()
    }

    pub(crate) fn for_each_slice(&self, take: &mut dyn FnMut(&[u8])) {
        let mut start = 0;
        for (position, bytes) in &self.shared {
            take(&self.buffer[start..*position]);
            take(bytes);
            start = *position;
        }
        take(&self.buffer[start..]);
    }

    pub(crate) fn into_pieces(self) -> Vec<Bytes> {
        let buffer = self.buffer.freeze();
        let mut pieces = Vec::with_capacity(2 * self.shared.len() + 2);
        let mut start = 0;
        for (position, bytes) in self.shared {
            pieces.extend([buffer.slice(start..position), bytes]);
            start = position;
        }
        pieces.push(buffer.slice(start..));
        pieces.retain(|piece| !piece.is_empty());
        pieces
    }
}
