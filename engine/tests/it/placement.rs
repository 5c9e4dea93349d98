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
    let dirs: Vec<PathBuf> = (0..dirs).map(|number| format!("/disk{number}").into()).collect();
    let options = EngineOptions { dirs: dirs.clone(), journal_bytes_max: 1 << 20, ..engine_options(shards) };
    let server = Server::start(&SimWorld::new(SimOptions::new(1)), &options);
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
