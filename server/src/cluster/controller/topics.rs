//! What clients and brokers want of the controller beyond leaders: topics, their partitions, their end, and producer ids.
//!
//! Each is a node in ZooKeeper first. The reign finds it there like anybody else's, so it makes no difference who wrote it.

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_engine::format::topic_id;
use thalweg_engine::io::Monotonic;
use uuid::Uuid;

use super::super::error::ClusterError;
use super::super::node::{self, ConfigNode, ProducerIdsNode, TopicNode, path};
use super::fence::Unwritten;
use super::placement::{Beginning, Place, place};
use super::reign::Reign;
use crate::bounds::{PRODUCER_ID_BLOCK, TELLING_MAX};
use crate::metadata::{TopicRef, check_assignments};
use crate::zookeeper::{Op, ZkError};

/// Where the replicas of new partitions go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    Spread {
        partitions: usize,
        replicas: usize,
    },
    /// Brokers by partition, the preferred leader first.
    Given(Vec<Vec<i32>>),
}

/// A topic to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    pub placement: Placement,
    pub configs: BTreeMap<String, String>,
}

/// Why it is not done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    #[error("Topic '{0}' already exists.")]
    Exists(String),
    #[error("This server does not host this topic-partition.")]
    Unknown,
    #[error("Replication factor: {wanted} larger than available brokers: {there}.")]
    Brokers { wanted: usize, there: usize },
    #[error("{0}")]
    Assignment(String),
    #[error("The topic '{0}' already has {1} partitions.")]
    Partitions(String, usize),
    #[error("A partition reassignment is in progress for the topic '{0}'.")]
    Moving(String),
    #[error("This is not the correct controller for this cluster.")]
    NotController,
    #[error("{0}")]
    Trouble(String),
}

impl From<ZkError> for TopicError {
    fn from(error: ZkError) -> TopicError {
        match error {
            ZkError::Closed | ZkError::SessionExpired => TopicError::NotController,
            error => TopicError::Trouble(error.to_string()),
        }
    }
}

impl From<ClusterError> for TopicError {
    fn from(error: ClusterError) -> TopicError {
        TopicError::Trouble(error.to_string())
    }
}

impl Reign {
    /// Creates a topic, or says where its replicas would be. Its leaders come a little later:
    /// [`settles`](Self::settles).
    ///
    /// # Errors
    /// [`TopicError`]; nothing was created then.
    pub async fn create_topic(
        &self,
        topic: &NewTopic,
        validate_only: bool,
    ) -> Result<(Uuid, Vec<Vec<i32>>), TopicError> {
        if self.zk.patiently(|zk| zk.exists(&path::topic(&topic.name), false)).await?.is_some() {
            return Err(TopicError::Exists(topic.name.clone()));
        }
        let replicas = self.placed(&topic.placement, None)?;
        if validate_only {
            return Ok((Uuid::nil(), replicas));
        }
        // What an earlier topic of the name left behind must not count.
        let (settings, config) = (path::config(&format!("topics/{}", topic.name)), topic.configs.clone());
        let data = node::write(&ConfigNode { version: 1, config });
        match self.zk.patiently(|zk| zk.create(Op::create(&settings, data.clone()))).await {
            Err(ZkError::NodeExists) => drop(self.zk.patiently(|zk| zk.set(&settings, &data, -1)).await?),
            created => drop(created?),
        }
        let id = self.new_topic_id();
        let created = Op::create(path::topic(&topic.name), node::write(&TopicNode::new(id, &replicas)));
        match self.fence.write(&self.zk, vec![created]).await {
            Ok(_) => {}
            Err(Unwritten::At(_, ZkError::NodeExists)) => return Err(TopicError::Exists(topic.name.clone())),
            Err(why) => self.confirm(&topic.name, why, |found| found.id() == Some(id)).await?,
        }
        self.look();
        Ok((id, replicas))
    }

    pub(super) fn new_topic_id(&self) -> Uuid {
        loop {
            let random = u128::from(self.random()) << 64 | u128::from(self.random());
            if let Some(id) = topic_id::from_random(random.to_be_bytes()) {
                return id;
            }
        }
    }

    /// After a write of a topic's node that was not answered: whether it was done.
    async fn confirm(
        &self,
        name: &str,
        why: Unwritten,
        is_done: impl Fn(&TopicNode) -> bool,
    ) -> Result<(), TopicError> {
        match why {
            Unwritten::Fenced => Err(TopicError::NotController),
            Unwritten::At(_, error) => Err(error.into()),
            Unwritten::Unknown => match self.topic_node(name).await? {
                Some((found, _)) if is_done(&found) => Ok(()),
                _ => Err(TopicError::Trouble("the connection to ZooKeeper broke".to_owned())),
            },
        }
    }

    async fn topic_node(&self, name: &str) -> Result<Option<(TopicNode, i32)>, TopicError> {
        let path = path::topic(name);
        let found = self.zk.patiently(|zk| zk.get(&path, false)).await?;
        Ok(found
            .map(|(data, stat)| node::read(&path, &data).map(|topic| (topic, stat.version)))
            .transpose()?)
    }

    /// Replicas of new partitions; `before`: partitions that there are, and the replicas of the first.
    fn placed(
        &self,
        placement: &Placement,
        before: Option<(usize, &[i32])>,
    ) -> Result<Vec<Vec<i32>>, TopicError> {
        let state = self.state.borrow();
        let brokers: Vec<Place<'_>> =
            state.brokers().iter().map(|(id, broker)| (*id, broker.node.rack.as_deref())).collect();
        match placement {
            Placement::Given(replicas) => {
                let unknown = replicas.iter().flatten().find(|id| !state.brokers().contains_key(id));
                match unknown {
                    Some(id) => Err(TopicError::Assignment(format!("Broker {id} is not live."))),
                    None => Ok(replicas.clone()),
                }
            }
            Placement::Spread { partitions, replicas } => {
                let random = || usize::try_from(self.random() % brokers.len().max(1) as u64).unwrap_or(0);
                let beginning = match before {
                    None => Beginning { broker: random(), shift: random(), partition: 0 },
                    // Goes on where the first partition began.
                    Some((count, first)) => {
                        let broker =
                            brokers.iter().position(|(id, _)| first.first() == Some(id)).unwrap_or(0);
                        Beginning { broker, shift: broker, partition: count }
                    }
                };
                place(&brokers, *partitions, *replicas, beginning)
                    .ok_or(TopicError::Brokers { wanted: *replicas, there: brokers.len() })
            }
        }
    }

    /// Waits until clients can use a topic of so many partitions, whomever they ask: each has a leader, and every live broker knows
    /// of it. At most until `deadline`, and for the brokers [`TELLING_MAX`], since one that is dead may count as live for a while.
    pub async fn settles(&self, name: &str, partitions: usize, deadline: Monotonic) {
        let left = || deadline.since(self.io.now());
        self.has_leaders(name, partitions, left()).await;
        self.wait_until(|| self.state.borrow().is_told(name), left().min(TELLING_MAX)).await;
    }

    async fn has_leaders(&self, name: &str, partitions: usize, limit: Duration) -> bool {
        let is_led = || {
            let state = self.state.borrow();
            let led = |topic: &super::state::Topic| {
                let leads = |partition: &super::partition::Partition| {
                    partition.leadership.as_ref().is_some_and(|there| there.leader >= 0)
                };
                topic.partitions.len() >= partitions && topic.partitions.values().all(leads)
            };
            state.topic(name).is_some_and(led)
        };
        self.wait_until(is_led, limit).await
    }

    /// Marks a topic for deletion; it goes as its replicas do.
    ///
    /// # Errors
    /// [`TopicError`].
    pub async fn remove(&self, name: &str) -> Result<(), TopicError> {
        if self.topic_node(name).await?.is_none() {
            return Err(TopicError::Unknown);
        }
        match self.zk.patiently(|zk| zk.create(Op::create(path::delete_topic(name), ""))).await {
            Ok(_) | Err(ZkError::NodeExists) => {}
            Err(error) => return Err(error.into()),
        }
        self.look();
        Ok(())
    }

    /// Name and id of a topic that is there and is to stay.
    pub fn find(&self, topic: &TopicRef) -> Option<(String, Uuid)> {
        let state = self.state.borrow();
        let is_it = |name: &str, id: Uuid| match topic {
            TopicRef::Name(wanted) => wanted == name,
            TopicRef::Id(wanted) => *wanted == id,
        };
        let mut there = state.topics().filter(|(_, topic)| topic.deletion.is_none());
        there.find(|(name, topic)| is_it(name, topic.id)).map(|(name, topic)| (name.to_string(), topic.id))
    }

    /// Waits until nothing is left of the topic, at most for `limit`.
    pub async fn is_gone(&self, name: &str, limit: Duration) -> bool {
        self.wait_until(|| self.state.borrow().topic(name).is_none(), limit).await
    }

    /// Gives a topic more partitions, `total` in all.
    ///
    /// # Errors
    /// [`TopicError`].
    pub async fn add_partitions(
        &self,
        name: &str,
        total: usize,
        given: Option<Vec<Vec<i32>>>,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        let (mut topic, version) = self.topic_node(name).await?.ok_or(TopicError::Unknown)?;
        if !(topic.adding_replicas.is_empty() && topic.removing_replicas.is_empty()) {
            return Err(TopicError::Moving(name.to_owned()));
        }
        let there = topic.partitions.len();
        let new = total.checked_sub(there).filter(|new| *new > 0);
        let new = new.ok_or_else(|| TopicError::Partitions(name.to_owned(), there))?;
        let first = topic.partitions.get("0").cloned().unwrap_or_default();
        let placement = match given {
            Some(given) => {
                let is_live = |id| self.state.borrow().brokers().contains_key(&id);
                check_assignments(&given, there..total, first.len(), is_live)
                    .map_err(TopicError::Assignment)?;
                Placement::Given(given)
            }
            None => Placement::Spread { partitions: new, replicas: first.len() },
        };
        let replicas = self.placed(&placement, Some((there, &first)))?;
        if validate_only {
            return Ok(());
        }
        topic.partitions.extend((there..).map(|index| index.to_string()).zip(replicas));
        let changed = Op::set(path::topic(name), node::write(&topic), version);
        match self.fence.write(&self.zk, vec![changed]).await {
            Ok(_) => {}
            Err(why) => self.confirm(name, why, |found| *found == topic).await?,
        }
        self.changed(&path::topic(name));
        Ok(())
    }

    /// Producer ids that nobody has had: the first, and how many.
    ///
    /// # Errors
    /// [`TopicError`].
    pub async fn next_producer_ids(&self, broker: i32) -> Result<(i64, i32), TopicError> {
        loop {
            let found = self.zk.patiently(|zk| zk.get(path::PRODUCER_IDS, false)).await?;
            let (data, stat) =
                found.ok_or_else(|| TopicError::Trouble("there is no node for producer ids".to_owned()))?;
            let first = if data.is_empty() {
                0
            } else {
                let block: ProducerIdsNode = node::read(path::PRODUCER_IDS, &data)?;
                let last: Option<i64> = block.block_end.parse().ok();
                let next = last
                    .and_then(|last| last.checked_add(1))
                    .filter(|next| *next <= i64::MAX - PRODUCER_ID_BLOCK);
                next.ok_or_else(|| TopicError::Trouble("there are no producer ids left".to_owned()))?
            };
            let end = first + PRODUCER_ID_BLOCK - 1;
            let block = ProducerIdsNode {
                version: 1,
                broker,
                block_start: first.to_string(),
                block_end: end.to_string(),
            };
            let taken = Op::set(path::PRODUCER_IDS, node::write(&block), stat.version);
            match self.fence.write(&self.zk, vec![taken]).await {
                Ok(_) => return Ok((first, PRODUCER_ID_BLOCK as i32)),
                Err(Unwritten::Fenced) => return Err(TopicError::NotController),
                // Somebody else took them, or nobody knows: the next ones are certainly free.
                Err(_) => {}
            }
        }
    }
}
