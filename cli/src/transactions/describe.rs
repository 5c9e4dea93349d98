//! The read-only commands: `list`, `describe` and `describe-producers`.

use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use super::{broker, check, failed, table, topic_partition};
use crate::admin::{TopicPartition, transactions};
use crate::client::Client;
use crate::failure::Failure;
use crate::java;
use crate::options::Parsed;

const NONE: &str = "None";

pub fn list(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let filter = transactions::Filter {
        duration_ms: options.number("duration-filter")?.filter(|ms| *ms >= 0),
        id_pattern: options.value("transactional-id-pattern")?.filter(|pattern| !pattern.is_empty()),
        producers: &[],
    };
    let mut brokers: Vec<i32> = client.nodes()?.iter().map(|node| node.id).collect();
    java::hash_order(&mut brokers, 16, |id| *id as u32);
    let mut rows = Vec::new();
    for broker in brokers {
        let listings = transactions::list(client, broker, filter)
            .map_err(|error| failed("Failed to list transactions", error))?;
        rows.extend(
            listings.into_iter().map(|one| [one.id, broker.to_string(), one.producer.to_string(), one.state]),
        );
    }
    table::print(out, ["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], &rows)?;
    Ok(())
}

pub fn transaction(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let id = options.value("transactional-id")?.unwrap_or_default();
    let mut found = transactions::describe(client, id).map_err(|error| {
        failed(format!("Failed to describe transaction state of transactional-id `{id}`"), error)
    })?;
    java::hash_order(&mut found.partitions, 16, hash);
    let or_none = |number: Option<i64>| number.map_or_else(|| NONE.to_owned(), |number| number.to_string());
    let row = [
        found.coordinator.to_string(),
        id.to_owned(),
        found.producer.to_string(),
        found.producer_epoch.to_string(),
        found.state,
        found.timeout_ms.to_string(),
        or_none(found.start_ms),
        or_none(found.start_ms.map(|start| now_ms() - start)),
        found.partitions.iter().map(TopicPartition::to_string).collect::<Vec<_>>().join(","),
    ];
    let header = [
        "CoordinatorId",
        "TransactionalId",
        "ProducerId",
        "ProducerEpoch",
        "TransactionState",
        "TransactionTimeoutMs",
        "CurrentTransactionStartTimeMs",
        "TransactionDurationMs",
        "TopicPartitions",
    ];
    table::print(out, header, &[row])?;
    Ok(())
}

pub fn producers(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let broker = broker(client, options)?;
    let Some(topic_partition) = topic_partition(options)? else { return Ok(()) };
    let found = check(client, &topic_partition)
        .and_then(|()| transactions::producers(client, std::slice::from_ref(&topic_partition), broker))
        .map_err(|error| {
            let whom = broker.map_or_else(|| "leader".to_owned(), |id| format!("broker {id}"));
            failed(format!("Failed to describe producers for partition {topic_partition} on {whom}"), error)
        })?;
    let rows: Vec<_> = found
        .values()
        .flatten()
        .map(|one| {
            [
                one.id.to_string(),
                one.epoch.to_string(),
                one.coordinator_epoch.to_string(),
                one.last_sequence.to_string(),
                one.last_timestamp.to_string(),
                one.transaction_start.map_or_else(|| NONE.to_owned(), |offset| offset.to_string()),
            ]
        })
        .collect();
    let header = [
        "ProducerId",
        "ProducerEpoch",
        "LatestCoordinatorEpoch",
        "LastSequence",
        "LastTimestamp",
        "CurrentTransactionStartOffset",
    ];
    table::print(out, header, &rows)?;
    Ok(())
}

/// Milliseconds since the epoch.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// `TopicPartition.hashCode`
pub fn hash(topic_partition: &TopicPartition) -> u32 {
    let partition = 31u32.wrapping_add(topic_partition.partition as u32);
    partition.wrapping_mul(31).wrapping_add(java::string_hash(&topic_partition.topic))
}
