//! Indexes, producer snapshots and Kafka's checkpoint files can be deleted or corrupted without changing any
//! result that the log returns.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use crate::canary::Canary;
use nix::errno::Errno;
use thalweg_engine_core::format::transaction_index::{self, AbortedTransaction};
use thalweg_engine_core::log::{LogOptions, ProducedBatch};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{DiskImage, Fault, OpKind, Prng, SimOptions, SimWorld};
use thalweg_protocol::batch::{BatchBuilder, BatchView};

use crate::replica::{Batch, NOW_MS, Replica, idempotent, keeping, marker, transactional};
use crate::seeds;

const DERIVED: [&str; 5] = [".txnindex", ".index", ".timeindex", ".snapshot", "leader-epoch-checkpoint"];

/// How a broker stopped.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Stop {
    Clean,
    Killed,
    /// A clean shutdown that leaves only the files that Kafka writes.
    KafkaClean,
    /// Like `KafkaClean`, but without the clean shutdown marker.
    KafkaCrashed,
}

impl Stop {
    pub const ALL: [Stop; 4] = [Stop::Clean, Stop::Killed, Stop::KafkaClean, Stop::KafkaCrashed];

    pub fn image_of(self, replica: Replica) -> DiskImage {
        if self == Stop::Killed {
            replica.wait(8);
        } else {
            replica.server.shutdown().unwrap();
        }
        let mut image = replica.world.live_image();
        if matches!(self, Stop::KafkaClean | Stop::KafkaCrashed) {
            image.retain(|path, _| !path.to_string_lossy().contains("thalweg"));
        }
        if self == Stop::KafkaClean {
            image.insert("/data/.kafka_cleanshutdown".into(), Vec::new());
        }
        image
    }
}

/// Starts a replica on these files, with all records visible to consumers.
pub fn start_on(image: &DiskImage, options: LogOptions) -> Replica {
    let replica = Replica::start(SimWorld::load_image(SimOptions::new(2), image).unwrap(), options);
    replica.commit();
    replica
}

pub fn is_kind(path: &Path, suffix: &str) -> bool {
    path.to_string_lossy().ends_with(suffix)
}

pub fn indexed() -> LogOptions {
    LogOptions { segment_bytes: 2_000, index_interval_bytes: 200, ..keeping() }
}

/// Every result that depends on derived state and is visible to a client.
#[derive(Debug, PartialEq)]
struct DerivedResults {
    aborted: Vec<AbortedTransaction>,
    last_stable: i64,
    /// Each producer's id, epoch and last batch. A snapshot has neither earlier batches nor the last batch's timestamp.
    producers: Vec<(i64, i16, Option<ProducedBatch>)>,
    epochs: Vec<i32>,
    offsets_by_time: Vec<Option<i64>>,
}

impl DerivedResults {
    fn of(replica: &Replica) -> DerivedResults {
        let log = &replica.log;
        let untimed = |batch: &ProducedBatch| ProducedBatch { timestamp_ms: 0, ..*batch };
        let producers = log.active_producers();
        DerivedResults {
            aborted: log.aborted_in(Offset::range(0..i64::MAX)),
            last_stable: log.last_stable_offset().get(),
            producers: producers
                .iter()
                .map(|p| (p.producer_id, p.epoch, p.batches.back().map(untimed)))
                .collect(),
            epochs: (0..log.end().get()).map(|offset| log.epoch_of(Offset::new(offset))).collect(),
            offsets_by_time: replica.run(async |log| {
                let mut found = Vec::new();
                for delta_ms in (0..log.end().get() + 10).step_by(3) {
                    found
                        .push(log.offset_for_timestamp(NOW_MS + delta_ms).await.unwrap().map(|at| at.offset));
                }
                found
            }),
        }
    }
}

/// A log with overlapping transactions, idempotent producers that become idle, several leader epochs, and
/// unevenly rising timestamps.
fn random_log(prng: &mut Prng) -> Replica {
    let replica = Replica::new(indexed());
    let (mut sequences, mut epoch) = ([0; 16], 1);
    for offset in 0..prng.between(20, 90) as i64 {
        let mut next = |id: i64| {
            sequences[id as usize] += 1;
            sequences[id as usize] - 1
        };
        let (id, silent_later) = (prng.between(1, 3) as i64, 4 + offset / 10);
        let batch = match prng.below(8) {
            0..=2 => Batch::Timed(NOW_MS + offset + prng.below(8) as i64),
            3 => idempotent(silent_later, next(silent_later)),
            4 | 5 => transactional(id, next(id)),
            _ => marker(id, prng.below(3) == 0),
        };
        epoch += i32::from(prng.below(15) == 0);
        replica.try_copy(batch.at(offset, epoch)).unwrap();
        // A snapshot is exact if its segment is closed before the next batch arrives.
        replica.wait(6);
    }
    replica.commit();
    replica
}

/// Deletes, truncates, zeroes or flips a bit of all or some files of some kinds.
fn damage_files(image: &mut DiskImage, prng: &mut Prng) {
    let kinds: Vec<&str> = DERIVED.into_iter().filter(|_| prng.below(2) == 0).collect();
    let (how, one_in) = (prng.below(6), prng.between(1, 2));
    image.retain(|path, bytes| {
        if !kinds.iter().any(|kind| is_kind(path, kind)) || prng.below(one_in) > 0 {
            return true;
        }
        let at = prng.below(bytes.len().max(1) as u64) as usize;
        match how {
            0 => bytes.truncate(at),
            1 => bytes.truncate(bytes.len().saturating_sub(if is_kind(path, ".txnindex") { 34 } else { 24 })),
            2 => bytes.fill(0),
            // Kafka's checkpoint files are text without a checksum, so a changed digit cannot be detected.
            3 if !bytes.is_empty() && !is_kind(path, "checkpoint") => bytes[at] ^= 1 << prng.below(8),
            _ => return false,
        }
        true
    });
}

fn transaction_indexes(image: &DiskImage) -> Vec<AbortedTransaction> {
    let files = image.iter().filter(|(path, _)| is_kind(path, ".txnindex"));
    files.flat_map(|(_, bytes)| transaction_index::decode(bytes).unwrap()).collect()
}

fn check_same_answers(seed: u64) {
    let mut prng = Prng::new(seed);
    let replica = random_log(&mut prng);
    let expected = DerivedResults::of(&replica);
    let stop = Stop::ALL[seed as usize % 4];
    let mut image = stop.image_of(replica);
    damage_files(&mut image, &mut prng);
    let replica = start_on(&image, indexed());
    assert_eq!(DerivedResults::of(&replica), expected, "{stop:?}");

    let image = Stop::KafkaClean.image_of(replica);
    assert_eq!(transaction_indexes(&image), expected.aborted, "Kafka finds them, {stop:?}");
    assert_eq!(
        DerivedResults::of(&start_on(&image, indexed())),
        expected,
        "from Kafka's files alone, {stop:?}"
    );
}

#[test]
fn reads_and_lookups_are_unchanged_without_derived_files() {
    seeds::run(
        "derived_files::reads_and_lookups_are_unchanged_without_derived_files",
        120,
        check_same_answers,
    );
}

#[test]
fn the_canary_that_skips_rebuilding_derived_files_is_detected() {
    Canary::DerivedFilesNotRebuilt.activate();
    let fails = |seed| catch_unwind(AssertUnwindSafe(|| check_same_answers(seed))).is_err();
    assert_eq!((0..40).any(fails), Canary::ARE_BUILT_IN);
}

#[test]
fn an_ordinary_start_reads_no_closed_segment() {
    for stop in [Stop::Clean, Stop::Killed] {
        let mut batches = [Batch::Plain; 30];
        for (round, commits) in [false, true, false, false].into_iter().enumerate() {
            (batches[7 * round], batches[7 * round + 6]) =
                (transactional(1, round as i32), marker(1, commits));
        }
        let replica = Replica::with(&batches);
        replica.commit();
        replica.delete_records(8);
        let (bases, image) = (replica.files(".log"), stop.image_of(replica));
        let world = SimWorld::load_image(SimOptions::new(2), &image).unwrap();
        // Recovery compares one batch of the last segment with its checkpoint.
        for base_offset in &bases[..bases.len() - 1] {
            world.inject(Fault::error(Errno::EIO).on(OpKind::Read).path(&format!("{base_offset:020}.log")));
        }
        let replica = Replica::start(world, keeping());
        assert_eq!(replica.log.aborted_in(Offset::range(0..30)).len(), 2, "{stop:?}");
    }
}

/// No other file shows that the log has ever had a transaction.
#[test]
fn the_checkpoint_shows_a_deleted_transaction_index_after_its_producer_has_expired() {
    for stop in [Stop::Clean, Stop::Killed] {
        let replica = Replica::new(LogOptions { producer_id_expiration_ms: 1_000, ..keeping() });
        replica.copy(&[transactional(1, 0), marker(1, false)]);
        replica.copy(&[Batch::Plain; 10]);
        replica.wait(4);
        assert_eq!(replica.log.active_producers(), []);
        let mut image = stop.image_of(replica);
        image.retain(|path, _| !is_kind(path, ".txnindex"));
        assert_eq!(start_on(&image, keeping()).log.aborted_in(Offset::range(0..12)).len(), 1, "{stop:?}");
    }
}

/// Without the index, the aborted record would count as the newest of its key, and permanently replace the
/// committed one.
#[test]
fn compaction_keeps_the_committed_record_without_transaction_indexes() {
    let keyed = |offset, builder: BatchBuilder, key: &[u8]| {
        builder.base_offset(offset).leader_epoch(1).record(NOW_MS, Some(key), Some(&[7; 100])).build()
    };
    for stop in Stop::ALL {
        let replica = Replica::new(keeping());
        replica.try_copy(keyed(0, BatchBuilder::new(), b"key")).unwrap();
        replica.try_copy(keyed(1, BatchBuilder::new().producer(1, 0, 0).transactional(), b"key")).unwrap();
        replica.copy(&[marker(1, false)]);
        replica
            .try_copy((3..20).flat_map(|offset| keyed(offset, BatchBuilder::new(), b"other")).collect())
            .unwrap();
        let mut image = stop.image_of(replica);
        image.retain(|path, _| !is_kind(path, ".txnindex"));
        let replica =
            start_on(&image, LogOptions { compact: true, min_cleanable_dirty_ratio: 0.01, ..keeping() });
        replica.wait(30);
        let stored = replica.stored();
        let views =
            stored.iter().map(|batch| BatchView::parse(batch).unwrap()).filter(|view| view.count() > 0);
        let offsets: Vec<i64> = views.map(|view| view.base_offset()).collect();
        assert!(offsets.len() < 10 && offsets[..2] == [0, 2], "{stop:?}: {offsets:?}");
    }
}

/// Kafka has crashed, and both the transaction indexes and the last segment's snapshot are gone. Nothing showed that the log has
/// transactions, so only its end was scanned, and aborted records were served.
#[test]
fn aborted_transactions_are_rebuilt_if_only_a_lost_snapshot_showed_them() {
    check_same_answers(2_523_300_067);
}
