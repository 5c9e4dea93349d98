//! Transactions in a log: `read_committed` consumers see the same records after any kind of stop, and their
//! view never regresses.

use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thalweg_engine_core::error::{AppendError, Rejection};
use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::log::{
    AppendOptions, Appended, Isolation, LogOptions, Origin, ReadRequest, TransactionMarker,
};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Prng, SimOptions, SimWorld};
use thalweg_protocol::batch::{BatchBuilder, BatchView};
use uuid::Uuid;

use crate::batch::id_of;
use crate::harness::{Server, engine_options, small_options, split};
use crate::seeds;

const ID: PartitionId = PartitionId { topic: Uuid::from_u128(16), index: 0 };
const NOW_MS: i64 = 1_700_000_000_000;

fn options() -> LogOptions {
    LogOptions { retention_ms: None, segment_bytes: 4_000, ..small_options() }
}

fn create(server: &Server, options: LogOptions) {
    let storage = Rc::clone(server.storage_of(ID));
    let name = TopicPartition { topic: "transactions".into(), partition: 0 };
    let create = async move { storage.create(&name, ID, Arc::new(options)).await.map(drop) };
    server.run(ID, create).unwrap().unwrap();
}

/// A batch that is numbered in its first value.
fn batch(number: u64, key: &[u8], producer: Option<(i64, i16, i32)>) -> Bytes {
    let value = [&number.to_le_bytes()[..], &[7; 100]].concat();
    let batch = BatchBuilder::new();
    let batch = match producer {
        Some((id, epoch, sequence)) => batch.producer(id, epoch, sequence).transactional(),
        None => batch,
    };
    batch.record(NOW_MS, Some(key), Some(&value)).build().into()
}

fn append(server: &Server, batch: Bytes, has_pass: bool) -> Result<Appended, AppendError> {
    let log = server.log(ID).unwrap();
    let append = async move {
        let producer = BatchView::parse(&batch).unwrap().producer_id();
        let pass = log.verification_guard(producer).filter(|_| has_pass);
        log.append_with(Origin::Producer(pass), batch, &AppendOptions::DEFAULT)
            .await
            .map_err(|failure| failure.error)
    };
    server.run(ID, append).unwrap()
}

fn end(server: &Server, producer_id: i64, epoch: i16, commits: bool) -> Result<Appended, AppendError> {
    let log = server.log(ID).unwrap();
    let marker = TransactionMarker { producer_id, epoch, coordinator_epoch: 0, commits };
    server.run(ID, async move { log.end_transaction(marker, false).await }).unwrap()
}

/// The batches that a `read_committed` consumer gets, filtered as Kafka's consumer does it.
fn committed(server: &Server, from: i64, max_bytes: usize) -> Vec<u64> {
    let log = server.log(ID).unwrap();
    let read = async move {
        let (mut numbers, mut offset) = (Vec::new(), from);
        while offset < log.last_stable_offset().get() {
            let request = ReadRequest { offset, max_bytes, at_least_one: true, once: false };
            let slice = log.read_isolated(request, Isolation::Committed).await.unwrap();
            assert!(slice.next_offset > offset && slice.next_offset <= slice.last_stable);
            let mut aborted = log.aborted_in(Offset::range(offset..slice.next_offset));
            aborted.sort_by_key(|aborted| std::cmp::Reverse(aborted.first_offset));
            let mut aborting = HashSet::new();
            for batch in split(&slice.bytes.concat()) {
                let view = BatchView::parse(&batch).unwrap();
                while aborted.last().is_some_and(|next| next.first_offset <= view.last_offset()) {
                    aborting.insert(aborted.pop().unwrap().producer_id);
                }
                if view.is_control() {
                    let key = view.records().unwrap().next().unwrap().unwrap().key.unwrap();
                    if key[3] == 0 {
                        aborting.remove(&view.producer_id());
                    }
                } else if view.count() > 0
                    && !(view.is_transactional() && aborting.contains(&view.producer_id()))
                {
                    numbers.push(id_of(&view));
                }
            }
            offset = slice.next_offset;
        }
        numbers
    };
    server.run(ID, read).unwrap()
}

/// The expected state of the log.
#[derive(Default)]
struct Model {
    /// By offset: the batch's number, and its transaction, if any.
    batches: BTreeMap<i64, (u64, Option<u64>)>,
    aborted: HashSet<u64>,
    /// By producer: the open transaction and its first offset.
    open: BTreeMap<i64, (u64, i64)>,
    sequences: BTreeMap<i64, i32>,
    next: u64,
}

impl Model {
    fn step(&mut self, server: &Server, prng: &mut Prng) {
        let producer = prng.between(1, 4) as i64;
        match prng.below(10) {
            0 => {
                let appended = append(server, batch(self.next, b"k", None), false).unwrap();
                self.batches.insert(appended.base_offset, (self.next, None));
                self.next += 1;
            }
            1..=6 => {
                let sequence = self.sequences.entry(producer).or_default();
                let appended =
                    append(server, batch(self.next, b"k", Some((producer, 0, *sequence))), true).unwrap();
                *sequence += 1;
                let transaction = self.open.entry(producer).or_insert((self.next, appended.base_offset)).0;
                self.batches.insert(appended.base_offset, (self.next, Some(transaction)));
                self.next += 1;
            }
            _ => {
                let commits = prng.below(2) == 0;
                end(server, producer, 0, commits).unwrap();
                if let Some((transaction, _)) = self.open.remove(&producer)
                    && !commits
                {
                    self.aborted.insert(transaction);
                }
            }
        }
    }

    fn check(&self, server: &Server, prng: &mut Prng) {
        let log = server.log(ID).unwrap();
        let stable = self.open.values().map(|(_, first)| *first).min().unwrap_or(log.high_watermark().get());
        assert_eq!(log.last_stable_offset().get(), stable);
        let from = if prng.below(2) == 0 { 0 } else { prng.below(stable as u64 + 1) as i64 };
        let visible = self.batches.range(from..stable.max(from)).map(|(_, batch)| *batch);
        let visible = visible.filter(|(_, of)| of.is_none_or(|of| !self.aborted.contains(&of)));
        let expected: Vec<u64> = visible.map(|(number, _)| number).collect();
        let read = committed(server, from, prng.pick(&[1, 500, 3_000, 1 << 20]) as usize);
        assert_eq!(
            read,
            expected,
            "from {from} to {stable}, aborted: {:?}",
            log.aborted_in(Offset::range(0..i64::MAX))
        );
    }
}

#[test]
fn read_committed_consumers_see_the_same_records_after_any_kind_of_stop() {
    seeds::run(
        "transactions::read_committed_consumers_see_the_same_records_after_any_kind_of_stop",
        150,
        |seed| {
            let mut prng = Prng::new(seed);
            let mut world = SimWorld::new(SimOptions::new(seed));
            let shards = prng.between(1, 2) as u16;
            let mut server = Server::start(&world, &engine_options(shards));
            create(&server, options());
            let mut model = Model::default();
            for _ in 0..prng.between(2, 5) {
                for _ in 0..prng.between(1, 60) {
                    model.step(&server, &mut prng);
                    if prng.below(20) == 0 {
                        server.runner.run_for(Duration::from_millis(prng.between(1, 7_000))).unwrap();
                    }
                }
                model.check(&server, &mut prng);
                let how = prng.below(4);
                if how == 0 {
                    server.shutdown().unwrap();
                }
                drop(server);
                world = if how < 2 { world.process_kill() } else { world.power_loss() };
                server = Server::start(&world, &engine_options(shards));
                model.check(&server, &mut prng);
            }
        },
    );
}

#[test]
fn a_transaction_begins_only_with_a_verification_guard_and_a_late_batch_is_rejected() {
    let server = Server::start(&SimWorld::new(SimOptions::new(1)), &engine_options(1));
    create(&server, options());
    let refused = |outcome: Result<Appended, AppendError>| match outcome.unwrap_err() {
        AppendError::Rejected(rejection) => rejection,
        other => panic!("{other}"),
    };
    let first = batch(0, b"k", Some((5, 0, 0)));
    let no_transaction = Rejection::NoTransaction { producer_id: 5 };
    assert_eq!(refused(append(&server, first.clone(), false)), no_transaction);
    append(&server, first, true).unwrap();
    append(&server, batch(1, b"k", Some((5, 0, 1))), false).unwrap();
    let log = server.log(ID).unwrap();
    assert_eq!(
        (
            log.open_transaction_offset(5).map(Offset::get),
            log.last_stable_offset().get(),
            log.high_watermark().get()
        ),
        (Some(0), 0, 2)
    );

    end(&server, 5, 0, true).unwrap();
    assert_eq!((log.open_transaction_offset(5).map(Offset::get), log.last_stable_offset().get()), (None, 3));
    let pass = log.verification_guard(5);
    end(&server, 5, 0, false).unwrap();
    let late = batch(2, b"k", Some((5, 0, 2)));
    let of_before = Rc::clone(&log);
    let late =
        async move { of_before.append_with(Origin::Producer(pass), late, &AppendOptions::DEFAULT).await };
    assert_eq!(
        refused(server.run(ID, late).unwrap().map_err(|failure| failure.error)),
        no_transaction,
        "another one has ended since"
    );

    end(&server, 5, 1, false).unwrap();
    let fenced = refused(append(&server, batch(2, b"k", Some((5, 0, 2))), true));
    assert_eq!(fenced, Rejection::InvalidProducerEpoch { producer_id: 5, current: 1, got: 0 });
}

#[test]
fn compaction_removes_aborted_records_at_once_and_markers_later() {
    let options = LogOptions {
        compact: true,
        min_cleanable_dirty_ratio: 0.01,
        delete_retention_ms: 60_000,
        retention_ms: None,
        segment_bytes: 1_000,
        ..small_options()
    };
    let world = SimWorld::new(SimOptions::new(3));
    let server = Server::start(&world, &engine_options(1));
    create(&server, options);
    for round in 0..6_i32 {
        let key = [b'a' + round as u8];
        append(&server, batch(round as u64, &key, Some((9, 0, round))), true).unwrap();
        end(&server, 9, 0, round % 2 == 0).unwrap();
    }
    // Append newer records for all keys, and an open transaction that compaction must not touch.
    for round in 0..3_u64 {
        append(&server, batch(10 + round, &[b'a' + 2 * round as u8], None), false).unwrap();
    }
    let fill = |numbers: std::ops::Range<u64>| {
        for number in numbers {
            append(&server, batch(number, b"last", None), false).unwrap();
        }
    };
    fill(100..110);
    append(&server, batch(20, b"open", Some((77, 0, 0))), true).unwrap();
    fill(110..120);
    let rest = |seconds| server.runner.run_for(Duration::from_secs(seconds)).unwrap();
    rest(30);
    let kept = |server: &Server| {
        committed(server, 0, 1 << 20).into_iter().filter(|number| *number < 100).collect::<Vec<_>>()
    };
    assert_eq!(kept(&server), [10, 11, 12]);
    let batches = |server: &Server| server.read_all(ID).unwrap().unwrap();
    let markers = |server: &Server| {
        batches(server).iter().filter(|batch| BatchView::parse(batch).unwrap().is_control()).count()
    };
    assert_eq!(markers(&server), 6, "readers may be in the middle of a transaction");
    // Append more records, because a compaction pass runs only if the log is dirty.
    for step in 2..5 {
        end(&server, 77, 0, true).unwrap();
        fill(100 * step..100 * step + 10);
        rest(90);
    }
    assert!(markers(&server) < 6, "{} markers are left", markers(&server));
    assert_eq!(kept(&server), [10, 11, 12, 20]);
    drop(server);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert_eq!(kept(&server), [10, 11, 12, 20]);
}
