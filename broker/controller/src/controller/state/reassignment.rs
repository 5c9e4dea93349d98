//! Partition reassignment, in Kafka's steps: the new replicas are added as followers, and once all of them are in sync the old ones
//! are removed.
//!
//! Replicas and leadership change together, in a new leader epoch, which a removed replica has therefore never seen.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::super::assignment::Assignment;
use super::super::outbox::Name;
use super::super::partition::Leadership;
use super::State;

pub(crate) use thalweg_metadata::ReassignmentError;

/// A new assignment and the corresponding leader and ISR. Both are written in one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReassignmentStep {
    pub name: Name,
    pub before: Assignment,
    pub assigned: Assignment,
    pub new: Leadership,
}

impl ReassignmentStep {
    /// Marks the step as an operator's.
    pub(crate) fn pinned(mut self) -> ReassignmentStep {
        self.assigned.is_pinned = true;
        self
    }
}

impl State {
    /// The step that reassigns a partition to `target`, or with None cancels its reassignment.
    ///
    /// # Errors
    /// [`ReassignmentError`].
    pub(crate) fn reassign(
        &self,
        name: &Name,
        target: Option<&[i32]>,
    ) -> Result<ReassignmentStep, ReassignmentError> {
        let before = self.assigned(name).cloned().unwrap_or_default();
        let wanted = match target {
            Some(target) => before.toward(target),
            None if before.is_reassigning() => before.toward(&before.origin()),
            None => return Err(ReassignmentError::NotInProgress),
        };
        if !wanted.adding.iter().all(|id| self.is_assignable(*id)) {
            let live = self.brokers.keys().copied().collect();
            // Kafka 3.2 names all new replicas, but a member that is down is not the reason.
            let is_named = |id: &i32| self.brokers.contains_key(id) || !self.is_assignable(*id);
            let adding = wanted.adding.into_iter().filter(is_named).collect();
            return Err(ReassignmentError::NotAlive { adding, live });
        }
        if before.replicas.is_empty() || self.topics.get(&name.0).is_none_or(|topic| topic.deletion.is_some())
        {
            return Err(ReassignmentError::Unknown);
        }
        let remaining = wanted.origin();
        self.step(name, wanted).ok_or(ReassignmentError::NoLeader { remaining })
    }

    /// The step that an entry of `/admin/reassign_partitions` needs; None if it is in progress or complete.
    /// As in Kafka, the target may have brokers that are down.
    ///
    /// # Errors
    /// If the entry cannot be executed.
    pub(crate) fn planned(
        &self,
        name: &Name,
        target: &[i32],
    ) -> Result<Option<ReassignmentStep>, &'static str> {
        let distinct: BTreeSet<&i32> = target.iter().filter(|id| **id >= 0).collect();
        if target.is_empty() || distinct.len() < target.len() {
            return Err("the replicas must be distinct broker ids, at least one");
        }
        let assigned = self.assigned(name).filter(|_| !self.is_deleting(&name.0));
        let assigned = assigned.ok_or("the partition does not exist")?;
        if assigned.target() == target {
            return Ok(None);
        }
        self.step(name, assigned.toward(target))
            .map(Some)
            .ok_or("none of the target replicas can become leader")
    }

    /// The final steps of the reassignments whose new replicas are all in sync.
    pub(crate) fn completed_reassignments(&self) -> Vec<ReassignmentStep> {
        let end = |name: &Name| {
            let step = self.step(name, self.partition(name)?.assigned.clone())?;
            (!step.assigned.is_reassigning()).then_some(step)
        };
        let stays = |name: &&Name| self.topics.get(&name.0).is_some_and(|topic| topic.deletion.is_none());
        self.reassigning.iter().filter(stays).filter_map(end).collect()
    }

    /// The next step toward `wanted`. It is the final one if no replica has to catch up.
    fn step(&self, name: &Name, wanted: Assignment) -> Option<ReassignmentStep> {
        let partition = self.partition(name)?;
        let (target, isr) = (wanted.target(), &partition.leadership.as_ref()?.isr);
        // As in Kafka 4 (KAFKA-19975), a remaining replica may be out of sync if each removed one is replaced.
        let awaits_all = wanted.adding.len() < wanted.removing.len() || self.has_kafka_broker();
        let awaited = if awaits_all { &target } else { &wanted.adding };
        // Members that leave the ISR delete their logs, so the remaining leader must have confirmed that it
        // has its own.
        let among = |members: &[i32]| {
            let new = partition.among(members, &self.brokers, self.epoch)?;
            (new.isr == *isr || partition.confirmed.contains(&new.leader)).then_some(new)
        };
        let is_complete =
            !wanted.is_reassigning() || awaited.iter().all(|id| isr.contains(id)) && among(&target).is_some();
        let assigned = if is_complete {
            Assignment { is_pinned: wanted.is_pinned, ..Assignment::of(target) }
        } else {
            wanted
        };
        let new = among(&assigned.replicas)?;
        Some(ReassignmentStep { name: name.clone(), before: partition.assigned.clone(), assigned, new })
    }

    /// Applies a step that was written to ZooKeeper, where the `state` node now has `version`.
    pub(crate) fn reassigned(&mut self, step: ReassignmentStep, version: i32) {
        let ReassignmentStep { name, assigned, new, .. } = step;
        let is_reassigning = assigned.is_reassigning();
        let Some(partition) = self.partition_mut(&name) else { return };
        let before = std::mem::replace(&mut partition.assigned, assigned);
        partition.failed.retain(|id| partition.assigned.replicas.contains(id));
        partition.confirmed.retain(|id| partition.assigned.replicas.contains(id));
        let led = partition.leadership.replace(Leadership { version, ..new });
        if is_reassigning {
            self.reassigning.insert(name.clone());
        } else {
            self.reassigning.remove(&name);
        }
        self.queue_reassignment(&name, &before, led.map(|led| led.leader));
        self.unsettled.insert(name);
    }

    /// Queues the roles of the current replicas, and the deletion of those that were removed.
    pub(super) fn queue_reassignment(
        &mut self,
        name: &Name,
        before: &Assignment,
        leader_before: Option<i32>,
    ) {
        self.queue_roles(name, leader_before);
        let Some(now) = self.partition(name).map(|partition| partition.assigned.replicas.clone()) else {
            return;
        };
        for (id, outbox) in &mut self.outboxes {
            match (before.replicas.contains(id), now.contains(id)) {
                (false, true) => outbox.role(name),
                (true, false) => outbox.stop(name, true),
                _ => (),
            }
        }
    }

    /// The ongoing reassignments of these partitions, or of all.
    pub(crate) fn reassignments(&self, requested: Option<&[(String, i32)]>) -> Vec<(Name, Assignment)> {
        let current = |name: Name| {
            let assigned = self.partition(&name)?.assigned.clone();
            assigned.is_reassigning().then_some((name, assigned))
        };
        match requested {
            None => self.reassigning.iter().cloned().filter_map(current).collect(),
            Some(requested) => requested
                .iter()
                .filter_map(|(topic, index)| current((Rc::from(topic.as_str()), *index)))
                .collect(),
        }
    }
}
