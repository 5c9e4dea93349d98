//! `BrokerTopicMetrics`: bytes, messages and requests, for all topics and for each.
//!
//! As in Kafka, the series without a `topic` label has all topics since the start, including deleted ones. A topic's own series
//! appears with its first count, and ends when the topic is deleted.

use std::cmp::Reverse;
use std::collections::HashMap;

use thalweg_engine_core::log::Traffic;
use thalweg_statistics::TopicCounts;
use uuid::Uuid;

use super::samples;
use crate::exposition::{Exposition, Kind};
use crate::view::View;

/// The counts of the logs and of the request handlers.
#[derive(Default)]
struct Activity {
    logs: Traffic,
    requests: TopicCounts,
}

/// Name, help text and value.
type TopicCounter = (&'static str, &'static str, fn(&Activity) -> u64);

const TOPIC_COUNTERS: [TopicCounter; 8] = [
    ("kafka_server_brokertopicmetrics_bytesin_total", "Record bytes appended as the leader.", |topic| {
        topic.logs.appended_bytes
    }),
    ("kafka_server_brokertopicmetrics_messagesin_total", "Records appended as the leader.", |topic| {
        topic.logs.appended_records
    }),
    ("kafka_server_brokertopicmetrics_bytesout_total", "Record bytes sent to consumers.", |topic| {
        topic.requests.consumer_bytes
    }),
    (
        "kafka_server_brokertopicmetrics_bytesrejected_total",
        "Bytes of batches that were too large.",
        |topic| topic.requests.rejected_bytes,
    ),
    (
        "kafka_server_brokertopicmetrics_totalproducerequests_total",
        "Partitions in Produce requests.",
        |topic| topic.requests.produces,
    ),
    (
        "kafka_server_brokertopicmetrics_failedproducerequests_total",
        "Partitions in Produce requests that failed unexpectedly.",
        |topic| topic.requests.failed_produces,
    ),
    ("kafka_server_brokertopicmetrics_totalfetchrequests_total", "Partitions in Fetch requests.", |topic| {
        topic.requests.fetches
    }),
    (
        "kafka_server_brokertopicmetrics_failedfetchrequests_total",
        "Partitions in Fetch requests that failed unexpectedly.",
        |topic| topic.requests.failed_fetches,
    ),
];

pub(super) fn write(out: &mut Exposition, view: &View<'_>) {
    let mut all = Activity { logs: view.all_traffic(), ..Activity::default() };
    let logs = view.traffic().into_iter().map(|(id, logs)| (id, Activity { logs, ..Activity::default() }));
    let mut by_topic: HashMap<Uuid, Activity> = logs.collect();
    for table in samples(view).map(|sample| &sample.topics) {
        all.requests += table.deleted;
        for (id, counts) in &table.by_topic {
            all.requests += *counts;
            by_topic.entry(*id).or_default().requests += *counts;
        }
    }
    let named = named_topics(view, by_topic);
    for (name, help, value) in TOPIC_COUNTERS {
        let mut family = out.family(Kind::Counter, name, help);
        family.sample(&[], value(&all));
        for (topic, activity) in named.iter().filter(|(_, activity)| value(activity) > 0) {
            family.sample(&[("topic", topic)], value(activity));
        }
    }
    out.counter(
        "kafka_server_brokertopicmetrics_replicationbytesout_total",
        "Record bytes sent to followers.",
        all.requests.follower_bytes,
    );
}

/// The existing topics that get their own series, sorted by name. If there are too many, those with failed
/// requests come first, then the busiest.
fn named_topics<'a>(view: &'a View<'_>, by_topic: HashMap<Uuid, Activity>) -> Vec<(&'a str, Activity)> {
    let existing = by_topic
        .into_iter()
        .filter_map(|(id, activity)| Some((view.image.topic_by_id(id)?.name.as_str(), activity)));
    let mut topics: Vec<(&str, Activity)> = existing.collect();
    topics.sort_unstable_by_key(|(name, activity)| {
        let Activity { logs, requests } = activity;
        let has_failed = requests.failed_produces + requests.failed_fetches + requests.rejected_bytes > 0;
        (Reverse((has_failed, logs.appended_bytes + requests.consumer_bytes)), *name)
    });
    topics.truncate(view.kafka_partitions_max());
    topics.sort_unstable_by_key(|(name, _)| *name);
    topics
}
