//! Partitions on their way to other brokers, in Kafka's steps: the new replicas follow beside the old ones; once all of them are
//! in sync, the old ones leave.
//!
//! Replicas and leadership change together, with a new leader epoch, so that whoever has to go has never heard of it.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::super::assignment::Assignment;
use super::super::outbox::Name;
use super::super::partition::Leadership;
use super::State;

/// Other replicas of a partition, and the leadership that goes with them: both are written at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub name: Name,
    pub before: Assignment,
    pub assigned: Assignment,
    pub new: Leadership,
}

/// Why a partition does not go to other brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveRefusal {
    Unknown,
    /// It is not on its way.
    Rests,
    /// New replicas, some of which are not among the brokers that there are.
    NotAlive {
        adding: Vec<i32>,
        live: Vec<i32>,
    },
    /// Nobody of those that it would have then has its records.
    NoLeader,
    /// It was not written, and may be asked again.
    Unwritten,
}

impl State {
    /// What is to be written so that a partition gets the replicas `target`, or those back that it had before it moved.
    ///
    /// # Errors
    /// [`MoveRefusal`].
    pub fn reassign(&self, name: &Name, target: Option<&[i32]>) -> Result<Move, MoveRefusal> {
        let before = self.assigned(name).cloned().unwrap_or_default();
        let wanted = match target {
            Some(target) => before.toward(target),
            None if before.is_moving() => before.toward(&before.origin()),
            None => return Err(MoveRefusal::Rests),
        };
        if !wanted.adding.iter().all(|id| self.brokers.contains_key(id)) {
            let live = self.brokers.keys().copied().collect();
            return Err(MoveRefusal::NotAlive { adding: wanted.adding, live });
        }
        if before.replicas.is_empty() || self.topics.get(&name.0).is_none_or(|topic| topic.deletion.is_some())
        {
            return Err(MoveRefusal::Unknown);
        }
        self.step(name, wanted).ok_or(MoveRefusal::NoLeader)
    }

    /// The step that an entry of `/admin/reassign_partitions` needs; None if it is under way or done. As in Kafka, the target
    /// may have brokers that are down.
    ///
    /// # Errors
    /// Why the entry cannot be carried out.
    pub fn planned(&self, name: &Name, target: &[i32]) -> Result<Option<Move>, &'static str> {
        let distinct: BTreeSet<&i32> = target.iter().filter(|id| **id >= 0).collect();
        if target.is_empty() || distinct.len() < target.len() {
            return Err("the replicas must be distinct broker ids, at least one");
        }
        let assigned = self.assigned(name).filter(|_| !self.is_deleting(&name.0));
        let assigned = assigned.ok_or("the partition does not exist")?;
        if assigned.target() == target {
            return Ok(None);
        }
        self.step(name, assigned.toward(target)).map(Some).ok_or("none of the replicas could lead")
    }

    /// The ends of moves whose new replicas are all in sync.
    pub fn arrived(&self) -> Vec<Move> {
        let end = |name: &Name| {
            let step = self.step(name, self.partition(name)?.assigned.clone())?;
            (!step.assigned.is_moving()).then_some(step)
        };
        let stays = |name: &&Name| self.topics.get(&name.0).is_some_and(|topic| topic.deletion.is_none());
        self.moving.iter().filter(stays).filter_map(end).collect()
    }

    /// The next step toward `wanted`, which is the last one where there is nobody to wait for.
    fn step(&self, name: &Name, wanted: Assignment) -> Option<Move> {
        let partition = self.partition(name)?;
        let (target, isr) = (wanted.target(), &partition.leadership.as_ref()?.isr);
        // Members that leave the ISR delete their logs, so the remaining leader must be known to have its own.
        let among = |members: &[i32]| {
            let new = partition.among(members, &self.brokers, self.epoch)?;
            (new.isr == *isr || partition.confirmed.contains(&new.leader)).then_some(new)
        };
        let has_arrived =
            !wanted.is_moving() || target.iter().all(|id| isr.contains(id)) && among(&target).is_some();
        let assigned = if has_arrived { Assignment::of(target) } else { wanted };
        let new = among(&assigned.replicas)?;
        Some(Move { name: name.clone(), before: partition.assigned.clone(), assigned, new })
    }

    /// The step is in ZooKeeper, where the node of the leadership has this version now.
    pub fn moved(&mut self, step: Move, version: i32) {
        let Move { name, assigned, new, .. } = step;
        let is_moving = assigned.is_moving();
        let Some(partition) = self.partition_mut(&name) else { return };
        let before = std::mem::replace(&mut partition.assigned, assigned);
        partition.failed.retain(|id| partition.assigned.replicas.contains(id));
        partition.confirmed.retain(|id| partition.assigned.replicas.contains(id));
        let led = partition.leadership.replace(Leadership { version, ..new });
        if is_moving {
            self.moving.insert(name.clone());
        } else {
            self.moving.remove(&name);
        }
        self.tell_move(&name, &before, led.map(|led| led.leader));
        self.unsettled.insert(name);
    }

    /// Who has it now hears its role, and who had it `before` removes its log.
    pub(super) fn tell_move(&mut self, name: &Name, before: &Assignment, leader_before: Option<i32>) {
        self.tell(name, leader_before, false);
        let Some(now) = self.partition(name).map(|partition| partition.assigned.replicas.clone()) else {
            return;
        };
        for (id, outbox) in &mut self.outboxes {
            match (before.replicas.contains(id), now.contains(id)) {
                (false, true) => outbox.role(name, true),
                (true, false) => outbox.stop(name, true),
                _ => (),
            }
        }
    }

    /// What is on its way: of these partitions, or of all.
    pub fn moving(&self, asked: Option<&[(String, i32)]>) -> Vec<(Name, Assignment)> {
        let told = |name: Name| {
            let assigned = self.partition(&name)?.assigned.clone();
            assigned.is_moving().then_some((name, assigned))
        };
        match asked {
            None => self.moving.iter().cloned().filter_map(told).collect(),
            Some(asked) => {
                asked.iter().filter_map(|(topic, index)| told((Rc::from(topic.as_str()), *index))).collect()
            }
        }
    }
}
