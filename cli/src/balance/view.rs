//! The brokers, assignments and reassignments at one moment, and how to get them from a cluster that is changing.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataResponse;

use crate::admin::TopicPartition;
use crate::admin::reassignments::{self, Reassignment};
use crate::admin::topics::{self, Partition};
use crate::client::{Client, ClientError};

pub const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long the cluster may be unreachable during a run.
pub const OUTAGE_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub struct View {
    /// The running brokers, with their racks.
    pub brokers: BTreeMap<i32, Option<String>>,
    pub partitions: BTreeMap<TopicPartition, Partition>,
    pub reassignments: BTreeMap<TopicPartition, Reassignment>,
}

impl View {
    /// The view of these topics, or of all, from any broker. Its metadata may lag behind the controller's reassignments.
    pub fn fetch(client: &mut Client, topics: Option<BTreeSet<&str>>) -> Result<View, ClientError> {
        let reassignments = list_reassignments(client)?;
        let names = topics.map(|topics| topics.into_iter().map(str::to_owned).collect::<Vec<_>>());
        Ok(View { reassignments, ..View::of(&client.describe_topics(names.as_deref())?)? })
    }

    /// Builds a view from metadata, without reassignments and without the topics that do not exist.
    pub fn of(metadata: &MetadataResponse) -> Result<View, ClientError> {
        if metadata.brokers.is_empty() {
            return Err(unsettled("a broker has not received the cluster's metadata yet"));
        }
        let mut view = View::default();
        for broker in &metadata.brokers {
            let rack = broker.rack.as_deref().filter(|rack| !rack.is_empty());
            view.brokers.insert(broker.node_id.0, rack.map(str::to_owned));
        }
        for topic in metadata.topics.iter().filter_map(|topic| existing(topics::described(topic)).transpose())
        {
            let topic = topic?;
            let partitions = topic.partitions.into_iter();
            view.partitions.extend(partitions.map(|one| (TopicPartition::new(&topic.name, one.index), one)));
        }
        Ok(view)
    }

    pub fn is_live(&self, broker: i32) -> bool {
        self.brokers.contains_key(&broker)
    }

    /// The replicas that a partition has, or will have after its reassignment.
    pub fn target(&self, topic_partition: &TopicPartition) -> Option<Vec<i32>> {
        let current = &self.partitions.get(topic_partition)?.replicas;
        Some(self.reassignments.get(topic_partition).map_or_else(|| current.clone(), Reassignment::target))
    }

    /// The new replica whose records would be at risk if a reassignment in progress were replaced by one to `kept`, or cancelled
    /// if that is empty. The controller deletes the other new replicas at once, even from the ISR. That is safe only while
    /// all original replicas are in sync.
    pub fn endangered_replica(&self, topic_partition: &TopicPartition, kept: &[i32]) -> Option<i32> {
        let (running, isr) =
            (self.reassignments.get(topic_partition)?, &self.partitions.get(topic_partition)?.isr);
        let is_degraded = running.original().iter().any(|id| !isr.contains(id));
        running.adding.iter().copied().find(|id| is_degraded && isr.contains(id) && !kept.contains(id))
    }
}

/// Lists the reassignments in progress. A standalone broker has none, and does not support the request.
pub fn list_reassignments(
    client: &mut Client,
) -> Result<BTreeMap<TopicPartition, Reassignment>, ClientError> {
    match reassignments::list(client) {
        Err(ClientError::Unsupported { .. }) => Ok(BTreeMap::new()),
        listed => listed,
    }
}

/// Maps an unknown topic error to `None`, since the topic has been deleted.
pub fn existing<T>(outcome: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match outcome {
        Err(ClientError::Refused(error)) if error.is_topic_unknown() => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// A transient error: the cluster is in the middle of a change.
pub fn unsettled(what: &str) -> ClientError {
    ClientError::TimedOut(format!("The cluster is not ready: {what}."))
}

/// Whether a broker restart or a controller failover explains the error. The client itself retries only some of those.
pub fn is_transient(error: &ClientError) -> bool {
    match error {
        ClientError::TimedOut(_) => true,
        ClientError::Refused(error) if error.code == ResponseError::RequestTimedOut => true,
        error => error.is_retriable(),
    }
}

/// Retries an operation after transient errors, for up to `default.api.timeout.ms`.
pub fn retry<T>(
    client: &mut Client,
    attempt: impl FnMut(&mut Client) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    retry_for(client.settings().api_timeout, client, attempt)
}

pub fn retry_for<T>(
    timeout: Duration,
    client: &mut Client,
    mut attempt: impl FnMut(&mut Client) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt(client) {
            Err(error) if is_transient(&error) && Instant::now() < deadline => sleep(POLL_INTERVAL),
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Brokers without racks, and the partitions of topic `t`, all in sync and led by their first live replica.
    pub fn view(live: &[i32], assignment: &[&[i32]]) -> View {
        let partition = |(index, replicas): (i32, &&[i32])| {
            let isr: Vec<i32> = replicas.iter().copied().filter(|id| live.contains(id)).collect();
            let leader = isr.first().copied();
            (TopicPartition::new("t", index), Partition { index, leader, replicas: replicas.to_vec(), isr })
        };
        View {
            brokers: live.iter().map(|id| (*id, None)).collect(),
            partitions: (0..).zip(assignment).map(partition).collect(),
            reassignments: BTreeMap::new(),
        }
    }

    /// Marks partition 0, whose replicas include both brokers, as moving from one to the other.
    pub fn moving(mut view: View, from: i32, to: i32) -> View {
        let topic_partition = TopicPartition::new("t", 0);
        let replicas = view.partitions[&topic_partition].replicas.clone();
        view.reassignments
            .insert(topic_partition, Reassignment { replicas, adding: vec![to], removing: vec![from] });
        view
    }

    #[test]
    fn the_empty_metadata_of_a_starting_broker_is_not_an_empty_cluster() {
        assert!(is_transient(&View::of(&MetadataResponse::default()).unwrap_err()));
    }

    #[test]
    fn a_new_replica_in_the_isr_is_endangered_unless_all_original_ones_are_in_sync() {
        let endangered = |live: &[i32], kept: &[i32]| {
            moving(view(live, &[&[4, 2, 3, 1]]), 1, 4).endangered_replica(&TopicPartition::new("t", 0), kept)
        };
        assert_eq!(endangered(&[3, 4], &[]), Some(4));
        assert_eq!(endangered(&[4], &[5, 6, 3]), Some(4));
        assert_eq!(endangered(&[3, 4], &[4, 5, 3]), None);
        assert_eq!(endangered(&[2, 3], &[]), None);
        assert_eq!(endangered(&[1, 2, 3, 4], &[]), None);
    }
}
