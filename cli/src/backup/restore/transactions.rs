//! Ends the transactions that were open when the backup was taken. Their producers have continued since, and
//! must not commit the part that is in the backup.

use std::collections::{BTreeMap, HashSet};

use thalweg_coordinator::transaction::{Phase, Transaction, record};
use thalweg_engine_core::format::snapshot;
use thalweg_engine_core::log::TransactionMarker;
use thalweg_metadata::TRANSACTIONS_TOPIC;
use thalweg_protocol::batch::BatchBuilder;
use thalweg_protocol::coordinator::transaction::{decode_key, encode_key};

use crate::backup::source::Partition;
use crate::backup::{Result, batches};
use crate::failure::Failure;

/// The state of each transactional id in a partition of `__transaction_state`, and whether its record has the flexible version.
fn replay(partition: &Partition) -> Result<BTreeMap<String, (Transaction, bool)>> {
    let mut ids = BTreeMap::new();
    batches::for_each(partition, |batch| {
        batches::for_each_record(batch, |read| {
            let id = decode_key(read.key.ok_or("a record has no key")?).map_err(|error| error.to_string())?;
            match read.value {
                Some(value) => {
                    let transaction = record::decode_value(value).map_err(|error| error.to_string())?;
                    ids.insert(id.to_owned(), (transaction, !value.starts_with(&[0, 0])))
                }
                None => ids.remove(id),
            };
            Ok(())
        })
    })?;
    Ok(ids)
}

/// For a full restore: stores the decision to abort each ongoing transaction, as after a timeout. That fences
/// its producer, and the coordinator writes the markers when it starts.
pub(super) fn abort_open(partitions: &mut [Partition]) -> Result<()> {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    for partition in partitions.iter_mut().filter(|partition| partition.cut.topic == TRANSACTIONS_TOPIC) {
        for (id, (transaction, is_flexible)) in replay(partition)? {
            if transaction.phase == Phase::Ongoing {
                let (mut key, mut value) = (Vec::new(), Vec::new());
                encode_key(&mut key, &id);
                record::encode_value(&mut value, &transaction.fenced(false, None, now_ms), is_flexible);
                batches::append(
                    partition,
                    BatchBuilder::new().record(now_ms, Some(&key), Some(&value)).build(),
                );
            }
        }
    }
    Ok(())
}

/// The producers whose open transaction has a stored commit decision. Only the backup of a stopped broker can have any.
pub(in crate::backup) fn committing(partitions: &[Partition]) -> Result<HashSet<i64>> {
    let mut producers = HashSet::new();
    for partition in partitions.iter().filter(|partition| partition.cut.topic == TRANSACTIONS_TOPIC) {
        let decided = replay(partition)?
            .into_values()
            .filter(|(transaction, _)| transaction.phase == Phase::PrepareCommit);
        producers.extend(decided.map(|(transaction, _)| transaction.producer.id));
    }
    Ok(producers)
}

/// For a topic that is restored without its coordinator: appends the markers of its open transactions. It
/// then clears the producer state, because the producers' sequence numbers have advanced since.
pub(super) fn end_open(partition: &mut Partition, committing: &HashSet<i64>, now_ms: i64) -> Result<()> {
    let producers = snapshot::decode(&partition.cut.producer_snapshot);
    let mut open =
        producers.map_err(|fault| Failure::message(format!("{}: {fault}", partition.cut.name())))?;
    open.retain(|producer| producer.current_txn_first_offset >= 0);
    open.sort_by_key(|producer| producer.current_txn_first_offset);
    for (index, producer) in open.iter().enumerate() {
        let (producer_id, marker_offset) = (producer.producer_id, partition.cut.log_end);
        let (epoch, coordinator_epoch) = (producer.producer_epoch, producer.coordinator_epoch.max(0));
        let marker = TransactionMarker {
            producer_id,
            epoch,
            coordinator_epoch,
            commits: committing.contains(&producer_id),
        };
        batches::append(partition, marker.batch(now_ms));
        if !marker.commits {
            let last_stable =
                open.get(index + 1).map_or(marker_offset + 1, |next| next.current_txn_first_offset);
            partition.cut.aborted.push([
                producer_id,
                producer.current_txn_first_offset,
                marker_offset,
                last_stable,
            ]);
        }
    }
    partition.cut.producer_snapshot = snapshot::encode(&[]);
    Ok(())
}
