//! The brokers of the model test under a KRaft controller: the ISR changes within a leader epoch, each broker
//! lags behind the metadata log, AlterPartition requests and responses are lost, running brokers are fenced,
//! and brokers return with empty disks.
//!
//! `Leadership` and `Step` are the real code. Every replica that the controller may elect must have all
//! records that consumers have seen.

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_metadata::{IsrOutcome, IsrProposal};
use thalweg_runtime::testing::{Seeds, assert_coverage};

use super::quorum::{Image, Quorum};
use super::{BROKERS, Broker, Message, Role, World, offset};
use crate::canary::Canary;
use crate::proposal::Step;

struct Cluster {
    world: World,
    quorum: Quorum,
    /// For each broker, the index of its image in the metadata log.
    applied: BTreeMap<i32, usize>,
    /// The outcomes of AlterPartition that are on their way to a leader.
    responses: Vec<(i32, IsrProposal, IsrOutcome)>,
    /// The brokers whose last shutdown was clean.
    clean: Vec<i32>,
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        // Followers may fetch uncommitted batches, because a restarted broker never keeps leading in its old epoch.
        let mut world = World::new(seed, true);
        world.messages.clear();
        let quorum = Quorum::new(world.state.clone());
        let mut cluster =
            Cluster { world, quorum, applied: BTreeMap::new(), responses: Vec::new(), clean: Vec::new() };
        (1..=BROKERS).for_each(|id| cluster.apply(id, 0));
        cluster
    }

    fn pick(&mut self, count: usize) -> usize {
        self.world.prng.below(count as u64) as usize
    }

    /// A broker takes its role from one image, as the replica manager does.
    fn apply(&mut self, id: i32, index: usize) {
        self.applied.insert(id, index);
        let (image, now) = (&self.quorum.log[index], self.world.now);
        let broker = self.world.brokers.get_mut(&id).unwrap();
        let (is_same_epoch, high_watermark) =
            (broker.epoch() == image.state.leader_epoch, broker.high_watermark);
        if !is_same_epoch {
            self.world.take_role(id, image.state.clone());
        }
        let broker = self.world.brokers.get_mut(&id).unwrap();
        if let Some(Role::Leads(leadership)) = &mut broker.role {
            leadership.update(image.state.clone());
            leadership.set_min_isr(image.min_isr);
            leadership.update_registrations(|id| image.brokers.get(&id).copied());
            // Restore the high watermark, which `take_role` has advanced without regard to the minimum ISR.
            broker.high_watermark = high_watermark;
            broker.advance_high_watermark(now);
        }
    }

    fn read_log(&mut self, id: i32) {
        let (next, end) = (self.applied[&id] + 1, self.quorum.log.len());
        if next < end && self.world.brokers[&id].runs {
            let index = next + self.pick(end - next);
            self.apply(id, index);
        }
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Alter { from, alteration } => {
                let is_sent = self.world.prng.chance(0.9);
                let outcome = is_sent.then(|| self.quorum.alter(from, &alteration));
                let outcome = outcome.filter(|_| self.world.prng.chance(0.6)).unwrap_or(IsrOutcome::Failed);
                self.responses.push((from, alteration, outcome));
            }
            Message::Fetch { from, broker_epoch, to, epoch, .. } => {
                let registration = self.quorum.log[self.applied[&to]].brokers.get(&from).copied();
                let leader = self.world.brokers.get_mut(&to).unwrap();
                if leader.epoch() == epoch
                    && let Some(Role::Leads(leadership)) = &mut leader.role
                    && leadership.identify(from, broker_epoch, registration)
                {
                    self.world.deliver(message);
                }
            }
            message => self.world.deliver(message),
        }
    }

    fn answer(&mut self, (id, proposal, outcome): (i32, IsrProposal, IsrOutcome)) {
        let broker = self.world.brokers.get_mut(&id).unwrap();
        let Some(Role::Leads(leadership)) = &mut broker.role else { return };
        if !leadership.is_based_on(&proposal) {
            return;
        }
        match Step::after(&outcome, &proposal) {
            Step::AwaitRecord => (),
            Step::Repeat(_) => self.world.messages.push(Message::Alter { from: id, alteration: proposal }),
            Step::Withdraw => leadership.end_proposal(None),
        }
        broker.advance_high_watermark(self.world.now);
    }

    /// Stops a broker. Its fetches in flight are still delivered.
    fn stop(&mut self, id: i32) {
        if self.world.prng.chance(0.4) {
            self.world.commit(id);
            self.clean.push(id);
        }
        let broker = self.world.brokers.get_mut(&id).unwrap();
        broker.cut(offset(broker.committed));
        (broker.runs, broker.role) = (false, None);
        broker.high_watermark =
            i64::try_from(self.world.prng.between(0, broker.high_watermark as u64)).unwrap();
    }

    fn start(&mut self, id: i32) {
        // The last leader never loses its disk here: `lost_log` handles that case, and is not part of this model.
        let image = self.quorum.latest();
        let is_dispensable = image.state.leader != id && image.last_known_leader != Some(id);
        let is_wiped = is_dispensable && self.world.prng.chance(0.3);
        let is_clean = self.clean.contains(&id) && !is_wiped;
        self.clean.retain(|other| *other != id);
        let broker = self.world.brokers.get_mut(&id).unwrap();
        if is_wiped {
            *broker = Broker::default();
        }
        (broker.runs, broker.broker_epoch) = (true, self.quorum.register(id, is_clean));
        // The broker's old requests have a stale broker epoch, and their responses were lost with the connections.
        self.world.messages.retain(|message| !matches!(message, Message::Alter { from: it, .. } | Message::FetchResponse { to: it, .. } if *it == id));
        self.apply(id, self.quorum.log.len() - 1);
        if self.world.prng.chance(0.7) {
            self.quorum.unfence(id);
        }
    }

    fn step(&mut self) {
        let (id, pause) = (1 + self.pick(BROKERS as usize) as i32, self.world.prng.below(400));
        self.world.now = self.world.now.after(Duration::from_millis(pause));
        let runs = self.world.brokers[&id].runs;
        match self.pick(200) {
            0..80 if !self.world.messages.is_empty() => {
                let at = self.pick(self.world.messages.len());
                let message = self.world.messages.remove(at);
                self.deliver(message);
            }
            80..88 if !self.responses.is_empty() => {
                let at = self.pick(self.responses.len());
                let answer = self.responses.remove(at);
                self.answer(answer);
            }
            0..125 => self.world.send_fetch(id),
            125..143 => self.world.produce(),
            143..165 => self.world.commit(id),
            165..177 => self.read_log(id),
            177..181 => self.world.propose_isr(id),
            181..190 if runs => self.quorum.unfence(id),
            181..190 => self.start(id),
            190..192 if runs => self.stop(id),
            190..195 => self.quorum.fence(id),
            195 => {
                let min_isr = 1 + self.pick(BROKERS as usize);
                self.quorum.set_min_isr(min_isr);
            }
            _ => self.world.now = self.world.now.after(Duration::from_secs(self.world.prng.below(40))),
        }
        self.check();
    }

    fn check(&mut self) {
        let image = self.quorum.latest();
        self.world.state = image.state.clone();
        self.world.check();
        let end = self.world.seen.last_key_value().map_or(0, |(last, _)| last + 1);
        for id in image.elr.iter().chain(&image.last_known_leader) {
            assert!(
                offset(self.world.brokers[id].committed) >= end,
                "broker {id} is an eligible leader and lacks what was seen up to {end}"
            );
        }
    }

    /// How many steps of the log satisfy `is_counted`, given the images before and after.
    fn count(&self, is_counted: impl Fn(&Image, &Image) -> bool) -> usize {
        self.quorum.log.windows(2).filter(|pair| is_counted(&pair[0], &pair[1])).count()
    }
}

fn live(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(seed);
    (0..800).for_each(|_| cluster.step());
    cluster
}

#[test]
fn every_electable_replica_has_all_visible_records() {
    let seeds = Seeds {
        package: env!("CARGO_PKG_NAME"),
        test: "simulation::kraft",
        variable: "REPLICA_SEED",
        count: 300,
    };
    let runs = seeds.run(|seed| {
        let cluster = live(seed);
        let same_epoch = cluster.count(|old, new| {
            old.state.leader_epoch == new.state.leader_epoch && old.state.isr != new.state.isr
        });
        let from_elr = cluster
            .count(|old, new| old.state.leader != new.state.leader && old.elr.contains(&new.state.leader));
        (cluster.world.seen.len(), same_epoch, from_elr)
    });
    assert_coverage("records seen", 4.0, runs.iter().map(|run| run.0));
    assert_coverage("ISR changes within a leader epoch", 2.0, runs.iter().map(|run| run.1));
    assert_coverage("elections from the ELR", 0.3, runs.iter().map(|run| run.2));
}

/// Whether the model detects `canary`. `first_seed` detects it at once, as long as the model is unchanged.
fn is_caught(canary: Canary, first_seed: u64) -> bool {
    canary.activate();
    (first_seed..).take(20_000).any(|seed| std::panic::catch_unwind(|| drop(live(seed))).is_err())
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build has no canaries")]
fn a_high_watermark_that_ignores_the_minimum_isr_is_caught() {
    assert!(is_caught(Canary::HighWatermarkIgnoresMinIsr, 0));
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build has no canaries")]
fn a_fetch_of_an_earlier_incarnation_that_admits_an_empty_replica_is_caught() {
    assert!(is_caught(Canary::StaleBrokerEpochJoinsIsr, 887));
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build has no canaries")]
fn a_leader_that_forgets_an_unanswered_proposal_is_caught() {
    assert!(is_caught(Canary::UnclearProposalForgotten, 5));
}
