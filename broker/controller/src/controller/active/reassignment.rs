//! Writes reassignments to ZooKeeper: a topic's node and its partitions' state nodes, in one transaction.

use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_node_store::{Op, OpReply};

use super::super::super::node::{self, TopicNode, path};
use super::super::assignment::Assignment;
use super::super::fence::WriteError;
use super::super::state::ReassignmentStep;
use super::{ActiveController, Failure};
use crate::bounds::CHANGES_LOGGED_MAX;

impl ActiveController {
    /// Writes reassignment steps. After a failed write the nodes are read again, and the step is recomputed.
    pub(super) async fn write_reassignments(&self, steps: Vec<ReassignmentStep>) -> Result<(), Failure> {
        let mut by_topic: BTreeMap<Rc<str>, Vec<ReassignmentStep>> = BTreeMap::new();
        for step in steps {
            by_topic.entry(Rc::clone(&step.name.0)).or_default().push(step);
        }
        let mut logged = 0;
        for (topic, steps) in by_topic {
            for steps in steps.chunks(self.zk.kind().sets_at_once) {
                if !self.write_steps(&topic, steps, &mut logged).await? {
                    self.read_again(&topic, steps).await?;
                }
                self.outbox_changed.notify_all();
            }
        }
        if logged > CHANGES_LOGGED_MAX {
            tracing::info!(
                "[Controller id={}] Updated the reassignments of {} more partitions",
                self.id,
                logged - CHANGES_LOGGED_MAX
            );
        }
        Ok(())
    }

    /// Returns whether the write has succeeded.
    async fn write_steps(
        &self,
        topic: &str,
        steps: &[ReassignmentStep],
        logged: &mut usize,
    ) -> Result<bool, Failure> {
        let path = path::topic(topic);
        let Some((data, stat)) = self.zk.with_retries(|zk| zk.get(&path, false)).await? else {
            return Ok(false);
        };
        // The parse error is logged when the caller reads the topic again.
        let Ok(mut topic_node) = node::read::<TopicNode>(&path, &data) else { return Ok(false) };
        if steps.iter().any(|step| Assignment::read(&topic_node, step.name.1) != step.before) {
            return Ok(false);
        }
        steps.iter().for_each(|step| step.assigned.write(&mut topic_node, step.name.1));
        let leadership = |step: &ReassignmentStep| {
            Op::set(path::state(topic, step.name.1), node::write(&step.new.node()), step.new.version)
        };
        let mut ops = vec![Op::set(path, node::write(&topic_node), stat.version)];
        ops.extend(steps.iter().map(leadership));
        let replies = match self.fence.write(&self.zk, ops).await {
            Ok(replies) => replies,
            Err(WriteError::Fenced) => return Err(Failure::Resigned),
            Err(cause) => {
                if cause == WriteError::Unknown {
                    // Trigger another round, because no watch event may come that would make the controller retry.
                    self.work.notify_all();
                }
                tracing::debug!(
                    "Failed to write reassignments of topic {topic} to the metadata store: {cause:?}. Reading them again."
                );
                return Ok(false);
            }
        };
        for (step, reply) in steps.iter().zip(replies.iter().skip(1)) {
            let version = if let OpReply::Set(stat) = reply { stat.version } else { step.new.version + 1 };
            *logged += 1;
            if *logged <= CHANGES_LOGGED_MAX {
                let ReassignmentStep { name, before, assigned, new } = step;
                let (from, to) = (before.origin(), assigned.target());
                let what = if assigned.is_reassigning() { "Started" } else { "Completed" };
                tracing::info!(
                    "[Controller id={}] {what} reassignment of {topic}-{} from {from:?} to {to:?}: leader {}, leader epoch {}, ISR {:?}",
                    self.id,
                    name.1,
                    new.leader,
                    new.leader_epoch,
                    new.isr
                );
            }
            self.state.borrow_mut().reassigned(step.clone(), version);
        }
        Ok(true)
    }

    async fn read_again(&self, topic: &str, steps: &[ReassignmentStep]) -> Result<(), Failure> {
        for step in steps {
            self.read_state(&step.name).await?;
        }
        self.unread.changed.borrow_mut().insert(topic.to_owned());
        self.read_changed_topics().await
    }
}
