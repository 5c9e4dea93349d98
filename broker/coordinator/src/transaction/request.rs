//! The requests of transactional producers: routes each from any shard to its transactional id. A change is acknowledged only after
//! it is stored. A retry is confirmed, and an unexpected state or epoch rejected, only after this broker has proved that it is still
//! the coordinator. [`verify`] responds from memory, as Kafka does.

use std::future::Future;
use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::sync::OwnedPermit;
use thalweg_metadata::{OFFSETS_TOPIC, feature};
use thalweg_protocol::coordinator::STRING_BYTES_MAX;
use thalweg_runtime::abandon_if;

use super::completion;
use super::coordinator::{Slot, TransactionCoordinator, TransactionPartition};
use super::state::{End, Initialization, Missing, Transaction, TransactionError};
use crate::bounds::REPLACEMENT_CHECK_INTERVAL;
use crate::canary::Canary;
use crate::placement::partition_of;
use crate::producer::Producer;

type Result<T> = std::result::Result<T, TransactionError>;

/// Runs `work` with the partition that stores the transactional id, on its owning shard.
pub(super) async fn on_owner<R: Send + 'static, Fut: Future<Output = Result<R>> + 'static>(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    work: impl FnOnce(Rc<TransactionCoordinator>, Rc<TransactionPartition>, StrBytes) -> Fut + Send + 'static,
) -> Result<R> {
    if id.is_empty() || id.len() > STRING_BYTES_MAX {
        return Err(TransactionError::InvalidId);
    }
    let partition = transactions.locate(&id).ok_or(TransactionError::NotCoordinator)?;
    let _long = transactions.mesh().long_call(transactions.owning_shard(partition)).await;
    transactions.with_partition(partition, move |owner, partition| work(owner, partition, id)).await
}

/// [Locks](Slot::lock) `slot`. A coordinator that has been replaced may never get its markers through, so it sends the client on.
async fn lock_slot(
    transactions: &TransactionCoordinator,
    partition: &Rc<TransactionPartition>,
    slot: &Slot,
) -> Result<OwnedPermit> {
    let is_replaced = || transactions.is_cut_off() || !transactions.is_current(partition);
    let lock =
        abandon_if(&transactions.io, REPLACEMENT_CHECK_INTERVAL, is_replaced, slot.lock(&transactions.io));
    lock.await.unwrap_or(Err(TransactionError::NotCoordinator))
}

async fn allocate_producer_id(transactions: &TransactionCoordinator) -> Result<i64> {
    transactions.control_plane.next_producer_id().await.map_err(|error| {
        if let Some(suppressed) = transactions.failure_due("producer id") {
            tracing::error!(
                event = "producer_id_allocation_failed",
                suppressed,
                "Failed to allocate a producer id: {error}"
            );
        }
        TransactionError::NotAvailable
    })
}

/// A new producer id, if the slot's epochs are exhausted.
async fn fresh_id(transactions: &TransactionCoordinator, slot: &Slot) -> Result<Option<i64>> {
    let needs_id = slot.state.borrow().needs_new_id();
    Ok(if needs_id { Some(allocate_producer_id(transactions).await?) } else { None })
}

/// Whether the id has expired while a request waited for its lock. Nothing of `slot` may follow its tombstone.
fn has_expired(partition: &TransactionPartition, slot: &Rc<Slot>) -> bool {
    !partition.slot(&slot.id).is_some_and(|current| Rc::ptr_eq(&current, slot))
}

/// Stores the state of `slot` again, before a request that changes nothing is confirmed. The caller holds its lock.
///
/// Within one producer epoch, a request of the next transaction looks like a retry to a replaced coordinator that has
/// not seen that transaction. Its write fails, because its successor no longer replicates from it.
async fn confirm_retry(
    transactions: &Rc<TransactionCoordinator>,
    partition: &Rc<TransactionPartition>,
    slot: &Slot,
) -> Result<()> {
    if Canary::RetryConfirmedFromMemory.is_active() {
        return Ok(());
    }
    let stored = transactions.store(partition, &slot.id, Some(&slot.state.borrow()));
    stored.wait().await
}

/// Returns `result`, which the state of `slot` gives for a request of `producer`. The caller holds its lock.
///
/// A replaced coordinator has missed the producer's later transactions and epochs, and would reject its requests with
/// errors that end it. So it has to write first, as in [`confirm_retry`], and then returns a retriable error.
async fn confirm_rejection<T>(
    transactions: &Rc<TransactionCoordinator>,
    partition: &Rc<TransactionPartition>,
    slot: &Slot,
    producer: Option<Producer>,
    result: Result<T>,
) -> Result<T> {
    let known = slot.state.borrow().producer;
    let may_be_outdated = match result {
        Err(TransactionError::InvalidState) => true,
        Err(TransactionError::Fenced) => {
            producer.is_some_and(|it| it.id == known.id && it.epoch > known.epoch)
        }
        _ => false,
    };
    if may_be_outdated {
        confirm_retry(transactions, partition, slot).await?;
    }
    result
}

/// Aborts the ongoing transaction of `slot` without a request from its producer. `lock` is that of `slot`.
pub(super) async fn fence(
    transactions: &Rc<TransactionCoordinator>,
    partition: &Rc<TransactionPartition>,
    slot: &Rc<Slot>,
    lock: OwnedPermit,
) -> Result<()> {
    let bumps_epoch = {
        // The transaction version is 2, unless KRaft controllers have set a lower feature level.
        let image = transactions.metadata.image();
        image.feature_levels().is_none() || image.feature_level(feature::TRANSACTION) >= 2
    };
    let fresh_id = if bumps_epoch { fresh_id(transactions, slot).await? } else { None };
    let next = slot.state.borrow().fenced(bumps_epoch, fresh_id, transactions.io.wall_clock_ms());
    completion::decide(transactions, partition, slot, next, lock).await
}

/// InitProducerId: fences earlier producers with the same transactional id and aborts their transaction.
/// `previous` is the producer id and epoch in the request.
///
/// # Errors
/// Why the producer may not start.
pub async fn initialize(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    timeout_ms: i32,
    previous: Option<Producer>,
) -> Result<Producer> {
    if !(1..=transactions.config.transactions.timeout_max_ms).contains(&timeout_ms) {
        return Err(TransactionError::InvalidTimeout);
    }
    on_owner(transactions, id, move |owner, partition, id| async move {
        let slot = match partition.slot(&id) {
            Some(slot) => slot,
            None => {
                owner.check_room(&id)?;
                let new = Transaction::new(allocate_producer_id(&owner).await?, owner.io.wall_clock_ms());
                owner.insert(&partition, &id, new)
            }
        };
        loop {
            let lock = lock_slot(&owner, &partition, &slot).await?;
            if has_expired(&partition, &slot) {
                return Err(TransactionError::Concurrent);
            }
            let fresh_id = fresh_id(&owner, &slot).await?;
            let now_ms = owner.io.wall_clock_ms();
            let step = slot.state.borrow().initialize(timeout_ms, previous, fresh_id, now_ms);
            match confirm_rejection(&owner, &partition, &slot, previous, step).await? {
                Initialization::Done(next) => {
                    owner.store(&partition, &slot.id, Some(&next)).wait().await?;
                    let producer = next.producer;
                    slot.set(next);
                    return Ok(producer);
                }
                Initialization::Fences => fence(&owner, &partition, &slot, lock).await?,
            }
        }
    })
    .await
}

/// Adds partitions to the producer's transaction.
///
/// # Errors
/// Why none of them is added.
pub async fn add_partitions(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    added: Vec<(StrBytes, i32)>,
) -> Result<()> {
    add(transactions, id, producer, added, false).await
}

/// As [`add_partitions`], for a partition's leader. A Kafka broker has one request in flight for all its producers, so this does
/// not wait for markers that are late.
///
/// # Errors
/// As `add_partitions`.
pub async fn add_partitions_for_broker(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    added: Vec<(StrBytes, i32)>,
) -> Result<()> {
    add(transactions, id, producer, added, true).await
}

async fn add(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    added: Vec<(StrBytes, i32)>,
    is_for_broker: bool,
) -> Result<()> {
    on_owner(transactions, id, move |owner, partition, id| async move {
        let slot = partition.slot(&id).ok_or(TransactionError::UnknownProducer)?;
        let _lock = match is_for_broker {
            true => slot.lock_unless_markers_are_late(&owner.io).await?,
            false => lock_slot(&owner, &partition, &slot).await?,
        };
        if has_expired(&partition, &slot) {
            return Err(TransactionError::UnknownProducer);
        }
        let changed = slot.state.borrow().add(producer, &added, owner.io.wall_clock_ms());
        if let Some(next) = confirm_rejection(&owner, &partition, &slot, Some(producer), changed).await? {
            if !slot.has_room_for(&owner, &next) {
                return Err(TransactionError::NotAvailable);
            }
            owner.store(&partition, &slot.id, Some(&next)).wait().await?;
            slot.set(next);
        } else if !is_for_broker {
            confirm_retry(&owner, &partition, &slot).await?;
        }
        Ok(())
    })
    .await
}

/// Adds a group's partition of the offsets topic to the producer's transaction.
///
/// # Errors
/// Why it is not added.
pub async fn add_group(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    group: &str,
) -> Result<()> {
    add_partitions(transactions, id, producer, vec![offsets_partition(transactions, group)?]).await
}

/// The partition of the offsets topic that stores `group`.
fn offsets_partition(transactions: &TransactionCoordinator, group: &str) -> Result<(StrBytes, i32)> {
    match transactions.metadata.image().topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partitions.len()) {
        0 => Err(TransactionError::NotAvailable),
        count => Ok((StrBytes::from_static_str(OFFSETS_TOPIC), partition_of(group, count))),
    }
}

/// Returns those of `written` that are not in the producer's transaction.
///
/// # Errors
/// Why the producer may write to none of them.
pub async fn verify(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    written: Vec<(StrBytes, i32)>,
) -> Result<Missing> {
    on_owner(transactions, id, move |_, partition, id| async move {
        let slot = partition.slot(&id).ok_or(TransactionError::UnknownProducer)?;
        slot.state.borrow().verify(producer, written)
    })
    .await
}

/// Commits or aborts. The decision is durable when this returns, and the markers follow shortly. Returns the producer id and epoch
/// for the next transaction.
///
/// # Errors
/// Why the transaction does not end this way.
pub async fn end(
    transactions: &Rc<TransactionCoordinator>,
    id: StrBytes,
    producer: Producer,
    commits: bool,
    bumps_epoch: bool,
) -> Result<Producer> {
    on_owner(transactions, id, move |owner, partition, id| async move {
        let slot = partition.slot(&id).ok_or(TransactionError::UnknownProducer)?;
        let lock = lock_slot(&owner, &partition, &slot).await?;
        if has_expired(&partition, &slot) {
            return Err(TransactionError::UnknownProducer);
        }
        let fresh_id = if bumps_epoch { fresh_id(&owner, &slot).await? } else { None };
        let now_ms = owner.io.wall_clock_ms();
        let step = slot.state.borrow().end(producer, commits, bumps_epoch, fresh_id, now_ms);
        let next = match confirm_rejection(&owner, &partition, &slot, Some(producer), step).await? {
            End::Done => {
                if !bumps_epoch {
                    confirm_retry(&owner, &partition, &slot).await?;
                }
                return Ok(slot.state.borrow().successor());
            }
            End::Decided(next) => next,
        };
        let successor = next.successor();
        completion::decide(&owner, &partition, &slot, next, lock).await?;
        Ok(successor)
    })
    .await
}
