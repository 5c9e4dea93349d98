//! Rebuilds a stored batch with changed header fields or a new body, and recomputes its length and CRC.

use thalweg_engine_io::reactor::Io;
use thalweg_protocol::batch::{
    ATTRIBUTE_CODEC_MASK, ATTRIBUTES_AT, BATCH_LENGTH_AT, BatchView, CRC_AT, Codec, HEADER_BYTES,
    LOG_OVERHEAD_BYTES, MAX_TIMESTAMP_AT,
};
use thalweg_protocol::checksum::{crc32c, crc32c_append};

use super::sliced::SlicedBuffer;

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
    pub fn seal(self, body: &[u8]) -> Vec<u8> {
        let mut batch = [&self.0, body].concat();
        let crc = crc32c(&batch[ATTRIBUTES_AT..]);
        put_length_and_crc(&mut batch, crc);
        batch
    }

    /// Like [`seal`](Self::seal), for a body that may be as large as its decompressed records.
    pub async fn seal_in_slices(self, io: &Io, body: &[u8]) -> Vec<u8> {
        let mut batch = SlicedBuffer::new(Some(io));
        batch.extend(&[&self.0, body]).await;
        seal_in_place(batch).await
    }
}

/// Sets the length and the CRC of a batch whose other bytes are final.
pub(super) async fn seal_in_place(mut batch: SlicedBuffer<'_>) -> Vec<u8> {
    let crc = batch.checksum(ATTRIBUTES_AT, crc32c_append).await;
    put_length_and_crc(&mut batch, crc);
    batch.into_vec()
}

fn put_length_and_crc(batch: &mut [u8], crc: u32) {
    let length = i32::try_from(batch.len() - LOG_OVERHEAD_BYTES).unwrap_or(i32::MAX);
    batch[BATCH_LENGTH_AT..BATCH_LENGTH_AT + 4].copy_from_slice(&length.to_be_bytes());
    batch[CRC_AT..CRC_AT + 4].copy_from_slice(&crc.to_be_bytes());
}

/// The header of `view` with a new maximum timestamp, for a body that is compressed with `codec`.
pub fn new_header(view: &BatchView<'_>, codec: Codec, max_timestamp: i64) -> BatchHeaderBytes {
    let mut header = BatchHeaderBytes::of(view);
    let attributes = view.attributes() & !ATTRIBUTE_CODEC_MASK | codec as i16;
    header.put(ATTRIBUTES_AT, &attributes.to_be_bytes());
    header.put(MAX_TIMESTAMP_AT, &max_timestamp.to_be_bytes());
    header
}
