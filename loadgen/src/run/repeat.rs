//! One repeat of a run: it starts the workers, follows the warm-up, the window and the drain, and verifies.
//!
//! Until the window ends, this thread sends no request, so a broker that hangs cannot shift its readings.

use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use super::end_offsets::{growth, log_growth, targets};
use super::jobs::divide;
use super::{Results, RunError, collect, offsets, remarks};
use crate::audit::{Audit, Seen, audit};
use crate::catch_up::{CatchUp, Lagging};
use crate::cli::RunOptions;
use crate::clock::Clock;
use crate::cluster::{Cluster, ClusterError, Placed};
use crate::consumer::group::{ConsumerGroup, GroupMembership, GroupOptions};
use crate::consumer::share_group::{Membership, ShareGroup, ShareGroupOptions};
use crate::consumer::{Assignor, Processors};
use crate::host::{self, Reading};
use crate::leaders::Leaders;
use crate::ledger::{Acked, LedgerWriter, RunEntry, TransactionEntry};
use crate::measured::{self, Measured, Throttle, Warning};
use crate::observer::Observer;
use crate::over_time::{self, Interval};
use crate::pause::Pauses;
use crate::payload::SplitMix;
use crate::plan::{From, Goal, Plan, ProducerId, Progress, Traffic, Window};
use crate::producer::Transactional;
use crate::verify;
use crate::worker::{self, Outcome};

/// The interval between checks of whether a share group has accepted all records.
const SHARE_DRAIN_INTERVAL: Duration = Duration::from_millis(100);
/// The delay between the last client connecting and the first scheduled record.
const HEAD_START_NS: u64 = 20_000_000;
/// How long before `--start-at` the clients connect. A broker would close connections that are idle for long.
const CONNECT_LEAD: Duration = Duration::from_secs(5);

pub(super) struct Repeat<'a> {
    pub options: &'a RunOptions,
    pub traffic: &'a Traffic,
    pub topics: &'a [String],
    pub placed: &'a [Placed],
    /// The earlier repeats, with which this one is saved while it runs.
    pub results: &'a Results<'a>,
}

/// The groups that the consumers have joined.
struct Groups {
    share: Option<Arc<ShareGroup>>,
    consumer: Vec<Arc<ConsumerGroup>>,
}

type Workers = Vec<JoinHandle<io::Result<Outcome>>>;

impl Repeat<'_> {
    /// `begin` holds the offset at which consumers start, for each partition.
    pub fn measure(
        &self,
        begin: Vec<i64>,
        cluster: &mut Cluster<'_>,
        observer: &mut Observer<'_>,
    ) -> Result<Measured, RunError> {
        let join = |name| Membership::join(&self.share_group_options(name), self.placed, cluster);
        let mut membership = self.options.share_group.as_deref().map(join).transpose()?;
        let join = || {
            try_eprintln!("the consumers are joining their group");
            GroupMembership::join(&self.group_options(), self.placed, &begin, cluster)
        };
        let mut committing = self.options.commits().then(join).transpose()?;
        let groups = Groups {
            share: membership.as_ref().map(|membership| membership.group.clone()),
            consumer: committing.as_ref().map_or(Vec::new(), |membership| membership.groups.clone()),
        };
        self.await_start(cluster)?;
        let first_ends = offsets(cluster, self.topics, &mut self.placed.to_vec(), From::Latest)?;
        let (plan, workers) = self.start(begin, groups, cluster)?;
        committing.iter_mut().for_each(GroupMembership::start_counting);
        let window = plan.window.wait();
        let mut measured = self.follow_window(&plan, window, observer)?;
        self.drain(cluster, &plan, &workers, observer)?;
        measured.drain_over_time = observer.close_drain(&plan);
        let outcomes = collect(workers)?;
        add_outcomes(&mut measured, &plan, window, &outcomes);
        remarks::add(&mut measured, self.options, &plan, window);
        self.results.own_offsets.add(&measured.stats);
        if self.traffic.goal == Goal::CatchUp {
            let seconds = plan.lagging.is_empty().then_some(measured.window_seconds);
            measured.catch_ups.push(CatchUp { lag_records: growth(&plan.begin, &first_ends), seconds });
        }
        measured.errors.extend(membership.as_mut().and_then(Membership::leave));
        committing.into_iter().for_each(|membership| membership.leave(&mut measured));
        measured.log_growth = log_growth(cluster, &plan, &first_ends, &measured.stats);
        if self.options.verify {
            // Reading the records back can take longer than the run.
            self.results.save_partial(|| Some(measured.clone()));
            match self.verify_records(&plan, outcomes, cluster) {
                // A record that was not read is not known to be lost.
                Ok(audit)
                    if measured.stats.unread_consumers > 0
                        && audit.lost > 0
                        && audit.lost == audit.faults() =>
                {
                    measured.errors.push(format!(
                        "{} records could not be verified, because the consumers did not reach the end; raise --drain{}",
                        audit.lost,
                        if self.traffic.committed { verify::OPEN_TRANSACTION } else { "" }
                    ));
                }
                Ok(audit) => measured.audit = Some(audit),
                Err(e) => measured.errors.push(format!("the records could not be verified: {e}")),
            }
        }
        Ok(measured)
    }

    /// With `--start-at`, each repeat has a fixed slot, so that those of all instances coincide.
    fn start_at(&self) -> Option<SystemTime> {
        let slot = self.traffic.warmup + self.traffic.duration + self.traffic.drain + CONNECT_LEAD;
        self.options.start_at?.checked_add(slot.checked_mul(self.results.repeats.len() as u32)?)
    }

    fn group_options(&self) -> GroupOptions {
        let RunOptions { groups, consumers, .. } = *self.options;
        let commit_interval = self.options.effective_commit_interval().unwrap_or_default();
        GroupOptions {
            name: self.options.group.clone(),
            groups,
            consumers,
            topics: self.options.topic_names(),
            commit_interval,
            assignor: self.traffic.assignor.unwrap_or(Assignor::RoundRobin),
        }
    }

    fn share_group_options<'a>(&'a self, name: &'a str) -> ShareGroupOptions<'a> {
        let RunOptions { from, consumers, share_max_records: max_records, .. } = *self.options;
        ShareGroupOptions { name, topics: self.topics, from, consumers, max_records }
    }

    fn await_start(&self, cluster: &Cluster<'_>) -> Result<(), ClusterError> {
        let Some(delay) = self.start_at().and_then(|at| at.duration_since(SystemTime::now()).ok()) else {
            return Ok(());
        };
        try_eprintln!("the warm-up begins in {:.0} s", delay.as_secs_f64());
        cluster.pause(delay.saturating_sub(CONNECT_LEAD))
    }

    /// Starts the workers, and sets the window once all are connected.
    fn start(
        &self,
        begin: Vec<i64>,
        groups: Groups,
        cluster: &mut Cluster<'_>,
    ) -> Result<(Arc<Plan>, Workers), RunError> {
        let jobs = divide(
            self.traffic,
            groups.share.is_some() || self.options.commits(),
            self.placed,
            self.options.threads as usize,
            self.cpus(),
        );
        let lanes = jobs.iter().map(|j| j.producers.len()).sum();
        let plan = Arc::new(self.plan(begin, groups, cluster, lanes, jobs.len())?);
        let gates = Arc::new((Barrier::new(jobs.len() + 1), Barrier::new(jobs.len() + 1)));
        let mut workers = Vec::new();
        for (number, jobs) in jobs.into_iter().enumerate() {
            workers.push(worker::spawn(plan.clone(), number, jobs, gates.clone())?);
        }
        gates.0.wait();
        let given_ns = self.start_at().map_or(0, |at| plan.clock.at_time(at));
        let window = Window::new(given_ns.max(plan.clock.now() + HEAD_START_NS), self.traffic);
        if plan.failed.load(Ordering::Acquire) {
            // A worker that could not connect reports why when it is joined.
            window.cut(0);
        }
        plan.window.get_or_init(|| window);
        gates.1.wait();
        Ok((plan, workers))
    }

    /// Waits through the warm-up and the window, and returns what this thread has observed of them.
    fn follow_window(
        &self,
        plan: &Arc<Plan>,
        window: &Window,
        observer: &mut Observer<'_>,
    ) -> io::Result<Measured> {
        observer.begin(plan);
        let mut interrupted = observer.until(plan, window, || window.start_ns.min(window.end_ns()))?;
        let before = Reading::take(&self.options.server_pids());
        observer.open_window(plan, window);
        let end_ns = window_end(plan, window);
        let is_reported =
            !self.traffic.duration.is_zero() && !matches!(self.traffic.goal, Goal::Backlog { .. });
        while !interrupted && plan.clock.now() < end_ns() {
            let save_ns = plan.clock.now().saturating_add(self.options.save_interval.as_nanos() as u64);
            interrupted = observer.until(plan, window, || end_ns().min(save_ns))?;
            if is_reported
                && !interrupted
                && plan.clock.now() + self.options.save_interval.as_nanos() as u64 / 10 < end_ns()
            {
                self.results.save_partial(|| self.partial(plan, window, &before, observer.intervals()));
            }
        }
        let mut measured = self.observed(plan, window, &before, window.end_ns());
        measured.keep_over_time(observer.close_window(plan));
        Ok(Measured { interrupted, ..measured })
    }

    /// The measurement so far, from the time series: the workers hand over their exact histograms only at the end.
    fn partial(
        &self,
        plan: &Plan,
        window: &Window,
        before: &Reading,
        intervals: &[Interval],
    ) -> Option<Measured> {
        let seconds = intervals.last().map(|last| last.at_seconds + last.seconds)?;
        let mut measured = self.observed(plan, window, before, window.start_ns + (seconds * 1e9) as u64);
        measured.stats = over_time::stats_of(intervals.iter(), &(0.0..seconds));
        measured.throttle = throttle(plan);
        measured.keep_over_time(intervals.to_vec());
        let errors: u64 = intervals.iter().map(|interval| interval.errors).sum();
        measured
            .errors
            .extend((errors > 0).then(|| format!("{errors} records or fetches have failed so far")));
        Some(measured)
    }

    fn cpus(&self) -> &[usize] {
        self.options.cpus.as_ref().map_or(&[], |c| c.0.as_slice())
    }

    fn plan(
        &self,
        begin: Vec<i64>,
        groups: Groups,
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
            share_group: groups.share,
            consumer_groups: groups.consumer,
            producer_ids,
            transactional,
            window: OnceLock::new(),
            progress: (0..workers).map(|_| Progress::default()).collect(),
            producers_left: AtomicUsize::new(lanes),
            targets: OnceLock::new(),
            lagging: Lagging::all(if self.traffic.goal == Goal::CatchUp { self.placed.len() } else { 0 }),
            processors: Processors::of(self.traffic),
            ledger,
            budget: self.results.budget.clone(),
            failed: AtomicBool::new(false),
        })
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
                && let Ok(ends) = targets(cluster, plan)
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
            observer.look(plan);
        }
        Ok(())
    }

    /// A measurement of the window up to `end_ns` with the workload and the CPU readings, but without the workers' counts.
    fn observed(&self, plan: &Plan, window: &Window, before: &Reading, end_ns: u64) -> Measured {
        let pids = self.options.server_pids();
        let (after, seconds) = (Reading::take(&pids), end_ns.saturating_sub(window.start_ns) as f64 / 1e9);
        let ticks = host::ticks_per_second() as f64 * seconds.max(1e-9);
        let cores = before.busy_ticks.iter().zip(&after.busy_ticks);
        let server_cpu_ns = before.server_cpu_ns.zip(after.server_cpu_ns).map(|(a, b)| b.saturating_sub(a));
        let late = self
            .start_at()
            .and_then(|at| plan.clock.time_at(window.traffic_start_ns).duration_since(at).ok());
        let notes = [
            (server_cpu_ns.is_none() && !pids.is_empty()).then(|| {
                "a process of --server-pid has exited, so the brokers' CPU time is unknown".to_string()
            }),
            late.filter(|late| late.as_millis() > 0).map(|late| {
                format!(
                    "the run began {:.2} s after --start-at; allow more time to prepare",
                    late.as_secs_f64()
                )
            }),
        ];
        Measured {
            window_seconds: seconds,
            offered_records_per_second: self.traffic.offered_records_per_second(),
            linger: self.traffic.linger,
            open_batches: measured::open_batches(
                self.traffic.producers,
                self.traffic.keyed.is_some(),
                &self.results.target,
            ),
            own_cpu_ns: after.own_cpu_ns.saturating_sub(before.own_cpu_ns),
            server_cpu_ns,
            server_resident_bytes: host::sum_over(&pids, host::resident_bytes),
            // The kernel counts whole ticks, which can exceed a short window.
            core_busy: cores.map(|(a, b)| (b.saturating_sub(*a) as f64 / ticks).min(1.0)).collect(),
            notes: notes.into_iter().flatten().map(Warning::plain).collect(),
            record_bytes: plan.value_bytes(),
            is_open_loop: self.traffic.rate.records_per_second(self.traffic.record_bytes).is_some(),
            run_ids: vec![plan.run],
            ..Measured::new(
                self.results.target.clone(),
                self.traffic.driver,
                plan.clock.time_at(window.start_ns),
            )
        }
    }

    /// Compares acknowledgements with what the consumers saw; without consumers, with what the log now holds.
    /// Each group is verified separately, and the result is that of the group with the most faults.
    fn verify_records(
        &self,
        plan: &Plan,
        outcomes: Vec<Outcome>,
        cluster: &mut Cluster<'_>,
    ) -> Result<Audit, RunError> {
        let mut acked: Vec<(u32, Acked)> = Vec::new();
        let mut transacted: Vec<(u32, TransactionEntry)> = Vec::new();
        let mut seen = vec![Seen::default(); self.traffic.groups];
        for o in outcomes {
            transacted.extend(o.transacted.into_iter().map(|t| (plan.run, t)));
            acked.extend(o.acked.iter().map(|a| (plan.run, *a)));
            seen.iter_mut().zip(o.seen).for_each(|(all, of_worker)| all.merge(of_worker));
        }
        let mut starts = Vec::new();
        if self.traffic.consumers == 0 {
            let log = verify::Written {
                topics: &plan.topics,
                placed: plan.leaders.locate(&plan.placed),
                begin: plan.begin.clone(),
                run: plan.run,
                committed: self.traffic.committed,
                driver: self.traffic.driver,
            };
            (seen[0], starts) = verify::read_back(log, verify::READ_TIMEOUT, cluster)?;
        }
        seen.iter_mut().for_each(|of_group| of_group.keep_runs(&[plan.run]));
        let abandoning = self.traffic.may_abandon_batches(plan.leaders.has_peers()).then_some(plan.run);
        let run_audit = |seen| {
            let mut found = audit(&acked, &transacted, abandoning.as_slice(), seen);
            verify::explain_losses(&starts, &acked, &mut found);
            found
        };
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

fn add_outcomes(measured: &mut Measured, plan: &Plan, window: &Window, outcomes: &[Outcome]) {
    for outcome in outcomes {
        measured.stats.merge(&outcome.stats);
        measured.worker_busy.push(outcome.busy);
        measured.worker_starved.push(outcome.starved);
        measured.errors.extend_from_slice(&outcome.errors);
    }
    measured.errors.dedup();
    measured.consumer_busy =
        plan.processors.busiest_seconds().map(|busy| busy / measured.window_seconds.max(1e-9));
    measured.throttle = throttle(plan);
    measured.finished = SystemTime::now();
    measured.pauses = Pauses::of(&measured.stats.stops, window.start_ns..plan.clock.now(), |index| {
        let placed = &plan.placed[*index as usize];
        format!("{}-{}", plan.topics[placed.topic], placed.partition)
    });
}

fn throttle(plan: &Plan) -> Throttle {
    let workers = || plan.progress.iter();
    Throttle {
        responses: workers().map(|p| p.throttled_responses.load(Ordering::Relaxed)).sum(),
        ms_max: workers().map(|p| p.throttle_ms_max.load(Ordering::Relaxed)).max().unwrap_or(0),
    }
}
