//! Admin requests in Envelopes. The cases for topics include those of the server's admin suite.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::driver::Driver;
use crate::settings::ELR_VERSION;
use crate::wire::{broker_ids, plain_ids, text, topic_name};

pub(super) fn topic(name: &str, partitions: i32, replicas: i16) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
}

fn assigned(name: &str, assignments: &[(i32, &[i32])]) -> CreatableTopic {
    let assignment = |(index, brokers): &(i32, &[i32])| {
        CreatableReplicaAssignment::default()
            .with_partition_index(*index)
            .with_broker_ids(broker_ids(brokers))
    };
    topic(name, -1, -1).with_assignments(assignments.iter().map(assignment).collect())
}

fn configured(topic: CreatableTopic, key: &str, value: Option<&str>) -> CreatableTopic {
    topic.with_configs(vec![CreatableTopicConfig::default().with_name(text(key)).with_value(value.map(text))])
}

fn more(name: &str, count: i32, assignments: Option<&[&[i32]]>) -> CreatePartitionsTopic {
    let assignment =
        |brokers: &&[i32]| CreatePartitionsAssignment::default().with_broker_ids(broker_ids(brokers));
    let assignments = assignments.map(|all| all.iter().map(assignment).collect());
    CreatePartitionsTopic::default()
        .with_name(topic_name(name))
        .with_count(count)
        .with_assignments(assignments)
}

fn by_name(name: &str) -> DeleteTopicState {
    DeleteTopicState::default().with_name(Some(topic_name(name)))
}

fn by_id(id: Uuid) -> DeleteTopicState {
    DeleteTopicState::default().with_topic_id(id)
}

fn result(code: i16, message: &Option<StrBytes>) -> String {
    message.as_ref().map_or(code.to_string(), |message| format!("{code} '{message}'"))
}

/// Topic cases with a single broker, so that replica placement is deterministic.
pub(super) fn topics(driver: &mut Driver) {
    driver.section("Topics");
    driver.create_all(vec![topic("t", 2, 1), topic("a.b", 1, 1), topic("__consumer_offsets", 1, 1)], false);
    for validate_only in [true, false] {
        creations().into_iter().for_each(|topics| driver.create_all(topics, validate_only));
        expansions().into_iter().for_each(|topics| driver.expand(topics, validate_only));
    }
    let (t, unknown) = (driver.topic_id("t"), driver.topic_id("u"));
    driver.delete_all(vec![by_name("u"), by_name("t/partitions"), by_id(unknown)]);
    driver.delete_all(vec![by_name("t").with_topic_id(t), by_id(Uuid::nil())]);
    driver.delete_all(vec![by_id(t), by_name("t")]);
    driver.delete_all(vec![by_name("t"), by_name("t"), by_id(unknown), by_id(unknown)]);
    driver.delete_all(vec![by_id(t)]);
    driver.delete_all(driver.state.topics.keys().map(|name| by_name(name)).collect());
    driver.set_fenced(1, true);
    driver.create_all(vec![topic("x", 1, 1), assigned("y", &[(0, &[1])])], false);
    driver.set_fenced(1, false);
}

fn creations() -> Vec<Vec<CreatableTopic>> {
    let names = ["t", "a_b", ".", "..", "", "t/partitions", &"x".repeat(250), "__cluster_metadata"]
        .map(|name| topic(name, 1, 1));
    let counts =
        [(0, 1), (-5, 1), (1, 0), (1, 2), (i32::MAX, 1)].map(|(count, factor)| topic("x", count, factor));
    let settings = [
        ("retention.ms", None),
        ("nope", Some("1")),
        ("retention.ms", Some("soon")),
        ("segment.bytes", Some("4096")),
    ];
    let assignments: [&[(i32, &[i32])]; 8] = [
        &[(1, &[1])],
        &[(0, &[1]), (0, &[1])],
        &[(0, &[1]), (1, &[1, 8])],
        &[(0, &[1, 1])],
        &[(0, &[])],
        &[(0, &[8])],
        &[(0, &[1, -1])],
        &[(0, &[1, 8]), (1, &[8, 9])],
    ];
    let single = (names.into_iter().chain(counts))
        .chain(settings.map(|(key, value)| configured(topic("x", 1, 1), key, value)))
        .chain(assignments.map(|given| assigned("x", given)))
        .chain([topic("t", 0, 0), assigned("x", &[(0, &[1])]).with_num_partitions(1)]);
    let several = [
        vec![topic("t", 6000, 1), topic("x", 6000, 1)],
        vec![topic("x", 1, 1), topic("x", 2, 1)],
        vec![topic("c.d", 1, 1), topic("c_d", 1, 1)],
        vec![
            topic("default", -1, -1),
            assigned("given", &[(1, &[1]), (0, &[1])]),
            configured(topic("set", 1, 1), "retention.ms", Some("5")),
        ],
    ];
    single.map(|topic| vec![topic]).chain(several).collect()
}

fn expansions() -> Vec<Vec<CreatePartitionsTopic>> {
    let counts = [
        ("u", 3),
        ("t/partitions", 3),
        ("__consumer_offsets", 3),
        ("t", 1),
        ("t", -3),
        ("t", 2),
        ("t", i32::MAX),
    ];
    let assignments: [(i32, &[&[i32]]); 4] = [(4, &[&[1]]), (3, &[&[8]]), (3, &[&[1, 1]]), (3, &[&[]])];
    let single = counts.map(|(name, count)| more(name, count, None)).into_iter();
    let single = single.chain(assignments.map(|(count, given)| more("t", count, Some(given))));
    let several = [
        vec![more("t", 3, None), more("t", 4, None)],
        vec![more("a.b", 3, None), more("t", 10_001, None)],
        vec![more("t", 4, Some(&[&[1], &[1]]))],
    ];
    single.map(|topic| vec![topic]).chain(several).collect()
}

pub(super) fn settings(driver: &mut Driver) {
    driver.section("Settings");
    driver.create("s", &[&[1]], "1");
    for resource in [(2, "s"), (2, "u"), (4, ""), (4, "1")] {
        for value in [Some("2"), Some("1"), Some("1"), None] {
            driver.configure(resource, "min.insync.replicas", value);
        }
    }
    driver.configure((2, "s"), "durability", Some("os"));
    driver.configure((4, ""), "thalweg.unknown", Some("os"));
    driver.configure((32, "g"), "share.auto.offset.reset", Some("earliest"));
    driver.delete("s");
}

pub(super) fn reassignments(driver: &mut Driver) {
    driver.section("Reassignments and elections");
    driver.create("move", &[&[1, 2]], "1");
    driver.create_all(vec![assigned("x", &[(0, &[1]), (1, &[1, 2])])], false);
    for (topic, index) in [("u", 0), ("move", 1), ("move", 0)] {
        driver.reassign(topic, index, None);
        driver.elect(0, Some((topic, index)));
    }
    for replicas in [Some(&[8][..]), Some(&[]), Some(&[2, 1]), Some(&[3, 2]), None, Some(&[4, 3])] {
        driver.reassign("move", 0, replicas);
    }
    let listed = driver.forward(0, &ListPartitionReassignmentsRequest::default().with_topics(None));
    let moving = &listed.topics[0].partitions[0];
    let lists =
        [&moving.replicas, &moving.adding_replicas, &moving.removing_replicas].map(|ids| plain_ids(ids));
    driver.note(format!("ListPartitionReassignments: {lists:?}"));
    driver.set_isr("move", 0, &[1, 2, 3]);
    driver.set_isr("move", 0, &[1, 2, 3, 4]);
    driver.reassign("move", 0, Some(&[3, 4]));
    driver.elect(0, None);
    driver.delete("move");
}

impl Driver {
    fn note_results(&mut self, what: &str, results: impl Iterator<Item = String>) {
        let mut results: Vec<_> = results.collect();
        results.sort();
        self.note(format!("{what}: {}", results.join("; ")));
    }

    fn create_all(&mut self, topics: Vec<CreatableTopic>, validate_only: bool) {
        let request = CreateTopicsRequest::default().with_topics(topics).with_validate_only(validate_only);
        let results = self.forward(7, &request).topics.into_iter().map(|topic| {
            let created = (topic.num_partitions, topic.replication_factor, !topic.topic_id.is_nil());
            format!(
                "{:.20} {created:?} {}",
                topic.name.as_str(),
                result(topic.error_code, &topic.error_message)
            )
        });
        self.note_results("CreateTopics", results);
    }

    pub fn create(&mut self, name: &str, replicas: &[&[i32]], min_isr: &str) {
        let topic = assigned(name, &(0..).zip(replicas.iter().copied()).collect::<Vec<_>>());
        self.create_all(vec![configured(topic, "min.insync.replicas", Some(min_isr))], false);
        assert!(self.state.topics.contains_key(name), "topic {name} was not created");
    }

    fn expand(&mut self, topics: Vec<CreatePartitionsTopic>, validate_only: bool) {
        let request =
            CreatePartitionsRequest::default().with_topics(topics).with_validate_only(validate_only);
        let results = self.forward(3, &request.with_timeout_ms(60_000)).results.into_iter();
        let results = results
            .map(|topic| format!("{} {}", topic.name.0, result(topic.error_code, &topic.error_message)));
        self.note_results("CreatePartitions", results);
    }

    fn delete_all(&mut self, topics: Vec<DeleteTopicState>) {
        let request = DeleteTopicsRequest::default().with_topics(topics).with_timeout_ms(60_000);
        let results = self.forward(6, &request).responses.into_iter().map(|topic| {
            let named = (topic.name.as_ref().map(|name| name.as_str()), !topic.topic_id.is_nil());
            format!("{named:?} {}", result(topic.error_code, &topic.error_message))
        });
        self.note_results("DeleteTopics", results);
    }

    pub fn delete(&mut self, name: &str) {
        self.delete_all(vec![by_name(name)]);
    }

    pub fn configure(&mut self, (kind, name): (i8, &str), key: &str, value: Option<&str>) {
        let setting = AlterableConfig::default().with_name(text(key)).with_value(value.map(text));
        let resource =
            AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
        let resource = resource.with_configs(vec![setting.with_config_operation(value.is_none().into())]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let altered = self.forward(1, &request).responses.remove(0);
        self.note(format!(
            "set {key}={value:?} of {kind} '{name}': {}",
            result(altered.error_code, &altered.error_message)
        ));
    }

    pub fn set_elr(&mut self, is_on: bool) {
        let update =
            FeatureUpdateKey::default().with_feature(text(ELR_VERSION)).with_max_version_level(is_on.into());
        let updates = vec![update.with_upgrade_type(if is_on { 1 } else { 2 })];
        let code =
            self.forward(2, &UpdateFeaturesRequest::default().with_feature_updates(updates)).error_code;
        self.note(format!("set ELR to {is_on}: {code}"));
    }

    /// Reassigns a partition, or cancels its reassignment if `replicas` is `None`.
    pub fn reassign(&mut self, topic: &str, index: i32, replicas: Option<&[i32]>) {
        let wanted = ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(replicas.map(broker_ids));
        let topics =
            vec![ReassignableTopic::default().with_name(topic_name(topic)).with_partitions(vec![wanted])];
        let response = self.forward(1, &AlterPartitionReassignmentsRequest::default().with_topics(topics));
        let moved = &response.responses[0].partitions[0];
        self.note(format!(
            "reassign {topic}-{index} to {replicas:?}: {}",
            result(moved.error_code, &moved.error_message)
        ));
    }

    /// `kind`: 0 is preferred, and 1 unclean.
    pub fn elect(&mut self, kind: i8, partition: Option<(&str, i32)>) {
        let one = |(topic, index)| {
            vec![TopicPartitions::default().with_topic(topic_name(topic)).with_partitions(vec![index])]
        };
        let request =
            ElectLeadersRequest::default().with_election_type(kind).with_topic_partitions(partition.map(one));
        let topics = self.forward(2, &request).replica_election_results.into_iter();
        let results = topics
            .flat_map(|topic| topic.partition_result)
            .map(|one| result(one.error_code, &one.error_message));
        self.note_results(&format!("election {kind} of {partition:?}"), results);
    }
}
