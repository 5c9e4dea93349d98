//! The broker's state, its threads and connections, and the exporter's own `process_` metrics. A shard stands for both a network
//! processor and a request handler.

use std::collections::BTreeMap;
use std::time::SystemTime;

use super::samples;
use crate::exposition::{Exposition, Kind};
use crate::process;
use crate::sample::KafkaSample;
use crate::view::View;

/// Values of Kafka's `BrokerState`.
const STARTING: u8 = 1;
const RUNNING: u8 = 3;
const SHUTTING_DOWN: u8 = 7;

/// Writes the metrics that need no sample from the shards.
pub(super) fn write(out: &mut Exposition, view: &View<'_>) {
    let state = match view.is_serving {
        true => RUNNING,
        false if view.source.shards.iter().any(|shard| shard.is_stopping()) => SHUTTING_DOWN,
        false => STARTING,
    };
    let help = "1 while the broker starts, 3 while it runs, 7 while it shuts down.";
    out.gauge("kafka_server_kafkaserver_brokerstate", help, state);
    kernel(out);
    let started = view.source.started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    out.gauge("process_start_time_seconds", "Process start time, as Unix time.", started.as_secs_f64());
}

pub(super) fn write_shards(out: &mut Exposition, view: &View<'_>) {
    idle_time(out, view);
    connections(out, view);
}

fn idle_time(out: &mut Exposition, view: &View<'_>) {
    let mean = |of: fn(&KafkaSample) -> f64| {
        let (sum, shards) =
            samples(view).fold((0.0, 0.0), |(sum, shards), sample| (sum + of(sample), shards + 1.0));
        sum / shards
    };
    out.gauge(
        "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        "Fraction of the time since the start in which the shards ran no task.",
        mean(|sample| sample.idle_since_start),
    );
    // Write the name of Strimzi's rules and that of the JMX exporter's example rules.
    for name in [
        "kafka_network_socketserver_networkprocessoravgidle_percent",
        "kafka_network_socketserver_networkprocessoravgidlepercent",
    ] {
        out.gauge(
            name,
            "Fraction of the recent time in which the shards ran no task.",
            mean(|sample| sample.idle_recently),
        );
    }
}

fn connections(out: &mut Exposition, view: &View<'_>) {
    let mut family = out.family(
        Kind::Gauge,
        "kafka_server_socket_server_metrics_connection_count",
        "Open connections of a shard.",
    );
    for (shard, response) in view.responses.iter().enumerate() {
        let Some(sample) = response.sample.as_ref().and_then(|sample| sample.kafka.as_ref()) else {
            continue;
        };
        let mut open: BTreeMap<&str, usize> =
            view.image.config.listeners.iter().map(|listener| (listener.name.as_str(), 0)).collect();
        open.extend(sample.connections.iter().map(|(listener, count)| (listener.as_str(), *count)));
        for (listener, count) in open {
            family.sample(&[("listener", listener), ("networkProcessor", &shard.to_string())], count);
        }
    }
}

/// Writes the process metrics. Any that the kernel does not provide are omitted.
fn kernel(out: &mut Exposition) {
    if let Some((read, written)) = process::disk_bytes() {
        out.gauge("kafka_server_kafkaserver_linux_disk_read_bytes", "Bytes read from storage devices.", read);
        out.gauge(
            "kafka_server_kafkaserver_linux_disk_write_bytes",
            "Bytes written to storage devices.",
            written,
        );
    }
    if let Some(open) = process::open_descriptors() {
        out.gauge("process_open_fds", "Open file descriptors.", open);
    }
    if let Some(max) = process::descriptors_max() {
        out.gauge("process_max_fds", "The limit of file descriptors.", max);
    }
    if let Some(bytes) = process::resident_bytes() {
        out.gauge("process_resident_memory_bytes", "Resident memory (RSS).", bytes);
    }
    if let Some(time) = process::cpu_time() {
        out.counter("process_cpu_seconds_total", "CPU time of all threads.", time.as_secs_f64());
    }
}
