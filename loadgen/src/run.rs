//! The steps of `run`: create topics, start workers, measure, drain, verify and report.

mod lag;

use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use serde_json::json;

use crate::access::{Access, REPLY_TIMEOUT};
use crate::audit::{Audit, Seen, audit};
use crate::catch_up::{CatchUp, Lagging};
use crate::cli::RunOptions;
use crate::clock::Clock;
use crate::cluster::{Cluster, ClusterError, Placed, by_leader};
use crate::consumer::share_group::{self, Membership, ShareGroup};
use crate::host::{self, Reading};
use crate::leaders::Leaders;
use crate::ledger::{Acked, LedgerError, LedgerWriter, RunEntry, TransactionEntry};
use crate::measured::Measured;
use crate::observer::{Interrupts, Observer};
use crate::pause::Pauses;
use crate::payload::SplitMix;
use crate::plan::{From, Goal, Plan, ProducerId, Progress, Traffic, Window};
use crate::producer::Transactional;
use crate::report;
use crate::stats::Stats;
use crate::wire::request::{NewTopic, OffsetSpec};
use crate::worker::{self, ConsumerJob, Jobs, Outcome, ProducerJob};
use crate::{verify, wire};

/// How long to wait for leaders. A busy Kafka takes half a minute to create 2,000 partitions.
const LEADER_TIMEOUT: Duration = Duration::from_secs(90);
/// How long to wait for a topic to appear. A broker that has just joined its cluster receives the topic
/// metadata with a delay.
const TOPIC_METADATA_TIMEOUT: Duration = Duration::from_secs(3);
/// During a measurement, a leader that takes longer to report its offsets may have been replaced.
const HUNG_LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between checks of whether a share group has accepted all records.
const SHARE_DRAIN_INTERVAL: Duration = Duration::from_millis(100);
/// The delay between the last client connecting and the first scheduled record.
const HEAD_START_NS: u64 = 20_000_000;

/// Why a run could not be performed.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("{0}")]
    Options(String),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("worker: {0}")]
    Worker(String),
}

/// Runs all repeats, then prints and writes the result. Returns true if nothing was rejected, lost or corrupt.
pub fn run(options: &RunOptions) -> Result<bool, RunError> {
    let access = Arc::new(Access::of(options.command_config.as_deref()).map_err(RunError::Options)?);
    let interrupts = Interrupts::catch()?;
    let repeats = measure(options, &access, Some(&interrupts))?;
    let Some(pooled) = Measured::pooled(&repeats) else { return Ok(false) };
    if let Some(path) = &options.json {
        let document = report::document(&pooled, &repeats, config(options, &access, pooled.partitions));
        std::fs::write(path, format!("{document:#}\n")).map_err(|e| at(path, &e))?;
    }
    if let Some(path) = &options.hdr {
        report::write_hdr(path, &repeats).map_err(|e| at(path, &e))?;
    }
    report::print(&report::table(&pooled, &repeats))?;
    Ok(!pooled.has_failed())
}

/// Runs all repeats, and stops early after one that was interrupted or aborted.
pub fn measure(
    options: &RunOptions,
    access: &Arc<Access>,
    interrupts: Option<&Interrupts>,
) -> Result<Vec<Measured>, RunError> {
    let traffic = options.traffic().map_err(RunError::Options)?;
    if let Some(pid) = options.server_pid
        && host::process_cpu_ns(pid).is_none()
    {
        return Err(RunError::Options(format!("--server-pid {pid}: no such process on this machine")));
    }
    let mut cluster = Cluster::new(&options.bootstrap_server, interrupts, access.clone());
    let topics = options.topic_names();
    let prepared = prepare_topics(&mut cluster, options, &topics);
    let prepared = prepared.and_then(|placed| check_lifetime(access, &traffic).map(|()| placed));
    // Topics that a failed preparation created are deleted too, so that they do not affect the next measurement.
    let may_be_there = prepared.is_ok() || options.create_topics;
    let outcome =
        prepared.and_then(|placed| repeat(options, &traffic, &topics, placed, &mut cluster, interrupts));
    let deleted = if options.delete_topics && may_be_there { cluster.delete_topics(&topics) } else { Ok(()) };
    let repeats = outcome?;
    deleted?;
    Ok(repeats)
}

fn repeat(
    options: &RunOptions,
    traffic: &Traffic,
    topics: &[String],
    mut placed: Vec<Placed>,
    cluster: &mut Cluster<'_>,
    interrupts: Option<&Interrupts>,
) -> Result<Vec<Measured>, RunError> {
    let mut observer = Observer::new(options, interrupts)?;
    let mut repeats: Vec<Measured> = Vec::new();
    for _ in 0..options.repeats {
        let (placed, observer) = (&mut placed, &mut observer);
        let measured = match options.lag {
            Some(bytes) => lag::Phases { options, traffic, topics, placed, cluster, observer }.measure(bytes),
            None => offsets(cluster, topics, placed, traffic.from).and_then(|begin| {
                Repeat { options, traffic, topics, placed }.measure(begin, cluster, observer)
            }),
        };
        match measured {
            // Keep the repeats that finished before the interrupt.
            Err(RunError::Cluster(ClusterError::Interrupted)) if !repeats.is_empty() => break,
            measured => repeats.push(measured?),
        }
        if repeats.last().is_some_and(|m| m.interrupted || !m.errors.is_empty()) {
            break;
        }
    }
    observer.finish();
    Ok(repeats)
}

/// The offset of each partition, after waiting for it to have a leader.
fn offsets(
    cluster: &mut Cluster<'_>,
    topics: &[String],
    placed: &mut [Placed],
    from: From,
) -> Result<Vec<i64>, RunError> {
    let spec = if from == From::Earliest { OffsetSpec::Earliest } else { OffsetSpec::Latest };
    let offsets = cluster.offsets_with_retries(topics, placed, spec, LEADER_TIMEOUT);
    cluster.expect_failover();
    Ok(offsets?)
}

/// The total number of records between the two offsets of each partition.
fn growth(before: &[i64], after: &[i64]) -> u64 {
    before.iter().zip(after).map(|(before, after)| after.saturating_sub(*before).max(0) as u64).sum()
}

/// Checks the run's length against the SASL session lifetime. A broker closes connections that do not
/// re-authenticate in time, and this program never re-authenticates.
fn check_lifetime(access: &Access, traffic: &Traffic) -> Result<(), RunError> {
    let needed = traffic.warmup + traffic.duration + traffic.drain;
    match access.lifetime() {
        Some(lifetime) if lifetime < needed && !traffic.may_reconnect() => Err(RunError::Options(format!(
            "the broker closes authenticated connections after {lifetime:?} (connections.max.reauth.ms), \
             and a measurement may take {needed:?}: shorten --duration or use --reconnect"
        ))),
        _ => Ok(()),
    }
}

fn at(path: &std::path::Path, e: &io::Error) -> io::Error {
    io::Error::new(e.kind(), format!("{}: {e}", path.display()))
}

/// The effective workload as JSON. `partitions` is the total over all topics.
fn config(o: &RunOptions, access: &Access, partitions: usize) -> serde_json::Value {
    let topics = o.topic_names().len();
    let mut config = json!({
        "label": o.label, "bootstrap_server": o.bootstrap_server, "topics": topics, "partitions": partitions / topics.max(1),
        "topic_config": o.topic_config, "producers": o.producers, "consumers": o.consumers, "threads": o.threads,
        "record_size": o.record_size, "batch_bytes": o.batch_bytes, "linger_us": o.linger.as_micros() as u64,
        "in_flight": o.in_flight, "acks": format!("{:?}", o.acks).to_lowercase(), "compression": o.compression,
        "keys": o.keys, "cpus": o.cpus.as_ref().map(|c| &c.0), "rate": format!("{:?}", o.rate), "warmup_seconds": o.warmup.as_secs_f64(),
        "duration_seconds": o.duration.as_secs_f64(), "repeats": o.repeats, "verify": o.verify,
        "idempotent": o.idempotent, "from": o.from, "replay": o.replay, "replication_factor": o.replication_factor,
        "fetch_max_bytes": o.fetch_max_bytes, "partition_fetch_bytes": o.partition_fetch_bytes, "ledger": o.ledger.is_some(),
        "lag_bytes": o.lag, "reread": o.reread, "transaction": o.transaction, "abort_every": o.abort_every,
        "share_group": o.share_group, "share_max_records": o.share_group.as_ref().map(|_| o.share_max_records),
        "security_protocol": access.protocol().name(), "sasl_mechanism": access.mechanism(),
    });
    config["keyed"] = json!(o.keyed_settings());
    config["groups"] = json!(o.groups);
    config["compressible_percent"] = json!(o.compressible);
    config
}

fn prepare_topics(
    cluster: &mut Cluster<'_>,
    o: &RunOptions,
    topics: &[String],
) -> Result<Vec<Placed>, RunError> {
    let mut needed = vec![wire::METADATA, wire::LIST_OFFSETS, wire::PRODUCE, wire::FETCH];
    needed.extend(o.create_topics.then_some(wire::CREATE_TOPICS));
    needed.extend(o.delete_topics.then_some(wire::DELETE_TOPICS));
    needed.extend(o.is_idempotent().then_some(wire::INIT_PRODUCER_ID));
    if o.transaction > 0 {
        needed.extend([wire::FIND_COORDINATOR, wire::ADD_PARTITIONS_TO_TXN, wire::END_TXN]);
    }
    cluster.check_versions(&needed)?;
    if o.share_group.is_some() {
        share_group::check_support(cluster)?;
    }
    if o.create_topics {
        let new = |name| NewTopic {
            name,
            partitions: o.partitions as i32,
            replication: o.replication_factor,
            configs: &o.topic_config,
        };
        let wanted: Vec<_> = topics.iter().map(|t| new(t.as_str())).collect();
        for chunk in wanted.chunks(100) {
            cluster.create_topics(chunk)?;
        }
    }
    let placed =
        cluster.placement(topics, if o.create_topics { LEADER_TIMEOUT } else { TOPIC_METADATA_TIMEOUT })?;
    let asked = topics.len() * o.partitions as usize;
    if o.create_topics && placed.len() != asked {
        try_eprintln!(
            "thalweg-loadgen: using {} partitions instead of {asked}, because a topic already exists",
            placed.len()
        );
    }
    Ok(placed)
}

/// One repeat: a warm-up, a measurement window and a drain.
struct Repeat<'a> {
    options: &'a RunOptions,
    traffic: &'a Traffic,
    topics: &'a [String],
    placed: &'a [Placed],
}

/// The end offsets and CPU readings at the start or the end of the measurement window.
struct Edge {
    offsets: Option<Vec<i64>>,
    at: Instant,
    cpu: Reading,
}

impl Repeat<'_> {
    /// `begin` holds the offset at which consumers start, for each partition.
    fn measure(
        &self,
        begin: Vec<i64>,
        cluster: &mut Cluster<'_>,
        observer: &mut Observer<'_>,
    ) -> Result<Measured, RunError> {
        let lag_records = match self.traffic.goal {
            Goal::CatchUp => {
                Some(growth(&begin, &offsets(cluster, self.topics, &mut self.placed.to_vec(), From::Latest)?))
            }
            _ => None,
        };
        let join = |name| Membership::join(name, self.options, self.placed, cluster);
        let mut membership = self.options.share_group.as_deref().map(join).transpose()?;
        let group = membership.as_ref().map(|membership| membership.group.clone());
        let jobs =
            divide(self.traffic, group.is_some(), self.placed, self.options.threads as usize, self.cpus());
        let lanes = jobs.iter().map(|j| j.producers.len()).sum();
        let plan = Arc::new(self.plan(begin, group, cluster, lanes, jobs.len())?);
        let gates = Arc::new((Barrier::new(jobs.len() + 1), Barrier::new(jobs.len() + 1)));
        let mut workers = Vec::new();
        for (number, jobs) in jobs.into_iter().enumerate() {
            workers.push(worker::spawn(plan.clone(), number, jobs, gates.clone())?);
        }
        gates.0.wait();
        let window = plan.window.get_or_init(|| Window::new(plan.clock.now() + HEAD_START_NS, self.traffic));
        gates.1.wait();
        observer.begin(&plan);
        let stopped = observer.until(&plan, window, || window.start_ns.min(window.end_ns()))?;
        let (before, started) = (self.edge(cluster, &plan), SystemTime::now());
        observer.open_window(&plan, window);
        let interrupted = stopped || observer.until(&plan, window, window_end(&plan, window))?;
        let over_time = observer.close_window(&plan);
        let after = self.edge(cluster, &plan);
        self.drain(cluster, &plan, &workers, observer)?;
        let outcomes = collect(workers)?;
        let mut measured = self.measured(&before, &after, window, outcomes.iter());
        (measured.interrupted, measured.started) = (interrupted, started);
        measured.pauses = pauses(&plan, window, &measured.stats);
        measured.keep_over_time(over_time);
        let seconds = plan.lagging.is_empty().then_some(measured.window_seconds);
        measured.catch_ups.extend(lag_records.map(|lag_records| CatchUp { lag_records, seconds }));
        measured.errors.extend(membership.as_mut().and_then(Membership::leave));
        if self.options.verify {
            measured.audit = Some(self.verify_records(&plan, outcomes)?);
        }
        Ok(measured)
    }

    fn cpus(&self) -> &[usize] {
        self.options.cpus.as_ref().map_or(&[], |c| c.0.as_slice())
    }

    fn plan(
        &self,
        begin: Vec<i64>,
        share_group: Option<Arc<ShareGroup>>,
        cluster: &mut Cluster<'_>,
        lanes: usize,
        workers: usize,
    ) -> Result<Plan, RunError> {
        let clock = Clock::start();
        let run = SplitMix(clock.unix_us(0) as u64 ^ u64::from(std::process::id())).next_u64() as u32;
        let (mut producer_ids, mut transactional) = (Vec::new(), Vec::new());
        for lane in 0..if self.traffic.idempotent { lanes } else { 0 } {
            if self.traffic.transaction_records > 0 {
                let id = format!("thalweg-loadgen-{run:08x}-{lane}");
                transactional.push(Transactional { coordinator: cluster.find_coordinator(&id)?, id });
            }
            let (id, epoch) = cluster.init_producer_id(transactional.last())?;
            producer_ids.push(ProducerId { id, epoch });
        }
        let entry = RunEntry {
            run,
            record_bytes: self.traffic.record_bytes,
            partitions: self.placed.iter().map(|p| (self.topics[p.topic].clone(), p.partition)).collect(),
            may_abandon_batches: self.traffic.may_abandon_batches(cluster.has_peers()),
        };
        let ledger = self.options.ledger.as_deref().map(|p| LedgerWriter::open(p, &entry)).transpose()?;
        Ok(Plan {
            access: cluster.access().clone(),
            clock,
            run,
            traffic: self.traffic.clone(),
            topics: self.topics.to_vec(),
            placed: self.placed.to_vec(),
            leaders: Leaders::start(cluster, self.topics, self.placed)?,
            begin,
            share_group,
            producer_ids,
            transactional,
            window: OnceLock::new(),
            progress: (0..workers).map(|_| Progress::default()).collect(),
            producers_left: AtomicUsize::new(lanes),
            targets: OnceLock::new(),
            lagging: Lagging::all(if self.traffic.goal == Goal::CatchUp { self.placed.len() } else { 0 }),
            ledger,
            failed: AtomicBool::new(false),
        })
    }

    fn edge(&self, cluster: &mut Cluster<'_>, plan: &Plan) -> Edge {
        let before = Instant::now();
        let offsets = match self.traffic.producers {
            0 => None,
            // Transaction markers also take offsets.
            _ if self.traffic.transaction_records > 0 => None,
            // This thread notices the end of the window only after a delay.
            _ if self.traffic.goal != Goal::None => None,
            // Throughput falls back to acknowledgements, and the report says so.
            _ => end_offsets(cluster, plan).ok(),
        };
        // The broker read its offsets between the request and now, so use the midpoint.
        Edge { offsets, at: before + before.elapsed() / 2, cpu: Reading::take(self.options.server_pid) }
    }

    /// Waits for the workers, and tells consumers where to stop once every producer is done.
    fn drain(
        &self,
        cluster: &mut Cluster<'_>,
        plan: &Plan,
        workers: &[JoinHandle<io::Result<Outcome>>],
        observer: &mut Observer<'_>,
    ) -> Result<(), RunError> {
        let mut next_check = Instant::now();
        while !workers.iter().all(JoinHandle::is_finished) {
            let done = plan.producers_left.load(Ordering::Acquire) == 0;
            let both = self.traffic.producers > 0 && self.traffic.consumers > 0;
            if done
                && both
                && plan.targets.get().is_none()
                && let Ok(ends) = end_offsets(cluster, plan)
            {
                plan.targets.get_or_init(|| ends);
            }
            if observer.wait(Duration::from_millis(5))? && plan.targets.get().is_none() {
                plan.targets.get_or_init(|| vec![0; plan.placed.len()]);
            }
            if let (Some(group), Some(ends)) = (&plan.share_group, plan.targets.get())
                && Instant::now() >= next_check
            {
                group.check_drained(cluster, &plan.begin, ends);
                next_check = Instant::now() + SHARE_DRAIN_INTERVAL;
            }
            observer.look(plan)?;
        }
        Ok(())
    }

    fn measured<'o>(
        &self,
        before: &Edge,
        after: &Edge,
        window: &Window,
        outcomes: impl Iterator<Item = &'o Outcome>,
    ) -> Measured {
        let seconds = after.at.duration_since(before.at).as_secs_f64();
        let (mut stats, mut worker_busy, mut worker_starved, mut errors) =
            (Stats::default(), Vec::new(), Vec::new(), Vec::new());
        for o in outcomes {
            stats.merge(&o.stats);
            worker_busy.push(o.busy);
            worker_starved.push(o.starved);
            errors.extend(o.errors.iter().cloned());
        }
        let ticks = host::ticks_per_second() as f64 * seconds.max(1e-9);
        let cores = before.cpu.busy_ticks.iter().zip(&after.cpu.busy_ticks);
        Measured {
            stats,
            window_seconds: window.end_ns().saturating_sub(window.start_ns) as f64 / 1e9,
            broker: before.offsets.as_ref().zip(after.offsets.as_ref()).map(|(a, b)| (growth(a, b), seconds)),
            own_cpu_ns: after.cpu.own_cpu_ns.saturating_sub(before.cpu.own_cpu_ns),
            server_cpu_ns: before
                .cpu
                .server_cpu_ns
                .zip(after.cpu.server_cpu_ns)
                .map(|(a, b)| b.saturating_sub(a)),
            server_resident_bytes: self.options.server_pid.and_then(host::resident_bytes),
            server_resident_bytes_peak: None,
            over_time: Vec::new(),
            core_busy: cores.map(|(a, b)| b.saturating_sub(*a) as f64 / ticks).collect(),
            worker_busy,
            worker_starved,
            driver: self.traffic.driver,
            pauses: Pauses::default(),
            interrupted: false,
            catch_ups: Vec::new(),
            errors,
            record_bytes: self.traffic.record_bytes,
            partitions: self.placed.len(),
            is_open_loop: self.traffic.rate.records_per_second(self.traffic.record_bytes).is_some(),
            started: SystemTime::now(),
            finished: SystemTime::now(),
            audit: None,
        }
    }

    /// Compares acknowledgements with what the consumers saw; without consumers, with what the log now holds.
    /// Each group is verified separately, and the result is that of the group with the most faults.
    fn verify_records(&self, plan: &Plan, outcomes: Vec<Outcome>) -> Result<Audit, RunError> {
        let mut acked: Vec<(u32, Acked)> = Vec::new();
        let mut transacted: Vec<(u32, TransactionEntry)> = Vec::new();
        let mut seen = vec![Seen::default(); self.traffic.groups];
        for o in outcomes {
            transacted.extend(o.transacted.into_iter().map(|t| (plan.run, t)));
            acked.extend(o.acked.iter().map(|a| (plan.run, *a)));
            seen.iter_mut().zip(o.seen).for_each(|(all, of_worker)| all.merge(of_worker));
        }
        if self.traffic.consumers == 0 {
            let log = verify::Written {
                topics: &plan.topics,
                placed: plan.leaders.locate(&plan.placed),
                begin: plan.begin.clone(),
                run: plan.run,
                committed: self.traffic.committed,
                driver: self.traffic.driver,
            };
            seen[0] =
                verify::read_back(log, verify::READ_TIMEOUT, &self.options.bootstrap_server, &plan.access)?;
        }
        let abandoning = self.traffic.may_abandon_batches(plan.leaders.has_peers()).then_some(plan.run);
        let run_audit = |seen| audit(&acked, &transacted, abandoning.as_slice(), seen);
        let Some(group) = &plan.share_group else {
            return Ok(seen.into_iter().map(run_audit).max_by_key(Audit::faults).unwrap_or_default());
        };
        let (acceptances, mut seen) = (group.acceptances(), seen.swap_remove(0));
        acceptances.keep_accepted(&mut seen);
        Ok(acceptances.add_repeats(run_audit(seen)))
    }
}

/// Returns a function that gives the end of the measurement window. It ends the writing of a backlog once
/// that is complete, or has made no progress for the drain time.
fn window_end<'p>(plan: &'p Plan, window: &'p Window) -> impl Fn() -> u64 + 'p {
    let progress = Cell::new((0, window.start_ns));
    move || {
        if matches!(plan.traffic.goal, Goal::Backlog { .. }) {
            let now = plan.clock.now();
            let settled: u64 = plan.progress.iter().map(|p| p.settled_batches.load(Ordering::Relaxed)).sum();
            if settled > progress.get().0 {
                progress.set((settled, now));
            }
            let is_stalled = now.saturating_sub(progress.get().1) > plan.traffic.drain.as_nanos() as u64;
            if is_stalled || plan.producers_left.load(Ordering::Acquire) == 0 {
                window.cut(now);
            }
        }
        window.end_ns()
    }
}

/// Requests the end offsets from the current leaders, without waiting for an election.
fn end_offsets(cluster: &mut Cluster<'_>, plan: &Plan) -> Result<Vec<i64>, ClusterError> {
    let mut placed = plan.leaders.locate(&plan.placed);
    let timeout = if plan.leaders.has_peers() { HUNG_LEADER_TIMEOUT } else { REPLY_TIMEOUT };
    cluster.within(timeout, |cluster| {
        cluster.offsets_with_retries(&plan.topics, &mut placed, OffsetSpec::Latest, Duration::ZERO)
    })
}

fn pauses(plan: &Plan, window: &Window, stats: &Stats) -> Pauses {
    Pauses::of(&stats.stops, window.start_ns..plan.clock.now(), |index| {
        let placed = &plan.placed[*index as usize];
        format!("{}-{}", plan.topics[placed.topic], placed.partition)
    })
}

/// Waits for every worker, and returns the first error, if any.
pub fn collect(workers: Vec<JoinHandle<io::Result<Outcome>>>) -> Result<Vec<Outcome>, RunError> {
    let mut out = Vec::new();
    for w in workers {
        let joined =
            w.join().map_err(|_panic| RunError::Worker("panicked (see the message above)".into()))?;
        out.push(joined.map_err(|e| RunError::Worker(e.to_string()))?);
    }
    Ok(out)
}

/// Distributes producers and consumers over the workers. Each gets one task (lane) per broker that leads any
/// of its partitions; a keyed producer or a share group member gets a single task.
fn divide(
    traffic: &Traffic,
    is_share_group: bool,
    placed: &[Placed],
    threads: usize,
    cpus: &[usize],
) -> Vec<Jobs> {
    let by_leader = by_leader(placed);
    let lanes: Vec<Vec<u32>> = match traffic.keyed {
        Some(_) => vec![(0..placed.len() as u32).collect()],
        None => by_leader.values().cloned().collect(),
    };
    let of = (traffic.producers * lanes.len()) as u32;
    let mut producers = Vec::new();
    for _ in 0..traffic.producers {
        for partitions in &lanes {
            producers.push(ProducerJob {
                number: producers.len() as u32,
                of,
                partitions: partitions.clone(),
            });
        }
    }
    let (mut consumers, members) = (Vec::new(), if is_share_group { traffic.consumers } else { 0 });
    for partitions in by_leader.values().filter(|_| !is_share_group) {
        // A consumer without a partition would have nothing to do.
        for c in 0..traffic.consumers.min(partitions.len()) {
            let share: Vec<u32> = partitions.iter().copied().skip(c).step_by(traffic.consumers).collect();
            consumers
                .extend((0..traffic.groups).map(|group| ConsumerJob { group, partitions: share.clone() }));
        }
    }
    let mut jobs = vec![Jobs::default(); threads.min((producers.len() + consumers.len() + members).max(1))];
    let count = jobs.len();
    for (i, job) in jobs.iter_mut().enumerate() {
        job.cpu = (!cpus.is_empty()).then(|| cpus[i % cpus.len()]);
    }
    producers.into_iter().enumerate().for_each(|(i, p)| jobs[i % count].producers.push(p));
    consumers.into_iter().enumerate().for_each(|(i, c)| jobs[count - 1 - i % count].consumers.push(c));
    (0..members).for_each(|i| jobs[count - 1 - i % count].members.push(i));
    jobs
}
