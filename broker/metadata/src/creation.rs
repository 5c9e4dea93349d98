//! Validates the creation of a topic for all control planes, and builds the records of a topic with one replica. No I/O.
//!
//! The order of the checks, which decides the error code, is Kafka 4.4.0's.
//! In a cluster an assignment may name brokers that are down. A partition without any live replica, for which Kafka 3.2.0 times
//! out, is rejected as KRaft rejects it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use thalweg_config::{BrokerConfig, TopicConfig};
use thalweg_engine_core::format::metadata_record::{
    ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord,
};
use uuid::Uuid;

use crate::bounds::{CONFIG_TEXT_BYTES_MAX, PARTITIONS_PER_CREATION_MAX};
use crate::catalog::{
    Catalog, ReplicaLayout, check_cordons, check_leaders, check_replicas, check_replication_factor,
};
use crate::dialect::ErrorMessage;
use crate::error::{ChangeError, ForwardError};
use crate::image::MetadataImage;
pub use crate::metric_names::MetricNames;
use crate::name::{METADATA_TOPIC, check_topic_name};
use crate::replication_defaults::default_replication_factor;
use crate::tiering;

/// A requested topic. -1 stands for the broker's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicSpec {
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i16,
    /// Brokers by partition; empty to let the server choose.
    pub assignments: Vec<(i32, Vec<i32>)>,
    pub configs: Vec<(String, Option<String>)>,
}

impl TopicSpec {
    /// A topic with the broker's defaults, as automatic creation makes it.
    pub fn with_defaults(name: String) -> TopicSpec {
        TopicSpec { name, partitions: -1, replication_factor: -1, ..TopicSpec::default() }
    }
}

/// A topic that has passed validation.
#[derive(Debug, Clone)]
pub struct NewTopic {
    pub layout: ReplicaLayout,
    /// The settings that the client gave.
    pub overrides: BTreeMap<String, String>,
    pub config: Arc<TopicConfig>,
}

/// A topic that was created or, with `validate_only`, would be created.
#[derive(Debug, Clone)]
pub struct Creation {
    /// The topic id. Nil if the request was only validated.
    pub id: Uuid,
    pub partitions: usize,
    pub config: Arc<TopicConfig>,
}

/// Why a topic was not created, as reported to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreationFault {
    Exists,
    Request,
    Partitions,
    ReplicationFactor,
    Assignment,
    Name,
    Config,
    Policy,
    Storage,
    Closing,
    Throttled,
    /// The request was sent to the controller, which has not responded yet.
    InProgress,
    /// Any other error from a remote controller, or from forwarding the request to it.
    Controller(ResponseError),
}

/// A [`CreationFault`] with Kafka's message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CreationError {
    pub fault: CreationFault,
    pub message: ErrorMessage,
}

impl CreationError {
    pub fn new(fault: CreationFault, message: impl Into<ErrorMessage>) -> CreationError {
        CreationError { fault, message: message.into() }
    }

    pub fn exists(topic: &str) -> CreationError {
        CreationError::new(CreationFault::Exists, format!("Topic '{topic}' already exists."))
    }

    /// Kafka's error code.
    pub fn code(&self) -> ResponseError {
        match self.fault {
            CreationFault::Exists => ResponseError::TopicAlreadyExists,
            CreationFault::Request => ResponseError::InvalidRequest,
            CreationFault::Partitions => ResponseError::InvalidPartitions,
            CreationFault::ReplicationFactor => ResponseError::InvalidReplicationFactor,
            CreationFault::Assignment => ResponseError::InvalidReplicaAssignment,
            CreationFault::Name => ResponseError::InvalidTopicException,
            CreationFault::Config => ResponseError::InvalidConfig,
            CreationFault::Policy => ResponseError::PolicyViolation,
            CreationFault::Storage => ResponseError::RequestTimedOut,
            CreationFault::Closing => ResponseError::NotController,
            CreationFault::Throttled => ResponseError::ThrottlingQuotaExceeded,
            CreationFault::InProgress => ResponseError::UnknownTopicOrPartition,
            CreationFault::Controller(error) => error,
        }
    }
}

impl From<ChangeError> for CreationError {
    fn from(error: ChangeError) -> CreationError {
        let fault = match error {
            ChangeError::Storage(_) | ChangeError::Contradiction(_) => CreationFault::Storage,
            ChangeError::Closing | ChangeError::NotController => CreationFault::Closing,
            ChangeError::Throttled => CreationFault::Throttled,
        };
        CreationError::new(fault, error.to_string())
    }
}

impl From<ForwardError> for CreationError {
    fn from(error: ForwardError) -> CreationError {
        CreationError::new(CreationFault::Controller(error.code()), error.to_string())
    }
}

fn refuse<T>(fault: CreationFault, message: impl Into<ErrorMessage>) -> Result<T, CreationError> {
    Err(CreationError::new(fault, message))
}

/// Counts the partitions of one request, to bound the work and the memory that the request takes.
#[derive(Default)]
pub struct PartitionBudget {
    spent: usize,
}

impl PartitionBudget {
    /// Charges a topic's partitions to the budget. Call it before [`validate`]. As in KRaft, a topic counts
    /// even if it turns out to be invalid.
    ///
    /// # Errors
    /// If the request would exceed [`PARTITIONS_PER_CREATION_MAX`].
    pub fn spend(&mut self, spec: &TopicSpec, config: &BrokerConfig) -> Result<(), CreationError> {
        let spent = self.spent + requested_partitions(spec, config).max(1);
        if spent > PARTITIONS_PER_CREATION_MAX {
            return Err(too_many_partitions());
        }
        self.spent = spent;
        Ok(())
    }
}

/// Validates one topic of a CreateTopics request. `names` has the topics of `catalog` and those accepted before this one.
///
/// # Errors
/// The error that Kafka returns.
pub fn validate(
    spec: &TopicSpec,
    catalog: &impl Catalog,
    names: &MetricNames,
) -> Result<NewTopic, CreationError> {
    match catalog.summary(&spec.name) {
        Some(there) if there.is_deleting => {
            return refuse(CreationFault::Exists, format!("Topic '{}' is marked for deletion.", spec.name));
        }
        Some(_) => return Err(CreationError::exists(&spec.name)),
        None => {}
    }
    if spec.name == METADATA_TOPIC {
        return refuse(
            CreationFault::Request,
            format!("Creation of internal topic {METADATA_TOPIC} is prohibited."),
        );
    }
    if requested_partitions(spec, catalog.config()) > PARTITIONS_PER_CREATION_MAX {
        return Err(too_many_partitions());
    }
    check_topic_name(&spec.name).map_err(|message| CreationError::new(CreationFault::Name, message))?;
    check_collision(&spec.name, names)?;
    let overrides = overrides(spec)?;
    let config = catalog.config().topic_config(&overrides);
    let config = config.map_err(|error| CreationError::new(CreationFault::Config, error.to_string()))?;
    tiering::check_topic(catalog.config(), &spec.name, None, &config)
        .map_err(|error| CreationError::new(CreationFault::Config, error.to_string()))?;
    let layout = if spec.assignments.is_empty() { spread(spec, catalog)? } else { assigned(spec, catalog)? };
    Ok(NewTopic { layout, overrides, config })
}

/// The records that create the topic with this `id` on a standalone broker.
///
/// # Errors
/// The same as for [`validate`].
pub fn plan(
    spec: &TopicSpec,
    id: Uuid,
    image: &MetadataImage,
    names: &MetricNames,
) -> Result<Vec<MetadataRecord>, CreationError> {
    if image.withheld.contains(&spec.name) && image.topic(&spec.name).is_none() {
        let why = format!(
            "log.dirs contain directories of a topic '{}' that are not served. The broker's log says why.",
            spec.name
        );
        return refuse(CreationFault::Policy, why);
    }
    let topic = validate(spec, image, names)?;
    Ok(records(&spec.name, id, &topic.config, topic.layout.partitions(), image.broker.id))
}

/// The number of partitions that `spec` requests; 0 if the number is invalid.
fn requested_partitions(spec: &TopicSpec, config: &BrokerConfig) -> usize {
    let requested = if spec.partitions == -1 { config.partitions_default } else { spec.partitions };
    match spec.assignments.is_empty() {
        true => usize::try_from(requested).unwrap_or(0),
        false => spec.assignments.len(),
    }
}

fn too_many_partitions() -> CreationError {
    CreationError::new(CreationFault::Policy, "Excessively large number of partitions per request.")
}

fn overrides(spec: &TopicSpec) -> Result<BTreeMap<String, String>, CreationError> {
    let nulls: Vec<_> =
        spec.configs.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key.as_str()).collect();
    if !nulls.is_empty() {
        let message = format!("Null value not supported for topic configs: {}", nulls.join(","));
        return refuse(CreationFault::Config, message);
    }
    if let Some((key, _)) =
        spec.configs.iter().find(|(_, value)| value.as_ref().is_some_and(|v| v.len() > CONFIG_TEXT_BYTES_MAX))
    {
        return refuse(
            CreationFault::Config,
            format!("The value of {key} is longer than {CONFIG_TEXT_BYTES_MAX} bytes"),
        );
    }
    Ok(spec.configs.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect())
}

fn spread(spec: &TopicSpec, catalog: &impl Catalog) -> Result<ReplicaLayout, CreationError> {
    let config = catalog.config();
    let requested = Some(spec.replication_factor).filter(|factor| *factor != -1);
    let replicas = match requested.or(config.replication_factor_default) {
        Some(replicas) => usize::try_from(replicas).unwrap_or(0),
        None if catalog.has_kafka_broker() => 1,
        None => default_replication_factor(
            catalog.members().into_iter().filter(|id| !catalog.is_cordoned(*id)).count(),
        ),
    };
    let partitions = requested_partitions(spec, config);
    if partitions == 0 && replicas > 0 {
        let message = ErrorMessage::new(
            "Number of partitions must be larger than 0.",
            "Number of partitions was set to an invalid non-positive value.",
        );
        return refuse(CreationFault::Partitions, message);
    }
    check_replication_factor(
        replicas,
        catalog,
        &format!("Unable to replicate the partition {replicas} time(s): "),
    )
    .map_err(|message| CreationError::new(CreationFault::ReplicationFactor, message))?;
    Ok(ReplicaLayout::Spread { partitions, replicas })
}

fn check_collision(name: &str, names: &MetricNames) -> Result<(), CreationError> {
    let colliding = names.colliding(name);
    let Some(first) = colliding.first() else { return Ok(()) };
    let message = ErrorMessage::new(
        format!("Topic '{name}' collides with existing topics: {}", colliding.join(", ")),
        format!("Topic '{name}' collides with existing topic: {first}"),
    );
    refuse(CreationFault::Name, message)
}

fn assigned(spec: &TopicSpec, catalog: &impl Catalog) -> Result<ReplicaLayout, CreationError> {
    if spec.partitions != -1 || spec.replication_factor != -1 {
        let field = if spec.replication_factor == -1 { "numPartitions" } else { "replication factor" };
        let message = ErrorMessage::new(
            "Both numPartitions or replicationFactor and replicasAssignments were set. Both cannot be used at the same time.",
            format!("A manual partition assignment was specified, but {field} was not set to -1."),
        );
        return refuse(CreationFault::Request, message);
    }
    let live = catalog.live_brokers();
    let layout = given(
        &spec.assignments,
        &[&live[..], &catalog.members()].concat(),
        catalog.allows_offline_brokers(),
    )?;
    if let ReplicaLayout::Given(replicas) = &layout {
        check_cordons(replicas, catalog)
            .and_then(|()| check_leaders(replicas, 0, &live))
            .map_err(|message| CreationError::new(CreationFault::Assignment, message))?;
    }
    Ok(layout)
}

fn given(
    assignments: &[(i32, Vec<i32>)],
    brokers: &[i32],
    allows_offline_brokers: bool,
) -> Result<ReplicaLayout, CreationError> {
    const NOT_CONSECUTIVE: &str = "partitions should be a consecutive 0-based integer sequence";
    let (fault, factor, mut partitions) =
        (CreationFault::Assignment, assignments[0].1.len(), BTreeMap::new());
    for (partition, replicas) in assignments {
        if partitions.insert(*partition, replicas.clone()).is_some() {
            let kafka4 = format!("Found multiple manual partition assignments for partition {partition}");
            return refuse(fault, ErrorMessage::new(NOT_CONSECUTIVE, kafka4));
        }
        let may_be_down = allows_offline_brokers && replicas.iter().any(|id| brokers.contains(id));
        let is_acceptable = |id: i32| brokers.contains(&id) || may_be_down && id >= 0;
        let Err(kafka4) = check_replicas(replicas, factor, is_acceptable) else { continue };
        let kafka3 = if assignments.iter().any(|(_, replicas)| replicas.len() != factor) {
            "All partitions should have the same number of replicas".to_owned()
        } else if replicas.iter().collect::<BTreeSet<_>>().len() != replicas.len() {
            format!("Duplicate replica assignment found: {partition} -> {replicas:?}")
        } else {
            kafka4.clone()
        };
        return refuse(fault, ErrorMessage::new(kafka3, kafka4));
    }
    if !partitions.keys().copied().eq((0..).take(assignments.len())) {
        return refuse(fault, NOT_CONSECUTIVE);
    }
    Ok(ReplicaLayout::Given(partitions.into_values().collect()))
}

/// The records that create a topic, in the order in which a controller writes them.
pub fn records(
    name: &str,
    id: Uuid,
    config: &TopicConfig,
    partitions: usize,
    broker: i32,
) -> Vec<MetadataRecord> {
    let head = MetadataRecord::from(TopicRecord { name: name.to_owned(), topic_id: id });
    let configs = config.stored().map(|(key, value)| {
        MetadataRecord::from(ConfigRecord {
            resource_type: ConfigRecord::TOPIC,
            resource_name: name.to_owned(),
            name: key.to_owned(),
            value: Some(value.to_owned()),
        })
    });
    let partitions = (0..).take(partitions).map(|index| partition_record(index, id, broker).into());
    std::iter::once(head).chain(configs).chain(partitions).collect()
}

/// A partition whose only replica is on `broker`.
pub fn partition_record(partition_id: i32, topic_id: Uuid, broker: i32) -> PartitionRecord {
    PartitionRecord {
        partition_id,
        topic_id,
        replicas: vec![broker],
        isr: vec![broker],
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader: broker,
        leader_recovery_state: 0,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: Vec::new(),
        eligible_leader_replicas: None,
        last_known_elr: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_collide_if_their_metric_names_do() {
        let specs = ["a.b", "plain"].map(|name| TopicSpec::with_defaults(name.to_owned()));
        let mut image = MetadataImage::sample(7, &[]).with_topics(&specs);
        let names = image.metric_names();
        assert_eq!(names.colliding("a_b"), ["a.b"]);
        assert_eq!(names.colliding("a.b"), ["a.b"]);
        assert!(names.colliding("a.c").is_empty() && names.colliding("plain").is_empty());
        assert!(names.colliding("ab").is_empty());
        image.remove(image.topic("a.b").unwrap().id);
        assert!(image.metric_names().colliding("a_b").is_empty());
        assert_eq!(names.colliding("a_b"), ["a.b"], "an earlier copy does not change");
    }

    #[test]
    fn a_standalone_broker_creates_no_topic_while_all_its_log_directories_are_cordoned() {
        let create = |cordoned| {
            let image = MetadataImage::sample(7, &[("log.dirs", "/a,/b"), ("cordoned.log.dirs", cordoned)]);
            validate(&TopicSpec::with_defaults("t".to_owned()), &image, &MetricNames::default())
        };
        assert!(create("/a").is_ok());
        assert!(create("*").is_err_and(|error| error.to_string().contains("cordoned.log.dirs")));
    }

    #[test]
    fn an_assignment_is_ordered_by_partition() {
        let layout = given(&[(1, vec![1, 2]), (0, vec![2, 1])], &[1, 2], true);
        assert_eq!(layout, Ok(ReplicaLayout::Given(vec![vec![2, 1], vec![1, 2]])));
    }
}
