//! Partitions, segments and journals behind symbolic links, also on other file systems.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use crate::canary::Canary;
use nix::errno::Errno;
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::TopicPartition;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use crate::faults::{append, create, ids, numbered, partition};
use crate::hard_links::{append_all, catches, files_below, stop};
use crate::harness::{Server, engine_options, small_options};

const FIRST_SEGMENT: &str = "topic1-0/00000000000000000000.log";

/// Topics 1 and 2 have records 1 to 3 each, and `name` has moved from `/data` to `/other`.
fn stopped_with_link(name: &str, is_clean: bool) -> SimWorld {
    let world = SimWorld::new(SimOptions::new(1));
    let server = Server::start(&world, &engine_options(1));
    [1, 2].into_iter().for_each(|topic| append_all(&server, create(&server, topic), 1..=2, 3_000));
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    [1, 2].into_iter().for_each(|topic| append_all(&server, partition(topic), [3], 3_000));
    let world = stop(server, &world, is_clean);
    let (link, target) = (Path::new("/data").join(name), Path::new("/other/disk").join(name));
    world.mount("/other", 1 << 30).unwrap();
    world.rename(&link, &target).unwrap();
    world.symlink(target, link).unwrap();
    world
}

fn try_create(server: &Server, topic: u128) -> Result<(), String> {
    let (id, name) = (partition(topic), TopicPartition { topic: format!("topic{topic}"), partition: 0 });
    let storage = Rc::clone(server.storage_of(id));
    let created = server.run(id, async move { storage.create(&name, id, small_options().into()).await });
    created.unwrap().map(drop).map_err(|error| error.to_string())
}

#[test]
fn a_linked_partition_segment_journal_or_checkpoint_is_followed() {
    catches(Canary::LinksNotFollowed, || {
        for name in ["topic1-0", FIRST_SEGMENT, "thalweg-journal.0.d.0", "thalweg-checkpoint.0"] {
            for is_clean in [true, false] {
                let world = stopped_with_link(name, is_clean);
                let server = Server::start(&world, &engine_options(1));
                append_all(&server, create(&server, 1), 4..=40, 3_000);
                drop(server);
                let found = ids(&Server::start(&world.power_loss(), &engine_options(1)), partition(1));
                assert!(found.iter().copied().eq(1..=40), "{name}, {is_clean}: {found:?}");
            }
        }
    });
}

#[test]
fn a_partition_behind_a_dangling_link_is_offline_until_the_target_returns() {
    catches(Canary::BrokenLinkIgnored, || {
        // The second directory is empty, so a new partition would go there.
        let options = EngineOptions { dirs: vec!["/data".into(), "/second".into()], ..engine_options(1) };
        for name in ["topic1-0", FIRST_SEGMENT, "topic1-0/partition.metadata"] {
            let mut world = stopped_with_link(name, true);
            world.rename("/other/disk", "/other/unmounted").unwrap();
            let before = files_below(&world, "/data/topic1-0");
            for is_clean in [true, false] {
                let server = Server::start(&world, &options);
                let refusal = try_create(&server, 1).unwrap_err();
                assert!(refusal.contains("symbolic link") && refusal.contains("/other/disk"), "{refusal}");
                assert!(server.storages[0].has_broken_links());
                assert_eq!(ids(&server, partition(2)), [1, 2, 3]);
                world = stop(server, &world, is_clean);
            }
            assert!(before == files_below(&world, "/data/topic1-0"));
            world.rename("/other/unmounted", "/other/disk").unwrap();
            assert_eq!(ids(&Server::start(&world, &options), partition(1)), [1, 2, 3], "{name}");
        }
    });
}

#[test]
fn a_dangling_link_to_a_journal_or_checkpoint_refuses_the_start_and_changes_nothing() {
    for name in ["thalweg-journal.0.d.0", "thalweg-checkpoint", "thalweg-checkpoint.0"] {
        let world = stopped_with_link(name, false);
        world.rename("/other/disk", "/other/unmounted").unwrap();
        let before = world.live_image();
        let refusal = format!("{:?}", Server::try_start(&world, &engine_options(1)).err().unwrap());
        assert!(refusal.contains("symbolic link") && before == world.live_image(), "{refusal}");
        world.rename("/other/unmounted", "/other/disk").unwrap();
        assert_eq!(ids(&Server::start(&world, &engine_options(1)), partition(1)), [1, 2, 3]);
    }
}

#[test]
fn a_link_to_the_directory_of_another_partition_is_neither_served_nor_deleted() {
    let world = stopped_with_link("topic1-0", true);
    world.symlink("topic2-0", "/data/topic2-1").unwrap();
    world.symlink("topic2-0", "/data/topic3-0.0123456789abcdef0123456789abcdef-delete").unwrap();
    let server = Server::start(&world, &engine_options(1));
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    assert_eq!(server.storages[0].logs().len(), 2);
    let name = TopicPartition { topic: "topic2".into(), partition: 1 };
    assert!(server.storages[0].check_links(&name).unwrap_err().to_string().contains("the same directory"));
    let world = stop(server, &world, true);
    assert_eq!(ids(&Server::start(&world, &engine_options(1)), partition(2)), [1, 2, 3]);
}

#[test]
fn removing_a_linked_partition_removes_its_link_and_its_files_and_nothing_else() {
    let (world, id) = (stopped_with_link("topic1-0", true), partition(1));
    world.put_file("/other/disk/topic1-0/notes.txt", b"mine").unwrap();
    let server = Server::start(&world, &engine_options(1));
    let storage = Rc::clone(server.storage_of(id));
    server.run(id, async move { storage.remove(id).await }).unwrap().unwrap();
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    assert_eq!(Vec::from_iter(files_below(&world, "/other").into_values()), [b"mine"]);
    assert_eq!(server.runner.io(0).driver().list_links("/data".as_ref()).unwrap(), []);
    assert_eq!(ids(&server, create(&server, 1)), []);
}

#[test]
fn a_linked_partition_moves_to_another_log_directory() {
    let (world, id) = (stopped_with_link("topic1-0", true), partition(1));
    let options = EngineOptions { dirs: vec!["/data".into(), "/second".into()], ..engine_options(1) };
    let server = Server::start(&world, &options);
    let storage = Rc::clone(server.storage_of(id));
    server.run(id, async move { storage.relocate(id, Path::new("/second")).await }).unwrap().unwrap();
    server.runner.run_for(Duration::from_secs(20)).unwrap();
    assert!(files_below(&world, "/other").is_empty());
    // Free space on the partition's former disk is irrelevant now.
    world.mount("/other", 0).unwrap();
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    append_all(&server, id, [4], 3_000);
    assert_eq!(ids(&Server::start(&stop(server, &world, false), &options), id), [1, 2, 3, 4]);
}

#[test]
fn a_linked_partition_keeps_the_reserve_of_its_own_disk() {
    let (world, id) = (stopped_with_link("topic1-0", true), partition(1));
    world.mount("/other", 4 << 20).unwrap();
    let server = Server::start(&world, &engine_options(1));
    server.set_options(id, LogOptions { segment_bytes: 8 << 20, ..small_options() });
    let refused =
        (4..1_000).find_map(|number| Some((number, append(&server, id, numbered(number, 20_000)).err()?)));
    let Some((refused, AppendError::NoSpace { dir, .. })) = refused else { panic!("{refused:?}") };
    assert!(dir.starts_with("/other") && refused > 100, "{dir:?} {refused}");
    append_all(&server, partition(2), [4], 20_000);
    let world = stop(server, &world, true);
    assert!(ids(&Server::start(&world, &engine_options(1)), id).into_iter().eq(1..refused));
}

/// The partition's records must not stay in the journal and fill it for all partitions, nor make the next
/// start refuse the log directory.
#[test]
fn a_full_or_failing_other_disk_loses_nothing_and_stops_no_other_partition() {
    for errno in [Errno::ENOSPC, Errno::EIO] {
        let (mut world, id, other) = (stopped_with_link("topic1-0", true), partition(1), partition(2));
        let fail = |world: &SimWorld| world.inject(Fault::error(errno).on(OpKind::Write).path("topic1-0"));
        let mut server = Server::start(&world, &engine_options(1));
        fail(&world);
        append_all(&server, id, [4], 3_000);
        server.set_options(
            other,
            LogOptions { segment_bytes: 8 << 20, message_bytes_max: 1 << 20, ..small_options() },
        );
        append_all(&server, other, 4..=100, 300_000);
        world = stop(server, &world, false);
        fail(&world);
        server = Server::start(&world, &engine_options(1));
        append_all(&server, other, [101], 3_000);
        world = stop(server, &world, false);
        assert_eq!(ids(&Server::start(&world, &engine_options(1)), id), [1, 2, 3, 4], "{errno}");
    }
}
