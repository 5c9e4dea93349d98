//! The state machine of one active move, driven by views of the cluster. Does no I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use thalweg_balance::planner::Move;

use super::view::View;

/// How long a broker's metadata may lag behind the controller.
const METADATA_LAG_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Planned,
    /// An earlier run started the move.
    Resumed,
    /// Another tool started the move, so this run only waits for it.
    Foreign,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// The move cannot start yet.
    Waiting,
    Ready,
    Running,
    /// The controller has not listed the move since this time, but the metadata does not show its result yet.
    Unlisted(Instant),
    Done,
    /// The partition was deleted, or was reassigned before the move started.
    Dropped,
    /// Another tool cancelled the move or changed its target.
    Superseded,
}

#[derive(Debug)]
pub struct Task {
    pub planned: Move,
    pub origin: Origin,
    pub state: State,
    pub copied_bytes: u64,
    /// The replicas that the plan assumed.
    assumed: Vec<i32>,
}

impl Task {
    pub fn new(planned: Move, origin: Origin) -> Task {
        let state = if origin == Origin::Planned { State::Waiting } else { State::Running };
        Task { assumed: planned.from.clone(), planned, origin, state, copied_bytes: 0 }
    }

    pub fn is_throttled(&self) -> bool {
        self.origin != Origin::Foreign && self.planned.copies() > 0
    }

    pub fn observe(&mut self, view: &View, now: Instant) {
        let running = view.reassignments.get(&self.planned.topic_partition);
        self.state = match (view.target(&self.planned.topic_partition), self.state) {
            (None, _) => State::Dropped,
            (Some(target), _) if target == self.planned.to => running.map_or(State::Done, |_| State::Running),
            (Some(target), State::Waiting | State::Ready) if target != self.assumed => State::Dropped,
            // The controller has gone on to give an internal topic further replicas.
            (Some(target), _) if target != self.assumed && self.is_extended_by(&target) => State::Dropped,
            (_, State::Waiting | State::Ready) if !self.can_start(view) => State::Waiting,
            (_, State::Waiting | State::Ready) => State::Ready,
            (_, State::Unlisted(since)) if now - since > METADATA_LAG_MAX => State::Superseded,
            (_, State::Unlisted(since)) => State::Unlisted(since),
            _ => State::Unlisted(now),
        };
        // A move that replaces one in progress copies from the sources of the replaced move.
        if let (State::Ready, Some(running)) = (self.state, running) {
            self.planned.from = running.original();
        }
    }

    fn is_extended_by(&self, target: &[i32]) -> bool {
        let Move { from, to, .. } = &self.planned;
        from.len() < to.len() && to.len() < target.len() && to.iter().all(|broker| target.contains(broker))
    }

    /// Whether the move lowers the replication factor while a replica that stays is out of sync.
    fn would_keep_stale_replica(&self, view: &View) -> bool {
        let Move { topic_partition, from, to, .. } = &self.planned;
        let is_in_sync = |id| view.partitions.get(topic_partition).is_some_and(|one| one.isr.contains(id));
        to.len() < from.len() && to.iter().any(|id| from.contains(id) && !is_in_sync(id))
    }

    fn can_start(&self, view: &View) -> bool {
        self.leader(view).is_some()
            && !self.would_keep_stale_replica(view)
            && self.planned.to.iter().all(|broker| view.is_live(*broker))
            && view.endangered_replica(&self.planned.topic_partition, &self.planned.to).is_none()
    }

    fn leader(&self, view: &View) -> Option<i32> {
        view.partitions.get(&self.planned.topic_partition)?.leader
    }

    /// What keeps the move from completing, other than the copying.
    pub fn obstacle(&self, view: &View) -> Option<String> {
        let Move { topic_partition, from, to, .. } = &self.planned;
        let partition = view.partitions.get(topic_partition)?;
        if let Some(broker) = to.iter().find(|broker| !view.is_live(**broker)) {
            return Some(format!(
                "The move of {topic_partition} needs broker {broker}, which is not running. Start or decommission it."
            ));
        }
        if partition.leader.is_none() {
            return Some(format!(
                "Partition {topic_partition} is offline, so there is no leader to copy from."
            ));
        }
        if let Some(broker) = view.endangered_replica(topic_partition, to) {
            return Some(format!(
                "The move of {topic_partition} would delete the in-sync replica on broker {broker}, so it waits for the others to rejoin the ISR."
            ));
        }
        let lagging = to.iter().find(|broker| from.contains(broker) && !partition.isr.contains(broker))?;
        Some(format!(
            "The move of {topic_partition} waits for its replica on broker {lagging} to rejoin the ISR."
        ))
    }

    /// The running brokers whose log sizes show the progress of the copy.
    pub fn measured_brokers(&self, view: &View) -> Vec<i32> {
        let leader = self.leader(view).filter(|_| self.planned.copies() > 0);
        self.planned.added().chain(leader).filter(|broker| view.is_live(*broker)).collect()
    }

    /// Records the progress. `sizes` has the partition's log size on each broker.
    pub fn record_sizes(&mut self, view: &View, sizes: &BTreeMap<i32, u64>) {
        if let Some(bytes) = self.leader(view).and_then(|leader| sizes.get(&leader)) {
            self.planned.bytes = *bytes;
        }
        let copies = self.planned.added().filter_map(|broker| sizes.get(&broker));
        self.copied_bytes = copies.map(|bytes| self.planned.bytes.min(*bytes)).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::super::view::tests::{moving, view};
    use super::*;
    use crate::admin::TopicPartition;

    const ALL: &[i32] = &[1, 2, 3];

    /// The states of a move from 1,2 to 1,3, with ten seconds between the views.
    fn states<const N: usize>(origin: Origin, views: [View; N]) -> [State; N] {
        let planned = Move {
            topic_partition: TopicPartition::new("t", 0),
            from: vec![1, 2],
            to: vec![1, 3],
            bytes: 0,
            reason: thalweg_balance::planner::Reason::Even,
        };
        let (mut task, mut now) = (Task::new(planned, origin), Instant::now());
        views.map(|view| {
            now += Duration::from_secs(10);
            task.observe(&view, now);
            task.state
        })
    }

    #[test]
    fn a_move_waits_for_its_brokers_and_is_done_when_the_metadata_shows_it() {
        let running = moving(view(ALL, &[&[1, 3, 2]]), 2, 3);
        let views = [
            view(&[1, 2], &[&[1, 2]]),
            view(ALL, &[&[1, 2]]),
            running,
            view(ALL, &[&[1, 3, 2]]),
            view(ALL, &[&[1, 3]]),
        ];
        let states = states(Origin::Planned, views);
        assert!(
            matches!(states, [State::Waiting, State::Ready, State::Running, State::Unlisted(_), State::Done]),
            "{states:?}"
        );
    }

    #[test]
    fn a_move_never_starts_on_a_partition_that_has_changed_since_the_plan() {
        for changed in [view(ALL, &[]), view(ALL, &[&[1, 2, 3]]), moving(view(ALL, &[&[3, 2, 1]]), 1, 3)] {
            assert_eq!(states(Origin::Planned, [changed]), [State::Dropped]);
        }
    }

    #[test]
    fn replicas_are_removed_only_while_those_that_stay_are_in_sync() {
        let name = TopicPartition::new("t", 0);
        let planned = Move {
            topic_partition: name.clone(),
            from: vec![2, 1],
            to: vec![1],
            bytes: 0,
            reason: thalweg_balance::planner::Reason::Even,
        };
        let (mut task, mut view) = (Task::new(planned, Origin::Planned), view(ALL, &[&[2, 1]]));
        for (isr, state) in [(vec![2], State::Waiting), (vec![2, 1], State::Ready)] {
            view.partitions.get_mut(&name).unwrap().isr = isr;
            task.observe(&view, Instant::now());
            assert_eq!(task.state, state);
        }
    }

    #[test]
    fn a_partition_that_gets_even_more_replicas_is_planned_again() {
        let planned = Move {
            topic_partition: TopicPartition::new("t", 0),
            from: vec![1],
            to: vec![1, 2],
            bytes: 0,
            reason: thalweg_balance::planner::Reason::Even,
        };
        let mut task = Task::new(planned, Origin::Foreign);
        task.observe(&moving(view(ALL, &[&[1, 2, 3]]), 0, 3), Instant::now());
        assert_eq!(task.state, State::Dropped);
    }

    #[test]
    fn a_cancelled_move_is_not_started_again() {
        let states = states(Origin::Resumed, [(); 3].map(|()| view(ALL, &[&[1, 2]])));
        assert!(matches!(states, [State::Unlisted(_), State::Unlisted(_), State::Superseded]), "{states:?}");
    }

    #[test]
    fn a_redirected_move_waits_if_the_replica_that_it_drops_has_become_needed() {
        let planned = Move {
            topic_partition: TopicPartition::new("t", 0),
            from: vec![4, 2],
            to: vec![3, 2],
            bytes: 0,
            reason: thalweg_balance::planner::Reason::Even,
        };
        let mut task = Task::new(planned, Origin::Planned);
        let degraded = moving(view(&[2, 3, 4], &[&[4, 2, 1]]), 1, 4);
        task.observe(&degraded, Instant::now());
        assert_eq!(task.state, State::Waiting);
        assert!(task.obstacle(&degraded).unwrap().contains("in-sync replica on broker 4"));
        task.observe(&view(&[2, 3, 4], &[&[4, 2]]), Instant::now());
        assert_eq!(task.state, State::Ready);
    }
}
