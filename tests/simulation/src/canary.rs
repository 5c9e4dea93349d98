//! Runs every scenario, and proves that the simulation can fail: a scenario must fail when its canary
//! disables a safety rule.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::campaign::run_child;
use crate::plan::ControlPlane;
use crate::scenario::{self, Scenario};

/// Seeds on which a scenario has to pass: one shard on a fast network, and two shards on a slow one.
const PASSING_SEEDS: u64 = 2;

/// The most seeds to try for a failure, because some bugs show only if a race goes one way.
const FAILING_SEEDS_MAX: u64 = 20;

thalweg_engine_core::canaries! {
    /// The safety rules that scenarios disable. Each is described in the `canary.rs` of the crate that has it.
    pub enum Rule {
        AcknowledgedBeforeStored, DamagedReplicaLeads, DeleteRecordsOnLeaderOnly, DeletionErasesEpoch,
        DisplacedLogGivenUp, ElectedReplicaCountsAsNew, EmptyEpochKept, EmptyReplicaLeads, EpochChangeFailsWrites,
        FirstBatchReplicatedEarly, FollowerRunsAhead, FullDiskLeads, HighWatermarkIgnoresMinIsr, HighWatermarkPassesLeader,
        InFlightRecordsSkipped, InitializationKeepsEpoch, IsrShrinksBeforeCommit, LateMarkerAccepted,
        LateRequestApplied, LatestOffsetGoesBack, MarkersBeforeReplication, MissingSegmentsCountAsDeleted,
        NewReplicaCountsAsLost, PartitionAssignedBeforeRevoked, ProducerStateNotRebuilt, PurgedTombstonesMissed, ReassignmentCompletedWithoutLog,
        ReceivedCountsAsStored, RestartedLeaderKeepsEpoch, RetentionWithDefaults, RetryConfirmedFromMemory,
        SettingsOverwritten, SoleIsrMemberReplicatesEarly, StaleDeletionMarkKept, StaleProgressJoinsIsr,
        StrayRenameNotRetried, SuccessorKeepsDeletedRecords, UnclearProposalForgotten, UnknownTopicIsDeleted,
    }
}

/// A fault that the checks must find.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Canary {
    Disabled(Rule),
    /// The store acknowledges the records of a segment and drops them, as if a broker deleted segments before their upload.
    StoreLosesWrites,
    /// etcd executes a late write without its compare of the session key, as if a broker did not fence it.
    LateWriteUnfenced,
}

thread_local! {
    static ACTIVE: Cell<Option<Canary>> = const { Cell::new(None) };
}

impl Canary {
    pub fn activate(self) {
        ACTIVE.set(Some(self));
        if let Canary::Disabled(rule) = self {
            rule.activate();
        }
    }

    pub fn is_active(self) -> bool {
        ACTIVE.get() == Some(self)
    }
}

impl From<Rule> for Canary {
    fn from(rule: Rule) -> Canary {
        Canary::Disabled(rule)
    }
}

impl fmt::Display for Canary {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Canary::Disabled(rule) => write!(out, "{rule:?}"),
            of_model => write!(out, "{of_model:?}"),
        }
    }
}

pub fn parse(name: &str) -> Result<Canary, String> {
    let all = || scenario::all().filter_map(|scenario| scenario.canary);
    let names = || Vec::from_iter(BTreeSet::from_iter(all().map(|canary| canary.to_string()))).join(", ");
    all().find(|canary| canary.to_string() == name).ok_or_else(|| format!("the canaries are {}", names()))
}

pub fn report(control_plane: Option<ControlPlane>, jobs: usize) -> ExitCode {
    let is_wanted = |scenario: &&Scenario| control_plane.is_none_or(|plane| plane == scenario.control_plane);
    let scenarios: Vec<_> = scenario::all().filter(is_wanted).collect();
    let (next, failed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let work = || {
        while let Some(scenario) = scenarios.get(next.fetch_add(1, Ordering::Relaxed)) {
            match verify(scenario) {
                Ok(what) => println!("ok   {scenario}{what}"),
                Err(why) => {
                    failed.fetch_add(1, Ordering::Relaxed);
                    println!("FAIL {scenario}: {why}");
                }
            }
        }
    };
    std::thread::scope(|scope| (0..jobs).for_each(|_| drop(scope.spawn(work))));
    let failed = failed.into_inner();
    println!("scenarios: {} passed, {failed} failed", scenarios.len() - failed);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn verify(scenario: &Scenario) -> Result<String, String> {
    let run = |seed, canary| run_child(seed, vec![format!("--scenario={scenario}")], canary);
    let passes =
        |seed| run(seed, None).map_err(|why| format!("{why}\n  replay: --scenario {scenario} --seed {seed}"));
    (0..PASSING_SEEDS).try_for_each(|seed| passes(seed).map(drop))?;
    let Some(canary) = scenario.canary else { return Ok(String::new()) };
    let caught = (0..FAILING_SEEDS_MAX).find_map(|seed| Some((seed, run(seed, Some(canary)).err()?)));
    let (seed, message) = caught.ok_or_else(|| format!("canary {canary} is not caught"))?;
    if seed >= PASSING_SEEDS {
        passes(seed)?;
    }
    Ok(format!("; canary {canary} fails: {}", message.replace('\n', " ")))
}
