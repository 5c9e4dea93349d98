//! Tests of the loader against logs and snapshots of real controllers, recorded by
//! `scripts/dev/record-metadata-fixtures`, and against batches that real controllers cannot be made to write.

use std::collections::BTreeSet;
use std::path::Path;

use thalweg_messages::metadata::*;
use thalweg_metadata::acl::{Operation, Requester, ResourceKind, Verdict};
use thalweg_protocol::batch::{BatchBuilder, BatchHeaderWalker};
use thalweg_security::scram::Credential;
use uuid::Uuid;

use super::*;

const VERSIONS: [&str; 2] = ["3.9.1", "4.4.0"];

/// The log and snapshots recorded from one controller.
pub(crate) struct Fixture {
    pub log: Vec<u8>,
    /// Snapshots with their end offsets: one after brokers have failed, and one at the end.
    pub snapshots: Vec<(i64, Vec<u8>)>,
}

impl Fixture {
    pub(crate) fn of(version: &str) -> Fixture {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/kafka-{version}"));
        let names = std::fs::read_dir(&folder)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let names: BTreeSet<String> = names.filter(|name| name.ends_with(".checkpoint")).collect();
        let read = |name: &str| std::fs::read(folder.join(name)).unwrap();
        let snapshots = names.iter().map(|name| (name[..20].parse().unwrap(), read(name))).collect();
        Fixture { log: read("00000000000000000000.log"), snapshots }
    }

    /// Replays the log up to a snapshot's end offset.
    fn replayed(&self, snapshot: usize) -> Subject {
        let mut subject = Subject::new();
        for batch in batches(&self.log).take_while(|batch| batch.last_offset() < self.snapshots[snapshot].0) {
            subject.loader.apply(&batch).unwrap();
            subject.publish();
        }
        subject
    }
}

pub(crate) fn batches(bytes: &[u8]) -> impl Iterator<Item = BatchView<'_>> {
    let mut walker = BatchHeaderWalker::checked(bytes);
    std::iter::from_fn(move || walker.next_view()).map(|batch| batch.unwrap().1)
}

pub(crate) fn batch(offset: i64, epoch: i32, records: &[Record]) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(epoch);
    for record in records {
        let mut value = Vec::new();
        record.write(&mut value).unwrap();
        batch.push(0, None, Some(&value), &[]);
    }
    batch.build().to_vec()
}

pub(crate) fn topic(name: &str, id: u128) -> Record {
    TopicRecord { name: name.to_owned().into(), topic_id: Uuid::from_u128(id) }.into()
}

pub(crate) fn names(image: &MetadataImage) -> Vec<&str> {
    image.topics().map(|topic| topic.name.as_str()).collect()
}

/// A loader, and the last image that it has returned.
struct Subject {
    loader: Loader,
    image: MetadataImage,
}

impl Subject {
    fn new() -> Subject {
        let image = MetadataImage::sample(1, &[]);
        Subject { loader: Loader::new(&image), image }
    }

    fn publish(&mut self) -> Option<MetadataDelta> {
        let (image, delta) = self.loader.take(&self.image).unwrap()?;
        self.image = image;
        Some(delta)
    }

    fn append(&mut self, records: &[Record]) -> Result<Option<MetadataDelta>, LoadError> {
        self.loader.apply(&BatchView::parse(&batch(self.loader.end_offset, 1, records)).unwrap())?;
        Ok(self.publish())
    }

    fn install(&mut self, (end_offset, bytes): &(i64, Vec<u8>)) -> MetadataDelta {
        let mut snapshot = self.loader.begin_snapshot(*end_offset);
        batches(bytes).for_each(|batch| snapshot.apply(&batch).unwrap());
        assert!(snapshot.is_complete());
        self.loader.install(snapshot);
        self.publish().unwrap()
    }
}

/// The image's contents as text lines, for comparison.
fn facts(image: &MetadataImage) -> BTreeSet<String> {
    let topics = image
        .topics()
        .map(|topic| format!("{} {} {:?} {:?}", topic.name, topic.id, topic.partitions, topic.config));
    let acls = image.acls().iter().map(|acl| format!("{acl:?}"));
    let groups =
        image.configured_groups().map(|group| format!("{group} {:?}", image.stored_group_settings(group)));
    let settings = ["", "1", "2"].map(|id| image.stored_settings(id));
    let rest = [
        format!("{:?}", (image.brokers(), image.feature_levels(), image.next_producer_id)),
        format!("{:?}", (settings, image.client_metrics())),
        format!("{:?}", (image.quotas(), image.tokens(), image.users().collect::<Vec<_>>())),
    ];
    topics.chain(acls).chain(groups).chain(rest).collect()
}

/// A snapshot has the leader epochs and partition epochs as Kafka has computed them, so this checks those too.
#[test]
fn a_log_replays_to_the_snapshots_that_its_controller_took() {
    for (version, index) in VERSIONS.into_iter().flat_map(|version| [(version, 0), (version, 1)]) {
        let fixture = Fixture::of(version);
        let (mut replayed, mut loaded) = (fixture.replayed(index), Subject::new());
        loaded.install(&fixture.snapshots[index]);
        assert_eq!(facts(&replayed.image), facts(&loaded.image), "{version}, snapshot {index}");
        assert_eq!(replayed.loader.offset(), loaded.loader.offset());
        let voters = loaded.loader.take_voters().unwrap();
        assert_eq!((voters[0].id, voters[0].endpoints["CONTROLLER"].host.as_str()), (3000, "127.0.0.1"));
        assert_eq!(replayed.loader.take_voters(), Some(voters));
    }
}

#[test]
fn every_recorded_record_is_written_back_byte_for_byte() {
    let mut keys = BTreeSet::new();
    for fixture in VERSIONS.map(Fixture::of) {
        let all = batches(&fixture.log).chain(fixture.snapshots.iter().flat_map(|(_, bytes)| batches(bytes)));
        for stored in all.filter(|batch| !batch.is_control()).flat_map(|batch| batch.records().unwrap()) {
            let value = stored.unwrap().value.unwrap();
            let ((record, version), mut again) = (Record::read_versioned(value).unwrap(), Vec::new());
            record.write_in(version, &mut again).unwrap();
            assert_eq!(again, value);
            keys.insert(record.record_type().key);
        }
    }
    let (unused, never_provoked) =
        ([6, 13, 16], [FenceBrokerRecord::KEY, UnfenceBrokerRecord::KEY, AbortTransactionRecord::KEY]);
    assert!(
        keys.into_iter().eq((0..=29).filter(|key| !unused.contains(key) && !never_provoked.contains(key)))
    );
}

#[test]
fn the_image_shows_failed_directories_stopping_brokers_and_elr() {
    let image = Fixture::of("4.4.0").replayed(0).image;
    let partition = &image.topic("orders").unwrap().partitions[1];
    assert_eq!((partition.leader, partition.leader_epoch, partition.partition_epoch), (1, 1, 3));
    assert_eq!((&partition.placement.isr[..], &partition.placement.elr[..]), (&[1][..], &[2][..]));
    assert_eq!(partition.placement.directory_of(3), Some(Uuid::from_u128(3001)));
    assert!(image.offline_replicas(partition).any(|id| id == 3) && !image.brokers()[&3].is_fenced);
    assert!(image.brokers()[&2].is_stopping && !image.brokers()[&1].is_stopping);
    assert_eq!(image.brokers()[&1].cordoned_directories, Some(vec![Uuid::from_u128(1001)]));
    assert_eq!(image.brokers()[&1].incarnation_id, Uuid::from_u128(501));
}

#[test]
fn the_image_shows_features_and_the_settings_of_every_resource() {
    let image = Fixture::of("4.4.0").replayed(0).image;
    assert_eq!(
        [feature::METADATA, feature::KRAFT, feature::SHARE].map(|name| image.feature_level(name)),
        [33, 1, 2]
    );
    let retention = |name| {
        image.topic(name).map(|topic| (topic.config.log.retention_ms, topic.config.log.retention_bytes))
    };
    assert_eq!(retention("gone"), Some((Some(7), Some(1_000_000))));
    assert_eq!(retention("ledger"), Some((None, None)), "its cleanup.policy is empty");
    assert_eq!(image.stored_settings("2")["log.retention.ms"], "8");
    assert_eq!(image.client_metrics()["subscription"]["interval.ms"], "60000");
    assert_eq!(image.stored_group_settings("workers").len(), 1);
}

#[test]
fn the_image_shows_credentials_and_a_deny_for_a_range_of_addresses() {
    let image = Fixture::of("4.4.0").replayed(1).image;
    let verdict = |user: &str, host: &str| {
        let who = Requester::new(format!("User:{user}"), host.to_owned());
        image.acls().authorize(&who, Operation::Read, ResourceKind::Topic, "orders")
    };
    assert_eq!(verdict("alice", "127.3.2.1"), Verdict::Denied);
    assert_eq!([verdict("alice", "10.0.0.1"), verdict("bob", "127.3.2.1")], [Verdict::Allowed; 2]);
    let expected =
        Credential::new(thalweg_config::Mechanism::ScramSha256, b"salt".to_vec(), &[b'p'; 32], 4096);
    assert_eq!(image.user_settings("alice").unwrap()["SCRAM-SHA-256"], expected.write());
    assert_eq!(
        (image.users().count(), image.quotas().iter().count(), image.tokens().iter().count()),
        (1, 1, 1)
    );
}

/// KAFKA-14894: loading a second snapshot did not remove the entries that were missing from it.
#[test]
fn a_later_snapshot_removes_missing_entries_and_yields_the_same_delta_as_its_records() {
    for fixture in VERSIONS.map(Fixture::of) {
        let (mut jumping, mut following) = (fixture.replayed(0), fixture.replayed(0));
        let (acls_version, gone) = (jumping.image.acls().version(), jumping.image.topic("gone").unwrap().id);
        let delta = jumping.install(&fixture.snapshots[1]);
        batches(&fixture.log).for_each(|batch| following.loader.apply(&batch).unwrap());
        let expected = following.publish().unwrap();
        assert_eq!(facts(&jumping.image), facts(&following.image));
        assert!(delta.removed.keys().eq([&gone]) && delta.unregistered.iter().eq([&4]));
        let parts = |delta: MetadataDelta| {
            let partitions: Vec<_> = delta.partitions.into_keys().collect();
            (
                delta.created,
                partitions,
                delta.configured,
                delta.registered,
                delta.is_broker_configured,
                delta.has_features,
            )
        };
        assert_eq!(parts(delta), parts(expected));
        assert!(
            jumping.image.acls().version() > acls_version,
            "connections must forget the rights that they have cached"
        );
    }
}

#[test]
fn a_no_op_moves_the_offset_and_makes_no_image() {
    let mut subject = Subject::new();
    assert!(subject.append(&[topic("a", 500)]).unwrap().is_some());
    assert!(subject.append(&[NoOpRecord {}.into()]).unwrap().is_none());
    assert_eq!(subject.loader.offset(), 1);
}

#[test]
fn a_transaction_becomes_visible_only_when_it_commits() {
    let begin = || Record::from(BeginTransactionRecord::default());
    let mut subject = Subject::new();
    subject.append(&[topic("before", 500), begin(), topic("aborted", 501)]).unwrap();
    assert!(subject.append(&[NoOpRecord {}.into()]).unwrap().is_none());
    assert_eq!((names(&subject.image), subject.loader.offset()), (vec!["before"], 0));
    subject.append(&[AbortTransactionRecord::default().into(), begin(), topic("ended", 501)]).unwrap();
    assert_eq!((names(&subject.image), subject.loader.offset()), (vec!["before"], 4));
    subject.append(&[EndTransactionRecord {}.into()]).unwrap();
    assert_eq!((names(&subject.image), subject.loader.offset()), (vec!["before", "ended"], 7));
}

#[test]
fn a_misplaced_transaction_marker_is_an_error() {
    let begin = || Record::from(BeginTransactionRecord::default());
    let (end, abort) = (EndTransactionRecord {}.into(), AbortTransactionRecord::default().into());
    for records in [[begin(), begin()], [topic("a", 500), end], [topic("a", 500), abort]] {
        assert_eq!(
            Subject::new().append(&records).err(),
            Some(LoadError { offset: 1, fault: LoadFault::Transaction })
        );
    }
}

#[test]
fn an_unknown_record_or_version_is_an_error_that_names_it_and_the_remedy() {
    for (value, what) in [([1, 30, 0, 0], "record type 30"), ([1, 3, 3, 0], "version 3 of PARTITION_RECORD")]
    {
        let batch = BatchBuilder::new().base_offset(7).record(0, None, Some(&value)).build();
        let message =
            Subject::new().loader.apply(&BatchView::parse(&batch).unwrap()).unwrap_err().to_string();
        assert!(["offset 7", what, "upgrade Thalweg"].iter().all(|part| message.contains(part)), "{message}");
    }
}
