//! CreateTopics, CreatePartitions and DeleteTopics. Results are in the order of the request, which Kafka does not keep.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::*;
use thalweg_messages::metadata::{RemoveTopicRecord, TopicRecord};
use uuid::Uuid;

use super::{Controller, Records, Refusal, outcome, refuse};
use crate::raft::TOPIC_NAME;
use crate::state::{Partition, TOPIC};
use crate::wire::{plain_ids, topic_name};

const PARTITIONS_PER_REQUEST_MAX: i64 = 10_000;
const NAME_LENGTH_MAX: usize = 249;

impl Controller {
    pub fn create_topics(
        &mut self,
        request: &CreateTopicsRequest,
        out: &mut Records,
    ) -> CreateTopicsResponse {
        let count = |topic: &CreatableTopic| match topic.num_partitions {
            _ if !topic.assignments.is_empty() => topic.assignments.len() as i64,
            -1 => self.settings.default_partitions.into(),
            count => count.max(0).into(),
        };
        let is_excessive = request.topics.iter().map(count).sum::<i64>() > PARTITIONS_PER_REQUEST_MAX;
        let mut response = CreateTopicsResponse::default();
        for (topic, is_repeated) in distinct(&request.topics, |topic| &topic.name) {
            let created = if is_excessive {
                refuse(PolicyViolation, "Excessively large number of partitions per request.")
            } else if is_repeated {
                refuse(InvalidRequest, "Duplicate topic name.")
            } else {
                self.create_topic(topic, out)
            };
            let (code, message) = outcome(&created);
            let result = created.unwrap_or_default().with_name(topic.name.clone());
            response.topics.push(result.with_error_code(code).with_error_message(message));
        }
        out.retain(|_| !request.validate_only);
        response
    }

    fn create_topic(
        &mut self,
        topic: &CreatableTopic,
        out: &mut Records,
    ) -> Result<CreatableTopicResult, Refusal> {
        self.check_new_name(&topic.name)?;
        let settings: Vec<_> =
            topic.configs.iter().map(|config| (config.name.as_str(), config.value.as_deref())).collect();
        if let Some((key, _)) = settings.iter().find(|(_, value)| value.is_none()) {
            return refuse(InvalidConfig, format!("Null value not supported for topic configs: {key}"));
        }
        let settings = self.configure(TOPIC, &topic.name, &settings)?;
        let partitions =
            if topic.assignments.is_empty() { self.placed(topic)? } else { self.assigned(topic)? };
        let topic_id = Uuid::from_u64_pair(self.random(), self.random());
        out.push(TopicRecord { name: topic.name.0.clone(), topic_id }.into());
        out.extend(settings);
        out.extend((0..).zip(&partitions).map(|(index, partition)| partition.record(topic_id, index)));
        Ok(CreatableTopicResult::default()
            .with_topic_id(topic_id)
            .with_num_partitions(partitions.len() as i32)
            .with_replication_factor(partitions[0].replicas.len() as i16))
    }

    /// Checks only against existing topics, so a name collision between two new topics of one request is not detected.
    fn check_new_name(&self, name: &str) -> Result<(), Refusal> {
        let invalid = |why: String| refuse(InvalidTopicException, format!("Topic name is invalid: {why}"));
        let collides = |other: &&String| other.replace('.', "_") == name.replace('.', "_");
        if let Some(other) = self.state.topics.keys().find(collides) {
            return if self.state.topics.contains_key(name) {
                refuse(TopicAlreadyExists, format!("Topic '{name}' already exists."))
            } else {
                refuse(InvalidTopicException, format!("Topic '{name}' collides with existing topic: {other}"))
            };
        }
        match name {
            TOPIC_NAME => refuse(InvalidRequest, format!("Creation of internal topic {name} is prohibited.")),
            "" => invalid("the empty string is not allowed".to_owned()),
            "." | ".." => invalid(format!("'{name}' is not allowed")),
            _ if name.len() > NAME_LENGTH_MAX => invalid(format!(
                "the length of '{name}' is longer than the max allowed length {NAME_LENGTH_MAX}"
            )),
            _ if name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter)) => {
                Ok(())
            }
            _ => invalid(format!(
                "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
            )),
        }
    }

    fn placed(&mut self, topic: &CreatableTopic) -> Result<Vec<Partition>, Refusal> {
        let replicas = match topic.replication_factor {
            -1 => 1,
            ..=0 => {
                let message = "Replication factor must be larger than 0, or -1 to use the default value.";
                return refuse(InvalidReplicationFactor, message);
            }
            factor => factor as usize,
        };
        let count = match topic.num_partitions {
            -1 => self.settings.default_partitions,
            ..=0 => {
                return refuse(
                    InvalidPartitions,
                    "Number of partitions was set to an invalid non-positive value.",
                );
            }
            count => count,
        };
        let explain =
            |(error, why)| (error, format!("Unable to replicate the partition {replicas} time(s): {why}"));
        self.place(count as usize, replicas).map_err(explain)
    }

    /// Places replicas round-robin, starting at a random broker. Fenced brokers come last.
    fn place(&mut self, count: usize, replicas: usize) -> Result<Vec<Partition>, Refusal> {
        let usable = self.state.brokers.keys().filter(|id| !self.sessions.is_shutting_down(**id));
        let (mut active, fenced): (Vec<i32>, Vec<i32>) = usable.partition(|id| self.state.is_active(**id));
        let (total, cordoned) = (active.len() + fenced.len(), "have all their log directories cordoned.");
        if active.is_empty() {
            return refuse(
                InvalidReplicationFactor,
                format!("All brokers are currently fenced, or {cordoned}"),
            );
        }
        if replicas > total {
            let why = format!("only {total} broker(s) are registered or some brokers {cordoned}");
            let message =
                format!("The target replication factor of {replicas} cannot be reached because {why}");
            return refuse(InvalidReplicationFactor, message);
        }
        let first = self.random() as usize % active.len();
        active.rotate_left(first);
        let next = |index| {
            active.rotate_left(1);
            self.new_partition(index, [&active[..], &fenced].concat()[..replicas].to_vec(), None)
        };
        (0..count as i32).map(next).collect()
    }

    fn assigned(&self, topic: &CreatableTopic) -> Result<Vec<Partition>, Refusal> {
        for (value, what) in
            [(topic.replication_factor.into(), "replication factor"), (topic.num_partitions, "numPartitions")]
        {
            if value != -1 {
                let message =
                    format!("A manual partition assignment was specified, but {what} was not set to -1.");
                return refuse(InvalidRequest, message);
            }
        }
        let (mut partitions, factor) = (BTreeMap::new(), topic.assignments[0].broker_ids.len());
        for assignment in &topic.assignments {
            let index = assignment.partition_index;
            if partitions.contains_key(&index) {
                let message = format!("Found multiple manual partition assignments for partition {index}");
                return refuse(InvalidReplicaAssignment, message);
            }
            partitions
                .insert(index, self.new_partition(index, plain_ids(&assignment.broker_ids), Some(factor))?);
        }
        if !partitions.keys().copied().eq(0..partitions.len() as i32) {
            return refuse(
                InvalidReplicaAssignment,
                "partitions should be a consecutive 0-based integer sequence",
            );
        }
        Ok(partitions.into_values().collect())
    }

    fn new_partition(
        &self,
        index: i32,
        replicas: Vec<i32>,
        factor: Option<usize>,
    ) -> Result<Partition, Refusal> {
        self.check_assignment(&replicas, factor)?;
        let isr: Vec<i32> = replicas.iter().copied().filter(|id| self.state.is_active(*id)).collect();
        let Some(&leader) = isr.first() else {
            let whose =
                format!("All brokers specified in the manual partition assignment for partition {index}");
            return refuse(
                InvalidReplicaAssignment,
                format!("{whose} are fenced or in controlled shutdown."),
            );
        };
        let directories = replicas.iter().map(|id| self.state.default_directory(*id)).collect();
        Ok(Partition { replicas, directories, isr, leader, ..Partition::default() })
    }

    pub(super) fn check_assignment(&self, replicas: &[i32], factor: Option<usize>) -> Result<(), Refusal> {
        let includes = |what: &str| {
            refuse(InvalidReplicaAssignment, format!("The manual partition assignment includes {what}."))
        };
        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        for (at, id) in sorted.iter().enumerate() {
            if !self.state.brokers.contains_key(id) {
                return includes(&format!("broker {id}, but no such broker is registered"));
            } else if sorted[..at].contains(id) {
                return includes(&format!("the broker {id} more than once"));
            }
        }
        match (replicas.len(), factor) {
            (0, _) => includes("an empty replica list"),
            (count, Some(factor)) if count != factor => includes(&format!(
                "a partition with {count} replica(s), but this is not consistent with previous partitions, which have {factor} replica(s)"
            )),
            _ => Ok(()),
        }
    }

    pub fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
        out: &mut Records,
    ) -> CreatePartitionsResponse {
        let more = |wanted: &CreatePartitionsTopic| {
            Some(
                (i64::from(wanted.count)
                    - self.state.topics.get(wanted.name.as_str())?.partitions.len() as i64)
                    .max(0),
            )
        };
        let is_excessive = request.topics.iter().filter_map(more).sum::<i64>() > PARTITIONS_PER_REQUEST_MAX;
        let mut response = CreatePartitionsResponse::default();
        for (topic, is_repeated) in distinct(&request.topics, |topic| &topic.name) {
            let (code, message) = outcome(&if is_excessive {
                refuse(PolicyViolation, "Excessively large number of additional partitions per request.")
            } else if is_repeated {
                refuse(InvalidRequest, "Duplicate topic name.")
            } else {
                self.add_partitions(topic, out)
            });
            let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
            response.results.push(result.with_error_code(code).with_error_message(message));
        }
        out.retain(|_| !request.validate_only);
        response
    }

    fn add_partitions(&mut self, wanted: &CreatePartitionsTopic, out: &mut Records) -> Result<(), Refusal> {
        let (name, count) = (wanted.name.as_str(), wanted.count);
        let Some(topic) = self.state.topics.get(name) else { return refuse(UnknownTopicOrPartition, "") };
        let (id, first, factor) =
            (topic.id, topic.partitions.len() as i32, topic.partitions[0].replicas.len());
        let partitions = match (count - first, &wanted.assignments) {
            (0, _) => refuse(InvalidPartitions, format!("Topic already has {first} partition(s).")),
            (..0, _) => refuse(
                InvalidPartitions,
                format!(
                    "The topic {name} currently has {first} partition(s); {count} would not be an increase."
                ),
            ),
            (more, None) => self.place(more as usize, factor),
            (more, Some(given)) if given.len() != more as usize => refuse(
                InvalidReplicaAssignment,
                format!(
                    "Attempted to add {more} additional partition(s), but only {} assignment(s) were specified.",
                    given.len()
                ),
            ),
            (_, Some(given)) => {
                let indexed = (first..).zip(given);
                indexed
                    .map(|(index, one)| self.new_partition(index, plain_ids(&one.broker_ids), Some(factor)))
                    .collect()
            }
        }?;
        out.extend((first..).zip(&partitions).map(|(index, partition)| partition.record(id, index)));
        Ok(())
    }

    pub fn delete_topics(&self, request: &DeleteTopicsRequest, out: &mut Records) -> DeleteTopicsResponse {
        let named =
            request.topic_names.iter().map(|name| DeleteTopicState::default().with_name(Some(name.clone())));
        let all: Vec<_> = named.chain(request.topics.iter().cloned()).collect();
        let mut response = DeleteTopicsResponse::default();
        for (wanted, is_repeated) in distinct(&all, |topic| topic) {
            let found = self.find_to_delete(wanted, is_repeated);
            let ((code, message), given) = (outcome(&found), (wanted.name.clone(), wanted.topic_id));
            let (name, topic_id) = found.map_or(given, |(name, id)| (Some(topic_name(name)), id));
            let result = DeletableTopicResult::default().with_name(name).with_topic_id(topic_id);
            response.responses.push(result.with_error_code(code).with_error_message(message));
        }
        refuse_aliases(&mut response.responses);
        let deleted = response.responses.iter().filter(|result| result.error_code == 0);
        out.extend(deleted.map(|result| RemoveTopicRecord { topic_id: result.topic_id }.into()));
        response
    }

    fn find_to_delete<'a>(
        &'a self,
        wanted: &'a DeleteTopicState,
        is_repeated: bool,
    ) -> Result<(&'a str, Uuid), Refusal> {
        match (&wanted.name, wanted.topic_id.is_nil()) {
            (None, true) => refuse(InvalidRequest, "Neither topic name nor id were specified."),
            (Some(_), false) => refuse(InvalidRequest, "You may not specify both topic name and topic id."),
            (Some(_), true) if is_repeated => refuse(InvalidRequest, "Duplicate topic name."),
            (None, false) if is_repeated => refuse(InvalidRequest, "Duplicate topic id."),
            (Some(name), true) => match self.state.topics.get(name.as_str()) {
                Some(topic) => Ok((name.as_str(), topic.id)),
                None => refuse(UnknownTopicOrPartition, "This server does not host this topic-partition."),
            },
            (None, false) => match self.state.topic_by_id(wanted.topic_id) {
                Some((name, topic)) => Ok((name, topic.id)),
                None => refuse(UnknownTopicId, "This server does not host this topic ID."),
            },
        }
    }
}

/// A topic that is given both by name and by id gets a single error.
fn refuse_aliases(results: &mut Vec<DeletableTopicResult>) {
    let alias =
        refuse::<()>(InvalidRequest, "The provided topic name maps to an ID that was already supplied.");
    let merge = |(result, is_repeated): (&DeletableTopicResult, bool)| {
        let mut result = result.clone();
        if is_repeated {
            (result.error_code, result.error_message) = outcome(&alias);
        }
        result
    };
    *results = distinct(results, |result| result).into_iter().map(merge).collect();
}

/// The first item with each key, and whether that key has duplicates.
fn distinct<T, K: PartialEq>(items: &[T], key: fn(&T) -> &K) -> Vec<(&T, bool)> {
    let has = |others: &[T], item: &T| others.iter().any(|other| key(other) == key(item));
    let first = items.iter().enumerate().filter(|(at, item)| !has(&items[..*at], item));
    first.map(|(at, item)| (item, has(&items[at + 1..], item))).collect()
}
