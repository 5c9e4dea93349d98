//! Tests of the controller's decisions, with a ZooKeeper that accepts every write and brokers that respond
//! under the test's control.

mod deletion;
mod election;
mod group_records;
mod isr;
mod messages;
mod new_replicas;
mod reassignment;
mod restart;

use kafka_protocol::error::ResponseError;
use thalweg_protocol::control::{AlterPartitionRequest, AlteredPartition, PartitionAlteration};

use super::super::outbox::Message;
use super::*;

/// A controller with brokers 1 to 4 and the partition `t-0`.
struct Rig {
    state: State,
    live: BTreeMap<i32, (i64, BrokerNode)>,
    zxid: i64,
    /// Brokers that report a storage error while they are in an ISR with others.
    wiped: BTreeSet<i32>,
}

fn name() -> Name {
    (Rc::from("t"), 0)
}

impl Rig {
    /// Sets up an online partition, with all of the controller's requests already delivered.
    fn new(replicas: &[i32]) -> Rig {
        let state = State::new(9, 1, "PLAINTEXT".to_owned());
        let mut rig = Rig { state, live: BTreeMap::new(), zxid: 0, wiped: BTreeSet::new() };
        rig.state.set_loaded();
        rig.start(&[1, 2, 3, 4]);
        rig.create("t", &[replicas]);
        rig.run();
        rig
    }

    fn create(&mut self, topic: &str, assignment: &[&[i32]]) {
        let partition =
            |ids: &&[i32]| Partition { assigned: Assignment::of(ids.to_vec()), ..Partition::default() };
        self.state.set_topic(
            topic,
            Uuid::from_u128(200),
            (0..).zip(assignment.iter().map(partition)).collect(),
        );
    }

    /// Registers brokers, for the first time or again, without the controller noticing.
    fn register(&mut self, ids: &[i32]) {
        for id in ids {
            self.zxid += 1;
            self.live.insert(*id, (self.zxid, BrokerNode::new(&[], None, 0)));
        }
    }

    fn start(&mut self, ids: &[i32]) -> usize {
        self.register(ids);
        self.notice()
    }

    fn kill(&mut self, ids: &[i32]) -> usize {
        self.live.retain(|id, _| !ids.contains(id));
        self.notice()
    }

    fn notice(&mut self) -> usize {
        self.state.set_brokers(self.live.clone());
        self.settle()
    }

    /// Replaces the controller with a new one that loads its state from ZooKeeper.
    fn fail_over(&mut self) -> usize {
        let mut next = State::new(9, self.state.epoch + 1, "PLAINTEXT".to_owned());
        next.set_brokers(self.live.clone());
        for (name, topic) in self.state.topics() {
            let stored = |(index, there): (&i32, &Partition)| {
                let read = |now: &Leadership| Leadership::read(&now.node(), now.version, self.zxid);
                let (assigned, leadership) = (there.assigned.clone(), there.leadership.as_ref().map(read));
                (*index, Partition { assigned, leadership, ..Partition::default() })
            };
            next.set_topic(name, topic.id, topic.partitions.iter().map(stored).collect());
            if topic.deletion.is_some() {
                next.delete_topic(name);
            }
        }
        next.set_loaded();
        self.state = next;
        self.settle()
    }

    fn write(&mut self, change: Change) {
        let version = change.new.version + i32::from(!change.is_first);
        self.state.written(change, version);
    }

    /// Writes the pending changes, and returns the number of writes.
    fn settle(&mut self) -> usize {
        let mut writes = 0;
        loop {
            let (due, completed_reassignments) = (self.state.due(), self.state.completed_reassignments());
            let count = if due.is_empty() { completed_reassignments.len() } else { due.len() };
            if due.is_empty() {
                completed_reassignments.into_iter().for_each(|step| self.write_move(step));
            }
            due.into_iter().for_each(|change| self.write(change));
            writes += count;
            assert!(writes < 1000, "the controller does not converge");
            if count == 0 {
                return writes;
            }
        }
    }

    fn write_move(&mut self, step: ReassignmentStep) {
        let version = step.new.version + 1;
        self.state.reassigned(step, version);
    }

    /// Delivers all pending requests to a broker, and applies its responses. Returns the requests.
    fn deliver(&mut self, id: i32) -> Vec<Message> {
        let mut messages = Vec::new();
        while let Some((_, _, message)) = self.state.next_message(id) {
            self.respond(id, &message);
            messages.push(message);
        }
        messages
    }

    fn respond(&mut self, id: i32, message: &Message) {
        self.state.note_success(id);
        match message {
            Message::LeaderAndIsr(request) => {
                for topic in &request.topics {
                    for role in &topic.partitions {
                        if !role.isr.contains(&id) {
                            self.wiped.remove(&id);
                        }
                        let is_served = !self.wiped.contains(&id) || role.isr == [id];
                        self.state.set_served(id, &(Rc::from(&*topic.name), role.index), is_served);
                    }
                }
                self.state.retry_if_outdated(request);
            }
            Message::StopReplica(request) => {
                for topic in &request.topics {
                    for stop in topic.partitions.iter().filter(|stop| stop.delete) {
                        self.state.removed(id, &(Rc::from(&*topic.name), stop.index));
                    }
                }
            }
            Message::UpdateMetadata(_) => {}
        }
    }

    /// Delivers requests and writes changes until nothing is pending. Returns the number of writes.
    fn run(&mut self) -> usize {
        let mut writes = self.settle();
        loop {
            (1..=4).for_each(|id| drop(self.deliver(id)));
            match self.settle() {
                0 => return writes,
                more => writes += more,
            }
            assert!(writes < 1000, "the controller does not converge");
        }
    }

    /// The topics whose nodes can be removed, in a store that admits no Kafka broker.
    fn deleted(&self) -> Vec<Rc<str>> {
        self.state.deleted(&self.state.absent_from_deletions())
    }

    /// Leader and ISR of `t-0`.
    fn led(&self) -> (i32, Vec<i32>) {
        let now = self.state.altered(&name());
        (now.leader, now.isr)
    }

    fn leader_epoch(&self) -> i32 {
        self.state.altered(&name()).leader_epoch
    }

    /// The AlterPartition entry that the leader of `t-0` would send now to propose this ISR.
    fn alteration(&self, isr: &[i32]) -> PartitionAlteration {
        let now = self.state.altered(&name());
        PartitionAlteration {
            index: 0,
            leader_epoch: now.leader_epoch,
            new_isr: isr.to_vec(),
            leader_recovery_state: 0,
            partition_epoch: now.partition_epoch,
        }
    }

    /// The response to an AlterPartition of the leader of `t-0`.
    fn send(&mut self, proposal: &PartitionAlteration) -> AlteredPartition {
        let request = AlterPartitionRequest { broker_id: self.led().0, broker_epoch: 0, topics: Vec::new() };
        match self.state.validate_alteration(&request, "t", proposal) {
            Ok(change) => self.write(change),
            Err(response) => return response,
        }
        self.state.altered(&name())
    }

    fn alter(&mut self, isr: &[i32]) -> Vec<i32> {
        self.send(&self.alteration(isr)).isr
    }

    fn elect(&mut self, election: Election) -> Result<(), ResponseError> {
        let (_, validated) = self.state.elect(election, Some(&[("t".to_owned(), 0)])).remove(0);
        validated.map(|change| self.write(change))
    }
}

/// Describes the requests, one line for each partition.
fn lines(messages: &[Message]) -> Vec<String> {
    let mut lines = Vec::new();
    for message in messages {
        match message {
            Message::LeaderAndIsr(request) => lines.extend(request.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|role| {
                    let new = if role.is_new { " new" } else { "" };
                    format!("role {}-{} leader {}{new}", topic.name, role.index, role.leader)
                })
            })),
            Message::UpdateMetadata(request) => lines.extend(request.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|sent| {
                    let offline = &sent.offline_replicas;
                    format!(
                        "metadata {}-{} leader {} offline {offline:?}",
                        topic.name, sent.index, sent.leader
                    )
                })
            })),
            Message::StopReplica(request) => lines.extend(request.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|stop| {
                    let verb = if stop.delete { "delete" } else { "stop" };
                    format!("{verb} {}-{} epoch {}", topic.name, stop.index, stop.leader_epoch)
                })
            })),
        }
    }
    lines
}
