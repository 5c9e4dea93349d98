//! Writing leaders and ISRs to their `state` nodes.

use std::collections::BTreeSet;

use super::super::super::node::{self, path};
use super::super::fence::Unwritten;
use super::super::state::Change;
use super::{Failure, Reign};
use crate::bounds::{CHANGES_LOGGED_MAX, CHANGES_WRITTEN_AT_ONCE, CONTROLLER_PAUSE};
use crate::zookeeper::{Op, OpReply, ZkError};

impl Reign {
    /// Writes until nothing is wanted any more.
    pub(super) async fn settle(&self) -> Result<(), Failure> {
        loop {
            self.decide().await?;
            let due = self.state.borrow_mut().due();
            if due.is_empty() {
                return Ok(());
            }
            self.write(due).await?;
            self.mail.notify_all();
        }
    }

    /// Writes changes of different partitions side by side. What was not written is read again.
    pub(super) async fn write(&self, changes: Vec<Change>) -> Result<(), Failure> {
        let topics: BTreeSet<&str> =
            changes.iter().filter(|change| change.is_first).map(|change| &*change.name.0).collect();
        for topic in topics {
            let parent = Op::create(path::partitions(topic), "");
            match self.fence.write(&self.zk, vec![parent]).await {
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                // What is missing then is missed below.
                Ok(_) | Err(Unwritten::At(..) | Unwritten::Unknown) => {}
            }
        }
        let mut told = 0;
        // ZooKeeper syncs each write: thousands of them would take seconds.
        let under_way: Vec<_> = changes
            .chunks(CHANGES_WRITTEN_AT_ONCE)
            .map(|some| (some, self.fence.write(&self.zk, some.iter().flat_map(operations).collect())))
            .collect();
        let mut singly = Vec::new();
        for (some, written) in under_way {
            match written.await {
                Ok(replies) => self.note_written(some, &replies, &mut told),
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                // One that cannot be written is in the way of all.
                Err(_) => singly.extend(some),
            }
        }
        let under_way: Vec<_> = singly
            .into_iter()
            .map(|change| (change, self.fence.write(&self.zk, operations(change))))
            .collect();
        for (change, written) in under_way {
            match written.await {
                Ok(replies) => self.note_written(std::slice::from_ref(change), &replies, &mut told),
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                Err(why) => {
                    let (topic, index) = &change.name;
                    tracing::debug!("{topic}-{index} was not written, and is read again: {why:?}");
                    self.reread(change, why).await?;
                }
            }
        }
        if told > CHANGES_LOGGED_MAX {
            tracing::info!("[Controller id={}] and {} other partitions", self.id, told - CHANGES_LOGGED_MAX);
        }
        Ok(())
    }

    fn note_written(&self, changes: &[Change], replies: &[OpReply], told: &mut usize) {
        let mut replies = replies.iter();
        for change in changes {
            let own = replies.by_ref().take(operations(change).len());
            let version = if let Some(OpReply::Set(stat)) = own.last() { stat.version } else { 0 };
            *told += 1;
            if *told <= CHANGES_LOGGED_MAX {
                let ((topic, index), new) = (&change.name, &change.new);
                tracing::info!(
                    "[Controller id={}] {topic}-{index}: leader {}, epoch {}, in sync {:?}",
                    self.id,
                    new.leader,
                    new.leader_epoch,
                    new.isr
                );
            }
            self.state.borrow_mut().written(change.clone(), version);
        }
    }

    async fn reread(&self, change: &Change, why: Unwritten) -> Result<(), Failure> {
        let (topic, index) = &change.name;
        let exists = self.read_state(&change.name).await?;
        if !exists && matches!(why, Unwritten::At(0, ZkError::NodeExists)) {
            // The partition's own node was made, and the rest was not.
            let state = Op::create(path::state(topic, *index), node::write(&change.new.node()));
            match self.fence.write(&self.zk, vec![state]).await {
                Ok(_) => {
                    self.state.borrow_mut().written(change.clone(), 0);
                    return Ok(());
                }
                Err(Unwritten::Fenced) => return Err(Failure::Resigned),
                Err(_) => {}
            }
        }
        if exists {
            return Ok(());
        }
        match self.zk.patiently(|zk| zk.exists(&path::topic(topic), false)).await? {
            // Somebody has removed the topic by hand.
            None => self.state.borrow_mut().forget_topic(topic),
            Some(_) => self.io.sleep(CONTROLLER_PAUSE).await,
        }
        Ok(())
    }
}

/// The multi that writes a leadership.
fn operations(change: &Change) -> Vec<Op> {
    let (topic, index) = &change.name;
    let (path, data) = (path::state(topic, *index), node::write(&change.new.node()));
    match change.is_first {
        true => vec![Op::create(path::partition(topic, *index), ""), Op::create(path, data)],
        false => vec![Op::set(path, data, change.new.version)],
    }
}
