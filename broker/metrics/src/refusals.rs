//! The refused writes of all shards, for the status page.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use thalweg_metadata::MetadataImage;
use thalweg_statistics::bounds::REFUSED_WRITE_KINDS_MAX;
use thalweg_statistics::kafka_name;
use thalweg_statistics::refused_writes::Refused;

use crate::bounds::REFUSED_WRITE_PROBLEM_AGE;
use crate::view::{View, cause, detail};

/// One entry for each topic and error, the latest first.
pub(crate) struct Refusals<'a>(Vec<Entry<'a>>);

struct Entry<'a> {
    age: Duration,
    latest: &'a Refused,
    count: u64,
}

impl<'a> Refusals<'a> {
    pub(crate) fn of(view: &'a View<'_>) -> Refusals<'a> {
        let mut entries = BTreeMap::new();
        for (age, refused) in view.samples().flat_map(|sample| &sample.refused_writes) {
            let first = Entry { age: *age, latest: refused, count: 0 };
            let entry = entries.entry((&refused.topic, refused.error.code())).or_insert(first);
            entry.count += refused.count;
            if *age < entry.age {
                (entry.age, entry.latest) = (*age, refused);
            }
        }
        let mut entries = Vec::from_iter(entries.into_values());
        entries.sort_by_key(|entry| entry.age);
        entries.truncate(REFUSED_WRITE_KINDS_MAX);
        Refusals(entries)
    }

    /// A line for the operator, while writes are being refused.
    pub(crate) fn problem(&self, image: &MetadataImage) -> Option<String> {
        let mut current = self.0.iter().filter(|entry| entry.age < REFUSED_WRITE_PROBLEM_AGE);
        let Refused { topic, partition, error, .. } = current.next()?.latest;
        let others = if current.next().is_some() { ", among others" } else { "" };
        let topic = detail(image, topic);
        Some(format!("writes to {topic}-{partition} are refused with {}{others}", kafka_name(*error)))
    }

    pub(crate) fn json(&self, image: &MetadataImage) -> Vec<Value> {
        let entries = self.0.iter().map(|Entry { age, latest, count }| {
            json!({
                "topic": detail(image, &latest.topic),
                "partition": latest.partition,
                "error": kafka_name(latest.error),
                "cause": cause(image, &latest.cause),
                "client": detail(image, &latest.client_id),
                "address": detail(image, &latest.address.to_string()),
                "count": count,
                "seconds_ago": age.as_secs(),
                "current": *age < REFUSED_WRITE_PROBLEM_AGE,
            })
        });
        entries.collect()
    }
}
