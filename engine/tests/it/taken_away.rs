//! Files that another program deletes or moves while the engine runs. Writes to them still succeed, and no recovery finds those.

use std::time::Duration;

use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::journal::Lane;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::volume::SharedSyncs;
use thalweg_engine_sim::{SimOptions, SimWorld};

use crate::faults::{append, create, ids, numbered};
use crate::harness::{Server, engine_options};

const LARGE: usize = 20_000;
const PARTITION: &str = "/data/topic1-0";

/// A log with the batches 1 to 40 in one segment, which is synced and open.
fn started(options: &EngineOptions, durability: Durability) -> (SimWorld, Server, PartitionId) {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, options);
    let id = create(&server, 1);
    server.set_options(id, LogOptions { durability, ..LogOptions::default() });
    (1..=40).for_each(|number| assert!(append(&server, id, numbered(number, LARGE)).is_ok()));
    wait_for_checkpoint(&server);
    (world, server, id)
}

fn wait_for_checkpoint(server: &Server) {
    server.runner.run_for(Duration::from_secs(6)).unwrap();
}

fn assert_refused(server: &Server, id: PartitionId) {
    let [first, later] = [100, 101].map(|number| append(server, id, numbered(number, LARGE)).unwrap_err());
    assert!(first.to_string().contains("deleted or moved"), "{first}");
    assert!(later.to_string().contains("Put the files back"), "{later}");
}

/// The entries of a directory, as the shell expands `*`.
fn names_in(server: &Server, dir: &str) -> Vec<String> {
    let entries = server.runner.io(0).driver().list_dir(dir.as_ref()).unwrap();
    entries.into_iter().map(|entry| entry.name).collect()
}

#[test]
fn no_commit_to_an_unlinked_journal_is_acknowledged() {
    for durability in [Durability::Disk, Durability::Os] {
        let (world, server, id) = started(&engine_options(1), durability);
        for name in names_in(&server, "/data").iter().filter(|name| name.starts_with("thalweg-journal.")) {
            world.remove(format!("/data/{name}")).unwrap();
        }
        assert_refused(&server, id);
    }
}

#[test]
fn no_direct_append_to_an_unlinked_segment_is_acknowledged() {
    for shared_syncs in [SharedSyncs::Never, SharedSyncs::Always] {
        let options = EngineOptions { direct_bytes_min: LARGE as u64, shared_syncs, ..engine_options(1) };
        let (world, server, id) = started(&options, Durability::Disk);
        let journaled = || server.log(id).unwrap().volume().journal(Lane::Durable).committed_bytes();
        let before = journaled();
        append(&server, id, numbered(41, LARGE)).unwrap();
        assert_eq!(journaled(), before, "the log does not bypass the journal");
        world.remove(PARTITION).unwrap();
        assert_refused(&server, id);
    }
}

/// A checkpoint counted the flush to the unlinked segment, and freed the only copy of the records.
#[test]
fn the_journal_keeps_the_records_of_a_partition_that_is_moved_to_another_file_system() {
    let (world, server, id) = started(&engine_options(1), Durability::Disk);
    for name in names_in(&server, PARTITION) {
        world
            .put_file(format!("/copy/{name}"), &world.read_file(format!("{PARTITION}/{name}")).unwrap())
            .unwrap();
    }
    world.remove(PARTITION).unwrap();
    append(&server, id, numbered(41, LARGE)).unwrap();
    wait_for_checkpoint(&server);
    assert_refused(&server, id);
    drop(server);
    let world = world.process_kill();
    world.rename("/copy", PARTITION).unwrap();
    assert_eq!(ids(&Server::start(&world, &engine_options(1)), id), (1..=41).collect::<Vec<_>>());
}

/// Checkpoints went to the emptied directory, and freed the journal's files in the new one.
#[test]
fn contents_that_are_moved_within_the_file_system_keep_all_acknowledged_records() {
    let (world, server, id) = started(&engine_options(1), Durability::Disk);
    for name in names_in(&server, "/data") {
        world.rename(format!("/data/{name}"), format!("/new/{name}")).unwrap();
    }
    append(&server, id, numbered(41, LARGE)).unwrap();
    wait_for_checkpoint(&server);
    assert_refused(&server, id);
    drop(server);
    let options = EngineOptions { dirs: vec!["/new".into()], ..engine_options(1) };
    assert_eq!(ids(&Server::start(&world.process_kill(), &options), id), (1..=41).collect::<Vec<_>>());
}
