//! Topic deletion in ZooKeeper: reads the marks in `/admin/delete_topics`, and removes a topic's nodes once
//! all of its logs are deleted.

use thalweg_engine_core::canary::Canary;
use thalweg_node_store::StoreError;

use super::super::super::node::path;
use super::{ActiveController, Failure};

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

    /// Removes the nodes of a topic. The deletion mark is removed last, so that the next controller can
    /// finish after a failover.
    pub(super) async fn remove_topic(&self, name: &str) -> Result<(), Failure> {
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
