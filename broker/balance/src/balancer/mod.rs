//! The balancer: from one [`Observation`] of the cluster to a few moves. The controller calls it in rounds, so no plan gets old.
//!
//! ```text
//! presence (who is away, and for how long) + meter (traffic) -> survey -> supervision of its own moves
//!                                                                      -> goals -> batch -> pace -> status
//! ```
//! Invariants: what is to do follows from the state, never from an event. A [`Balancer`] remembers only what it has observed, so a new
//! controller waits rather than acts early. It never changes a reassignment that it has not started, or a partition without a leader.

mod batch;
mod goals;
mod meter;
mod pace;
mod presence;
mod restart;
mod status;
mod supervision;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thalweg_config::{BalancerConfig, BalancerMode};

use crate::message::{Load, Pace, Status};
use crate::planner::Move;
use crate::{Intent, PartitionState, TopicPartition};
pub use restart::Backlog;
use survey::Survey;

pub struct Observation {
    /// On a monotonic clock.
    pub now: Duration,
    /// In milliseconds since 1970.
    pub now_ms: i64,
    pub config: BalancerConfig,
    /// `auto.leader.rebalance.enable`.
    pub returns_leaders: bool,
    /// A member runs Kafka, or is not known to run Thalweg.
    pub has_kafka_broker: bool,
    pub intent: Intent,
    /// The members, the brokers that run, and those that hold replicas.
    pub brokers: BTreeMap<i32, BrokerState>,
    /// Sorted by name.
    pub partitions: Vec<PartitionState>,
}

#[derive(Debug, Clone, Default)]
pub struct BrokerState {
    pub rack: Option<String>,
    /// That of its registration. None if it is not running.
    pub epoch: Option<i64>,
    /// When its process was started. None if it is not running.
    pub started_ms: Option<i64>,
    pub is_member: bool,
    /// It is shutting down, or the other brokers avoid it.
    pub is_ill: bool,
    pub report: Report,
}

/// A broker's response to this round's request for its load.
#[derive(Debug, Clone, Default)]
pub enum Report {
    #[default]
    Missing,
    /// It runs Kafka or an earlier version.
    Unsupported,
    Load(Load),
}

impl BrokerState {
    fn load(&self) -> Option<&Load> {
        if let Report::Load(load) = &self.report { Some(load) } else { None }
    }
}

/// What the controller is to do, in the order of the fields.
#[derive(Debug)]
pub struct Decision {
    pub intent: Intent,
    /// Each of these is still to be checked for [`PartitionState::needs_new_replica`].
    pub cancel: Vec<TopicPartition>,
    /// For the brokers that take part in a copy. A copy begins only once they have theirs.
    pub paces: BTreeMap<i32, Pace>,
    /// Each applies only if its partition still has the replicas `from`, and no reassignment.
    pub start: Vec<Move>,
    /// The partitions whose preferred leader is to take over.
    pub elect: Vec<TopicPartition>,
    /// Decommissioned brokers that have become empty.
    pub unregister: Vec<i32>,
    pub placement: PlacementLimits,
    pub backlog: Backlog,
    pub status: Status,
}

/// Where new partitions should not go.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlacementLimits {
    /// Brokers that are leaving, dead, lastingly ill or beyond the disk limit.
    pub avoided: BTreeSet<i32>,
    /// Those of them whose disks refuse records.
    pub full: BTreeSet<i32>,
}

#[derive(Default)]
pub struct Balancer {
    presence: presence::Presence,
    meter: meter::Meter,
    supervisor: supervision::Supervisor,
    goals: goals::Memory,
    pacer: pace::Pacer,
    catch_up: restart::CatchUp,
}

impl Observation {
    fn is_mixed(&self) -> bool {
        self.has_kafka_broker
            || self.brokers.values().any(|broker| matches!(broker.report, Report::Unsupported))
    }

    fn mode(&self) -> BalancerMode {
        let heals = self.intent.is_new_cluster && !self.is_mixed();
        self.config.mode.unwrap_or(if heals { BalancerMode::Heal } else { BalancerMode::Advise })
    }

    fn index_of(&self, name: &TopicPartition) -> Option<usize> {
        self.partitions.binary_search_by(|partition| partition.name.cmp(name)).ok()
    }
}

impl Balancer {
    pub fn decide(&mut self, seen: Observation) -> Decision {
        self.presence.observe(&seen);
        self.meter.observe(&seen);
        let survey = Survey::new(&seen, &self.presence, &self.meter);
        let mut intent = seen.intent.clone();

        let mut supervised = self.supervisor.review(&survey);
        let gates = self.presence.gates(&survey);
        let agenda = goals::Agenda::draw_up(&survey, &self.supervisor, &gates, &mut self.goals, &mut intent);
        let start = batch::choose(&survey, &agenda);
        restart::follow_returns(&survey, &start, &mut intent);
        let paces = self.pacer.paces(&survey, &start);

        let mut elect = supervised.elect.clone();
        elect.extend(start.iter().filter(|one| one.copies() == 0).map(|one| one.topic_partition.clone()));
        elect.extend(restart::follow_permit(&survey, &mut intent));

        supervised.moves.extend(start.iter().filter(|one| one.copies() > 0).map(status::of_new_move));
        let status =
            status::describe(&survey, &intent, &supervised, &agenda, &paces, self.supervisor.speed());
        let decision = Decision {
            cancel: supervised.cancel,
            paces,
            start,
            elect,
            unregister: agenda.emptied,
            placement: survey.placement_limits(),
            backlog: self.catch_up.backlog(&survey),
            status,
            intent,
        };
        self.meter.keep_reports(seen);
        decision
    }

    /// Notes a move of the last decision that the controller has stored.
    pub fn note_started(&mut self, started: &Move, now: Duration) {
        self.supervisor.note_started(started, now);
        self.goals.note_started(started);
    }

    /// The bytes per second that clients write and read, of the partitions that have any.
    pub fn traffic(&self) -> Vec<(TopicPartition, u64)> {
        self.meter.traffic()
    }
}
