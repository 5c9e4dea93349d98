//! The plan for each target. `tests/run migration-recipes` carries plans out.

use thalweg_controller::tools::Import;
use thalweg_engine_core::format::topic_id;

use super::*;
use crate::backup::standalone::StoredBroker;
use crate::migration::place::Place;
use crate::migration::plan::Plan;
use crate::migration::standalone::tests::text;
use crate::migration::standalone::{self, decode, encode};

const ETCD: &str = "etcd.endpoints=localhost:1";
const TIERED: &str = "remote.log.storage.system.enable=true rsm.config.storage.root=/store";

pub(super) fn of_cluster(export: Export) -> Plan {
    let mut plan = Plan { export, ..Plan::default() };
    plan.adapt(&broker(""), &broker(""), &Place::Kraft(None));
    plan
}

/// A standalone broker with one topic, and its log.
fn stored(topic: &str, defaults: &str) -> StoredBroker {
    let mut stored = standalone::tests::broker(&[("t", topic)], defaults);
    stored.logs.insert(("t".into(), 0), topic_id::format(stored.image.topic("t").unwrap().id));
    stored
}

/// The target is KRaft, unless `to` names a store.
fn plan(stored: StoredBroker, from: &str, to: &str) -> Plan {
    let (from, to) = (broker(from), broker(to));
    let mut plan = Plan::read(&Place::Standalone, &from, Some(stored)).unwrap();
    plan.adapt(&from, &to, &Place::store(&to).unwrap().unwrap_or(Place::Kraft(None)));
    plan
}

#[test]
fn only_defaults_that_keep_more_override_the_new_files() {
    for (from, to, defaults, expected) in [
        ("log.retention.hours=168", "", "", ""),
        ("log.retention.hours=1 log.retention.bytes=5", "", "", ""),
        ("log.retention.hours=-1", "log.retention.hours=-1", "", "log.retention.ms=-1"),
        ("log.retention.hours=1000", "", "", "log.retention.ms=3600000000"),
        ("log.retention.hours=-1", "", "log.retention.ms=5", "log.retention.ms=5"),
        ("log.cleanup.policy=compact", "", "", "log.cleanup.policy=compact"),
        ("", "log.cleanup.policy=compact", "", "log.cleanup.policy=delete"),
        (
            "",
            "log.retention.hours=1 log.retention.bytes=5",
            "",
            "log.retention.bytes=-1 log.retention.ms=604800000",
        ),
    ] {
        assert_eq!(text(&plan(stored("", defaults), from, to).export.brokers[""]), expected, "{from}; {to}");
    }
}

#[test]
fn kafka_4_gets_no_segment_size_that_it_refuses_and_no_tiering_without_a_store() {
    let plan = plan(stored("segment.bytes=4096 remote.storage.enable=true", "log.segment.bytes=99"), "", "");
    assert_eq!(faults(&plan.findings), [""; 0]);
    assert_eq!(text(&plan.export.topics[0].settings), "segment.bytes=1048576");
    assert_eq!(text(&plan.export.brokers[""]), "log.segment.bytes=1048576");
}

#[test]
fn a_new_file_that_would_lose_data_or_protection_is_a_fault() {
    let from = format!("{TIERED} authorizer.class.name=kafka.security.authorizer.AclAuthorizer");
    let count = |to: &str| faults(&plan(stored("remote.storage.enable=true", ""), &from, to).findings).len();
    assert_eq!([count(&from), count(TIERED)], [0, 1]);
    for change in [
        "broker.id=2",
        "allow.everyone.if.no.acl.found=true",
        "rsm.config.key.prefix=other/",
        "remote.log.storage.system.enable=false",
        "transactional.id.expiration.ms=1",
        "zookeeper.connect=localhost:1",
    ] {
        assert_eq!(count(&format!("{from} {change}")), 1, "{change}");
    }
}

#[test]
fn logs_that_differ_from_the_metadata_are_a_fault() {
    for topic in ["t", "unknown"] {
        let mut stored = stored("", "");
        stored.logs.insert((topic.into(), 0), "another id".into());
        assert!(faults(&plan(stored, "", ETCD).findings)[0].ends_with(&format!("{topic}-0")));
    }
}

#[test]
fn a_store_gets_a_password_only_encoded_with_the_new_secret() {
    let (from, key) = (broker("password.encoder.secret=one"), "listener.name.a.ssl.key.password");
    for value in ["hunter2".to_owned(), from.password_encoder.encode("hunter2").unwrap()] {
        let adapted = |to: &BrokerConfig| {
            let mut plan = Plan { broker: Some(1), ..Plan::default() };
            plan.export.brokers.insert("1".into(), [(key.into(), value.clone())].into());
            plan.adapt(&from, to, &Place::store(to).unwrap().unwrap());
            plan
        };
        let to = broker(&format!("{ETCD} password.encoder.secret=two"));
        let encoded = adapted(&to).export.brokers["1"][key].clone();
        assert!(encoded != "hunter2" && to.password_encoder.decode(&encoded).unwrap().0 == "hunter2");
        assert_eq!(faults(&adapted(&broker(ETCD)).findings).len(), 1);
    }
}

#[test]
fn an_acl_whose_name_is_no_node_is_refused_and_not_dropped() {
    let fits = |name: &str| {
        let resource =
            Resource { kind: ResourceKind::Group, pattern: PatternKind::Literal, name: name.into() };
        let (operation, permission) = (Operation::Read, Permission::Deny);
        let entry = Entry { principal: "User:a".into(), host: "*".into(), operation, permission };
        Import::of(&Export { acls: vec![Binding { resource, entry }], ..Export::default() }, false).is_ok()
    };
    assert_eq!(["a b", "a/b", "..", "a\nb"].map(fits), [true, false, false, false]);
}

#[test]
fn a_standalone_log_replays_to_the_same_metadata_in_a_later_epoch() {
    let mut export = cluster(300, "retention.ms=+5 preallocate=TRUE unknown=x");
    export.topics[0].partitions.iter_mut().for_each(|partition| partition.replicas = vec![2]);
    export.brokers.insert("2".into(), settings("log.retention.ms=+7 num.io.threads=9 plugin.key=1"));
    export.groups.insert("g".into(), settings("consumer.session.timeout.ms=50000"));
    export.clients.push((Entity::User(Name::Default), settings("producer_byte_rate=1.0E7")));
    let mut read = decode(&encode(&mut export, 2).unwrap(), 2).unwrap();
    assert_eq!(verification::facts(&read), verification::facts(&export));
    assert_eq!(read.topics[0].partitions[299].leader_epoch, 8);
    read.groups.clear();
    assert!(verification::check_equal(&verification::facts(&export), &read, "").is_err());
}

#[test]
fn every_run_skips_the_same_producer_ids() {
    for (counter, min) in [(0, 1 << 40), (1 << 50, (1 << 50) + (1 << 24))] {
        let [first, again, other] = ["c", "c", "d"].map(|id| {
            let mut stored = StoredBroker { cluster_id: id.into(), ..stored("", "") };
            stored.image.next_producer_id = counter;
            plan(stored, "", "").export.next_producer_id
        });
        assert!(first >= min && first == again && first != other, "{first}, {again}, {other}");
    }
}

#[test]
fn tiered_topics_in_an_unclaimed_store_are_a_fault() {
    for mark in thalweg_lifecycle::backup::COPY_MARKS {
        let dir = tempfile::tempdir().unwrap();
        let file = format!("{TIERED} log.dirs={}", dir.path().display());
        let said = |topic| faults(&plan(stored(topic, ""), &file, &file).findings).concat();
        assert_eq!(said("remote.storage.enable=true"), "");
        std::fs::write(dir.path().join(mark), "").unwrap();
        assert!(said("remote.storage.enable=true").contains("claim-store") && said("").is_empty());
    }
}

#[test]
fn newer_values_are_a_fault_only_for_kafka_3() {
    let newer = || StoredBroker { has_newer_values: true, ..stored("", "") };
    let targets =
        ["zookeeper.connect=localhost:1", "zookeeper.connect=localhost:1 cluster.mode=zookeeper", ETCD];
    assert_eq!(targets.map(|to| faults(&plan(newer(), "", to).findings).len()), [1, 0, 0]);
}
