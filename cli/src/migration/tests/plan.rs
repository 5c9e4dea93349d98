//! The plan for each target. `tests/run migration-recipes` carries plans out.

use std::collections::BTreeSet;

use thalweg_config::Mechanism;
use thalweg_controller::tools::{Import, store_address};
use thalweg_engine_core::format::topic_id;
use thalweg_metadata::acl::CLUSTER;
use thalweg_security::scram::{self, Credential};

use super::*;
use crate::backup::standalone::StoredBroker;
use crate::migration::kraft;
use crate::migration::place::{Controller, Place};
use crate::migration::plan::Plan;
use crate::migration::standalone::tests::text;
use crate::migration::standalone::{self, decode, encode};

const ETCD: &str = "etcd.endpoints=localhost:1";
const AUTHORIZER: &str = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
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
fn a_migration_keeps_no_less_than_either_file() {
    let lags = "log.cleaner.max.compaction.lag.ms=20 log.cleaner.min.compaction.lag.ms=10";
    let local = |ms| format!("{TIERED} log.local.retention.ms={ms}");
    for (from, to, defaults, expected) in [
        ("log.retention.hours=168", "", "", ""),
        ("log.retention.hours=1 log.retention.bytes=5", "", "", ""),
        ("log.retention.hours=-1", "log.retention.hours=-1", "", "log.retention.ms=-1"),
        ("log.retention.hours=1000", "", "", "log.retention.ms=+3600000000"),
        ("log.retention.hours=240", "log.retention.hours=-1", "", "log.retention.ms=-1"),
        ("log.retention.hours=-1", "", "log.retention.ms=5", "log.retention.ms=5"),
        ("", "log.retention.hours=-1", "log.retention.ms=5", "log.retention.ms=-1"),
        ("", "log.retention.hours=1000", "log.retention.ms=-1", "log.retention.ms=-1"),
        ("log.cleanup.policy=compact", "log.cleanup.policy=compact,delete", "", "log.cleanup.policy=compact"),
        ("log.cleanup.policy=compact,delete", "log.cleanup.policy=compact", "", "log.cleanup.policy=compact"),
        ("log.cleanup.policy=compact,delete", "", "", ""),
        (lags, "log.cleaner.max.compaction.lag.ms=5", "", lags.replace('=', "=+").as_str()),
        (
            "log.cleaner.delete.retention.ms=90000000",
            "log.cleaner.delete.retention.ms=99000000",
            "",
            "log.cleaner.delete.retention.ms=+99000000",
        ),
        (local(9).as_str(), local(5).as_str(), "", "log.local.retention.ms=+9"),
        (local(5).as_str(), local(9).as_str(), "", ""),
        (
            "",
            "log.retention.hours=1 log.retention.bytes=5",
            "",
            "log.retention.bytes=-1 log.retention.ms=+604800000",
        ),
    ] {
        let plan = plan(stored("", defaults), from, to);
        assert_eq!(
            (&*text(&plan.export.brokers[""]), faults(&plan.findings).len()),
            (expected, 0),
            "{from}; {to}"
        );
    }
}

/// The stored default went on deleting records after the user had raised the retention in the file.
#[test]
fn a_file_that_later_keeps_more_overrides_the_default_that_a_migration_has_stored() {
    let export = plan(stored("", ""), "log.retention.hours=1000", ETCD).export;
    let hours = |file| {
        let config = crate::migration::continuity::effective(&export, &broker(file), None);
        config.topic_defaults.log.retention_ms.map(|ms| ms / 3_600_000)
    };
    assert_eq!(
        ["", "log.retention.hours=2000", "log.retention.ms=-1"].map(hours),
        [Some(1000), Some(2000), None]
    );
}

/// One broker's 14 days became the cluster's default, and another broker, whose file had 90 days, deleted records.
#[test]
fn one_brokers_retention_does_not_override_the_files_of_the_others() {
    let mut plan = Plan { export: cluster(1, ""), ..Plan::default() };
    plan.adapt(&broker("log.retention.hours=336"), &broker(""), &Place::Kraft(None));
    assert!(faults(&plan.findings)[0].starts_with("log.retention.ms is 1209600000 now"));
    assert_eq!(text(&plan.export.brokers[""]), "");
}

#[test]
fn two_policies_that_each_delete_what_the_other_keeps_are_a_fault() {
    for (from, to) in [("log.cleanup.policy=compact", ""), ("", "log.cleanup.policy=compact")] {
        assert!(faults(&plan(stored("", ""), from, to).findings)[0].starts_with("log.cleanup.policy"));
    }
}

/// The plan for broker 1 with this metadata. The target is one combined KRaft node, unless `to` names a store.
fn plan_of(export: Export, from: &BrokerConfig, to: &BrokerConfig) -> Plan {
    let config = controller(Path::new("/d"), "process.roles=broker,controller");
    let combined = Place::Kraft(Some(Controller { config, file: String::new() }));
    let mut plan = Plan { export, broker: Some(1), ..Plan::default() };
    plan.adapt(from, to, &Place::store(to).unwrap().unwrap_or(combined));
    plan
}

#[test]
fn a_single_kafka_gets_no_default_that_overrides_its_file() {
    let file = broker("log.retention.hours=240");
    assert_eq!(text(&plan_of(Export::default(), &file, &file).export.brokers[""]), "");
}

#[test]
fn the_only_brokers_own_topic_defaults_become_cluster_wide() {
    let own = settings("max.connections=9 message.max.bytes=5000000 log.roll.ms=7");
    let export = Export {
        brokers: [("1".into(), own), ("".into(), settings("log.roll.ms=8"))].into(),
        ..Export::default()
    };
    let brokers = plan_of(export, &broker(""), &broker(ETCD)).export.brokers;
    assert_eq!(
        [text(&brokers[""]), text(&brokers["1"])],
        ["log.roll.ms=7 message.max.bytes=5000000", "max.connections=9"]
    );
}

#[test]
fn the_plan_names_the_topics_that_the_target_has_too_few_brokers_for() {
    let said = |to: &str| format!("{:?}", plan_of(Export::default(), &broker(""), &broker(to)).findings);
    for kafka in ["", "zookeeper.connect=localhost:1"] {
        assert!(
            said(kafka)
                .contains("transaction.state.log.replication.factor=1 and transaction.state.log.min.isr=1")
        );
        assert!(said(kafka).contains("offsets.topic.replication.factor=1"));
        assert!(!said(&format!("{kafka} offsets.topic.replication.factor=1")).contains("offsets.topic"));
    }
    assert!(!said(ETCD).contains("replication.factor"));
    for key in ["offsets.topic.replication.factor", "default.replication.factor"] {
        assert!(said(&format!("{ETCD} {key}=3")).contains(key));
    }
}

#[test]
fn a_kafka_under_kraft_gets_no_log_without_a_topic_id() {
    let mut export = cluster(1, "");
    export.topics[0].id = topic_id::from_name("t");
    assert!(faults(&plan_of(export, &broker(""), &broker("")).findings)[0].ends_with("their ids: t"));
}

#[test]
fn a_broker_that_could_not_log_in_to_itself_is_a_fault() {
    let mechanism = Mechanism::ScramSha256;
    let salted = scram::salted_password(mechanism, b"secret", b"salt", 2.try_into().unwrap());
    let credential = Credential::new(mechanism, b"salt".to_vec(), &salted, 2).write();
    let said = |(mechanism, options): (&str, &str)| {
        let module = if mechanism == "PLAIN" { "plain.Plain" } else { "scram.Scram" };
        let key = format!("listener.name.sasl_plaintext.{}.sasl.jaas.config", mechanism.to_lowercase());
        let mut file = settings(&format!(
            "{ETCD} listeners=SASL_PLAINTEXT://127.0.0.1:1 security.inter.broker.protocol=SASL_PLAINTEXT \
             sasl.enabled.mechanisms={mechanism} sasl.mechanism.inter.broker.protocol={mechanism}"
        ));
        file.insert(key, format!("org.apache.kafka.common.security.{module}LoginModule required {options};"));
        let to = resolve_file(file.iter().map(|(key, value)| (&**key, &**value)).collect(), 1).unwrap().0;
        let user =
            (Entity::User(Name::Is("alice".into())), [("SCRAM-SHA-256".into(), credential.clone())].into());
        faults(&plan_of(Export { clients: vec![user], ..Export::default() }, &to, &to).findings).concat()
    };
    for (login, fault) in [
        (("SCRAM-SHA-256", r#"username="alice" password="secret""#), ""),
        (("SCRAM-SHA-256", r#"username="bob" password="secret""#), "bob has no"),
        (("SCRAM-SHA-512", r#"username="alice" password="secret""#), "alice has no"),
        (("SCRAM-SHA-256", r#"username="alice" password="hunter2""#), "another SCRAM-SHA-256 password"),
        (("PLAIN", r#"username="bob" password="hunter2" user_bob="hunter2""#), ""),
        (("PLAIN", r#"username="bob" password="hunter2" user_bob="other""#), "user_bob"),
    ] {
        let said = said(login);
        assert!(
            said.contains(fault) && said.is_empty() == fault.is_empty() && !said.contains("hunter2"),
            "{login:?}: {said}"
        );
    }
}

#[test]
fn acls_that_deny_the_brokers_own_requests_are_a_fault() {
    let count = |more: &str, entries: &[(Permission, &str)]| {
        let binding = |(permission, host): &(Permission, &str)| Binding {
            resource: Resource {
                kind: ResourceKind::Cluster,
                pattern: PatternKind::Literal,
                name: CLUSTER.into(),
            },
            entry: Entry {
                principal: "User:*".into(),
                host: (*host).into(),
                operation: Operation::All,
                permission: *permission,
            },
        };
        let export = Export { acls: entries.iter().map(binding).collect(), ..Export::default() };
        let to = broker(&format!("{ETCD} {AUTHORIZER} listeners=PLAINTEXT://127.0.0.1:1 {more}"));
        faults(&plan_of(export, &to, &to).findings).len()
    };
    let (allow, deny, open) = (Permission::Allow, Permission::Deny, "allow.everyone.if.no.acl.found=true");
    assert_eq!(
        [count("", &[]), count(open, &[]), count("super.users=User:ANONYMOUS", &[(deny, "*")])],
        [1, 0, 0]
    );
    assert_eq!([count("", &[(allow, "127.0.0.1")]), count(open, &[(allow, "10.0.0.1")])], [0, 1]);
    assert_eq!(count("", &[(allow, "*"), (deny, "127.0.0.0/8")]), 1);
}

#[test]
fn credentials_do_not_move_to_a_store_that_is_open_to_the_network() {
    let user = (Entity::User(Name::Is("alice".into())), settings("SCRAM-SHA-256=x"));
    let export = Export { clients: vec![user], ..Export::default() };
    let is_refused = |export: &Export, store: &str| {
        let target = Place::store(&broker(store)).unwrap().unwrap();
        let finding = crate::migration::continuity::check_protection(export, &Place::Standalone, &target);
        matches!(finding, Some(Finding::Fault(_)))
    };
    let remote = "etcd.endpoints=etcd.example:1";
    let with_login = format!("{remote} etcd.username=a etcd.password=b");
    let stores = [remote, "zookeeper.connect=zookeeper.example:1", &with_login, ETCD];
    assert_eq!(stores.map(|store| is_refused(&export, store)), [true, true, false, false]);
    assert!(!is_refused(&Export::default(), remote));
}

#[test]
fn an_only_broker_that_cannot_be_the_controller_is_a_fault() {
    let to = format!("{ETCD} cluster.controller.enable=false");
    assert_eq!(faults(&plan(stored("", ""), "", &to).findings).len(), 1);
}

#[test]
fn a_partition_on_another_broker_is_not_reported_as_a_missing_log() {
    let mut plan = Plan { export: cluster(1, ""), ..Plan::default() };
    plan.check_broker(&stored("", ""), BTreeSet::new());
    assert!(
        matches!(faults(&plan.findings)[..], [fault] if fault.contains("thalweg decommission 2 --shrink"))
    );
}

#[test]
fn a_dynamic_quorum_is_formatted_with_its_first_voter() {
    let advice = |more: &str| kraft::format_advice(&controller(Path::new("/d"), more), "f", "c");
    for roles in ["", "process.roles=broker,controller"] {
        assert!(
            advice(&format!("{roles} controller.quorum.bootstrap.servers=a:1,b:1"))
                .ends_with(" f --standalone")
        );
        assert!(advice(&format!("{roles} controller.quorum.voters=9@a:1")).ends_with(" f"));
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
    let from = format!("{TIERED} {AUTHORIZER} super.users=User:ANONYMOUS");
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

fn fault_texts(from: &str, to: &str) -> String {
    format!("{:?}", faults(&plan(stored("", ""), from, to).findings))
}

#[test]
fn a_new_file_must_not_start_the_cleaner() {
    const OFF: &str = "log.cleaner.enable=false";
    assert!(fault_texts(OFF, "").contains(OFF));
    assert_eq!([fault_texts(OFF, OFF), fault_texts("", OFF)], ["[]", "[]"]);
}

#[test]
fn the_plan_names_what_brokers_that_join_need_in_their_files() {
    let said = |file: &str| format!("{:?}", plan(stored("", ""), file, &format!("{ETCD} {file}")).findings);
    assert!(
        said("offsets.retention.minutes=525600").contains("deletes more: offsets.retention.minutes=525600")
    );
    assert!(!said("offsets.retention.minutes=60").contains("each broker that joins"));
}

#[test]
fn a_new_file_must_keep_every_encryption_key() {
    let home = tempfile::tempdir().unwrap();
    let with = |id: &str, file: &str, pem: &str| {
        let path = home.path().join(file);
        std::fs::write(&path, pem).unwrap();
        let (key, path) = ("rsm.config.encryption", path.display());
        format!(
            "{TIERED} {key}.enabled=true {key}.key.pair.id={id} {key}.key.pairs={id} {key}.key.pairs.{id}.public.key.file={path} \
             {key}.key.pairs.{id}.private.key.file={path}"
        )
    };
    let is_refused =
        |to: &str| fault_texts(&with("a", "old", "one"), to).contains("must keep rsm.config.encryption");
    assert!(
        is_refused(TIERED) && is_refused(&with("b", "new", "one")) && is_refused(&with("a", "new", "two"))
    );
    assert!(!is_refused(&with("a", "new", "one\n")));
}

#[test]
fn a_controllers_listener_must_not_become_one_for_clients() {
    let listeners = "listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://127.0.0.1:2 advertised.listeners=PLAINTEXT://127.0.0.1:1 \
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT";
    let from = format!("{listeners} controller.listener.names=CONTROLLER");
    assert!(fault_texts(&from, &format!("{listeners} {ETCD}")).contains("listener CONTROLLER would serve"));
    assert!(!fault_texts(&from, &from).contains("would serve"));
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
fn acls_move_to_etcd_only_with_a_file_that_decides_on_an_authorizer() {
    let count = |more: &str| {
        let resource =
            Resource { kind: ResourceKind::Group, pattern: PatternKind::Literal, name: "g".into() };
        let (operation, permission) = (Operation::Read, Permission::Deny);
        let entry = Entry { principal: "User:a".into(), host: "*".into(), operation, permission };
        let export = Export { acls: vec![Binding { resource, entry }], ..Export::default() };
        let to = broker(&format!("{ETCD} {more}"));
        let findings = crate::migration::continuity::compare(&export, &broker(""), &to, None, false);
        faults(&findings).len()
    };
    assert_eq!([count(""), count("authorizer.class.name=")], [1, 0]);
}

#[test]
fn an_acl_whose_name_is_no_node_moves_to_etcd_and_is_refused_for_zookeeper() {
    let fits = |store: &str, name: &str| {
        let store = store_address(&broker(store)).unwrap().unwrap().kind();
        let resource =
            Resource { kind: ResourceKind::Group, pattern: PatternKind::Literal, name: name.into() };
        let (operation, permission) = (Operation::Read, Permission::Deny);
        let entry = Entry { principal: "User:a".into(), host: "*".into(), operation, permission };
        Import::of(&Export { acls: vec![Binding { resource, entry }], ..Export::default() }, store, false)
            .is_ok()
    };
    let names = ["a b", "a/b", "..", "a\nb"];
    assert_eq!(names.map(|name| fits("zookeeper.connect=127.0.0.1:2181", name)), [true, false, false, false]);
    assert_eq!(names.map(|name| fits(ETCD, name)), [true; 4]);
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
