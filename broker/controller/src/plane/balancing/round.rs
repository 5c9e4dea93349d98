//! One round of the balancer: observe, decide, act.

use std::time::Duration;

use thalweg_balance::PartitionList;
use thalweg_balance::balancer::{Decision, Observation, Report};
use thalweg_balance::message::{Phase, Status};
use thalweg_balance::planner::Move;
use thalweg_metadata::Election;
use thalweg_runtime::{InTurns, first_of, run_blocking_if};

use super::Term;
use crate::bounds::{
    BALANCER_BUSY_INTERVAL, BALANCER_BUSY_PAUSE_FACTOR, BALANCER_IDLE_INTERVAL, BALANCER_IDLE_PAUSE_FACTOR,
    BALANCER_PAUSE_MIN, CHANGES_LOGGED_MAX, PARTITIONS_PLANNED_INLINE_MAX,
};
use crate::controller::TopicError;
use crate::node::path;

/// What decides when the next round is due.
#[derive(Default)]
struct Outlook {
    planning_took: Duration,
    has_started_moves: bool,
    is_busy: bool,
}

impl Term {
    /// Runs until the controller resigns.
    pub(super) async fn run_rounds(&self) {
        let (io, mut logged) = (&self.member.io, Vec::new());
        while !self.active.has_resigned() {
            let wanted = self.round_wanted.notified();
            let outlook = self.round().await.unwrap_or_else(|error| {
                self.status.replace(Some(Err(error)));
                Outlook { is_busy: true, ..Outlook::default() }
            });
            self.round_ended.notify_all();
            self.log_obstacles(&mut logged);

            let config = self.member.metadata.image().config.balancer.clone();
            let idle = BALANCER_IDLE_INTERVAL.min(config.settle.min(config.heal_delay) / 4);
            let interval = match outlook {
                Outlook { has_started_moves: true, .. } => Duration::ZERO,
                Outlook { is_busy: true, .. } => idle.min(BALANCER_BUSY_INTERVAL),
                _ => idle.max(outlook.planning_took * BALANCER_IDLE_PAUSE_FACTOR),
            };
            let earliest =
                io.now().after(BALANCER_PAUSE_MIN.max(outlook.planning_took * BALANCER_BUSY_PAUSE_FACTOR));
            first_of(wanted, self.active.until_changed(interval)).await;
            io.sleep_until(earliest).await;
        }
    }

    async fn round(&self) -> Result<Outlook, TopicError> {
        let (io, active) = (&self.member.io, &self.active);
        if self.stored.borrow().is_none() {
            let _lock = self.lock.acquire(1).await;
            self.intent().await?;
        }
        let reports = self.peers.reports(&active.broker_states()).await;
        let reporting = reports.iter().filter(|(_, _, report)| matches!(report, Report::Load(_)));
        let reporting = Vec::from_iter(reporting.map(|(id, epoch, _)| (*id, *epoch)));

        let _lock = self.lock.acquire(1).await;
        let seen = self.observe(reports).await?;
        let (intent_before, began) = (seen.intent.clone(), io.now());
        let (mut balancer, is_large) =
            (self.balancer.take(), seen.partitions.len() > PARTITIONS_PLANNED_INLINE_MAX);
        let decided = run_blocking_if(is_large, "balancer", move || (balancer.decide(seen), balancer)).await;
        let (decision, balancer) = decided.map_err(|error| TopicError::Transient(error.to_string()))?;
        self.balancer.replace(balancer);
        let planning_took = io.now().since(began);

        let Decision { intent, cancel, paces, mut start, elect, unregister, placement, backlog, status } =
            decision;
        let is_busy = status.phase == Phase::Moving
            || !status.moves.is_empty()
            || intent.permit.is_some()
            || intent.order.is_some();
        active.set_placement_limits(placement);
        if intent != intent_before {
            self.store(intent).await?;
        }
        let unpaced = self.peers.set_paces(&reporting, paces).await;
        start.retain(|one| one.to.iter().chain(&one.from).all(|id| !unpaced.contains(id)));
        let has_work = !(cancel.is_empty() && start.is_empty());
        for one in status.moves.iter().filter(|one| cancel.contains(&one.name)).take(CHANGES_LOGGED_MAX) {
            let (name, to, why) = (&one.name, &one.to, one.obstacle.as_deref().unwrap_or_default());
            tracing::info!(
                event = "balancer_move_cancelled",
                "The move of {name} to {to:?} does not complete. {why}"
            );
        }
        let started = if has_work { active.balance(cancel, start).await } else { Vec::new() };
        started.iter().for_each(|one| self.balancer.borrow_mut().note_started(one, self.now()));
        log_started(&started);
        if !elect.is_empty() {
            // The periodic election makes up for one that fails.
            let _outcomes = active
                .elect(
                    Election::Preferred,
                    Some(elect.into_iter().map(|one| (one.topic, one.partition)).collect()),
                )
                .await;
        }
        let has_started_moves = !started.is_empty() || !unregister.is_empty();
        for id in unregister {
            match self.cluster.unregister(id, false).await {
                Ok(()) => tracing::info!(
                    event = "broker_decommissioned",
                    "Broker {id} holds no replicas, and is unregistered."
                ),
                Err(error) => tracing::debug!("Failed to unregister broker {id}: {error}"),
            }
        }
        self.backlog.replace(backlog);
        self.status.replace(Some(Ok(status)));
        Ok(Outlook { planning_took, has_started_moves, is_busy })
    }

    fn now(&self) -> Duration {
        Duration::from_nanos(self.member.io.now().0)
    }

    async fn observe(&self, reports: Vec<(i32, Option<i64>, Report)>) -> Result<Observation, TopicError> {
        let (intent, image) = (self.intent().await?, self.member.metadata.snapshot());
        let partitions = self.active.partition_states(&image).await;
        let mut brokers = self.active.broker_states();
        for (id, epoch, report) in reports {
            if let Some(broker) = brokers.get_mut(&id).filter(|broker| broker.epoch == epoch) {
                broker.report = report;
            }
        }
        let add_holders = |partition: &thalweg_balance::PartitionState| {
            for id in partition.holders() {
                brokers.entry(id).or_default();
            }
        };
        partitions.iter().for_each_in_turns(&self.member.io, add_holders).await;
        Ok(Observation {
            now: self.now(),
            now_ms: self.member.io.wall_clock_ms(),
            config: image.config.balancer.clone(),
            returns_leaders: self.member.config.cluster.controller.rebalance_interval.is_some(),
            has_kafka_broker: self.active.has_kafka_broker(),
            intent,
            brokers,
            partitions,
        })
    }

    /// Logs each obstacle once. `logged` has those of the last round.
    fn log_obstacles(&self, logged: &mut Vec<String>) {
        let obstacles = match &*self.status.borrow() {
            Some(Ok(Status { notes, .. })) => Vec::from_iter(
                notes
                    .iter()
                    .filter(|note| note.needs_operator)
                    .map(|note| (note.text.clone(), note.to_string())),
            ),
            Some(Err(TopicError::Transient(cause))) => {
                vec![(
                    cause.clone(),
                    format!("It cannot use {} in the metadata store: {cause}.", path::BALANCER),
                )]
            }
            Some(Err(TopicError::NotController)) | None => return,
        };
        for (_, line) in obstacles.iter().filter(|(key, _)| !logged.contains(key)) {
            tracing::warn!(event = "balancer_blocked", "The balancer is blocked. {line}");
        }
        *logged = obstacles.into_iter().map(|(key, _)| key).collect();
    }
}

fn log_started(started: &[Move]) {
    for some in started.chunk_by(|one, next| one.reason == next.reason) {
        let (first, bytes) = (&some[0], some.iter().map(Move::bytes_to_copy).sum::<u64>());
        let partitions = PartitionList::from_iter(some.iter().map(|one| &one.topic_partition));
        let goal = first.reason.describe();
        tracing::info!(
            event = "balancer_moves_started",
            bytes,
            "To {goal}, the balancer reassigns {partitions}."
        );
    }
}
