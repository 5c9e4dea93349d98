//! The topic that holds all groups: made when a coordinator is first looked for, as Kafka makes it.

use super::{GroupError, OFFSETS_TOPIC};
use crate::metadata::InternalTopic;
use crate::shard::ServerShard;

/// Creates it if it is not there.
///
/// # Errors
/// [`GroupError::NotAvailable`] if it cannot be; a line says why.
pub async fn ensure_topic(shard: &ServerShard) -> Result<(), GroupError> {
    if shard.metadata.image().topic(OFFSETS_TOPIC).is_some() {
        return Ok(());
    }
    let is_there = shard.control_plane.create_internal_topic(InternalTopic::Offsets).await;
    if is_there { Ok(()) } else { Err(GroupError::NotAvailable) }
}
