//! One batch as it is stored in logs and journals, in any record format.
//!
//! Invariant: the batch is complete, and its offsets are valid for a log. The records and the fields that
//! only format 2 has are available through the [`view`](StoredBatch::view).

mod header;

use thalweg_protocol::batch::{BATCH_LENGTH_AT, BatchView, LOG_OVERHEAD_BYTES, MAGIC};

pub use header::BatchHeader;

/// A complete stored batch and its decoded header.
#[derive(Clone, Copy, Debug)]
pub struct StoredBatch<'a> {
    pub header: BatchHeader,
    pub bytes: &'a [u8],
}

impl<'a> StoredBatch<'a> {
    /// The first batch of `bytes`. None if it is incomplete.
    ///
    /// # Errors
    /// A description of why the bytes are not a batch.
    pub fn first(bytes: &'a [u8]) -> Result<Option<StoredBatch<'a>>, String> {
        let length = bytes.get(BATCH_LENGTH_AT..).and_then(|rest| rest.first_chunk());
        let Some(length) = length.map(|length| i32::from_be_bytes(*length)) else { return Ok(None) };
        if usize::try_from(length).is_ok_and(|length| bytes.len() - LOG_OVERHEAD_BYTES < length) {
            return Ok(None);
        }
        let header = BatchHeader::decode(bytes)?;
        Ok(Some(StoredBatch { header, bytes: &bytes[..header.total_bytes] }))
    }

    /// Iterates over the batches of `bytes`, up to the first that is incomplete or invalid.
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = StoredBatch<'a>> {
        std::iter::from_fn(move || {
            let batch = StoredBatch::first(bytes).ok()??;
            bytes = &bytes[batch.bytes.len()..];
            Some(batch)
        })
    }

    /// The batch as a view of format 2. None for an older format, which has no producer fields.
    pub fn view(&self) -> Option<BatchView<'a>> {
        BatchView::parse(self.bytes).ok().filter(|_| self.header.format == MAGIC)
    }

    /// Whether the batch's checksum is correct.
    pub fn has_valid_crc(&self) -> bool {
        self.header.has_valid_crc(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use thalweg_protocol::batch::{BatchBuilder, Codec, NO_TIMESTAMP, TimestampType};
    use thalweg_protocol::message_set::{Message, push_message};

    use super::*;

    fn of_each_format() -> Vec<u8> {
        let mut stored = Vec::new();
        for format in [0, 1] {
            let message = Message {
                offset: i64::from(format),
                format,
                codec: Some(Codec::None),
                timestamp_type: TimestampType::CreateTime,
                timestamp: if format == 0 { NO_TIMESTAMP } else { 55 },
                key: None,
                value: None,
            };
            push_message(&mut stored, &message);
        }
        stored.extend(BatchBuilder::new().base_offset(2).producer(9, 0, 0).record(66, None, None).build());
        stored
    }

    #[test]
    fn batches_of_all_formats_are_iterated_in_order() {
        let stored = of_each_format();
        let found: Vec<_> = StoredBatch::all(&stored).collect();
        assert_eq!(found.iter().map(|batch| batch.header.format).collect::<Vec<_>>(), [0, 1, 2]);
        assert!(found.iter().all(StoredBatch::has_valid_crc));
        assert_eq!(found.iter().map(|batch| batch.bytes).collect::<Vec<_>>().concat(), stored);
        assert_eq!(found.iter().filter_map(StoredBatch::view).map(|view| view.producer_id()).next(), Some(9));
    }

    #[test]
    fn an_incomplete_batch_is_no_error_but_an_invalid_one_is() {
        let stored = of_each_format();
        for format in [0, 1, 2] {
            let from: usize = StoredBatch::all(&stored).take(format).map(|batch| batch.bytes.len()).sum();
            let whole = StoredBatch::first(&stored[from..]).unwrap().unwrap().bytes;
            for cut in 0..whole.len() {
                assert!(StoredBatch::first(&whole[..cut]).unwrap().is_none(), "format {format}, {cut} bytes");
            }
            let mut negative = whole.to_vec();
            negative[0] = 0x80;
            StoredBatch::first(&negative).unwrap_err();
        }
        StoredBatch::first(&[0xFF; 80]).unwrap_err();
    }
}
