//! A crash at every step of local retention and of a follower's restart.

use std::rc::Rc;
use std::time::Duration;

use thalweg_engine_core::log::Durability;
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::CrashPoint;

use super::*;
use crate::seeds;

/// Crashes `act` at each of its I/O operations, once by a power loss and once by SIGKILL, and checks the recovered replica.
fn crash_everywhere(
    name: &str,
    prepare: impl Fn() -> Replica + Sync,
    act: impl Fn(&Replica) + Sync,
    check: impl Fn(Replica) + Sync,
) {
    let whole = prepare();
    let before = whole.world.ops_issued();
    act(&whole);
    let steps = whole.world.ops_issued() - before;
    assert!(steps > 20, "{steps} steps");
    seeds::run_numbered(name, 2 * steps, |number| {
        let replica = prepare();
        replica.world.crash_at(CrashPoint::OpIssued(replica.world.ops_issued() + 1 + number / 2));
        act(&replica);
        assert!(replica.world.is_dead());
        let world = if number % 2 == 0 { replica.world.power_loss() } else { replica.world.process_kill() };
        drop(replica);
        check(start(world));
    });
}

fn local_retention_survives(name: &str, durability: Durability) {
    let prepare = || {
        let options = LogOptions { durability, ..keeping() };
        let replica = start_with(SimWorld::new(SimOptions::new(1)), &in_cluster(), options);
        replica.copy_history();
        replica.export(10);
        replica
    };
    let act = |replica: &Replica| {
        replica.log.set_tiering(Some(SMALLEST));
        replica.log.set_uploaded_end(Offset::new(10));
        let _crashed = replica.server.runner.run_for(Duration::from_secs(3));
    };
    crash_everywhere(name, prepare, act, |replica| {
        let (log_start, local_start) = replica.starts();
        assert!(log_start == 0 && [0, 10].contains(&local_start), "{log_start} {local_start}");
        assert!(local_start == 0 || replica.world.read_file("/data/thalweg.tiered").is_some());
        assert_eq!((replica.epochs(), replica.aborted_at(3)), (EPOCHS.to_vec(), vec![(3, 12)]));
        replica.commit();
        for base in (local_start..15).step_by(5) {
            let (bytes, indexes) = replica.export(base);
            assert_eq!(bytes, stored_history()[base as usize..][..5].concat());
            assert_eq!(producers_in(&indexes.producer_snapshot), producers_at(base + 5));
        }
        replica.truncate(10);
        assert_eq!(replica.log.open_transaction_offset(3).map(Offset::get), Some(3));
    });
}

#[test]
fn either_start_moves_durably_before_a_file_is_deleted() {
    let name = "tiering::crashes::either_start_moves_durably_before_a_file_is_deleted";
    local_retention_survives(name, Durability::Disk);
}

#[test]
fn local_retention_is_as_safe_with_durability_os() {
    local_retention_survives(
        "tiering::crashes::local_retention_is_as_safe_with_durability_os",
        Durability::Os,
    );
}

#[test]
fn a_crash_during_a_restart_leaves_the_old_log_or_the_new_one() {
    // Another history, with an aborted transaction where the remote part has none, and a segment at the restart.
    let mut own = [Batch::Plain; 13];
    (own[5], own[8]) = (transactional(7, 0), marker(7, false));
    let prepare = || {
        let replica = fresh();
        replica.copy(&own);
        replica.wait(8);
        replica
    };
    let act = |replica: &Replica| {
        let log = Rc::clone(&replica.log);
        let restart = async move {
            log.restart_after_remote(Offset::ZERO, Offset::new(10), &epoch_file(&EPOCHS), &snapshot_at(10))
                .await
        };
        let _crashed = replica.server.run(replica.log.id(), restart);
    };
    let name = "tiering::crashes::a_crash_during_a_restart_leaves_the_old_log_or_the_new_one";
    crash_everywhere(name, prepare, act, |replica| {
        if replica.starts() == (0, 0) {
            assert_eq!((replica.stored().len(), replica.epochs()), (13, vec![(1, 0)]));
            return assert_eq!(replica.log.open_transaction_offset(3).map(Offset::get), None);
        }
        assert_eq!(
            (replica.starts(), replica.log.end().get(), replica.epochs()),
            ((0, 10), 10, EPOCHS[..2].to_vec())
        );
        let replica = start(after_clean_stop(replica));
        assert_eq!((replica.files(".log"), replica.aborted_at(5)), (vec![10], vec![]));
        replica.try_copy(stored_history()[10..].concat()).unwrap();
        replica.commit();
        let (bytes, indexes) = replica.export(10);
        assert_eq!(bytes, stored_history()[10..15].concat());
        assert_eq!(producers_in(&indexes.producer_snapshot), producers_at(15));
    });
}
