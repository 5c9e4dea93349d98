//! Recovery of an ISR member that has lost its log, or has an older copy of it, in a partition that has no other leader.
//!
//! If that replica became the leader, all others would truncate to its log. So it fetches the log end offsets
//! of all other replicas, and decides ([`choice`]):
//! - If no log is more complete than its own, it continues with its own. If all logs are empty, it creates
//!   its log. That also covers a new partition whose first LeaderAndIsr never arrived.
//! - If another ISR member has more records, it waits. That member is elected, or lacks records too and
//!   decides in the same way.
//! - Otherwise it accepts leadership without serving requests, adds the most complete replica to the ISR, and
//!   reports a storage error, so that the other replica is elected (the unclean recovery of KIP-966). Kafka
//!   3.2.0's controller runs that election only when a broker starts or stops, or on request, so a warning
//!   tells the operator when to trigger it.
//!
//! The replica that will lead first deletes the records that any other has deleted ([`log_start`]).
//!
//! While any replica is unreachable, the partition stays offline, because that replica may be the one with the records.
//!
//! A log that is only unverified after a crash, and a partition whose only copy is on a missing disk, have rules of their
//! own ([`disk_state`]).
//!
//! Under KRaft controllers the same applies to an eligible leader replica or last known leader, and to a log
//! that is only partly rebuilt. `unclean.leader.election.enable` ends the wait for unreachable replicas.

mod choice;
mod disk_state;
mod log_start;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, ListOffsetsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::IsrProposal;
use thalweg_net::Peer;
use thalweg_runtime::join_all;

use super::{DEBUGGING_REPLICA, ReplicaManager, eligibility, metadata_role};
use crate::bounds::{DISK_CHECK_INTERVAL, LOG_RECOVERY_TIMEOUT, LOST_LOG_ELECTION_ROUNDS};
use crate::canary::Canary;
use crate::electability::Electability;
use crate::fetcher::{EARLIEST_TIMESTAMP, LATEST_TIMESTAMP, LIST_OFFSETS};
use crate::leadership::Assignment;
use choice::{Choice, LogEnd};
pub use disk_state::ON_MISSING_DISK;
use disk_state::Verification;
pub(super) use disk_state::{is_unverified, may_be_elsewhere};
pub use log_start::{DELETED_END, LogStart};

/// The next step for a replica that has lost its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecoveryAction {
    Wait,
    /// No other replica has more records, so this one continues with its own log, or an empty one.
    Create,
    /// The replica accepts leadership only to hand it over, and serves no requests.
    HandOver,
}

/// Why a partition stays offline until an operator acts. Each reason is logged once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WaitReason {
    UnreachableReplica,
    ElectedInReassignment,
    RemovedSuccessor,
    MissingDisk,
    UnverifiedLog,
}

/// Starts the task that recovers the shard's lost logs, unless it is running. The task ends when no lost log is left.
pub(super) fn start(replicas: &Rc<ReplicaManager>) {
    if replicas.is_recovering.replace(true) {
        return;
    }
    let (io, replicas) = (&replicas.io, Rc::clone(replicas));
    let recover = async move {
        let (mut reported, mut unelected) = (BTreeSet::new(), BTreeMap::new());
        let lag_max = replicas.membership().map(|membership| membership.lag_max()).unwrap_or_default();
        let verify_until = replicas.io.now().after(lag_max);
        while replicas.offline.borrow().keys().any(|id| eligibility::lacks_records(&replicas, *id)) {
            replicas.io.sleep(DISK_CHECK_INTERVAL).await;
            // Before the connector has its settings, every replica would seem unreachable.
            if !replicas.connector.is_pending() {
                run_recovery_round(&replicas, &mut reported, &mut unelected, verify_until).await;
            }
        }
        replicas.is_recovering.set(false);
    };
    io.spawn("lost log recovery", recover).detach();
}

/// Runs one round of recovery. `reported`: the reasons to wait that have been logged. `unelected`:
/// for how many consecutive rounds this broker has been ready to hand a partition over without being elected.
/// `verify_until`: how long an unverified log waits for the other ISR members.
async fn run_recovery_round(
    replicas: &Rc<ReplicaManager>,
    reported: &mut BTreeSet<(PartitionId, WaitReason)>,
    unelected: &mut BTreeMap<PartitionId, u32>,
    verify_until: Monotonic,
) {
    let rounds_before = std::mem::take(unelected);
    let broker_id = replicas.metadata.image().broker.id;
    let lost = leaderless(replicas, broker_id);
    let others: BTreeSet<i32> =
        lost.iter().flat_map(|(.., now)| &now.replicas).copied().filter(|id| *id != broker_id).collect();
    let mut bounds = BTreeMap::new();
    for broker in others {
        let names = lost.iter().filter(|(.., now)| now.replicas.contains(&broker)).map(|(_, name, _)| name);
        match log_bounds(replicas, broker, &Vec::from_iter(names)).await {
            Ok(found) => bounds.extend(found.into_iter().map(|(name, found)| ((name, broker), found))),
            Err(error) => tracing::debug!("Failed to fetch the log offsets of broker {broker}: {error}"),
        }
    }
    let mut handovers = Vec::new();
    for (id, name, now) in lost {
        let members = members(replicas, id, &now);
        let bounds_of = |broker| bounds.get(&(name.clone(), broker)).copied();
        let found = all_ends(replicas, id, &now, |broker| bounds_of(broker).map(|bounds| bounds.end));
        // This broker's log is incomplete, so only the others can tell what was deleted.
        let deleted = now.replicas.iter().filter_map(|broker| bounds_of(*broker)?.deleted);
        let deleted = deleted.max_by_key(|deleted| deleted.offset);
        let start_of = |broker| match broker == broker_id {
            true => replicas.storage.log(id).map(|log| log.log_start().get()),
            false => bounds_of(broker).map(|bounds: LogBounds| bounds.start),
        };
        let passes_on_start =
            |successor| log_start::pass_on(replicas, (id, &name), deleted, (successor, start_of(successor)));
        let is_trimmed = |broker: &i32| {
            let deleted = match *broker == broker_id {
                true => replicas.storage.log(id).map(|log| replicas.deleted_end(&log)),
                false => bounds_of(*broker).and_then(|bounds| bounds.deleted),
            };
            deleted.is_some_and(|deleted| Some(deleted.offset) < start_of(*broker))
        };
        let trimmed = Vec::from_iter(now.replicas.iter().copied().filter(is_trimmed));
        let choice = found.map(|ends| Choice::of(broker_id, &ends, &members, &trimmed, now.leader_epoch));
        let others = now.replicas.iter().filter(|broker| **broker != broker_id);
        let adding = replicas.offline.borrow().get(&id).map_or(0, |offline| offline.adding);
        let is_held = disk_state::awaits_disk(replicas, id)
            && disk_state::has_no_copy(others.map(|broker| bounds_of(*broker)), adding);
        let recovery_action = match choice {
            _ if is_unverified(replicas, id) => {
                let end_of = |broker| bounds_of(broker).map(|bounds: LogBounds| bounds.end);
                verify(replicas, (id, &name), &now, end_of, verify_until, reported)
            }
            _ if is_held => {
                if reported.insert((id, WaitReason::MissingDisk)) {
                    tracing::warn!(
                        event = "only_copy_missing",
                        "Partition {name} is offline: its only copy is on a disk that is missing. Stop this broker, and mount that \
                         disk. If it is lost, give up its records with kafka-leader-election.sh --election-type unclean."
                    );
                }
                RecoveryAction::Wait
            }
            Ok(Choice::Lead) if !passes_on_start(broker_id).await => RecoveryAction::Wait,
            Ok(Choice::Lead) => RecoveryAction::Create,
            _ if would_remove_records(replicas, id, choice.ok()) => {
                if reported.insert((id, WaitReason::ElectedInReassignment)) {
                    tracing::warn!(
                        event = "elected_without_log",
                        "Partition {name} is offline: the controller has elected this broker, which a reassignment is adding and \
                         which lacks the records. Its next change of the partition, such as an automatic leader rebalance, removes \
                         replicas that may have the only copy. Stop this broker now, until another replica leads the partition."
                    );
                }
                RecoveryAction::Wait
            }
            Ok(Choice::HandOverTo(best)) if would_remove_successor(replicas, id, best) => {
                if reported.insert((id, WaitReason::RemovedSuccessor)) {
                    tracing::warn!(
                        event = "handover_blocked",
                        "Partition {name} is offline: the controller can elect only this broker, which lacks the records. That would \
                         complete the running reassignment, and so remove broker {best}, which has them. Restart this broker with \
                         kill -9. The controller then elects the last leader."
                    );
                }
                RecoveryAction::Wait
            }
            Ok(Choice::Wait) => RecoveryAction::Wait,
            Ok(Choice::HandOverTo(best)) if !passes_on_start(best).await => RecoveryAction::Wait,
            Ok(Choice::HandOverTo(_)) if !remember_incomplete(replicas, id, &name).await => {
                RecoveryAction::Wait
            }
            Ok(Choice::HandOverTo(best)) => {
                if now.leader == broker_id {
                    tracing::warn!(
                        "No ISR member of partition {name} has its log. Leadership moves to broker {best}, which has the most complete log. \
                         Acknowledged records may be lost."
                    );
                    handovers.push((name, handover(replicas, id, &now, best)));
                } else {
                    let rounds = rounds_before.get(&id).map_or(1, |rounds| rounds.saturating_add(1));
                    unelected.insert(id, rounds);
                    if rounds == LOST_LOG_ELECTION_ROUNDS {
                        tracing::warn!(
                            "Partition {name} is offline until a leader election runs, and a Kafka controller does not start one by \
                             itself. Run kafka-leader-election.sh --election-type unclean for the partition. That elects this broker, \
                             which then moves leadership to broker {best}, the replica with the most complete log."
                        );
                    }
                }
                RecoveryAction::HandOver
            }
            Err(unreachable) => {
                if reported.insert((id, WaitReason::UnreachableReplica)) {
                    let recovery_action = match replicas.follows_metadata_log() {
                        true => "set unclean.leader.election.enable=true for the topic",
                        false => "run an unclean leader election",
                    };
                    tracing::warn!(
                        "Partition {name} is offline: this broker has lost its log, and broker {unreachable}, which may have the records, \
                         does not respond. Start that broker. If its data is lost too, {recovery_action}."
                    );
                }
                RecoveryAction::Wait
            }
        };
        replicas
            .offline
            .borrow_mut()
            .entry(id)
            .and_modify(|offline| offline.recovery_action = recovery_action);
    }
    // The responses are ignored: the next round reads the outcome from the metadata.
    let proposals =
        handovers.into_iter().map(|(name, proposal)| replicas.control_plane.alter_isr(name, proposal));
    join_all(proposals.collect()).await;
}

/// The next step for an unverified log. `end_of` has the logs of the other replicas.
fn verify(
    replicas: &ReplicaManager,
    (id, name): (PartitionId, &TopicPartition),
    now: &Assignment,
    end_of: impl Fn(i32) -> Option<LogEnd>,
    until: Monotonic,
    reported: &mut BTreeSet<(PartitionId, WaitReason)>,
) -> RecoveryAction {
    let (own, own_end) =
        (replicas.broker_id(), replicas.storage.log(id).map(|log| (log.last_epoch(), log.end().get())));
    match Verification::of(own, now, |broker| if broker == own { own_end } else { end_of(broker) }) {
        Verification::MostComplete => RecoveryAction::Create,
        Verification::Behind => RecoveryAction::Wait,
        Verification::Unreachable(_) if replicas.io.now() >= until => RecoveryAction::Create,
        Verification::Unreachable(broker) => {
            if reported.insert((id, WaitReason::UnverifiedLog)) {
                tracing::warn!(
                    event = "log_unverified",
                    "Partition {name} is offline after a crash, until its log has been compared with that of broker {broker}. Start \
                     that broker. Otherwise this one leads in {:.0?} (replica.lag.time.max.ms).",
                    until.since(replicas.io.now())
                );
            }
            RecoveryAction::Wait
        }
    }
}

/// Whether a handover would complete a reassignment that may remove the most complete log.
fn would_remove_records(replicas: &ReplicaManager, id: PartitionId, choice: Option<Choice>) -> bool {
    metadata_role::must_not_change(replicas, id)
        && !matches!(choice, Some(Choice::HandOverTo(best)) if !is_being_removed(replicas, id, best))
}

/// Whether this broker's election for a handover would let a reassignment remove `successor`.
fn would_remove_successor(replicas: &ReplicaManager, id: PartitionId, successor: i32) -> bool {
    replicas.follows_metadata_log()
        && Electability::of(&replicas.metadata.image(), id).would_replace_others
        && is_being_removed(replicas, id, successor)
        && !Canary::ReassignmentCompletedWithoutLog.is_active()
}

fn is_being_removed(replicas: &ReplicaManager, id: PartitionId, broker: i32) -> bool {
    replicas
        .metadata
        .image()
        .partition_state(id)
        .is_none_or(|state| state.placement.removing.contains(&broker))
}

/// Records on disk that a partly rebuilt log is incomplete, and returns whether that succeeded.
///
/// To be elected for a handover, the replica gives up its directory "lost", which is all that would keep it from leading
/// after a restart.
async fn remember_incomplete(replicas: &ReplicaManager, id: PartitionId, name: &TopicPartition) -> bool {
    // The replica may have taken a role while the other brokers were asked.
    let _role_lock = replicas.role_locks.lock(id).await;
    if !replicas.offline.borrow().contains_key(&id) {
        return false;
    }
    let marked = replicas.storage.mark_rewound(id).await;
    marked.inspect_err(|error| tracing::warn!("Partition {name} stays offline: {error}. Retrying.")).is_ok()
}

/// The replicas that the controller assumes to have all acknowledged records: the ISR and the eligible leader replicas.
fn members(replicas: &ReplicaManager, id: PartitionId, now: &Assignment) -> Vec<i32> {
    let image = replicas.metadata.image();
    let state = image.partition_state(id);
    let elr = state.iter().flat_map(|state| &state.placement.elr);
    now.isr.iter().chain(elr).copied().collect()
}

/// The log end of each replica, including this broker's if it has a log. The error is the id of an
/// unreachable broker that must be waited for.
fn all_ends(
    replicas: &ReplicaManager,
    id: PartitionId,
    now: &Assignment,
    end_of: impl Fn(i32) -> Option<LogEnd>,
) -> Result<Vec<(i32, LogEnd)>, i32> {
    let image = replicas.metadata.image();
    let may_lose = replicas.follows_metadata_log()
        && image.topic_by_id(id.topic).is_some_and(|topic| topic.config.allows_unclean_election);
    let others = now.replicas.iter().filter(|broker| **broker != image.broker.id);
    let ends = others.map(|broker| end_of(*broker).map(|end| (*broker, end)).ok_or(*broker));
    let own = replicas.storage.log(id).map(|log| Ok((image.broker.id, (log.last_epoch(), log.end().get()))));
    ends.filter(|end| end.is_ok() || !may_lose).chain(own).collect()
}

/// The proposal that adds `best` to the ISR, so that the controller can elect it.
fn handover(replicas: &ReplicaManager, id: PartitionId, now: &Assignment, best: i32) -> IsrProposal {
    let image = replicas.metadata.image();
    IsrProposal {
        topic_id: id.topic,
        leader_epoch: now.leader_epoch,
        partition_epoch: now.partition_epoch,
        isr: vec![image.broker.id, best],
        broker_epochs: vec![-1, image.live_broker(best).map_or(-1, |broker| broker.epoch)],
    }
}

/// The partitions with a lost log that no other broker leads. Replicas of other partitions only need to wait.
fn leaderless(replicas: &ReplicaManager, broker_id: i32) -> Vec<(PartitionId, TopicPartition, Assignment)> {
    let mut lost = Vec::new();
    let mut offline = replicas.offline.borrow_mut();
    for (id, offline) in offline.iter_mut().filter(|(id, _)| eligibility::lacks_records(replicas, **id)) {
        let is_fallback_leader = Electability::of(&replicas.metadata.image(), *id).is_fallback_leader;
        let is_electable = |now: &Assignment| is_fallback_leader || now.isr.contains(&broker_id);
        let now = eligibility::latest_assignment(replicas, *id, &offline.assignment);
        match now.filter(|now| is_electable(now) && [-1, broker_id].contains(&now.leader)) {
            Some(now) => lost.push((*id, offline.name.clone(), now)),
            None => offline.recovery_action = RecoveryAction::Wait,
        }
    }
    lost
}

async fn connect(replicas: &ReplicaManager, broker: i32) -> io::Result<Peer> {
    let endpoint = replicas.metadata.image().endpoint(broker, replicas.config.inter_broker_listener).cloned();
    let endpoint = endpoint.ok_or_else(|| io::Error::other("the broker is not registered"))?;
    Peer::connect(&replicas.io, &replicas.connector, &endpoint, "log-recovery", LOG_RECOVERY_TIMEOUT).await
}

/// What another broker reports of its log.
#[derive(Clone, Copy)]
struct LogBounds {
    start: i64,
    /// None if the broker is Kafka, which cannot tell deleted records from missing segments.
    deleted: Option<LogStart>,
    end: LogEnd,
}

/// Where the logs of `broker` start and end.
async fn log_bounds(
    replicas: &ReplicaManager,
    broker: i32,
    names: &[&TopicPartition],
) -> io::Result<Vec<(TopicPartition, LogBounds)>> {
    let mut peer = connect(replicas, broker).await?;
    let starts = list_offsets(&mut peer, names, EARLIEST_TIMESTAMP).await?;
    let deleted = list_offsets(&mut peer, names, DELETED_END).await?;
    let ends = list_offsets(&mut peer, names, LATEST_TIMESTAMP).await?;
    let bounds = ends.into_iter().filter_map(|(name, end)| {
        let (_, start) = *starts.get(&name)?;
        let deleted = deleted.get(&name).map(|&(leader_epoch, offset)| LogStart { offset, leader_epoch });
        Some((name, LogBounds { start, deleted, end }))
    });
    Ok(bounds.collect())
}

/// The leader epoch and the offset that `timestamp` selects, in each log that can be read.
async fn list_offsets(
    peer: &mut Peer,
    names: &[&TopicPartition],
    timestamp: i64,
) -> io::Result<BTreeMap<TopicPartition, (i32, i64)>> {
    let mut by_topic: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for name in names {
        let partition =
            ListOffsetsPartition::default().with_partition_index(name.partition).with_timestamp(timestamp);
        by_topic.entry(&name.topic).or_default().push(partition.with_current_leader_epoch(-1));
    }
    let topics = by_topic.into_iter().map(|(topic, partitions)| {
        ListOffsetsTopic::default()
            .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
            .with_partitions(partitions)
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(DEBUGGING_REPLICA))
        .with_topics(topics.collect());
    let response: ListOffsetsResponse = peer.client_request(LIST_OFFSETS.0, LIST_OFFSETS.1, &request).await?;
    let offsets = response.topics.iter().flat_map(|topic| {
        let found = topic.partitions.iter().filter(|found| found.error_code == 0);
        found.filter(|found| timestamp != DELETED_END || found.timestamp == DELETED_END).map(|found| {
            (
                TopicPartition { topic: topic.name.to_string(), partition: found.partition_index },
                (found.leader_epoch, found.offset),
            )
        })
    });
    Ok(offsets.collect())
}
