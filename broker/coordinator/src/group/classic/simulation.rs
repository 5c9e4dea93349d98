//! Simulates a classic group under seeded random events: clients join, sync, send heartbeats, leave, go
//! silent and return, writes are delayed or fail, and time jumps. The invariants are checked after every
//! event. Once all clients are silent, timeouts alone must end any rebalance.
//!
//! A failure prints its seed; `GROUP_SEED=N cargo test -p thalweg-coordinator group::classic::simulation` replays it.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::io::Monotonic;
use uuid::Uuid;

use super::*;
use crate::group::GroupError;
use crate::offset::Offsets;
use crate::runtime::StoreError;

const SEEDS: u64 = 300;
const STEPS: usize = 600;
const CLIENTS: usize = 12;
const MEMBERS_MAX: usize = 8;

/// A SplitMix64 random number generator.
struct Prng(u64);

impl Prng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }

    fn one_in(&mut self, chances: usize) -> bool {
        self.below(chances) == 0
    }
}

/// The state of a simulated client.
#[derive(Default, Clone)]
struct Client {
    member_id: StrBytes,
    generation: i32,
    is_leader: bool,
    others: Vec<StrBytes>,
    instance_id: Option<StrBytes>,
    /// The client's request that is waiting for a response.
    waits: Option<Ticket>,
}

struct World {
    group: Group,
    offsets: Offsets,
    prng: Prng,
    now: Monotonic,
    clients: Vec<Client>,
    tickets: HashMap<Ticket, usize>,
    answered: HashSet<Ticket>,
    next_ticket: u64,
    stores: VecDeque<StoreId>,
    generation: i32,
    leaders: BTreeMap<i32, StrBytes>,
}

impl World {
    fn new(seed: u64) -> World {
        let limits = Limits {
            members_max: MEMBERS_MAX,
            member_bytes_max: 1 << 20,
            initial_delay: Duration::from_millis(100),
        };
        let mut prng = Prng(seed);
        let client = |index: usize| Client {
            generation: -1,
            instance_id: prng.one_in(3).then(|| StrBytes::from_string(format!("static-{}", index % 3))),
            ..Client::default()
        };
        World {
            group: Group::new(limits),
            offsets: Offsets::default(),
            clients: (0..CLIENTS).map(client).collect(),
            prng,
            now: Monotonic(1),
            tickets: HashMap::new(),
            answered: HashSet::new(),
            next_ticket: 0,
            stores: VecDeque::new(),
            generation: 0,
            leaders: BTreeMap::new(),
        }
    }

    fn clock(&self) -> Clock {
        Clock { now: self.now, wall_ms: i64::try_from(self.now.0 / 1_000_000).unwrap() }
    }

    fn ticket(&mut self, client: usize) -> Ticket {
        self.next_ticket += 1;
        let ticket = Ticket { shard: ShardId(0), number: self.next_ticket };
        self.tickets.insert(ticket, client);
        self.clients[client].waits = Some(ticket);
        ticket
    }

    fn identity(&self, client: usize) -> Identity {
        let client = &self.clients[client];
        Identity {
            member_id: client.member_id.clone(),
            instance_id: client.instance_id.clone(),
            generation: client.generation,
        }
    }

    fn step(&mut self) {
        let client = self.prng.below(CLIENTS);
        let busy = self.clients[client].waits.is_some();
        match self.prng.below(10) {
            0..=2 if !busy || self.prng.one_in(10) => self.join(client),
            3..=4 if !busy => self.sync(client),
            5 if !busy => self.beat(client),
            6 if self.prng.one_in(3) => self.leave(client),
            7 => self.store(),
            8 => self.pass_up_to(400),
            9 if self.prng.one_in(4) => self.pass_up_to(20_000),
            _ => self.commit(client),
        }
        self.check();
    }

    fn join(&mut self, client: usize) {
        let ticket = self.ticket(client);
        let kind = if self.prng.one_in(20) { "connect" } else { "consumer" };
        let mut protocols = vec![(StrBytes::from_static_str("range"), Bytes::from_static(b"\0\0\0\0\0\0"))];
        if self.prng.one_in(2) {
            protocols.insert(0, (StrBytes::from_static_str("sticky"), Bytes::from_static(b"\0\0\0\0\0\0")));
        }
        let who = &self.clients[client];
        let join = Join {
            member_id: who.member_id.clone(),
            instance_id: who.instance_id.clone(),
            client_id: StrBytes::from_static_str("c"),
            client_host: StrBytes::from_static_str("/h"),
            session_timeout_ms: 6_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: StrBytes::from_static_str(kind),
            protocols,
            requires_member_id: self.prng.one_in(2) && who.instance_id.is_none(),
            can_skip_assignment: self.prng.one_in(2),
            random_id: Uuid::from_u64_pair(self.prng.next(), self.prng.next()),
        };
        let fits = self.fits(&join);
        let mut out = Vec::new();
        self.group.join(self.clock(), ticket, join, &mut out);
        for action in &out {
            if let Action::RespondToJoin(answered, joined) = action
                && *answered == ticket
                && joined.error == Some(GroupError::InconsistentProtocol)
            {
                assert!(!fits, "refused, and all have one of its protocols");
            }
        }
        self.act(out);
    }

    /// Whether the join has the group's protocol type, and a protocol that every member supports.
    fn fits(&self, join: &Join) -> bool {
        let have = |name: &StrBytes| {
            self.group.members.values().all(|member| member.protocols.iter().any(|(own, _)| own == name))
        };
        self.group.protocol_type.as_ref().is_none_or(|kind| *kind == join.protocol_type)
            && join.protocols.iter().any(|(name, _)| have(name))
    }

    fn sync(&mut self, client: usize) {
        let ticket = self.ticket(client);
        let who = &self.clients[client];
        let assignments = who.others.iter().map(|other| (other.clone(), Bytes::from(other.to_string())));
        let assignments = if who.is_leader { assignments.collect() } else { Vec::new() };
        let sync = Sync { member: self.identity(client), protocol_type: None, protocol: None, assignments };
        let mut out = Vec::new();
        self.group.sync(self.clock(), ticket, sync, &mut out);
        self.act(out);
    }

    fn beat(&mut self, client: usize) {
        let response = self.group.heartbeat(self.clock(), &self.identity(client));
        if matches!(response, Err(GroupError::UnknownMember | GroupError::FencedInstance)) {
            self.clients[client].member_id = StrBytes::new();
        }
    }

    fn leave(&mut self, client: usize) {
        let mut out = Vec::new();
        let _left = self.group.leave(self.clock(), &self.identity(client), &mut out);
        self.clients[client].member_id = StrBytes::new();
        self.act(out);
    }

    fn commit(&mut self, client: usize) {
        if self.group.check_commit(self.clock(), &self.identity(client)).is_ok() {
            let partition = i32::try_from(self.prng.below(4)).unwrap();
            self.offsets.begin("t", partition);
            self.offsets.complete("t", partition, None);
        }
    }

    fn store(&mut self) {
        let Some(id) = self.stores.pop_front() else { return };
        let result = if self.prng.one_in(10) { Err(StoreError::Storage) } else { Ok(()) };
        let mut out = Vec::new();
        self.group.stored(self.clock(), id, result, &mut out);
        self.act(out);
    }

    fn pass_up_to(&mut self, ms: u64) {
        let ms = self.prng.next() % ms;
        self.pass(Duration::from_millis(ms));
    }

    fn pass(&mut self, by: Duration) {
        self.now = self.now.after(by);
        let mut out = Vec::new();
        self.group.tick(self.clock(), &mut out);
        self.act(out);
    }

    fn act(&mut self, out: Vec<Action>) {
        for action in out {
            match action {
                Action::RespondToJoin(ticket, joined) => self.joined(ticket, joined),
                Action::RespondToSync(ticket, synced) => self.synced(ticket, &synced),
                Action::Store(id, record) => {
                    assert_eq!(record.generation, self.group.generation());
                    self.stores.push_back(id);
                }
                Action::TimedOut(member, _) => {
                    assert!(!self.group.members.contains_key(member.as_bytes()), "lost and still there")
                }
            }
        }
    }

    fn answered(&mut self, ticket: Ticket) -> Option<usize> {
        assert!(self.answered.insert(ticket), "answered twice");
        let client = self.tickets.remove(&ticket).expect("nobody asked");
        // The client may have abandoned this request and sent a new one.
        (self.clients[client].waits == Some(ticket)).then(|| {
            self.clients[client].waits = None;
            client
        })
    }

    fn joined(&mut self, ticket: Ticket, joined: Joined) {
        if joined.error.is_none() {
            let leader = self.leaders.entry(joined.generation).or_insert_with(|| joined.leader.clone());
            // A static leader may come back under another id within its generation.
            let same = *leader == joined.leader || joined.leader.starts_with("static-");
            assert!(same, "generation {} has two leaders", joined.generation);
            let leads = joined.leader == joined.member_id;
            assert!(leads || joined.members.is_empty(), "the members are the leader's to know");
        }
        let Some(client) = self.answered(ticket) else { return };
        let who = &mut self.clients[client];
        match joined.error {
            None | Some(GroupError::MemberIdRequired) => {
                who.is_leader = joined.leader == joined.member_id;
                who.member_id = joined.member_id;
                who.generation = joined.generation;
                who.others = joined.members.into_iter().map(|member| member.member_id).collect();
            }
            Some(_) => who.member_id = StrBytes::new(),
        }
    }

    fn synced(&mut self, ticket: Ticket, synced: &Synced) {
        let Some(client) = self.answered(ticket) else { return };
        let who = &self.clients[client];
        if synced.error.is_none() && !synced.assignment.is_empty() {
            // A static member that returns under a new member id keeps the assignment of its instance (KIP-345).
            let is_inherited = who
                .instance_id
                .as_ref()
                .is_some_and(|instance| synced.assignment.starts_with(instance.as_bytes()));
            if !is_inherited {
                assert_eq!(synced.assignment, who.member_id.as_bytes(), "an assignment of somebody else");
            }
        }
    }

    fn check(&mut self) {
        let group = &self.group;
        assert!(group.generation >= self.generation, "the generation went back");
        self.generation = group.generation;
        match &group.leader {
            Some(leader) => assert!(group.members.contains_key(leader.as_bytes()), "a leader that is gone"),
            None => assert!(group.members.is_empty(), "members without a leader"),
        }
        assert_eq!(group.joining, group.members.values().filter(|member| member.joining.is_some()).count());
        assert_eq!(group.member_bytes, group.members.values().map(|member| member.bytes()).sum::<usize>());
        let supported: usize = group.members.values().map(|member| member.protocols.len()).sum();
        assert_eq!(group.protocols.values().sum::<usize>(), supported);
        assert!(group.members.len() <= MEMBERS_MAX + CLIENTS, "more members than there are clients");
        assert!(group.storing.len() <= self.stores.len());
        let waits_itself = |member: &member::Member| member.joining.is_some() || member.syncing.is_some();
        let mut members = group.members.values();
        assert!(
            members.all(|member| member.session_due.is_some() || waits_itself(member)),
            "a member for ever"
        );
        let waits = group.members.values().any(waits_itself);
        assert!(
            !waits || group.due.is_some() || !self.stores.is_empty(),
            "somebody waits and nothing is due"
        );
        if group.phase == Phase::Stable {
            assert!(!group.members.is_empty() && group.window.is_none());
        }
        if group.phase == Phase::Empty {
            assert!(group.members.is_empty());
        }
        assert_eq!(group.phase == Phase::PreparingRebalance, group.window.is_some(), "{:?}", group.phase);
    }

    /// Runs with all clients silent: writes still complete, and time passes.
    fn run_until_idle(&mut self) {
        for _ in 0..200 {
            while !self.stores.is_empty() {
                self.store();
            }
            let Some(due) = self.group.due() else { break };
            self.now = self.now.max(due);
            self.pass(Duration::ZERO);
            self.check();
        }
        assert_eq!(self.group.phase(), Phase::Empty, "a stuck group");
        assert!(self.tickets.is_empty(), "{} were never answered", self.tickets.len());
        assert!(self.group.pending.is_empty() && self.group.statics.is_empty());
        assert!(self.group.is_idle() && self.offsets.is_empty());
    }
}

#[test]
fn a_group_holds_its_invariants_and_is_never_stuck() {
    let seeds = thalweg_runtime::testing::Seeds {
        package: env!("CARGO_PKG_NAME"),
        test: "group::classic::simulation",
        variable: "GROUP_SEED",
        count: SEEDS,
    };
    seeds.run(|seed| {
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        world.run_until_idle();
    });
}

/// The simulation must be able to fail: it detects a response that is dropped.
#[test]
#[should_panic(expected = "never answered")]
fn canary_a_lost_response_is_detected() {
    let mut world = World::new(1);
    world.join(0);
    world.ticket(1);
    world.run_until_idle();
}
