//! Kafka's usual metrics, under the names that the Prometheus JMX exporter gives them with its example rules and with Strimzi's.
//!
//! Invariants: a name has Kafka's labels, unit and meaning, or it is left out. Where rules or exporter versions disagree on a name, the
//! value appears under each of them, so no sum counts it twice. `tests/run kafka-metrics` compares them with what real brokers export.

mod controller;
mod process;
mod replicas;
mod requests;
mod topics;

use crate::exposition::Exposition;
use crate::sample::KafkaSample;
use crate::view::View;

/// A broker that starts or stops reports only its state and its process: it takes no samples, and other brokers may count its
/// partitions by now.
pub(crate) fn write(out: &mut Exposition, view: &View<'_>) {
    if !view.image.config.metrics.has_kafka_names {
        return;
    }
    process::write(out, view);
    if !view.is_serving || samples(view).next().is_none() {
        return;
    }
    controller::write(out, view);
    replicas::write(out, view);
    topics::write(out, view);
    crate::tiered::write_kafka_names(out, view);
    requests::write(out, view);
    process::write_shards(out, view);
}

fn samples<'a>(view: &'a View<'_>) -> impl Iterator<Item = &'a KafkaSample> {
    view.samples().filter_map(|sample| sample.kafka.as_ref())
}
