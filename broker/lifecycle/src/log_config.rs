//! Applies changed topic and broker settings to the open logs of all shards.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::clean::CleanerOptions;
use thalweg_metadata::{Metadata, Topic, log_options};
use thalweg_runtime::{Shard, Sharded, on_all_shards};

use crate::bounds::TOPICS_PER_TURN;

/// On every shard, applies the current topic settings to the logs of `topics`, and sets the log cleaner's
/// options and the cordoned log directories.
pub async fn reconfigure_logs<S: Sharded>(
    service: &Rc<S>,
    metadata: &Arc<Metadata>,
    topics: Vec<Arc<Topic>>,
    cleaner: CleanerOptions,
) {
    let (metadata, topics) = (Arc::clone(metadata), Arc::new(topics));
    on_all_shards(service, move |there: Rc<S>| {
        there.storage.set_cleaner_options(cleaner.clone());
        there.storage.set_cordoned_dirs(&metadata.image().config.cordoned_log_dirs);
        let (metadata, topics) = (Arc::clone(&metadata), Arc::clone(&topics));
        async move { reconfigure_here(&there, &metadata, &topics).await }
    })
    .await;
}

async fn reconfigure_here(shard: &Shard, metadata: &Metadata, topics: &[Arc<Topic>]) {
    for batch in topics.chunks(TOPICS_PER_TURN) {
        for topic in batch {
            for id in topic.partition_ids().filter(|id| shard.storage.log(*id).is_some()) {
                // In a cluster a later change may have overtaken this one.
                let latest = metadata.image().topic_by_id(topic.id).unwrap_or(topic).config.log.clone();
                if let Err(error) = shard.storage.set_options(id, log_options(&topic.name, &latest)).await {
                    tracing::error!(event = "log_config_failed", partition = %id, %error, "Failed to apply the topic's new configuration to a partition. Records appended earlier may be less \
                         durable than it requires.");
                }
            }
        }
        shard.io.yield_now().await;
    }
}
