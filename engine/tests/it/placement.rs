//! Which log directory a new partition goes to.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::id::{PartitionId, TopicPartition};
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_sim::{SimOptions, SimWorld};

use crate::faults::partition;
use crate::harness::{Server, engine_options, small_options};

/// Creates all partitions of a topic at once, as the server does. Returns how many each directory has.
fn spread(shards: u16, dirs: usize, partitions: i32) -> Vec<usize> {
    spread_with_cordons(shards, dirs, partitions, 0)
}

/// Like `spread`, but the first `cordoned` directories are cordoned.
fn spread_with_cordons(shards: u16, dirs: usize, partitions: i32, cordoned: usize) -> Vec<usize> {
    spread_in(&SimWorld::new(SimOptions::new(1)), shards, dirs, partitions, cordoned)
}

fn spread_in(world: &SimWorld, shards: u16, dirs: usize, partitions: i32, cordoned: usize) -> Vec<usize> {
    let dirs: Vec<PathBuf> = (0..dirs).map(|number| format!("/disk{number}").into()).collect();
    let options = EngineOptions { dirs: dirs.clone(), journal_bytes_max: 1 << 20, ..engine_options(shards) };
    let server = Server::start(world, &options);
    let ids: Vec<_> = (0..partitions).map(|index| PartitionId { index, ..partition(1) }).collect();
    for id in ids.iter().copied() {
        let storage = Rc::clone(server.storage_of(id));
        storage.set_cordoned_dirs(&dirs[..cordoned]);
        let name = TopicPartition { topic: "wide".into(), partition: id.index };
        let create = async move { drop(storage.create(&name, id, small_options().into()).await.unwrap()) };
        server.runner.io(server.owning_shard(id)).spawn("create", create).detach();
    }
    server.runner.run_for(Duration::from_secs(2)).unwrap();
    let count = |dir| ids.iter().filter(|id| server.log(**id).unwrap().directory().starts_with(dir)).count();
    dirs.iter().map(count).collect()
}

#[test]
fn partitions_that_are_created_together_spread_over_the_directories() {
    assert_eq!(spread(1, 2, 12), [6, 6]);
    assert_eq!(spread(1, 3, 12), [4, 4, 4]);
}

#[test]
fn shards_do_not_all_begin_with_the_same_directory() {
    assert_eq!(spread(4, 2, 2), [1, 1]);
    assert_eq!(spread(4, 2, 12), [6, 6]);
    assert_eq!(spread(2, 4, 4), [1, 1, 1, 1]);
}

#[test]
fn a_cordoned_directory_gets_a_partition_only_if_there_is_no_other() {
    assert_eq!(spread_with_cordons(1, 3, 4, 1), [0, 2, 2]);
    assert_eq!(spread_with_cordons(1, 2, 4, 2), [2, 2]);
}

#[test]
fn a_disk_that_is_three_quarters_full_gets_no_partition_while_another_has_more_room() {
    for (used_mib, counts) in [(10, [2, 2]), (80, [0, 4])] {
        let world = SimWorld::new(SimOptions::new(1));
        for dir in ["/disk0", "/disk1"] {
            world.make_dirs(dir).unwrap();
            world.mount(dir, 100 << 20).unwrap();
        }
        world.put_file("/disk0/other", &vec![1; used_mib << 20]).unwrap();
        assert_eq!(spread_in(&world, 1, 2, 4, 0), counts);
    }
}
