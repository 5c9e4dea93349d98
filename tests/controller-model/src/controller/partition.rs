//! Turns a partition's target state into a record: completes reassignments, maintains the ELR, and elects a leader.
//!
//! The rules and their order are those of Kafka's `PartitionChangeBuilder`.

use thalweg_messages::metadata::{NO_LEADER_CHANGE, PartitionChangeRecord};
use uuid::Uuid;

use super::{contains_all, without};
use crate::state::{NO_LEADER, Partition, State, Topic};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Election {
    /// The current leader stays if it is eligible.
    Online,
    Preferred,
    /// Any replica may be elected if no in-sync one can lead.
    Unclean,
}

/// A change of a broker in the same batch, which the state does not show yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Joins(i32),
    Leaves(i32),
    /// The broker has registered after an unclean shutdown, and so may lack committed records.
    Crashed(i32),
}

/// Builds the record for one change of a partition.
pub(super) struct Change<'a> {
    pub target: Partition,
    pub election: Election,
    pub event: Option<Event>,
    state: &'a State,
    before: &'a Partition,
    min_isr: usize,
    empty_record: PartitionChangeRecord,
}

impl<'a> Change<'a> {
    pub fn new(state: &'a State, topic: &'a Topic, index: i32, min_isr: usize) -> Change<'a> {
        let before = &topic.partitions[index as usize];
        let empty_record =
            PartitionChangeRecord { topic_id: topic.id, partition_id: index, ..Default::default() };
        Change {
            target: before.clone(),
            election: Election::Online,
            event: None,
            state,
            before,
            min_isr,
            empty_record,
        }
    }

    /// Returns the record, or `None` if nothing changes.
    pub fn build(mut self) -> Option<PartitionChangeRecord> {
        let mut record = self.empty_record.clone();
        self.complete_reassignment();
        self.update_elr();
        self.elect(&mut record);
        // Bump the leader epoch, so that a removed replica notices its removal.
        if record.leader == NO_LEADER_CHANGE && !contains_all(&self.target.replicas, &self.before.replicas) {
            record.leader = self.before.leader;
        }
        self.write_isr_and_elr(&mut record);
        self.write_assignment(&mut record);
        if self.target.is_recovering != self.before.is_recovering {
            record.leader_recovery_state = self.target.is_recovering.into();
        }
        (record != self.empty_record).then_some(record)
    }

    fn complete_reassignment(&mut self) {
        let target = &mut self.target;
        let (isr, replicas) =
            (without(&target.isr, &target.removing), without(&target.replicas, &target.removing));
        let is_shrinking = target.adding.len() < target.removing.len();
        let is_ready = contains_all(&isr, &target.adding) && (!is_shrinking || contains_all(&isr, &replicas));
        if target.is_moving() && !isr.is_empty() && is_ready {
            (target.isr, target.replicas, target.adding, target.removing) =
                (isr, replicas, Vec::new(), Vec::new());
        }
    }

    /// Below the minimum ISR the high watermark does not advance, so replicas that leave the ISR have every
    /// committed record.
    fn update_elr(&mut self) {
        let mut elr = without(&[&self.before.elr[..], &self.before.isr].concat(), &self.target.isr);
        elr.retain(|id| self.event != Some(Event::Crashed(*id)));
        elr.sort_unstable();
        elr.dedup();
        self.target.elr =
            if self.state.has_elr() && self.target.isr.len() < self.min_isr { elr } else { Vec::new() };
    }

    fn elect(&mut self, record: &mut PartitionChangeRecord) {
        let (leader, is_unclean) = self.choose_leader();
        if leader == self.before.leader {
            return;
        }
        record.leader = leader;
        if self.target.elr.contains(&leader) {
            (self.target.isr, self.target.elr) = (vec![leader], without(&self.target.elr, &[leader]));
        }
        if is_unclean {
            (record.isr, self.target.elr) = (Some(vec![leader]), Vec::new());
            self.target.is_recovering = true;
        }
    }

    /// The leader, and whether its election is unclean.
    fn choose_leader(&self) -> (i32, bool) {
        let Partition { replicas, isr, elr, .. } = &self.target;
        let preferred = (self.election == Election::Preferred).then_some(replicas[0]);
        let eligible = if isr.is_empty() { elr } else { isr };
        let mut in_order = preferred.into_iter().chain([self.before.leader]).chain(replicas.iter().copied());
        if let Some(leader) = in_order.find(|id| eligible.contains(id) && self.can_lead(*id)) {
            return (leader, false);
        }
        let last_leader =
            self.before.last_known_elr.first().filter(|_| self.state.has_elr() && eligible.is_empty());
        let any = replicas.iter().filter(|_| self.election == Election::Unclean);
        last_leader
            .into_iter()
            .chain(any)
            .find(|id| self.can_lead(**id))
            .map_or((NO_LEADER, false), |id| (*id, true))
    }

    fn can_lead(&self, broker: i32) -> bool {
        let is_active = match self.event {
            Some(Event::Joins(id)) if id == broker => true,
            Some(Event::Leaves(id) | Event::Crashed(id)) if id == broker => false,
            _ => self.state.is_active(broker),
        };
        is_active
            && self.before.directory(broker).is_some_and(|directory| self.state.is_online(broker, directory))
    }

    /// Without ELR the last member stays in the ISR.
    fn write_isr_and_elr(&self, record: &mut PartitionChangeRecord) {
        let (before, target, has_elr) = (self.before, &self.target, self.state.has_elr());
        record.eligible_leader_replicas = changed(&before.elr, &target.elr);
        if record.isr.is_none() && (has_elr || !target.isr.is_empty()) {
            record.isr = changed(&before.isr, &target.isr);
        }
        if has_elr && record.leader == NO_LEADER && before.last_known_elr.is_empty() {
            record.last_known_elr = Some(vec![before.leader]);
        } else if has_elr && record.leader >= 0 {
            record.last_known_elr = changed(&before.last_known_elr, &[]);
        }
    }

    /// `target.directories` is still in the order of the former replicas.
    fn write_assignment(&self, record: &mut PartitionChangeRecord) {
        let (before, target) = (self.before, &self.target);
        let directory = |replica: &i32| match before.replicas.iter().position(|id| id == replica) {
            Some(at) => target.directories[at],
            None => self.state.default_directory(*replica),
        };
        let directories: Vec<Uuid> = target.replicas.iter().map(directory).collect();
        record.directories = changed(&before.directories, &directories);
        record.replicas = changed(&before.replicas, &target.replicas);
        record.adding_replicas = changed(&before.adding, &target.adding);
        record.removing_replicas = changed(&before.removing, &target.removing);
    }
}

fn changed<T: Clone + PartialEq>(before: &[T], now: &[T]) -> Option<Vec<T>> {
    (before != now).then(|| now.to_vec())
}
