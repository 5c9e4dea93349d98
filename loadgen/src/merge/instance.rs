//! Reads the result of one instance back into measurements.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::consumer::share_group::ShareStats;
use crate::driver::Driver;
use crate::measured::{Code, LogGrowth, Measured, Target, Throttle, Warning};
use crate::pause::Pauses;
use crate::stats::{Latency, Stats};
use crate::stored::{self, Point};

pub struct Instance {
    /// The file's name, as the user gave it.
    pub name: String,
    pub config: Value,
    pub host: String,
    pub repeats: Vec<Measured>,
}

/// A field that is missing or has another type reads as its default.
pub fn field<T: DeserializeOwned + Default>(object: &Value, name: &str) -> T {
    T::deserialize(&object[name]).unwrap_or_default()
}

impl Instance {
    pub fn read(path: &Path) -> Result<Self, String> {
        let name = path.display().to_string();
        if path.is_dir() {
            return Err(format!("{name} is a directory; name the files that `run --json` wrote"));
        }
        let point = stored::load(path)?.swap_remove(0);
        if point.has_lag() {
            return Err(format!("{name} was measured with --lag, and times to catch up cannot be added"));
        }
        let repeats =
            point.repeats.iter().map(|repeat| measured(&name, &point, repeat)).collect::<Result<_, _>>()?;
        Ok(Self { name, host: field(&point.host, "name"), config: point.config, repeats })
    }

    /// The warnings about a repeat's late sends, which a cut window cannot recompute.
    pub fn slip_warnings(&self, repeat: usize) -> Vec<Warning> {
        let mut without = self.repeats[repeat].clone();
        without.stats.slip = Latency::default();
        let remaining = without.doubts();
        let lost = self.repeats[repeat].doubts().into_iter().filter(|doubt| !remaining.contains(doubt));
        lost.map(|doubt| Warning { text: format!("{}: {}", self.name, doubt.text), ..doubt }).collect()
    }

    pub fn has_consumers(&self) -> bool {
        field::<u64>(&self.config, "consumers") > 0
    }

    pub fn has_producers(&self) -> bool {
        field::<u64>(&self.config, "producers") > 0
    }
}

fn measured(name: &str, point: &Point, repeat: &Value) -> Result<Measured, String> {
    let since =
        repeat["window_start_unix_seconds"].as_f64().and_then(|s| Duration::try_from_secs_f64(s).ok());
    let started = since.and_then(|since| SystemTime::UNIX_EPOCH.checked_add(since));
    let started = started.ok_or_else(|| {
        format!("{name} does not say when its window began; measure again with this version")
    })?;
    let count = |name| field::<u64>(repeat, name);
    let ns = |name| repeat[name].as_f64().map(|seconds| (seconds * 1e9) as u64);
    let driver = if repeat["io_driver"] == "epoll" { Driver::Epoll } else { Driver::Uring };
    let foreign_records: Option<u64> = field(repeat, "foreign_records");
    let read = Measured {
        stats: stats(point, repeat)?,
        window_seconds: field(repeat, "window_seconds"),
        offered_records_per_second: field(repeat, "offered_records_per_second"),
        linger: Duration::from_micros(field(&point.config, "linger_us")),
        open_batches: field(repeat, "open_batches"),
        throttle: Throttle { responses: count("throttled_responses"), ms_max: count("throttle_ms_max") },
        log_growth: foreign_records.map(|foreign_records| LogGrowth { foreign_records, missing_records: 0 }),
        own_cpu_ns: ns("own_cpu_seconds").unwrap_or(0),
        server_cpu_ns: ns("server_cpu_seconds"),
        server_resident_bytes: field(repeat, "server_resident_bytes"),
        server_resident_bytes_peak: field(repeat, "server_resident_bytes_peak"),
        worker_busy: field(repeat, "worker_busy"),
        worker_starved: field(repeat, "worker_starved"),
        interrupted: field(repeat, "interrupted"),
        is_partial: field(repeat, "partial"),
        errors: field::<Vec<String>>(repeat, "failures")
            .iter()
            .map(|failure| format!("{name}: {failure}"))
            .collect(),
        pauses: Pauses(field(&repeat["pauses"], "list")),
        record_bytes: field(repeat, "mean_value_bytes"),
        run_ids: field(repeat, "run_ids"),
        over_time: field(repeat, "over_time"),
        drain_over_time: field(repeat, "drain_over_time"),
        audit: field(repeat, "audit"),
        ..Measured::new(Arc::new(target(&point.config)), driver, started)
    };
    Ok(Measured { notes: notes(name, repeat, &read), ..read })
}

/// The cluster and the topics that a configuration records.
pub fn target(config: &Value) -> Target {
    Target {
        compression: field(config, "compression"),
        cluster_id: field(config, "cluster_id"),
        brokers: field(config, "brokers"),
        topics: field(config, "topics"),
        partitions: field::<usize>(config, "topics") * field::<usize>(config, "partitions"),
        replication_factor: field(config, "replication_factor"),
        settings: field(config, "topic_settings"),
        named_settings: field(config, "topic_config"),
        ..Target::default()
    }
}

/// The warnings of a repeat that do not follow from the figures that were `read`, so that the sum cannot recompute them.
fn notes(name: &str, repeat: &Value, read: &Measured) -> Vec<Warning> {
    let known = [read.warnings(), field(repeat, "failures")].concat();
    let others = field::<Vec<String>>(repeat, "warnings").into_iter().filter(|text| !known.contains(text));
    let has_leftovers = field::<Vec<Code>>(repeat, "warning_codes").contains(&Code::CleanupFailed);
    let coded = [
        // The sum can hold its rate although one instance does not.
        (repeat["rate_held"] == false)
            .then(|| Warning::new(Code::RateNotHeld, format!("{name} did not reach its rate"))),
        has_leftovers
            .then(|| Warning::new(Code::CleanupFailed, format!("{name} left topics or groups behind"))),
    ];
    coded.into_iter().flatten().chain(others.map(|text| Warning::plain(format!("{name}: {text}")))).collect()
}

fn stats(point: &Point, repeat: &Value) -> Result<Stats, String> {
    let alone = Point { repeats: vec![repeat.clone()], origin: point.origin.clone(), ..Point::default() };
    let latency =
        |kind| Ok::<_, String>(alone.histogram(kind)?.as_ref().map(Latency::of).unwrap_or_default());
    let count = |name| field::<u64>(repeat, name);
    let in_window =
        |rate| (field::<f64>(repeat, rate) * field::<f64>(repeat, "window_seconds")).round() as u64;
    let batches =
        in_window("requests_per_second") as f64 * field::<f64>(&repeat["batching"], "batches_per_request");
    Ok(Stats {
        latency: latency("latency")?,
        service: latency("service")?,
        end_to_end: latency("end_to_end")?,
        slip: latency("slip")?,
        commit: latency("commit")?,
        offset_commit: latency("offset_commit")?,
        sent_records: count("sent_records"),
        acked_records: count("acked_records"),
        acked_batches: count("acked_batches"),
        acked_bytes: count("window_acked_batch_bytes"),
        window_acked_records: count("window_acked_records"),
        window_acked_value_bytes: count("window_acked_value_bytes"),
        window_acked_batches: batches.round() as u64,
        window_acked_requests: in_window("requests_per_second"),
        window_transactions: in_window("transactions_per_second"),
        censored_records: count("censored_records"),
        unsent_records: count("unsent_records"),
        undelivered_records: count("undelivered_records"),
        unread_consumers: count("unread_consumers"),
        unknown_records: count("unknown_records"),
        resent_batches: count("resent_batches"),
        reconnects: count("reconnects"),
        consumed_records: count("consumed_records"),
        window_consumed_records: in_window("consumed_records_per_second"),
        window_consumed_bytes: in_window("consumed_bytes_per_second"),
        produce_errors: field(repeat, "produce_errors"),
        fetch_errors: field(repeat, "fetch_errors"),
        group: field(repeat, "consumer_group"),
        share: Some(&repeat["share_group"]).filter(|share| share.is_object()).map(|share| ShareStats {
            redelivered: field(share, "redelivered_records"),
            unconfirmed: field(share, "unconfirmed_records"),
            acknowledge_errors: field(share, "acknowledge_errors"),
            // A failure is among the instance's errors.
            has_failed: false,
        }),
        ..Stats::default()
    })
}
