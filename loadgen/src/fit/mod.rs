//! `fit`: whether an application fits a running cluster.
//!
//! It measures the application's rate, and then searches for the highest that meets the same limits. Each probe is a `run` on a topic of
//! its own, during which `load` watches the brokers. `limit` names what the first failing rate has met, and `space` adds the disks.

mod answer;
mod disks;
mod limit;
mod load;
mod space;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use crate::access::Access;
use crate::cli::RunOptions;
use crate::cluster::{Cluster, ClusterError};
use crate::compress::Codec;
use crate::gate::Verdict;
use crate::interrupts::Interrupts;
use crate::measured::{Code, Measured};
use crate::output::{Kind, Output};
use crate::payload::Sizes;
use crate::plan::Traffic;
use crate::run::{self, RunError};
use crate::sweep::failure::{self, Failure};
use crate::sweep::search::{Limits, Search};
use crate::units::{self, Rate, figure};
use crate::{report, sweep};
use answer::Answer;
use disks::Disks;
use limit::{Limit, Symptoms};
use load::BrokerLoad;
use space::Space;

/// The headroom is found to within this fraction.
const PRECISION: f64 = 0.1;
/// Lets the brokers delete the last probe's topic.
const PAUSE: Duration = Duration::from_secs(1);
/// The options of `run` that `fit` sets itself, or has no use for.
pub const REFUSED: [&str; 19] = [
    "topic",
    "create_topics",
    "delete_topics",
    "unique_topics",
    "repeats",
    "from",
    "replay",
    "lag",
    "reread",
    "group",
    "share_group",
    "reuse_share_group",
    "share_max_records",
    "ledger",
    "rate_min",
    "hdr",
    "start_at",
    "prometheus",
    "save_interval",
];

#[derive(Debug, Args)]
#[command(mut_args = adapt)]
pub struct FitOptions {
    /// How long the application keeps its records, such as 7d
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    pub retention: Duration,
    /// The size of the disk that each broker will have [default: the room on its present disks]
    #[arg(long, value_name = "SIZE", value_parser = units::bytes)]
    pub disk_bytes: Option<u64>,
    #[command(flatten)]
    pub run: RunOptions,
}

fn adapt(option: clap::Arg) -> clap::Arg {
    match option.get_id().as_str() {
        "rate" => option
            .default_value(None)
            .required(true)
            .help("The application's rate: 100000/s (records) or 50MB/s (bytes of values)"),
        "partitions" => {
            option.default_value(None).required(true).help("Partitions of each of the application's topics")
        }
        "topics" => option.help("Number of the application's topics"),
        "topic_config" => option.help("A setting of the application's topics; sizes and times take units; may be repeated"),
        "replication_factor" => option.help("Replication factor of the application's topics; 0 is the cluster's default"),
        "max_bytes" => option.help(
            "End the search once all probes have written this many bytes of batches. A probe also stops before it fills the disk \
             of a broker that reports its free space",
        ),
        "json" => option.help("Write the result of the application's rate as JSON, with the answer in its field `fit`"),
        "warmup" => option.default_value("2s"),
        "duration" => option.default_value("10s").help("Duration of each probe"),
        "drain" => option.default_value("5s"),
        "p99_max" => option.help("The limit of the p99 latency of acknowledgements"),
        "end_to_end_p99_max" => option.help("The limit of the p99 time until a consumer has a record"),
        id if REFUSED.contains(&id) => option.hide(true),
        _ => option,
    }
}

/// One run at a fixed rate.
struct Probe {
    rate: f64,
    measured: Measured,
    document: Value,
    brokers: Vec<BrokerLoad>,
    /// What it has failed to meet.
    violation: Option<String>,
}

struct Prober<'a> {
    options: RunOptions,
    access: Arc<Access>,
    interrupts: &'a Interrupts,
    brokers: Vec<(i32, SocketAddr)>,
}

impl Prober<'_> {
    /// Fails unless the run was sound, or merely overloaded. Also returns the reason of an overload.
    fn run(&mut self, mut options: RunOptions) -> Result<(Probe, Option<String>), RunError> {
        options.topic = format!("thalweg-loadgen-fit-{}", sweep::unique());
        (options.create_topics, options.delete_topics, options.unique_topics) = (true, true, true);
        let run = || run::measure_once(&options, &self.access, self.interrupts);
        let (outcome, samples) =
            load::sample_during(&options.bootstrap_server, &self.access, &self.brokers, run);
        let (measured, document) = outcome?;
        let written =
            measured.batching().map_or(0.0, |it| it.bytes_per_batch) * measured.stats.acked_batches as f64;
        self.options.max_bytes = self.options.max_bytes.map(|left| left.saturating_sub(written as u64));
        let leftovers = measured.notes.iter().filter(|note| note.code == Some(Code::CleanupFailed));
        leftovers.for_each(|note| try_eprintln!("warning: {}", note.text));
        if measured.interrupted || self.interrupts.wait(PAUSE)? {
            return Err(RunError::Options("interrupted".into()));
        }
        let overload = match measured.has_failed().then(|| Failure::of_run(Some(document.clone()), "")) {
            Some(failure) if failure.kind != failure::Kind::Overload => {
                return Err(RunError::Options(failure.reason));
            }
            failure => failure.map(|failure| failure.reason),
        };
        let (rate, brokers) = (measured.offered_records_per_second.unwrap_or(0.0), samples.within(&measured));
        Ok((Probe { rate, measured, document, brokers, violation: None }, overload))
    }

    fn probe(&mut self, rate: f64, search: &mut Search) -> Result<Probe, RunError> {
        try_eprintln!("measuring {} records/s", figure(rate));
        let (probe, overload) = self.run(RunOptions { rate: Rate::Records(rate), ..self.options.clone() })?;
        Ok(Probe { violation: search.record_probe(rate, probe.document.clone(), overload), ..probe })
    }

    /// What the disks take when they get few, large writes.
    fn write_large_batches(&mut self) -> Result<Vec<BrokerLoad>, RunError> {
        try_eprintln!("measuring the disks with large batches");
        let mut large = self.options.clone();
        (large.rate, large.burst, large.duration) =
            (Rate::Max, None, large.duration.min(Duration::from_secs(5)));
        (large.producers, large.batch_bytes, large.compression) =
            (large.producers.clamp(4, 16), 512 << 10, Codec::None);
        (large.record_size, large.payload_file, large.key_separator) = (Sizes::fixed(4 << 10), None, None);
        (large.keyed, large.verify, large.transaction, large.abort_every) = (false, false, 0, 0);
        (large.consumers, large.groups, large.commit, large.commit_interval, large.consumer_config) =
            (0, 1, false, None, None);
        (large.assignor, large.sticky) = (None, false);
        (large.processing_time, large.fetch_min_bytes, large.fetch_max_wait, large.limits) =
            Default::default();
        Ok(self.run(large)?.0.brokers)
    }
}

/// Why the application's records will not compress as the measured ones have.
fn unlike_compression(run: &RunOptions, traffic: &Traffic, measured: &Measured) -> Option<&'static str> {
    let batching = measured.batching().filter(|_| run.compression != Codec::None)?;
    if run.payload_file.is_none() && run.compressible.is_none() {
        Some(
            "generated values do not compress as yours do; name a sample with --payload-file, or use --compressible",
        )
    } else if traffic.repeats_values_in(batching.records_per_batch, measured.target.partitions) {
        Some(
            "the values of --payload-file repeat within a batch, and compress better than yours do; use a larger sample",
        )
    } else {
        (traffic.keyed.is_none()).then_some("with --transaction or --keys, batches do not compress as Java's do; find the disk space without them")
    }
}

pub fn fit(options: &FitOptions) -> Result<Verdict, RunError> {
    let mut run = options.run.clone();
    // The size of the batches decides the requests, and how well the records compress.
    run.sticky |= !run.keyed && run.keys == 0 && run.transaction == 0;
    let run = &run;
    let traffic = run.traffic().map_err(RunError::Options)?;
    let rate = traffic.offered_records_per_second().ok_or_else(|| {
        RunError::Options("fit needs producers with a --rate, such as 100000/s or 50MB/s".into())
    })?;
    if run.topic_config.iter().any(|(key, _)| key == "retention.ms") {
        return Err(RunError::Options(
            "--retention names the retention; remove --topic-config retention.ms".into(),
        ));
    }
    let json = run.json.as_deref().map(|path| Output::new(Kind::Result, path, &run.inputs())).transpose();
    let json = json.map_err(RunError::Options)?;
    let access = Arc::new(Access::of(run.command_config.as_deref()).map_err(RunError::Options)?);
    let interrupts = Interrupts::catch()?;
    let mut cluster = Cluster::new(&run.bootstrap_server, Some(&interrupts), access.clone());
    let brokers = cluster.running_brokers()?;
    let disks = Vec::from_iter(brokers.iter().map(|(id, address)| Disks::of(&mut cluster, *id, *address)));
    let mut prober = Prober { options: run.clone(), access, interrupts: &interrupts, brokers };

    let limits = Limits::new(run.limits.p99_max, run.limits.end_to_end_p99_max);
    let mut search = Search::from_rate(rate, limits, PRECISION);
    let mut probes = vec![prober.probe(rate, &mut search)?];
    let mut stopped = None;
    // One pause of a disk must not decide the answer.
    let mut next = if probes[0].violation.is_some() { Some(rate) } else { search.next() };
    while let Some(rate) = next {
        match prober.probe(rate, &mut search) {
            Ok(probe) => probes.push(probe),
            Err(error) => {
                let is_interrupted = matches!(error, RunError::Cluster(ClusterError::Interrupted));
                stopped = Some(if is_interrupted { "interrupted".into() } else { error.to_string() });
                break;
            }
        }
        next = search.next();
    }

    let sustained =
        probes.iter().filter(|probe| probe.violation.is_none()).map(|probe| probe.rate).fold(0.0, f64::max);
    // Of two probes at one rate, one that has missed it shows the limit more clearly.
    let is_held = |probe: &Probe| probe.measured.is_rate_held();
    // If no rate has helped, the lowest one says nothing about the application.
    let failed = probes
        .iter()
        .filter(|probe| probe.rate > sustained && (sustained > 0.0 || probe.rate >= probes[0].rate));
    let failed = failed.min_by(|a, b| a.rate.total_cmp(&b.rate).then(is_held(a).cmp(&is_held(b))));
    let symptoms = failed.map(|failed| Symptoms::of(&failed.measured, &failed.brokers, limits, sustained));
    let limit = symptoms.map(|symptoms| match Limit::of(&symptoms) {
        disk @ Limit::Disk { .. } if stopped.is_none() => {
            disk.beside(&prober.write_large_batches().unwrap_or_default())
        }
        limit => limit,
    });
    let mut space = Space::of(&probes[0].measured, &probes[0].brokers, options.retention, &disks);
    options.disk_bytes.into_iter().for_each(|bytes| space.plan_disks(bytes));
    unlike_compression(run, &traffic, &probes[0].measured)
        .into_iter()
        .for_each(|reason| space.leave_open(reason));
    let answer = Answer { probes: &probes, sustained, failed, limit, stopped, space };
    report::print(&answer.text())?;
    let verdict = answer.judgement(&search).print()?;
    if let Some(file) = json {
        let mut document = probes[0].document.clone();
        document["fit"] = answer.json(verdict, &search);
        file.write_or_keep(format!("{document:#}\n").as_bytes()).map_err(RunError::Options)?;
    }
    Ok(verdict)
}
