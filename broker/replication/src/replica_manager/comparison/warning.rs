//! Tells the operator why a partition or a replica stays offline. Each reason is logged once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;

use super::Doubt;
use crate::bounds::LOST_LOG_ELECTION_ROUNDS;
use crate::decision::Obstacle;
use crate::replica_manager::ReplicaManager;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Warning {
    /// With the time until which an unverified log waits.
    Waiting(Obstacle, Monotonic),
    ElectedInReassignment,
    RemovedSuccessor(i32),
}

#[derive(Default)]
pub(super) struct Warnings {
    logged: RefCell<BTreeSet<(PartitionId, Warning)>>,
    /// For how many rounds this broker has been ready to hand a partition over without being elected.
    unelected: RefCell<BTreeMap<PartitionId, u32>>,
}

impl Warnings {
    pub(super) fn log(&self, replicas: &ReplicaManager, Doubt { id, name, .. }: &Doubt, warning: Warning) {
        if !self.logged.borrow_mut().insert((*id, warning)) {
            return;
        }
        let give_up = match replicas.follows_metadata_log() {
            true => "set unclean.leader.election.enable=true for the topic",
            false => "run kafka-leader-election.sh --election-type unclean",
        };
        match warning {
            Warning::Waiting(Obstacle::Others, _) => (),
            Warning::Waiting(Obstacle::Unreachable(broker), _) => tracing::warn!(
                "Partition {name} is offline: this broker has lost its log, and broker {broker}, which may have the records, does not \
                 respond. Start that broker. If its data is lost too, {give_up}."
            ),
            Warning::Waiting(Obstacle::Uncompared(broker), deadline) => tracing::warn!(
                event = "log_unverified",
                "Partition {name} is offline after a crash or a loss of segments, until its log has been compared with that of broker \
                 {broker}. Start that broker. Otherwise this one leads in {:.0?} (replica.lag.time.max.ms).",
                deadline.since(replicas.io.now())
            ),
            Warning::Waiting(Obstacle::OutdatedStore, _) => tracing::error!(
                event = "store_outdated",
                "This broker does not lead {name}: a broker that has no session in the metadata store has gone on without it, so the \
                 store is older than the cluster. Stop all brokers, and start first one that has served last."
            ),
            Warning::Waiting(Obstacle::Displaced(broker), _) => tracing::warn!(
                event = "only_copy_missing",
                "Partition {name} is offline: its only copy is on a disk that is missing, or in a log that was set aside, on broker \
                 {broker}. Stop that broker, and mount the disk or put the log back. To give up those records, {give_up}."
            ),
            Warning::Waiting(Obstacle::DamagedLeader, _) => tracing::error!(
                event = "replica_copy_blocked",
                "The replica of {name} is not copied again, because the leader's log is damaged too. See \"Damaged replicas\" in \
                 docs/cluster.md."
            ),
            Warning::Waiting(Obstacle::NoRoom, _) => tracing::error!(
                event = "replica_copy_blocked",
                "The replica of {name} is not copied again, because no log directory has room for the copy beside the old log, or one \
                 is offline. Free disk space. Or stop the broker, move the partition's directory out of log.dirs, and start it."
            ),
            Warning::ElectedInReassignment => tracing::warn!(
                event = "elected_without_log",
                "Partition {name} is offline: the controller has elected this broker, which a reassignment is adding and which lacks \
                 the records. Its next change of the partition, such as an automatic leader rebalance, removes replicas that may have \
                 the only copy. Stop this broker now, until another replica leads the partition."
            ),
            Warning::RemovedSuccessor(broker) => tracing::warn!(
                event = "handover_blocked",
                "Partition {name} is offline: the controller can elect only this broker, which lacks the records. That would complete \
                 the running reassignment, and so remove broker {broker}, which has them. Restart this broker with kill -9. The \
                 controller then elects the last leader."
            ),
        }
    }

    pub(super) fn note_handover(&self, Doubt { id, name, .. }: &Doubt, successor: i32, is_elected: bool) {
        let mut unelected = self.unelected.borrow_mut();
        let rounds = unelected.entry(*id).or_default();
        *rounds = if is_elected { 0 } else { rounds.saturating_add(1) };
        if is_elected {
            tracing::warn!(
                "No ISR member of partition {name} has its log. Leadership moves to broker {successor}, which has the most complete \
                 log. Acknowledged records may be lost."
            );
        } else if *rounds == LOST_LOG_ELECTION_ROUNDS {
            tracing::warn!(
                "Partition {name} is offline until a leader election runs, and a Kafka controller does not start one by itself. Run \
                 kafka-leader-election.sh --election-type unclean for the partition. That elects this broker, which then moves \
                 leadership to broker {successor}, the replica with the most complete log."
            );
        }
    }
}
