//! Starts that must fail: what they detect without writing, and what state they leave behind.

use std::path::PathBuf;

use nix::errno::Errno;
use thalweg_engine_core::error::Corruption;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Driver;
use thalweg_engine_core::recovery::preview::{self, PreviewDepth};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimRunner, SimWorld};

use crate::faults::{append, create, ids, ids_of, numbered};
use crate::harness::{LIMIT, Server, StartFailure, engine_options};

const FIRST_SEGMENT: &str = "/data/topic1-0/00000000000000000000.log";

fn refusal(world: &SimWorld, options: &EngineOptions) -> String {
    match Server::try_start(world, options) {
        Err(StartFailure::Refused(error)) => error.to_string(),
        other => panic!("not refused: {:?}", other.err()),
    }
}

/// A stopped server whose `topic1-0` has the batches 1 to 10 in several segments.
fn stopped() -> (SimWorld, PartitionId) {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    for number in 1..=10 {
        append(&server, id, numbered(number, 20_000)).unwrap();
    }
    // A reserve file that is still being allocated outlasts the shutdown, and would give the next start free space.
    server.runner.run_for(std::time::Duration::from_secs(6)).unwrap();
    server.shutdown().unwrap();
    drop(server);
    (world.power_loss(), id)
}

/// Like `stopped`, but after a kill, with batch 11 only in the journal.
fn killed() -> (SimWorld, PartitionId) {
    let (world, id) = stopped();
    let server = Server::start(&world, &engine_options(1));
    append(&server, id, numbered(11, 100)).unwrap();
    drop(server);
    (world.process_kill(), id)
}

/// Returns the batches in the log's preview, and whether the preview is complete. Checks that it writes nothing.
fn previewed(
    world: &SimWorld,
    id: PartitionId,
    depth: PreviewDepth,
) -> Result<Option<(Vec<u64>, bool)>, Corruption> {
    let (before, runner) = (world.live_image(), SimRunner::new(world, 1));
    let io = runner.io(0).clone();
    let log =
        runner.run(0, LIMIT, async move { preview::log(&io, "/data/topic1-0".as_ref(), id, depth).await });
    runner.io(0).shutdown();
    assert!(world.live_image() == before, "the preview has written");
    let batches =
        |log: &preview::LogPreview| log.batches.iter().map(|batch| batch.to_vec()).collect::<Vec<_>>();
    Ok(log.unwrap()?.map(|log| (ids_of(&batches(&log)), log.is_complete)))
}

#[test]
fn a_partition_in_two_directories_is_refused_before_anything_is_written() {
    for copy in ["/other/topic1-0", "/data/topic1.copy-0"] {
        let (world, _) = killed();
        world.make_dirs(copy).unwrap();
        for (path, content) in world.live_image() {
            if let Ok(name) = path.strip_prefix("/data/topic1-0") {
                world.put_file(PathBuf::from(copy).join(name), &content).unwrap();
            }
        }
        let before = world.live_image();
        let options = EngineOptions { dirs: vec!["/data".into(), "/other".into()], ..engine_options(1) };
        let message = refusal(&world, &options);
        assert!(message.contains(copy) && message.contains("/data/topic1-0"), "{message}");
        assert!(world.live_image() == before, "{copy}: the start has written");
    }
}

#[test]
fn an_unfinished_creation_in_another_directory_is_no_duplicate() {
    let (world, id) = stopped();
    world.make_dirs("/other/topic1-0").unwrap();
    let options = EngineOptions { dirs: vec!["/data".into(), "/other".into()], ..engine_options(1) };
    assert_eq!(ids(&Server::start(&world, &options), id).len(), 10);
}

#[test]
fn a_preview_is_complete_only_if_it_has_every_batch_that_recovery_finds() {
    let up_to = |last: u64, is_complete| Ok(Some(((1..=last).collect(), is_complete)));
    let (world, id) = stopped();
    assert_eq!(previewed(&world, id, PreviewDepth::Segments), up_to(10, true));
    let (world, id) = killed();
    assert_eq!(previewed(&world, id, PreviewDepth::Segments), up_to(10, false));
    assert_eq!(previewed(&world, id, PreviewDepth::Journal), up_to(11, true));
    world.corrupt("/data/thalweg-checkpoint", 20, 1).unwrap();
    assert_eq!(previewed(&world, id, PreviewDepth::Journal), Ok(None));
}

#[test]
fn a_preview_finds_damage_only_above_the_log_start() {
    let (world, id) = stopped();
    world.corrupt(FIRST_SEGMENT, 500, 1).unwrap();
    assert_eq!(previewed(&world, id, PreviewDepth::Segments).unwrap_err().path, PathBuf::from(FIRST_SEGMENT));

    let server = Server::start(&world, &engine_options(1));
    let log = server.log(id).unwrap();
    server
        .run(id, async move { log.delete_records(Offset::new(1)).await.map(Offset::get) })
        .unwrap()
        .unwrap();
    server.shutdown().unwrap();
    drop(server);
    let world = world.power_loss();
    assert_eq!(previewed(&world, id, PreviewDepth::Segments), Ok(Some(((2..=10).collect(), true))));

    let mut segment = world.read_file(FIRST_SEGMENT).unwrap();
    segment.pop();
    world.put_file(FIRST_SEGMENT, &segment).unwrap();
    assert!(previewed(&world, id, PreviewDepth::Segments).is_err(), "a truncated segment");
}

/// After a clean shutdown there is no reserve file, and other programs may have used its space.
#[test]
fn a_start_on_a_full_disk_reports_it_and_loses_nothing() {
    let (world, id) = stopped();
    let (free, total) = world.driver().disk_space("/data".as_ref()).unwrap();
    world.set_disk_bytes(total - free);
    for _ in 0..2 {
        let message = refusal(&world, &engine_options(1));
        assert!(message.contains("/data") && message.contains("Free some space"), "{message}");
    }
    world.set_disk_bytes(total);
    assert_eq!(ids(&Server::start(&world, &engine_options(1)), id).len(), 10);
}

#[test]
fn a_start_continues_without_a_directory_that_lacks_space_for_recovery() {
    let (world, id) = killed();
    let options = EngineOptions { dirs: vec!["/data".into(), "/other".into()], ..engine_options(1) };
    world.inject(Fault::error(Errno::ENOSPC).on(OpKind::Write).path("/data"));
    let server = Server::start(&world, &options);
    assert_eq!(server.report.failed_dirs[0].0, PathBuf::from("/data"));
    assert!(server.log(id).is_none());
    append(&server, create(&server, 2), numbered(1, 100)).unwrap();
    drop(server);
    world.clear_faults();
    assert_eq!(ids(&Server::start(&world.power_loss(), &options), id).len(), 11);
}
