//! Work that goes through every partition, in turns.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_runtime::{EventLoop, Turns};

use super::super::super::node::BrokerNode;
use super::super::outbox::{Message, Name, Subject};
use super::super::state::State;
use crate::bounds::PARTITIONS_PER_BATCH_MAX;

/// Sets the registered brokers, each with its broker epoch.
///
/// Only the controller's task adds and removes partitions and decides on their leaders, and it waits for this. A new broker gets
/// its channel after the round, so its first requests are complete.
pub(super) async fn set_brokers(
    event_loop: &impl EventLoop,
    state: &RefCell<State>,
    found: BTreeMap<i32, (i64, BrokerNode)>,
) {
    let Some(change) = state.borrow_mut().begin_broker_change(found) else { return };
    each_partition(event_loop, state, |state, name| state.apply_broker_change(&change, name)).await;
    state.borrow_mut().end_broker_change(&change);
}

/// Like [`State::next_message`]. A partition that changes while the complete metadata is built is queued again, like one that
/// changes while the request is in flight.
pub(super) async fn next_message(
    event_loop: &impl EventLoop,
    state: &RefCell<State>,
    id: i32,
) -> Option<(i64, Subject, Message)> {
    let complete = state.borrow_mut().take_complete_metadata(id);
    let Some((epoch, names)) = complete else { return state.borrow_mut().next_message(id) };
    let (mut topics, mut rest) = (Vec::new(), &names[..]);
    // A topic is never split.
    while let Some(length) = (PARTITIONS_PER_BATCH_MAX..rest.len()).find(|at| rest[at - 1].0 != rest[*at].0) {
        topics.extend(state.borrow().update_metadata(epoch, &rest[..length]).topics);
        rest = &rest[length..];
        event_loop.pause().await;
    }
    let mut request = state.borrow().update_metadata(epoch, rest);
    topics.append(&mut request.topics);
    request.topics = topics;
    Some((epoch, Subject::Metadata(names), Message::UpdateMetadata(request)))
}

async fn each_partition(
    event_loop: &impl EventLoop,
    state: &RefCell<State>,
    mut visit: impl FnMut(&mut State, Name),
) {
    let topics: Vec<Rc<str>> = state.borrow().topics().map(|(name, _)| Rc::clone(name)).collect();
    let mut turns = Turns::new(event_loop);
    for topic in topics {
        let indexes: Vec<i32> =
            state.borrow().topic(&topic).iter().flat_map(|there| there.partitions.keys().copied()).collect();
        for index in indexes {
            visit(&mut state.borrow_mut(), (Rc::clone(&topic), index));
            turns.step().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use thalweg_runtime::bounds::STEPS_PER_TURN_MAX;
    use thalweg_runtime::testing::{FakeLoop, at_once};
    use uuid::Uuid;

    use super::super::super::assignment::Assignment;
    use super::super::super::partition::Partition;
    use super::*;

    /// Topics of one partition, whose only replica is on broker 2.
    fn with_topics(topics: usize) -> RefCell<State> {
        let mut state = State::new(1, 1, String::new());
        for number in 0..topics {
            let partition = Partition { assigned: Assignment::of(vec![2]), ..Partition::default() };
            state.set_topic(&number.to_string(), Uuid::from_u128(number as u128), [(0, partition)].into());
        }
        state.set_loaded();
        RefCell::new(state)
    }

    #[test]
    fn the_complete_metadata_is_built_in_turns_and_sent_in_one_request() {
        let (fake, state) = (FakeLoop::default(), with_topics(2 * PARTITIONS_PER_BATCH_MAX + 1));
        let mut settled = state.into_inner();
        settled.set_brokers([(2, (1, BrokerNode::new(&[], None, 0)))].into());
        while settled.has_unsettled() {
            settled.due().into_iter().for_each(|change| settled.written(change, 0));
        }
        let built = at_once(next_message(&fake, &RefCell::new(settled.clone()), 2));
        assert_eq!(fake.pauses.get(), 2);
        assert!(built == settled.next_message(2));
    }

    #[test]
    fn a_new_broker_is_applied_to_many_topics_in_turns_and_their_leaders_are_elected_in_batches() {
        let topics = 3 * STEPS_PER_TURN_MAX;
        let (fake, state) = (FakeLoop::default(), with_topics(topics));
        let batches = || {
            let mut state = state.borrow_mut();
            std::iter::from_fn(|| state.has_unsettled().then(|| state.due().len())).collect::<Vec<_>>()
        };
        assert_eq!(batches().iter().sum::<usize>(), 0, "their broker is down");
        at_once(set_brokers(&fake, &state, [(2, (1, BrokerNode::new(&[], None, 0)))].into()));
        assert_eq!(fake.pauses.get(), 3);
        let elected = batches();
        assert_eq!((elected.iter().sum(), elected.iter().max()), (topics, Some(&PARTITIONS_PER_BATCH_MAX)));
    }
}
