//! Tests of the observer against a model of the quorum's leader.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use kafka_protocol::messages::fetch_response::{EpochEndOffset, PartitionData, SnapshotId};
use kafka_protocol::messages::fetch_snapshot_response::{self, PartitionSnapshot};
use thalweg_engine_sim::Prng;
use thalweg_messages::metadata::*;
use thalweg_metadata::feature;
use thalweg_protocol::batch::BatchBuilder;
use thalweg_runtime::bounds::STEPS_PER_TURN_MAX;
use thalweg_runtime::testing::{FakeLoop, Seeds, assert_coverage, at_once};

use super::state::{Fetch, Position, SnapshotPart};
use super::*;
use crate::loader::tests::{Fixture, batch, names, topic};

impl Observer {
    fn fetched_at_once(&mut self, response: &PartitionData) -> Result<(), ObserverError> {
        at_once(self.fetched(response, &FakeLoop::default()))
    }

    fn downloaded_at_once(&mut self, response: &PartitionSnapshot) -> Result<(), ObserverError> {
        at_once(self.downloaded(response, &FakeLoop::default()))
    }
}

/// The log of the current quorum leader.
#[derive(Default)]
struct Leader {
    /// Each batch with its end.
    log: Vec<(Position, Vec<Record>)>,
    epoch: i32,
    committed: i64,
    /// A new leader reports no high watermark until it has committed a record of its own.
    is_new: bool,
    /// The latest snapshot. The log before it is deleted.
    snapshot: Option<Position>,
}

fn metadata_version() -> Record {
    FeatureLevelRecord { name: feature::METADATA.into(), feature_level: 33 }.into()
}

impl Leader {
    /// A leader with one committed record, at offset 0.
    fn bootstrapped() -> Leader {
        let mut leader = Leader { epoch: 1, committed: 1, ..Leader::default() };
        leader.append(vec![metadata_version()]);
        leader
    }

    fn end(&self) -> i64 {
        self.log.last().map_or(0, |(end, _)| end.end_offset)
    }

    fn append(&mut self, records: Vec<Record>) {
        self.log
            .push((Position { end_offset: self.end() + records.len() as i64, epoch: self.epoch }, records));
    }

    /// Elects a new leader, whose log ends at offset `kept`.
    fn elect(&mut self, kept: i64) {
        self.log.retain(|(end, _)| end.end_offset <= kept);
        (self.epoch, self.is_new) = (self.epoch + 1, true);
        self.append(vec![NoOpRecord {}.into()]);
    }

    fn commit(&mut self) {
        (self.committed, self.is_new) = (self.end(), false);
    }

    /// The topics that the records below `end_offset` create, outside aborted and open transactions.
    fn topics(&self, end_offset: i64) -> Vec<Record> {
        let (mut topics, mut begun) = (Vec::new(), None);
        for record in self.log.iter().flat_map(|(_, records)| records).take(end_offset as usize) {
            match record {
                Record::BeginTransaction(_) => begun = Some(topics.len()),
                Record::EndTransaction(_) => begun = None,
                Record::AbortTransaction(_) => topics.truncate(begun.take().unwrap()),
                Record::Topic(_) => topics.push(record.clone()),
                _ => {}
            }
        }
        topics.truncate(begun.unwrap_or(usize::MAX));
        topics
    }

    fn is_in_transaction(&self, end_offset: i64) -> bool {
        let records = self.log.iter().flat_map(|(_, records)| records).take(end_offset as usize);
        let markers = records.filter(|record| (23..=25).contains(&record.record_type().key));
        matches!(markers.last(), Some(Record::BeginTransaction(_)))
    }

    /// Serves a fetch. The first batch is returned even if it exceeds `bytes_max`.
    fn fetch(&self, from: Position, bytes_max: usize) -> PartitionData {
        let response =
            PartitionData::default().with_high_watermark(if self.is_new { -1 } else { self.committed });
        if let Some(id) = self.snapshot.filter(|id| from.end_offset < id.end_offset || from.epoch < id.epoch)
        {
            return response
                .with_snapshot_id(SnapshotId::default().with_end_offset(id.end_offset).with_epoch(id.epoch));
        }
        if from.end_offset > 0 && !self.log.iter().any(|(end, _)| *end == from) {
            return response.with_diverging_epoch(EpochEndOffset::default().with_epoch(0).with_end_offset(0));
        }
        let rest = self.log.iter().filter(|(end, _)| end.end_offset > from.end_offset);
        let batches: Vec<_> = rest
            .map(|(end, records)| batch(end.end_offset - records.len() as i64, end.epoch, records))
            .collect();
        let mut bytes = batches.concat();
        bytes.truncate(bytes_max.max(batches.first().map_or(0, Vec::len)));
        response.with_records(Some(bytes.into()))
    }

    fn snapshot_bytes(&self, id: Position) -> Vec<u8> {
        let records = [vec![metadata_version()], self.topics(id.end_offset)].concat();
        let footer = BatchBuilder::new().control().record(0, Some(&[0, 0, 0, 4]), Some(&[0, 0, 0])).build();
        records.chunks(3).flat_map(|records| batch(0, id.epoch, records)).chain(footer).collect()
    }
}

fn part_of(snapshot: &[u8], part: &SnapshotPart, bytes_max: usize) -> PartitionSnapshot {
    let id = fetch_snapshot_response::SnapshotId::default()
        .with_end_offset(part.id.end_offset)
        .with_epoch(part.id.epoch);
    let bytes: Vec<u8> = snapshot[part.position as usize..].iter().copied().take(bytes_max).collect();
    let response = PartitionSnapshot::default().with_snapshot_id(id).with_size(snapshot.len() as i64);
    response.with_position(part.position).with_unaligned_records(bytes.into())
}

struct Subject {
    observer: Observer,
    image: MetadataImage,
}

impl Subject {
    fn new() -> Subject {
        let image = MetadataImage::sample(1, &[]);
        Subject { observer: Observer::new(Loader::new(&image)), image }
    }

    fn next_fetch(&self) -> Fetch {
        let Request::Fetch(fetch) = self.observer.request() else { panic!("it wants a snapshot") };
        fetch
    }

    fn step(&mut self, leader: &Leader, bytes_max: usize) -> Result<(), ObserverError> {
        match self.observer.request() {
            Request::Fetch(fetch) => self.observer.fetched_at_once(&leader.fetch(fetch.from, bytes_max)),
            Request::Snapshot(part) => {
                self.observer.downloaded_at_once(&part_of(&leader.snapshot_bytes(part.id), &part, bytes_max))
            }
        }
    }

    fn topics(&mut self) -> Vec<&str> {
        if let Some((image, _)) = self.observer.loader.take(&self.image).unwrap() {
            self.image = image;
        }
        names(&self.image)
    }

    /// Applies one response without a size limit, and returns the topics in the image.
    fn follow(&mut self, leader: &Leader) -> Vec<&str> {
        self.step(leader, usize::MAX).unwrap();
        self.topics()
    }
}

#[test]
fn a_batch_beyond_the_high_watermark_waits_and_is_not_fetched_twice() {
    let (mut leader, mut subject) = (Leader::bootstrapped(), Subject::new());
    assert_eq!(subject.next_fetch().from, Position { end_offset: 0, epoch: 0 });
    leader.append(vec![topic("a", 500), topic("b", 501)]);
    leader.committed = 2;
    assert!(subject.follow(&leader).is_empty(), "only whole batches are applied");
    assert_eq!(subject.next_fetch().from, Position { end_offset: 3, epoch: 1 });
    leader.commit();
    assert_eq!(subject.follow(&leader), ["a", "b"]);
}

#[test]
fn a_leader_before_kip_1166_is_polled_with_backoff_only_while_a_batch_is_uncommitted() {
    let (mut leader, mut subject) = (Leader::bootstrapped(), Subject::new());
    leader.append(vec![topic("a", 500)]);
    let mut waits = |leader: &Leader| {
        subject.follow(leader);
        [17, 18].map(|version| wire::fetch_request(&subject.next_fetch(), "c", 1, version).max_wait_ms)
    };
    assert_eq!([waits(&leader), waits(&leader), waits(&leader)], [[1, 500], [2, 500], [4, 500]]);
    leader.commit();
    assert_eq!(waits(&leader), [500, 500]);
}

#[test]
fn a_fetch_has_no_replica_id_and_from_version_18_carries_the_known_high_watermark() {
    let fetch = Fetch { high_watermark: 9, ..Fetch::probe(Position::default()) };
    let request = wire::fetch_request(&fetch, "c", 3, 18);
    assert_eq!(
        (request.replica_id.0, request.replica_state.replica_id.0, request.session_epoch),
        (-1, -1, -1)
    );
    assert_eq!((request.topics[0].partitions[0].high_watermark, fetch.wait), (9, Duration::ZERO));
}

/// KAFKA-14857 and KAFKA-15389: images were published before the high watermark, or before any record.
#[test]
fn the_high_watermark_is_not_reached_while_it_is_unknown_ahead_or_before_the_first_features() {
    let (mut leader, mut subject) = (Leader::default(), Subject::new());
    let mut is_reached = |leader: &Leader| {
        subject.step(leader, 1).unwrap();
        subject.observer.is_at_high_watermark()
    };
    leader.elect(0);
    assert!(!is_reached(&leader));
    leader.commit();
    assert!(!is_reached(&leader));
    leader.append(vec![metadata_version()]);
    leader.append(vec![topic("a", 500)]);
    leader.commit();
    assert!(!is_reached(&leader) && is_reached(&leader));
    leader.elect(leader.end());
    assert!(is_reached(&leader), "a new leader's -1 does not lower it");
}

#[test]
fn a_diverging_leaders_high_watermark_does_not_commit_the_old_leaders_batches() {
    let (mut leader, mut subject) = (Leader::bootstrapped(), Subject::new());
    leader.append(vec![topic("lost", 500)]);
    subject.follow(&leader);
    leader.elect(1);
    leader.append(vec![topic("kept", 501)]);
    leader.commit();
    assert!(subject.follow(&leader).is_empty());
    assert_eq!(subject.follow(&leader), ["kept"]);
}

#[test]
fn a_quorum_that_lacks_applied_records_is_fatal_and_changes_no_image() {
    for snapshot in [None, Some(Position { end_offset: 2, epoch: 2 })] {
        let (mut leader, mut subject) = (Leader::bootstrapped(), Subject::new());
        leader.append(vec![topic("a", 500), topic("b", 501)]);
        leader.commit();
        subject.follow(&leader);
        leader.elect(1);
        leader.snapshot = snapshot;
        assert_eq!(
            subject.step(&leader, 1),
            Err(ObserverError::LostData(Position { end_offset: 3, epoch: 1 }))
        );
        assert_eq!(subject.topics(), ["a", "b"]);
    }
}

#[test]
fn a_damaged_batch_or_a_gap_is_fetched_again() {
    let mut damaged = batch(0, 1, &[topic("a", 500)]);
    *damaged.last_mut().unwrap() ^= 1;
    for records in [damaged, batch(1, 1, &[topic("a", 500)]), batch(0, 1, &[topic("a", 500)])[..70].to_vec()]
    {
        let mut subject = Subject::new();
        let response = PartitionData::default().with_high_watermark(9).with_records(Some(records.into()));
        assert!(matches!(subject.observer.fetched_at_once(&response), Err(ObserverError::Response(_))));
        assert!(subject.next_fetch().from.end_offset == 0 && subject.topics().is_empty());
    }
}

/// Offers a recorded snapshot, and sends it in parts of seven bytes.
fn download(subject: &mut Subject, end_offset: i64, snapshot: &[u8]) -> Result<(), ObserverError> {
    let id = SnapshotId::default().with_end_offset(end_offset).with_epoch(1);
    subject
        .observer
        .fetched_at_once(&PartitionData::default().with_snapshot_id(id).with_high_watermark(end_offset))?;
    while let Request::Snapshot(part) = subject.observer.request() {
        assert!(subject.topics().is_empty());
        subject.observer.downloaded_at_once(&part_of(snapshot, &part, 7))?;
    }
    Ok(())
}

#[test]
fn a_real_snapshot_becomes_visible_when_its_last_chunk_arrives() {
    let ((end_offset, snapshot), mut subject) = (Fixture::of("4.4.0").snapshots.remove(0), Subject::new());
    download(&mut subject, end_offset, &snapshot).unwrap();
    assert_eq!(subject.topics(), ["gone", "ledger", "orders"]);
    assert_eq!(subject.next_fetch().from, Position { end_offset, epoch: 1 });
    assert!(subject.observer.is_at_high_watermark());
}

#[test]
fn a_snapshot_that_is_damaged_or_lacks_its_footer_changes_nothing() {
    let (end_offset, snapshot) = Fixture::of("3.9.1").snapshots.remove(0);
    let footer = crate::loader::tests::batches(&snapshot).last().unwrap().total_bytes();
    let mut damaged = snapshot.clone();
    damaged[snapshot.len() / 2] ^= 1;
    for bytes in [&damaged, &snapshot[..snapshot.len() - footer], &snapshot[..snapshot.len() - 1]] {
        let mut subject = Subject::new();
        assert!(matches!(download(&mut subject, end_offset, bytes), Err(ObserverError::Response(_))));
        assert!(subject.next_fetch().from.end_offset == 0 && subject.topics().is_empty());
    }
}

#[test]
fn a_batch_that_begins_inside_the_snapshot_is_applied_from_its_end_on() {
    let (mut leader, mut subject) = (Leader::bootstrapped(), Subject::new());
    leader.append(vec![topic("a", 500), topic("b", 501)]);
    download(&mut subject, 2, &leader.snapshot_bytes(Position { end_offset: 2, epoch: 1 })).unwrap();
    let records = Some(batch(1, 1, &leader.log[1].1).into());
    subject
        .observer
        .fetched_at_once(&PartitionData::default().with_high_watermark(3).with_records(records))
        .unwrap();
    assert_eq!(subject.topics(), ["a", "b"]);
}

#[test]
fn catch_up_waits_for_a_probe_sent_after_the_call_and_then_for_the_image() {
    let (progress, context) = (Progress::default(), &mut Context::from_waker(Waker::noop()));
    let next_ticket =
        |context: &mut Context<'_>| pin!(progress.next_probe()).poll(context).map(|(ticket, _)| ticket);
    let (mut early, mut late) =
        (pin!(progress.reach_high_watermark()), pin!(progress.reach_high_watermark()));
    progress.set_published(4);
    assert!(next_ticket(context).is_pending() && early.as_mut().poll(context).is_pending());
    assert_eq!(next_ticket(context), Poll::Ready(1));
    assert!(late.as_mut().poll(context).is_pending());
    progress.set_probed(1, 5);
    assert!(early.poll(context).is_ready() && late.as_mut().poll(context).is_pending());
    progress.set_probed(2, 7);
    assert!(late.as_mut().poll(context).is_pending() && next_ticket(context).is_pending());
    progress.set_published(6);
    assert!(late.poll(context).is_ready());
}

/// Applies one random event to the quorum. `id` is unique for each.
fn inject_event(leader: &mut Leader, random: &mut Prng, id: u128) {
    let is_open = leader.is_in_transaction(leader.end());
    match random.below(12) {
        0..=2 => leader.append(
            (0..=u128::from(random.below(3))).map(|n| topic(&format!("t{id:04}-{n}"), id * 4 + n)).collect(),
        ),
        3 if !is_open => leader.append(vec![BeginTransactionRecord::default().into()]),
        3 | 4 if is_open => leader.append(vec![EndTransactionRecord {}.into()]),
        5 if is_open => leader.append(vec![AbortTransactionRecord::default().into()]),
        6 | 7 => leader.commit(),
        8 => leader.elect(leader.committed + random.below(3) as i64),
        9 if !leader.is_in_transaction(leader.committed) => {
            leader.snapshot =
                leader.log.iter().map(|(end, _)| *end).find(|end| end.end_offset == leader.committed);
        }
        _ => leader.append(vec![NoOpRecord {}.into()]),
    }
}

fn assert_committed_prefix(subject: &mut Subject, leader: &Leader) {
    let end_offset = subject.observer.loader.offset() + 1;
    assert!(end_offset <= leader.committed && !leader.is_in_transaction(end_offset));
    subject.topics();
    let shown = subject.image.topics().map(|shown| topic(&shown.name, shown.id.as_u128()));
    assert_eq!(shown.collect::<Vec<_>>(), leader.topics(end_offset));
}

/// Returns how often the observer has dropped batches, and how many snapshots it has installed.
fn simulate(seed: u64) -> (usize, usize) {
    let (mut leader, mut subject, mut random) = (Leader::bootstrapped(), Subject::new(), Prng::new(seed));
    let (mut truncations, mut snapshots) = (0, 0);
    for round in 100..140 {
        (0..random.below(4))
            .for_each(|event| inject_event(&mut leader, &mut random, round * 4 + u128::from(event)));
        if random.below(8) == 0 {
            subject.observer.abandon_snapshot();
        }
        let (before, offset) = (subject.observer.request(), subject.observer.loader.offset());
        subject.step(&leader, 1 + random.below(900) as usize).unwrap();
        match (before, subject.observer.request()) {
            (Request::Fetch(old), Request::Fetch(new)) => {
                truncations += usize::from(new.from.end_offset < old.from.end_offset)
            }
            (Request::Snapshot(_), Request::Fetch(_)) => snapshots += 1,
            _ => {}
        }
        assert!(subject.observer.loader.offset() >= offset);
        assert_committed_prefix(&mut subject, &leader);
    }
    if leader.is_in_transaction(leader.end()) {
        leader.append(vec![EndTransactionRecord {}.into()]);
    }
    leader.commit();
    (0..4).for_each(|_| subject.step(&leader, usize::MAX).unwrap());
    assert!(subject.observer.is_at_high_watermark() && subject.observer.loader.offset() + 1 == leader.end());
    assert_committed_prefix(&mut subject, &leader);
    (truncations, snapshots)
}

#[test]
fn every_image_is_a_committed_prefix_under_elections_snapshots_and_transactions() {
    let seeds = Seeds {
        package: env!("CARGO_PKG_NAME"),
        test: "observer::tests::every_image",
        variable: "OBSERVER_SEED",
        count: 200,
    };
    let runs = seeds.run(simulate);
    assert_coverage("truncations", 0.3, runs.iter().map(|run| run.0));
    assert_coverage("snapshots", 0.05, runs.iter().map(|run| run.1));
}

/// The batch that fences a broker has a record for each of its replicas, and held the shard until all were applied.
#[test]
fn a_large_batch_is_replayed_in_turns() {
    let records: Vec<_> = (1..=3 * STEPS_PER_TURN_MAX).map(|id| topic(&id.to_string(), id as u128)).collect();
    let response = PartitionData::default()
        .with_high_watermark(records.len() as i64)
        .with_records(Some(batch(0, 1, &records).into()));
    let (fake, empty) = (FakeLoop::default(), MetadataImage::sample(1, &[]));
    let mut observer = Observer::new(Loader::new(&empty));
    at_once(observer.fetched(&response, &fake)).unwrap();
    let (image, _) = observer.loader.take(&empty).unwrap().unwrap();
    assert_eq!((fake.pauses.get(), names(&image).len()), (3, records.len()));
}
