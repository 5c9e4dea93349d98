//! Follows the balancer's own moves: cancels those that should not or cannot complete, and remembers what the finished ones leave behind.

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_config::BalancerMode;

use super::meter::Speed;
use super::presence::Standing;
use super::survey::Survey;
use crate::bounds::{DELETION_TIME, PACE_STEPS, URGENT_SETTLE};
use crate::message::MoveStatus;
use crate::planner::{Move, Reason};
use crate::stop::span;
use crate::{PartitionState, TopicPartition};

/// At the slowest pace, a copy may show no progress until its broker has had this much for others.
const FETCHED_AT_ONCE_BYTES: u64 = 16 << 20;

struct Flight {
    from: Vec<i32>,
    to: Vec<i32>,
    bytes: u64,
    bytes_left: u64,
    /// The least that was left, and since when.
    best: (u64, Duration),
}

#[derive(Default)]
pub(super) struct Supervisor {
    flights: BTreeMap<TopicPartition, Flight>,
    /// When each partition's last move has ended, and whether someone else has cancelled it.
    ended: BTreeMap<TopicPartition, (Duration, bool)>,
    /// When a copy to each broker has last failed.
    failed_targets: BTreeMap<i32, Duration>,
    /// The replicas that have left lately: when, their broker, and their bytes.
    departures: Vec<(Duration, i32, u64)>,
    speed: Speed,
}

#[derive(Default)]
pub(super) struct Supervised {
    pub cancel: Vec<TopicPartition>,
    pub elect: Vec<TopicPartition>,
    pub moves: Vec<MoveStatus>,
}

/// What is wrong with a move.
enum Fault {
    Waits(String),
    /// With the target that is to blame, if one is.
    Ends(String, Option<i32>),
}

impl Supervisor {
    pub(super) fn note_started(&mut self, started: &Move, now: Duration) {
        let (from, to, bytes_left) = (started.from.clone(), started.to.clone(), started.bytes_to_copy());
        let flight = Flight { from, to, bytes: started.bytes, bytes_left, best: (bytes_left, now) };
        self.flights.insert(started.topic_partition.clone(), flight);
    }

    pub(super) fn is_resting(&self, name: &TopicPartition) -> bool {
        self.ended.contains_key(name)
    }

    pub(super) fn has_resting(&self) -> bool {
        !self.ended.is_empty()
    }

    pub(super) fn was_cancelled(&self, name: &TopicPartition) -> bool {
        self.ended.get(name).is_some_and(|(_, was_cancelled)| *was_cancelled)
    }

    pub(super) fn may_receive(&self, id: i32) -> bool {
        !self.failed_targets.contains_key(&id)
    }

    /// The bytes of the replicas that have left a broker since `time`. Their files may not be gone yet.
    pub(super) fn departed_bytes(&self, id: i32, time: Duration) -> u64 {
        self.departures
            .iter()
            .filter(|(at, broker, _)| *broker == id && *at >= time)
            .map(|(_, _, bytes)| bytes)
            .sum()
    }

    pub(super) fn speed(&self) -> Speed {
        self.speed
    }

    pub(super) fn review(&mut self, survey: &Survey<'_>) -> Supervised {
        let (now, settle) = (survey.seen.now, survey.seen.config.settle);
        self.ended.retain(|_, (at, _)| now.saturating_sub(*at) < settle);
        self.failed_targets.retain(|_, at| now.saturating_sub(*at) < settle);
        self.departures.retain(|(at, ..)| now.saturating_sub(*at) < settle.min(DELETION_TIME));

        let (mut supervised, mut before, mut gained) =
            (Supervised::default(), std::mem::take(&mut self.flights), 0);
        let was_idle = before.is_empty();
        for (partition, size) in survey.partitions() {
            let Some((to, reason)) = partition.target.clone().zip(partition.reason) else { continue };
            let copied_bytes = partition.adding().map(|id| survey.bytes_on(id, partition).min(size)).sum();
            let bytes = size * partition.adding().count() as u64;
            let (earlier, bytes_left) = (before.remove(&partition.name), bytes - copied_bytes);
            gained += earlier.as_ref().map_or(0, |earlier| earlier.bytes_left.saturating_sub(bytes_left));
            let best = earlier
                .map(|earlier| earlier.best)
                .filter(|(least, _)| *least <= bytes_left && partition.leader.is_some());
            let best = best.unwrap_or((bytes_left, now));

            let (name, from) = (partition.name.clone(), partition.replicas.clone());
            let obstacle = match fault(survey, partition, reason, now.saturating_sub(best.1)) {
                Some(Fault::Ends(why, target)) if !partition.needs_new_replica() => {
                    self.failed_targets.extend(target.map(|id| (id, now)));
                    supervised.cancel.push(name.clone());
                    Some(format!("It is cancelled. {why}"))
                }
                fault => {
                    self.flights.insert(
                        name.clone(),
                        Flight { from: from.clone(), to: to.clone(), bytes: size, bytes_left, best },
                    );
                    fault.map(|(Fault::Waits(why) | Fault::Ends(why, _))| why)
                }
            };
            supervised.moves.push(MoveStatus { name, from, to, reason, bytes, copied_bytes, obstacle });
        }
        for (name, flight) in before {
            let Some(partition) = survey.seen.index_of(&name).map(|index| &survey.seen.partitions[index])
            else {
                continue;
            };
            let is_complete = partition.target.is_none() && partition.replicas == flight.to;
            if is_complete {
                gained += flight.bytes_left;
                self.departures.extend(
                    flight
                        .from
                        .iter()
                        .filter(|id| !flight.to.contains(id))
                        .map(|id| (now, *id, flight.bytes)),
                );
                supervised
                    .elect
                    .extend((partition.leader != flight.to.first().copied()).then(|| name.clone()));
            }
            self.ended.insert(name, (now, !is_complete));
        }
        if was_idle {
            self.speed = Speed::default();
        }
        self.speed.add(gained, now);
        supervised
    }
}

fn fault(
    survey: &Survey<'_>,
    partition: &PartitionState,
    reason: Reason,
    stalled_for: Duration,
) -> Option<Fault> {
    let (config, now) = (&survey.seen.config, survey.seen.now);
    if partition.leader.is_none() {
        return Some(Fault::Waits(
            "The partition is offline, so there is no leader to copy from.".to_owned(),
        ));
    }
    if let Some(why) = needless(survey, partition, reason) {
        return Some(Fault::Ends(why.to_owned(), None));
    }
    let limit =
        survey.order().map_or(0, |order| order.disk_limit_percent).max(config.limit_percent).midpoint(100);
    for id in partition.adding() {
        let ends = |why: String| Some(Fault::Ends(why, Some(id)));
        if survey.is_leaving(id) {
            return ends(format!("Broker {id} is being decommissioned."));
        }
        if survey.load(id).is_some_and(|load| load.disks.is_fuller_than(limit)) {
            return ends(format!("A disk of broker {id} is more than {limit} % full."));
        }
        if survey.standing(id).is_absent() {
            let why = format!("Broker {id} is not running.");
            let is_late =
                survey.standing(id) == Standing::Dead || survey.presence.absence(id, now) >= config.settle;
            return if is_late { ends(why) } else { Some(Fault::Waits(why)) };
        }
    }
    let slowest = survey.order().map_or(config.bytes_per_second, |order| order.throttle) / PACE_STEPS;
    let stall_timeout =
        config.settle.max(URGENT_SETTLE) + Duration::from_secs(FETCHED_AT_ONCE_BYTES / slowest.max(1));
    let why = match partition.adding().find(|id| !partition.isr.contains(id)) {
        Some(id) => (
            format!(
                "Broker {id} has not gained on the leader for {}. Its log has the cause.",
                span(stalled_for)
            ),
            Some(id),
        ),
        None => ("It waits for the replicas that stay to be in sync.".to_owned(), None),
    };
    match stalled_for {
        _ if stalled_for >= stall_timeout => Some(Fault::Ends(why.0, why.1)),
        _ if stalled_for >= URGENT_SETTLE => Some(Fault::Waits(why.0)),
        _ => None,
    }
}

/// Why nobody wants a move any more.
fn needless(survey: &Survey<'_>, partition: &PartitionState, reason: Reason) -> Option<&'static str> {
    let (order, mode) = (survey.order(), survey.seen.mode());
    let is_wanted = match reason {
        _ if survey.seen.intent.is_paused => return Some("The balancer is paused."),
        Reason::Restore if partition.is_in_sync() => return Some("The lost replica is back."),
        Reason::Drain => partition.replicas.iter().any(|id| survey.is_leaving(*id)),
        Reason::Replicate => order.is_some_and(|order| order.factor.is_some()),
        Reason::Rebalance => order.is_some_and(|order| order.rebalances),
        Reason::Even | Reason::Traffic | Reason::Leaders => mode == BalancerMode::Full,
        Reason::Restore | Reason::Relief | Reason::Racks | Reason::Fill | Reason::Unknown => {
            mode >= BalancerMode::Heal
        }
    };
    (!is_wanted).then_some("Its command was cancelled, or balancer.mode has changed.")
}
