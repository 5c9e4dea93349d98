//! After a log directory is copied with `cp -al`, neither broker modifies the other's files.

use std::rc::Rc;
use std::time::Duration;

use crate::canary::Canary;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::small_file::write_file;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{CrashPoint, DiskImage, SimOptions, SimRunner, SimWorld};

use crate::faults::{append, create, ids, numbered, partition};
use crate::harness::{Server, engine_options, small_options};

pub fn in_dir(dir: &str) -> EngineOptions {
    EngineOptions { dirs: vec![dir.into()], ..engine_options(1) }
}

pub fn files_below(world: &SimWorld, dir: &str) -> DiskImage {
    world.live_image().into_iter().filter(|(path, _)| path.starts_with(dir)).collect()
}

pub fn append_all(server: &Server, id: PartitionId, numbers: impl IntoIterator<Item = u64>, bytes: usize) {
    for number in numbers {
        append(server, id, numbered(number, bytes)).unwrap();
    }
}

pub fn stop(server: Server, world: &SimWorld, is_clean: bool) -> SimWorld {
    if is_clean {
        server.shutdown().unwrap();
    }
    drop(server);
    world.process_kill()
}

/// Checks that `test` passes without the canary (an injected bug), and fails with it.
pub fn catches(canary: Canary, test: fn()) {
    let run = |canary: Option<Canary>| {
        std::thread::spawn(move || {
            canary.into_iter().for_each(Canary::activate);
            test();
        })
        .join()
    };
    assert!(run(None).is_ok());
    assert!(!Canary::ARE_BUILT_IN || run(Some(canary)).is_err(), "{canary:?} is not caught");
}

/// Records 1 to 3 are in the segment, and 4 only in the journal unless the stop is clean.
fn stopped_with_copy(seed: u64, durability: Durability, is_clean: bool) -> SimWorld {
    let world = SimWorld::new(SimOptions::new(seed));
    let server = Server::start(&world, &in_dir("/data"));
    let id = create(&server, 1);
    server.set_options(id, LogOptions { durability, ..small_options() });
    append_all(&server, id, 1..=3, 3_000);
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    append_all(&server, id, [4], 3_000);
    let world = stop(server, &world, is_clean);
    world.hard_link("/data", "/copy").unwrap();
    world
}

fn brokers_take_turns() {
    let id = partition(1);
    for seed in 0..8 {
        let durability = if seed & 1 == 0 { Durability::Disk } else { Durability::Os };
        let mut world = stopped_with_copy(seed, durability, seed & 2 == 0);
        // The first run on the original directory only recovers and stops.
        for (dir, other, numbers) in
            [("/data", "/copy", 0..0), ("/data", "/copy", 10..13), ("/copy", "/data", 20..22)]
        {
            let before = files_below(&world, other);
            let server = Server::start(&world, &in_dir(dir));
            append_all(&server, id, numbers, 3_000);
            world = stop(server, &world, seed & 4 == 0);
            assert!(before == files_below(&world, other), "seed {seed}: a broker on {dir} changed {other}");
        }
        assert_eq!(ids(&Server::start(&world, &in_dir("/data")), id), [1, 2, 3, 4, 10, 11, 12]);
        assert_eq!(ids(&Server::start(&world, &in_dir("/copy")), id), [1, 2, 3, 4, 20, 21]);
    }
}

#[test]
fn neither_broker_writes_to_the_segments_of_the_other() {
    catches(Canary::SharedSegmentOverwritten, brokers_take_turns);
}

#[test]
fn neither_broker_reuses_the_journal_of_the_other() {
    catches(Canary::SharedJournalReused, brokers_take_turns);
}

#[test]
fn a_file_that_is_written_again_does_not_change_its_other_link() {
    catches(Canary::SharedFileRecreated, || {
        let world = SimWorld::new(SimOptions::new(1));
        world.put_file("/data/file", b"old").unwrap();
        world.hard_link("/data", "/copy").unwrap();
        let runner = SimRunner::new(&world, 1);
        let io = runner.io(0).clone();
        let write = async move { write_file(&io, "/data/file".as_ref(), "new".into()).await };
        runner.run(0, Duration::from_secs(60), write).unwrap().unwrap();
        assert_eq!(world.read_file("/data/file").unwrap(), b"new");
        assert_eq!(world.read_file("/copy/file").unwrap(), b"old");
    });
}

/// The link is made while the broker runs, so the broker keeps appending to the same segment.
#[test]
fn a_linked_index_is_not_extended_in_place() {
    let world = stopped_with_copy(1, Durability::Disk, true);
    world.remove("/copy").unwrap();
    let server = Server::start(&world, &in_dir("/data"));
    let [ours, theirs] = ["/data", "/copy"].map(|dir| format!("{dir}/topic1-0/00000000000000000000.index"));
    world.hard_link(&ours, &theirs).unwrap();
    let before = world.read_file(&theirs).unwrap();
    append_all(&server, partition(1), 5..=8, 3_000);
    let world = stop(server, &world, true);
    assert!(world.read_file(ours).is_some_and(|now| now.len() > before.len() && now.starts_with(&before)));
    assert_eq!(world.read_file(theirs).unwrap(), before);
}

#[test]
fn a_power_loss_while_a_shared_segment_is_copied_loses_nothing() {
    let (copied, id) = (stopped_with_copy(1, Durability::Disk, false), partition(1));
    let before = files_below(&copied, "/copy/topic1-0");
    for sync in 1.. {
        let world = copied.fork(sync);
        world.crash_at(CrashPoint::SyncIssued(sync));
        let has_started = Server::try_start(&world, &in_dir("/data")).is_ok();
        let world = world.power_loss();
        assert_eq!(ids(&Server::start(&world, &in_dir("/data")), id), [1, 2, 3, 4], "sync {sync}");
        assert!(
            files_below(&world, "/data/topic1-0")
                .keys()
                .all(|path| path.extension() != Some("unshared".as_ref()))
        );
        assert!(before == files_below(&world, "/copy/topic1-0"), "sync {sync}");
        if has_started {
            break;
        }
    }
}

#[test]
fn a_copy_of_a_running_broker_stays_a_valid_log() {
    for seed in 0..4 {
        let world = SimWorld::new(SimOptions::new(seed));
        let server = Server::start(&world, &in_dir("/data"));
        let id = create(&server, 1);
        append_all(&server, id, 1..=3, 3_000);
        world.hard_link("/data", "/copy").unwrap();
        for number in 4..=40 {
            append_all(&server, id, [number], 3_000);
            server.runner.run_for(Duration::from_secs(seed)).unwrap();
        }
        let world = stop(server, &world, true);
        let before = files_below(&world, "/data");
        let server = Server::start(&world, &in_dir("/copy"));
        let found = ids(&server, id);
        assert!(
            found.len() >= 3 && found.iter().copied().eq(1..=found.len() as u64),
            "seed {seed}: {found:?}"
        );
        append_all(&server, id, [100], 3_000);
        assert!(before == files_below(&stop(server, &world, true), "/data"), "seed {seed}");
    }
}

/// Covers removal by retention, by topic deletion, and by a follower's truncation.
#[test]
fn removed_records_stay_in_a_segment_that_is_linked_or_open() {
    catches(Canary::SharedFileTruncated, || {
        for (how, is_linked) in (0..3).flat_map(|how| [(how, true), (how, false)]) {
            let world = SimWorld::new(SimOptions::new(how));
            let server = Server::start(&world, &engine_options(1));
            let id = create(&server, 1);
            let options =
                LogOptions { segment_bytes: 3 << 20, message_bytes_max: 1 << 20, ..small_options() };
            server.set_options(id, options.clone());
            append_all(&server, id, 1..=12, 300_000);
            server.runner.run_for(Duration::from_secs(20)).unwrap();
            let first = "/data/topic1-0/00000000000000000000.log";
            let before = world.read_file(first).unwrap();
            let reader = (!is_linked).then(|| world.open_reader(first).unwrap());
            if is_linked {
                world.hard_link(first, "/backup/segment").unwrap();
            }
            let (storage, log) = (Rc::clone(server.storage_of(id)), server.log(id).unwrap());
            match how {
                0 => server.set_options(id, LogOptions { retention_bytes: Some(1), ..options }),
                1 => server.run(id, async move { storage.remove(id).await }).unwrap().unwrap(),
                _ => {
                    server
                        .run(id, async move { log.truncate_to(Offset::new(2)).await.map(Offset::get) })
                        .unwrap()
                        .unwrap();
                    append_all(&server, id, [9], 1_000);
                    assert_eq!(ids(&server, id), [1, 2, 9]);
                }
            }
            server.runner.run_for(Duration::from_secs(20)).unwrap();
            assert!(world.read_file(first).is_none_or(|now| now.len() < before.len()));
            let kept =
                reader.map_or_else(|| world.read_file("/backup/segment").unwrap(), |reader| reader.read());
            assert!(kept == before, "{how}, {is_linked}");
        }
    });
}

/// The check for other users of a file must not count the broker's own file descriptors.
#[test]
fn a_segment_that_only_the_broker_has_read_is_still_freed_in_steps() {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    let options = LogOptions {
        segment_bytes: 4 << 20,
        message_bytes_max: 1 << 20,
        file_delete_delay_ms: 0,
        ..small_options()
    };
    server.set_options(id, options.clone());
    append_all(&server, id, 1..=30, 300_000);
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    assert_eq!(ids(&server, id).len(), 30);
    server.set_options(id, LogOptions { retention_bytes: Some(4 << 20), ..options });
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    assert!(server.log(id).unwrap().log_start().get() > 0);
    let storage = Rc::clone(server.storage_of(id));
    server.run(id, async move { storage.remove(id).await }).unwrap().unwrap();
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    assert_eq!(world.freed_bytes_max(), thalweg_engine_core::bounds::DISCARD_STEP_BYTES);
}
