//! Topic deletion in ZooKeeper: reads the marks in `/admin/delete_topics`, and removes a topic's nodes once
//! all of its logs are deleted, or recorded as [missed deletions](crate::missed_deletion).

use std::collections::BTreeSet;

use thalweg_node_store::{Op, StoreError};

use super::super::fence::WriteError;
use super::{ActiveController, Failure};
use crate::bounds::MISSED_DELETION_RETENTION;
use crate::canary::Canary;
use crate::error::ClusterError;
use crate::ledger::Ledger;
use crate::missed_deletion::{self, MissedDeletionNode};
use crate::node::{self, path};

impl ActiveController {
    /// Begins to delete the marked topics. A mark that is older than its topic, or has no topic, is left over
    /// from an earlier topic of that name, and is removed. With `delete.topic.enable=false` every mark is
    /// removed, as in Kafka.
    pub(super) async fn read_deletion_marks(&self) -> Result<(), Failure> {
        let mut names = self.zk.with_retries(|zk| zk.children(path::DELETE_TOPICS, true)).await?;
        names.retain(|name| !self.state.borrow().is_deleting(name));
        for name in names {
            let (mark, topic) = (path::delete_topic(&name), path::topic(&name));
            if !self.config.deletes_topics {
                tracing::warn!(
                    "Not deleting topic {name}, because delete.topic.enable=false: removing {mark}"
                );
                self.delete_nodes([mark]).await?;
                continue;
            }
            let Some(marked) = self.zk.with_retries(|zk| zk.exists(&mark, false)).await? else { continue };
            let created = self.zk.with_retries(|zk| zk.exists(&topic, false)).await?;
            if created.is_some_and(|created| created.czxid <= marked.czxid)
                || Canary::StaleDeletionMarkKept.is_active()
            {
                self.state.borrow_mut().delete_topic(&name);
            } else {
                tracing::warn!("Ignoring request to delete non-existing topic {name}: removing {mark}");
                self.delete_nodes([mark]).await?;
            }
        }
        Ok(())
    }

    /// The brokers that are down, and without which deletions end. Kafka's would keep their logs, so they are waited for.
    pub(super) async fn excused_brokers(&self) -> Result<BTreeSet<i32>, Failure> {
        let absent = self.state.borrow().absent_from_deletions();
        if absent.is_empty() || !self.zk.kind().admits_kafka {
            return Ok(absent);
        }
        match Ledger::read(&self.zk).await {
            Ok(found) => Ok(found.map(|(ledger, _)| &absent & &ledger.capable).unwrap_or_default()),
            // Every broker logs that node.
            Err(ClusterError::Malformed { .. }) => Ok(BTreeSet::new()),
            Err(error) => Err(error.into()),
        }
    }

    /// Records the deletion of a topic for each broker that has not confirmed it.
    async fn record_missed_deletion(&self, name: &str) -> Result<(), Failure> {
        let Some(id) = self.state.borrow().topic(name).map(|topic| topic.id) else { return Ok(()) };
        let undeleted = self.state.borrow().undeleted_by_broker(name);
        for (broker, partitions) in undeleted {
            let (version, deleted_ms) = (MissedDeletionNode::VERSION, self.io.wall_clock_ms());
            let record =
                node::write(&MissedDeletionNode { version, topic: name.to_owned(), partitions, deleted_ms });
            let path = missed_deletion::path(broker, id);
            let create = || self.fence.write(&self.zk, vec![Op::create(&path, &record[..])]);
            let mut created = create().await;
            if matches!(created, Err(WriteError::At(_, StoreError::NoNode))) {
                self.zk.ensure(&[&missed_deletion::folder(broker)]).await?;
                created = create().await;
            }
            match created {
                Ok(_) | Err(WriteError::At(_, StoreError::NodeExists)) => tracing::info!(
                    "[Controller id={}] Broker {broker} is down. It deletes its logs of topic {name} when it returns.",
                    self.id
                ),
                Err(cause) => return Err(Failure::write_failed(&path, cause)),
            }
        }
        Ok(())
    }

    /// Removes the records of brokers that have not returned. One that does after all sets those logs aside.
    pub(super) async fn expire_missed_deletions(&self) -> Result<(), Failure> {
        let oldest_ms = self.io.wall_clock_ms() - MISSED_DELETION_RETENTION.as_millis() as i64;
        for broker in missed_deletion::brokers(&self.zk).await? {
            let records = missed_deletion::read(&self.zk, broker).await?.into_iter();
            let expired = records.filter(|record| record.node.deleted_ms < oldest_ms);
            self.delete_nodes(expired.map(|record| record.path)).await?;
        }
        Ok(())
    }

    /// Removes the nodes of a topic. The deletion mark is removed last, so that the next controller can
    /// finish after a failover.
    pub(super) async fn remove_topic(&self, name: &str) -> Result<(), Failure> {
        self.record_missed_deletion(name).await?;
        let tree = self.subtree(path::topic(name)).await?;
        let config = path::topic_config(name);
        self.delete_nodes(std::iter::once(config).chain(tree.into_iter().rev())).await?;
        self.state.borrow_mut().forget_topic(name);
        tracing::info!("[Controller id={}] Deletion of topic {name} successfully completed", self.id);
        self.delete_nodes([path::delete_topic(name)]).await
    }

    /// Lists a node and all its descendants, parents first. There may be more partition nodes than the assignment has.
    async fn subtree(&self, root: String) -> Result<Vec<String>, StoreError> {
        let (mut paths, mut listed) = (vec![root], 0);
        while listed < paths.len() {
            let level: Vec<_> = paths[listed..].iter().map(|path| self.zk.children(path, false)).collect();
            for children in level {
                let children = match children.await {
                    Err(StoreError::NoNode) => Vec::new(),
                    children => children?,
                };
                let parent = paths[listed].clone();
                paths.extend(children.iter().map(|child| format!("{parent}/{child}")));
                listed += 1;
            }
        }
        Ok(paths)
    }
}
