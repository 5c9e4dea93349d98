//! The balancer against a model of a cluster, with the default settings. Each round of the model checks what must always hold.
//!
//! The tests here, of the planner and of [`stop`](crate::stop) are named after the rules and traps of other balancers. These have no test of
//! their own name:
//! - Planning from old reports, or forgetting the moves of a round, overshoots. The tests of a fill and of a relief count the copies.
//! - Healing must need no load statistics. No partition of the dead broker's test has traffic.
//! - A listed replica has not caught up yet. The controller ends a move only by the ISR, and the simulation's audit checks that.
//! - A run leaves no throttle behind, and the operator's stay as they are: the system test `maintenance`.
//! - A limit of zero is refused by the range of its setting, which the configuration's tests cover.
//!
//! These do not apply:
//! - Pacing a broker that returns. Its partitions lack a replica until it has caught up, so only the limit on cold reads slows it. Its
//!   leaderships return last, which the test of a rolling restart checks.
//! - A short copy of a tiered partition. Each move copies all local segments, so a future leader has its local history.
//! - Balancing the directories of one broker. No log moves between them, and a broker's fullest directory limits what it takes.

mod model;

use std::time::Duration;

use thalweg_config::BalancerMode;

use crate::Order;
use crate::message::Phase;
use crate::planner::Reason;
use crate::planner::tests::Random;
use crate::stop::StopRequest;
use model::{GIB, Model};

const fn minutes(count: u64) -> Duration {
    Duration::from_secs(count * 60)
}

fn order() -> Order {
    Order {
        throttle: 50 << 20,
        concurrent_moves: 10,
        tolerance_percent: 10,
        disk_limit_percent: 90,
        rack_aware: true,
        ..Order::default()
    }
}

/// Brokers with these racks, which hold 24 partitions of 1 GiB evenly, after the controller's start has settled.
fn settled(racks: &str) -> Model {
    let mut model = Model::new(racks, 24, 3);
    model.run(minutes(10));
    assert_eq!((model.started.len(), model.status.phase), (0, Phase::Steady));
    model
}

#[test]
fn a_steady_cluster_makes_no_move_in_any_mode() {
    for mode in [None, Some(BalancerMode::Full)] {
        let mut model = settled("abcabc");
        model.config.mode = mode;
        (0..24).for_each(|index| model.write_rates[index] = 1 << 20);
        model.is_growing = false;
        model.run(minutes(60));
        assert_eq!(model.started, []);
    }
}

#[test]
fn a_dead_broker_is_replaced_after_the_delay_on_all_survivors_and_stays_a_member() {
    let mut model = settled("------");
    model.stop(0);
    model.run(minutes(14));
    assert!(model.started.is_empty() && model.status.brokers[0].state.starts_with("down, replaced in"));
    model.run(minutes(10));
    assert_eq!(model.counts()[0], 0);
    assert!(model.counts()[1..].iter().all(|count| (14..=15).contains(count)), "{:?}", model.counts());
    assert!(model.started.len() == 12 && model.brokers[0].is_member && model.status.phase == Phase::Steady);
}

#[test]
fn a_short_return_restarts_the_clock() {
    let mut model = settled("----");
    for _ in 0..3 {
        model.stop(0);
        model.run(minutes(14));
        model.start(0);
        model.run(minutes(1));
    }
    assert_eq!(model.started, []);
}

#[test]
fn a_new_controller_counts_absence_only_from_its_election_and_finishes_the_moves_of_the_last() {
    let mut model = settled("----");
    model.stop(0);
    model.run(minutes(14));
    model.fail_over();
    model.run(minutes(14));
    assert_eq!(model.started, []);
    model.run_until(|model| model.is_moving());
    model.fail_over();
    model.run(minutes(30));
    assert_eq!((model.counts()[0], model.started.len()), (0, 18));
}

#[test]
fn a_declared_maintenance_suspends_the_clock_and_expires() {
    let mut model = settled("----");
    model.permit(StopRequest { maintenance_seconds: 3600, ..StopRequest::default() });
    model.stop(0);
    model.run(minutes(58));
    assert!(model.started.is_empty() && model.status.brokers[0].state.starts_with("in maintenance"));
    model.run(minutes(10));
    assert_eq!(model.counts()[0], 0);
}

#[test]
fn a_maintenance_ends_when_its_broker_is_back_so_that_a_later_crash_is_healed() {
    let mut model = settled("----");
    model.permit(StopRequest { maintenance_seconds: 7200, ..StopRequest::default() });
    for (down, up) in [(30, 2), (30, 6)] {
        model.stop(0);
        model.run(minutes(down));
        model.start(0);
        model.run(minutes(up));
    }
    assert_eq!(model.started, []);
    model.stop(0);
    model.run(minutes(25));
    assert_eq!(model.counts()[0], 0);
}

#[test]
fn the_permit_of_a_broker_that_was_down_already_ends_after_a_minute_and_its_maintenance_stays() {
    let mut model = settled("----");
    model.stop(0);
    model.run(minutes(5));
    model.permit(StopRequest { maintenance_seconds: 3600, ..StopRequest::default() });
    model.round();
    assert!(model.intent.permit.is_some());
    model.run(minutes(2));
    assert!(model.intent.permit.is_none() && model.intent.maintenance.contains_key(&0));
}

#[test]
fn a_broker_that_has_not_returned_from_its_stop_holds_the_rollout_although_it_is_replaced() {
    let next = StopRequest { broker: 1, ..StopRequest::default() };
    for goes_on in [|model: &mut Model| model.start(0), |model: &mut Model| assert!(model.intent.revoke(0))] {
        let mut model = settled("-----");
        model.permit(StopRequest::default());
        model.stop(0);
        model.run_until(|model| model.counts()[0] == 0);
        model.fail_over();
        model.run(minutes(20));
        assert!(model.ask(&next).unwrap_err().starts_with("Broker 0 was stopped with a permit"));
        goes_on(&mut model);
        assert_eq!(model.ask(&next), Ok(()));
    }
}

#[test]
fn a_new_session_of_the_same_process_does_not_end_its_permit() {
    let mut model = settled("----");
    model.permit(StopRequest::default());
    model.brokers[0].epoch = Some(7);
    model.run(minutes(4));
    assert!(model.ask(&StopRequest { broker: 1, ..StopRequest::default() }).is_err());
}

#[test]
fn a_broker_that_has_lost_a_disk_or_misses_the_end_of_a_relief_may_delete_its_former_logs() {
    let mut model = settled("----");
    model.fail_disk(0, 4);
    model.run(minutes(60));
    assert_eq!(model.intent.replaced, [0].into());

    let mut model = settled("-----");
    model.fill_disk(1, 85);
    model.run_until(Model::is_moving);
    model.stop(1);
    model.run(minutes(10));
    assert_eq!(model.intent.replaced, [1].into());
    model.start(1);
    model.run(minutes(60));
    assert_eq!(model.intent.replaced, [].into());
}

#[test]
fn no_new_broker_leads_much_more_than_its_share_while_several_are_filled() {
    for racks in ["---", "abc"] {
        let mut model = settled(racks);
        racks.chars().for_each(|rack| model.join(rack));
        model.run_until(|model| {
            assert!(
                model.leader_counts()[3..].iter().all(|count| *count <= 6),
                "{racks}: {:?}",
                model.leader_counts()
            );
            model.counts() == [12; 6]
        });
    }
}

#[test]
fn the_permit_of_a_broker_whose_disk_is_full_does_not_hold_up_its_relief() {
    let mut model = settled("-----");
    model.permit(StopRequest { broker: 0, ..StopRequest::default() });
    model.fill_disk(0, 85);
    model.run(minutes(1));
    assert_eq!(model.started, []);
    model.fill_disk(0, 99);
    model.run(minutes(1));
    assert!(model.intent.permit.is_some() && model.is_moving());
}

#[test]
fn a_rebalance_fills_no_disk_that_the_relief_would_empty_again() {
    let mut model = settled("---");
    model.join('-');
    model.fill_disk(3, 72);
    model.intent.accept(Order { rebalances: true, ..order() }).unwrap();
    model.run(minutes(30));
    let copies: usize = model.started.iter().map(|one| one.added().count()).sum();
    assert_eq!((model.used_percent(3), copies), (75, model.counts()[3]));
}

#[test]
fn a_maintenance_of_one_broker_does_not_stop_the_relief_of_another() {
    let mut model = settled("------");
    model.permit(StopRequest { maintenance_seconds: 36_000, ..StopRequest::default() });
    model.stop(0);
    model.fill_disk(3, 82);
    model.run(minutes(10));
    assert!(model.used_percent(3) <= 75);
}

#[test]
fn nothing_moves_in_a_wide_outage() {
    let mut model = settled("------");
    [0, 2, 4].into_iter().for_each(|id| model.stop(id));
    model.run(minutes(60));
    assert!(model.started.is_empty() && model.status.phase == Phase::Blocked && model.says("More than 40 %"));
}

#[test]
fn three_replicas_on_three_brokers_cannot_be_healed_until_a_broker_joins() {
    let mut model = settled("---");
    model.stop(0);
    model.run(minutes(20));
    assert!(model.status.phase == Phase::Blocked && model.says("no other broker can take them"));
    model.join('-');
    model.run(minutes(15));
    assert_eq!((model.counts(), model.status.phase), (vec![0, 24, 24, 24], Phase::Steady));
}

#[test]
fn a_lost_rack_costs_copies_only_without_a_spare_replica_and_gets_its_replicas_back() {
    let mut model = settled("abcabc");
    model.partitions[..12].iter_mut().for_each(|one| one.min_isr = 1);
    [2, 5].into_iter().for_each(|id| model.stop(id));
    model.run(minutes(30));
    assert!(model.started.len() == 12 && model.says("A whole rack is away"));
    [2, 5].into_iter().for_each(|id| model.start(id));
    model.run(minutes(30));
    assert!(model.partitions.iter().all(|one| one.replicas.iter().filter(|id| **id % 3 == 2).count() == 1));
    assert_eq!((model.counts(), model.copied_bytes), (vec![12; 6], 24 * GIB));
}

#[test]
fn partitions_with_the_fewest_copies_heal_first_one_replica_at_a_time_and_an_offline_one_is_reported() {
    let mut model = settled("--------");
    [0, 1, 2].into_iter().for_each(|id| model.stop(id));
    let single = model
        .partitions
        .iter()
        .filter(|one| one.leader.is_some() && one.isr.len() == 1)
        .map(|one| one.name.clone());
    let single = Vec::from_iter(single);
    model.run(minutes(40));
    assert!(
        single.contains(&model.started[0].topic_partition)
            && model.started.iter().all(|one| one.copies() == 1)
    );
    assert!(
        model.partitions.iter().all(|one| one.isr.len() == 3 || one.leader.is_none())
            && model.says("without a leader")
    );
}

#[test]
fn the_replicas_of_a_failed_disk_are_restored_although_their_broker_runs() {
    let mut model = settled("----");
    model.fail_disk(0, 6);
    model.run(minutes(25));
    assert!(model.partitions.iter().all(|one| one.is_in_sync()));
    assert_eq!(model.counts()[0], 12);
}

#[test]
fn a_new_broker_is_filled_with_little_more_than_the_least_bytes() {
    for seed in 0..2 {
        let (mut model, mut random) = (Model::new("---", 120, 3), Random(seed));
        model.sizes.iter_mut().for_each(|size| *size = (random.within(1..10) as u64).pow(2) * GIB / 100);
        model.run(minutes(10));
        model.join('-');
        model.run(minutes(4));
        assert!(
            model.started.is_empty() && model.status.phase == Phase::Waiting && model.says("Moves begin in")
        );
        model.run(minutes(40));
        let share = model.sizes.iter().sum::<u64>() * 3 / 4;
        assert_eq!((model.counts(), model.leader_counts()), (vec![90; 4], vec![30; 4]), "seed {seed}");
        assert!(
            model.copied_bytes.abs_diff(share) <= share / 10,
            "seed {seed}: {} of {share}",
            model.copied_bytes
        );
        assert!(model.intent.filling.is_empty() && model.status.phase == Phase::Steady, "seed {seed}");
    }
}

#[test]
fn the_status_is_steady_only_once_a_fill_has_made_its_last_move() {
    let mut model = settled("abc");
    "abc".chars().for_each(|rack| model.join(rack));
    model.run_until(Model::is_moving);
    model.run_until(|model| model.says("The filling of brokers 3, 4, 5 ends"));
    model.run_until(|model| model.status.phase == Phase::Steady);
    let started = model.started.len();
    model.run(minutes(15));
    assert_eq!((model.started.len(), model.intent.filling.len()), (started, 0));
}

#[test]
fn a_broker_that_returns_after_its_replacement_is_filled_again() {
    let mut model = settled("----");
    model.stop(0);
    model.run(minutes(30));
    assert_eq!(model.intent.replaced, [0].into());
    model.start(0);
    model.run(minutes(30));
    assert_eq!((model.counts(), model.intent.replaced.len()), (vec![18; 4], 0));
}

#[test]
fn an_upgraded_or_mixed_cluster_only_advises_until_it_is_told_otherwise() {
    for is_upgraded in [true, false] {
        let mut model = settled("-----");
        (model.intent.is_new_cluster, model.brokers[4].is_older) = (!is_upgraded, !is_upgraded);
        model.stop(0);
        model.run(minutes(30));
        assert!(
            model.started.is_empty()
                && model.status.advised.contains_key(&Reason::Restore)
                && model.says("only advises")
        );
        model.config.mode = Some(BalancerMode::Heal);
        model.run(minutes(30));
        assert_eq!(model.counts()[0], 0);
    }
}

#[test]
fn no_copy_begins_during_a_rolling_restart() {
    for asks in [true, false] {
        let mut model = settled("----");
        model.join('-');
        for id in (0..4).cycle().take(12) {
            if asks {
                model.permit(StopRequest { broker: id as i32, ..StopRequest::default() });
                model.run(minutes(4));
            }
            model.stop(id);
            model.run(minutes(1));
            model.start(id);
            model.run(minutes(2));
            assert!(model.intent.permit.is_none() && (!asks || model.leader_counts()[id] == 6));
        }
        assert_eq!(model.started, []);
    }
}

#[test]
fn a_broker_that_keeps_restarting_does_not_put_healing_off_for_good() {
    let mut model = settled("------");
    model.stop(0);
    for _ in 0..100 {
        model.stop(3);
        model.run(Duration::from_secs(10));
        model.start(3);
        model.run(Duration::from_secs(10));
    }
    assert_eq!(model.counts()[0], 0);
}

#[test]
fn a_broker_that_is_ill_silent_or_cordoned_receives_nothing() {
    let faults: [fn(&mut model::Broker); 3] =
        [|it| it.is_ill = true, |it| it.is_silent = true, |it| it.is_cordoned = true];
    for fault in faults {
        let mut model = settled("----");
        model.config.mode = Some(BalancerMode::Full);
        model.join('-');
        fault(&mut model.brokers[4]);
        model.stop(0);
        model.run(minutes(60));
        assert_eq!(model.counts(), [0, 24, 24, 24, 0]);
    }
}

#[test]
fn a_full_disk_is_relieved_down_to_the_mark_and_no_further() {
    let mut model = settled("-----");
    model.fill_disk(0, 79);
    model.run(minutes(10));
    assert_eq!(model.started, []);
    model.fill_disk(0, 81);
    model.run(minutes(30));
    assert_eq!((model.used_percent(0), model.started.len()), (75, 6));
}

#[test]
fn nothing_moves_if_every_disk_is_too_full() {
    let mut model = settled("----");
    (0..4).for_each(|id| model.fill_disk(id, 85));
    model.run(minutes(30));
    assert!(
        model.started.is_empty()
            && model.status.phase == Phase::Blocked
            && model.says("no replica can leave")
    );
}

#[test]
fn healing_fills_a_disk_up_to_the_limit_and_names_the_rest() {
    let mut model = settled("---");
    model.join('-');
    model.fill_disk(3, 80);
    model.stop(0);
    model.run(minutes(40));
    assert!(model.used_percent(3) == 90 && model.says("more than 90 % full"), "{}", model.used_percent(3));
}

#[test]
fn a_copy_is_redirected_if_its_target_dies_fills_or_makes_no_progress() {
    let faults: [fn(&mut Model); 3] =
        [|it| it.stop(3), |it| it.fill_disk(3, 96), |it| it.brokers[3].is_stuck = true];
    for fault in faults {
        let mut model = settled("---");
        [0; 3].into_iter().for_each(|_| model.join('-'));
        model.intent.accept(Order { leaving: [0].into(), ..order() }).unwrap();
        model.run_until(|model| model.partitions.iter().any(|one| one.adding().any(|id| id == 3)));
        fault(&mut model);
        model.run_until(|model| model.intent.order.is_none());
        assert_eq!((model.counts()[0], model.counts()[3], model.brokers[0].is_member), (0, 0, false));
    }
}

#[test]
fn a_move_whose_new_replica_the_isr_needs_is_not_cancelled() {
    let mut model = settled("----");
    let moving = &mut model.partitions[0];
    (moving.target, moving.reason, moving.isr) = (Some(vec![3, 1, 2]), Some(Reason::Fill), vec![0, 3]);
    model.intent.is_paused = true;
    assert_eq!(model.decide().cancel, []);
    model.partitions[0].isr = vec![0, 1, 2];
    assert_eq!(model.decide().cancel.len(), 1);
}

#[test]
fn a_pause_cancels_at_once_survives_a_failover_and_what_failed_meanwhile_is_repaired_after_it() {
    let mut model = settled("----");
    model.join('-');
    model.run_until(|model| model.is_moving());
    model.intent.is_paused = true;
    model.round();
    assert!(!model.is_moving());
    let started = model.started.len();
    model.fail_over();
    model.stop(0);
    model.run(minutes(60));
    assert_eq!((model.started.len(), model.status.phase), (started, Phase::Paused));
    model.intent.is_paused = false;
    model.run(minutes(30));
    assert_eq!(model.counts()[0], 0);
}

#[test]
fn off_is_off_but_an_order_still_runs() {
    let mut model = settled("----");
    model.config.mode = Some(BalancerMode::Off);
    model.stop(0);
    model.run(minutes(60));
    assert!(model.started.is_empty() && model.status.advised.is_empty());
    model.intent.accept(Order { leaving: [0].into(), ..order() }).unwrap();
    model.run_until(|model| model.intent.order.is_none());
    assert_eq!(model.counts()[0], 0);
}

#[test]
fn pinned_and_excluded_partitions_move_only_to_heal() {
    for is_excluded in [true, false] {
        let mut model = settled("----");
        model.config.excluded_topics.extend(is_excluded.then(|| "t*".to_owned()));
        model.partitions.iter_mut().for_each(|one| one.is_pinned = !is_excluded);
        model.join('-');
        model.run(minutes(30));
        assert!(model.started.is_empty() && model.says("pinned partitions"));
        model.stop(0);
        model.run(minutes(30));
        assert_eq!(model.counts()[0], 0);
    }
}

#[test]
fn another_tools_reassignment_is_left_alone_and_its_cancellation_rests_the_partition() {
    let mut model = settled("-----");
    model.brokers[4].is_stuck = true;
    model.partitions[0].target = Some(vec![4, 1, 2]);
    model.stop(0);
    model.run_until(|model| model.partitions.iter().any(|one| one.reason.is_some()));
    let index = model.partitions.iter().position(|one| one.reason.is_some()).unwrap();
    model.cancel(index);
    model.run(minutes(4));
    assert!(model.partitions[index].target.is_none() && model.partitions[index].replicas.contains(&0));
    model.run(minutes(30));
    assert!(model.partitions[0].target == Some(vec![4, 1, 2]) && model.says("has not started"));
}

#[test]
fn a_copy_gains_on_producers_that_write_faster_than_the_throttle() {
    let mut model = settled("----");
    (model.write_rates[0], model.config.bytes_per_second) = (4 << 20, 1 << 20);
    model
        .intent
        .accept(Order { leaving: [0].into(), throttle: 1 << 20, concurrent_moves: 1, ..order() })
        .unwrap();
    model.run_until(|model| !model.partitions[0].holders().any(|id| id == 0));
}

#[test]
fn the_pace_halves_only_on_the_broker_whose_producers_suffer_and_rises_slowly() {
    let mut model = settled("---");
    model.join('-');
    model.run_until(|model| model.status.brokers.get(3).is_some_and(|new| new.pace == Some(50 << 20)));
    model.brokers[0].is_slow = true;
    model.round();
    let paces = |model: &Model| [0, 1].map(|id| model.status.brokers[id].pace.unwrap() / ((50 << 20) / 16));
    assert_eq!(paces(&model), [8, 16]);
    model.brokers[0].is_slow = false;
    (0..8).for_each(|_| model.round());
    assert_eq!(paces(&model), [8, 16]);
    model.round();
    assert_eq!(paces(&model), [9, 16]);
}

#[test]
fn the_estimate_follows_the_bytes_and_not_the_number_of_partitions() {
    let mut model = Model::new("---", 400, 3);
    model.sizes[20..].fill(0);
    model.join('-');
    model.intent.accept(Order { leaving: [0].into(), ..order() }).unwrap();
    model.run(minutes(1));
    let (estimate, began) = (model.status.seconds_left.unwrap(), model.now);
    model.run_until(|model| model.status.bytes_left == 0);
    let took = (model.now - began).as_secs();
    assert!(estimate.abs_diff(took) <= took / 2, "{estimate} s for {took} s");
}

#[test]
fn full_mode_evens_out_traffic_without_a_copy_and_heal_mode_advises_it() {
    let mut model = settled("---");
    (0..24).for_each(|index| model.write_rates[index] = if index % 3 == 0 { 112_000 } else { 1000 });
    model.is_growing = false;
    model.run(minutes(20));
    assert!(model.started.is_empty() && model.status.advised.contains_key(&Reason::Traffic));
    model.config.mode = Some(BalancerMode::Full);
    model.run(minutes(30));
    let started = model.started.len();
    model.run(minutes(30));
    assert!(
        model.status.brokers.iter().all(|broker| (200_000..400_000).contains(&broker.traffic)),
        "{:?}",
        model.status.brokers
    );
    assert_eq!((model.copied_bytes, model.started.len()), (0, started));
}

#[test]
fn a_single_hot_partition_is_reported() {
    let mut model = settled("---");
    (model.config.mode, model.write_rates[5], model.is_growing) = (Some(BalancerMode::Full), 900_000, false);
    model.run(minutes(30));
    assert!(model.started.is_empty() && model.says("Partitions: t-5."));
}

#[test]
fn orders_raise_rebalance_and_shrink_and_end_by_themselves() {
    let mut model = Model::new("-", 12, 1);
    model.partitions.iter_mut().for_each(|one| one.is_pinned = true);
    [0; 3].into_iter().for_each(|_| model.join('-'));
    let mut carry_out = |order| {
        model.intent.accept(order).unwrap();
        model.run_until(|model| model.intent.order.is_none());
        model.counts()
    };
    assert_eq!(carry_out(Order { factor: Some(3), ..order() }), [12, 8, 8, 8]);
    assert_eq!(carry_out(Order { rebalances: true, ..order() }), [9; 4]);
    assert_eq!(carry_out(Order { leaving: [2, 3].into(), shrinks: true, ..order() }), [12, 12, 0, 0]);
    model.run(minutes(30));
    assert_eq!(model.counts(), [12, 12, 0, 0], "a broker that was decommissioned is not filled again");
}

#[test]
fn a_decommission_without_room_waits_for_it_and_a_cancellation_ends_its_moves() {
    let mut model = settled("---");
    model.intent.accept(Order { leaving: [0].into(), ..order() }).unwrap();
    model.round();
    assert!(model.status.is_order_blocked);
    model.join('-');
    model.run_until(|model| model.is_moving());
    model.intent.cancel(&Order { leaving: [0].into(), ..order() });
    model.round();
    assert!(!model.is_moving() && model.status.cancelled.is_some());
}

/// Restarts, failovers, late reports and growing partitions. Afterwards the load is steady, and so must the cluster become.
#[test]
fn any_history_of_faults_ends_in_a_whole_and_steady_cluster() {
    for seed in 0..4 {
        let mut random = Random(seed);
        let mut model = Model::new(["-----", "abcabc"][random.within(0..2)], 30, 3);
        model.config.mode = [None, Some(BalancerMode::Full)][random.within(0..2)];
        model.sizes.iter_mut().for_each(|size| *size = random.within(0..2048) as u64 * GIB / 1024);
        model.write_rates.iter_mut().for_each(|rate| *rate = (random.within(0..6) as u64).pow(3) * 1000);
        for _ in 0..12 {
            let id = random.within(0..model.brokers.len());
            match random.within(0..6) {
                0 if model.brokers.len() < 8 => model.join_like(id),
                1 => model.fail_over(),
                2 => model.brokers[id].is_silent ^= true,
                _ if model.brokers[id].epoch.is_none() => model.start(id),
                _ => model.stop(id),
            }
            model.run(minutes(random.within(0..25) as u64));
        }
        for id in 0..model.brokers.len() {
            model.brokers[id].is_silent = false;
            model.start(id);
        }
        model.is_growing = false;
        model.run(minutes(90));
        let started = model.started.len();
        model.run(minutes(30));
        assert_eq!(
            (model.started.len(), model.status.phase),
            (started, Phase::Steady),
            "seed {seed}: {:?}",
            &model.started[started..]
        );
        assert!(
            model.partitions.iter().all(|one| one.isr.len() == 3) && !model.says("more racks"),
            "seed {seed}"
        );
    }
}

#[test]
fn evening_out_in_batches_copies_at_most_half_more_than_one_plan_would() {
    for seed in 0..3 {
        let (mut model, mut random) = (Model::new("----", 60, 2), Random(seed));
        model.sizes.iter_mut().for_each(|size| *size = (random.within(1..10) as u64).pow(3) * GIB / 300);
        model.join('-');
        model.config.mode = Some(BalancerMode::Full);
        model.round();
        let at_once = model.status.bytes_left;
        model.run(minutes(90));
        assert!(model.copied_bytes <= at_once * 3 / 2, "seed {seed}: {} for {at_once}", model.copied_bytes);
        assert_eq!(model.status.phase, Phase::Steady, "seed {seed}");
    }
}
