//! Writing where partitions go: a topic's node and the leaderships that go with it, in one piece.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::super::super::node::{self, TopicNode, path};
use super::super::assignment::Assignment;
use super::super::fence::Unwritten;
use super::super::state::Move;
use super::{Failure, Reign};
use crate::bounds::{CHANGES_LOGGED_MAX, MOVES_WRITTEN_AT_ONCE};
use crate::zookeeper::{Op, OpReply};

impl Reign {
    /// Writes steps of moves. What was not written is read again, and judged anew.
    pub(super) async fn write_moves(&self, steps: Vec<Move>) -> Result<(), Failure> {
        let mut by_topic: BTreeMap<Rc<str>, Vec<Move>> = BTreeMap::new();
        for step in steps {
            by_topic.entry(Rc::clone(&step.name.0)).or_default().push(step);
        }
        let mut told = 0;
        for (topic, steps) in by_topic {
            for steps in steps.chunks(MOVES_WRITTEN_AT_ONCE) {
                if !self.write_steps(&topic, steps, &mut told).await? {
                    self.read_again(&topic, steps).await?;
                }
                self.mail.notify_all();
            }
        }
        if told > CHANGES_LOGGED_MAX {
            tracing::info!(
                "[Controller id={}] and {} other partitions that move",
                self.id,
                told - CHANGES_LOGGED_MAX
            );
        }
        Ok(())
    }

    /// Whether they are written.
    async fn write_steps(&self, topic: &str, steps: &[Move], told: &mut usize) -> Result<bool, Failure> {
        let path = path::topic(topic);
        let Some((data, stat)) = self.zk.patiently(|zk| zk.get(&path, false)).await? else {
            return Ok(false);
        };
        // Reading it again logs the error.
        let Ok(mut topic_node) = node::read::<TopicNode>(&path, &data) else { return Ok(false) };
        if steps.iter().any(|step| Assignment::read(&topic_node, step.name.1) != step.before) {
            return Ok(false);
        }
        steps.iter().for_each(|step| step.assigned.write(&mut topic_node, step.name.1));
        let leadership = |step: &Move| {
            Op::set(path::state(topic, step.name.1), node::write(&step.new.node()), step.new.version)
        };
        let mut ops = vec![Op::set(path, node::write(&topic_node), stat.version)];
        ops.extend(steps.iter().map(leadership));
        let replies = match self.fence.write(&self.zk, ops).await {
            Ok(replies) => replies,
            Err(Unwritten::Fenced) => return Err(Failure::Resigned),
            Err(why) => {
                if why == Unwritten::Unknown {
                    // No event may come that would make the controller try again.
                    self.work.notify_all();
                }
                tracing::debug!("Where partitions of {topic} go was not written, and is read again: {why:?}");
                return Ok(false);
            }
        };
        for (step, reply) in steps.iter().zip(replies.iter().skip(1)) {
            let version = if let OpReply::Set(stat) = reply { stat.version } else { step.new.version + 1 };
            *told += 1;
            if *told <= CHANGES_LOGGED_MAX {
                let Move { name, before, assigned, new } = step;
                let (from, to) = (before.origin(), assigned.target());
                let what = if assigned.is_moving() { "moves" } else { "has moved" };
                tracing::info!(
                    "[Controller id={}] {topic}-{}: {what} from {from:?} to {to:?}; leader {}, epoch {}, in sync {:?}",
                    self.id,
                    name.1,
                    new.leader,
                    new.leader_epoch,
                    new.isr
                );
            }
            self.state.borrow_mut().moved(step.clone(), version);
        }
        Ok(true)
    }

    async fn read_again(&self, topic: &str, steps: &[Move]) -> Result<(), Failure> {
        for step in steps {
            self.read_state(&step.name).await?;
        }
        self.unread.changed.borrow_mut().insert(topic.to_owned());
        self.read_topics().await
    }
}
