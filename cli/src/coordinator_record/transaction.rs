//! `__transaction_state`: what a transaction coordinator knows of each transactional id.

use thalweg_protocol::coordinator::transaction::{self, TransactionValue};

use super::scala::{sort_by_hash, topic_partition_hash};
use super::{CoordinatorRecordError, topic_partition};

fn decode_key(bytes: &[u8]) -> Result<&str, CoordinatorRecordError> {
    transaction::decode_key(bytes).map_err(|error| {
        CoordinatorRecordError::new(error, "Unknown version from the transaction log message")
    })
}

/// With the partitions in the order in which Kafka prints them.
fn decode_value(bytes: &[u8]) -> Result<TransactionValue<'_>, CoordinatorRecordError> {
    let mut value = TransactionValue::decode(bytes).map_err(|error| {
        CoordinatorRecordError::new(error, "Unknown version from the transaction log message value")
    })?;
    sort_by_hash(&mut value.partitions, |(topic, partition)| topic_partition_hash(topic, *partition));
    Ok(value)
}

fn partitions(transaction: &TransactionValue<'_>, separator: &str) -> String {
    let texts: Vec<String> =
        transaction.partitions.iter().map(|(topic, partition)| topic_partition(topic, *partition)).collect();
    texts.join(separator)
}

/// The line of `TransactionLogMessageFormatter`.
///
/// # Errors
/// When the record is none that is known.
pub fn format(key: &[u8], value: Option<&[u8]>) -> Result<String, CoordinatorRecordError> {
    let id = decode_key(key)?;
    let text = match value.map(decode_value).transpose()? {
        None => "NULL".to_owned(),
        Some(transaction) => format!(
            "TransactionMetadata(transactionalId={id}, producerId={}, producerEpoch={}, txnTimeoutMs={}, state={}, \
             pendingState=None, topicPartitions=HashSet({}), txnStartTimestamp={}, txnLastUpdateTimestamp={})",
            transaction.producer_id,
            transaction.producer_epoch,
            transaction.timeout_ms,
            transaction.status.name(),
            partitions(&transaction, ", "),
            transaction.started_ms,
            transaction.updated_ms
        ),
    };
    Ok(format!("{id}::{text}\n"))
}

/// Key and value as `kafka-dump-log.sh --transaction-log-decoder` shows them.
///
/// # Errors
/// When the record is none that is known.
pub fn dump(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(String, String), CoordinatorRecordError> {
    let key = key.ok_or(CoordinatorRecordError::Missing("the record has no key"))?;
    let id = decode_key(key)?;
    let text = match value.map(decode_value).transpose()? {
        None => "<DELETE>".to_owned(),
        Some(transaction) => format!(
            "producerId:{},producerEpoch:{},state={},partitions=[{}],txnLastUpdateTimestamp={},txnTimeoutMs={}",
            transaction.producer_id,
            transaction.producer_epoch,
            transaction.status.name(),
            partitions(&transaction, ","),
            transaction.updated_ms,
            transaction.timeout_ms
        ),
    };
    Ok((format!("transaction_metadata::transactionalId={id}"), text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_reads_as_in_kafka() {
        let key = [0, 0, 0, 1, b'x'];
        let mut value = vec![0, 0];
        value.extend(9i64.to_be_bytes());
        value.extend(2i16.to_be_bytes());
        value.extend(60_000i32.to_be_bytes());
        value.push(1);
        value.extend(1i32.to_be_bytes());
        value.extend([0, 1, b't']);
        value.extend(1i32.to_be_bytes());
        value.extend(5i32.to_be_bytes());
        value.extend(20i64.to_be_bytes());
        value.extend(10i64.to_be_bytes());
        assert_eq!(
            format(&key, Some(&value)).unwrap(),
            "x::TransactionMetadata(transactionalId=x, producerId=9, producerEpoch=2, txnTimeoutMs=60000, \
             state=Ongoing, pendingState=None, topicPartitions=HashSet(t-5), txnStartTimestamp=10, \
             txnLastUpdateTimestamp=20)\n"
        );
        assert_eq!(
            dump(Some(&key), Some(&value)).unwrap().1,
            "producerId:9,producerEpoch:2,state=Ongoing,partitions=[t-5],txnLastUpdateTimestamp=20,txnTimeoutMs=60000"
        );
        assert_eq!(format(&key, None).unwrap(), "x::NULL\n");
    }
}
