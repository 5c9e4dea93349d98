//! A model test of controllers, brokers and their logs. Brokers crash, pause and restart, some without their
//! logs; reassignments start and are cancelled; sessions expire unnoticed; replaced controllers keep running;
//! requests and responses are lost or delayed.
//!
//! ZooKeeper is modelled as a tree, and a log as a set of records. The invariants: each epoch has one leader;
//! every leader has all acknowledged records; once all brokers are back, they all agree with ZooKeeper.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_engine_sim::Prng;
use thalweg_node_store::{Op, OpReply};
use thalweg_protocol::control::{AlterPartitionRequest, LeaderAndIsrRequest, PartitionAlteration};
use thalweg_zookeeper::tree::Tree;
use uuid::Uuid;

use super::super::node::{self, BrokerNode, StateNode, TopicNode, path};
use super::assignment::Assignment;
use super::outbox::{Message, Name};
use super::partition::{Leadership, Partition};
use super::state::{Change, ReassignmentStep, State};

const TOPIC: &str = "t";
const BROKERS: i32 = 4;
/// The initial replicas of each partition.
const ASSIGNMENT: [[i32; 3]; 2] = [[1, 2, 3], [2, 3, 4]];

/// A partition's state as a broker has received it from the controller.
#[derive(Clone)]
struct Role {
    leader: i32,
    epoch: i32,
    isr: Vec<i32>,
    replicas: Vec<i32>,
    version: i32,
    /// The ISR that the leader has proposed, while the outcome is unknown.
    wanted: Option<Vec<i32>>,
    follows: bool,
}

#[derive(Clone, Default)]
struct Replica {
    log: BTreeSet<u32>,
    role: Option<Role>,
    /// The disk was replaced: the replica reports a storage error until it receives a role in which it is not
    /// in the ISR.
    is_lost: bool,
}

#[derive(Default)]
struct Node {
    is_up: bool,
    session: i64,
    epoch: i64,
    controller_epoch: i32,
    replicas: [Replica; ASSIGNMENT.len()],
}

/// An elected controller, which may have been replaced since.
struct Controller {
    id: i32,
    session: i64,
    fence: i32,
    state: State,
}

struct World {
    seed: u64,
    prng: Prng,
    tree: Tree,
    next_session: i64,
    nodes: BTreeMap<i32, Node>,
    controllers: Vec<Controller>,
    next_record: u32,
    acknowledged: [BTreeSet<u32>; ASSIGNMENT.len()],
    leaders: BTreeMap<(usize, i32), i32>,
    elections: usize,
    moves: usize,
    /// Canary: any live replica is elected, in sync or not.
    is_unclean: bool,
}

impl World {
    fn new(seed: u64) -> World {
        let mut tree = Tree::default();
        let mut ops: Vec<Op> =
            ["/brokers", path::BROKERS, path::TOPICS].into_iter().map(|path| Op::create(path, "")).collect();
        ops.push(Op::create(path::CONTROLLER_EPOCH, "0"));
        let replicas = ASSIGNMENT.map(|replicas| replicas.to_vec());
        let topic = TopicNode::new(Uuid::from_u128(200), &replicas);
        ops.push(Op::create(path::topic(TOPIC), node::write(&topic)));
        ops.push(Op::create(path::partitions(TOPIC), ""));
        tree.multi(0, &ops).unwrap();
        World {
            seed,
            prng: Prng::new(seed),
            tree,
            next_session: 1,
            nodes: (1..=BROKERS).map(|id| (id, Node::default())).collect(),
            controllers: Vec::new(),
            next_record: 0,
            acknowledged: Default::default(),
            leaders: BTreeMap::new(),
            elections: 0,
            moves: 0,
            is_unclean: false,
        }
    }

    /// Registers a broker, after a restart or after its session has expired unnoticed.
    fn register(&mut self, id: i32) {
        if self.tree.get(&path::broker(id)).is_some() {
            return;
        }
        self.next_session += 1;
        self.tree.multi(self.next_session, &[Op::ephemeral(path::broker(id), "")]).unwrap();
        let epoch = self.tree.get(&path::broker(id)).unwrap().1.czxid;
        let node = self.nodes.get_mut(&id).unwrap();
        (node.is_up, node.session, node.epoch) = (true, self.next_session, epoch);
    }

    fn crash(&mut self, id: i32) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.is_up = false;
        node.replicas.iter_mut().for_each(|replica| replica.role = None);
        self.controllers.retain(|ruler| ruler.id != id);
    }

    /// A broker comes back with an empty disk, unless it has the last log of an ISR. The controllers notice the restart at once.
    fn replace_disk(&mut self, id: i32) {
        let has_other = |index: usize| {
            let is_other = |member: &i32| *member != id && !self.nodes[member].replicas[index].is_lost;
            self.leadership(index).is_some_and(|now| now.isr.iter().any(is_other))
        };
        if !(0..ASSIGNMENT.len()).all(has_other) {
            return;
        }
        self.crash(id);
        self.tree.end_session(self.nodes[&id].session);
        self.nodes.get_mut(&id).unwrap().replicas.fill(Replica { is_lost: true, ..Replica::default() });
        self.register(id);
        (0..self.controllers.len()).for_each(|at| self.read_brokers(at));
    }

    fn stand(&mut self, id: i32) {
        let session = self.nodes[&id].session;
        let is_member = self.tree.get(&path::broker(id)).is_some_and(|(_, stat)| stat.owner == session);
        if !self.nodes[&id].is_up || !is_member || self.tree.get(path::CONTROLLER).is_some() {
            return;
        }
        let (data, stat) = self.tree.get(path::CONTROLLER_EPOCH).unwrap();
        let epoch = std::str::from_utf8(data).unwrap().parse::<i32>().unwrap() + 1;
        let ops = [
            Op::ephemeral(path::CONTROLLER, ""),
            Op::set(path::CONTROLLER_EPOCH, epoch.to_string(), stat.version),
        ];
        let fence = stat.version + 1;
        self.tree.multi(session, &ops).unwrap();
        self.elections += 1;
        let state = State::new(id, epoch, "PLAINTEXT".to_owned());
        self.controllers.push(Controller { id, session, fence, state });
    }

    fn leadership(&self, index: usize) -> Option<Leadership> {
        let (data, stat) = self.tree.get(&path::state(TOPIC, index as i32))?;
        Some(Leadership::read(&node::read::<StateNode>("", data).unwrap(), stat.version, stat.mzxid))
    }

    fn topic(&self) -> (TopicNode, i32) {
        let (data, stat) = self.tree.get(&path::topic(TOPIC)).unwrap();
        (node::read("", data).unwrap(), stat.version)
    }

    fn read_brokers(&mut self, at: usize) {
        let ids = self.tree.children(path::BROKERS);
        let found = ids.iter().map(|id| {
            let id: i32 = id.parse().unwrap();
            (id, (self.tree.get(&path::broker(id)).unwrap().1.czxid, BrokerNode::new(&[], None, 0)))
        });
        let found = found.collect();
        self.controllers[at].state.set_brokers(found);
    }

    /// Runs one round of a controller: it reads ZooKeeper and writes its changes. Another controller may be
    /// elected in between.
    fn run_controller_round(&mut self, at: usize) {
        self.read_brokers(at);
        if self.controllers[at].state.topic(TOPIC).is_none() {
            let partitions = self.partitions();
            self.controllers[at].state.set_topic(TOPIC, Uuid::from_u128(200), partitions);
        }
        self.controllers[at].state.set_loaded();
        let mut due = self.controllers[at].state.due();
        if self.is_unclean {
            for change in &mut due {
                let live = |id: &&i32| self.nodes[id].is_up;
                let leader = ASSIGNMENT[change.name.1 as usize].iter().find(live);
                (change.new.leader, change.new.isr) = leader.map_or((-1, vec![1]), |id| (*id, vec![*id]));
            }
        }
        if self.prng.chance(0.1) {
            let candidate = self.prng.between(1, BROKERS as u64) as i32;
            self.stand(candidate);
        }
        if self.write(at, due) {
            let completed_reassignments = self.controllers[at].state.completed_reassignments();
            completed_reassignments.into_iter().all(|step| self.write_move(at, step));
        }
    }

    /// Starts or cancels a reassignment.
    fn reassign(&mut self, at: usize, index: usize) {
        let mut target: Vec<i32> = (1..=BROKERS).filter(|_| self.prng.chance(0.6)).collect();
        if self.prng.chance(0.5) {
            target.reverse();
        }
        let name: Name = (TOPIC.into(), index as i32);
        let target = (!target.is_empty()).then_some(&target[..]);
        if let Ok(step) = self.controllers[at].state.reassign(&name, target) {
            self.write_move(at, step);
        }
    }

    /// Writes a reassignment step. Returns false if this controller has been replaced.
    fn write_move(&mut self, at: usize, step: ReassignmentStep) -> bool {
        let index = step.name.1;
        let (mut topic, version) = self.topic();
        if Assignment::read(&topic, index) != step.before {
            self.read_again(at, &step.name);
            return true;
        }
        step.assigned.write(&mut topic, index);
        let ops = [
            Op::check(path::CONTROLLER_EPOCH, self.controllers[at].fence),
            Op::set(path::topic(TOPIC), node::write(&topic), version),
            Op::set(path::state(TOPIC, index), node::write(&step.new.node()), step.new.version),
        ];
        match self.tree.multi(self.controllers[at].session, &ops) {
            Err(failure) if failure.at == Some(0) => {
                self.controllers.remove(at);
                return false;
            }
            Ok(replies) => {
                let Some(OpReply::Set(stat)) = replies.last() else { unreachable!("the last was a set") };
                self.controllers[at].state.reassigned(step, stat.version);
                self.moves += 1;
            }
            Err(_) => self.read_again(at, &step.name),
        }
        true
    }

    fn read_again(&mut self, at: usize, name: &Name) {
        let found = self.leadership(name.1 as usize);
        let partitions = self.partitions();
        let state = &mut self.controllers[at].state;
        state.reread(name, found);
        state.set_topic(TOPIC, Uuid::from_u128(200), partitions);
    }

    fn partitions(&self) -> BTreeMap<i32, Partition> {
        let (topic, _) = self.topic();
        let partition = |index: usize| Partition {
            assigned: Assignment::read(&topic, index as i32),
            leadership: self.leadership(index),
            ..Partition::default()
        };
        (0..ASSIGNMENT.len()).map(|index| (index as i32, partition(index))).collect()
    }

    /// Writes leader and ISR changes. Returns false if this controller has been replaced.
    fn write(&mut self, at: usize, changes: Vec<Change>) -> bool {
        for change in changes {
            let index = change.name.1;
            let (path, data) = (path::state(TOPIC, index), node::write(&change.new.node()));
            let mut ops = vec![Op::check(path::CONTROLLER_EPOCH, self.controllers[at].fence)];
            if change.is_first {
                ops.push(Op::create(path::partition(TOPIC, index), ""));
                ops.push(Op::create(path, data));
            } else {
                ops.push(Op::set(path, data, change.new.version));
            }
            let written = self.tree.multi(self.controllers[at].session, &ops);
            let is_unknown = self.prng.chance(0.1);
            match written {
                Err(failure) if failure.at == Some(0) && !is_unknown => {
                    self.controllers.remove(at);
                    return false;
                }
                Ok(replies) if !is_unknown => {
                    let version =
                        if let Some(OpReply::Set(stat)) = replies.last() { stat.version } else { 0 };
                    self.controllers[at].state.written(change, version);
                }
                _ => {
                    let found = self.leadership(index as usize);
                    self.controllers[at].state.reread(&change.name, found);
                }
            }
        }
        true
    }

    /// Delivers a controller's request to a broker. The request or its response may be lost.
    fn deliver(&mut self, at: usize, id: i32, is_calm: bool) -> bool {
        let Some((epoch, about, message)) = self.controllers[at].state.next_message(id) else { return false };
        let arrives = is_calm || self.prng.chance(0.8);
        let node = self.nodes.get_mut(&id).unwrap();
        let is_taken = arrives && node.is_up && epoch >= node.epoch;
        if is_taken && let Message::LeaderAndIsr(request) = &message {
            self.take_roles(id, request);
        }
        if is_taken && let Message::StopReplica(request) = &message {
            for stop in request.topics.iter().flat_map(|topic| &topic.partitions) {
                let replica = &mut self.nodes.get_mut(&id).unwrap().replicas[stop.index as usize];
                if replica.role.as_ref().is_some_and(|role| role.epoch >= stop.leader_epoch) {
                    continue;
                }
                match stop.delete {
                    true => *replica = Replica::default(),
                    false => replica.role.iter_mut().for_each(|role| role.follows = false),
                }
            }
        }
        if !is_taken || !is_calm && self.prng.chance(0.1) {
            self.controllers[at].state.failed(id, epoch, about);
            return true;
        }
        let state = &mut self.controllers[at].state;
        state.note_success(id);
        if let Message::LeaderAndIsr(request) = &message {
            for requested in request.topics.iter().flat_map(|topic| &topic.partitions) {
                state.set_served(
                    id,
                    &(TOPIC.into(), requested.index),
                    !self.nodes[&id].replicas[requested.index as usize].is_lost,
                );
            }
        }
        true
    }

    fn take_roles(&mut self, id: i32, request: &LeaderAndIsrRequest) {
        let node = self.nodes.get_mut(&id).unwrap();
        if request.controller_epoch < node.controller_epoch {
            return;
        }
        node.controller_epoch = request.controller_epoch;
        for requested in request.topics.iter().flat_map(|topic| &topic.partitions) {
            let index = requested.index as usize;
            let replica = &mut node.replicas[index];
            assert!(
                !(replica.is_lost && requested.is_new && requested.isr.contains(&id)),
                "seed {}: a lost log counts as new",
                self.seed
            );
            replica.is_lost &= requested.isr.contains(&id) && requested.isr.len() > 1;
            if replica.is_lost
                || replica.role.as_ref().is_some_and(|role| role.epoch >= requested.leader_epoch)
            {
                continue;
            }
            replica.role = Some(Role {
                leader: requested.leader,
                epoch: requested.leader_epoch,
                isr: requested.isr.clone(),
                replicas: requested.replicas.clone(),
                version: requested.partition_epoch,
                wanted: None,
                follows: requested.leader != id,
            });
            if requested.leader == id {
                let first = *self.leaders.entry((index, requested.leader_epoch)).or_insert(id);
                assert_eq!(first, id, "seed {}: two leaders in epoch {}", self.seed, requested.leader_epoch);
                let lost = self.acknowledged[index].difference(&replica.log).count();
                assert_eq!(lost, 0, "seed {}: leader {id} of {index} lacks acknowledged records", self.seed);
            }
        }
    }

    /// A follower fetches from its leader.
    fn fetch(&mut self, id: i32, index: usize) {
        let Some(role) = self.nodes[&id].replicas[index].role.clone().filter(|role| role.follows) else {
            return;
        };
        let Some(leader) = self.nodes.get(&role.leader).filter(|leader| leader.is_up) else { return };
        let there = &leader.replicas[index];
        if there.role.as_ref().is_some_and(|other| other.leader == role.leader && other.epoch == role.epoch) {
            let log = there.log.clone();
            self.nodes.get_mut(&id).unwrap().replicas[index].log = log;
        }
    }

    /// A broker with the leader role, possibly a stale one, appends a record, and acknowledges it when its
    /// whole ISR has it.
    fn produce(&mut self, id: i32, index: usize) {
        let leads = |role: &&Role| role.leader == id;
        let Some(role) = self.nodes[&id].replicas[index].role.as_ref().filter(leads).cloned() else { return };
        self.next_record += 1;
        let record = self.next_record;
        self.nodes.get_mut(&id).unwrap().replicas[index].log.insert(record);
        for follower in role.replicas.iter().copied() {
            if follower != id && self.nodes[&follower].is_up && self.prng.chance(0.7) {
                self.fetch(follower, index);
            }
        }
        let all = role.isr.iter().chain(role.wanted.iter().flatten());
        let has_it = |member: &i32| {
            let replica = &self.nodes[member].replicas[index];
            let is_fetching = replica.role.as_ref().is_some_and(|other| other.epoch == role.epoch);
            replica.log.contains(&record) && (is_fetching || *member == id)
        };
        if all.into_iter().all(has_it) {
            self.acknowledged[index].insert(record);
        }
    }

    /// A leader proposes an ISR based on its followers' progress.
    fn alter(&mut self, at: usize, id: i32, index: usize) {
        let node = &self.nodes[&id];
        let Some(role) = node.replicas[index].role.clone().filter(|role| role.leader == id) else { return };
        let log = &node.replicas[index].log;
        let is_caught_up = |member: &i32| {
            let other = &self.nodes[member];
            other.is_up
                && other.replicas[index].log.is_superset(log)
                && other.replicas[index].role.as_ref().is_some_and(|there| there.epoch == role.epoch)
        };
        let replicas = role.replicas.iter().copied();
        let in_sync = replicas.filter(|member| *member == id || is_caught_up(member));
        let new_isr = role.wanted.clone().unwrap_or_else(|| in_sync.collect());
        if new_isr == role.isr {
            return;
        }
        let proposal = PartitionAlteration {
            index: index as i32,
            leader_epoch: role.epoch,
            new_isr: new_isr.clone(),
            leader_recovery_state: 0,
            partition_epoch: role.version,
        };
        let request = AlterPartitionRequest { broker_id: id, broker_epoch: node.epoch, topics: Vec::new() };
        self.role(id, index).wanted = Some(new_isr);
        if !self.controllers[at].state.is_current(id, request.broker_epoch) {
            return;
        }
        let validated = self.controllers[at].state.validate_alteration(&request, TOPIC, &proposal);
        let response = match validated {
            Err(response) => response,
            Ok(change) => {
                let name = change.name.clone();
                if !self.write(at, vec![change]) {
                    return;
                }
                self.controllers[at].state.altered(&name)
            }
        };
        if self.prng.chance(0.1) {
            return;
        }
        let role = self.role(id, index);
        // After an error, the leader's ISR stays uncertain until it receives a new role.
        if response.error_code == 0
            && response.leader_epoch == role.epoch
            && response.partition_epoch >= role.version
        {
            (role.isr, role.version, role.wanted) = (response.isr, response.partition_epoch, None);
        }
    }

    fn role(&mut self, id: i32, index: usize) -> &mut Role {
        self.nodes.get_mut(&id).unwrap().replicas[index].role.as_mut().unwrap()
    }

    fn step(&mut self) {
        let id = self.prng.between(1, BROKERS as u64) as i32;
        let index = self.prng.below(ASSIGNMENT.len() as u64) as usize;
        let ruler =
            (!self.controllers.is_empty()).then(|| self.prng.below(self.controllers.len() as u64) as usize);
        match (self.prng.below(40), ruler) {
            (0, _) if self.prng.chance(0.3) => self.replace_disk(id),
            (0, _) => self.crash(id),
            // The session of a broker expires, because it has crashed or cannot reach ZooKeeper.
            (1 | 2, _) => self.tree.end_session(self.nodes[&id].session),
            (3..=5, _) => self.register(id),
            (6 | 7, _) => self.stand(id),
            (8..=14, Some(at)) => self.run_controller_round(at),
            (15..=25, Some(at)) => drop(self.deliver(at, id, false)),
            (26 | 27, Some(at)) => self.alter(at, id, index),
            (28, Some(at)) => drop(self.controllers[at].state.stop_broker(id, -1)),
            (39, Some(at)) if self.controllers[at].state.topic(TOPIC).is_some() => self.reassign(at, index),
            (29..=32, _) => self.fetch(id, index),
            _ => (0..3).for_each(|_| self.produce(id, index)),
        }
    }

    /// Restarts all brokers, and runs without faults.
    fn calm(&mut self) {
        for id in 1..=BROKERS {
            self.tree.end_session(self.nodes[&id].session);
            self.register(id);
        }
        self.controllers.clear();
        self.stand(1);
        for _ in 0..20 {
            if self.controllers.is_empty() {
                panic!("seed {}: the only controller was fenced", self.seed);
            }
            self.run_controller_round(0);
            (1..=BROKERS).for_each(|id| while self.deliver(0, id, true) {});
            for (id, index) in
                (1..=BROKERS).flat_map(|id| (0..ASSIGNMENT.len()).map(move |index| (id, index)))
            {
                self.fetch(id, index);
                self.alter(0, id, index);
            }
        }
        let (topic, _) = self.topic();
        for index in 0..ASSIGNMENT.len() {
            let there = self.leadership(index).unwrap();
            let assigned = Assignment::read(&topic, index as i32);
            assert!(there.isr.contains(&there.leader), "seed {}: {there:?}", self.seed);
            assert!(!assigned.is_reassigning(), "seed {}: {assigned:?} {there:?}", self.seed);
            for id in assigned.replicas {
                let role = self.nodes[&id].replicas[index].role.as_ref().unwrap();
                assert_eq!(
                    (role.leader, role.epoch),
                    (there.leader, there.leader_epoch),
                    "seed {}",
                    self.seed
                );
            }
        }
    }
}

#[test]
fn no_leader_lacks_acknowledged_records_and_all_brokers_converge() {
    use thalweg_runtime::testing::{Seeds, assert_coverage};
    let seeds = Seeds {
        package: env!("CARGO_PKG_NAME"),
        test: "controller::simulation",
        variable: "CONTROLLER_SEED",
        count: 150,
    };
    let runs = seeds.run(|seed| {
        let mut world = World::new(seed);
        (1..=BROKERS).for_each(|id| world.register(id));
        (0..600).for_each(|_| world.step());
        world.calm();
        (world.acknowledged.iter().map(BTreeSet::len).sum::<usize>(), world.elections, world.moves)
    });
    assert_coverage("acknowledged records", 7.0, runs.iter().map(|(records, ..)| *records));
    assert_coverage("elections", 2.0, runs.iter().map(|(_, elections, _)| *elections));
    assert_coverage("reassignments", 2.0, runs.iter().map(|(.., moves)| *moves));
}

#[test]
#[should_panic(expected = "lacks acknowledged records")]
fn the_model_detects_the_unclean_election_canary() {
    for seed in 0..200 {
        let mut world = World { is_unclean: true, ..World::new(seed) };
        (1..=BROKERS).for_each(|id| world.register(id));
        (0..600).for_each(|_| world.step());
    }
}
