//! Records of `__transaction_state`.
//!
//! ```text
//! key    version int16 0 | transactional id string
//! value  version int16 0 | producer id int64 | epoch int16 | timeout int32 | status int8 | topics nullable
//!          | last update int64 | start int64          a tombstone: the id has expired
//!   topic  name string | partitions int32 array
//!        version 1 (Kafka 3.5 and later): the same in flexible encoding, tags: 0 previous id int64, 1 next id int64,
//!          2 transaction version int16
//! ```
//! Kafka 3.2.0 reads only version 0. It ignores bytes after the last field, so Thalweg appends the [`Extension`] there: previous id
//! int64 | next id int64 | last epoch int16 | transaction version int8. In version 1 the last epoch has a tag of Thalweg's own.
//! Source: `TransactionLogKey.json` and `TransactionLogValue.json` in Kafka's `core/src/main/resources/common/message`.

use bytes::BufMut;

use super::{RecordError, put_length, put_string};
use crate::varint;
use crate::wire::{Reader, WireError};

const KEY: i16 = 0;
const VALUE: i16 = 0;
const FLEXIBLE_VALUE: i16 = 1;

const PREVIOUS_ID_TAG: u32 = 0;
const NEXT_ID_TAG: u32 = 1;
const TRANSACTION_VERSION_TAG: u32 = 2;
/// Thalweg's own tag, far above those that Kafka uses. Kafka skips unknown tags.
const LAST_EPOCH_TAG: u32 = 10_000;

/// The size of the [`Extension`] after a value of version 0.
pub const EXTENSION_BYTES: usize = 19;

/// The state of a transaction. The discriminant is the stored code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
    Dead = 6,
    PrepareEpochFence = 7,
}

/// The fields that every version of the value has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionValue<'a> {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub timeout_ms: i32,
    pub status: Status,
    /// Topic and partition index, in stored order.
    pub partitions: Vec<(&'a str, i32)>,
    /// The time of the last update, in milliseconds since the epoch.
    pub updated_ms: i64,
    /// The transaction's start time, in milliseconds since the epoch; -1 before the first transaction.
    pub started_ms: i64,
}

/// The fields that Kafka 3.2.0 does not store (KIP-360, KIP-890). A number that is absent is -1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extension {
    pub previous_id: i64,
    pub next_id: i64,
    pub last_epoch: i16,
    /// The transaction version is 2 or higher: every commit or abort bumps the epoch.
    pub bumps_epoch: bool,
}

/// Appends the key of a transactional id to `out`.
pub fn encode_key(out: &mut Vec<u8>, transactional_id: &str) {
    out.put_i16(KEY);
    put_string(out, transactional_id);
}

/// The transactional id in a key.
///
/// # Errors
/// An unknown version, or a malformed key.
pub fn decode_key(bytes: &[u8]) -> Result<&str, RecordError> {
    let mut fields = Reader::new(bytes, false);
    match fields.i16()? {
        KEY => Ok(fields.string()?),
        version => Err(RecordError::KeyVersion(version)),
    }
}

impl Status {
    /// The states and their names, indexed by stored code.
    const NAMED: [(Status, &str); 8] = [
        (Status::Empty, "Empty"),
        (Status::Ongoing, "Ongoing"),
        (Status::PrepareCommit, "PrepareCommit"),
        (Status::PrepareAbort, "PrepareAbort"),
        (Status::CompleteCommit, "CompleteCommit"),
        (Status::CompleteAbort, "CompleteAbort"),
        (Status::Dead, "Dead"),
        (Status::PrepareEpochFence, "PrepareEpochFence"),
    ];

    /// Kafka's name for the state.
    pub fn name(self) -> &'static str {
        Status::NAMED[self as usize].1
    }

    fn decode(code: i8) -> Result<Status, RecordError> {
        let named = usize::try_from(code).ok().and_then(|index| Status::NAMED.get(index));
        named.map(|(status, _)| *status).ok_or(RecordError::Status(code))
    }
}

impl<'a> TransactionValue<'a> {
    /// Decodes the common fields and ignores what follows them.
    ///
    /// # Errors
    /// An unknown version or status, or a malformed value.
    pub fn decode(bytes: &'a [u8]) -> Result<TransactionValue<'a>, RecordError> {
        Ok(TransactionValue::read(&mut Reader::new(bytes, false))?.0)
    }

    /// Decodes the whole value.
    ///
    /// # Errors
    /// An unknown version or status, or a malformed value.
    pub fn decode_extended(bytes: &'a [u8]) -> Result<(TransactionValue<'a>, Extension), RecordError> {
        let mut fields = Reader::new(bytes, false);
        let (value, version) = TransactionValue::read(&mut fields)?;
        let extension = Extension::read(&mut fields, version, &value)?;
        Ok((value, extension))
    }

    /// The value and its version.
    fn read(fields: &mut Reader<'a>) -> Result<(TransactionValue<'a>, i16), RecordError> {
        let version = fields.i16()?;
        if !(VALUE..=FLEXIBLE_VALUE).contains(&version) {
            return Err(RecordError::ValueVersion(version));
        }
        fields.set_flexible(version >= FLEXIBLE_VALUE);
        let (producer_id, producer_epoch, timeout_ms) = (fields.i64()?, fields.i16()?, fields.i32()?);
        let status = Status::decode(fields.i8()?)?;
        let mut partitions = Vec::new();
        for _ in 0..fields.nullable_count()?.unwrap_or(0) {
            let topic = fields.string()?;
            for _ in 0..fields.count()? {
                partitions.push((topic, fields.i32()?));
            }
            fields.skip_tags()?;
        }
        let (updated_ms, started_ms) = (fields.i64()?, fields.i64()?);
        let value = TransactionValue {
            producer_id,
            producer_epoch,
            timeout_ms,
            status,
            partitions,
            updated_ms,
            started_ms,
        };
        Ok((value, version))
    }

    /// Appends the value and its extension to `out`. Like Kafka, it writes no partitions for [`Status::Empty`].
    pub fn encode(&self, extension: Extension, out: &mut Vec<u8>) {
        self.put_head(VALUE, out);
        if self.status == Status::Empty {
            out.put_i32(-1);
        } else {
            self.put_partitions(out);
        }
        out.put_i64(self.updated_ms);
        out.put_i64(self.started_ms);
        out.put_i64(extension.previous_id);
        out.put_i64(extension.next_id);
        out.put_i16(extension.last_epoch);
        out.put_i8(if extension.bumps_epoch { 2 } else { 0 });
    }

    /// Like [`encode`](Self::encode) in version 1, from which Kafka reads the extension too.
    pub fn encode_flexible(&self, extension: Extension, out: &mut Vec<u8>) {
        self.put_head(FLEXIBLE_VALUE, out);
        if self.status == Status::Empty {
            put_varint(out, 0);
        } else {
            self.put_compact_partitions(out);
        }
        out.put_i64(self.updated_ms);
        out.put_i64(self.started_ms);
        extension.put_tags(out);
    }

    /// The fields before the partitions, which all versions encode alike.
    fn put_head(&self, version: i16, out: &mut Vec<u8>) {
        out.put_i16(version);
        out.put_i64(self.producer_id);
        out.put_i16(self.producer_epoch);
        out.put_i32(self.timeout_ms);
        out.put_i8(self.status as i8);
    }

    fn put_compact_partitions(&self, out: &mut Vec<u8>) {
        let topics = || self.partitions.chunk_by(|one, next| one.0 == next.0);
        put_varint(out, topics().count() + 1);
        for partitions in topics() {
            put_varint(out, partitions[0].0.len() + 1);
            out.put_slice(partitions[0].0.as_bytes());
            put_varint(out, partitions.len() + 1);
            partitions.iter().for_each(|(_, index)| out.put_i32(*index));
            put_varint(out, 0);
        }
    }

    /// The epoch that the producer had before the EndTxn that raised it. Kafka does not store it, but recognizes a retry by it.
    fn epoch_before_end(&self, previous_id: i64) -> i16 {
        match (self.status, self.producer_epoch) {
            (Status::Empty | Status::Ongoing, _) => -1,
            // The epochs of the previous id were exhausted.
            (_, 0) if previous_id >= 0 => i16::MAX - 1,
            (_, epoch) => epoch.max(0) - 1,
        }
    }

    fn put_partitions(&self, out: &mut Vec<u8>) {
        let topics = || self.partitions.chunk_by(|one, next| one.0 == next.0);
        put_length(out, topics().count());
        for partitions in topics() {
            put_string(out, partitions[0].0);
            put_length(out, partitions.len());
            partitions.iter().for_each(|(_, index)| out.put_i32(*index));
        }
    }
}

impl Extension {
    fn read(
        fields: &mut Reader<'_>,
        version: i16,
        value: &TransactionValue<'_>,
    ) -> Result<Extension, WireError> {
        if version < FLEXIBLE_VALUE && fields.left() >= EXTENSION_BYTES {
            return Ok(Extension {
                previous_id: fields.i64()?,
                next_id: fields.i64()?,
                last_epoch: fields.i16()?,
                bumps_epoch: fields.i8()? >= 2,
            });
        }
        let mut extension = Extension { previous_id: -1, next_id: -1, last_epoch: -1, bumps_epoch: false };
        let mut last_epoch = None;
        // A tagged field that is too short counts as absent.
        fields.tags(|tag, field| {
            match tag {
                PREVIOUS_ID_TAG => extension.previous_id = field.i64().unwrap_or(-1),
                NEXT_ID_TAG => extension.next_id = field.i64().unwrap_or(-1),
                TRANSACTION_VERSION_TAG => {
                    extension.bumps_epoch = field.i16().is_ok_and(|version| version >= 2)
                }
                LAST_EPOCH_TAG => last_epoch = field.i16().ok(),
                _ => (),
            }
            Ok(())
        })?;
        let implied = || extension.bumps_epoch.then(|| value.epoch_before_end(extension.previous_id));
        extension.last_epoch = last_epoch.or_else(implied).unwrap_or(-1);
        Ok(extension)
    }

    fn put_tags(self, out: &mut Vec<u8>) {
        let version: i16 = if self.bumps_epoch { 2 } else { 0 };
        let tags: [(u32, &[u8]); 4] = [
            (PREVIOUS_ID_TAG, &self.previous_id.to_be_bytes()),
            (NEXT_ID_TAG, &self.next_id.to_be_bytes()),
            (TRANSACTION_VERSION_TAG, &version.to_be_bytes()),
            (LAST_EPOCH_TAG, &self.last_epoch.to_be_bytes()),
        ];
        put_varint(out, tags.len());
        for (tag, field) in tags {
            varint::put_unsigned(out, tag);
            put_varint(out, field.len());
            out.put_slice(field);
        }
    }
}

fn put_varint(out: &mut Vec<u8>, value: usize) {
    varint::put_unsigned_long(out, value as u64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_has_the_code_that_decodes_to_it() {
        for code in 0..8 {
            assert_eq!(Status::decode(code).map(|status| status as i8), Ok(code));
        }
        assert_eq!([-1, 8].map(Status::decode), [Err(RecordError::Status(-1)), Err(RecordError::Status(8))]);
    }
}
