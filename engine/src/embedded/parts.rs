//! Encodes the appends of a [`Batch`](super::Batch). Neighbouring appends of one small record to the same log share a Kafka batch,
//! which saves a header, a journal entry and the shard's work for each.

use std::borrow::Borrow;

use bytes::Bytes;
use thalweg_engine_core::id::PartitionId;

use super::bounds::EMBEDDED_SHARED_BATCH_BYTES_MAX;
use super::record::Encoder;
use super::staging::Staging;
use super::{Error, Record};

/// One Kafka batch, with one or more appends.
pub(super) struct Part {
    pub id: PartitionId,
    /// Empty for an append without records.
    pub batch: Bytes,
    pub expected: Option<u64>,
}

#[derive(Default)]
pub(super) struct Parts {
    parts: Vec<Part>,
    /// The records of the last part, until it is sealed.
    open: Option<Encoder>,
    sealed_bytes: usize,
    staging: Staging,
    places: Places,
}

/// For each append, the index of its part and the number of records before it there.
#[derive(Default)]
pub(super) struct Places(Vec<(usize, u64)>);

impl Parts {
    pub fn appends(&self) -> usize {
        self.places.0.len()
    }

    pub fn bytes(&self) -> usize {
        self.sealed_bytes + self.open.as_ref().map_or(0, Encoder::bytes)
    }

    pub fn has_log(&self, id: PartitionId) -> bool {
        self.parts.iter().any(|part| part.id == id)
    }

    /// Adds an append of at most `bytes_max`. After an error, the parts must not be used.
    pub fn add(
        &mut self,
        id: PartitionId,
        expected: Option<u64>,
        records: impl IntoIterator<Item = impl Borrow<Record>>,
        bytes_max: usize,
    ) -> Result<(), Error> {
        let mut records = records.into_iter().peekable();
        let is_single = records.size_hint().1 == Some(1);
        let first_bytes = records.peek().map(|first| first.borrow().payload_bytes());
        if !(is_single && expected.is_none() && first_bytes.is_some_and(|bytes| self.has_room(id, bytes))) {
            self.seal();
            self.parts.push(Part { id, batch: Bytes::new(), expected });
        }
        self.places.0.push((self.parts.len() - 1, self.open.as_ref().map_or(0, Encoder::records)));
        match first_bytes {
            Some(_) => self.open.get_or_insert_with(Encoder::new).push(records, bytes_max),
            None => Ok(()),
        }
    }

    pub fn finish(mut self) -> (Vec<Part>, Places) {
        self.seal();
        (self.parts, self.places)
    }

    fn has_room(&self, id: PartitionId, bytes: usize) -> bool {
        self.parts.last().is_some_and(|last| last.id == id)
            && self.open.as_ref().is_some_and(|open| open.bytes() + bytes <= EMBEDDED_SHARED_BATCH_BYTES_MAX)
    }

    fn seal(&mut self) {
        if let (Some(open), Some(last)) = (self.open.take(), self.parts.last_mut()) {
            last.batch = open.finish(|batch| self.staging.stage(batch));
            self.sealed_bytes += last.batch.len();
        }
    }
}

impl Places {
    /// Translates the outcome for the parts to that for the appends.
    pub fn of_appends(&self, outcome: Result<Vec<u64>, Error>) -> Result<Vec<u64>, Error> {
        match outcome {
            Ok(bases) => Ok(self.0.iter().map(|(part, before)| bases[*part] + before).collect()),
            // Only the first append of a part has an expected offset.
            Err(Error::Conflict { append: part, end }) => {
                Err(Error::Conflict { append: self.0.partition_point(|place| place.0 < part), end })
            }
            Err(error) => Err(error),
        }
    }
}
