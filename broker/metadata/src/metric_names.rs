//! Topic names by their metric names, in which `a.b` and `a_b` would collide.

use rpds::RedBlackTreeMapSync;

/// The topics of each metric name, sorted. Cloning it copies a pointer.
#[derive(Debug, Clone, Default)]
pub struct MetricNames(RedBlackTreeMapSync<String, Vec<String>>);

impl MetricNames {
    pub fn insert(&mut self, topic: &str) {
        let Some(metric) = metric(topic) else { return };
        let mut topics = self.0.get(&metric).cloned().unwrap_or_default();
        if let Err(at) = topics.binary_search_by(|other| other.as_str().cmp(topic)) {
            topics.insert(at, topic.to_owned());
            self.0.insert_mut(metric, topics);
        }
    }

    pub fn remove(&mut self, topic: &str) {
        let Some(metric) = metric(topic) else { return };
        let Some(topics) = self.0.get_mut(&metric) else { return };
        topics.retain(|other| other != topic);
        if topics.is_empty() {
            self.0.remove_mut(&metric);
        }
    }

    /// The topics whose metric names would collide with those of `name`.
    pub(crate) fn colliding(&self, name: &str) -> &[String] {
        metric(name).and_then(|metric| self.0.get(&metric)).map_or(&[], Vec::as_slice)
    }
}

/// The topic's name in metrics. None if no other name can collide with it.
fn metric(topic: &str) -> Option<String> {
    topic.contains(['.', '_']).then(|| topic.replace('.', "_"))
}
