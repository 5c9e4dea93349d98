//! What a follower's log takes from its leader without validating it, what it refuses, and what its high watermark protects.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine::error::{AppendError, Rejection};
use thalweg_engine::io::sim::{SimOptions, SimWorld};
use thalweg_engine::log::{Log, LogOptions};
use thalweg_engine::runtime::EngineOptions;
use thalweg_protocol::batch::BatchBuilder;

use crate::copies::all_of;
use crate::faults::create;
use crate::harness::{Server, engine_options, small_options};

fn start(options: LogOptions) -> (Server, Rc<Log>) {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &EngineOptions { in_cluster: true, ..engine_options(1) });
    let id = create(&server, 1);
    server.set_options(id, options);
    let log = server.log(id).unwrap();
    (server, log)
}

fn keeping() -> LogOptions {
    LogOptions { retention_ms: None, ..small_options() }
}

/// All records have the same key, and three fill a segment. Every batch has the same producer and sequence.
fn batch(offsets: Range<i64>) -> Vec<u8> {
    let mut batch = BatchBuilder::new().base_offset(offsets.start).leader_epoch(1).producer(7, 0, 5);
    offsets.for_each(|_| batch.push(1_700_000_000_000, Some(b"key"), Some(&[7; 20_000]), &[]));
    batch.build()
}

/// Returns the log end offset.
fn copy(server: &Server, log: &Rc<Log>, response: Vec<u8>) -> Result<i64, AppendError> {
    let follower = Rc::clone(log);
    server.run(log.id(), async move { follower.append_copies(response.into()).await }).unwrap()
}

fn stored(server: &Server, log: &Rc<Log>) -> Vec<Vec<u8>> {
    let follower = Rc::clone(log);
    server.run(log.id(), async move { all_of(&follower).await }).unwrap()
}

#[test]
fn duplicate_sequences_and_batches_above_max_message_bytes_are_copied() {
    let (server, log) = start(LogOptions { message_bytes_max: 100, ..keeping() });
    let batches = [batch(0..1), batch(1..2)];
    assert_eq!(copy(&server, &log, batches.concat()).unwrap(), 2);
    assert_eq!(stored(&server, &log), batches);
}

#[test]
fn a_batch_that_the_log_has_is_skipped_and_one_that_overlaps_its_end_is_refused() {
    let (server, log) = start(keeping());
    copy(&server, &log, batch(0..2)).unwrap();
    assert_eq!(copy(&server, &log, [batch(0..2), batch(2..3)].concat()).unwrap(), 3);
    let overlapping = copy(&server, &log, batch(2..4));
    assert!(matches!(overlapping, Err(AppendError::Rejected(Rejection::Unreadable { .. }))));
    assert_eq!(stored(&server, &log), [batch(0..2), batch(2..3)]);
}

#[test]
fn a_partial_batch_at_the_end_of_a_response_is_left_for_the_next_fetch() {
    let (server, log) = start(keeping());
    assert_eq!(copy(&server, &log, [&batch(0..1)[..], &batch(1..2)[..500]].concat()).unwrap(), 1);
}

/// DeleteRecords has left the leader's log start offset inside a batch.
#[test]
fn an_empty_log_takes_a_first_batch_that_begins_below_its_start() {
    let (server, log) = start(keeping());
    let follower = Rc::clone(&log);
    server.run(log.id(), async move { follower.begin_at(5).await }).unwrap().unwrap();
    assert_eq!(copy(&server, &log, batch(0..2)).unwrap(), 5, "it lies wholly below");
    assert_eq!(copy(&server, &log, batch(4..7)).unwrap(), 7);
    assert_eq!((log.log_start(), stored(&server, &log)), (4, vec![batch(4..7)]));
}

#[test]
fn retention_deletes_no_segment_with_records_at_or_above_the_high_watermark() {
    let (server, log) = start(LogOptions { retention_bytes: Some(1), ..keeping() });
    copy(&server, &log, (0..12).flat_map(|offset| batch(offset..offset + 1)).collect()).unwrap();
    for (high_watermark, log_start) in [(0, 0), (5, 3), (6, 6)] {
        log.tell_high_watermark(high_watermark);
        server.runner.run_for(Duration::from_secs(10)).unwrap();
        assert_eq!(log.log_start(), log_start, "high watermark {high_watermark}");
    }
}

/// A later value of a key may still be truncated, so it supersedes nothing.
#[test]
fn compaction_stops_at_the_high_watermark() {
    let (server, log) = start(LogOptions { compact: true, ..keeping() });
    copy(&server, &log, (0..24).flat_map(|offset| batch(offset..offset + 1)).collect()).unwrap();
    log.tell_high_watermark(7);
    server.runner.run_for(Duration::from_secs(30)).unwrap();
    let batches = stored(&server, &log);
    assert!(!batches.contains(&batch(0..1)), "nothing was compacted");
    assert!((6..24).all(|offset| batches.contains(&batch(offset..offset + 1))));
}
