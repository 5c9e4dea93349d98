//! Whether an eligible leader replica (KIP-966) is still elected after its broker's restart.

use std::cell::Cell;
use std::rc::Rc;

use thalweg_engine_core::runtime::write_clean_stop;
use thalweg_engine_sim::{SimOptions, SimWorld};
use thalweg_lifecycle::StopRequest;
use thalweg_messages::metadata::{PartitionRecord, RegisterBrokerRecord};

use super::fixture::{DIRECTORY, Setup, fencing, partition, run_with, topic};

const PAGE_CACHE: &[(&str, &str)] = &[("durability", "os")];

/// Broker 1 stores one record, and its machine loses power. Returns the disk and the broker epoch.
fn first_run(shuts_down: bool) -> (SimWorld, i64) {
    let (world, stop, epoch) =
        (SimWorld::new(SimOptions::new(1)), StopRequest::default(), Rc::new(Cell::new(-1)));
    let setup =
        Setup { world: Some(world.clone()), broker: PAGE_CACHE, stop: stop.clone(), ..Setup::default() };
    let registered = Rc::clone(&epoch);
    run_with(setup, async move |broker| {
        registered.set(broker.controller.state().brokers[&1].broker_epoch);
        // A controlled shutdown waits for the heartbeats of all unfenced brokers.
        broker
            .write([topic(partition(1, &[1]), &[]), vec![fencing(2, true), fencing(3, true)]].concat())
            .await;
        broker.append(1).await;
        if shuts_down {
            stop.request("test");
            broker.until(|| broker.shard.storage.clean_shutdown_state().is_some()).await;
            write_clean_stop(&broker.shard.io, &[broker.shard.storage.clean_shutdown_state().unwrap()])
                .await
                .unwrap();
        }
    });
    (world.power_loss(), epoch.get())
}

/// The partition has no leader. Brokers 1 and 2 are eligible, and broker 2 is down.
fn restart((world, broker_epoch): (SimWorld, i64)) -> Setup {
    let previous = RegisterBrokerRecord {
        broker_id: 1,
        broker_epoch,
        fenced: true,
        log_dirs: vec![DIRECTORY],
        ..Default::default()
    };
    let state = PartitionRecord {
        eligible_leader_replicas: Some(vec![1, 2]),
        last_known_elr: Some(vec![2]),
        ..partition(-1, &[])
    };
    let records =
        [vec![previous.into(), fencing(2, true)], topic(state, &[("min.insync.replicas", "2")])].concat();
    Setup { world: Some(world), broker: PAGE_CACHE, records, notices_restart: true, ..Setup::default() }
}

#[test]
fn after_a_clean_shutdown_the_replica_leads_with_all_its_records() {
    run_with(restart(first_run(true)), async |broker| {
        broker.until(|| broker.is_leader()).await;
        assert_eq!(broker.log().end().get(), 1);
    });
}

#[test]
fn after_a_crash_the_replica_is_no_longer_eligible() {
    run_with(restart(first_run(false)), async |broker| {
        broker.pause(30).await;
        let state = broker.state();
        assert_eq!((state.elr, state.leader, state.leader_epoch), (vec![2], -1, 5));
    });
}

/// The broker registers as after any clean shutdown, so that its other replicas stay eligible.
#[test]
fn a_replica_whose_log_was_damaged_after_a_clean_shutdown_is_never_elected() {
    let (world, broker_epoch) = first_run(true);
    world.put_file("/data/orders-0/00000000000000000000.log", &[]).unwrap();
    run_with(restart((world, broker_epoch)), async |broker| {
        broker.pause(30).await;
        let state = broker.state();
        assert_eq!((broker.is_marked_lost(), state.leader, state.leader_epoch), (true, -1, 5));
    });
}
