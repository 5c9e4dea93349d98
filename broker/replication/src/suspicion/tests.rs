use super::Illness::{Probation, SlowDisk, Unreachable};
use super::*;

/// Brokers that probe each other in every tick. Broker 1 is the controller.
struct Cluster {
    brokers: BTreeMap<i32, Suspicion>,
    now: Monotonic,
    /// The pairs whose probes get no response, from the first to the second.
    blocked: Vec<(i32, i32)>,
    commit_ms: BTreeMap<i32, u64>,
    verdicts: BTreeMap<i32, Verdict>,
}

impl Cluster {
    fn of(count: i32) -> Cluster {
        let broker = |id| {
            let mut broker = Suspicion::new(Duration::from_millis(1500));
            broker.set_brokers(id, (1..=count).collect());
            (id, broker)
        };
        let (now, blocked, commit_ms, verdicts) = Default::default();
        let mut cluster =
            Cluster { brokers: (1..=count).map(broker).collect(), now, blocked, commit_ms, verdicts };
        cluster.run(2);
        cluster
    }

    fn cut(&mut self, one: i32, others: &[i32]) {
        self.blocked.extend(others.iter().flat_map(|other| [(one, *other), (*other, one)]));
    }

    fn run(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now = self.now.after(HEALTH_TICK);
            let reports = Vec::from_iter(self.brokers.values().map(Suspicion::report));
            for (id, broker) in &mut self.brokers {
                for report in reports.iter().filter(|report| !self.blocked.contains(&(*id, report.broker))) {
                    broker.note_response(report.broker, Some(report.clone()));
                }
                let commit_ms = self.commit_ms.get(id).copied().unwrap_or(0);
                broker.tick(commit_ms >= 250, Duration::from_millis(commit_ms));
                self.verdicts.insert(*id, broker.verdict(Some(1), self.now));
            }
        }
    }

    fn demoted(&self, by: i32) -> Vec<(i32, Illness)> {
        self.verdicts[&by].demoted.clone().into_iter().collect()
    }

    fn isolated(&self) -> Vec<i32> {
        self.verdicts.iter().filter(|(_, verdict)| verdict.is_isolated).map(|(id, _)| *id).collect()
    }
}

#[test]
fn a_broker_that_no_peer_reaches_is_demoted_and_knows_it() {
    let mut cluster = Cluster::of(3);
    cluster.cut(3, &[1, 2]);
    cluster.run(13);
    assert_eq!((cluster.demoted(1), cluster.isolated()), (vec![], vec![]));
    cluster.run(2);
    assert_eq!(
        [1, 2, 3].map(|id| cluster.demoted(id)),
        [vec![(3, Unreachable)], vec![(3, Unreachable)], vec![]]
    );
    assert_eq!(cluster.isolated(), [3]);
}

#[test]
fn a_broker_that_only_reaches_out_learns_from_the_reports_that_it_is_isolated() {
    let mut cluster = Cluster::of(3);
    cluster.blocked = vec![(1, 3), (2, 3)];
    cluster.run(21);
    assert_eq!((cluster.demoted(1), cluster.isolated()), (vec![(3, Unreachable)], vec![3]));
}

#[test]
fn of_a_broken_link_one_end_is_demoted_and_both_stop_waiting_for_each_other() {
    let mut cluster = Cluster::of(3);
    cluster.cut(2, &[3]);
    cluster.run(40);
    assert_eq!((cluster.demoted(1), cluster.isolated()), (vec![(3, Illness::Unlinked)], vec![]));
    assert_eq!([1, 2, 3].map(|id| Vec::from_iter(cluster.verdicts[&id].avoided.clone())), [[3], [3], [2]]);
}

#[test]
fn of_two_racks_that_do_not_reach_each_other_one_is_demoted() {
    for (one, other, demoted) in [
        (&[1, 4][..], &[2, 5][..], &[2, 5][..]),
        (&[1, 5], &[2, 4], &[1, 5]),
        (&[1, 4, 7], &[2, 5, 6], &[1, 4, 7]),
        (&[2, 6, 7], &[4, 5], &[4, 5]),
    ] {
        let mut cluster = Cluster::of(*one.iter().chain(other).max().unwrap());
        one.iter().for_each(|id| cluster.cut(*id, other));
        cluster.run(40);
        assert_eq!(cluster.demoted(3), Vec::from_iter(demoted.iter().map(|id| (*id, Illness::Unlinked))));
    }
}

#[test]
fn a_link_that_has_never_worked_counts_as_broken() {
    let mut cluster = Cluster::of(3);
    for (id, other) in [(1, 2), (2, 1)] {
        cluster.brokers.get_mut(&id).unwrap().peers.insert(other, Watched::default());
    }
    cluster.cut(1, &[2]);
    cluster.run(40);
    assert_eq!(cluster.verdicts[&3].unfit_controller, Some(1));
}

#[test]
fn a_broker_that_repeats_its_last_report_is_silent() {
    let mut cluster = Cluster::of(3);
    let last = cluster.brokers.remove(&3).unwrap().report();
    for _ in 0..18 {
        cluster.brokers.values_mut().for_each(|broker| broker.note_response(3, Some(last.clone())));
        cluster.run(1);
    }
    assert_eq!(cluster.demoted(1), [(3, Unreachable)]);
}

#[test]
fn a_probation_ends_while_another_broker_is_ill() {
    let mut cluster = Cluster::of(3);
    cluster.commit_ms.insert(3, 1_000);
    cluster.run(5);
    cluster.commit_ms.clear();
    cluster.run(5);
    assert_eq!(cluster.demoted(1), [(3, Probation)]);
    cluster.commit_ms.insert(2, 5_000);
    cluster.run(5);
    assert_eq!(cluster.demoted(1), [(2, SlowDisk)]);
}

#[test]
fn a_controller_with_a_broken_link_is_replaced_by_the_broker_that_has_none() {
    let unfit = |cluster: &Cluster| {
        [1, 2, 3].map(|id| (cluster.verdicts[&id].unfit_controller, cluster.verdicts[&id].is_unfit))
    };
    for blocked in [vec![(1, 2)], vec![(2, 1)], vec![(1, 2), (2, 1)]] {
        let mut cluster = Cluster::of(3);
        cluster.blocked = blocked;
        cluster.run(30);
        assert_eq!(unfit(&cluster)[2], (None, false));
        cluster.run(10);
        assert_eq!(unfit(&cluster)[2], (Some(1), false));
    }
    let mut cluster = Cluster::of(3);
    cluster.cut(2, &[3]);
    cluster.run(60);
    assert_eq!(unfit(&cluster), [(None, false), (None, true), (None, true)]);
}

#[test]
fn a_broker_is_allowed_the_silence_that_its_own_settings_allow() {
    let mut cluster = Cluster::of(3);
    cluster.brokers.get_mut(&3).unwrap().own.timeout_ms = 10_000;
    cluster.run(1);
    cluster.cut(3, &[1, 2]);
    cluster.run(95);
    assert_eq!(cluster.demoted(1), []);
    cluster.run(10);
    assert_eq!(cluster.demoted(1), [(3, Unreachable)]);
}

#[test]
fn of_two_halves_the_one_with_the_controller_goes_on() {
    let mut cluster = Cluster::of(2);
    cluster.cut(2, &[1]);
    cluster.run(40);
    assert_eq!(
        (cluster.demoted(1), cluster.demoted(2), cluster.isolated()),
        (vec![(2, Unreachable)], vec![], vec![2])
    );
}

#[test]
fn a_killed_broker_is_demoted_at_once_and_has_no_probation() {
    let mut cluster = Cluster::of(3);
    cluster.cut(3, &[1, 2]);
    for id in [1, 1, 2, 2] {
        cluster.brokers.get_mut(&id).unwrap().note_refusal(3);
    }
    cluster.run(1);
    assert_eq!(cluster.demoted(1), [(3, Unreachable)]);
    cluster.blocked.clear();
    cluster.run(2);
    assert_eq!(cluster.demoted(1), []);
}

#[test]
fn a_slow_disk_counts_only_beside_quicker_ones() {
    let mut cluster = Cluster::of(3);
    cluster.commit_ms = [(1, 200), (2, 200), (3, 200)].into();
    cluster.run(5);
    cluster.commit_ms = [(1, 400), (2, 200), (3, 700)].into();
    cluster.run(100);
    assert!((1..=3).all(|id| cluster.demoted(id).is_empty()), "the cluster is overloaded");
    cluster.commit_ms = [(3, 700)].into();
    cluster.run(100);
    assert!((1..=3).all(|id| cluster.demoted(id) == [(3, SlowDisk)]));
}

#[test]
fn the_probation_doubles_so_an_hour_of_flapping_causes_few_changes() {
    let (mut cluster, mut demotions) = (Cluster::of(3), 0);
    for _ in 0..360 {
        demotions += usize::from(cluster.demoted(1).is_empty());
        cluster.cut(3, &[1, 2]);
        cluster.run(20);
        cluster.blocked.clear();
        cluster.run(80);
    }
    assert_eq!((demotions, cluster.demoted(1)), (4, vec![(3, Probation)]));
    cluster.run(3000);
    assert_eq!(cluster.demoted(1), []);
}

#[test]
fn a_broker_that_sends_no_report_is_left_to_its_session() {
    let mut broker = Suspicion::new(Duration::from_millis(1500));
    broker.set_brokers(1, [1, 2].into());
    broker.note_response(2, None);
    (0..100).for_each(|_| broker.tick(false, Duration::ZERO));
    assert_eq!(broker.verdict(Some(2), Monotonic::default()), Verdict::default());
}
