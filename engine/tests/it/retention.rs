//! Which segments retention and DeleteRecords delete, and the log's state afterwards.

use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::log::{AppendOptions, Isolation, LogOptions, Origin};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use crate::faults::{append, create, ids, numbered};
use crate::harness::{Server, engine_options};
use crate::replica::{Batch, Replica, idempotent, keeping, marker, transactional};

const HOUR_MS: i64 = 3_600_000;

#[test]
fn the_oldest_segments_are_deleted_by_size_by_age_and_below_the_log_start() {
    let segment_bytes = 5 * Batch::Plain.bytes().len() as u64;
    let by_size = |bytes| LogOptions { retention_bytes: Some(bytes), ..keeping() };
    let by_age = || LogOptions { retention_ms: Some(HOUR_MS as u64), ..keeping() };
    // The age of each segment in hours, the target of DeleteRecords, and the log start offset that results.
    let cases = [
        (by_size(3 * segment_bytes), [0, 0, 0], 0, 0),
        (by_size(2 * segment_bytes + 1), [0, 0, 0], 0, 0),
        (by_size(2 * segment_bytes), [0, 0, 0], 0, 5),
        (by_size(1), [0, 0, 0], 0, 10),
        (by_size(0), [0, 0, 0], 0, 15),
        (by_age(), [0, 0, 0], 0, 0),
        (by_age(), [2, 2, 2], 0, 15),
        (by_age(), [0, 2, 2], 0, 0),
        (by_age(), [0, 2, 0], 5, 10),
        (LogOptions { compact: true, ..by_age() }, [2, 2, 2], 0, 15),
        (LogOptions { compact: true, min_compaction_lag_ms: 1 << 40, ..keeping() }, [2, 2, 2], 5, 5),
        (keeping(), [2, 2, 2], 1, 1),
        (keeping(), [2, 2, 2], 6, 6),
    ];
    for (case, (options, ages, deleted, log_start)) in cases.into_iter().enumerate() {
        let replica = Replica::new(options);
        let now_ms = replica.server.runner.io(0).wall_clock_ms();
        replica.copy(&ages.map(|age| [Batch::Timed(now_ms - age * HOUR_MS); 5]).concat());
        replica.commit();
        replica.delete_records(deleted);
        replica.wait(8);
        let left: Vec<i64> = [0, 5, 10].into_iter().filter(|base| base + 5 > log_start).collect();
        assert_eq!((replica.files(".log"), replica.log.log_start().get()), (left, log_start), "case {case}");
        let replica = Replica::start(replica.world.power_loss(), keeping());
        assert_eq!(
            (replica.log.log_start().get(), replica.produce(Batch::Plain)),
            (log_start, Ok(15)),
            "case {case}"
        );
    }
}

#[test]
fn leader_epochs_begin_no_earlier_than_the_log() {
    let replica = Replica::new(keeping());
    let epochs = [0, 0, 0, 1, 1, 1, 1, 2, 2, 2, 2, 2];
    replica
        .try_copy(epochs.iter().zip(0..).flat_map(|(epoch, at)| Batch::Plain.at(at, *epoch)).collect())
        .unwrap();
    replica.commit();
    let bytes = 7 * Batch::Plain.bytes().len() as u64;
    replica.server.set_options(replica.log.id(), LogOptions { retention_bytes: Some(bytes), ..keeping() });
    replica.wait(8);
    let ends = |replica: &Replica| [0, 1, 2].map(|epoch| replica.log.end_offset_for_epoch(epoch).end_offset);
    assert_eq!(
        (ends(&replica), replica.log.epoch_of(Offset::new(4)), replica.log.epoch_of(Offset::new(5))),
        ([5, 7, 12], -1, 1)
    );
    replica.delete_records(12);
    assert_eq!(
        (ends(&replica), replica.log.epoch_of(Offset::new(11)), replica.log.last_epoch()),
        ([12, 12, 12], -1, 2)
    );
}

#[test]
fn producer_state_outlives_its_segment_but_the_snapshot_file_does_not() {
    let mut batches = [Batch::Plain; 17];
    batches[0] = idempotent(1, 0);
    let replica = Replica::with(&batches);
    assert_eq!(replica.files(".snapshot"), [5, 10, 15]);
    replica.commit();
    replica.delete_records(10);
    assert_eq!(replica.files(".snapshot"), [10, 15]);
    let replica = replica.restart();
    assert!(replica.produce(idempotent(1, 2)).is_err());
    assert_eq!(replica.produce(idempotent(1, 1)), Ok(17));
}

#[test]
fn the_last_stable_offset_follows_the_log_start_into_an_open_transaction() {
    let mut batches = [Batch::Plain; 12];
    batches[1] = transactional(1, 0);
    let mut replica = Replica::with(&batches);
    // Log start offsets inside the first segment, and after it.
    for log_start in [3, 7] {
        replica.commit();
        replica.delete_records(log_start);
        assert_eq!(replica.log.last_stable_offset().get(), log_start);
        replica.wait(8);
        replica = replica.restart();
        assert_eq!(replica.log.last_stable_offset().get(), log_start);
    }
    replica.copy(&[marker(1, false)]);
    replica.commit();
    assert_eq!(
        (replica.log.last_stable_offset().get(), replica.log.aborted_in(Offset::range(7..8)).len()),
        (13, 1)
    );
}

/// An empty log has no epoch after a restart, so its broker could lead in that epoch again.
#[test]
fn retention_keeps_the_last_batch_until_a_restarted_replica_has_a_role() {
    let mut replica = Replica::with(&[Batch::Plain; 12]);
    // Without a checkpoint, a replay would put all batches into one segment.
    replica.wait(8);
    for _ in 0..2 {
        replica = replica.restart();
        replica.server.set_options(replica.log.id(), LogOptions { retention_bytes: Some(0), ..keeping() });
        replica.commit();
        replica.wait(8);
        assert_eq!((replica.log.log_start().get(), replica.log.last_epoch()), (10, 1));
    }
    replica.log.begin_epoch(2, false);
    replica.wait(8);
    assert_eq!(replica.log.log_start().get(), 12);
}

#[test]
fn retention_keeps_the_last_committed_batch_while_the_next_is_replicated_early() {
    let replica = Replica::new(LogOptions { retention_bytes: Some(0), ..keeping() });
    assert_eq!(replica.produce(Batch::Plain), Ok(0));
    // Retention closes the segment, which is still above the high watermark.
    replica.wait(8);
    replica.log.allow_early_replication(true);
    let stall = Fault::stall(Duration::from_secs(20)).on(OpKind::Write).path("thalweg-journal");
    let fault = replica.world.inject(stall);
    let io = replica.server.runner.io(0).clone();
    replica.run(async move |log| {
        let append = async move {
            log.append_with(Origin::Producer(None), Batch::Plain.bytes().into(), &AppendOptions::DEFAULT)
                .await
        };
        io.spawn("stalled append", append).detach();
    });
    replica.wait(1);
    replica.world.remove_fault(fault);
    replica.log.advance_high_watermark(Offset::new(1));
    replica.wait(8);
    let log = &replica.log;
    assert_eq!(
        (log.log_start().get(), log.committed().get(), log.visible_end(Isolation::Replica).get()),
        (0, 1, 2)
    );
    replica.wait(30);
    assert_eq!((log.log_start().get(), log.committed().get()), (1, 2));
}

/// A recovery does not know the topic's `segment.bytes`. It merged eleven segments into one, which retention then kept.
#[test]
fn a_recovery_keeps_the_segments_that_were_rolled_since_the_checkpoint() {
    let replica = Replica::new(keeping());
    replica.copy(&[Batch::Plain; 50]);
    replica.server.runner.run_for(Duration::from_millis(500)).unwrap();
    let (bases, stored) = (replica.log.state().segment_bases(), replica.log.end().get());
    assert_eq!(bases.len(), 10);
    let world = replica.world.process_kill();
    drop(replica);
    let replica = Replica::start(world, keeping());
    // The active segment had no file yet.
    assert_eq!((&replica.log.state().segment_bases()[..], replica.log.end().get()), (&bases[..9], stored));
}

/// DeleteRecords never freed the active segment, and a lower `retention.ms` did so only at the second check. Neither could
/// close it on a disk without a free block, least of all with records that only the journal had.
#[test]
fn one_check_frees_an_active_segment_whose_records_are_deleted_or_expired_even_on_a_full_disk() {
    let options = EngineOptions { retention_check_interval: Duration::from_secs(60), ..engine_options(1) };
    let large = || LogOptions { segment_bytes: 1 << 30, ..keeping() };
    for case in 0..8 {
        let [expires, is_full, is_flushed] = [1, 2, 4].map(|bit| case & bit != 0);
        let world = SimWorld::new(SimOptions { disk_bytes: 1 << 30, ..SimOptions::new(case) });
        let server = Server::start(&world, &options);
        let wait = |seconds| server.runner.run_for(Duration::from_secs(seconds)).unwrap();
        let id = create(&server, 1);
        server.set_options(id, large());
        (1..=600).for_each(|number| assert!(append(&server, id, numbered(number, 50_000)).is_ok()));
        wait(10);
        let log = server.log(id).unwrap();
        let no_space = Fault::error(Errno::ENOSPC).path("00000000000000000000.log").on(OpKind::Write);
        let unwritable = (is_full && !is_flushed).then(|| world.inject(no_space));
        append(&server, id, idempotent(1, 0).bytes().into()).unwrap();
        let io = server.runner.io(0);
        if is_full {
            let (free, total) = io.driver().disk_space("/data".as_ref()).unwrap();
            world.set_disk_bytes(total - free);
            wait(1);
            assert!(append(&server, id, numbered(601, 50_000)).is_err(), "case {case}");
        }
        let epoch = log.last_epoch();
        if expires {
            server.set_options(id, LogOptions { retention_ms: Some(1), ..large() });
        } else {
            let log = server.log(id).unwrap();
            server
                .run(id, async move { log.delete_records_durably(Offset::UNKNOWN, None).await })
                .unwrap()
                .unwrap();
        }
        wait(70);
        let files = io.driver().list_dir(&log.directory()).unwrap();
        assert!(!files.iter().any(|file| file.name.starts_with("00000000000000000000.log")), "case {case}");
        assert_eq!(
            (log.log_start().get(), log.end().get(), log.last_epoch()),
            (601, 601, epoch),
            "case {case}"
        );
        unwritable.into_iter().for_each(|fault| world.remove_fault(fault));
        server.set_options(id, large());
        assert!(
            append(&server, id, idempotent(1, 5).bytes().into()).is_err(),
            "case {case}: a gap is accepted"
        );
        append(&server, id, numbered(602, 50_000)).unwrap();
        let world = world.power_loss();
        drop(server);
        assert_eq!(ids(&Server::start(&world, &options), id), [602], "case {case}");
    }
}
