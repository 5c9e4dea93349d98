//! Model clients of both protocols. Each starts consuming a partition as early, and stops as late, as its protocol allows.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::coordinator::Group;
use super::{Prng, TOPICS, World};
use crate::group::classic::{Action, Identity, Join, Joined, JoinedMember, Sync, Ticket};
use crate::group::consumer::Heartbeat;
use crate::group::consumer::embedded::{decode_assignment, decode_subscription, encode_assignment};
use crate::group::consumer::member::by_topic;
use crate::group::consumer::owned::Partition;
use crate::group::consumer::testing::{beat, classic_join, join, subscription};
use crate::group::error::GroupError;
use crate::group::machine::own;
use crate::group::topics::Topics;

/// What a classic client does next.
#[derive(Default)]
enum Next {
    #[default]
    Join,
    Wait(Ticket),
    /// Send SyncGroup. Holds the group's members if this client is the leader.
    Sync(Vec<JoinedMember>),
    Heartbeat,
}

#[derive(Default)]
pub(super) struct Client {
    pub id: StrBytes,
    pub is_classic: bool,
    /// The partitions that the client is consuming.
    pub owned: BTreeSet<Partition>,
    instance_id: Option<StrBytes>,
    /// The probability, in quarters, that a new process of this client uses the classic protocol.
    classic_quarters: usize,
    epoch: i32,
    topics: Vec<&'static str>,
    regex: &'static str,
    assignor: Option<StrBytes>,
    /// The client's last assignment, and the partitions that it last reported as owned.
    last_assignment: BTreeSet<Partition>,
    reported: BTreeSet<Partition>,
    /// The client's next heartbeat must have all fields, or it has to rejoin.
    is_dirty: bool,
    is_eager: bool,
    next: Next,
}

impl Client {
    pub(super) fn new(index: usize, classic_quarters: usize, prng: &mut Prng) -> Client {
        let instance_id = prng.one_in(3).then(|| format!("instance-{index}").into());
        let mut client =
            Client { instance_id, classic_quarters, topics: TOPICS.to_vec(), ..Client::default() };
        client.start(prng);
        client
    }

    /// Starts a new process.
    fn start(&mut self, prng: &mut Prng) {
        self.is_classic = prng.below(4) < self.classic_quarters;
        self.is_eager = prng.one_in(3);
        self.id = if self.is_classic { StrBytes::new() } else { prng.below(usize::MAX).to_string().into() };
        self.assignor = prng.one_in(4).then(|| own("range"));
        self.regex = "";
        self.abandon();
    }

    fn abandon(&mut self) {
        (self.owned, self.last_assignment, self.epoch, self.next) = Default::default();
    }

    pub(super) fn subscribe(&mut self, prng: &mut Prng) {
        self.topics = TOPICS.into_iter().filter(|_| prng.one_in(2)).collect();
        self.regex = if self.is_classic { "" } else { ["", "", "a.*", "b.*", "c.*"][prng.below(5)] };
        self.is_dirty = true;
    }

    pub(super) fn subscribes(&self, topic: &str) -> bool {
        self.topics.contains(&topic) || !self.regex.is_empty() && topic.starts_with(&self.regex[..1])
    }

    pub(super) fn want_rebalance(&mut self) {
        self.is_dirty |= self.is_classic;
    }

    /// Drops the connection, so that a request in flight gets no response.
    pub(super) fn disconnect(&mut self) {
        self.is_dirty |= !self.is_classic;
        if matches!(self.next, Next::Wait(_)) {
            self.next = Next::Join;
        }
    }

    pub(super) fn heartbeat(&mut self) -> Heartbeat {
        let owned = Some(by_topic(self.owned.iter().copied()).into_iter().collect());
        let request = if std::mem::take(&mut self.is_dirty) || self.epoch == 0 {
            let (regex, assignor) = (Some(own(self.regex)), self.assignor.clone());
            Heartbeat { member_epoch: self.epoch, regex, assignor, owned, ..join(&self.id, &self.topics) }
        } else {
            Heartbeat { owned: owned.filter(|_| self.owned != self.reported), ..beat(&self.id, self.epoch) }
        };
        self.reported = self.owned.clone();
        Heartbeat { instance_id: self.instance_id.clone(), ..request }
    }

    fn identity(&self) -> Identity {
        Identity { member_id: self.id.clone(), instance_id: self.instance_id.clone(), generation: self.epoch }
    }

    fn classic_error(&mut self, error: GroupError) {
        self.next = Next::Join;
        if error != GroupError::Rebalance {
            self.abandon();
        }
        if matches!(error, GroupError::UnknownMember | GroupError::FencedInstance) {
            self.id = StrBytes::new();
        }
    }

    fn joined(&mut self, joined: Joined) {
        match joined.error {
            None => {
                (self.id, self.epoch, self.next) =
                    (joined.member_id, joined.generation, Next::Sync(joined.members))
            }
            Some(GroupError::MemberIdRequired) => (self.id, self.next) = (joined.member_id, Next::Join),
            Some(error) => self.classic_error(error),
        }
    }
}

impl World {
    fn has_fault(&mut self, one_in: usize) -> bool {
        !self.is_fault_free && self.prng.one_in(one_in)
    }

    /// The client sends its next request.
    pub(super) fn poll(&mut self, index: usize) {
        if self.clients[index].is_classic { self.poll_classic(index) } else { self.poll_consumer(index) }
    }

    fn poll_consumer(&mut self, index: usize) {
        let (hesitates, is_lost) = (self.has_fault(2), self.has_fault(10));
        let client = &mut self.clients[index];
        client.owned.retain(|partition| hesitates || client.last_assignment.contains(partition));
        match self.coordinator.heartbeat(&client.heartbeat()) {
            _ if is_lost => client.disconnect(),
            Ok(response) => {
                client.epoch = response.member_epoch;
                let Some(assignment) = response.assignment else { return };
                client.last_assignment =
                    assignment.iter().flat_map(|(id, all)| all.iter().map(|index| (*id, *index))).collect();
                self.acquired += client.last_assignment.difference(&client.owned).count();
                client.owned.extend(&client.last_assignment);
            }
            Err(_) => client.abandon(),
        }
    }

    fn poll_classic(&mut self, index: usize) {
        let (client, coordinator) = (&mut self.clients[index], &mut self.coordinator);
        match &client.next {
            Next::Wait(_) => (),
            Next::Heartbeat if !client.is_dirty => {
                if let Err(error) = coordinator.classic_heartbeat(&client.identity()) {
                    client.classic_error(error);
                }
            }
            Next::Sync(members) => {
                let assignments = assign(members, &coordinator.env.topics);
                let sync =
                    Sync { member: client.identity(), protocol_type: None, protocol: None, assignments };
                client.next = Next::Wait(coordinator.sync(sync));
            }
            Next::Join | Next::Heartbeat => {
                client.is_dirty = false;
                client.owned.retain(|_| !client.is_eager);
                let metadata = subscription(3, &client.topics, &client.owned, &coordinator.env.topics);
                let (instance_id, fresh) = (client.instance_id.clone(), self.prng.below(usize::MAX));
                let requires_member_id = instance_id.is_none();
                let join = classic_join(&client.id, metadata);
                let join = Join {
                    instance_id,
                    requires_member_id,
                    random_id: Uuid::from_u128(fresh as u128),
                    ..join
                };
                client.next = Next::Wait(coordinator.join(join));
            }
        }
    }

    /// Delivers or loses the responses to JoinGroup and SyncGroup.
    pub(super) fn deliver(&mut self) {
        for response in std::mem::take(&mut self.coordinator.responses) {
            let (Action::RespondToJoin(ticket, _) | Action::RespondToSync(ticket, _)) = response else {
                continue;
            };
            let waits = |client: &Client| matches!(client.next, Next::Wait(it) if it == ticket);
            let Some(index) = self.clients.iter().position(waits) else { continue };
            match response {
                _ if self.has_fault(15) => self.clients[index].disconnect(),
                Action::RespondToJoin(_, joined) => self.clients[index].joined(joined),
                Action::RespondToSync(_, synced) => match synced.error {
                    None => self.synced(index, &synced.assignment),
                    Some(error) => self.clients[index].classic_error(error),
                },
                _ => (),
            }
        }
        self.stop_absent_clients();
    }

    /// A classic group completes a rebalance without a static member that is late, and that member stops at its poll timeout.
    fn stop_absent_clients(&mut self) {
        let Group::Classic(group) = &self.coordinator.group else { return };
        if group.phase() == crate::group::classic::Phase::CompletingRebalance {
            let absent = self.clients.iter_mut().filter(|client| client.epoch != group.generation());
            absent.for_each(|client| client.owned.clear());
        }
    }

    fn synced(&mut self, index: usize, assignment: &[u8]) {
        let assigned = decode_assignment(assignment, &self.coordinator.env.topics).unwrap_or_default();
        let client = &mut self.clients[index];
        client.next = if client.owned.is_subset(&assigned) { Next::Heartbeat } else { Next::Join };
        client.owned = assigned;
    }

    /// The client's process ends, with or without leaving, and another one starts.
    pub(super) fn restart(&mut self, index: usize) {
        let (client, is_clean) = (&mut self.clients[index], !self.prng.one_in(4));
        if is_clean && client.is_classic && client.instance_id.is_none() {
            self.coordinator.leave(client.identity());
        } else if is_clean && !client.is_classic {
            let epoch = if client.instance_id.is_some() && !self.prng.one_in(4) { -2 } else { -1 };
            let request = Heartbeat { instance_id: client.instance_id.clone(), ..beat(&client.id, epoch) };
            let _left = self.coordinator.heartbeat(&request);
        }
        client.start(&mut self.prng);
    }
}

/// Computes a classic leader's assignment. A partition that another member still owns stays unassigned in
/// this generation.
fn assign(members: &[JoinedMember], topics: &dyn Topics) -> Vec<(StrBytes, Bytes)> {
    let subscriptions: Vec<_> =
        members.iter().map(|it| decode_subscription(&it.metadata, topics).unwrap()).collect();
    let mut assigned = vec![BTreeSet::new(); members.len()];
    for (name, topic) in TOPICS.iter().filter_map(|name| Some((own(name), topics.get(name)?))) {
        let subscribers = (0..members.len()).filter(|at| subscriptions[*at].topics.contains(&name));
        for (partition, owner) in
            (0..topic.partitions).map(|index| (topic.id, index)).zip(subscribers.cycle())
        {
            if subscriptions
                .iter()
                .enumerate()
                .all(|(at, other)| at == owner || !other.owned.contains(&partition))
            {
                assigned[owner].insert(partition);
            }
        }
    }
    let encode = |member: &JoinedMember, partitions: BTreeSet<Partition>| {
        encode_assignment(&by_topic(partitions.into_iter()), &member.metadata, topics)
    };
    members.iter().zip(assigned).map(|(member, it)| (member.member_id.clone(), encode(member, it))).collect()
}
