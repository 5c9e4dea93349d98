//! A flipped bit in the checkpoint of a long-running server, whose journal has wrapped around and whose old
//! segments were deleted.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{CrashPoint, Prng, SimOptions, SimWorld};

use crate::faults::{append, create, ids, numbered, partition};
use crate::harness::{Server, engine_options, small_options};
use crate::seeds;

fn damage(world: &SimWorld, name: &str) {
    let path = Path::new("/data").join(name);
    world.corrupt(&path, 20, 1).unwrap();
}

fn append_all(server: &Server, id: PartitionId, numbers: RangeInclusive<u64>, bytes: usize) {
    for number in numbers {
        append(server, id, numbered(number, bytes)).unwrap();
    }
}

/// The journal has 16 MiB, so the appends wrap around it.
#[test]
fn a_corrupt_checkpoint_loses_no_records_after_the_journal_wrapped_around() {
    for name in ["thalweg-checkpoint", "thalweg-checkpoint.0"] {
        let world = SimWorld::new(SimOptions::new(31));
        let server = Server::start(&world, &engine_options(1));
        let (id, idle) = (create(&server, 1), create(&server, 2));
        append(&server, idle, numbered(1, 100)).unwrap();
        let all: Vec<u64> = (1..=400).collect();
        for n in &all {
            append(&server, id, numbered(*n, 100_000)).unwrap();
        }
        drop(server);
        let world = world.power_loss();
        damage(&world, name);
        let server = Server::start(&world, &engine_options(1));
        assert!(
            server.report.offline_partitions.is_empty(),
            "{name}: {:?}",
            server.report.offline_partitions
        );
        assert_eq!(ids(&server, id), all, "{name}");
        assert_eq!(ids(&server, idle), [1], "{name}");
    }
}

#[test]
fn a_corrupt_checkpoint_loses_no_records_after_segments_were_deleted() {
    for name in ["thalweg-checkpoint", "thalweg-checkpoint.0"] {
        let world = SimWorld::new(SimOptions::new(32));
        let server = Server::start(&world, &engine_options(1));
        let id = create(&server, 1);
        append_all(&server, id, 1..=5, 30_000);
        drop(server);
        let world = world.power_loss();
        // The base checkpoint refers to segments that are deleted during its generation.
        let server = Server::start(&world, &engine_options(1));
        append_all(&server, id, 6..=40, 30_000);
        let log = server.log(id).unwrap();
        server.runner.run_for(Duration::from_secs(6)).unwrap();
        server
            .run(id, async move { log.delete_records(Offset::new(20)).await.map(Offset::get) })
            .unwrap()
            .unwrap();
        server.runner.run_for(Duration::from_secs(6)).unwrap();
        append_all(&server, id, 41..=45, 30_000);
        drop(server);
        let world = world.power_loss();
        damage(&world, name);
        let server = Server::start(&world, &engine_options(1));
        assert!(
            server.report.offline_partitions.is_empty(),
            "{name}: {:?}",
            server.report.offline_partitions
        );
        let found = ids(&server, id);
        assert!(found.ends_with(&(21..=45).collect::<Vec<_>>()), "{name}: {found:?}");
    }
}

/// A power loss may lose new segment files and the growth of others. The journal has those records, and they
/// must not be mistaken for deleted or compacted ones because a later segment survived.
#[test]
fn segment_data_lost_in_a_power_loss_is_replayed_from_the_journal() {
    let test = "damaged_checkpoint::segment_data_lost_in_a_power_loss_is_replayed_from_the_journal";
    seeds::run(test, 100, |seed| {
        let mut prng = Prng::new(seed);
        let mut world = SimWorld::new(SimOptions::varied(seed));
        let mut end = 0;
        for life in 1..=3 {
            let server = Server::start(&world, &engine_options(1));
            let id = if life == 1 { create(&server, 1) } else { partition(1) };
            assert!(server.report.offline_partitions.is_empty(), "{:?}", server.report.offline_partitions);
            assert_eq!(ids(&server, id), (1..=end).collect::<Vec<_>>());
            let more = prng.between(2, 12);
            append_all(&server, id, end + 1..=end + more, 30_000);
            end += more;
            server.runner.run_for(Duration::from_micros(prng.below(20_000))).unwrap();
            drop(server);
            world = world.power_loss();
            damage(&world, "thalweg-checkpoint");
        }
    });
}

/// Nothing was appended since the start, so there is no running checkpoint, and the journals are from the previous run.
#[test]
fn a_corrupt_base_checkpoint_of_an_idle_server_loses_no_records() {
    let world = SimWorld::new(SimOptions::new(33));
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    let all: Vec<u64> = (1..=400).collect();
    for n in &all {
        append(&server, id, numbered(*n, 100_000)).unwrap();
    }
    drop(server);
    let world = world.power_loss();
    drop(Server::start(&world, &engine_options(1)));
    let world = world.power_loss();
    damage(&world, "thalweg-checkpoint");
    let server = Server::start(&world, &engine_options(1));
    assert!(server.report.offline_partitions.is_empty(), "{:?}", server.report.offline_partitions);
    assert_eq!(ids(&server, id), all);
}

/// Recovery does not know a topic's segment size, so it may replay the records of two segments into one. The
/// test crashes it while both versions exist.
#[test]
fn an_interrupted_recovery_does_not_duplicate_the_records_of_a_segment() {
    let name = "damaged_checkpoint::an_interrupted_recovery_does_not_duplicate_the_records_of_a_segment";
    seeds::run_numbered(name, 360, |case| {
        let durability = [Durability::Disk, Durability::Os][case as usize % 2];
        let (is_damaged, operation) = (case / 2 % 2 == 0, case / 4);
        let world = SimWorld::new(SimOptions::new(34));
        let server = Server::start(&world, &engine_options(1));
        let id = create(&server, 1);
        server.set_options(id, LogOptions { segment_bytes: 16 << 10, durability, ..small_options() });
        append_all(&server, id, 1..=13, 3_000);
        server.runner.run_for(Duration::from_secs(6)).unwrap();
        append_all(&server, id, 14..=60, 3_000);
        server.runner.run_for(Duration::from_secs(1)).unwrap();
        drop(server);
        let world = world.process_kill();
        world.crash_at(CrashPoint::OpIssued(world.ops_issued() + 1 + 2 * operation));
        drop(Server::try_start(&world, &engine_options(1)));
        let world = world.process_kill();
        if is_damaged {
            // The checkpoint is gone if the interrupted start had already finished recovery.
            let _ = world.corrupt("/data/thalweg-checkpoint.0", 20, 1);
        }
        let server = Server::start(&world, &engine_options(1));
        assert!(server.report.offline_partitions.is_empty(), "{:?}", server.report.offline_partitions);
        assert_eq!(ids(&server, id), (1..=60).collect::<Vec<_>>());
    });
}
