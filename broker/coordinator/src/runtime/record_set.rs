//! Encoded records that go into one batch, so that all or none of them are stored.

use thalweg_messages::record::Record;
use thalweg_protocol::batch::{BatchBuilder, Header};
use uuid::Uuid;

use crate::bounds::RECORD_OVERHEAD_BYTES;

/// Encoded records that are stored atomically, in one batch.
#[derive(Default)]
pub(crate) struct RecordSet {
    bytes: Vec<u8>,
    /// Where the key and the value of each record end. A tombstone has no value.
    ends: Vec<(usize, Option<usize>)>,
    /// The records that have a [`TOPIC_ID_HEADER`], by index.
    topic_ids: Vec<(usize, Uuid)>,
}

/// The record header with the topic id of a committed offset. Kafka ignores it, and would not read a newer version of the value.
pub(crate) const TOPIC_ID_HEADER: &[u8] = b"tid";

/// The bytes of that header in a batch.
const TOPIC_ID_BYTES: usize = 2 + TOPIC_ID_HEADER.len() + size_of::<Uuid>();

impl RecordSet {
    /// Adds a record. Each closure appends its bytes to the buffer that it is given.
    pub(crate) fn push(&mut self, key: impl FnOnce(&mut Vec<u8>), value: impl FnOnce(&mut Vec<u8>)) {
        key(&mut self.bytes);
        let key_end = self.bytes.len();
        value(&mut self.bytes);
        self.ends.push((key_end, Some(self.bytes.len())));
    }

    /// Gives the last record a topic id, unless that is nil. The set is not [split](Self::split) then.
    pub(crate) fn set_topic_id(&mut self, id: Uuid) {
        self.topic_ids.extend((!id.is_nil()).then(|| (self.ends.len() - 1, id)));
    }

    pub(crate) fn push_tombstone(&mut self, key: impl FnOnce(&mut Vec<u8>)) {
        key(&mut self.bytes);
        self.ends.push((self.bytes.len(), None));
    }

    pub(crate) fn put(&mut self, key: &impl Record, value: &impl Record) {
        self.push(|out| key.write(out), |out| value.write(out));
    }

    /// Adds a tombstone.
    pub(crate) fn delete(&mut self, key: &impl Record) {
        self.push_tombstone(|out| key.write(out));
    }

    /// Adds a record that is already encoded.
    pub(crate) fn push_encoded(&mut self, key: &[u8], value: Option<&[u8]>) {
        match value {
            Some(value) => self.push(|out| out.extend(key), |out| out.extend(value)),
            None => self.push_tombstone(|out| out.extend(key)),
        }
    }

    /// Splits the records into sets of at most `bytes_max`, except where one record is larger.
    pub(crate) fn split(&self, bytes_max: usize) -> Vec<RecordSet> {
        let (mut full, mut part) = (Vec::new(), RecordSet::default());
        for (key, value) in self.iter() {
            let bytes = key.len() + value.map_or(0, <[u8]>::len) + RECORD_OVERHEAD_BYTES;
            if !part.is_empty() && part.batch_bytes() + bytes > bytes_max {
                full.push(std::mem::take(&mut part));
            }
            part.push_encoded(key, value);
        }
        full.push(part);
        full
    }

    /// The key and the value of each record.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let mut start = 0;
        self.ends.iter().map(move |(key_end, value_end)| {
            let key = &self.bytes[start..*key_end];
            start = value_end.unwrap_or(*key_end);
            (key, value_end.map(|end| &self.bytes[*key_end..end]))
        })
    }

    /// Removes the last record.
    pub(crate) fn pop(&mut self) {
        self.ends.pop();
        self.topic_ids.pop_if(|(index, _)| *index == self.ends.len());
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
        self.bytes.len() + self.ends.len() * RECORD_OVERHEAD_BYTES + self.topic_ids.len() * TOPIC_ID_BYTES
    }

    pub(super) fn append_to(&self, batch: &mut BatchBuilder, now_ms: i64) {
        let mut topic_ids = self.topic_ids.iter().peekable();
        for (index, (key, value)) in self.iter().enumerate() {
            let id = topic_ids.next_if(|(of, _)| *of == index);
            let header = id.map(|(_, id)| Header { key: TOPIC_ID_HEADER, value: Some(id.as_bytes()) });
            batch.push(now_ms, Some(key), value, header.as_slice());
        }
    }
}
