//! Invariants that hold at every moment.

use std::rc::Rc;

use thalweg_engine_core::log::Log;

use crate::cluster::Cluster;
use crate::control::State;
use crate::history::Partition;
use crate::workload::producer::watch_leader;

const WATCH_INTERVAL_MS: u64 = 200;

/// The time limit for a leadership handover. It exceeds any other fault, and any timeout that the handover
/// can run into.
const HANDOVER_TIME_MAX_MS: u64 = 90_000;

/// Checks the invariants of a partition state that the control plane has just written.
pub fn state_change(cluster: &Cluster, partition: &Partition, before: Option<&State>, now: &State) {
    if let Some(before) = before {
        let least = before.leader_epoch + i32::from(before.leader != now.leader);
        assert!(
            now.leader_epoch >= least,
            "{partition}: an epoch has two leaders, or went back: {before:?}, then {now:?}"
        );
    }
    assert!(!now.isr.is_empty() || cluster.plan.has_elr(), "{partition}: the ISR is empty");
    assert!(
        now.leader == -1 || now.isr.contains(&now.leader),
        "{partition}: the leader is not in the ISR: {now:?}"
    );
    replicas(cluster, partition, now);
}

/// Checks the logs of all replicas periodically, until the task is dropped.
pub async fn watch_replicas(cluster: Rc<Cluster>) {
    loop {
        cluster.sleep_ms(WATCH_INTERVAL_MS).await;
        cluster.observer.states().iter().for_each(|(partition, state)| replicas(&cluster, partition, state));
        super::remote_records(&cluster);
        let early: usize = cluster.brokers().map(|id| cluster.partitions_replicated_early(id)).sum();
        cluster.early.sampled.update(|count| count + early);
    }
}

/// A replica whose log is lost, or known to be corrupt or an older copy, may stay in the ISR until the
/// controller is informed.
fn replicas(cluster: &Cluster, partition: &Partition, state: &State) {
    let mut history = cluster.history.borrow_mut();
    let Some(promises) = history.partitions.get_mut(partition) else { return };
    for id in cluster.brokers() {
        let Some(log) = cluster.log(id, partition).filter(|log| log.corruption().is_none()) else { continue };
        let (start, end, committed) = (log.log_start().get(), log.committed().get(), promises.high_watermark);
        assert!(
            start <= promises.deletable_below || cluster.is_trimmed(id, &log),
            "{partition}: broker {id} has deleted records below {start} that are to be kept"
        );
        promises.has_lost_records |= cluster.plan.loses_records && id == state.leader && end < committed;
        let is_electable = state.isr.contains(&id) || state.elr.contains(&id) && !state.lost.contains(&id);
        let is_older = cluster.has_uncompared_disk(id) || cluster.is_incomplete(id, &log);
        if is_electable && !state.is_outdated && !is_older {
            assert!(
                end >= committed || cluster.plan.loses_records,
                "{partition}: broker {id} is in the ISR or ELR with {end} of {committed} committed records"
            );
            let has_fallen = cluster.plan.loses_records
                && promises.deletions.has_fallen(id, start..end, id == state.leader);
            let deleted_below = promises.deletions.log_start();
            assert!(
                start >= deleted_below || has_fallen || !state.isr.contains(&id),
                "{partition}: records below {deleted_below} were deleted, and broker {id} is in the ISR and starts at {start}"
            );
        }
    }
}

/// Returns a function that checks an OFFSET_OUT_OF_RANGE of `broker`, for a Fetch of `offset` that is sent after this call. A consumer
/// that gets one skips records or reads them again.
pub fn watch_range(
    cluster: &Rc<Cluster>,
    broker: i32,
    partition: &Partition,
    offset: i64,
) -> impl Fn() + use<> {
    let has_offset =
        move |log: &Rc<Log>| (log.log_start().get()..=log.high_watermark().get()).contains(&offset);
    let watched =
        cluster.log(broker, partition).filter(has_offset).as_ref().map(Rc::downgrade).unwrap_or_default();
    // A trimmed replica leads while no other can.
    let is_whole = cluster.log(broker, partition).is_some_and(|log| !cluster.is_trimmed(broker, &log));
    let is_committed = is_whole
        && !cluster.plan.loses_records
        && offset <= cluster.history.borrow_mut().of(partition).high_watermark;
    let has_led_throughout = watch_leader(cluster, broker, partition);
    let (cluster, partition) = (Rc::clone(cluster), partition.clone());
    move || {
        let is_kept = offset >= cluster.history.borrow_mut().of(&partition).deletable_below;
        let must_have_it = is_committed && is_kept && has_led_throughout();
        assert!(
            !must_have_it && !watched.upgrade().as_ref().is_some_and(has_offset),
            "{partition}: broker {broker} answers OFFSET_OUT_OF_RANGE for offset {offset}"
        );
    }
}

/// The control plane has every acknowledged setting.
pub fn settings(cluster: &Cluster) {
    for ((topic, key), (acknowledged, unknown)) in &cluster.history.borrow().settings {
        let stored = cluster.observer.topic_setting(topic, key);
        let holds = stored == *acknowledged || stored.as_ref().is_some_and(|value| unknown.contains(value));
        assert!(
            holds,
            "{key}={acknowledged:?} of topic {topic} was acknowledged, and the control plane has {stored:?}"
        );
    }
}

/// A broker that cannot serve a partition stops leading it, if another replica is in sync.
pub async fn hands_over(cluster: &Cluster, broker: i32, partition: &Partition, why: &str) {
    // A topic that is being deleted has no elections.
    let is_deleted = || cluster.observer.deletions().contains(&partition.topic);
    let clings = |state: State| state.leader == broker && state.isr.len() > 1 && !is_deleted();
    let has_handed_over =
        cluster.within_ms(HANDOVER_TIME_MAX_MS, || !cluster.observer.state(partition).is_some_and(clings));
    assert!(has_handed_over.await, "{partition}: broker {broker} goes on leading although its log {why}");
}
