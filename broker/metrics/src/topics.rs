//! Selects the topics that get their own series: the busiest, then the largest, up to a limit.

use std::cmp::Reverse;
use std::collections::HashMap;

use thalweg_engine_core::log::Traffic;
use thalweg_metadata::Topic;
use uuid::Uuid;

use crate::view::View;

/// The usage of one topic on this broker.
pub(crate) struct TopicUse<'a> {
    pub topic: &'a Topic,
    pub size_bytes: u64,
    pub traffic: Traffic,
}

/// The `max` busiest topics, sorted by name.
pub(crate) fn busiest<'a>(view: &'a View<'_>, max: usize) -> Vec<TopicUse<'a>> {
    let mut sizes: HashMap<Uuid, u64> = HashMap::new();
    for partition in view.samples().flat_map(|sample| &sample.partitions) {
        *sizes.entry(partition.id.topic).or_default() += partition.size_bytes;
    }
    let traffic = view.traffic();
    let known = sizes.into_iter().filter_map(|(id, size_bytes)| {
        let topic = view.image.topic_by_id(id)?;
        Some(TopicUse { topic, size_bytes, traffic: traffic.get(&id).copied().unwrap_or_default() })
    });
    let mut topics: Vec<TopicUse<'a>> = known.collect();
    topics.sort_by_key(|topic| {
        let bytes = topic.traffic.appended_bytes + topic.traffic.read_bytes;
        (Reverse((bytes, topic.size_bytes)), topic.topic.id)
    });
    topics.truncate(max);
    topics.sort_by(|one, other| one.topic.name.cmp(&other.topic.name));
    topics
}
