//! `merge`: adds the results of instances that loaded one cluster at the same time, usually from several machines.
//!
//! Each [`instance`] is read back, and each repeat is added over its common [`window`]. The output is an ordinary
//! result, which `report` and `compare` read.

mod instance;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use serde_json::{Value, json};

use crate::measured::{Code, LogGrowth, Measured, Target, Warning};
use crate::output::Kind;
use crate::run::{Outputs, RunError};
use crate::units::Rate;
use instance::{Instance, field};
use window::CommonWindow;

/// The options of producers that a merged result can record only once.
const WORKLOAD: [&str; 11] = [
    "record_size",
    "record_sizes",
    "payload_content",
    "batch_bytes",
    "linger_us",
    "in_flight",
    "acks",
    "compression",
    "keyed",
    "idempotent",
    "transaction",
];

/// The options of consumers, which the result takes from the first instance that has any.
const CONSUMER_OPTIONS: [&str; 7] = [
    "group",
    "share_group",
    "share_max_records",
    "from",
    "replay",
    "fetch_max_bytes",
    "partition_fetch_bytes",
];

#[derive(Debug, Args)]
pub struct MergeOptions {
    /// Results of `run --json`, one for each instance
    #[arg(value_name = "RESULT", required = true, num_args = 2..)]
    pub results: Vec<PathBuf>,
    /// Write the merged result, with full histograms, as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write the merged histograms as an HdrHistogram log
    #[arg(long, value_name = "FILE")]
    pub hdr: Option<PathBuf>,
}

/// Prints and writes the merged result. Returns true if no instance has failed.
pub fn merge(options: &MergeOptions) -> Result<bool, RunError> {
    let merge = || {
        let inputs = Vec::from_iter(options.results.iter().map(PathBuf::as_path));
        let outputs =
            Outputs::new(Kind::MergedResult, options.json.as_deref(), options.hdr.as_deref(), &inputs)?;
        let instances = inputs.into_iter().map(Instance::read).collect::<Result<Vec<_>, _>>()?;
        check(&instances)?;
        let mut config = config(&instances);
        let repeats = repeats(&instances, &Arc::new(target(&config, &instances)))?;
        config["repeats"] = json!(repeats.len());
        config["duration_seconds"] =
            json!(repeats.iter().map(|m| m.window_seconds).sum::<f64>() / repeats.len() as f64);
        outputs.publish(&repeats, &config)
    };
    merge().map_err(RunError::Options)
}

/// Refuses results whose sum would mean nothing.
fn check(instances: &[Instance]) -> Result<(), String> {
    let pairs =
        instances.iter().enumerate().flat_map(|(at, a)| instances[at + 1..].iter().map(move |b| (a, b)));
    for (a, b) in pairs {
        let is_open_loop = |instance: &Instance| instance.config["rate"] != "Max";
        let reason = if a.repeats[0].run_ids.iter().any(|run| b.repeats[0].run_ids.contains(run)) {
            "contain the same run, which would be counted twice"
        } else if a.config["cluster_id"] != b.config["cluster_id"] {
            "were measured on different clusters; `report` and `compare` show such results side by side"
        } else if a.has_producers() && b.has_producers() && is_open_loop(a) != is_open_loop(b) {
            "measure latency differently, because only one has a --rate"
        } else {
            continue;
        };
        return Err(format!("{} and {} {reason}", a.name, b.name));
    }
    Ok(())
}

/// The configuration of the first instance with producers, with the clients and rates of all.
fn config(instances: &[Instance]) -> Value {
    let mut config = instances.iter().find(|one| one.has_producers()).unwrap_or(&instances[0]).config.clone();
    if let Some(consuming) = instances.iter().find(|one| one.has_consumers()) {
        CONSUMER_OPTIONS.into_iter().for_each(|name| config[name] = consuming.config[name].clone());
    }
    let all = || instances.iter().map(|one| &one.config);
    let total = |name| all().map(|config| field::<u64>(config, name)).sum::<u64>();
    for name in ["producers", "consumers", "threads"] {
        config[name] = json!(total(name));
    }
    config["instances"] = json!(all().map(|config| field::<u64>(config, "instances").max(1)).sum::<u64>());
    if let Some(rate) =
        all().filter_map(|config| config["rate_records_per_second"].as_f64()).reduce(|a, b| a + b)
    {
        (config["rate_records_per_second"], config["rate"]) =
            (json!(rate), json!(format!("{:?}", Rate::Records(rate))));
    }
    config["topics"] = json!(by_topic(instances, |config| field(config, "topics")));
    // Without a shared group, the consumers of each instance read every record.
    let mut shared = BTreeSet::new();
    let consuming = all().filter(|config| field::<u64>(config, "consumers") > 0).filter(|config| {
        config["group"].as_str().or(config["share_group"].as_str()).is_none_or(|group| shared.insert(group))
    });
    let groups = consuming.map(|config| field::<usize>(config, "groups")).sum::<usize>();
    config["groups"] = json!((groups / by_topic(instances, |_| 1)).max(1));
    config["consumers"] =
        json!(total("consumers").div_ceil(field(&config, "groups")).max(total("consumers").min(1)));
    config["commit"] = json!(all().any(|config| config["commit"] == true));
    config
}

/// The sum of a `count` over the distinct values of `--topic`.
fn by_topic(instances: &[Instance], count: fn(&Value) -> usize) -> usize {
    let counts = instances.iter().map(|one| (field::<String>(&one.config, "topic"), count(&one.config)));
    BTreeMap::from_iter(counts).values().sum()
}

fn target(config: &Value, instances: &[Instance]) -> Target {
    let producing = || instances.iter().filter(|one| one.has_producers());
    let differing = Vec::from_iter(
        WORKLOAD.into_iter().filter(|name| producing().any(|one| one.config[name] != config[name])),
    );
    let warning = format!(
        "the instances differ in {}; the result records the values of the first",
        differing.join(", ")
    );
    Target {
        partitions: by_topic(instances, |config| instance::target(config).partitions),
        warnings: Vec::from_iter((!differing.is_empty()).then(|| Warning::plain(warning))),
        ..instance::target(config)
    }
}

/// For each instance, whether its `--server-pid` adds processes. It is false for all if two lists overlap in part.
fn counted_servers(instances: &[Instance]) -> Vec<bool> {
    let mut seen = BTreeSet::new();
    let mut order = Vec::from_iter(
        instances.iter().map(|one| (&one.host, field::<Vec<i32>>(&one.config, "server_pids"))).enumerate(),
    );
    order.sort_by_key(|(_, (_, pids))| std::cmp::Reverse(pids.len()));
    let mut is_counted = vec![false; instances.len()];
    for (at, (host, pids)) in order {
        let new = pids.iter().filter(|pid| seen.insert((host, **pid))).count();
        if new > 0 && new < pids.len() {
            return vec![false; instances.len()];
        }
        is_counted[at] = new > 0;
    }
    is_counted
}

fn repeats(instances: &[Instance], target: &Arc<Target>) -> Result<Vec<Measured>, String> {
    let counts = || instances.iter().map(|one| one.repeats.len());
    let (count, is_counted) = (counts().min().unwrap_or(0), counted_servers(instances));
    let merged = |repeat: usize| {
        let all = Vec::from_iter(instances.iter().map(|one| &one.repeats[repeat]));
        let window = CommonWindow::of(&all).ok_or_else(|| {
            let which = if count > 1 { format!(" of repeat {}", repeat + 1) } else { String::new() };
            format!("the windows{which} do not overlap; give all instances the same --start-at, --warmup, --duration and --drain, and synchronize their clocks")
        })?;
        let mut sum = window::sum(&Vec::from_iter(all.iter().map(|m| window.cut(m))), &is_counted);
        let is_cut = !all.iter().all(|m| window.is_all_of(m));
        if is_cut {
            // A time series does not have these, so they would cover only the instances that were not cut.
            (sum.stats.service, sum.stats.slip, sum.stats.commit) = Default::default();
            sum.notes.extend(instances.iter().flat_map(|one| one.slip_warnings(repeat)));
        }
        if repeat + 1 == count {
            instances.iter().flat_map(|one| &one.repeats[count..]).for_each(|m| add_remarks(&mut sum, m));
        }
        let mut writers: BTreeMap<String, Vec<&Measured>> = BTreeMap::new();
        for one in instances.iter().filter(|one| one.has_producers()) {
            writers.entry(field(&one.config, "topic")).or_default().push(&one.repeats[repeat]);
        }
        let foreign = writers.values().filter_map(|parts| window::foreign_records(parts));
        sum.log_growth = foreign.reduce(LogGrowth::plus);
        let notes = [
            is_cut.then(|| {
                "the windows differ in start or length, so they were cut to the time that all measured, and latencies \
                 are within 2 %".to_string()
            }),
            (counts().max() > Some(count)).then(|| format!("only {count} repeats were measured by all instances")),
            sum.is_partial.then(|| "a result is an intermediate save of a run that had not ended".to_string()),
        ];
        sum.notes.extend(notes.into_iter().flatten().map(Warning::plain));
        Ok(Measured { target: target.clone(), ..sum })
    };
    (0..count).map(merged).collect()
}

/// Keeps the failures and warnings of a repeat that is left out, because the last one has those of its whole run.
fn add_remarks(sum: &mut Measured, surplus: &Measured) {
    sum.errors.extend_from_slice(&surplus.errors);
    let is_new = |note: &&Warning| note.code != Some(Code::RateNotHeld) && !sum.notes.contains(note);
    let notes = Vec::from_iter(surplus.notes.iter().filter(is_new).cloned());
    sum.notes.extend(notes);
}
