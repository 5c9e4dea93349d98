//! A model test of one partition with three replicas: messages are lost, delayed and duplicated, brokers
//! crash and restart with only their durable data, the controller resends requests, and replaced leaders keep
//! acting as leaders.
//!
//! `Leadership` and `truncation_offset` are the real code. Logs, the network and the controller are models: the controller does
//! only what a conditional write in ZooKeeper allows. `kraft` runs the same brokers under a KRaft controller.

mod kraft;
mod quorum;

use std::collections::BTreeMap;
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::log::{EpochEnd, EpochHistory};
use thalweg_engine_core::unit::Offset;
use thalweg_engine_sim::Prng;
use thalweg_metadata::IsrProposal;

use crate::divergence::truncation_offset;
use crate::leadership::{Assignment, Leadership};

const BROKERS: i32 = 3;
const LAG_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Record {
    epoch: i32,
    id: u64,
}

#[derive(Default)]
struct Broker {
    runs: bool,
    broker_epoch: i64,
    log: Vec<Record>,
    /// The length of the log prefix that survives a crash.
    committed: usize,
    epochs: EpochHistory,
    high_watermark: i64,
    role: Option<Role>,
}

enum Role {
    Leads(Leadership),
    Follows { leader: i32, epoch: i32 },
}

enum Message {
    LeaderAndIsr(i32, Assignment),
    Fetch {
        from: i32,
        broker_epoch: i64,
        to: i32,
        epoch: i32,
        offset: i64,
        last_epoch: i32,
    },
    FetchResponse {
        to: i32,
        epoch: i32,
        offset: i64,
        last_epoch: i32,
        records: Vec<Record>,
        high_watermark: i64,
        diverging: Option<EpochEnd>,
    },
    Alter {
        from: i32,
        alteration: IsrProposal,
    },
    Altered {
        to: i32,
        epoch: i32,
        now_is: Option<(Vec<i32>, i32)>,
    },
}

fn offset(length: usize) -> i64 {
    i64::try_from(length).unwrap()
}

impl Broker {
    fn append(&mut self, record: Record) {
        self.epochs.assign(record.epoch, offset(self.log.len()));
        self.log.push(record);
    }

    fn cut(&mut self, end: i64) {
        self.log.truncate(usize::try_from(end).unwrap());
        self.committed = self.committed.min(self.log.len());
        self.epochs.truncate_from_end(end);
        self.high_watermark = self.high_watermark.min(end);
    }

    fn epoch(&self) -> i32 {
        match &self.role {
            Some(Role::Leads(leadership)) => leadership.assignment().leader_epoch,
            Some(Role::Follows { epoch, .. }) => *epoch,
            None => -1,
        }
    }

    /// Advances the high watermark if possible.
    fn advance_high_watermark(&mut self, now: Monotonic) {
        if let Some(Role::Leads(leadership)) = &self.role {
            let end = Offset::new(offset(self.committed));
            self.high_watermark = self.high_watermark.max(leadership.high_watermark(end, now).min(end).get());
        }
    }
}

struct World {
    prng: Prng,
    now: Monotonic,
    brokers: BTreeMap<i32, Broker>,
    /// The partition state in ZooKeeper.
    state: Assignment,
    messages: Vec<Message>,
    next_id: u64,
    /// Leaders replicate batches that they may still lose in a crash. Without further rules that is unsafe,
    /// so it serves as a canary.
    replicates_early: bool,
    /// Records that were acknowledged with `acks=all` or visible to a consumer, by offset.
    seen: BTreeMap<i64, Record>,
}

impl World {
    fn new(seed: u64, replicates_early: bool) -> World {
        let all: Vec<i32> = (1..=BROKERS).collect();
        let state = Assignment {
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            isr: all.clone(),
            replicas: all.clone(),
        };
        let brokers = all.iter().map(|id| (*id, Broker { runs: true, ..Broker::default() })).collect();
        let mut world = World {
            prng: Prng::new(seed),
            now: Monotonic(1),
            brokers,
            state,
            messages: Vec::new(),
            next_id: 0,
            replicates_early,
            seen: BTreeMap::new(),
        };
        world.broadcast_state();
        world
    }

    /// The controller sends the current state to every broker.
    fn broadcast_state(&mut self) {
        let orders = self.state.replicas.iter().map(|id| Message::LeaderAndIsr(*id, self.state.clone()));
        self.messages.extend(orders);
    }

    /// The controller checks which brokers are alive, and elects another leader if necessary.
    fn control(&mut self) {
        let runs = |id: &i32| self.brokers[id].runs;
        if self.state.leader >= 0 && runs(&self.state.leader) {
            return;
        }
        let live: Vec<i32> = self.state.isr.iter().copied().filter(runs).collect();
        let state = &mut self.state;
        if live.is_empty() {
            if state.leader < 0 {
                return;
            }
            state.leader = -1;
        } else {
            state.leader = state.replicas.iter().copied().find(|id| live.contains(id)).unwrap();
            state.isr = live;
        }
        state.leader_epoch += 1;
        state.partition_epoch += 1;
        self.broadcast_state();
    }

    fn alter(&mut self, from: i32, alteration: &IsrProposal) {
        let is_current = self.state.leader == from
            && self.state.leader_epoch == alteration.leader_epoch
            && self.state.partition_epoch == alteration.partition_epoch;
        let all_run = alteration.isr.iter().all(|id| self.brokers[id].runs);
        if is_current && all_run {
            self.state.isr.clone_from(&alteration.isr);
            self.state.partition_epoch += 1;
        }
        let now_is = is_current.then(|| (self.state.isr.clone(), self.state.partition_epoch));
        self.messages.push(Message::Altered { to: from, epoch: alteration.leader_epoch, now_is });
    }

    fn take_role(&mut self, id: i32, order: Assignment) {
        let now = self.now;
        let broker = self.brokers.get_mut(&id).unwrap();
        if broker.epoch() >= order.leader_epoch {
            return;
        }
        let end = offset(broker.log.len());
        if order.leader != id {
            broker.role = Some(Role::Follows { leader: order.leader, epoch: order.leader_epoch });
            return;
        }
        broker.epochs.assign(order.leader_epoch, end);
        let end = Offset::new(end);
        match &mut broker.role {
            Some(Role::Leads(leadership)) => leadership.reassign(order, end, now),
            role => {
                *role = Some(Role::Leads(Leadership::begin(id, uuid::Uuid::nil(), order, end, now, LAG_MAX)))
            }
        }
        broker.advance_high_watermark(now);
    }

    /// Responds to a follower as the Fetch handler does.
    fn serve(&mut self, (from, to): (i32, i32), epoch: i32, fetch_offset: i64, last_epoch: i32) {
        let now = self.now;
        let broker = self.brokers.get_mut(&to).unwrap();
        if broker.epoch() != epoch {
            return;
        }
        let given = if self.replicates_early { broker.log.len() } else { broker.committed };
        let end = offset(given);
        let Some(Role::Leads(leadership)) = &mut broker.role else { return };
        let theirs = broker.epochs.end_of(last_epoch, epoch, end);
        let parts = last_epoch >= 0 && (theirs.epoch < last_epoch || theirs.end_offset < fetch_offset);
        let mut records = Vec::new();
        let diverging = parts.then_some(theirs);
        if !parts {
            if fetch_offset > offset(broker.log.len()) {
                return;
            }
            assert!(leadership.record_fetch(from, Offset::new(fetch_offset), Offset::new(end), now));
            let from = usize::try_from(fetch_offset).unwrap();
            let most = from + self.prng.below(4) as usize;
            records.extend_from_slice(broker.log.get(from..given.min(most)).unwrap_or_default());
            broker.advance_high_watermark(now);
        }
        let high_watermark = broker.high_watermark;
        self.messages.push(Message::FetchResponse {
            to: from,
            epoch,
            offset: fetch_offset,
            last_epoch,
            records,
            high_watermark,
            diverging,
        });
        self.propose_isr(to);
    }

    /// The leader proposes another ISR.
    fn propose_isr(&mut self, id: i32) {
        let now = self.now;
        let broker = self.brokers.get_mut(&id).unwrap();
        let (end, high_watermark) =
            (Offset::new(offset(broker.committed)), Offset::new(broker.high_watermark));
        let Some(Role::Leads(leadership)) = &mut broker.role else { return };
        let wanted = leadership.isr_expansion(high_watermark).or_else(|| leadership.isr_shrink(end, now));
        if let Some(alteration) = wanted {
            leadership.begin_proposal(&alteration);
            self.messages.push(Message::Alter { from: id, alteration });
        }
    }

    fn send_fetch(&mut self, id: i32) {
        let broker = &self.brokers[&id];
        let Some(Role::Follows { leader, epoch }) = broker.role else { return };
        if leader >= 0 && broker.runs {
            let last_epoch = broker.epochs.latest().unwrap_or(-1);
            let offset = offset(broker.committed);
            let broker_epoch = broker.broker_epoch;
            self.messages.push(Message::Fetch {
                from: id,
                broker_epoch,
                to: leader,
                epoch,
                offset,
                last_epoch,
            });
        }
    }

    fn deliver(&mut self, message: Message) {
        let to = match &message {
            Message::LeaderAndIsr(to, _)
            | Message::Fetch { to, .. }
            | Message::FetchResponse { to, .. }
            | Message::Altered { to, .. } => Some(*to),
            Message::Alter { .. } => None,
        };
        if to.is_some_and(|to| !self.brokers[&to].runs) {
            return;
        }
        match message {
            Message::LeaderAndIsr(to, order) => self.take_role(to, order),
            Message::Fetch { from, to, epoch, offset, last_epoch, .. } => {
                self.serve((from, to), epoch, offset, last_epoch)
            }
            Message::Alter { from, alteration } => self.alter(from, &alteration),
            Message::Altered { to, epoch, now_is } => {
                let now = self.now;
                let broker = self.brokers.get_mut(&to).unwrap();
                if let Some(Role::Leads(leadership)) = &mut broker.role
                    && leadership.assignment().leader_epoch == epoch
                {
                    leadership.end_proposal(now_is);
                    broker.advance_high_watermark(now);
                }
            }
            Message::FetchResponse {
                to,
                epoch,
                offset: fetch_offset,
                last_epoch,
                records,
                high_watermark,
                diverging,
            } => {
                let broker = self.brokers.get_mut(&to).unwrap();
                let follows = matches!(&broker.role, Some(Role::Follows { epoch: now, .. }) if *now == epoch);
                // There is one connection, so only the response to the latest request counts.
                let position = (offset(broker.committed), broker.epochs.latest().unwrap_or(-1));
                if !follows || (fetch_offset, last_epoch) != position || broker.committed != broker.log.len()
                {
                    return;
                }
                if let Some(theirs) = diverging {
                    let ours = broker.epochs.end_of(theirs.epoch, i32::MAX, fetch_offset);
                    broker.cut(truncation_offset(theirs, ours, Offset::new(fetch_offset)).get());
                } else {
                    records.into_iter().for_each(|record| broker.append(record));
                    broker.committed = broker.log.len();
                    broker.high_watermark =
                        broker.high_watermark.max(high_watermark.min(offset(broker.committed)));
                }
            }
        }
    }

    fn produce(&mut self) {
        let id = 1 + self.prng.below(BROKERS as u64) as i32;
        let broker = self.brokers.get_mut(&id).unwrap();
        if broker.runs && matches!(broker.role, Some(Role::Leads(_))) {
            let epoch = broker.epoch();
            broker.append(Record { epoch, id: self.next_id });
            self.next_id += 1;
        }
    }

    /// Completes a journal commit.
    fn commit(&mut self, id: i32) {
        let now = self.now;
        let broker = self.brokers.get_mut(&id).unwrap();
        if broker.runs {
            broker.committed = broker.log.len();
            broker.advance_high_watermark(now);
        }
    }

    fn crash_or_start(&mut self, id: i32) {
        let high_watermark = self.brokers[&id].high_watermark;
        let stored = i64::try_from(self.prng.between(0, high_watermark as u64)).unwrap();
        let broker = self.brokers.get_mut(&id).unwrap();
        broker.runs = !broker.runs;
        if broker.runs {
            // The broker registers with a new broker epoch, so the controller rejects the previous process's
            // requests. Their responses were lost with the connection.
            self.messages.retain(|message| {
                !matches!(message, Message::Alter { from: it, .. } | Message::Altered { to: it, .. } if *it == id)
            });
            // The controller sends the full state to a broker that registers.
            self.messages.push(Message::LeaderAndIsr(id, self.state.clone()));
            return;
        }
        let end = offset(broker.committed);
        broker.cut(end);
        // The high watermark is checkpointed only periodically.
        broker.high_watermark = stored;
        broker.role = None;
        // Drop the role changes that were on their way to the crashed process.
        self.messages.retain(|message| !matches!(message, Message::LeaderAndIsr(to, _) if *to == id));
        // The broker may restart before the controller detects the crash, and keep leading in the same epoch.
        if self.prng.chance(0.5) {
            self.control();
        }
    }

    fn step(&mut self) {
        self.now = self.now.after(Duration::from_millis(self.prng.below(400)));
        let id = 1 + self.prng.below(BROKERS as u64) as i32;
        match self.prng.below(100) {
            0..50 if !self.messages.is_empty() => {
                let at = self.prng.below(self.messages.len() as u64) as usize;
                // Role changes stay in order for each broker.
                let at = match &self.messages[at] {
                    Message::LeaderAndIsr(to, _) => {
                        let same = |message: &Message| matches!(message, Message::LeaderAndIsr(other, _) if other == to);
                        self.messages.iter().position(same).unwrap()
                    }
                    _ => at,
                };
                let message = self.messages.remove(at);
                self.deliver(message);
            }
            50..52 if !self.messages.is_empty() => {
                // The message is lost. Only the controller retries.
                let at = self.prng.below(self.messages.len() as u64) as usize;
                if !matches!(
                    self.messages[at],
                    Message::LeaderAndIsr(..) | Message::Alter { .. } | Message::Altered { .. }
                ) {
                    self.messages.remove(at);
                }
            }
            52..72 => self.send_fetch(id),
            72..83 => self.produce(),
            83..94 => self.commit(id),
            94..97 => self.propose_isr(id),
            97 => self.crash_or_start(id),
            98 => self.control(),
            _ => self.now = self.now.after(Duration::from_secs(self.prng.below(40))),
        }
        self.check();
    }

    fn check(&mut self) {
        for (id, broker) in self.brokers.iter().filter(|(_, broker)| broker.runs) {
            let visible = usize::try_from(broker.high_watermark).unwrap();
            for (at, record) in broker.log[..visible.min(broker.log.len())].iter().enumerate() {
                let seen = self.seen.entry(offset(at)).or_insert(*record);
                assert_eq!(seen, record, "offset {at} is another record on broker {id} than consumers saw");
            }
        }
        // Every replica that may be elected has all records that were seen.
        let end = self.seen.last_key_value().map_or(0, |(last, _)| last + 1);
        for id in &self.state.isr {
            let broker = &self.brokers[id];
            assert!(
                offset(broker.committed) >= end,
                "broker {id} is in sync and lacks what was seen up to {end}"
            );
        }
        for (one, other) in [(1, 2), (2, 3), (1, 3)] {
            let (one, other) = (&self.brokers[&one].log, &self.brokers[&other].log);
            let same = one.iter().zip(other).rposition(|(a, b)| a.epoch == b.epoch);
            let same = same.map_or(0, |last| last + 1);
            assert_eq!(one[..same], other[..same], "one epoch, two histories");
        }
    }
}

/// Runs one seed. Returns the number of visible records and the number of epochs.
fn live(seed: u64, replicates_early: bool) -> (usize, i32) {
    let mut world = World::new(seed, replicates_early);
    (0..800).for_each(|_| world.step());
    (world.seen.len(), world.state.leader_epoch)
}

#[test]
fn visible_records_survive_every_leader_change() {
    use thalweg_runtime::testing::{Seeds, assert_coverage};
    let seeds =
        Seeds { package: env!("CARGO_PKG_NAME"), test: "simulation", variable: "REPLICA_SEED", count: 1_000 };
    let runs = seeds.run(|seed| live(seed, false));
    assert_coverage("records seen", 4.0, runs.iter().map(|(records, _)| *records));
    assert_coverage("leader epochs", 0.7, runs.iter().map(|(_, epochs)| *epochs as usize));
}

/// A follower truncates, and fetches up to the same offset again. The response to a repeat of its first fetch arrives only then.
#[test]
fn a_late_diverging_response_does_not_truncate_again() {
    live(505_774, false);
}

#[test]
fn a_leader_that_replicates_uncommitted_batches_is_caught() {
    let is_caught = |seed| std::panic::catch_unwind(|| live(seed, true)).is_err();
    assert!((0..1_000).any(is_caught), "the simulation sees nothing");
}
