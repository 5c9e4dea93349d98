//! On a CPU-contended core, each journal commit groups more appends, with the same durability guarantee.

use std::rc::Rc;

use thalweg_engine_core::journal::Lane;
use thalweg_engine_sim::{SimOptions, SimWorld};

use crate::faults::{append, create, ids, numbered};
use crate::harness::{Server, engine_options};

/// Counts the commits for `appends` appends, one per reactor turn. They must survive a power loss right after
/// their acknowledgement.
fn commits(appends: u64, is_cpu_contended: bool) -> u64 {
    let world = SimWorld::new(SimOptions { is_cpu_contended, slow: 0.0, ..SimOptions::new(1) });
    let server = Server::start(&world, &engine_options(1));
    let id = create(&server, 1);
    append(&server, id, numbered(0, 100)).unwrap();
    let (io, log) = (server.runner.io(0).clone(), server.log(id).unwrap());
    let journal = log.volume().journal(Lane::Durable);
    let counted = server.run(id, async move {
        let (before, mut running) = (journal.committed_sequence(), Vec::new());
        for number in 1..=appends {
            let log = Rc::clone(&log);
            running.push(io.spawn("append", async move { log.append(numbered(number, 100)).await }));
            io.yield_now().await;
        }
        for append in running {
            append.await.unwrap();
        }
        journal.committed_sequence() - before
    });
    let after = world.power_loss();
    drop(server);
    let server = Server::start(&after, &engine_options(1));
    assert_eq!(ids(&server, id), (0..=appends).collect::<Vec<_>>());
    counted.unwrap()
}

#[test]
fn back_to_back_appends_share_one_commit_under_cpu_contention() {
    assert_eq!((commits(4, true), commits(4, false)), (1, 2));
}

#[test]
fn a_commit_waits_neither_for_a_second_append_nor_for_the_end_of_a_burst() {
    assert_eq!((commits(1, true), commits(30, true)), (1, 2));
}
