//! Encoded records that go into one batch, so that all or none of them are stored.

use thalweg_protocol::batch::BatchBuilder;

use crate::bounds::RECORD_OVERHEAD_BYTES;

/// See the module.
#[derive(Default)]
pub(crate) struct RecordSet {
    bytes: Vec<u8>,
    /// Where the key and the value of each record end. A tombstone has no value.
    ends: Vec<(usize, Option<usize>)>,
}

impl RecordSet {
    /// Adds a record. Each closure appends its bytes to the buffer that it is given.
    pub(crate) fn push(&mut self, key: impl FnOnce(&mut Vec<u8>), value: impl FnOnce(&mut Vec<u8>)) {
        key(&mut self.bytes);
        let key_end = self.bytes.len();
        value(&mut self.bytes);
        self.ends.push((key_end, Some(self.bytes.len())));
    }

    pub(crate) fn push_tombstone(&mut self, key: impl FnOnce(&mut Vec<u8>)) {
        key(&mut self.bytes);
        self.ends.push((self.bytes.len(), None));
    }

    /// Removes the last record.
    pub(crate) fn pop(&mut self) {
        self.ends.pop();
        let end = self.ends.last().map_or(0, |(key_end, value_end)| value_end.unwrap_or(*key_end));
        self.bytes.truncate(end);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The number of records.
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// An upper bound of the bytes that the records take in a batch.
    pub(crate) fn batch_bytes(&self) -> usize {
        self.bytes.len() + self.ends.len() * RECORD_OVERHEAD_BYTES
    }

    pub(super) fn append_to(&self, batch: &mut BatchBuilder, now_ms: i64) {
        let mut start = 0;
        for (key_end, value_end) in &self.ends {
            let value = value_end.map(|end| &self.bytes[*key_end..end]);
            batch.push(now_ms, Some(&self.bytes[start..*key_end]), value, &[]);
            start = value_end.unwrap_or(*key_end);
        }
    }
}
