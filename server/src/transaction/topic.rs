//! The topic that holds all transactional ids: made when a coordinator is first looked for, as Kafka makes it.

use super::TransactionError;
use crate::metadata::InternalTopic;
pub use crate::metadata::TRANSACTIONS_TOPIC;
use crate::shard::ServerShard;

/// Creates it if it is not there.
///
/// # Errors
/// [`TransactionError::NotAvailable`] if it cannot be; a line says why.
pub async fn ensure_topic(shard: &ServerShard) -> Result<(), TransactionError> {
    if shard.metadata.image().topic(TRANSACTIONS_TOPIC).is_some() {
        return Ok(());
    }
    let is_there = shard.control_plane.create_internal_topic(InternalTopic::Transactions).await;
    if is_there { Ok(()) } else { Err(TransactionError::NotAvailable) }
}
