//! The control connection's requests about topics: creation, deletion, settings and placement.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::{Cluster, ClusterError, Placed, refused};
use crate::wire::request::{self, NewTopic, Resource};
use crate::wire::response::{self, Described};
use crate::wire::{self, error};

impl Cluster<'_> {
    /// Creates the topics. An existing topic is not an error, nor is REQUEST_TIMED_OUT: a busy Kafka
    /// continues to create thousands of partitions afterwards, and [`Cluster::placement`] waits for them.
    pub fn create_topics(&mut self, topics: &[NewTopic<'_>]) -> Result<(), ClusterError> {
        let before =
            self.metadata(&Vec::from_iter(topics.iter().map(|topic| topic.name.to_string())))?.topics;
        let was_absent = |name: &str| {
            before.iter().any(|t| t.name == name && t.error == error::UNKNOWN_TOPIC_OR_PARTITION)
        };
        let (address, sent) = (self.controller()?, Instant::now());
        let results = self.call(
            address,
            wire::CREATE_TOPICS,
            |c| request::create_topics(c, topics, 30_000),
            response::create_topics,
        )?;
        // After a timeout, only the earlier metadata tells whether the topic existed: the retry finds it in any case.
        let was_retried = sent.elapsed() >= self.timeout;
        let is_created = |name, code| match code {
            error::REQUEST_TIMED_OUT => was_absent(name),
            error::TOPIC_ALREADY_EXISTS => was_retried && was_absent(name),
            code => code == error::NONE,
        };
        self.created
            .extend(results.iter().filter(|(name, code, _)| is_created(name, *code)).map(|t| t.0.clone()));
        let is_fine =
            |code| matches!(code, error::NONE | error::REQUEST_TIMED_OUT | error::TOPIC_ALREADY_EXISTS);
        match results.into_iter().find(|(_, code, _)| !is_fine(*code)) {
            Some((name, code, message)) => Err(refused(format!("create topic {name}"), code, &message)),
            None => Ok(()),
        }
    }

    /// Deletes the topics. A topic that does not exist is not an error.
    pub fn delete_topics(&mut self, topics: &[String]) -> Result<(), ClusterError> {
        let address = self.controller()?;
        for chunk in topics.chunks(100) {
            let results = self.call(
                address,
                wire::DELETE_TOPICS,
                |c| request::delete_topics(c, chunk, 30_000),
                response::delete_topics,
            )?;
            let is_gone = |code| matches!(code, error::NONE | error::UNKNOWN_TOPIC_OR_PARTITION);
            if let Some((name, code)) = results.into_iter().find(|(_, code)| !is_gone(*code)) {
                return Err(refused(format!("delete topic {name}"), code, ""));
            }
        }
        Ok(())
    }

    /// The settings of a topic, or of the broker with this id, which must be the bootstrap broker.
    pub fn describe_configs(
        &mut self,
        resource: Resource,
        name: &str,
    ) -> Result<Vec<Described>, ClusterError> {
        let address = self.any_broker()?;
        self.describe_configs_at(address, resource, name)
    }

    /// Asks the broker at `address`, because a broker describes only itself.
    pub fn describe_configs_at(
        &mut self,
        address: SocketAddr,
        resource: Resource,
        name: &str,
    ) -> Result<Vec<Described>, ClusterError> {
        let encode = |correlation| request::describe_configs(correlation, resource, name);
        match self.call(address, wire::DESCRIBE_CONFIGS, encode, response::describe_configs)? {
            (error::NONE, settings) => Ok(settings),
            (code, _) => Err(refused(format!("DescribeConfigs of {name}"), code, "")),
        }
    }

    fn controller(&mut self) -> Result<SocketAddr, ClusterError> {
        let meta = self.metadata(&[])?;
        match meta.brokers.iter().find(|b| b.node == meta.controller) {
            Some(b) => Ok(self.resolve(&format!("{}:{}", b.host, b.port))?[0]),
            None => self.any_broker(),
        }
    }

    /// The leader of each partition of the topics. Waits up to `wait_max` for leaders to be elected.
    pub fn placement(&mut self, topics: &[String], wait_max: Duration) -> Result<Vec<Placed>, ClusterError> {
        let deadline = Instant::now() + wait_max;
        loop {
            match self.placement_now(topics) {
                Err(ClusterError::Topic(_)) if Instant::now() < deadline => {
                    self.pause(Duration::from_millis(50))?;
                }
                other => return other,
            }
        }
    }

    fn placement_now(&mut self, topics: &[String]) -> Result<Vec<Placed>, ClusterError> {
        let meta = self.metadata(topics)?;
        let mut addresses = HashMap::new();
        for b in &meta.brokers {
            addresses.insert(b.node, self.resolve(&format!("{}:{}", b.host, b.port))?[0]);
        }
        let mut out = Vec::new();
        for (index, name) in topics.iter().enumerate() {
            let found = meta.topics.iter().find(|t| &t.name == name);
            let usable = found.filter(|t| t.error == 0 && !t.partitions.is_empty()).ok_or_else(|| {
                let code = found.map_or(error::UNKNOWN_TOPIC_OR_PARTITION, |t| t.error);
                match code {
                    error::UNKNOWN_TOPIC_OR_PARTITION => ClusterError::Topic(format!(
                        "topic {name} does not exist (UNKNOWN_TOPIC_OR_PARTITION); `run --create-topics` creates a topic"
                    )),
                    error::TOPIC_AUTHORIZATION_FAILED => refused(format!("topic {name}"), code, "the user needs ACLs for it"),
                    _ => ClusterError::Topic(format!("topic {name} is not available: {}", error::name(code))),
                }
            })?;
            let mut partitions = usable.partitions.clone();
            partitions.sort_by_key(|p| p.index);
            for p in partitions {
                let leader = addresses.get(&p.leader).copied().ok_or_else(|| {
                    ClusterError::Topic(format!("partition {name}-{} has no leader", p.index))
                })?;
                out.push(Placed {
                    topic: index,
                    partition: p.index,
                    leader,
                    replicas: p.replicas,
                    in_sync: p.in_sync,
                });
            }
        }
        Ok(out)
    }
}
