//! What the balancer sees of the controller's state, and the steps that carry out its decisions.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use thalweg_balance::balancer::{BrokerState, PlacementLimits};
use thalweg_balance::planner::{Move, Reason};
use thalweg_balance::{PartitionState, TopicPartition};

use super::super::outbox::Name;
use super::super::partition::Partition;
use super::{ReassignmentStep, State};

pub(crate) fn name_of(partition: &TopicPartition) -> Name {
    (Rc::from(partition.topic.as_str()), partition.partition)
}

impl State {
    /// The members and the brokers that run, without their reports.
    pub(crate) fn broker_states(&self) -> BTreeMap<i32, BrokerState> {
        let members = self.members();
        let stopped = self.members.record.brokers.iter().map(|(id, member)| {
            (
                *id,
                BrokerState {
                    rack: member.rack.clone(),
                    is_member: members.contains_key(id),
                    ..BrokerState::default()
                },
            )
        });
        let running = self.brokers.iter().map(|(id, broker)| {
            let (rack, epoch, is_ill) =
                (broker.node.rack.clone(), Some(broker.epoch), broker.stopping || broker.is_demoted);
            (
                *id,
                BrokerState {
                    rack,
                    epoch,
                    started_ms: broker.node.timestamp.parse().ok().or(epoch),
                    is_member: members.contains_key(id),
                    is_ill,
                    ..BrokerState::default()
                },
            )
        });
        stopped.chain(running).collect()
    }

    /// The partitions that follow `after`, in the order of their names and without their minimum. Topics that are being deleted are left out.
    pub(crate) fn partition_states(
        &self,
        after: Option<&TopicPartition>,
    ) -> impl Iterator<Item = PartitionState> {
        let first = after.map_or(Bound::Unbounded, |after| Bound::Included(after.topic.as_str()));
        let topics = self
            .topics
            .range::<str, _>((first, Bound::Unbounded))
            .filter(|(_, topic)| topic.deletion.is_none());
        topics.flat_map(move |(name, topic)| {
            let done = after
                .filter(|after| *after.topic == **name)
                .map_or(Bound::Unbounded, |after| Bound::Excluded(after.partition));
            let partitions = topic.partitions.range((done, Bound::Unbounded));
            partitions.map(move |(index, partition)| {
                self.partition_state(TopicPartition::new(name, *index), partition)
            })
        })
    }

    fn partition_state(&self, name: TopicPartition, partition: &Partition) -> PartitionState {
        let (assigned, leadership) = (&partition.assigned, partition.leadership.as_ref());
        PartitionState {
            name,
            replicas: assigned.origin(),
            target: assigned.is_reassigning().then(|| assigned.target()),
            reason: assigned.reason.filter(|_| assigned.is_reassigning()),
            leader: leadership.map(|now| now.leader).filter(|id| partition.is_live(*id, &self.brokers)),
            isr: leadership.map(|now| now.isr.clone()).unwrap_or_default(),
            failed: partition.failed.iter().copied().collect(),
            min_isr: 1,
            is_pinned: assigned.is_pinned,
        }
    }

    /// The step that starts a move, unless its partition has changed since the plan.
    pub(crate) fn start_move(&self, planned: &Move) -> Option<ReassignmentStep> {
        let name = name_of(&planned.topic_partition);
        let now = self.partition_state(TopicPartition::default(), self.partition(&name)?);
        let keeps_records = planned.to.len() >= planned.from.len()
            || planned.to.iter().all(|id| now.isr.contains(id) || !now.replicas.contains(id));
        if now.target.is_some() || now.replicas != planned.from || now.leader.is_none() || !keeps_records {
            return None;
        }
        let mut step = self.reassign(&name, Some(&planned.to)).ok()?;
        step.assigned.reason = step.assigned.is_reassigning().then_some(planned.reason);
        step.assigned.is_pinned &= planned.reason != Reason::Rebalance;
        Some(step)
    }

    /// The step that cancels one of the balancer's own moves, unless the ISR needs its new replica.
    pub(crate) fn cancel_move(&self, partition: &TopicPartition) -> Option<ReassignmentStep> {
        let name = name_of(partition);
        let now = self.partition_state(TopicPartition::default(), self.partition(&name)?);
        (now.reason.is_some() && !now.needs_new_replica()).then(|| self.reassign(&name, None).ok())?
    }

    pub(crate) fn placement_limits(&self) -> &PlacementLimits {
        &self.placement_limits
    }

    pub(crate) fn set_placement_limits(&mut self, limits: PlacementLimits) {
        self.placement_limits = limits;
    }

    /// Changes when a reassignment begins or ends, and when a broker starts or stops.
    pub(crate) fn fingerprint(&self) -> (usize, usize, Option<i64>) {
        (self.reassigning.len(), self.brokers.len(), self.brokers.values().map(|broker| broker.epoch).max())
    }
}
