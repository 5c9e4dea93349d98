//! Chooses the few moves of an agenda that start now.

use std::collections::BTreeMap;

use super::goals::Agenda;
use super::survey::Survey;
use crate::PartitionState;
use crate::bounds::{COPIES_MAX, COPIES_PER_BROKER, LEADER_CHANGES_MAX, TINY_REPLICA_BYTES};
use crate::planner::{Move, Reason};

/// The copies in progress, by the limits that they count against.
#[derive(Default)]
struct Slots {
    own: usize,
    ordered: usize,
    sending: BTreeMap<i32, usize>,
    receiving: BTreeMap<i32, usize>,
}

impl Slots {
    fn take(
        &mut self,
        reason: Option<Reason>,
        bytes: u64,
        sender: Option<i32>,
        receivers: impl Iterator<Item = i32>,
    ) {
        match reason {
            Some(reason) if reason.is_ordered() => self.ordered += 1,
            Some(_) => self.own += 1,
            None => (),
        }
        if bytes >= TINY_REPLICA_BYTES {
            sender.into_iter().for_each(|id| *self.sending.entry(id).or_default() += 1);
            receivers.for_each(|id| *self.receiving.entry(id).or_default() += 1);
        }
    }

    fn admit(&self, survey: &Survey<'_>, one: &Move, sender: Option<i32>) -> bool {
        if one.reason.is_ordered() {
            return survey.order().is_some_and(|order| self.ordered < order.concurrent_moves);
        }
        let is_free = |busy: &BTreeMap<i32, usize>, id: i32| {
            busy.get(&id).is_none_or(|count| *count < COPIES_PER_BROKER)
        };
        let are_free = || {
            sender.is_none_or(|id| is_free(&self.sending, id))
                && one.added().all(|id| is_free(&self.receiving, id))
        };
        self.own < COPIES_MAX && (one.bytes < TINY_REPLICA_BYTES || are_free())
    }
}

/// The moves come from one stage, because each was planned without the others.
pub(super) fn choose(survey: &Survey<'_>, agenda: &Agenda) -> Vec<Move> {
    let open = agenda.stages.iter().filter(|stage| stage.gate.is_none() && !survey.seen.intent.is_paused);
    open.map(|stage| of_stage(survey, &stage.moves)).find(|batch| !batch.is_empty()).unwrap_or_default()
}

fn of_stage(survey: &Survey<'_>, moves: &[Move]) -> Vec<Move> {
    let mut slots = Slots::default();
    for (partition, bytes) in survey.partitions().filter(|(partition, _)| partition.adding().next().is_some())
    {
        slots.take(partition.reason, bytes, partition.leader, partition.adding());
    }
    let with_state = moves
        .iter()
        .filter_map(|one| Some((one, &survey.seen.partitions[survey.seen.index_of(&one.topic_partition)?])));
    let mut startable = Vec::from_iter(with_state.filter(|(one, partition)| can_start(one, partition)));
    startable.sort_by_key(|(one, partition)| (one.reason, partition.isr.len()));

    // Leaders come last, because each copy may change which are best.
    let is_copying = slots.own + slots.ordered > 0 || startable.iter().any(|(one, _)| one.copies() > 0);
    let (mut batch, mut without_copy) = (Vec::new(), 0);
    for (one, partition) in startable {
        let step = first_step(survey, one);
        if step.copies() == 0 {
            let is_due = !is_copying || step.to.len() < step.from.len();
            without_copy += usize::from(is_due);
            batch.extend((is_due && without_copy <= LEADER_CHANGES_MAX).then_some(step));
        } else if slots.admit(survey, &step, partition.leader) {
            slots.take(Some(step.reason), step.bytes, partition.leader, step.added());
            batch.push(step);
        }
    }
    batch
}

pub(super) fn can_start(one: &Move, partition: &PartitionState) -> bool {
    match one.reason {
        // The replicas that stay must have every record.
        _ if one.to.len() < one.from.len() => {
            one.to.iter().all(|id| !one.from.contains(id) || partition.isr.contains(id))
        }
        Reason::Restore | Reason::Drain | Reason::Replicate | Reason::Relief => true,
        _ => partition.is_in_sync(),
    }
}

/// A move that replaces several replicas, cut down to the first: one whose broker is away if there is any, in the same rack if possible.
/// The leader is replaced last, because the next plan may not need the other copies.
fn first_step(survey: &Survey<'_>, one: &Move) -> Move {
    let removed = one.from.iter().copied().filter(|id| !one.to.contains(id));
    if one.copies() < 2 || one.from.len() != one.to.len() {
        return one.clone();
    }
    let rack = |id: i32| survey.seen.brokers.get(&id).and_then(|broker| broker.rack.as_ref());
    let pairs = removed.flat_map(|old| one.added().map(move |new| (old, new)));
    let narrows = |old: i32, new: i32| {
        one.from.iter().any(|id| *id != old && rack(*id).is_some() && rack(*id) == rack(new))
    };
    let first = pairs.min_by_key(|(old, new)| {
        (!survey.standing(*old).is_absent(), narrows(*old, *new), *old == one.from[0])
    });
    let replace = |id: &i32| first.filter(|(old, _)| old == id).map_or(*id, |(_, new)| new);
    Move { to: one.from.iter().map(replace).collect(), ..one.clone() }
}
