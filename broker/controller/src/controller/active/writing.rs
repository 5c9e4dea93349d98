//! Writes leaders and ISRs to the partitions' `state` nodes.

use std::collections::BTreeSet;

use thalweg_node_store::{Op, OpReply, StoreError};

use super::super::super::node::{self, path};
use super::super::fence::WriteError;
use super::super::state::Change;
use super::{ActiveController, Failure};
use crate::bounds::{CHANGES_LOGGED_MAX, CONTROLLER_BACKOFF, PARTITIONS_PER_BATCH_MAX};

impl ActiveController {
    /// Writes leader and ISR changes until none is pending.
    pub(super) async fn settle(&self) -> Result<(), Failure> {
        loop {
            self.read_unclean_settings().await?;
            let due = self.state.borrow_mut().due();
            if !due.is_empty() {
                self.write(due).await?;
                self.outbox_changed.notify_all();
            } else if self.state.borrow().has_unsettled() {
                self.io.yield_now().await;
            } else {
                return Ok(());
            }
        }
    }

    /// Writes changes of different partitions with pipelined requests. After a failed write the node is read again.
    pub(super) async fn write(&self, changes: Vec<Change>) -> Result<(), Failure> {
        for batch in changes.chunks(PARTITIONS_PER_BATCH_MAX) {
            self.write_batch(batch).await?;
        }
        Ok(())
    }

    async fn write_batch(&self, changes: &[Change]) -> Result<(), Failure> {
        let topics: BTreeSet<&str> =
            changes.iter().filter(|change| change.is_first).map(|change| &*change.name.0).collect();
        // A partition's first state takes two nodes.
        let kind = self.zk.kind();
        let at_once = if topics.is_empty() { kind.sets_at_once } else { kind.nodes_at_once / 2 };
        for topic in topics {
            let parent = Op::create(path::partitions(topic), "");
            match self.fence.write(&self.zk, vec![parent]).await {
                Err(WriteError::Fenced) => return Err(Failure::Resigned),
                // Other errors can be ignored here: if the parent is missing, the writes below fail.
                Ok(_) | Err(WriteError::At(..) | WriteError::Unknown) => {}
            }
        }
        let mut logged = 0;
        // Batch the changes into multis, because ZooKeeper fsyncs each write, and thousands of them would take seconds.
        let in_flight: Vec<_> = changes
            .chunks(at_once)
            .map(|some| (some, self.fence.write(&self.zk, some.iter().flat_map(operations).collect())))
            .collect();
        let mut individually = Vec::new();
        for (some, written) in in_flight {
            match written.await {
                Ok(replies) => self.note_written(some, &replies, &mut logged),
                Err(WriteError::Fenced) => return Err(Failure::Resigned),
                // One failed operation fails the whole multi, so retry its changes individually.
                Err(_) => individually.extend(some),
            }
        }
        let in_flight: Vec<_> = individually
            .into_iter()
            .map(|change| (change, self.fence.write(&self.zk, operations(change))))
            .collect();
        for (change, written) in in_flight {
            match written.await {
                Ok(replies) => self.note_written(std::slice::from_ref(change), &replies, &mut logged),
                Err(WriteError::Fenced) => return Err(Failure::Resigned),
                Err(cause) => {
                    let (topic, index) = &change.name;
                    tracing::debug!(
                        "Failed to write the state of {topic}-{index} to the metadata store: {cause:?}. Reading it again."
                    );
                    self.reread(change, cause).await?;
                }
            }
        }
        if logged > CHANGES_LOGGED_MAX {
            tracing::info!(
                "[Controller id={}] Changed the state of {} more partitions",
                self.id,
                logged - CHANGES_LOGGED_MAX
            );
        }
        Ok(())
    }

    fn note_written(&self, changes: &[Change], replies: &[OpReply], logged: &mut usize) {
        let mut replies = replies.iter();
        for change in changes {
            let own = replies.by_ref().take(operations(change).len());
            let version = if let Some(OpReply::Set(stat)) = own.last() { stat.version } else { 0 };
            *logged += 1;
            if *logged <= CHANGES_LOGGED_MAX {
                let ((topic, index), new) = (&change.name, &change.new);
                tracing::info!(
                    "[Controller id={}] Changed partition {topic}-{index} to leader {}, leader epoch {}, ISR {:?}",
                    self.id,
                    new.leader,
                    new.leader_epoch,
                    new.isr
                );
            }
            self.state.borrow_mut().written(change.clone(), version);
        }
    }

    async fn reread(&self, change: &Change, cause: WriteError) -> Result<(), Failure> {
        let (topic, index) = &change.name;
        let exists = self.read_state(&change.name).await?;
        if !exists && matches!(cause, WriteError::At(0, StoreError::NodeExists)) {
            // The partition's node exists, but its `state` node does not.
            let state = Op::create(path::state(topic, *index), node::write(&change.new.node()));
            match self.fence.write(&self.zk, vec![state]).await {
                Ok(_) => {
                    self.state.borrow_mut().written(change.clone(), 0);
                    return Ok(());
                }
                Err(WriteError::Fenced) => return Err(Failure::Resigned),
                Err(_) => {}
            }
        }
        if exists {
            return Ok(());
        }
        match self.zk.with_retries(|zk| zk.exists(&path::topic(topic), false)).await? {
            // The topic's nodes were removed manually.
            None => self.state.borrow_mut().forget_topic(topic),
            Some(_) => self.io.sleep(CONTROLLER_BACKOFF).await,
        }
        Ok(())
    }
}

/// The operations that write one change.
fn operations(change: &Change) -> Vec<Op> {
    let (topic, index) = &change.name;
    let (path, data) = (path::state(topic, *index), node::write(&change.new.node()));
    match change.is_first {
        true => vec![Op::create(path::partition(topic, *index), ""), Op::create(path, data)],
        false => vec![Op::set(path, data, change.new.version)],
    }
}
