//! Logs whose segments cannot be written: their records are spilled to a file, the journal keeps wrapping
//! around for the other logs, and nothing acknowledged is lost.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Appended, LogOptions};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{CrashPoint, Fault, FaultId, OpKind, Prng, RunError, SimOptions, SimWorld};
use thalweg_protocol::batch::stamp;

use crate::batch;
use crate::faults::{append, create, ids, ids_of, numbered};
use crate::harness::{Server, StartFailure, engine_options, small_options};
use crate::replication::all_of;
use crate::seeds;

fn fail_segments(world: &SimWorld, topic: u128) -> FaultId {
    world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path(&format!("/topic{topic}-0/")))
}

/// The names of the spill files.
fn spill_files(server: &Server) -> Vec<String> {
    let entries = server.runner.io(0).driver().list_dir(Path::new("/data")).unwrap();
    entries.into_iter().map(|entry| entry.name).filter(|name| name.starts_with("thalweg-rest.")).collect()
}

/// Creates two topics. The first has the batches 1 to 20 and has become unwritable. The second has since
/// filled the journal several times.
pub fn beside_a_failing_log(world: &SimWorld) -> (Server, FaultId, [PartitionId; 2], Vec<u64>) {
    let server = Server::start(world, &engine_options(1));
    let (failing, sound) = (create(&server, 1), create(&server, 2));
    let of_both: Vec<u64> = (1..=20).collect();
    for n in 1..=10 {
        append(&server, failing, numbered(n, 100_000)).unwrap();
    }
    server.runner.run_for(Duration::from_secs(6)).unwrap();
    let fault = fail_segments(world, 1);
    for n in 11..=20 {
        append(&server, failing, numbered(n, 100_000)).unwrap();
    }
    for n in 1..=120 {
        append(&server, sound, numbered(n, 400_000)).unwrap();
    }
    let refused = append(&server, failing, numbered(21, 100));
    assert!(matches!(&refused, Err(AppendError::Io(cause)) if !cause.is_no_space()), "{refused:?}");
    assert_eq!(ids(&server, failing), of_both, "reads go on");
    assert_eq!(spill_files(&server).len(), 1);
    (server, fault, [failing, sound], of_both)
}

#[test]
fn an_unwritable_log_is_spilled_and_frees_the_journal_for_other_logs() {
    for ends in [SimWorld::power_loss, SimWorld::process_kill] {
        let world = SimWorld::new(SimOptions::new(31));
        let (server, fault, [failing, sound], expected) = beside_a_failing_log(&world);
        let epoch = server.log(failing).unwrap().leader_epoch();
        drop(server);
        world.remove_fault(fault);
        let server = Server::start(&ends(&world), &engine_options(1));
        assert_eq!(ids(&server, failing), expected);
        assert_eq!(ids(&server, sound), (1..=120).collect::<Vec<u64>>());
        assert_eq!(server.log(failing).unwrap().epoch_of(Offset::new(19)), epoch);
        assert_eq!(spill_files(&server), [""; 0], "the segments have it");
        append(&server, failing, numbered(21, 100)).unwrap();
    }
}

/// The gaps come from compaction on the leader, and from an old-format compressed message, which has the
/// offset of its last record.
#[test]
fn a_follower_log_with_offset_gaps_is_spilled_too() {
    let world = SimWorld::new(SimOptions::new(39));
    let options = EngineOptions { in_cluster: true, ..engine_options(1) };
    let server = Server::start(&world, &options);
    let (failing, sound) = (create(&server, 1), create(&server, 2));
    let fault = fail_segments(&world, 1);
    let mut copies: Vec<Vec<u8>> = Vec::new();
    for n in 0..10 {
        let mut batch = numbered(n, 100_000).to_vec();
        stamp(&mut batch, 3 * n as i64 + 1, 4);
        copies.push(batch);
    }
    copies.push(batch::old(10, 1, 40, 1_000).to_vec());
    let (log, all) = (server.log(failing).unwrap(), copies.concat());
    assert_eq!(
        server
            .run(failing, async move { log.append_as_follower(all.into()).await.map(Offset::get) })
            .unwrap()
            .unwrap(),
        41
    );
    server.log(sound).unwrap().begin_epoch(4, true);
    for n in 1..=120 {
        append(&server, sound, numbered(n, 400_000)).unwrap();
    }
    assert_eq!(spill_files(&server).len(), 1);
    drop(server);
    world.remove_fault(fault);
    let server = Server::start(&world.power_loss(), &options);
    let log = server.log(failing).unwrap();
    assert_eq!(log.end().get(), 41);
    assert!(server.run(failing, async move { all_of(&log).await }).unwrap() == copies);
}

#[test]
fn a_spilled_log_accepts_appends_again_once_it_is_writable() {
    let world = SimWorld::new(SimOptions::new(32));
    let (server, fault, [failing, sound], mut expected) = beside_a_failing_log(&world);
    world.remove_fault(fault);
    server.runner.run_for(Duration::from_secs(6)).unwrap();
    assert_eq!(spill_files(&server), [""; 0]);
    append(&server, failing, numbered(21, 100)).unwrap();
    expected.push(21);
    drop(server);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert_eq!(ids(&server, failing), expected);
    assert_eq!(ids(&server, sound).len(), 120);
}

#[test]
fn a_shutdown_with_an_unwritable_log_is_unclean() {
    let world = SimWorld::new(SimOptions::new(33));
    let (server, fault, [failing, sound], expected) = beside_a_failing_log(&world);
    let storage = server.storage_of(failing).clone();
    assert!(server.run(failing, async move { storage.shutdown().await }).unwrap().is_err());
    drop(server);
    world.remove_fault(fault);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert!(!server.report.clean);
    assert_eq!(ids(&server, failing), expected);
    assert_eq!(ids(&server, sound).len(), 120);
    server.shutdown().unwrap();
}

#[test]
fn a_spill_file_is_deleted_with_its_topic() {
    let world = SimWorld::new(SimOptions::new(34));
    let (server, _, [failing, sound], _) = beside_a_failing_log(&world);
    let storage = server.storage_of(failing).clone();
    server.run(failing, async move { storage.remove(failing).await }).unwrap().unwrap();
    for n in 121..=240 {
        append(&server, sound, numbered(n, 400_000)).unwrap();
    }
    assert_eq!(spill_files(&server), [""; 0]);
    drop(server);
    let server = Server::start(&world.power_loss(), &engine_options(1));
    assert!(server.log(failing).is_none());
    assert_eq!(ids(&server, sound).len(), 240);
}

/// The spill file is the only copy, so a flipped bit in it makes recovery refuse and report that partition,
/// but no other.
#[test]
fn corruption_in_a_spill_file_is_detected() {
    let world = SimWorld::new(SimOptions::new(35));
    let (server, fault, [failing, sound], _) = beside_a_failing_log(&world);
    let path = Path::new("/data").join(&spill_files(&server)[0]);
    drop(server);
    world.remove_fault(fault);
    let world = world.power_loss();
    world.corrupt(&path, 300_000, 1).unwrap();
    let server = Server::start(&world, &engine_options(1));
    assert_eq!(server.report.offline_partitions.len(), 1);
    assert_eq!(server.report.offline_partitions[0].1.path, path);
    assert!(server.log(failing).unwrap().corruption().is_some());
    assert_eq!(ids(&server, sound).len(), 120);
    assert_eq!(spill_files(&server), [format!("{}.refused", path.file_name().unwrap().display())]);
}

/// Such a start must not take the whole log directory offline, which would prevent startup if it is the only one.
#[test]
fn a_start_that_cannot_write_a_log_serves_the_others() {
    for is_removed in [false, true] {
        let mut world = SimWorld::new(SimOptions::new(38));
        let (server, _, [failing, sound], expected) = beside_a_failing_log(&world);
        drop(server);
        for n in 121..=123 {
            world = world.power_loss();
            world.clear_faults();
            fail_segments(&world, 1);
            let server = Server::start(&world, &engine_options(1));
            let refused = append(&server, failing, numbered(21, 100));
            assert!(matches!(refused, Err(AppendError::Io(_))), "{refused:?}");
            assert!(server.read_all(failing).unwrap().is_err());
            assert_eq!(spill_files(&server).len(), 1);
            append(&server, sound, numbered(n, 400_000)).unwrap();
            let storage = server.storage_of(failing).clone();
            if is_removed {
                server.run(failing, async move { storage.remove(failing).await }).unwrap().unwrap();
                server.runner.run_for(Duration::from_secs(1)).unwrap();
                assert_eq!(spill_files(&server), [""; 0]);
                break;
            }
            assert!(server.run(failing, async move { storage.shutdown().await }).unwrap().is_err());
        }
        let world = world.power_loss();
        world.clear_faults();
        let server = Server::start(&world, &engine_options(1));
        if !is_removed {
            assert_eq!(ids(&server, failing), expected);
            append(&server, failing, numbered(21, 100)).unwrap();
        }
        assert_eq!(ids(&server, sound).len(), if is_removed { 121 } else { 123 });
    }
}

/// If not even a spill file can be written, the journal stays full until the log is removed.
#[test]
fn a_full_journal_has_room_once_the_topic_that_filled_it_is_removed() {
    let world = SimWorld::new(SimOptions::new(36));
    let server = Server::start(&world, &engine_options(1));
    let (failing, sound) = (create(&server, 1), create(&server, 2));
    fail_segments(&world, 1);
    world.inject(Fault::error(Errno::EIO).on(OpKind::Write).path("thalweg-rest"));
    append(&server, failing, numbered(1, 100_000)).unwrap();
    let refused = (1..100).find_map(|n| append(&server, sound, numbered(n, 400_000)).err());
    assert!(matches!(&refused, Some(AppendError::Io(cause)) if cause.is_no_space()), "{refused:?}");
    let storage = server.storage_of(failing).clone();
    server.run(failing, async move { storage.remove(failing).await }).unwrap().unwrap();
    server.runner.run_for(Duration::from_secs(2)).unwrap();
    append(&server, sound, numbered(1_000, 400_000)).unwrap();
}

/// Every batch that a client sent to one partition, in order, and whether it was acknowledged.
#[derive(Default)]
struct Sent(Vec<(u64, bool)>);

impl Sent {
    /// Checks that all acknowledged batches are present, without duplicates and in order.
    fn check(&self, found: &[u64]) {
        let mut found = found.iter().peekable();
        for (id, acked) in &self.0 {
            let is_there = found.next_if(|next| *next == id).is_some();
            assert!(is_there || !acked, "batch {id} was acknowledged and is lost");
        }
        assert_eq!(found.next(), None, "more than was sent, or out of order");
    }
}

/// Sends several batches concurrently.
fn send(server: &Server, id: PartitionId, sent: &mut Sent, sizes: &[usize]) -> Result<(), RunError> {
    let first = sent.0.len() as u64 + 1;
    let batches: Vec<Bytes> = (first..).zip(sizes).map(|(n, bytes)| numbered(n, *bytes)).collect();
    sent.0.extend((first..).zip(sizes).map(|(n, _)| (n, false)));
    let (log, io) = (server.log(id).unwrap(), server.runner.io(server.owning_shard(id)).clone());
    let appends = async move {
        let append = |batch| {
            let log = log.clone();
            io.spawn("append", async move { log.append(batch).await })
        };
        let mut answers: Vec<Result<Appended, AppendError>> = Vec::new();
        for running in batches.into_iter().map(append).collect::<Vec<_>>() {
            answers.push(running.await);
        }
        answers
    };
    let answers = server.run(id, appends)?;
    for ((_, acked), answer) in sent.0.iter_mut().skip(first as usize - 1).zip(answers) {
        assert!(matches!(answer, Ok(_) | Err(AppendError::Io(_))), "{answer:?}");
        *acked = answer.is_ok();
    }
    Ok(())
}

/// Clears all faults, restarts, and checks that all acknowledged batches are present.
fn check_after(world: &SimWorld, partitions: &[(PartitionId, Sent)]) {
    world.clear_faults();
    let server = Server::start(world, &engine_options(1));
    assert!(server.report.offline_partitions.is_empty(), "{:?}", server.report.offline_partitions);
    for (id, sent) in partitions {
        let found = server.read_all(*id).unwrap().unwrap();
        sent.check(&ids_of(&found));
    }
}

/// A short run in which topic 1 is spilled; it crashes at `point`. Returns the number of syncs before and
/// after the spill.
fn until_spilled(world: &SimWorld, point: Option<CrashPoint>) -> (Vec<(PartitionId, Sent)>, [u64; 2]) {
    let server = Server::start(world, &engine_options(1));
    let mut partitions = [1, 2].map(|topic| (create(&server, topic), Sent::default()));
    // Use few segments, because their syncs are irrelevant to this test.
    let roomy = Arc::new(LogOptions { segment_bytes: 64 << 20, ..small_options() });
    partitions.iter().for_each(|(id, _)| server.log(*id).unwrap().set_options(Arc::clone(&roomy)));
    fail_segments(world, 1);
    point.into_iter().for_each(|point| world.crash_at(point));
    let (mut before, mut after) = (0, 0);
    for turn in 0..60 {
        let [(failing, theirs), (sound, ours)] = &mut partitions;
        let syncs = world.syncs_issued();
        let sizes: &[usize] = if turn < 4 { &[90_000, 70_000] } else { &[] };
        let sent =
            send(&server, *failing, theirs, sizes).and_then(|()| send(&server, *sound, ours, &[500_000; 2]));
        if sent.is_err() {
            break;
        }
        if spill_files(&server).is_empty() {
            before = syncs;
        } else if after == 0 {
            after = world.syncs_issued() + 10;
        } else if world.syncs_issued() > after {
            break;
        }
    }
    (partitions.into(), [before, after])
}

#[test]
fn power_loss_at_every_sync_boundary_of_a_spill_loses_nothing() {
    let world = SimWorld::new(SimOptions::new(37));
    let (_, [before, after]) = until_spilled(&world, None);
    assert!(after > before + 10, "nothing was set aside: {before} {after}");
    let name = "spill::power_loss_at_every_sync_boundary_of_a_spill_loses_nothing";
    seeds::run_numbered(name, 2 * (after - before), |boundary| {
        let n = before + boundary / 2;
        let point = if boundary % 2 == 0 { CrashPoint::SyncIssued(n) } else { CrashPoint::SyncDone(n) };
        let world = SimWorld::new(SimOptions::new(37));
        let (partitions, _) = until_spilled(&world, Some(point));
        check_after(&world.power_loss(), &partitions);
    });
}

/// Segment writes fail and recover, and the machine crashes at random moments, also during startup. Returns
/// whether a log was spilled.
fn live(seed: u64) -> bool {
    let mut prng = Prng::new(seed ^ 0xA51DE);
    let mut world = SimWorld::new(SimOptions::varied(seed));
    let server = Server::start(&world, &engine_options(1));
    let mut partitions: Vec<(PartitionId, Sent)> =
        (1..=3).map(|topic| (create(&server, topic), Sent::default())).collect();
    if prng.chance(0.7) {
        world.crash_at(CrashPoint::OpIssued(world.ops_issued() + 1 + prng.below(2_500)));
    }
    let mut has_spilled = false;
    for _ in 0..70 {
        has_spilled |= !spill_files(&server).is_empty();
        match prng.below(12) {
            0 | 1 => drop(fail_segments(&world, 1 + u128::from(prng.below(2)))),
            2 if prng.chance(0.5) => world.clear_faults(),
            3 => {
                let pause = Duration::from_millis(prng.pick(&[20, 600, 6_000]));
                if server.runner.run_for(pause).is_err() {
                    break;
                }
            }
            _ => (),
        }
        let (id, sent) = &mut partitions[prng.below(3) as usize];
        let sizes: Vec<usize> =
            (0..prng.between(1, 4)).map(|_| prng.pick(&[200, 30_000, 300_000, 700_000])).collect();
        if send(&server, *id, sent, &sizes).is_err() {
            break;
        }
    }
    drop(server);
    for _ in 0..2 {
        world = if prng.chance(0.7) { world.power_loss() } else { world.process_kill() };
        world.clear_faults();
        if prng.chance(0.5) {
            fail_segments(&world, 1 + u128::from(prng.below(2)));
        }
        world.crash_at(CrashPoint::OpIssued(world.ops_issued() + 1 + prng.below(600)));
        match Server::try_start(&world, &engine_options(1)) {
            Ok(server) => drop(server),
            Err(StartFailure::Run(RunError::Crashed { .. })) => (),
            Err(error) => assert!(world.is_dead(), "no start: {error:?}"),
        }
    }
    check_after(&world.power_loss(), &partitions);
    has_spilled
}

#[test]
fn random_write_failures_and_crashes_lose_nothing_acknowledged() {
    let (lives, spilled) = (AtomicU32::new(0), AtomicU32::new(0));
    seeds::run("spill::random_write_failures_and_crashes_lose_nothing_acknowledged", 100, |seed| {
        spilled.fetch_add(u32::from(live(seed)), Ordering::Relaxed);
        lives.fetch_add(1, Ordering::Relaxed);
    });
    let (lives, spilled) = (lives.into_inner(), spilled.into_inner());
    assert!(spilled >= lives / 10, "in {spilled} of {lives} runs a log was spilled");
}
