//! Warns when a broker has more partitions than fit its memory. As in Kafka, none is refused: a controller assigns them.

use std::rc::Rc;

use thalweg_runtime::Shard;
use thalweg_runtime::bounds::PARTITION_BYTES;

use crate::bounds::PARTITION_COUNT_CHECK_INTERVAL;

/// Ends with the warning, once this shard has more than its part of the partitions.
pub(super) async fn warn_of_excess(shard: Rc<Shard>, fitting_partitions: usize) {
    let fitting = fitting_partitions / usize::from(shard.shards);
    while shard.storage.log_count() <= fitting {
        shard.io.sleep(PARTITION_COUNT_CHECK_INTERVAL).await;
    }
    let count = shard.storage.log_count();
    tracing::warn!(
        "The {count} partitions of shard {} take up to {} MiB while idle, more than a quarter of its part of the memory. The broker \
         may be killed for lack of memory: give it more, or delete or move partitions",
        shard.id.0,
        (count * PARTITION_BYTES) >> 20
    );
}
