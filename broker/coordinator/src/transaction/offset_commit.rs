//! TxnOffsetCommit: makes sure that the group's partition is in the transaction, then hands the offsets to the group coordinator.

use std::rc::Rc;

use kafka_protocol::protocol::StrBytes;

use super::coordinator::TransactionCoordinator;
use super::state::TransactionError;
use super::verification::{VerificationError, verification_guards};
use crate::group::{self, Commit, GroupError, Identity};
use crate::producer::Producer;
use crate::runtime::TransactionalWriter;

/// The producer in whose transaction offsets are committed.
#[derive(Debug, Clone)]
pub struct TransactionalProducer {
    pub id: StrBytes,
    pub producer: Producer,
    /// Transaction version 2: the producer has sent no AddOffsetsToTxn.
    pub bumps_epoch: bool,
}

/// Why offsets are not committed in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OffsetCommitError {
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

/// Commits offsets atomically in a transaction. They are stored when this returns, and take effect when the transaction commits.
///
/// # Errors
/// Why none of them is stored.
pub async fn commit_offsets(
    transactions: &Rc<TransactionCoordinator>,
    group: StrBytes,
    member: Identity,
    TransactionalProducer { id, producer, bumps_epoch }: TransactionalProducer,
    mut offsets: Vec<Commit>,
) -> Result<(), OffsetCommitError> {
    let groups = &transactions.state.groups;
    let partition = groups.locate_group(&group)?;
    let before = transactions.metadata.snapshot();
    let guard = match verification_guards(transactions, id, producer, &[(partition, 0)], bumps_epoch)
        .await
        .pop()
    {
        Some(Ok(guard)) => guard,
        Some(Err(VerificationError::Transaction(error))) => return Err(error.into()),
        Some(Err(VerificationError::NotLeader(_))) | None => return Err(GroupError::NotCoordinator.into()),
    };
    // The verification may take seconds. Drop the offsets of topics that were deleted in the meantime, whose
    // tombstones have already been written.
    offsets.retain(|(topic, ..)| {
        transactions.metadata.image().topic(topic).map(|now| now.id)
            == before.topic(topic).map(|then| then.id)
    });
    let writer = TransactionalWriter { producer, guard };
    Ok(group::commit_pending(groups, partition, group, member, writer, offsets).await?)
}
