//! Formats the records of `__transaction_state`, which hold the coordinator's state of each transactional id.

use serde_json::Value;
use thalweg_protocol::coordinator::transaction::{self, TransactionValue};
use thalweg_protocol::wire::{Reader, WireError};

use super::scala::{sort_by_hash, topic_partition_hash};
use super::{CoordinatorRecordError, topic_partition};
use crate::java;

fn decode_key(bytes: &[u8]) -> Result<&str, CoordinatorRecordError> {
    transaction::decode_key(bytes).map_err(|error| {
        CoordinatorRecordError::new(error, "Unknown version from the transaction log message")
    })
}

/// Decodes a value, and sorts the partitions in the order in which Kafka prints them.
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
/// If the record is malformed, or its type or version is unknown.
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

/// The output of Kafka 4's `TransactionLogMessageFormatter`, without a line break.
///
/// # Errors
/// If the record is malformed, or its type or version is unknown.
pub fn format_json(key: &[u8], value: Option<&[u8]>) -> Result<String, CoordinatorRecordError> {
    let id = Value::from(decode_key(key)?);
    let value = match value {
        Some(bytes) => value_json(bytes, &decode_value(bytes)?)?,
        None => "null".to_owned(),
    };
    Ok(format!(r#"{{"key":{{"type":0,"data":{{"transactionalId":{id}}}}},"value":{value}}}"#))
}

/// Reads `bytes` again for what `value` does not keep: the stored order of partitions, and the tagged fields.
fn value_json(bytes: &[u8], value: &TransactionValue<'_>) -> Result<String, WireError> {
    let mut fields = Reader::new(bytes, false);
    let version = fields.i16()?;
    fields.set_flexible(version >= 1);
    let _head = (fields.i64()?, fields.i16()?, fields.i32()?, fields.i8()?);
    let partitions = partitions_json(&mut fields)?;
    let _times = (fields.i64()?, fields.i64()?);
    let mut tagged = [const { String::new() }; 4];
    fields.tags(|tag, field| {
        let (name, number) = match tag {
            0 => ("previousProducerId", field.i64()?),
            1 => ("nextProducerId", field.i64()?),
            2 => ("clientTransactionVersion", field.i16()?.into()),
            3 => ("nextProducerEpoch", field.i16()?.into()),
            _ => return Ok(()),
        };
        tagged[tag as usize] = format!(r#","{name}":{number}"#);
        Ok(())
    })?;
    let [previous_id, next_id, client_version, next_epoch] = tagged;
    let TransactionValue { producer_id, producer_epoch, timeout_ms, updated_ms, started_ms, .. } = value;
    let data = [
        format!(
            r#""producerId":{producer_id}{previous_id}{next_id},"producerEpoch":{producer_epoch}{next_epoch}"#
        ),
        format!(r#""transactionTimeoutMs":{timeout_ms},"transactionStatus":"{}""#, value.status.name()),
        format!(r#""transactionPartitions":{partitions},"transactionLastUpdateTimestampMs":{updated_ms}"#),
        format!(r#""transactionStartTimestampMs":{started_ms}{client_version}"#),
    ];
    Ok(format!(r#"{{"version":{version},"data":{{{}}}}}"#, data.join(",")))
}

fn partitions_json(fields: &mut Reader<'_>) -> Result<String, WireError> {
    let Some(count) = fields.nullable_count()? else { return Ok("null".to_owned()) };
    let mut topics = Vec::new();
    for _ in 0..count {
        let topic = Value::from(fields.string()?);
        let ids = (0..fields.count()?).map(|_| fields.i32()).collect::<Result<Vec<_>, _>>()?;
        fields.skip_tags()?;
        topics.push(format!(r#"{{"topic":{topic},"partitionIds":[{}]}}"#, java::join(ids, ",")));
    }
    Ok(format!("[{}]", topics.join(",")))
}

/// Key and value as `kafka-dump-log.sh --transaction-log-decoder` shows them.
///
/// # Errors
/// If the record is malformed, or its type or version is unknown.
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
    fn a_transaction_is_printed_as_in_kafka() {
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

    /// An open transaction in version 1, with the tagged field of its previous producer id.
    fn flexible_value() -> Vec<u8> {
        let head = [&[0, 1][..], &0i64.to_be_bytes(), &[0, 0], &60_000i32.to_be_bytes(), &[1]].concat();
        let (partitions, time) = ([2, 2, b't', 2, 0, 0, 0, 0, 0], 1_798_514_765_971i64.to_be_bytes());
        [&head[..], &partitions, &time, &time, &[1, 0, 8], &0i64.to_be_bytes()].concat()
    }

    #[test]
    fn a_transaction_has_the_json_of_kafka_4() {
        let expected = concat!(
            r#"{"key":{"type":0,"data":{"transactionalId":"x"}},"value":{"version":1,"data":{"producerId":0,"#,
            r#""previousProducerId":0,"producerEpoch":0,"transactionTimeoutMs":60000,"transactionStatus":"Ongoing","#,
            r#""transactionPartitions":[{"topic":"t","partitionIds":[0]}],"#,
            r#""transactionLastUpdateTimestampMs":1798514765971,"transactionStartTimestampMs":1798514765971}}}"#
        );
        assert_eq!(format_json(&[0, 0, 0, 1, b'x'], Some(&flexible_value())).unwrap(), expected);
    }

    proptest::proptest! {
        #[test]
        fn a_damaged_transaction_gives_json_or_an_error(position in 0..flexible_value().len(), byte: u8) {
            let mut value = flexible_value();
            value[position] = byte;
            if let Ok(json) = format_json(&[0; 4], Some(&value)) {
                proptest::prop_assert!(serde_json::from_str::<Value>(&json).is_ok(), "{}", json);
            }
        }
    }
}
