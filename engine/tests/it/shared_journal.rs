//! Shards that share a journal and a checkpoint: what one of them does must neither lose nor hold up the records of another.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use nix::errno::Errno;
use thalweg_engine_core::checkpoint::{self, Checkpoint};
use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::journal::Lane;
use thalweg_engine_core::log::{Durability, LogOptions};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::{Fault, OpKind, SimOptions, SimWorld};

use crate::canary::Canary;
use crate::failing_disks::two_dirs;
use crate::faults::{append, create, ids, keep_appending, numbered, partition};
use crate::hard_links::{append_all, catches};
use crate::harness::{LIMIT, Server, engine_options, small_options};
use crate::relocation::move_to_other_dir;

const SHARDS: u16 = 4;

fn start(world: &SimWorld) -> Server {
    Server::start(world, &engine_options(SHARDS))
}

/// Creates a partition on each shard, in the order of the shards.
fn one_on_each(server: &Server) -> Vec<PartitionId> {
    let shards = server.storages.len() as u16;
    let topic_on =
        |shard| (1..1_000).find(|topic| partition(*topic).owning_shard(shards).0 == shard).unwrap();
    (0..shards).map(|shard| create(server, topic_on(shard))).collect()
}

fn own_files(server: &Server) -> Vec<(String, u64)> {
    let entries = server.runner.io(0).driver().list_dir(Path::new("/data")).unwrap();
    let mut own = Vec::from_iter(entries.into_iter().map(|entry| (entry.name, entry.len)));
    own.retain(|(name, _)| name.starts_with("thalweg-"));
    own.sort();
    own
}

fn running_checkpoint(world: &SimWorld) -> Checkpoint {
    checkpoint::decode(&world.read_file("/data/thalweg-checkpoint.0").unwrap()).unwrap()
}

fn checkpoint_on(server: &Server, id: PartitionId) {
    let volume = server.log(id).unwrap().volume();
    server.run(id, async move { volume.try_checkpointed().await }).unwrap().unwrap();
}

#[test]
fn sixteen_shards_have_the_files_of_one() {
    let [one, many] = [1, 16].map(|shards| {
        let server = Server::start(&SimWorld::new(SimOptions::new(1)), &engine_options(shards));
        for topic in 1..=32 {
            append(&server, create(&server, topic), numbered(1, 1_000)).unwrap();
        }
        server.runner.run_for(Duration::from_secs(12)).unwrap();
        own_files(&server)
    });
    assert_eq!(one, many);
}

#[test]
fn appends_on_sixteen_shards_at_once_take_at_most_two_commits() {
    let server = Server::start(&SimWorld::new(SimOptions::new(2)), &engine_options(16));
    let (all, acknowledged) = (one_on_each(&server), Rc::new(Cell::new(0)));
    let journal = server.storages[0].volumes()[0].journal(Lane::Durable);
    let before = journal.committed_sequence();
    for (shard, id) in all.into_iter().enumerate() {
        let (log, acknowledged) = (server.log(id).unwrap(), Rc::clone(&acknowledged));
        let append = async move {
            log.append(numbered(1, 500)).await.unwrap();
            acknowledged.set(acknowledged.get() + 1);
        };
        server.runner.io(shard).spawn("append", append).detach();
    }
    server.runner.run_until(LIMIT, || acknowledged.get() == 16).unwrap();
    assert!((1..=2).contains(&(journal.committed_sequence() - before)));
}

#[test]
fn a_checkpoint_of_one_shard_keeps_the_commits_of_another() {
    catches(Canary::CheckpointIgnoresOtherShards, || {
        let world = SimWorld::new(SimOptions::new(3));
        let server = start(&world);
        let all = one_on_each(&server);
        append_all(&server, all[2], 1..=3, 3_000);
        append_all(&server, all[0], 1..=3, 3_000);
        checkpoint_on(&server, all[0]);
        let server = start(&world.power_loss());
        assert_eq!([all[0], all[2]].map(|id| ids(&server, id)), [[1, 2, 3]; 2]);
    });
}

#[test]
fn the_cached_journal_keeps_the_commits_of_one_shard_while_another_wraps_it_around() {
    catches(Canary::ReleaseIgnoresOtherShards, || {
        let world = SimWorld::new(SimOptions::new(4));
        let server = start(&world);
        let all = one_on_each(&server);
        all.iter().for_each(|id| {
            server.set_options(*id, LogOptions { durability: Durability::Os, ..small_options() })
        });
        // A stalled write would still reach the segment at the kill.
        let stalled = Fault::stall(Duration::from_secs(60)).on(OpKind::Open);
        world.inject(stalled.path(&server.log(all[2]).unwrap().name().to_string()));
        append_all(&server, all[2], 1..=3, 1_000);
        let acknowledged = keep_appending(&server, all[0], 10_000);
        server.runner.run_for(Duration::from_millis(500)).unwrap();
        let acknowledged = acknowledged.get();
        world.clear_faults();
        let server = start(&world.process_kill());
        assert_eq!(ids(&server, all[2]), [1, 2, 3]);
        assert!(acknowledged > 0 && ids(&server, all[0]).len() as u64 >= acknowledged);
    });
}

/// The journal has 16 MiB. Neither a shard that has never appended nor one that has stopped may keep it from being reused.
#[test]
fn idle_shards_do_not_hold_the_journal_back() {
    let world = SimWorld::new(SimOptions::new(5));
    let server = start(&world);
    let all = one_on_each(&server);
    append_all(&server, all[1], 1..=2, 3_000);
    let began = world.now();
    append_all(&server, all[3], 1..=1_000, 50_000);
    assert!(world.now().since(began) < Duration::from_secs(5), "it has waited for periodic checkpoints");
    let server = start(&world.power_loss());
    assert_eq!((ids(&server, all[1]), ids(&server, all[3]).len()), (vec![1, 2], 1_000));
}

/// Recovery would take the logs that the checkpoint lacks for removed ones.
#[test]
fn the_first_checkpoint_of_one_shard_has_the_logs_of_all() {
    let world = SimWorld::new(SimOptions::new(6));
    let server = start(&world);
    let all = one_on_each(&server);
    server.shutdown().unwrap();
    let world = world.process_kill();
    checkpoint_on(&start(&world), all[1]);
    assert_eq!(Vec::from_iter(running_checkpoint(&world).partitions.iter().map(|it| it.id)), all);
}

#[test]
fn the_checkpoint_is_clean_only_after_the_last_shard_has_stopped_even_if_the_committer_is_the_first() {
    let world = SimWorld::new(SimOptions::new(7));
    let server = start(&world);
    let all = one_on_each(&server);
    for (shard, storage) in server.storages.iter().cloned().enumerate() {
        append_all(&server, all[3], [shard as u64 + 1], 3_000);
        server.runner.run(shard, LIMIT, async move { storage.shutdown().await }).unwrap().unwrap();
        assert_eq!(running_checkpoint(&world).clean, shard == 3);
        let after = start(&world.fork(7).power_loss());
        assert_eq!((ids(&after, all[3]).len(), after.report.clean), (shard + 1, shard == 3));
    }
}

#[test]
fn a_failed_sync_on_one_shard_ends_the_acknowledgements_of_all() {
    let world = SimWorld::new(SimOptions::new(8));
    let server = start(&world);
    let all = one_on_each(&server);
    all.iter().for_each(|id| append_all(&server, *id, [1], 3_000));
    world.inject(
        Fault::error(Errno::EIO).on(OpKind::Sync).path(&server.log(all[2]).unwrap().name().to_string()),
    );
    server.runner.run_for(Duration::from_secs(6)).unwrap();
    for id in &all {
        assert!(matches!(append(&server, *id, numbered(2, 3_000)), Err(AppendError::Fenced { .. })));
    }
    world.clear_faults();
    let server = start(&world.power_loss());
    assert!(all.iter().all(|id| ids(&server, *id) == [1]));
}

#[test]
fn an_append_fails_instead_of_hanging_once_the_committer_is_gone() {
    let server = start(&SimWorld::new(SimOptions::new(9)));
    let id = one_on_each(&server)[1];
    let log = server.log(id).unwrap();
    let appending = server.runner.io(1).spawn("append", async move { log.append(numbered(1, 500)).await });
    (0..5).for_each(|_| drop(server.runner.io(1).step(thalweg_engine_core::io::Park::Poll)));
    server.runner.io(0).shutdown();
    assert!(server.run(id, appending).unwrap().is_err());
}

#[test]
fn the_number_of_journals_may_change_after_a_crash() {
    let mut world = SimWorld::new(SimOptions::new(10));
    for (round, (shards, journals)) in (1..).zip([(4, 4), (4, 1), (6, 2), (3, 3), (16, 1)]) {
        let server = Server::start(&world, &EngineOptions { journals, ..engine_options(shards) });
        for topic in 1..=12 {
            let id = if round == 1 { create(&server, topic) } else { partition(topic) };
            append_all(&server, id, [round], 2_000);
            assert_eq!(ids(&server, id), Vec::from_iter(1..=round));
        }
        world = world.power_loss();
    }
}

fn move_away(server: &Server, id: PartitionId) {
    let (storage, log) = (Rc::clone(server.storage_of(id)), server.log(id).unwrap());
    let (moved, from) = (Rc::clone(&log), log.volume());
    server.run(id, async move { move_to_other_dir(&storage, &moved).await }).unwrap();
    server.runner.run_until(LIMIT, || log.relocation().is_none()).unwrap();
    assert_ne!(log.volume().dir(), from.dir());
}

/// A partition with three batches, which has moved once. Another shard's unsynced log in the same directory keeps their commits needed,
/// whatever checkpoints the partition's own shard writes.
fn held_back_by_another_shard(world: &SimWorld) -> (Server, PartitionId) {
    let server = Server::start(world, &two_dirs(2));
    let all = one_on_each(&server);
    move_away(&server, all[0]);
    if server.log(all[1]).unwrap().volume().dir() != server.log(all[0]).unwrap().volume().dir() {
        move_away(&server, all[1]);
    }
    append_all(&server, all[1], [1], 1_000);
    append_all(&server, all[0], 1..=3, 1_000);
    (server, all[0])
}

fn truncate_to(server: &Server, id: PartitionId, end: i64) {
    let log = server.log(id).unwrap();
    server.run(id, async move { log.truncate_to(Offset::new(end)).await }).unwrap().unwrap();
}

/// Removes the partition, and creates it again in `dir`.
fn create_again(server: &Server, id: PartitionId, dir: &Path) {
    let (storage, name) = (Rc::clone(server.storage_of(id)), server.log(id).unwrap().name().clone());
    let others = Vec::from_iter(two_dirs(2).dirs.into_iter().filter(|other| other != dir));
    let again = async move {
        storage.remove(id).await.unwrap();
        storage.set_cordoned_dirs(&others);
        storage.create(&name, id, small_options().into()).await.unwrap().volume()
    };
    assert_eq!(server.run(id, again).unwrap().dir(), dir);
}

fn after_power_loss(world: &SimWorld, id: PartitionId) -> Vec<u64> {
    ids(&Server::start(&world.power_loss(), &two_dirs(2)), id)
}

#[test]
fn records_that_were_truncated_between_two_moves_do_not_return() {
    catches(Canary::OldEntriesKeptByMove, || {
        let world = SimWorld::new(SimOptions::new(11));
        let (server, id) = held_back_by_another_shard(&world);
        move_away(&server, id);
        truncate_to(&server, id, 1);
        let began = world.now();
        move_away(&server, id);
        assert!(world.now().since(began) < Duration::from_secs(1), "it has waited for a periodic checkpoint");
        assert_eq!(after_power_loss(&world, id), [1]);
    });
}

#[test]
fn a_log_that_is_created_where_its_predecessor_moved_away_from_has_only_its_own_records() {
    catches(Canary::MovedLogForgotten, || {
        let world = SimWorld::new(SimOptions::new(12));
        let (server, id) = held_back_by_another_shard(&world);
        let first = server.log(id).unwrap().volume();
        move_away(&server, id);
        create_again(&server, id, first.dir());
        append_all(&server, id, [9], 1_000);
        assert_eq!(after_power_loss(&world, id), [9]);
    });
}

#[test]
fn the_truncation_of_a_log_that_had_moved_does_not_apply_to_its_successor() {
    catches(Canary::MovesRestarted, || {
        let world = SimWorld::new(SimOptions::new(13));
        let (server, id) = held_back_by_another_shard(&world);
        truncate_to(&server, id, 2);
        create_again(&server, id, server.log(id).unwrap().volume().dir());
        append_all(&server, id, [9], 1_000);
        assert_eq!(after_power_loss(&world, id), [9]);
    });
}

/// It would keep the commits of all other shards needed, and their tombstones on the disk.
#[test]
fn a_shard_whose_only_entry_is_an_amendment_takes_part_in_the_next_checkpoint() {
    let world = SimWorld::new(SimOptions::new(14));
    let server = start(&world);
    let id = one_on_each(&server)[2];
    append_all(&server, id, 1..=3, 1_000);
    server.runner.run_for(Duration::from_secs(12)).unwrap();
    let log = server.log(id).unwrap();
    server.run(id, async move { log.delete_records_durably(Offset::new(1), None).await }).unwrap().unwrap();
    server.runner.run_for(Duration::from_secs(6)).unwrap();
    let journal = server.storages[0].volumes()[0].journal(Lane::Durable);
    assert_eq!(running_checkpoint(&world).needed[0], journal.committed_sequence() + 1);
}

#[test]
fn all_shards_refuse_appends_while_a_commit_finds_the_disk_full() {
    let world = SimWorld::new(SimOptions::new(15));
    let server = start(&world);
    let all = one_on_each(&server);
    world.inject(Fault::error(Errno::ENOSPC).on(OpKind::Write).path("thalweg-journal"));
    let log = server.log(all[1]).unwrap();
    let waiting = server.runner.io(1).spawn("append", async move { log.append(numbered(1, 500)).await });
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    assert!(matches!(append(&server, all[2], numbered(1, 500)), Err(AppendError::NoSpace { .. })));
    world.clear_faults();
    server.run(all[1], waiting).unwrap().unwrap();
    server.runner.run_for(Duration::from_secs(1)).unwrap();
    append_all(&server, all[2], [1], 500);
}
