//! Which brokers are ill, on the evidence of the probes that all brokers send each other. Pure.
//!
//! A suspicion only starts a change: safety rests on leader epochs and the metadata store, so a false one costs a leader election.
//!
//! | evidence | verdict |
//! |---|---|
//! | Most other brokers are refused by it, or have had no new report for `broker.probe.timeout.ms`. | demoted |
//! | Its disk is slow, and its commits take several times as long as those of the others. | demoted |
//! | It and another broker have not reached each other for a while. It has the most such links, or the higher id, among those not yet demoted. | demoted, unless another is ill |
//! | It was demoted a short while ago. That probation doubles each time. | demoted, unless another is ill |
//! | It and this broker have not reached each other for a while. | avoided by this broker |
//! | It is the controller, and cannot reach a broker that this one reaches. This one has no broken link. | replaced as the controller |
//! | This broker reaches less than half of the cluster, or half of it without the controller. | in the minority, and judges nobody |
//!
//! A leader drops a demoted or avoided follower from the ISR, down to `min.insync.replicas`. The controller moves leadership away from a
//! demoted broker. If most brokers seem ill, the cluster is overloaded, and only the unreachable ones are demoted.
//!
//! Only brokers that have sent a report, to this one or another, are judged. Any other, such as Kafka's, would not notice that it has been replaced.
//! Silence is counted in this broker's own [ticks](HEALTH_TICK), so one that was frozen or starved does not blame its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thalweg_engine_core::io::Monotonic;

use crate::bounds::{
    COMMIT_PEAK_DECAY, COMMIT_PEAK_MAX, HEALTH_TICK, HEARSAY_TICKS, IMPAIRED_FACTOR, PROBATION_AFTER_SILENCE,
    PROBATION_AFTER_SLOW_DISK, PROBATION_MAX, REFUSALS_OF_A_DEAD_BROKER, STRIKES_KEPT, UNLINKED_TICKS,
};

/// A broker's response to a probe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HealthReport {
    pub broker: i32,
    /// Counts its ticks. Another shard may go on sending the last report of one that the kernel has blocked in a write.
    pub ticks: u64,
    /// The live brokers according to its metadata.
    pub live: BTreeSet<i32>,
    /// The brokers that do not respond to its probes.
    pub unreachable: BTreeSet<i32>,
    pub is_impaired: bool,
    /// How long its slowest recent commits have taken.
    pub commit_ms: u64,
    /// Its `broker.probe.timeout.ms`. It is allowed that much silence, as it is allowed its own session timeout.
    pub timeout_ms: u64,
    /// That timeout of each broker that sends it reports.
    pub reporters: BTreeMap<i32, u64>,
}

/// What this broker concludes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The brokers that should not lead, which may include this one.
    pub demoted: BTreeMap<i32, Illness>,
    /// The followers that this broker's `acks=all` should not wait for.
    pub(crate) avoided: BTreeSet<i32>,
    /// The brokers with which this one has no connection.
    pub cut: BTreeSet<i32>,
    /// The controller, if it has a broken link and this broker has none. The broker at the other end could not even shrink its ISRs.
    pub unfit_controller: Option<i32>,
    /// This broker has a broken link to one that others may reach, so those should be the controller.
    pub is_unfit: bool,
    pub(crate) is_in_minority: bool,
    /// In the minority, under a controller that acts on that.
    pub is_isolated: bool,
    /// Another broker's metadata no longer lists this one.
    pub(crate) is_dropped: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Illness {
    Unreachable,
    SlowDisk,
    /// A coordinator there would not reach all leaders, and not all coordinators would reach a leader there.
    Unlinked,
    /// It is healthy again, for too short a time.
    Probation,
}

#[derive(Default)]
struct Watched {
    report: Option<HealthReport>,
    has_responded: bool,
    silent_ticks: u32,
    refusals: u32,
    /// For how many ticks the probes of one side have failed.
    unlinked_ticks: u32,
}

#[derive(Default)]
struct Probation {
    strikes: u32,
    is_ill: bool,
    until: Monotonic,
}

pub(crate) struct Suspicion {
    own: HealthReport,
    /// The broken links between other brokers, each with the time since which it is broken. The lower id comes first.
    broken_links: BTreeMap<(i32, i32), Monotonic>,
    peers: BTreeMap<i32, Watched>,
    probations: BTreeMap<i32, Probation>,
    commit_peak: Duration,
}

impl Suspicion {
    pub(crate) fn new(timeout: Duration) -> Suspicion {
        Suspicion {
            own: HealthReport {
                timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
                ..HealthReport::default()
            },
            broken_links: BTreeMap::new(),
            peers: BTreeMap::new(),
            probations: BTreeMap::new(),
            commit_peak: Duration::ZERO,
        }
    }

    /// Sets this broker's id and the live brokers.
    pub(crate) fn set_brokers(&mut self, own: i32, live: BTreeSet<i32>) {
        self.peers.retain(|id, _| live.contains(id));
        for id in live.iter().filter(|id| **id != own) {
            self.peers.entry(*id).or_default();
        }
        (self.own.broker, self.own.live) = (own, live);
    }

    /// A peer has responded, with a report unless it sends none.
    pub(crate) fn note_response(&mut self, broker: i32, report: Option<HealthReport>) {
        // The link to a broker may have been broken since either started.
        for (&broker, &timeout_ms) in report.iter().flat_map(|report| &report.reporters) {
            if let Some(peer) = self.peers.get_mut(&broker).filter(|peer| !peer.has_responded) {
                peer.report = Some(HealthReport {
                    broker,
                    timeout_ms,
                    live: self.own.live.clone(),
                    ..HealthReport::default()
                });
            }
        }
        if let Some(peer) = self.peers.get_mut(&broker) {
            let ticks = |report: &Option<HealthReport>| report.as_ref().map(|report| report.ticks);
            let is_repeated = peer.has_responded && report.is_some() && ticks(&report) == ticks(&peer.report);
            let silent_ticks = if is_repeated { peer.silent_ticks } else { 0 };
            *peer = Watched {
                report,
                has_responded: true,
                silent_ticks,
                unlinked_ticks: peer.unlinked_ticks,
                ..Watched::default()
            };
        }
    }

    /// Nothing listens at a peer's address.
    pub(crate) fn note_refusal(&mut self, broker: i32) {
        self.peers.entry(broker).and_modify(|peer| peer.refusals = peer.refusals.saturating_add(1));
    }

    /// Lets one tick pass. The disk is this broker's slowest.
    pub(crate) fn tick(&mut self, is_disk_slow: bool, commit_time: Duration) {
        self.own.ticks += 1;
        let unreachable = self.unreachable();
        for (id, peer) in &mut self.peers {
            let is_unlinked = unreachable.contains(id)
                || peer.report.as_ref().is_some_and(|report| report.unreachable.contains(&self.own.broker));
            peer.unlinked_ticks = if is_unlinked { peer.unlinked_ticks.saturating_add(1) } else { 0 };
            peer.silent_ticks = peer.silent_ticks.saturating_add(1);
        }
        self.commit_peak = self.commit_peak.mul_f32(COMMIT_PEAK_DECAY).max(commit_time.min(COMMIT_PEAK_MAX));
        self.own.commit_ms = u64::try_from(self.commit_peak.max(commit_time).as_millis()).unwrap_or(u64::MAX);
        let responding = self.peers.iter().filter(|(id, _)| !unreachable.contains(id));
        let mut others =
            Vec::from_iter(responding.map(|(_, peer)| peer.report.as_ref().map_or(0, |it| it.commit_ms)));
        others.sort_unstable();
        let usual =
            others.get(others.len() / 2).map(|ms| Duration::from_millis(*ms).saturating_mul(IMPAIRED_FACTOR));
        self.own.is_impaired =
            is_disk_slow && (self.own.is_impaired || usual.is_some_and(|usual| commit_time >= usual));
    }

    pub(crate) fn report(&self) -> HealthReport {
        let unreachable = self.unreachable();
        let heard = self.reports().filter(|(id, peer, _)| peer.has_responded && !unreachable.contains(id));
        let reporters = heard.map(|(id, _, report)| (id, report.timeout_ms)).collect();
        HealthReport { unreachable, reporters, ..self.own.clone() }
    }

    fn reports(&self) -> impl Iterator<Item = (i32, &Watched, &HealthReport)> {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer, peer.report.as_ref()?)))
    }

    fn unreachable(&self) -> BTreeSet<i32> {
        let fails = |peer: &Watched, report: &HealthReport| {
            let timeout = Duration::from_millis(self.own.timeout_ms.max(report.timeout_ms));
            HEALTH_TICK.saturating_mul(peer.silent_ticks) >= timeout || peer.is_dead()
        };
        self.reports().filter(|(_, peer, report)| fails(peer, report)).map(|(id, ..)| id).collect()
    }

    /// `controller` is None unless the active controller is one of the brokers.
    pub(crate) fn verdict(&mut self, controller: Option<i32>, now: Monotonic) -> Verdict {
        let (own, brokers) = (self.report(), 1 + self.reports().count());
        let responding = self.reports().filter(|(id, ..)| !own.unreachable.contains(id));
        let current = Vec::from_iter(responding.map(|(.., report)| report.clone()).chain([own.clone()]));
        let unlinked_for = |ticks| {
            self.reports().filter(move |(_, peer, _)| peer.unlinked_ticks >= ticks).map(|(id, ..)| id)
        };
        let cut = BTreeSet::from_iter(unlinked_for(HEARSAY_TICKS).chain(own.unreachable.iter().copied()));
        let mut avoided = BTreeSet::from_iter(unlinked_for(UNLINKED_TICKS));
        let is_in_minority = 2 * cut.len() > brokers
            || 2 * cut.len() == brokers && controller.is_some_and(|id| cut.contains(&id));
        let is_obeyed =
            controller.is_some_and(|id| id == own.broker || self.reports().any(|(peer, ..)| peer == id));
        let is_dropped = current.iter().any(|it| it.broker != own.broker && !it.live.contains(&own.broker));
        let judged = Vec::from_iter(self.reports().map(|(id, ..)| id).chain([own.broker]));
        let broken = self.lasting_broken_links(&current, now);
        let (giving_way, mut demoted) = (giving_way(broken.clone()), BTreeMap::new());
        for id in judged {
            let votes = current.iter().filter(|report| report.unreachable.contains(&id)).count();
            let illness = match current.iter().any(|report| report.broker == id && report.is_impaired) {
                _ if id != own.broker && 2 * votes > brokers - 1 && !is_in_minority => {
                    Some(Illness::Unreachable)
                }
                true => Some(Illness::SlowDisk),
                false => giving_way.contains(&id).then_some(Illness::Unlinked),
            };
            demoted.extend(self.with_probation(id, illness, now).map(|illness| (id, illness)));
        }
        // The ISR needs those brokers, to do without the ill one.
        let is_ill = |illness: &Illness| matches!(illness, Illness::Unreachable | Illness::SlowDisk);
        if demoted.values().any(is_ill) {
            demoted.retain(|_, illness| is_ill(illness));
        } else if !broken.is_empty() {
            demoted.retain(|_, illness| *illness == Illness::Unlinked);
        }
        if is_in_minority || 2 * demoted.len() > brokers {
            demoted.retain(|_, illness| *illness == Illness::Unreachable);
        }
        avoided.retain(|_| !is_in_minority);
        avoided.extend(demoted.keys().filter(|id| **id != own.broker));
        let is_gone = |id: &i32| demoted.get(id) == Some(&Illness::Unreachable);
        // Beside only one other broker, nobody else could become the controller.
        let is_unfit = brokers > 2 && !cut.iter().all(is_gone);
        Verdict {
            unfit_controller: controller
                .filter(|id| !is_unfit && broken.iter().any(|link| link.contains(id))),
            is_unfit,
            demoted,
            avoided,
            cut,
            is_in_minority,
            is_isolated: is_in_minority && is_obeyed,
            is_dropped,
        }
    }

    /// The links between two other brokers that both respond to this one, but have not reached each other for a while.
    fn lasting_broken_links(&mut self, current: &[HealthReport], now: Monotonic) -> Vec<[i32; 2]> {
        let responds = |id: &i32| *id != self.own.broker && current.iter().any(|report| report.broker == *id);
        let missed =
            current.iter().flat_map(|report| report.unreachable.iter().map(|id| (report.broker, *id)));
        let links = missed
            .filter(|(one, other)| responds(one) && responds(other))
            .map(|(one, other)| (one.min(other), one.max(other)));
        let since = |link| (link, self.broken_links.get(&link).copied().unwrap_or(now));
        self.broken_links = links.map(since).collect();
        let lasting =
            self.broken_links.iter().filter(|(_, since)| now.since(**since) >= HEALTH_TICK * UNLINKED_TICKS);
        lasting.map(|(link, _)| (*link).into()).collect()
    }

    /// A broker whose process has ended gets no probation: it has to catch up after its start anyway.
    fn with_probation(&mut self, broker: i32, illness: Option<Illness>, now: Monotonic) -> Option<Illness> {
        let probation = self.probations.entry(broker).or_default();
        if self.peers.get(&broker).is_some_and(|peer| peer.refusals > 0) {
            (probation.is_ill, probation.until) = (false, Monotonic::default());
            return illness;
        }
        let was_ill = std::mem::replace(&mut probation.is_ill, illness.is_some());
        let first = match illness {
            None => return (now < probation.until).then_some(Illness::Probation),
            Some(Illness::SlowDisk) => PROBATION_AFTER_SLOW_DISK,
            Some(_) => PROBATION_AFTER_SILENCE,
        };
        if !was_ill {
            let is_forgiven = now >= probation.until.after(STRIKES_KEPT);
            probation.strikes = if is_forgiven { 1 } else { probation.strikes.saturating_add(1) };
        }
        probation.until =
            now.after(first.saturating_mul(2_u32.saturating_pow(probation.strikes - 1)).min(PROBATION_MAX));
        illness
    }
}

/// Few brokers without which no link is `broken`. Of two racks that do not reach each other, that is the smaller one.
fn giving_way(mut broken: Vec<[i32; 2]>) -> BTreeSet<i32> {
    let mut chosen = BTreeSet::new();
    loop {
        let mut counts = BTreeMap::<i32, usize>::new();
        broken.iter().flatten().for_each(|id| *counts.entry(*id).or_default() += 1);
        let Some((id, _)) = counts.into_iter().max_by_key(|(id, count)| (*count, *id)) else { return chosen };
        chosen.insert(id);
        broken.retain(|link| !link.contains(&id));
    }
}

impl Watched {
    fn is_dead(&self) -> bool {
        self.refusals >= REFUSALS_OF_A_DEAD_BROKER
    }
}

#[cfg(test)]
mod tests;
