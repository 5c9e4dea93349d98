//! `abort`: ends a hanging transaction in one partition. The transaction is identified by its first offset,
//! in which case the partition's leader supplies the rest, or by all fields of its abort marker.

use super::{check, failed, topic_partition};
use crate::admin::TopicPartition;
use crate::admin::transactions::{self, AbortSpec};
use crate::client::Client;
use crate::failure::Failure;
use crate::options::Parsed;

pub fn run(client: &mut Client, options: &Parsed) -> Result<(), Failure> {
    let Some(topic_partition) = topic_partition(options)? else { return Ok(()) };
    let abort_spec = match options.number("start-offset")? {
        Some(offset) => opened_at(client, topic_partition, offset)?,
        None => named(options, topic_partition)?,
    };
    check(client, &abort_spec.topic_partition)
        .and_then(|()| transactions::abort(client, &abort_spec))
        .map_err(|error| failed(format!("Failed to abort transaction {abort_spec}"), error))
}

/// `forceTerminateTransaction`: makes the coordinator abort the transaction in all its partitions.
pub fn terminate(client: &mut Client, options: &Parsed) -> Result<(), Failure> {
    let id = options.value("transactionalId")?.unwrap_or_default();
    transactions::fence(client, id)
        .map_err(|error| failed(format!("Failed to force terminate transactionalId `{id}`"), error))
}

/// The open transaction that starts at this offset.
fn opened_at(
    client: &mut Client,
    topic_partition: TopicPartition,
    offset: i64,
) -> Result<AbortSpec, Failure> {
    let found = check(client, &topic_partition)
        .and_then(|()| transactions::producers(client, std::slice::from_ref(&topic_partition), None))
        .map_err(|error| {
            failed(format!("Failed to validate producer state for partition {topic_partition}"), error)
        })?;
    let opened = found.values().flatten().find(|one| one.transaction_start == Some(offset));
    let Some(producer) = opened else {
        return Err(Failure::message(format!(
            "Could not find any open transactions starting at offset {offset} on partition {topic_partition}"
        )));
    };
    Ok(AbortSpec {
        topic_partition,
        producer: producer.id,
        producer_epoch: producer.epoch as i16,
        coordinator_epoch: producer.coordinator_epoch.max(0),
    })
}

/// The transaction that the options specify in full, which brokers before 3.0 require.
fn named(options: &Parsed, topic_partition: TopicPartition) -> Result<AbortSpec, Failure> {
    let missing = |option: &str| Failure::message(format!("Missing required argument --{option}"));
    let producer = options.number("producer-id")?.ok_or_else(|| {
        Failure::message(
            "The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or above) \
             or with --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)",
        )
    })?;
    let producer_epoch = options.number("producer-epoch")?.ok_or_else(|| missing("producer-epoch"))?;
    let coordinator_epoch: i32 =
        options.number("coordinator-epoch")?.ok_or_else(|| missing("coordinator-epoch"))?;
    // A producer whose first transaction hangs has no coordinator epoch yet. Use 0, which is at most any real epoch.
    Ok(AbortSpec { topic_partition, producer, producer_epoch, coordinator_epoch: coordinator_epoch.max(0) })
}
