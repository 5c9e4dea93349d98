//! Rebuilds a stored batch with changed header fields or a new body, and recomputes its length and CRC.

use thalweg_protocol::batch::{
    ATTRIBUTE_CODEC_MASK, ATTRIBUTES_AT, BATCH_LENGTH_AT, BatchView, CRC_AT, Codec, HEADER_BYTES,
    LOG_OVERHEAD_BYTES, MAX_TIMESTAMP_AT,
};
use thalweg_protocol::checksum::crc32c;

/// The header of a batch under construction.
#[derive(Debug, PartialEq, Eq)]
pub struct BatchHeaderBytes([u8; HEADER_BYTES]);

impl BatchHeaderBytes {
    /// Copies the header of an existing batch.
    pub fn of(view: &BatchView<'_>) -> BatchHeaderBytes {
        let mut header = [0; HEADER_BYTES];
        header.copy_from_slice(&view.bytes()[..HEADER_BYTES]);
        BatchHeaderBytes(header)
    }

    /// Sets the field that begins at byte `at`.
    pub fn put(&mut self, at: usize, field: &[u8]) {
        self.0[at..at + field.len()].copy_from_slice(field);
    }

    /// Builds the batch and sets its length and CRC. `body` must be compressed with the codec that the header names.
    pub fn seal(mut self, body: &[u8]) -> Vec<u8> {
        let length = i32::try_from(HEADER_BYTES - LOG_OVERHEAD_BYTES + body.len()).unwrap_or(i32::MAX);
        self.put(BATCH_LENGTH_AT, &length.to_be_bytes());
        let mut batch = Vec::with_capacity(HEADER_BYTES + body.len());
        batch.extend_from_slice(&self.0);
        batch.extend_from_slice(body);
        let crc = crc32c(&batch[ATTRIBUTES_AT..]);
        batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
        batch
    }
}

/// Rebuilds a batch with a new maximum timestamp and with `body`, its records compressed with `codec`.
pub fn with_new_body(view: &BatchView<'_>, codec: Codec, max_timestamp: i64, body: &[u8]) -> Vec<u8> {
    let mut header = BatchHeaderBytes::of(view);
    let attributes = view.attributes() & !ATTRIBUTE_CODEC_MASK | codec as i16;
    header.put(ATTRIBUTES_AT, &attributes.to_be_bytes());
    header.put(MAX_TIMESTAMP_AT, &max_timestamp.to_be_bytes());
    header.seal(body)
}
