//! The conversion and the bootstrap file. `tests/run migration` runs them with a real controller.

mod plan;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use proptest::prelude::*;
use thalweg_config::{BrokerConfig, resolve_file};
use thalweg_controller::tools::{Export, ExportedPartition, ExportedTopic, Settings};
use thalweg_messages::metadata::{FeatureLevelRecord, Record};
use thalweg_metadata::acl::{Binding, Entry, Operation, PatternKind, Permission, Resource, ResourceKind};
use thalweg_metadata::quota::{Entity, Name};
use thalweg_metadata::{durability_key, feature};
use thalweg_protocol::batch::{BatchBuilder, BatchHeaderWalker};
use uuid::Uuid;

use super::bootstrap::Bootstrap;
use super::conversion::Conversion;
use super::{readiness, verification};
use crate::admin::str_bytes;
use crate::controller_config::ControllerConfig;
use crate::finding::Finding;

const TOPIC_ID: Uuid = Uuid::from_u128(0xabc0_0000);

fn settings(text: &str) -> Settings {
    text.split(' ')
        .filter_map(|pair| pair.split_once('='))
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

fn broker(text: &str) -> BrokerConfig {
    resolve_file(text.split(' ').filter_map(|pair| pair.split_once('=')).collect(), 1).unwrap().0
}

fn controller(directory: &Path, more: &str) -> ControllerConfig {
    let text = format!("node.id=9 process.roles=controller log.dirs={} {more}", directory.display());
    ControllerConfig::new(settings(&text)).unwrap()
}

fn cluster(partitions: usize, topic_settings: &str) -> Export {
    let partition =
        |_| ExportedPartition { replicas: vec![1, 2], isr: vec![2], leader_epoch: 7, partition_epoch: 11 };
    let partitions = (0..partitions).map(partition).collect();
    let topic = ExportedTopic {
        name: "t".into(),
        id: TOPIC_ID,
        partitions,
        settings: settings(topic_settings),
        is_reassigning: false,
    };
    Export { cluster_id: "c".into(), topics: vec![topic], ..Export::default() }
}

fn convert(export: &Export) -> Conversion {
    Conversion::of(export, &broker("").password_encoder)
}

fn stored_settings(conversion: &Conversion) -> Vec<String> {
    let text = |record: &Record| match record {
        Record::Config(one) => {
            Some(format!("{}:{}:{}={}", one.resource_type, one.resource_name, one.name, one.value.as_ref()?))
        }
        _ => None,
    };
    conversion.records.iter().filter_map(text).collect()
}

fn faults(findings: &[Finding]) -> Vec<&str> {
    findings
        .iter()
        .filter_map(|one| if let Finding::Fault(text) = one { Some(text.as_str()) } else { None })
        .collect()
}

/// A snapshot in the layout of Kafka's formatter.
fn formatted() -> Vec<u8> {
    formatted_with(33)
}

fn formatted_with(metadata_version: i16) -> Vec<u8> {
    let control = |offset| {
        BatchBuilder::new().base_offset(offset).control().record(5, Some(b"key"), Some(b"value")).build()
    };
    let mut body = BatchBuilder::new().base_offset(1);
    for (name, feature_level) in
        [(feature::METADATA, metadata_version), (feature::ELR, 1), (feature::GROUP, 1)]
    {
        let mut value = Vec::new();
        Record::from(FeatureLevelRecord { name: str_bytes(name), feature_level }).write(&mut value).unwrap();
        body.push(5, None, Some(&value), &[]);
    }
    [control(0), body.build(), control(4)].concat()
}

#[test]
fn a_partition_keeps_its_isr_and_begins_a_later_epoch_without_a_leader() {
    let Record::Partition(partition) = &convert(&cluster(1, "")).records[1] else { panic!("no partition") };
    assert_eq!(
        (&partition.isr[..], partition.leader, partition.leader_epoch, partition.partition_epoch),
        (&[2][..], -1, 8, 12)
    );
}

#[test]
fn keys_that_a_controller_would_drop_are_converted_or_reported() {
    let keys = "durability=os message.format.version=3.0 message.timestamp.difference.max.ms=5 message.timestamp.after.max.ms=6";
    let conversion = convert(&cluster(1, keys));
    let durability = format!("4::{}=os", durability_key::of(TOPIC_ID));
    let expected =
        [&durability, "2:t:message.timestamp.after.max.ms=6", "2:t:message.timestamp.before.max.ms=5"];
    assert_eq!(stored_settings(&conversion), expected);
    assert!(
        matches!(&conversion.findings[..], [Finding::Advice(text)] if text.starts_with("message.format.version"))
    );
}

#[test]
fn a_password_is_decoded_and_a_wrong_secret_is_a_fault() {
    let encoder = broker("password.encoder.secret=one").password_encoder;
    let stored =
        Settings::from([("listener.name.a.ssl.key.password".into(), encoder.encode("hunter2").unwrap())]);
    let export = Export { brokers: [("1".into(), stored)].into(), ..Export::default() };
    assert_eq!(
        stored_settings(&Conversion::of(&export, &encoder)),
        ["4:1:listener.name.a.ssl.key.password=hunter2"]
    );
    assert_eq!(faults(&convert(&export).findings).len(), 1);
}

#[test]
fn metadata_that_cannot_be_migrated_is_a_fault_that_shows_no_credential() {
    let mut export = cluster(1, "retention.ms=soon");
    export.topics[0].is_reassigning = true;
    export.topics[0].partitions[0].isr.clear();
    export.groups.insert("g".into(), settings(&format!("key={}", "x".repeat(40_000))));
    export
        .clients
        .push((Entity::User(Name::Is("u".into())), settings("SCRAM-SHA-256=hunter2 producer_byte_rate=NaN")));
    let findings = [convert(&export).findings, plan::of_cluster(export).findings].concat();
    let faults = faults(&findings);
    assert!(faults.len() == 6 && !faults.concat().contains("hunter2"), "{faults:?}");
}

#[test]
fn a_controller_without_the_brokers_authorizer_or_with_a_brokers_id_is_a_fault() {
    let (export, directory) = (cluster(1, ""), Path::new("/d"));
    let secured = broker("authorizer.class.name=kafka.security.authorizer.AclAuthorizer");
    let count = |more| faults(&readiness::of_settings(&export, &secured, &controller(directory, more))).len();
    assert_eq!(["authorizer.class.name=x", "", "node.id=2"].map(count), [0, 1, 2]);
}

#[test]
fn a_topic_that_would_be_offline_under_kraft_is_a_fault() {
    let count = |setting| faults(&plan::of_cluster(cluster(1, setting)).findings).len();
    assert_eq!(["remote.storage.enable=TRUE", "remote.storage.enable=false"].map(count), [1, 0]);
}

#[test]
fn a_controller_that_is_more_permissive_than_the_broker_is_a_fault() {
    let (authorizer, open) = (
        "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    );
    let (export, controller) = (cluster(1, ""), controller(Path::new("/d"), &format!("{authorizer} {open}")));
    let count = |more| {
        faults(&readiness::of_settings(&export, &broker(&format!("{authorizer} {more}")), &controller)).len()
    };
    assert_eq!(["", open].map(count), [1, 0]);
}

#[test]
fn super_users_that_only_the_controller_has_are_reported_and_the_anonymous_one_is_a_fault() {
    let findings = |old: &str, new: &str| {
        let authorizer = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
        let controller = controller(Path::new("/d"), &format!("{authorizer} super.users={new}"));
        readiness::of_settings(
            &cluster(1, ""),
            &broker(&format!("{authorizer} super.users={old}")),
            &controller,
        )
    };
    assert_eq!(faults(&findings("User:a", "User:a;User:ANONYMOUS")).len(), 1);
    assert!(findings("User:ANONYMOUS", "User:ANONYMOUS").is_empty());
    let differing = findings("User:a", "User:b");
    let [Finding::Advice(missing), Finding::Advice(added)] = &differing[..] else { panic!("{differing:?}") };
    assert!(missing.ends_with("User:a") && added.ends_with("User:b"), "{differing:?}");
}

#[test]
fn the_controller_needs_the_brokers_token_secret_and_lifetimes() {
    let broker = broker("delegation.token.secret.key=hunter2 delegation.token.max.lifetime.ms=5");
    let findings = |secret: &str| {
        let controller = controller(Path::new("/d"), &format!("delegation.token.secret.key={secret}"));
        readiness::of_settings(&cluster(1, ""), &broker, &controller)
    };
    let count = |secret| faults(&findings(secret)).len();
    assert_eq!(["hunter2", "${file:/f:key}", "hunter3", ""].map(count), [0, 0, 1, 1]);
    assert_eq!(count(" delegation.token.master.key=hunter2"), 1);
    let output_text = format!("{:?}", findings("hunter3"));
    assert!(
        output_text.contains("Set delegation.token.max.lifetime.ms=5") && !output_text.contains("hunter"),
        "{output_text}"
    );
}

#[test]
fn an_acl_for_a_range_of_hosts_needs_a_controller_that_applies_it() {
    let count = |(host, level): (&str, i16)| {
        let resource =
            Resource { kind: ResourceKind::Topic, pattern: PatternKind::Literal, name: "t".into() };
        let (operation, permission) = (Operation::Delete, Permission::Deny);
        let entry = Entry { principal: "User:a".into(), host: host.into(), operation, permission };
        let export = Export { acls: vec![Binding { resource, entry }], ..Export::default() };
        let bootstrap = Bootstrap::parse(Path::new("f"), &formatted_with(level)).unwrap();
        faults(&readiness::of_features(&export, &bootstrap)).len()
    };
    assert_eq!([("10.0.0.0/8", 31), ("10.0.0.0/8", 32), ("10.0.0.1", 21)].map(count), [1, 0, 0]);
}

#[test]
fn a_second_run_replaces_the_first_and_offsets_stay_consecutive_across_batches() {
    let path = Path::new("f");
    let large =
        Bootstrap::parse(path, &formatted()).unwrap().encode(&convert(&cluster(20_000, "")).records).unwrap();
    let batches: Vec<_> = BatchHeaderWalker::checked(&large).map(Result::unwrap).collect();
    assert!(
        batches.len() > 3 && batches.windows(2).all(|pair| pair[0].last_offset + 1 == pair[1].base_offset)
    );

    let (again, small) = (Bootstrap::parse(path, &large).unwrap(), convert(&cluster(1, "")));
    assert_eq!([feature::METADATA, feature::GROUP, feature::ELR].map(|name| again.level(name)), [33, 1, 0]);
    let records = verification::decode(&again.encode(&small.records).unwrap()).unwrap();
    assert_eq!(records[3..], small.records);
}

#[test]
fn only_a_fresh_directory_of_the_same_cluster_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let (path, config) = (directory.path(), controller(directory.path(), ""));
    let error = |id| Bootstrap::read(&config, id).err().unwrap();
    assert!(Bootstrap::read(&config, "c").unwrap().is_none());
    std::fs::write(path.join("meta.properties"), "version=1\nnode.id=9\ncluster.id=c\n").unwrap();
    assert!(error("c").contains("no bootstrap records"));
    std::fs::write(path.join("bootstrap.checkpoint"), formatted()).unwrap();
    assert!(Bootstrap::read(&config, "c").unwrap().is_some());
    assert!(error("other").contains("formatted for cluster c"));
    std::fs::create_dir(path.join("__cluster_metadata-0")).unwrap();
    std::fs::write(path.join("__cluster_metadata-0/quorum-state"), "").unwrap();
    assert!(error("c").contains("already run"));
}

#[test]
fn verification_notices_an_empty_controller_and_an_election_since_the_copy() {
    let (mut export, copied) = (cluster(2, ""), convert(&cluster(2, "")).records);
    assert!(matches!(verification::differences(&convert(&export), &copied)[..], [Finding::Good(_)]));
    assert_eq!(faults(&verification::differences(&convert(&export), &[])).len(), 1);
    let after_deletion = verification::differences(&convert(&Export::default()), &copied);
    assert_eq!(faults(&after_deletion).len(), 1);
    export.topics[0].partitions[1].leader_epoch += 1;
    assert!(faults(&verification::differences(&convert(&export), &copied))[0].contains("(partitions: 1)"));
}

#[test]
fn after_an_early_start_partitions_may_differ_but_not_be_missing() {
    let (mut export, mut copied) = (cluster(2, ""), convert(&cluster(2, "")).records);
    copied.push(Record::RegisterBroker(Default::default()));
    let verdict = |export: &Export| verification::differences(&convert(export), &copied).remove(0);
    export.topics[0].partitions[1].leader_epoch += 1;
    assert!(matches!(verdict(&export), Finding::Advice(_)));
    assert!(matches!(verdict(&cluster(3, "")), Finding::Unknown(_)));
}

#[test]
fn others_cannot_read_the_written_bootstrap_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("bootstrap.checkpoint");
    std::fs::write(&path, formatted()).unwrap();
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
    Bootstrap::parse(&path, &formatted()).unwrap().write(&[]).unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o640);
}

proptest! {
    #[test]
    fn a_damaged_or_truncated_file_never_passes_with_other_records(at in 0..formatted().len(), byte: u8) {
        let (mut bytes, path) = (formatted(), Path::new("f"));
        let levels = |bootstrap: Bootstrap| [feature::METADATA, feature::GROUP].map(|name| bootstrap.level(name));
        prop_assert!(Bootstrap::parse(path, &bytes[..at]).is_err());
        bytes[at] = byte;
        prop_assert!(Bootstrap::parse(path, &bytes).ok().is_none_or(|bootstrap| levels(bootstrap) == [33, 1]));
    }
}
