//! The figures of tiered storage: under Thalweg's names, under Kafka's, and for the status page. A broker without it has none.

use std::cmp::Reverse;
use std::collections::HashMap;

use serde_json::{Value, json};
use thalweg_tiered::service::{TopicStatistics, UNCLAIMED};

use crate::exposition::{Exposition, Kind};
use crate::view::{View, cause, detail};

/// A value of [`TopicStatistics`]. As Prometheus wants it, a counter's name ends in `_total`.
struct Figure {
    name: &'static str,
    /// The name among Kafka's `BrokerTopicMetrics`, if Kafka has the same figure.
    kafka_name: Option<&'static str>,
    help: &'static str,
    /// In milliseconds if the name says seconds.
    of: fn(&TopicStatistics) -> u64,
}

const fn figure(
    name: &'static str,
    kafka_name: Option<&'static str>,
    of: fn(&TopicStatistics) -> u64,
    help: &'static str,
) -> Figure {
    Figure { name, kafka_name, help, of }
}

#[rustfmt::skip]
const FIGURES: [Figure; 19] = [
    figure("thalweg_remote_log_size_bytes", Some("kafka_server_brokertopicmetrics_remotelogsizebytes"),
        |topic| topic.remote_bytes, "Size of the remote segments."),
    figure("thalweg_remote_copy_lag_bytes", Some("kafka_server_brokertopicmetrics_remotecopylagbytes"),
        |topic| topic.copy_lag_bytes, "Size of the closed segments that are not uploaded."),
    figure("thalweg_remote_copy_lag_segments", Some("kafka_server_brokertopicmetrics_remotecopylagsegments"),
        |topic| topic.copy_lag_segments, "Closed segments that are not uploaded."),
    figure("thalweg_remote_copy_lag_seconds", None,
        |topic| topic.oldest_waiting_ms, "How long the oldest segment that is due has waited for its upload."),
    figure("thalweg_remote_log_segments", Some("kafka_server_brokertopicmetrics_remotelogmetadatacount"),
        |topic| topic.remote_segments, "Remote segments."),
    figure("thalweg_remote_delete_lag_bytes", Some("kafka_server_brokertopicmetrics_remotedeletelagbytes"),
        |topic| topic.delete_lag_bytes, "Size of the remote segments that are due for deletion."),
    figure("thalweg_remote_delete_lag_segments", Some("kafka_server_brokertopicmetrics_remotedeletelagsegments"),
        |topic| topic.delete_lag_segments, "Remote segments that are due for deletion."),
    figure("thalweg_remote_copy_bytes_total", Some("kafka_server_brokertopicmetrics_remotecopybytes_total"),
        |topic| topic.copy_bytes, "Size of the uploaded segments."),
    figure("thalweg_remote_copy_requests_total", Some("kafka_server_brokertopicmetrics_remotecopyrequests_total"),
        |topic| topic.copy_requests, "Attempts to upload a segment."),
    figure("thalweg_remote_copy_errors_total", Some("kafka_server_brokertopicmetrics_remotecopyerrors_total"),
        |topic| topic.copy_errors, "Failed uploads."),
    figure("thalweg_remote_copy_throttled_seconds_total", None,
        |topic| topic.copy_throttled_ms, "Time that uploads waited for their quota."),
    figure("thalweg_remote_fetch_bytes_total", Some("kafka_server_brokertopicmetrics_remotefetchbytes_total"),
        |topic| topic.read.bytes, "Record bytes read from remote segments."),
    figure("thalweg_remote_fetch_requests_total", Some("kafka_server_brokertopicmetrics_remotefetchrequests_total"),
        |topic| topic.read.requests, "Reads of remote segments."),
    figure("thalweg_remote_fetch_errors_total", Some("kafka_server_brokertopicmetrics_remotefetcherrors_total"),
        |topic| topic.read.errors, "Failed reads of remote segments."),
    figure("thalweg_remote_fetch_throttled_seconds_total", None,
        |topic| topic.read.throttled_ms, "Time that remote reads waited for their quota."),
    figure("thalweg_remote_delete_requests_total", Some("kafka_server_brokertopicmetrics_remotedeleterequests_total"),
        |topic| topic.delete_requests, "Attempts to delete a remote segment."),
    figure("thalweg_remote_delete_errors_total", Some("kafka_server_brokertopicmetrics_remotedeleteerrors_total"),
        |topic| topic.delete_errors, "Failed deletions of remote segments."),
    figure("thalweg_remote_build_aux_requests_total", Some("kafka_server_brokertopicmetrics_buildremotelogauxstaterequests_total"),
        |topic| topic.build_aux_requests, "Attempts of followers to load their state from the store."),
    figure("thalweg_remote_build_aux_errors_total", Some("kafka_server_brokertopicmetrics_buildremotelogauxstateerrors_total"),
        |topic| topic.build_aux_errors, "Failed attempts of followers to load their state from the store."),
];

/// Indexes into [`FIGURES`].
const SIZE: usize = 0;
const LAG_BYTES: usize = 1;
const LAG_SEGMENTS: usize = 2;
const LAG_TIME: usize = 3;

/// The figures that also have a series per topic under Thalweg's names.
const BY_TOPIC: [(&str, usize); 3] = [
    ("thalweg_topic_remote_size_bytes", SIZE),
    ("thalweg_topic_remote_copy_lag_bytes", LAG_BYTES),
    ("thalweg_topic_remote_copy_lag_seconds", LAG_TIME),
];

impl Figure {
    fn kind(&self) -> Kind {
        if self.name.ends_with("_total") { Kind::Counter } else { Kind::Gauge }
    }
}

/// The [`FIGURES`] of one topic, or of several.
#[derive(Default)]
struct Figures<'a> {
    values: [u64; FIGURES.len()],
    error: Option<&'a str>,
}

impl<'a> Figures<'a> {
    fn add(&mut self, topic: &'a TopicStatistics) {
        for (index, sum) in self.values.iter_mut().enumerate() {
            let more = (FIGURES[index].of)(topic);
            *sum = if index == LAG_TIME { more.max(*sum) } else { *sum + more };
        }
        self.error = self.error.or(topic.last_error.as_deref());
    }

    fn get(&self, index: usize) -> f64 {
        self.values[index] as f64 / if FIGURES[index].name.contains("_seconds") { 1000.0 } else { 1.0 }
    }
}

/// The figures of the broker.
struct Summary<'a> {
    all: Figures<'a>,
    /// Those with an error first, then those that lag most, then the largest.
    topics: Vec<(&'a str, Figures<'a>)>,
}

impl<'a> Summary<'a> {
    fn of(view: &'a View<'_>) -> Option<Summary<'a>> {
        let mut samples = view.samples().filter_map(|sample| sample.tiered.as_ref()).peekable();
        samples.peek()?;
        let (mut all, mut by_name) = (Figures::default(), HashMap::<&str, Figures<'_>>::new());
        for topic in samples.flatten() {
            all.add(topic);
            if !topic.topic.is_empty() {
                by_name.entry(&topic.topic).or_default().add(topic);
            }
        }
        let mut topics = Vec::from_iter(by_name);
        topics.sort_unstable_by_key(|(name, topic)| {
            (Reverse((topic.error.is_some(), topic.values[LAG_TIME], topic.values[SIZE])), *name)
        });
        Some(Summary { all, topics })
    }

    fn first(&self, max: usize) -> impl Iterator<Item = &(&'a str, Figures<'a>)> {
        self.topics.iter().take(max)
    }
}

pub(crate) fn write(out: &mut Exposition, view: &View<'_>) {
    let Some(summary) = Summary::of(view) else { return };
    for (index, figure) in FIGURES.iter().enumerate() {
        out.family(figure.kind(), figure.name, figure.help).sample(&[], summary.all.get(index));
    }
    for (name, index) in BY_TOPIC {
        let mut family = out.family(Kind::Gauge, name, FIGURES[index].help);
        for (topic, figures) in summary.first(view.topics_max()) {
            family.sample(&[("topic", topic)], figures.get(index));
        }
    }
}

/// As in Kafka, the series without a `topic` label has all topics.
pub(crate) fn write_kafka_names(out: &mut Exposition, view: &View<'_>) {
    let Some(summary) = Summary::of(view) else { return };
    for (index, figure) in FIGURES.iter().enumerate() {
        let Some(name) = figure.kafka_name else { continue };
        let mut family = out.family(figure.kind(), name, figure.help);
        family.sample(&[], summary.all.get(index));
        for (topic, figures) in summary.first(view.kafka_partitions_max()) {
            family.sample(&[("topic", topic)], figures.get(index));
        }
    }
}

/// A line for the operator, while the store cannot be read, or uploads or deletions fail.
pub(crate) fn problem(view: &View<'_>) -> Option<String> {
    if let Some(error) = view.samples().find_map(|sample| sample.store_error.as_ref()) {
        return Some(format!("the object store cannot be read: {}", cause(&view.image, error)));
    }
    let mut topics = view.samples().flat_map(|sample| sample.tiered.iter().flatten());
    topics.find_map(|one| {
        let error = cause(&view.image, one.last_error.as_ref()?);
        Some(format!("tiered storage of {} is failing: {error}", detail(&view.image, &one.topic)))
    })
}

/// A line for the operator, until the store is claimed.
pub(crate) fn unclaimed(view: &View<'_>) -> Option<String> {
    view.samples().any(|sample| sample.is_store_unclaimed).then(|| UNCLAIMED.to_owned())
}

/// The section of the status page.
pub(crate) fn json(view: &View<'_>) -> Option<Value> {
    let summary = Summary::of(view)?;
    let topics = summary.first(view.topics_max()).map(|(name, topic)| {
        json!({
            "name": name,
            "size": topic.values[SIZE],
            "lag_bytes": topic.values[LAG_BYTES],
            "lag_segments": topic.values[LAG_SEGMENTS],
            "lag_seconds": topic.get(LAG_TIME),
            "error": topic.error,
        })
    });
    Some(json!({ "count": summary.topics.len(), "topics": topics.collect::<Vec<_>>() }))
}
