//! A corrupt block in a segment loses only the batches that overlap it. Reads of those fail, and all other
//! batches are served.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use crate::canary::Canary;
use thalweg_engine_core::error::{AppendError, ReadError};
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{DiskImage, Fault, OpKind, Prng, SimOptions, SimWorld};
use thalweg_protocol::batch::BatchBuilder;

use crate::derived_files::{Stop, is_kind, start_on};
use crate::operator::events::Events;
use crate::replica::{Batch, NOW_MS, Replica, keeping, marker, one_batch, transactional};
use crate::seeds;

const PER_SEGMENT: i64 = 60;
const END: i64 = 3 * PER_SEGMENT;

fn batch(offset: i64) -> Vec<u8> {
    Batch::Timed(NOW_MS + offset).at(offset, 1)
}

fn options() -> LogOptions {
    let segment_bytes = PER_SEGMENT as u32 * batch(0).len() as u32;
    LogOptions { segment_bytes, index_interval_bytes: 400, ..keeping() }
}

fn segment(base_offset: i64) -> PathBuf {
    format!("/data/topic1-0/{base_offset:020}.log").into()
}

/// Two closed segments and a full active one.
fn stopped(stop: Stop) -> DiskImage {
    let replica = Replica::new(options());
    replica.try_copy((0..END).flat_map(batch).collect()).unwrap();
    replica.commit();
    stop.image_of(replica)
}

fn read(replica: &Replica, offset: i64) -> Result<Vec<u8>, ReadError> {
    replica.run(async move |log| log.read(one_batch(offset)).await.map(|slice| slice.bytes.concat()))
}

fn check_damage(seed: u64) {
    let mut prng = Prng::new(seed);
    let stop = prng.pick(&Stop::ALL);
    let mut image = stopped(stop);
    // After a crash of Kafka, a hole in the last segment is a torn write.
    let base = PER_SEGMENT * prng.below(if stop == Stop::KafkaCrashed { 2 } else { 3 }) as i64;
    let (size, is_active) = (batch(0).len(), base + PER_SEGMENT == END);
    // Spare the end of the active segment, which recovery handles.
    let bytes = (PER_SEGMENT as usize - if is_active { 2 } else { 0 }) * size;
    let from = prng.below(bytes as u64 / 512) as usize * 512;
    let block = from..bytes.min(from + prng.pick(&[512, 4096]));
    let is_zeroed = prng.below(3) > 0;
    let file = image.get_mut(&segment(base)).unwrap();
    file[block].iter_mut().for_each(|byte| *byte = if is_zeroed { 0 } else { prng.bits() as u8 });
    let is_intact = |offset: i64| {
        let at = (offset % PER_SEGMENT) as usize * size;
        offset - offset % PER_SEGMENT != base || file[at..at + size] == batch(offset)
    };
    let lost: Vec<i64> = (0..END).filter(|offset| !is_intact(*offset)).collect();
    let lost: Range<i64> = lost[0]..lost[lost.len() - 1] + 1;
    let has_indexes = prng.below(2) == 0;
    image.retain(|path, _| has_indexes || !is_kind(path, "index"));
    let story = format!("{stop:?}, lost {lost:?}, zeroed {is_zeroed}, indexes {has_indexes}");

    let replica = start_on(&image, options());
    let mut offsets: Vec<i64> = (0..END).collect();
    prng.shuffle(&mut offsets);
    for offset in offsets {
        match read(&replica, offset) {
            Ok(bytes) => assert!(bytes == batch(offset), "another batch at {offset}: {story}"),
            Err(ReadError::Corrupt(_)) if lost.contains(&offset) => (),
            Err(error) => panic!("at {offset}: {error}: {story}"),
        }
        match replica.run(async move |log| log.offset_for_timestamp(NOW_MS + offset).await) {
            // A rebuilt index lacks the timestamps of lost records.
            Ok(found) if lost.contains(&offset) => assert_eq!(found.map(|at| at.offset), Some(lost.end)),
            Ok(found) => assert_eq!(found.map(|at| at.offset), Some(offset), "{story}"),
            // A time index lookup starts a few batches before the record, so it may hit the corrupt block.
            Err(ReadError::Corrupt(_)) if (lost.start..lost.end + 8).contains(&offset) => (),
            Err(error) => panic!("at the time of {offset}: {error}: {story}"),
        }
    }
}

#[test]
fn records_after_a_corrupt_block_are_served() {
    seeds::run("damaged_segment::records_after_a_corrupt_block_are_served", 100, check_damage);
}

#[test]
fn the_canary_that_ends_a_segment_at_a_zeroed_block_is_detected() {
    Canary::ZeroedBlockEndsSegment.activate();
    let fails = |seed| catch_unwind(AssertUnwindSafe(|| check_damage(seed))).is_err();
    assert_eq!((0..10).any(fails), Canary::ARE_BUILT_IN);
}

/// Kafka may leave trailing zeros with `log.preallocate=true`.
#[test]
fn zeros_after_the_last_offset_of_a_segment_are_no_damage() {
    let mut image = stopped(Stop::KafkaClean);
    image.get_mut(&segment(0)).unwrap().extend([0; 10_000]);
    image.retain(|path, _| !is_kind(path, "index"));
    assert_eq!(start_on(&image, options()).stored(), (0..END).map(batch).collect::<Vec<_>>());
}

/// A record's value may itself contain a batch of another topic.
#[test]
fn a_batch_inside_a_damaged_one_is_not_served() {
    let outer =
        BatchBuilder::new().base_offset(1).leader_epoch(1).record(NOW_MS, None, Some(&batch(1))).build();
    let replica = Replica::new(options());
    replica.try_copy([batch(0), outer, batch(2), batch(3)].concat()).unwrap();
    let mut image = Stop::Clean.image_of(replica);
    image.get_mut(&segment(0)).unwrap()[batch(0).len()..][..61].fill(0);
    let replica = start_on(&image, options());
    let error = read(&replica, 1).unwrap_err().to_string();
    assert!(error.contains("next readable offset is 2"), "{error}");
    assert_eq!(read(&replica, 2).unwrap(), batch(2));
}

/// Judged only by the records before the corruption, the segment would be expired, and its compacted copy
/// would end there.
#[test]
fn retention_and_compaction_keep_the_records_after_a_zeroed_block() {
    let old_ms = NOW_MS - 100_000_000;
    let replica = Replica::new(options());
    let now_ms = replica.server.runner.io(0).wall_clock_ms();
    let timed = |offset| Batch::Timed(if offset < 30 { old_ms } else { now_ms }).at(offset, 1);
    replica.try_copy((0..END).flat_map(timed).collect()).unwrap();
    let mut image = Stop::Clean.image_of(replica);
    image.get_mut(&segment(0)).unwrap()[1024..2048].fill(0);
    image.retain(|path, _| !is_kind(path, "index"));
    let retention_ms = Some(3_600_000);
    let replica = start_on(&image, LogOptions { retention_ms, compact: true, ..options() });
    replica.wait(30);
    assert_eq!(replica.world.read_file(segment(0)).as_ref(), Some(&image[&segment(0)]));
    assert_eq!(read(&replica, 40).unwrap(), timed(40));
}

/// No CRC covers a base offset. One that grew by eleven made the next eleven batches unreadable, and one that shrank the batch before it.
#[test]
fn a_wrong_base_offset_fails_only_its_own_batch() {
    let intact = stopped(Stop::Clean);
    for (lost, claimed) in (20..24).flat_map(|lost| [-11, -1, 1, 11].map(|change| (lost, lost + change))) {
        let mut image = intact.clone();
        let at = lost as usize * batch(0).len();
        image.get_mut(&segment(0)).unwrap()[at..at + 8].copy_from_slice(&i64::to_be_bytes(claimed));
        let replica = start_on(&image, options());
        for offset in 0..40 {
            let expected = (offset != lost).then_some(batch(offset));
            assert_eq!(read(&replica, offset).ok(), expected, "at {offset}, where {lost} claims {claimed}");
        }
        assert_eq!(
            replica
                .run(async move |log| log.next_readable_offset(Offset::new(lost)).await.map(Offset::get))
                .unwrap(),
            lost + 1
        );
    }
}

#[test]
fn a_corrupt_batch_is_logged_once_with_its_offset() {
    let mut image = stopped(Stop::Clean);
    image.get_mut(&segment(0)).unwrap()[31 * batch(0).len() - 1] ^= 1;
    let (replica, events) = (start_on(&image, options()), Events::collect());
    read(&replica, 30).unwrap_err();
    assert!(events.has(&["segment_corrupt"], "(offset 30)"));
    events.clear();
    read(&replica, 30).unwrap_err();
    assert!(!events.has(&["segment_corrupt"], ""));
}

#[test]
fn a_deleted_or_shortened_segment_is_reported_unless_compaction_or_kafka_may_have_left_the_gap() {
    let changes: [fn(&mut DiskImage); 3] = [
        |image| image.retain(|path, _| path.file_stem() != segment(PER_SEGMENT).file_stem()),
        |image| image.get_mut(&segment(PER_SEGMENT)).unwrap().clear(),
        |image| image.get_mut(&segment(PER_SEGMENT)).unwrap().truncate(10 * batch(0).len()),
    ];
    let cases = [
        (Stop::Clean, false, false, true),
        (Stop::Killed, false, false, true),
        (Stop::Clean, true, false, true),
        (Stop::Clean, true, true, false),
        (Stop::KafkaClean, false, false, false),
    ];
    for (change, (stop, compact, has_older_cleaner_run, is_reported)) in
        changes.into_iter().flat_map(|change| cases.map(|case| (change, case)))
    {
        let mut image = stopped(stop);
        if has_older_cleaner_run {
            let replica = start_on(&image, options());
            replica.log.note_cleaned(Offset::new(2 * PER_SEGMENT));
            image = stop.image_of(replica);
        }
        change(&mut image);
        let (replica, offset) = (start_on(&image, LogOptions { compact, ..options() }), PER_SEGMENT + 10);
        assert_eq!(read(&replica, offset).unwrap(), batch(2 * PER_SEGMENT));
        assert_eq!(
            replica.log.skipped_records(Offset::new(offset)).is_some(),
            is_reported,
            "{stop:?}, compact {compact}"
        );
        assert_eq!(
            [PER_SEGMENT - 1, 2 * PER_SEGMENT].map(|intact| replica.log.skipped_records(Offset::new(intact))),
            [None, None]
        );
    }
}

/// Such a log is adopted, which made all of it count as written by Kafka. New replicas then copied the gap.
#[test]
fn a_missing_segment_is_reported_in_a_log_that_has_also_lost_its_tail() {
    let kept_bytes = [0, 10 * batch(0).len(), 10 * batch(0).len() + 7];
    for (stop, kept) in
        [Stop::Clean, Stop::Killed].into_iter().flat_map(|stop| kept_bytes.map(|kept| (stop, kept)))
    {
        let mut image = stopped(stop);
        image.retain(|path, _| path.file_stem() != segment(PER_SEGMENT).file_stem());
        image.get_mut(&segment(2 * PER_SEGMENT)).unwrap().truncate(kept);
        let mut replica = start_on(&image, options());
        for start in ["first", "second"] {
            drop(read(&replica, PER_SEGMENT));
            assert!(
                replica.log.skipped_records(Offset::new(PER_SEGMENT)).is_some(),
                "{stop:?}, {kept} bytes, {start} start"
            );
            replica = start_on(&stop.image_of(replica), options());
        }
    }
}

#[test]
fn the_records_of_a_log_whose_segments_are_all_emptied_are_reported_as_missing() {
    let mut image = stopped(Stop::Clean);
    (0..3).for_each(|number| image.get_mut(&segment(number * PER_SEGMENT)).unwrap().clear());
    let replica = start_on(&image, options());
    replica.try_copy(batch(2 * PER_SEGMENT)).unwrap();
    replica.commit();
    read(&replica, 0).unwrap();
    assert!(replica.log.skipped_records(Offset::ZERO).is_some());
}

/// The replica only warned, led, and made the others truncate.
#[test]
fn a_replica_that_has_lost_its_checkpoint_and_its_last_segment_is_marked_as_incomplete() {
    for loses_segment in [false, true] {
        let mut image = stopped(Stop::KafkaClean);
        image.insert(
            "/data/recovery-point-offset-checkpoint".into(),
            format!("0\n1\ntopic1 0 {END}\n").into(),
        );
        image.insert("/data/topic1-0/leader-epoch-checkpoint".into(), format!("0\n2\n1 0\n4 {END}\n").into());
        image.retain(|path, _| !loses_segment || *path != segment(2 * PER_SEGMENT));
        let replica = start_on(&image, options());
        assert_eq!(replica.server.storages[0].standing(replica.log.id()).is_incomplete, loses_segment);
        assert!(!loses_segment || replica.log.last_epoch() == 1, "it would rank above the complete replicas");
    }
}

/// A follower copies the gaps of a topic that once was compacted.
#[test]
fn copied_gaps_are_no_missing_segments() {
    let replica = Replica::new(options());
    replica.try_copy((0..END).flat_map(|number| batch(3 * number)).collect()).unwrap();
    let replica = start_on(&Stop::Clean.image_of(replica), options());
    for offset in 0..replica.log.end().get() {
        read(&replica, offset).unwrap();
        assert_eq!(replica.log.skipped_records(Offset::new(offset)), None);
    }
}

/// It was an I/O error, for which a leader does not hand over.
#[test]
fn a_segment_that_shrinks_or_disappears_under_a_running_broker_is_corrupt() {
    let replica = start_on(&stopped(Stop::Clean), options());
    replica.world.put_file(segment(0), &batch(0)).unwrap();
    replica.world.remove(segment(PER_SEGMENT)).unwrap();
    for offset in [10, PER_SEGMENT + 10] {
        let outcome = read(&replica, offset);
        assert!(matches!(outcome, Err(ReadError::Corrupt(_))), "{outcome:?}");
    }
}

/// Retention took it for a segment that compaction had emptied. The new log start made the other replicas delete their copies.
#[test]
fn an_emptied_first_segment_is_deleted_only_with_a_later_one() {
    // A log is also adopted like Kafka's if it no longer matches its checkpoint.
    [Stop::Clean, Stop::KafkaClean].into_iter().for_each(check_emptied_first_segment);
}

fn check_emptied_first_segment(stop: Stop) {
    let mut image = stopped(stop);
    image.get_mut(&segment(0)).unwrap().clear();
    let replica = start_on(&image, LogOptions { retention_ms: Some(u64::MAX / 4), ..options() });
    replica.wait(30);
    assert_eq!(replica.log.log_start().get(), 0);
    let retention_bytes = Some(u64::from(options().segment_bytes));
    replica.server.set_options(replica.log.id(), LogOptions { retention_bytes, ..options() });
    replica.wait(30);
    assert_eq!(replica.log.log_start().get(), 2 * PER_SEGMENT);
}

/// A leader refused every write with an I/O error, and did not hand over.
#[test]
fn an_append_to_a_shortened_active_segment_reports_corruption() {
    let replica = start_on(&stopped(Stop::Clean), LogOptions { segment_bytes: 1 << 20, ..options() });
    replica.world.put_file(segment(2 * PER_SEGMENT), &batch(2 * PER_SEGMENT)).unwrap();
    let outcome = replica.try_copy(batch(END));
    assert!(matches!(outcome, Err(AppendError::Corrupt(_))), "{outcome:?}");
}

fn without_abort_marker() -> DiskImage {
    let mut batches = [Batch::Plain; 16];
    (batches[1], batches[7]) = (transactional(7, 0), marker(7, false));
    let replica = Replica::with(&batches);
    replica.log.set_external_high_watermark(true);
    replica.commit();
    let mut image = Stop::Clean.image_of(replica);
    image.retain(|path, _| path.file_stem() != segment(5).file_stem());
    image
}

/// The replica led, and served the aborted records before any read had reached the gap.
#[test]
fn a_replica_that_has_lost_an_abort_marker_is_marked_as_corrupt_at_the_start() {
    for loses_tail in [false, true] {
        let mut image = without_abort_marker();
        image.retain(|path, _| !loses_tail || *path != segment(15));
        let replica = start_on(&image, keeping());
        assert_eq!(
            replica.server.storages[0].standing(replica.log.id()).damaged_at.map(|at| at.get()),
            Some(5),
            "{loses_tail}"
        );
    }
}

#[test]
fn a_replica_starts_if_the_disk_has_no_room_to_mark_it_as_corrupt() {
    let world = SimWorld::load_image(SimOptions::new(2), &without_abort_marker()).unwrap();
    world.inject(Fault::error(nix::errno::Errno::ENOSPC).on(OpKind::Open).path("thalweg-standing"));
    let replica = Replica::start(world, keeping());
    assert_eq!(replica.log.end().get(), 16);
    assert_eq!(replica.server.storages[0].standing(replica.log.id()).damaged_at, None);
}
