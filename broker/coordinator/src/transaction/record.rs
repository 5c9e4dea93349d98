//! Converts a [`Transaction`] to and from its record in `__transaction_state`. The codec is
//! [`thalweg_protocol::coordinator::transaction`].

use std::collections::BTreeSet;

use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::coordinator::RecordError;
use thalweg_protocol::coordinator::transaction::{Extension, Status, TransactionValue};

use super::state::{Phase, Transaction};
use crate::producer::Producer;

fn status(phase: Phase) -> Status {
    match phase {
        Phase::Empty => Status::Empty,
        Phase::Ongoing => Status::Ongoing,
        Phase::PrepareCommit => Status::PrepareCommit,
        Phase::PrepareAbort => Status::PrepareAbort,
        Phase::CompleteCommit => Status::CompleteCommit,
        Phase::CompleteAbort => Status::CompleteAbort,
    }
}

/// Appends the value of a transactional id's record to `out`. `is_flexible` selects version 1, which Kafka 3.2.0 cannot read.
pub fn encode_value(out: &mut Vec<u8>, transaction: &Transaction, is_flexible: bool) {
    let value = TransactionValue {
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        timeout_ms: transaction.timeout_ms,
        status: status(transaction.phase),
        partitions: transaction.partitions.iter().map(|(topic, index)| (&**topic, *index)).collect(),
        updated_ms: transaction.updated_ms,
        started_ms: transaction.started_ms,
    };
    let extension = Extension {
        previous_id: transaction.previous_id,
        next_id: transaction.next_id,
        last_epoch: transaction.last_epoch,
        bumps_epoch: transaction.bumps_epoch,
    };
    if is_flexible { value.encode_flexible(extension, out) } else { value.encode(extension, out) }
}

/// Decodes the value of a transactional id's record.
///
/// # Errors
/// An unknown version, a malformed value, or a status that Kafka only uses in memory.
pub fn decode_value(bytes: &[u8]) -> Result<Transaction, RecordError> {
    let (value, extension) = TransactionValue::decode_extended(bytes)?;
    let phase = Phase::ALL.into_iter().find(|phase| status(*phase) == value.status);
    let phase = phase.ok_or(RecordError::Status(value.status as i8))?;
    let mut partitions = BTreeSet::new();
    for of_topic in value.partitions.chunk_by(|one, next| one.0 == next.0) {
        let topic = StrBytes::from_string(of_topic[0].0.to_owned());
        partitions.extend(of_topic.iter().map(|(_, index)| (topic.clone(), *index)));
    }
    Ok(Transaction {
        producer: Producer { id: value.producer_id, epoch: value.producer_epoch },
        previous_id: extension.previous_id,
        next_id: extension.next_id,
        last_epoch: extension.last_epoch,
        timeout_ms: value.timeout_ms,
        phase,
        partitions,
        started_ms: value.started_ms,
        updated_ms: value.updated_ms,
        bumps_epoch: extension.bumps_epoch,
    })
}

#[cfg(test)]
pub(super) fn encoded(transaction: &Transaction) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_value(&mut bytes, transaction, false);
    bytes
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use thalweg_protocol::coordinator::transaction::{EXTENSION_BYTES, decode_key, encode_key};

    use super::super::state::{End, TransactionError};
    use super::*;

    fn transaction() -> Transaction {
        let topic = StrBytes::from_static_str;
        Transaction {
            producer: Producer { id: 9, epoch: 2 },
            timeout_ms: 60_000,
            phase: Phase::Ongoing,
            partitions: [(topic("a"), 1), (topic("b"), 0), (topic("b"), 7)].into(),
            started_ms: 10,
            previous_id: 4,
            next_id: 5,
            last_epoch: 1,
            bumps_epoch: true,
            ..Transaction::new(9, 20)
        }
    }

    #[test]
    fn a_record_round_trips() {
        let mut key = Vec::new();
        encode_key(&mut key, "orders");
        assert_eq!(decode_key(&key).unwrap(), "orders");
        for phase in Phase::ALL {
            let mut stored = Transaction { phase, ..transaction() };
            if phase == Phase::Empty {
                stored.partitions.clear();
            }
            assert_eq!(decode_value(&encoded(&stored)).unwrap(), stored);
            let mut flexible = Vec::new();
            encode_value(&mut flexible, &stored, true);
            assert_eq!((&flexible[..2], decode_value(&flexible).unwrap()), (&[0, 1][..], stored));
        }
    }

    /// The value begins with exactly the bytes that Kafka 3.2.0 writes.
    #[test]
    fn the_encoding_is_kafkas_followed_by_an_extension() {
        let stored =
            Transaction { partitions: [(StrBytes::from_static_str("t"), 5)].into(), ..transaction() };
        let mut expected = vec![0, 0];
        expected.put_i64(9);
        expected.put_i16(2);
        expected.put_i32(60_000);
        expected.put_slice(&[1, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 5]);
        expected.put_i64(20);
        expected.put_i64(10);
        let bytes = encoded(&stored);
        let (kafkas, more) = bytes.split_at(bytes.len() - EXTENSION_BYTES);
        assert_eq!(kafkas, expected);
        assert_eq!(more.len(), EXTENSION_BYTES);
        let plain = decode_value(kafkas).unwrap();
        let without =
            Transaction { previous_id: -1, next_id: -1, last_epoch: -1, bumps_epoch: false, ..stored };
        assert_eq!(plain, without);
    }

    /// A completed commit of transaction version 2 as Kafka 4 stores it, without the epoch that the producer had.
    fn completed_by_kafka(producer: Producer, previous_id: i64) -> Transaction {
        let mut value = vec![0, 1];
        value.put_i64(producer.id);
        value.put_i16(producer.epoch);
        value.put_i32(60_000);
        value.put_slice(&[4, 1]);
        value.put_slice(&[0; 16]);
        value.put_slice(&[2, 0, 8]);
        value.put_i64(previous_id);
        value.put_slice(&[2, 2, 0, 2]);
        decode_value(&value).unwrap()
    }

    #[test]
    fn a_commit_that_kafka_has_stored_can_be_retried_here() {
        let retry = |stored: &Transaction, id, epoch| stored.end(Producer { id, epoch }, true, true, None, 0);
        let stored = completed_by_kafka(Producer { id: 9, epoch: 3 }, -1);
        assert_eq!(retry(&stored, 9, 2), Ok(End::Done));
        assert_eq!(retry(&stored, 9, 1), Err(TransactionError::Fenced));
        let renewed = completed_by_kafka(Producer { id: 10, epoch: 0 }, 9);
        assert_eq!(retry(&renewed, 9, i16::MAX - 1), Ok(End::Done));
    }

    #[test]
    fn records_of_kafka_4_are_read() {
        let mut value = vec![0, 1];
        value.put_i64(9);
        value.put_i16(2);
        value.put_i32(60_000);
        value.put_slice(&[2, 2, 2, b't', 2, 0, 0, 0, 5, 0]);
        value.put_i64(20);
        value.put_i64(10);
        value.put_slice(&[3, 0, 8]);
        value.put_i64(4);
        value.put_slice(&[1, 8]);
        value.put_i64(5);
        value.put_slice(&[2, 2, 0, 2]);
        let read = decode_value(&value).unwrap();
        assert_eq!((read.previous_id, read.next_id, read.bumps_epoch), (4, 5, true));
        assert_eq!(read.phase, Phase::PrepareCommit);
        for end in 0..value.len() {
            assert!(decode_value(&value[..end]).is_err(), "{end} bytes");
        }
    }
}
