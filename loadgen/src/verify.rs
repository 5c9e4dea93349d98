//! `verify --ledger`: reads the partitions that a ledger names from their beginning
//! to their end, and audits them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, OnceLock};
use std::time::Duration;

use serde_json::json;

use crate::access::Access;
use crate::audit::{Audit, Seen, audit};
use crate::budget::Budget;
use crate::catch_up::Lagging;
use crate::cli::VerifyOptions;
use crate::clock::Clock;
use crate::cluster::{Cluster, Placed, by_leader};
use crate::compress::Codec;
use crate::consumer::Processors;
use crate::driver::{Driver, DriverChoice};
use crate::leaders::Leaders;
use crate::ledger::{self, Acked, Ledger};
use crate::output::{Kind, Output};
use crate::payload::Source;
use crate::plan::{From, Goal, Plan, Progress, Traffic, Window};
use crate::report;
use crate::run::{RunError, collect};
use crate::units::Rate;
use crate::wire::error;
use crate::wire::request::OffsetSpec;
use crate::worker::{self, ConsumerJob, Jobs};

/// How often reading begins again because retention has removed the records that it was about to read.
const READ_ATTEMPTS: usize = 5;
pub const READ_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to wait for a leader. It exceeds a ZooKeeper session timeout, after which a killed broker is replaced.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The other reason why a `read_committed` consumer does not reach the end.
pub const OPEN_TRANSACTION: &str = ", or wait until no transaction is open in the topic";

fn reading(driver: Driver, timeout: Duration, committed: bool) -> Traffic {
    Traffic {
        driver,
        producers: 0,
        consumers: 1,
        groups: 1,
        source: Source::fixed(1),
        record_bytes: 1,
        batch_bytes: 1,
        linger: Duration::ZERO,
        in_flight: 1,
        acks: -1,
        codec: Codec::None,
        keys: 0,
        keyed: None,
        compressible_percent: None,
        rate: Rate::Max,
        burst: None,
        processing_time: Duration::ZERO,
        assignor: None,
        fetch_min_bytes: 1,
        fetch_max_wait_ms: 100,
        warmup: Duration::ZERO,
        duration: timeout,
        goal: Goal::None,
        drain: Duration::ZERO,
        from: From::Earliest,
        replay: false,
        fetch_max_bytes: 8 << 20,
        partition_fetch_bytes: 1 << 20,
        verifiable: true,
        reconnect: false,
        idempotent: false,
        transaction_records: 0,
        abort_every: 0,
        committed,
        shares_clock: false,
    }
}

/// The partitions and records to read back.
#[derive(Clone)]
pub struct Written<'a> {
    pub topics: &'a [String],
    pub placed: Vec<Placed>,
    /// The offset to start reading at, for each of `placed`.
    pub begin: Vec<i64>,
    /// The run id, or 0 if records of several runs are expected.
    pub run: u32,
    /// Whether to read with `read_committed`, which skips aborted transactions.
    pub committed: bool,
    pub driver: Driver,
}

/// Adds a likely cause to the audit of `acked`, if lost records lie before the `starts` of their logs.
pub fn explain_losses(starts: &[i64], acked: &[(u32, Acked)], audit: &mut Audit) {
    let below = |(_, a): &(u32, Acked)| {
        let start = starts.get(a.partition as usize).filter(|_| a.base_offset >= 0)?;
        Some((start - a.base_offset).clamp(0, a.count.into()) as u64)
    };
    let removed: u64 = acked.iter().filter_map(below).sum();
    if removed > 0 && audit.lost > 0 {
        let text =
            format!("{removed} records are below the log start offset, as after retention or DeleteRecords");
        audit.examples.insert(0, text);
    }
}

/// Reads the partitions up to their current end offsets. Returns what they hold, and their log start offsets.
pub fn read_back(
    mut written: Written<'_>,
    timeout: Duration,
    cluster: &mut Cluster<'_>,
) -> Result<(Seen, Vec<i64>), RunError> {
    cluster.expect_failover();
    cluster.relocate(written.topics, &mut written.placed)?;
    for _ in 0..READ_ATTEMPTS {
        let starts = cluster.offsets_with_retries(
            written.topics,
            &mut written.placed,
            OffsetSpec::Earliest,
            LEADER_TIMEOUT,
        )?;
        written.begin.iter_mut().zip(&starts).for_each(|(begin, start)| *begin = *start.max(begin));
        if let Some(seen) = read_once(written.clone(), timeout, cluster)? {
            return Ok((seen, starts));
        }
    }
    Err(RunError::Worker(
        "the broker removes records faster than they are read back; raise the topic's retention".into(),
    ))
}

/// Returns `None` if the start of a log overtook the reader.
fn read_once(
    written: Written<'_>,
    timeout: Duration,
    cluster: &mut Cluster<'_>,
) -> Result<Option<Seen>, RunError> {
    let Written { topics, mut placed, begin, run, committed, driver } = written;
    let ends = cluster.offsets_with_retries(topics, &mut placed, OffsetSpec::Latest, LEADER_TIMEOUT)?;
    let plan = Arc::new(Plan {
        access: cluster.access().clone(),
        clock: Clock::start(),
        run,
        traffic: reading(driver, timeout, committed),
        topics: topics.to_vec(),
        leaders: Leaders::start(cluster, topics, &placed)?,
        placed,
        begin,
        share_group: None,
        consumer_groups: Vec::new(),
        producer_ids: Vec::new(),
        transactional: Vec::new(),
        window: OnceLock::new(),
        progress: vec![Progress::default()],
        producers_left: AtomicUsize::new(0),
        targets: OnceLock::new(),
        lagging: Lagging::default(),
        processors: Processors::default(),
        ledger: None,
        budget: Arc::new(Budget::new(None)),
        failed: AtomicBool::new(false),
    });
    plan.targets.get_or_init(|| ends);
    let gates = Arc::new((Barrier::new(2), Barrier::new(2)));
    let consumers = by_leader(&plan.placed).into_values().map(|partitions| ConsumerJob {
        group: 0,
        member: 0,
        partitions,
    });
    let jobs = Jobs { consumers: consumers.collect(), ..Jobs::default() };
    let worker = worker::spawn(plan.clone(), 0, jobs, gates.clone())?;
    gates.0.wait();
    let window = plan.window.get_or_init(|| Window::new(plan.clock.now(), &plan.traffic));
    gates.1.wait();
    let is_overtaken = || plan.progress[0].is_out_of_range.load(Ordering::Relaxed);
    let mut waited = Ok(());
    while !worker.is_finished() && !is_overtaken() && waited.is_ok() {
        waited = cluster.pause(Duration::from_millis(5));
    }
    window.cut(plan.clock.now());
    let outcomes = collect(vec![worker])?;
    if waited.is_err() {
        return Err(RunError::Options("interrupted while they were read back".into()));
    }
    if is_overtaken() {
        return Ok(None);
    }
    if plan.clock.now() >= timeout.as_nanos() as u64 {
        return Err(RunError::Worker(format!(
            "reading the records back did not finish within {timeout:?}; raise --timeout{}",
            if committed { OPEN_TRANSACTION } else { "" }
        )));
    }
    let mut seen = Seen::default();
    for outcome in outcomes {
        if let Some(error) = outcome.errors.into_iter().next() {
            return Err(RunError::Worker(error));
        }
        outcome.seen.into_iter().for_each(|of_group| seen.merge(of_group));
    }
    Ok(Some(seen))
}

/// Replaces each run's partition indices with indices into the list of all runs' partitions, and returns that list.
fn unify(ledger: &mut Ledger) -> Result<Vec<(String, i32)>, RunError> {
    let mut all: BTreeMap<(String, i32), u32> = BTreeMap::new();
    for key in ledger.runs.iter().flat_map(|r| &r.partitions) {
        all.entry(key.clone()).or_insert(0);
    }
    all.values_mut().enumerate().for_each(|(i, slot)| *slot = i as u32);
    let in_transactions =
        ledger.transactions.iter_mut().flat_map(|(run, t)| t.batches.iter_mut().map(|a| (*run, a)));
    for (run, a) in ledger.acked.iter_mut().map(|(run, a)| (*run, a)).chain(in_transactions) {
        let entry = ledger.runs.iter().find(|r| r.run == run);
        let key = entry.and_then(|r| r.partitions.get(a.partition as usize));
        a.partition = *key.and_then(|k| all.get(k)).ok_or_else(|| {
            RunError::Options(format!("the ledger acknowledges partition {} of an unknown run", a.partition))
        })?;
    }
    Ok(all.into_keys().collect())
}

/// Looks up the leader of each (topic, partition) of the ledger, in the ledger's order.
fn place(
    cluster: &mut Cluster<'_>,
    wanted: &[(String, i32)],
) -> Result<(Vec<String>, Vec<Placed>), RunError> {
    let mut topics: Vec<String> = wanted.iter().map(|w| w.0.clone()).collect();
    topics.dedup();
    let found = cluster.placement(&topics, LEADER_TIMEOUT).map_err(|e| {
        let listed = cluster.metadata(&topics).map_or(Vec::new(), |metadata| metadata.topics);
        match listed.iter().find(|topic| topic.error == error::UNKNOWN_TOPIC_OR_PARTITION) {
            Some(topic) => RunError::Options(format!(
                "topic {} of the ledger does not exist: its records are gone, or --bootstrap-server names another cluster",
                topic.name
            )),
            None => e.into(),
        }
    })?;
    let mut placed = Vec::new();
    for (topic, partition) in wanted {
        let here = found.iter().find(|p| &topics[p.topic] == topic && p.partition == *partition);
        let missing = || RunError::Options(format!("the broker has no partition {topic}-{partition}"));
        placed.push(here.cloned().ok_or_else(missing)?);
    }
    Ok((topics, placed))
}

/// Returns true if every acknowledged record in the ledger is present and intact.
pub fn verify(options: &VerifyOptions) -> Result<bool, RunError> {
    let inputs = Vec::from_iter(options.command_config.as_deref().into_iter().chain([&*options.ledger]));
    let output = options.json.as_deref().map(|path| Output::new(Kind::Verification, path, &inputs));
    let output = output.transpose().map_err(RunError::Options)?;
    let mut ledger = ledger::read(&options.ledger)?;
    if ledger.runs.is_empty() {
        return Err(RunError::Options(format!("{} contains no run", options.ledger.display())));
    }
    let wanted = unify(&mut ledger)?;
    let access = Arc::new(Access::of(options.command_config.as_deref()).map_err(RunError::Options)?);
    let mut cluster = Cluster::new(&options.bootstrap_server, None, access);
    cluster.expect_failover();
    let (topics, placed) = place(&mut cluster, &wanted)?;
    let begin = vec![0; placed.len()];
    let committed = !ledger.transactions.is_empty();
    let driver = DriverChoice::Auto.resolve();
    let written = Written { topics: &topics, placed, begin, run: 0, committed, driver };
    let (mut seen, starts) = read_back(written, options.timeout, &mut cluster)?;
    seen.keep_runs(&Vec::from_iter(ledger.runs.iter().map(|r| r.run)));
    let abandoning: Vec<u32> = ledger.runs.iter().filter(|r| r.may_abandon_batches).map(|r| r.run).collect();
    let mut verdict = audit(&ledger.acked, &ledger.transactions, &abandoning, seen);
    explain_losses(&starts, &ledger.acked, &mut verdict);
    if verdict.found == 0 && verdict.lost > 0 {
        let hint = "no record was found at all: check that --bootstrap-server names the cluster of the run";
        verdict.examples.push(hint.into());
    }
    let document = format!("{:#}\n", json!({ "audit": verdict, "clean": verdict.is_clean() }));
    let written = output.map(|output| output.write_or_keep(document.as_bytes())).transpose();
    report::print(&described(&verdict, &ledger))?;
    written.map_err(RunError::Options)?;
    Ok(verdict.is_clean())
}

fn described(verdict: &Audit, ledger: &Ledger) -> String {
    let mut lines = vec![report::verdict(verdict)];
    lines.extend(verdict.examples.iter().map(|example| format!("  {example}")));
    if ledger.torn_bytes > 0 {
        let torn = ledger.torn_bytes;
        lines.push(format!("  the ledger ends in a torn entry of {torn} bytes, which was ignored"));
    }
    lines.join("\n") + "\n"
}
