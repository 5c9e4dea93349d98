//! Formats measurements: as a table for users, and as JSON and an HdrHistogram log for programs.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io;
use std::sync::OnceLock;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use hdrhistogram::serialization::{Serializer, V2DeflateSerializer, V2Serializer};
use serde_json::{Value, json};

use crate::audit::Audit;
use crate::catch_up::CatchUp;
use crate::consumer::share_group::ShareStats;
use crate::host::Host;
use crate::measured::{Batching, Measured, Segments, Target};
use crate::pause::counted;
use crate::stats::{Latency, median, range};
use crate::units::figure;

/// The commit that the program was built from. `main` sets it, so that a new commit does not recompile this library.
pub static COMMIT: OnceLock<&str> = OnceLock::new();

pub const PERCENTILES: [(&str, f64); 6] =
    [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99_9", 99.9), ("p99_99", 99.99), ("max", 100.0)];

/// The table lists the first pauses; its warning and the JSON count all.
const PAUSES_SHOWN: usize = 10;

/// Prints to stdout, and ignores a closed pipe, such as one to `head`.
pub fn print(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match io::Write::write_all(&mut out, text.as_bytes()).and_then(|()| io::Write::flush(&mut out)) {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => {
            Err(io::Error::new(e.kind(), format!("cannot write the output: {e}")))
        }
        _ => Ok(()),
    }
}

/// The table printed at the end.
pub fn table(m: &Measured, repeats: &[Measured]) -> String {
    let mut out = String::new();
    let mut row = |name: &str, value: String| {
        // Writing to a String cannot fail.
        let _infallible = writeln!(out, "{name:<34} {value}");
    };
    let s = &m.stats;
    row("topics", layout(&m.target));
    if let Some(offered) = m.offered_records_per_second {
        row("offered", format!("{offered:.0} records/s"));
    }
    if s.sent_records > 0 {
        let rate = format!("{:.0} records/s, {:.1} MB/s", m.records_per_second(), m.bytes_per_second() / 1e6);
        row("produced", format!("{rate} (from acknowledgements, {:.2} s)", m.window_seconds));
        row("requests", format!("{:.0}/s", m.requests_per_second()));
    }
    if let Some(Batching { bytes_per_batch, records_per_batch, batches_per_request }) = m.batching() {
        let size = format!("{bytes_per_batch:.0} bytes and {records_per_batch:.1} records each");
        row("batches", format!("{size}, {batches_per_request:.1} per request"));
    }
    if let Some(Segments { segment_bytes, bytes_per_partition, rolled, obstacle }) = m.segments() {
        let mib = |bytes: u64| figure(bytes as f64 / 1048576.0);
        let filled = match rolled {
            true => format!(
                "{} filled in each partition",
                figure(bytes_per_partition as f64 / segment_bytes as f64)
            ),
            false if obstacle.is_some() => "none known to be filled".into(),
            false => format!("none filled by {} MiB in each partition", mib(bytes_per_partition)),
        };
        row("segments", format!("{filled} (segment.bytes is {} MiB)", mib(segment_bytes)));
    }
    let transactions = s.window_transactions;
    if transactions > 0 {
        row("transactions", format!("{:.0}/s", transactions as f64 / m.window_seconds.max(1e-9)));
    }
    if s.consumed_records > 0 {
        let per_second = 1.0 / m.window_seconds.max(1e-9);
        row(
            if s.share.is_some() { "accepted" } else { "consumed" },
            format!(
                "{:.0} records/s, {:.1} MB/s",
                s.window_consumed_records as f64 * per_second,
                s.window_consumed_records as f64 * m.value_bytes() * per_second / 1e6
            ),
        );
    }
    if let Some(busy) = m.consumer_busy {
        row("busiest consumer", format!("processing for {:.0} % of the time", busy * 100.0));
    }
    if let Some(catch_up) = CatchUp::mean(&m.catch_ups) {
        row("caught up", catch_up.describe(m.record_bytes));
    }
    if let Some(group) = &s.group {
        row("consumer group", group.describe());
    }
    if let Some(share) = &s.share {
        row("share group", share.describe());
    }
    for (_, name, latency) in m.latencies().into_iter().filter(|l| !l.2.histogram().is_empty()) {
        let cells: Vec<String> = PERCENTILES
            .iter()
            .map(|(label, p)| format!("{} {}", label.replace('_', "."), latency.percentile(*p)))
            .collect();
        row(&format!("{name}, us"), cells.join("  "));
    }
    row("CPU, load generator", format!("{:.3} us/record", m.us_per_record(m.own_cpu_ns)));
    row("I/O driver, load generator", m.driver.name().to_string());
    if let Some(cpu) = m.server_cpu_ns {
        let memory = m
            .server_resident_bytes
            .map_or(String::new(), |b| format!(", resident {:.1} MiB", b as f64 / 1048576.0))
            + &m.server_resident_bytes_peak
                .map_or(String::new(), |b| format!(", peak {:.1} MiB", b as f64 / 1048576.0));
        let per_gb = m.server_cpu_per_gb().unwrap_or(0.0);
        row("CPU, server", format!("{:.3} us/record, {per_gb:.3} s/GB{memory}", m.us_per_record(cpu)));
    }
    let cores: Vec<String> = m.core_busy.iter().map(|b| format!("{:.0} %", b * 100.0)).collect();
    if !cores.is_empty() {
        row("cores busy", cores.join("  "));
    }
    let rates: Vec<f64> = repeats.iter().map(Measured::headline_records_per_second).collect();
    if let (true, Some((low, high))) = (rates.len() > 1, range(&rates)) {
        row("repeats, records/s", format!("min {low:.0}  median {:.0}  max {high:.0}", median(&rates)));
    }
    m.pauses.0.iter().take(PAUSES_SHOWN).for_each(|pause| row("paused", pause.describe()));
    if s.resent_batches > 0 {
        row("resent", format!("{} batches, with their original sequence numbers", s.resent_batches));
    }
    if let Some(audit) = &m.audit {
        row("verified", if s.share.is_some() { share_verdict(audit) } else { verdict(audit) });
        audit.examples.iter().for_each(|e| row("", e.clone()));
    }
    m.warnings().into_iter().for_each(|w| row("warning", w));
    out
}

/// The partitions and replicas under load, and the settings that decide what an acknowledgement means.
pub(crate) fn layout(target: &Target) -> String {
    let mut parts =
        vec![format!("{} on {}", counted(target.partitions, "partition"), counted(target.brokers, "broker"))];
    parts.extend(
        (target.replication_factor > 0).then(|| format!("replication factor {}", target.replication_factor)),
    );
    let guarantees = ["min.insync.replicas", "durability"];
    parts.extend(guarantees.iter().filter_map(|key| Some(format!("{key}={}", target.setting(key)?))));
    parts.join(", ")
}

/// Summarizes a verification result in one line.
pub fn verdict(a: &Audit) -> String {
    if a.is_clean() {
        let extra = match a.unacknowledged_present {
            0 => String::new(),
            n => format!("; {n} more were stored whose acknowledgement never arrived"),
        };
        return format!("ok: {} acknowledged records found once, in order, intact{extra}", a.found);
    }
    format!(
        "FAILED: of {} acknowledged {} found, {} lost, {} duplicated, {} reordered, {} corrupt, {} in the wrong partition, {} at another offset, \
         {} of aborted transactions; {} transactions there in part",
        a.acknowledged,
        a.found,
        a.lost,
        a.duplicated,
        a.reordered,
        a.corrupt,
        a.misplaced,
        a.moved,
        a.aborted_present,
        a.split_transactions
    )
}

fn share_verdict(a: &Audit) -> String {
    if !a.is_clean() {
        return verdict(a);
    }
    format!("ok: {} acknowledged records accepted, intact, and not delivered again afterwards", a.found)
}

fn latency_json(latency: &Latency) -> Value {
    let h = latency.histogram();
    let mut out = json!({ "unit": "us", "count": h.len(), "min": h.min(), "mean": h.mean() });
    for (name, p) in PERCENTILES {
        out[name] = json!(latency.percentile(p));
    }
    let mut bytes = Vec::new();
    // Serializing to memory fails only if a count is too large for the format. The result then still has the
    // percentiles.
    if V2Serializer::new().serialize(h, &mut bytes).is_ok() {
        out["histogram_v2_base64"] = json!(base64::engine::general_purpose::STANDARD.encode(&bytes));
    }
    out
}

/// One measurement as JSON.
pub fn measured_json(m: &Measured) -> Value {
    let s = &m.stats;
    let mut latencies = json!({});
    for (key, _, latency) in m.latencies() {
        latencies[key] = latency_json(latency);
    }
    let figures = json!({
        "records_per_second": m.records_per_second(),
        "bytes_per_second": m.bytes_per_second(),
        "requests_per_second": m.requests_per_second(),
        "transactions_per_second": s.window_transactions as f64 / m.window_seconds.max(1e-9),
        "consumed_records_per_second": s.window_consumed_records as f64 / m.window_seconds.max(1e-9),
        "consumed_bytes_per_second": s.window_consumed_bytes as f64 / m.window_seconds.max(1e-9),
        "window_seconds": m.window_seconds,
        "latencies": latencies,
        "sent_records": s.sent_records,
        "acked_records": s.acked_records,
        "acked_batches": s.acked_batches,
        "window_acked_records": s.window_acked_records,
        "window_acked_batch_bytes": s.acked_bytes,
        "consumed_records": s.consumed_records,
        "censored_records": s.censored_records,
        "unsent_records": s.unsent_records,
        "unread_consumers": s.unread_consumers,
        "unknown_records": s.unknown_records,
        "resent_batches": s.resent_batches,
        "reconnects": s.reconnects,
        "pauses": m.pauses.json(),
        "produce_errors": s.produce_errors,
        "fetch_errors": s.fetch_errors,
        "share_group": s.share.as_ref().map(ShareStats::json),
        "catch_up": CatchUp::mean(&m.catch_ups).as_ref().map(CatchUp::json),
        "own_cpu_us_per_record": m.us_per_record(m.own_cpu_ns),
        "own_cpu_seconds": m.own_cpu_ns as f64 / 1e9,
        "server_cpu_us_per_record": m.server_cpu_ns.map(|c| m.us_per_record(c)),
        "server_cpu_seconds": m.server_cpu_ns.map(|c| c as f64 / 1e9),
        "server_resident_bytes": m.server_resident_bytes,
        "server_resident_bytes_peak": m.server_resident_bytes_peak,
        "server_cpu_seconds_per_gb": m.server_cpu_per_gb(),
        "core_busy_less_own": m.core_busy_less_own(),
        "core_busy": m.core_busy,
        "worker_busy": m.worker_busy,
        "worker_starved": m.worker_starved,
        "io_driver": m.driver.name(),
        "interrupted": m.interrupted,
        "audit": m.audit,
    });
    let conditions = json!({
        "batching": m.batching(),
        "undelivered_records": s.undelivered_records,
        "consumer_busy": m.consumer_busy,
        "open_batches": m.open_batches,
        "mean_value_bytes": m.value_bytes(),
        "consumer_group": s.group,
        "window_acked_value_bytes": s.window_acked_value_bytes,
        "offered_records_per_second": m.offered_records_per_second,
        "rate_held": m.is_rate_held(),
        "rate_tolerance": m.rate_tolerance(),
        "throttled_responses": m.throttle.responses,
        "throttle_ms_max": m.throttle.ms_max,
        "foreign_records": m.log_growth.map(|growth| growth.foreign_records),
        "segments": m.segments(),
        "failures": m.failures(),
        "warnings": m.warnings(),
        "warning_codes": BTreeSet::from_iter(m.doubts().iter().filter_map(|doubt| doubt.code)),
    });
    joined([figures, conditions])
}

/// One object with the fields of all `parts`. A single `json!` with so many fields exceeds the recursion limit.
pub(crate) fn joined<const N: usize>(parts: [Value; N]) -> Value {
    let fields = |part| if let Value::Object(fields) = part { fields } else { serde_json::Map::new() };
    Value::Object(parts.into_iter().flat_map(fields).collect())
}

fn unix_seconds(time: SystemTime) -> f64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs_f64()
}

/// One repeat as JSON. Unlike the pooled result, it includes the time series.
fn repeat_json(m: &Measured) -> Value {
    let mut out = measured_json(m);
    out["partial"] = json!(m.is_partial);
    out["run_ids"] = json!(m.run_ids);
    out["window_start_unix_seconds"] = json!(unix_seconds(m.started));
    out["over_time"] = json!(m.over_time);
    out["drain_over_time"] = json!(m.drain_over_time);
    out
}

/// The whole document: where and how it was measured, each repeat, and all repeats pooled.
pub fn document(repeats: &[Measured], config: &Value) -> Value {
    let Some(pooled) = &Measured::pooled(repeats) else { return Value::Null };
    json!({
        "format": 2,
        "tool": concat!("thalweg-loadgen ", env!("CARGO_PKG_VERSION")),
        "commit": COMMIT.get().unwrap_or(&"unknown"),
        "command": Vec::from_iter(std::env::args_os().map(|word| word.to_string_lossy().into_owned())),
        "started_unix_seconds": unix_seconds(pooled.started),
        "finished_unix_seconds": unix_seconds(pooled.finished),
        "partial": pooled.is_partial,
        "host": Host::read(),
        "config": config,
        "result": measured_json(pooled),
        "repeats": repeats.iter().map(repeat_json).collect::<Vec<_>>(),
    })
}

/// An HdrHistogram log (format 1.3): per repeat one interval for each kind of latency, tagged
/// with its name, and then those of its time series, in microseconds.
pub fn hdr(repeats: &[Measured]) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    let mut serializer = V2DeflateSerializer::new();
    let started = repeats.first().map_or(SystemTime::UNIX_EPOCH, |m| m.started);
    let mut log = IntervalLogWriterBuilder::new()
        .add_comment(concat!("thalweg-loadgen ", env!("CARGO_PKG_VERSION"), ", microseconds"))
        .add_comment(if repeats.iter().any(|m| m.is_partial) {
            "partial: the run had not ended"
        } else {
            "complete"
        })
        .with_start_time(started)
        .with_base_time(started)
        .with_max_value_divisor(1.0)
        .begin_log_with(&mut out, &mut serializer)?;
    for m in repeats {
        let at = m.started.duration_since(started).unwrap_or(Duration::ZERO);
        let length = Duration::from_secs_f64(m.window_seconds);
        let mut write = |tag: &str, latency: &Latency, at: Duration, length: Duration| {
            log.write_histogram(latency.histogram(), at, length, Tag::new(tag))
                .map_err(|e| io::Error::other(format!("{e:?}")))
        };
        m.latencies().into_iter().try_for_each(|(key, _, latency)| write(key, latency, at, length))?;
        for interval in m.over_time.iter().chain(&m.drain_over_time) {
            let [offset, length] = [interval.at_seconds, interval.seconds]
                .map(|s| Duration::try_from_secs_f64(s).unwrap_or_default());
            let kinds =
                [("latency_over_time", &interval.latency), ("end_to_end_over_time", &interval.end_to_end)];
            for (tag, samples) in kinds.into_iter().filter(|(_, samples)| !samples.is_empty()) {
                write(tag, &Latency::of_buckets(samples), at + offset, length)?;
            }
        }
    }
    drop(log);
    Ok(out)
}
