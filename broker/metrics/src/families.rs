//! Writes all metrics from a view. `docs/metrics.md` lists them.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use thalweg_engine_core::disk::DelayCause;
use thalweg_net::Encryption;
use thalweg_statistics::{Counters, kafka_name};

use crate::exposition::{Exposition, Kind};
use crate::replicas::Replicas;
use crate::view::View;
use crate::{balancer, certificates, etcd, groups, in_sync, kafka, process, tiered, topics};

/// The response to `/metrics`.
pub(crate) fn write(view: &View<'_>) -> String {
    let mut out = Exposition::default();
    process_and_broker(&mut out, view);
    requests(&mut out, view);
    refusals(&mut out, view);
    quotas(&mut out, view);
    connections(&mut out, view);
    certificates::write(&mut out, view);
    logs(&mut out, view);
    topics_by_name(&mut out, view);
    groups::write(&mut out, view);
    directories(&mut out, view);
    shards(&mut out, view);
    replicas(&mut out, view);
    tiered::write(&mut out, view);
    balancer::write(&mut out, view);
    etcd::write(&mut out, view);
    kafka::write(&mut out, view);
    out.finish()
}

fn process_and_broker(out: &mut Exposition, view: &View<'_>) {
    let version = [("version", env!("CARGO_PKG_VERSION"))];
    out.family(Kind::Gauge, "thalweg_build_info", "Always 1. The label holds the Thalweg version.")
        .sample(&version, 1);
    let broker = &view.image.broker;
    let labels = [("broker_id", &*broker.id.to_string()), ("cluster_id", &*broker.cluster_id)];
    out.family(Kind::Gauge, "thalweg_broker_info", "Always 1. The labels hold the broker id and cluster id.")
        .sample(&labels, 1);
    let mut family =
        out.family(Kind::Gauge, "thalweg_io_driver_info", "Always 1. The label holds the I/O driver.");
    if let Some(driver) = &view.source.driver {
        family.sample(&[("driver", driver.name())], 1);
    }
    let started = view.source.started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    out.gauge("thalweg_start_time_seconds", "Process start time, as Unix time.", started.as_secs_f64());
    let is_ready = view.is_serving && view.source.not_ready().is_none();
    out.gauge("thalweg_ready", "1 if the broker is ready to serve clients.", u8::from(is_ready));
    let mut memory = out.family(Kind::Gauge, "thalweg_resident_memory_bytes", "Resident memory (RSS).");
    if let Some(bytes) = process::resident_bytes() {
        memory.sample(&[], bytes);
    }
    let mut cpu = out.family(Kind::Counter, "thalweg_cpu_seconds_total", "CPU time of all threads.");
    if let Some(time) = process::cpu_time() {
        cpu.sample(&[], time.as_secs_f64());
    }
}

fn requests(out: &mut Exposition, view: &View<'_>) {
    let apis = view.requests();
    let mut family = out.family(
        Kind::Counter,
        "thalweg_requests_total",
        "Requests by API and outcome: answered with a response, or closed the connection.",
    );
    for api in &apis {
        family.sample(&[("api", api.name), ("outcome", "answered")], api.latency.count());
        family.sample(&[("api", api.name), ("outcome", "closed")], api.closed);
    }
    let mut family = out.family(
        Kind::Histogram,
        "thalweg_request_duration_seconds",
        "Time from the start of a request until its response is ready. For Fetch, this includes the wait for new records.",
    );
    apis.iter().for_each(|api| family.histogram(&[("api", api.name)], &api.latency));
}

fn refusals(out: &mut Exposition, view: &View<'_>) {
    let mut family = out.family(
        Kind::Counter,
        "thalweg_refused_partitions_total",
        "Partition-level errors in Produce and Fetch responses, by Kafka error name.",
    );
    let mut counted = BTreeMap::new();
    for shard in &view.source.shards {
        let Counters { refused_produces, refused_fetches, .. } = &*shard.counters;
        for (api, refusals) in [("Fetch", refused_fetches), ("Produce", refused_produces)] {
            for (error, count) in refusals.counted() {
                *counted.entry((api, kafka_name(error))).or_default() += count;
            }
        }
    }
    let write = |((api, error), count): ((&str, String), u64)| {
        family.sample(&[("api", api), ("error", &error)], count);
    };
    counted.into_iter().for_each(write);
}

fn quotas(out: &mut Exposition, view: &View<'_>) {
    let mut family = out.family(
        Kind::Counter,
        "thalweg_throttled_seconds_total",
        "Throttle time imposed on clients that exceeded a quota.",
    );
    for quota in thalweg_metadata::quota::Kind::ALL {
        let rested = view.source.shards.iter().map(|shard| shard.counters.throttled_ms(quota).get());
        family.sample(&[("quota", quota.key())], Duration::from_millis(rested.sum()).as_secs_f64());
    }
}

fn connections(out: &mut Exposition, view: &View<'_>) {
    let sum = |of: fn(&Counters) -> u64| -> u64 {
        view.source.shards.iter().map(|shard| of(&shard.counters)).sum()
    };
    // A follower receives its records on a connection of its own.
    let received = sum(|counters| counters.received_bytes.get()) + view.sum(|sample| sample.replicated_bytes);
    out.counter("thalweg_received_bytes_total", "Bytes received from clients and other brokers.", received);
    let sent = sum(|counters| counters.sent_bytes.get());
    out.counter("thalweg_sent_bytes_total", "Bytes sent to clients and other brokers.", sent);
    let handshakes = sum(|counters| counters.failed_handshakes.get());
    out.counter("thalweg_failed_handshakes_total", "TLS handshakes of clients that have failed.", handshakes);
    let logins = sum(|counters| counters.failed_logins.get());
    out.counter("thalweg_failed_logins_total", "SASL logins that were refused.", logins);
    let open = view.sum(|sample| sample.connections as u64);
    out.gauge("thalweg_connections", "Open connections.", open);
    let mut family =
        out.family(Kind::Gauge, "thalweg_tls_connections", "Open TLS connections, by where encryption runs.");
    for by in Encryption::ALL {
        let open = view.sum(|sample| {
            let open = sample.encrypted.iter().filter(|(other, _)| *other == by);
            open.map(|(_, connections)| *connections as u64).sum()
        });
        family.sample(&[("encrypted_by", by.name())], open);
    }
    let unsent = view.sum(|sample| sample.unsent_bytes as u64);
    out.gauge("thalweg_unsent_bytes", "Response bytes waiting for clients to read them.", unsent);
    zero_copy(out, view);
}

fn zero_copy(out: &mut Exposition, view: &View<'_>) {
    let sent = view.sum(|sample| sample.zero_copy.sent_bytes);
    out.counter(
        "thalweg_zero_copy_sent_bytes_total",
        "Response bytes that the kernel sent without a copy.",
        sent,
    );
    let pinned = view.sum(|sample| sample.zero_copy.pinned_bytes as u64);
    out.gauge(
        "thalweg_zero_copy_pinned_bytes",
        "Response bytes that the kernel has not released yet.",
        pinned,
    );
    let help =
        "Connections that went back to plain sends because the kernel copied or refused a zero-copy send.";
    let mut family = out.family(Kind::Counter, "thalweg_zero_copy_fallbacks_total", help);
    family.sample(&[("reason", "copied")], view.sum(|sample| sample.zero_copy.copied_connections));
    family.sample(&[("reason", "refused")], view.sum(|sample| sample.zero_copy.refused_connections));
    family.sample(&[("reason", "memory")], view.sum(|sample| sample.zero_copy.paused_connections));
}

fn logs(out: &mut Exposition, view: &View<'_>) {
    let size: u64 = view.sum(|sample| sample.partitions.iter().map(|partition| partition.size_bytes).sum());
    out.gauge("thalweg_log_size_bytes", "Size of the log segments of all partitions.", size);
    let all = view.all_traffic();
    let records = "Records appended by producers and coordinators.";
    out.counter("thalweg_appended_records_total", records, all.appended_records);
    out.counter("thalweg_appended_bytes_total", "Bytes of records appended, as stored.", all.appended_bytes);
    out.counter("thalweg_fetched_bytes_total", "Record bytes fetched by consumers.", all.read_bytes);
    let cache = view.sum(|sample| sample.cache_bytes as u64);
    out.gauge("thalweg_cache_bytes", "Size of the record cache, limited by cache.bytes.", cache);
    let mut family = out.family(
        Kind::Counter,
        "thalweg_cache_reads_total",
        "Reads of segments, from the page cache (hit) or from the disk (miss).",
    );
    family.sample(&[("outcome", "hit")], view.sum(|sample| sample.cache_hits_and_misses.0));
    family.sample(&[("outcome", "miss")], view.sum(|sample| sample.cache_hits_and_misses.1));
    let read = view.sum(|sample| sample.cold.read_bytes);
    out.counter("thalweg_segment_read_bytes_total", "Bytes read from segments into memory.", read);
    let validated = view.sum(|sample| sample.cold.validated_bytes);
    out.counter("thalweg_segment_validated_bytes_total", "Bytes of those whose CRC was checked.", validated);
    let mut family = out.family(
        Kind::Counter,
        "thalweg_fetch_source_bytes_total",
        "Record bytes read for consumers and followers. The source memory includes the page cache.",
    );
    family.sample(&[("source", "memory")], view.sum(|sample| sample.cold.fetched_from_memory_bytes));
    family.sample(&[("source", "disk")], view.sum(|sample| sample.cold.fetched_from_disk_bytes));
    let sent = view.sum(|sample| sample.cold.sent_from_file_bytes);
    out.counter("thalweg_sendfile_bytes_total", "Bytes of those that are sent with sendfile.", sent);
}

fn topics_by_name(out: &mut Exposition, view: &View<'_>) {
    let known = view.image.topics().count();
    out.gauge("thalweg_topics", "Topics in the cluster.", known);
    let topics = topics::busiest(view, view.topics_max());
    let mut each = |kind, name, help, of: fn(&topics::TopicUse<'_>) -> u64| {
        let mut family = out.family(kind, name, help);
        topics.iter().for_each(|topic| family.sample(&[("topic", &topic.topic.name)], of(topic)));
    };
    each(
        Kind::Gauge,
        "thalweg_topic_size_bytes",
        "Size of a topic's log segments on this broker.",
        |topic| topic.size_bytes,
    );
    each(Kind::Counter, "thalweg_topic_appended_records_total", "Records appended to a topic.", |topic| {
        topic.traffic.appended_records
    });
    each(
        Kind::Counter,
        "thalweg_topic_appended_bytes_total",
        "Bytes of records appended, as stored.",
        |topic| topic.traffic.appended_bytes,
    );
    each(Kind::Counter, "thalweg_topic_fetched_bytes_total", "Record bytes fetched from a topic.", |topic| {
        topic.traffic.read_bytes
    });
}

fn directories(out: &mut Exposition, view: &View<'_>) {
    let all: Vec<_> =
        view.directories().into_iter().map(|(path, dir)| (path.display().to_string(), dir)).collect();
    let mut failed = out.family(
        Kind::Gauge,
        "thalweg_directory_failed",
        "1 if a log directory has failed and rejects writes.",
    );
    all.iter().for_each(|(path, dir)| failed.sample(&[("directory", path)], u8::from(dir.failure.is_some())));
    let mut slow = out.family(
        Kind::Gauge,
        "thalweg_disk_slow",
        "1 if the disk of a log directory hangs, or completes hardly any commits.",
    );
    all.iter().for_each(|(path, dir)| slow.sample(&[("directory", path)], u8::from(dir.is_slow)));
    let mut full = out.family(
        Kind::Gauge,
        "thalweg_disk_full",
        "1 if a log directory refuses records for lack of space.",
    );
    all.iter().for_each(|(path, dir)| full.sample(&[("directory", path)], u8::from(dir.is_full)));
    let mut free = out.family(Kind::Gauge, "thalweg_disk_free_bytes", "Free disk space of a log directory.");
    let space = || all.iter().filter_map(|(path, dir)| Some((path, dir.space?)));
    space().for_each(|(path, (bytes, _))| free.sample(&[("directory", path)], bytes));
    let mut total =
        out.family(Kind::Gauge, "thalweg_disk_size_bytes", "Total disk space of a log directory.");
    space().for_each(|(path, (_, bytes))| total.sample(&[("directory", path)], bytes));
    let mut writes = out.family(
        Kind::Histogram,
        "thalweg_disk_write_duration_seconds",
        "Latency of the disk writes that acknowledgements wait for, until the data is on stable storage.",
    );
    all.iter().for_each(|(path, dir)| writes.histogram(&[("directory", path)], &dir.write_latency));
    let mut by_cause = |name, help, value: fn((u64, Duration)) -> f64| {
        let mut family = out.family(Kind::Counter, name, help);
        for (path, dir) in &all {
            for cause in DelayCause::ALL {
                family.sample(&[("directory", path), ("cause", cause.label())], value(dir.delays.of(cause)));
            }
        }
    };
    by_cause("thalweg_slow_commits_total", "Commits that waited 10 ms or longer, by cause.", |total| {
        total.0 as f64
    });
    by_cause("thalweg_slow_commit_seconds_total", "Time that those commits waited.", |total| {
        total.1.as_secs_f64()
    });
}

fn shards(out: &mut Exposition, view: &View<'_>) {
    let names: Vec<String> = (0..view.responses.len()).map(|shard| shard.to_string()).collect();
    let mut overdue = out.family(
        Kind::Gauge,
        "thalweg_shard_stuck",
        "1 if a shard does not respond to the metrics collector.",
    );
    for (name, response) in names.iter().zip(&view.responses) {
        overdue.sample(&[("shard", name)], u8::from(response.is_overdue));
    }
    let stalls = || {
        let responses = names.iter().zip(&view.responses);
        responses.filter_map(|(name, response)| Some((name, response.sample.as_ref()?.stalls)))
    };
    let mut busy =
        out.family(Kind::Counter, "thalweg_shard_busy_seconds_total", "Time that a shard's thread was busy.");
    stalls().for_each(|(name, stalls)| busy.sample(&[("shard", name)], stalls.busy.as_secs_f64()));
    let mut count = out.family(
        Kind::Counter,
        "thalweg_shard_stalls_total",
        "Stalls: times that one task blocked a shard's thread for too long. The broker's log names the task.",
    );
    stalls().for_each(|(name, stalls)| count.sample(&[("shard", name)], stalls.over_warn));
    let mut longest = out.family(
        Kind::Gauge,
        "thalweg_shard_longest_stall_seconds",
        "Longest stall of a shard since the broker started.",
    );
    stalls().for_each(|(name, stalls)| longest.sample(&[("shard", name)], stalls.longest.as_secs_f64()));
    let calls: u64 =
        view.responses.iter().filter_map(|response| Some(response.sample.as_ref()?.cross_shard_calls)).sum();
    out.counter("thalweg_cross_shard_calls_total", "Calls from one shard to another.", calls);
}

fn replicas(out: &mut Exposition, view: &View<'_>) {
    let Replicas { here, led, under_replicated, under_minimum, offline, out_of_sync, narrow, brokers_down } =
        Replicas::of(view);
    out.gauge("thalweg_partitions", "Partitions that have a replica on this broker.", here);
    out.gauge("thalweg_leaders", "Partitions that this broker leads.", led);
    let help = "Partitions that this broker leads with fewer in-sync replicas than their replication factor.";
    out.gauge("thalweg_under_replicated_partitions", help, under_replicated);
    let help = "Partitions that this broker leads with an ISR smaller than min.insync.replicas. They reject acks=all.";
    out.gauge("thalweg_under_min_isr_partitions", help, under_minimum);
    out.gauge("thalweg_offline_partitions", "Partitions in the cluster that have no leader.", offline);
    out.gauge(
        "thalweg_out_of_sync_replicas",
        "Replicas on this broker that are not in the ISR.",
        out_of_sync,
    );
    let help = "Committed records that the followers on this broker know they lack.";
    out.gauge("thalweg_replica_lag_records", help, in_sync::lag_records(view));
    let help = "Partitions that this broker leads whose replicas could span more racks.";
    out.gauge("thalweg_rack_violating_partitions", help, narrow);
    out.gauge(
        "thalweg_brokers_down",
        "Brokers in the cluster that have replicas and do not run.",
        brokers_down.len(),
    );
    out.gauge(
        "thalweg_active_controller",
        "1 if this broker is the active controller.",
        u8::from(view.is_controller()),
    );
}
