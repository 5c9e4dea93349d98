//! Allocates blocks of producer ids in ZooKeeper, for brokers.

use thalweg_lifecycle::bounds::PRODUCER_ID_BLOCK;
use thalweg_node_store::{Op, StoreError};

use super::super::node::{self, ProducerIdsNode, path};
use super::active::ActiveController;
use super::fence::WriteError;
use super::topics::TopicError;

impl ActiveController {
    /// Allocates an unused block. Returns its first id and its length.
    ///
    /// # Errors
    /// [`TopicError`].
    pub async fn next_producer_ids(&self, broker: i32) -> Result<(i64, i32), TopicError> {
        loop {
            let found = self.zk.with_retries(|zk| zk.get(path::PRODUCER_IDS, false)).await?;
            let (data, stat) = found.ok_or_else(|| {
                TopicError::Transient("the metadata node /latest_producer_id_block does not exist".to_owned())
            })?;
            let first = if data.is_empty() {
                0
            } else {
                let block: ProducerIdsNode = node::read(path::PRODUCER_IDS, &data)?;
                let last: Option<i64> = block.block_end.parse().ok();
                let next = last
                    .and_then(|last| last.checked_add(1))
                    .filter(|next| *next <= i64::MAX - PRODUCER_ID_BLOCK);
                next.ok_or_else(|| TopicError::Transient("all producer ids are exhausted".to_owned()))?
            };
            let end = first + PRODUCER_ID_BLOCK - 1;
            let block = ProducerIdsNode {
                version: 1,
                broker,
                block_start: first.to_string(),
                block_end: end.to_string(),
            };
            let taken = Op::set(path::PRODUCER_IDS, node::write(&block), stat.version);
            match self.fence.write(&self.zk, vec![taken]).await {
                Ok(_) => return Ok((first, PRODUCER_ID_BLOCK as i32)),
                Err(WriteError::Fenced) => return Err(TopicError::NotController),
                // Another writer has taken the block, or the outcome is unknown. Retry with the next block,
                // which is certainly unused.
                Err(WriteError::Unknown | WriteError::At(_, StoreError::BadVersion)) => {}
                Err(WriteError::At(_, error)) => return Err(error.into()),
            }
        }
    }
}
