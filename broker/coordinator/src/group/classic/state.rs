//! The state of one classic group: its members, its phase and its deadlines. The other files of this module hold the events.
//!
//! The phases and their responses are those of Kafka 3.2.0's `GroupCoordinator`:
//!
//! ```text
//!           join                  all joined, or timeout           leader's sync is stored
//! Empty ----------> Preparing ------------------------> Completing ------------------------> Stable
//!   ^               Rebalance <-----------------------  Rebalance                              |
//!   |                  |  ^      join, leave, expiry                                           |
//!   +------------------+  +--------------------------------------------------------------------+
//!     no member left        join, leave, expiry                    Dead: being deleted or unloaded
//! ```
//!
//! Invariants: the generation never decreases; there is a leader exactly when there are members; a waiting join or sync gets
//! exactly one response; everything that waits has a deadline.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;
use thalweg_protocol::coordinator::consumer::subscribed_topics;
use thalweg_runtime::occupancy;

use super::action::{Action, Clock, Identity, StoreId};
use super::member::Member;
use super::pending::Pending;
use crate::bounds::SUBSCRIBED_TOPICS_MAX;
use crate::group::error::GroupError;
use crate::group::record::{GroupMetadata, MemberMetadata};

/// Protocol type of Kafka's own consumers, whose subscriptions the coordinator can read.
pub(super) const CONSUMER: &str = "consumer";

/// The memory of a subscribed topic, without its name.
const SUBSCRIBED_TOPIC_BYTES: usize = 64;

/// The state of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
    Dead,
}

impl Phase {
    /// Kafka's name for the state.
    pub const fn name(self) -> &'static str {
        match self {
            Phase::Empty => "Empty",
            Phase::PreparingRebalance => "PreparingRebalance",
            Phase::CompletingRebalance => "CompletingRebalance",
            Phase::Stable => "Stable",
            Phase::Dead => "Dead",
        }
    }
}

/// The limits of a group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// `group.max.size`, capped by the broker's own limit.
    pub members_max: usize,
    /// The memory limit for all members together.
    pub member_bytes_max: usize,
    /// The delay of an empty group's first rebalance (`group.initial.rebalance.delay.ms`).
    pub initial_delay: Duration,
}

/// The deadline of the phase PreparingRebalance.
#[derive(Debug, Clone, Copy)]
pub(super) struct JoinWindow {
    pub due: Monotonic,
    /// The remaining time by which the deadline may be extended. Set only in the first rebalance of an empty
    /// group, which always waits for the deadline and extends it while members keep joining.
    pub initial: Option<Duration>,
}

/// Why a record is written.
#[derive(Debug)]
pub(super) enum Purpose {
    /// The leader's assignments of this generation.
    Assignment { generation: i32, assignments: Vec<(StrBytes, Bytes)> },
    /// A static member has rejoined under a new member id.
    Replacement(Box<super::static_member::Replacement>),
    /// A generation without members.
    Empty,
}

/// The state machine of one classic group.
#[derive(Debug)]
pub(crate) struct Group {
    pub(super) limits: Limits,
    pub(super) phase: Phase,
    /// When the phase began, in milliseconds since the epoch; None if the loaded record has no timestamp.
    pub(super) phase_since_ms: Option<i64>,
    pub(super) generation: i32,
    pub(super) protocol_type: Option<StrBytes>,
    pub(super) protocol: Option<StrBytes>,
    pub(super) leader: Option<StrBytes>,
    pub(super) members: BTreeMap<StrBytes, Member>,
    pub(super) member_bytes: usize,
    /// How many members support each protocol.
    pub(super) protocols: HashMap<StrBytes, usize>,
    /// The number of members with a waiting JoinGroup request.
    pub(super) joining: usize,
    /// Member ids that were assigned and have not joined yet.
    pub(super) pending: Pending,
    /// Member id by group instance id.
    pub(super) statics: BTreeMap<StrBytes, StrBytes>,
    /// Members of this generation that have not sent SyncGroup yet. They are removed at `sync_due`.
    pub(super) unsynced: BTreeSet<StrBytes>,
    pub(super) sync_due: Option<Monotonic>,
    pub(super) window: Option<JoinWindow>,
    /// A member has joined during the initial delay.
    pub(super) new_member_added: bool,
    pub(super) storing: BTreeMap<StoreId, Purpose>,
    pub(super) stores: u64,
    /// The topics that the members subscribe to; None if unknown.
    pub(super) subscribed: Option<BTreeSet<String>>,
    /// A lower bound of the group's earliest deadline.
    pub(super) due: Option<Monotonic>,
}

impl Group {
    /// An empty group.
    pub(crate) fn new(limits: Limits) -> Group {
        Group {
            limits,
            phase: Phase::Empty,
            phase_since_ms: None,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            member_bytes: 0,
            protocols: HashMap::new(),
            joining: 0,
            pending: Pending::default(),
            statics: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            sync_due: None,
            window: None,
            new_member_added: false,
            storing: BTreeMap::new(),
            stores: 0,
            subscribed: None,
            due: None,
        }
    }

    /// A group from its record. Each member starts a new session.
    pub(crate) fn loaded(limits: Limits, stored: Option<GroupMetadata>, clock: Clock) -> Group {
        let mut group = Group::new(limits);
        let Some(stored) = stored else { return group };
        group.generation = stored.generation;
        group.protocol_type = Some(stored.protocol_type).filter(|kind| !kind.is_empty());
        group.phase_since_ms = stored.phase_since_ms;
        let protocol = stored.protocol.clone().unwrap_or_default();
        for member in stored.members {
            group.insert(Member {
                id: member.member_id,
                instance_id: member.instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: member.session_timeout_ms,
                protocols: vec![(protocol.clone(), member.subscription)],
                assignment: member.assignment,
                joining: None,
                syncing: None,
                is_new: false,
                session_due: None,
            });
        }
        if group.members.is_empty() {
            return group;
        }
        group.phase = Phase::Stable;
        group.protocol = stored.protocol;
        group.leader = stored.leader.filter(|leader| group.members.contains_key(leader.as_bytes()));
        group.leader = group.leader.take().or_else(|| group.members.keys().next().cloned());
        group.subscribed = group.compute_subscribed();
        let ids: Vec<_> = group.members.keys().cloned().collect();
        for id in ids {
            group.renew_session(&id, clock);
        }
        if group.members.len() > limits.members_max {
            // The group is too large, so rebalance: that rejects some members, but lets them commit first. No
            // request is waiting yet.
            group.prepare_if_possible(clock, &mut Vec::new());
        }
        group
    }

    /// The memory usage of the group's members.
    pub(crate) fn held_bytes(&self) -> usize {
        // The group keeps its protocol type after the last member has left.
        let protocol_type = self.protocol_type.as_ref().map_or(0, |kind| occupancy::long_bytes(kind.len()));
        let subscribed = self.subscribed.as_ref().map_or(0, BTreeSet::len) * SUBSCRIBED_TOPIC_BYTES;
        self.member_bytes + self.pending.bytes() + protocol_type + subscribed
    }

    /// The part of [`held_bytes`](Self::held_bytes) that is assignments.
    pub(crate) fn assigned_bytes(&self) -> usize {
        self.members.values().map(|member| member.assignment.len()).sum()
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    pub(crate) fn generation(&self) -> i32 {
        self.generation
    }

    pub(crate) fn protocol_type(&self) -> Option<&StrBytes> {
        self.protocol_type.as_ref()
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// When `tick` has to be called next; None if the group has no deadline.
    pub(crate) fn due(&self) -> Option<Monotonic> {
        self.due
    }

    /// Whether the group has no members, no pending member ids and no write in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.phase == Phase::Empty && self.pending.is_empty() && self.storing.is_empty()
    }

    pub(super) fn enter(&mut self, phase: Phase, clock: Clock) {
        self.phase = phase;
        self.phase_since_ms = Some(clock.wall_ms);
    }

    /// Makes sure that `tick` is called at `at`.
    pub(super) fn arm(&mut self, at: Monotonic) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    pub(super) fn insert(&mut self, member: Member) {
        for (name, _) in &member.protocols {
            *self.protocols.entry(name.clone()).or_default() += 1;
        }
        if let Some(instance) = &member.instance_id {
            self.statics.insert(instance.clone(), member.id.clone());
        }
        self.joining += usize::from(member.joining.is_some());
        self.member_bytes += member.bytes();
        self.leader.get_or_insert_with(|| member.id.clone());
        self.pending.remove(member.id.as_bytes());
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member and every reference to it. If it was the leader, another member takes over.
    pub(super) fn take(&mut self, id: &[u8]) -> Option<Member> {
        self.pending.remove(id);
        self.unsynced.remove(id);
        let member = self.members.remove(id)?;
        self.release_protocols(&member);
        if let Some(instance) = &member.instance_id
            && self.statics.get(instance.as_bytes()) == Some(&member.id)
        {
            self.statics.remove(instance.as_bytes());
        }
        self.joining -= usize::from(member.joining.is_some());
        self.member_bytes -= member.bytes();
        if self.leader.as_ref() == Some(&member.id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    fn release_protocols(&mut self, member: &Member) {
        for (name, _) in &member.protocols {
            if let Some(count) = self.protocols.get_mut(name.as_bytes()) {
                *count -= 1;
                if *count == 0 {
                    self.protocols.remove(name.as_bytes());
                }
            }
        }
    }

    /// Replaces the protocols and timeouts of a member.
    pub(super) fn update(
        &mut self,
        id: &[u8],
        protocols: Vec<(StrBytes, Bytes)>,
        rebalance_timeout_ms: i32,
        session_timeout_ms: i32,
    ) {
        let Some(mut member) = self.members.remove(id) else { return };
        self.release_protocols(&member);
        self.member_bytes -= member.bytes();
        for (name, _) in &protocols {
            *self.protocols.entry(name.clone()).or_default() += 1;
        }
        member.protocols = protocols;
        member.rebalance_timeout_ms = rebalance_timeout_ms;
        member.session_timeout_ms = session_timeout_ms;
        self.member_bytes += member.bytes();
        self.members.insert(member.id.clone(), member);
    }

    pub(super) fn is_leader(&self, id: &[u8]) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.as_bytes() == id)
    }

    /// Whether a member with these protocols is compatible with the group.
    pub(super) fn supports(&self, protocol_type: &StrBytes, protocols: &[(StrBytes, Bytes)]) -> bool {
        if self.phase == Phase::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_ref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| self.is_candidate(name))
    }

    /// Whether every member supports the protocol. Without members, any protocol qualifies.
    pub(super) fn is_candidate(&self, protocol: &StrBytes) -> bool {
        self.protocols.get(protocol.as_bytes()).copied().unwrap_or(0) == self.members.len()
    }

    /// The protocol with the most votes among those that all members support.
    pub(super) fn select_protocol(&self) -> Option<StrBytes> {
        let mut votes: BTreeMap<&StrBytes, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(vote) = member.vote(|name| self.is_candidate(name)) {
                *votes.entry(vote).or_default() += 1;
            }
        }
        votes.into_iter().max_by_key(|(_, count)| *count).map(|(name, _)| name.clone())
    }

    pub(super) fn compute_subscribed(&self) -> Option<BTreeSet<String>> {
        if self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }
        let protocol = self.protocol.as_ref()?;
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(subscribed_topics(&member.metadata(protocol.as_bytes()))?);
            if topics.len() > SUBSCRIBED_TOPICS_MAX {
                return None;
            }
        }
        Some(topics)
    }

    /// Whether the group subscribes to `topic`; true if its subscriptions are unknown.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        self.subscribed.as_ref().is_none_or(|topics| topics.contains(topic))
    }

    /// Checks that the member exists and is not fenced.
    pub(super) fn check_member(&self, who: &Identity) -> Result<(), GroupError> {
        if let Some(instance) = &who.instance_id {
            match self.statics.get(instance.as_bytes()) {
                Some(current) if *current != who.member_id => return Err(GroupError::FencedInstance),
                Some(_) => (),
                None => return Err(GroupError::UnknownMember),
            }
        }
        match self.members.contains_key(who.member_id.as_bytes()) {
            true => Ok(()),
            false => Err(GroupError::UnknownMember),
        }
    }

    pub(super) fn check_generation(&self, who: &Identity) -> Result<(), GroupError> {
        if who.generation == self.generation { Ok(()) } else { Err(GroupError::IllegalGeneration) }
    }

    /// The group's record. `assignments` replaces the members' current ones.
    pub(super) fn metadata(&self, assignments: Option<&[(StrBytes, Bytes)]>) -> GroupMetadata {
        let protocol = self.protocol.clone().unwrap_or_default();
        let given: Option<HashMap<&[u8], &Bytes>> = assignments
            .map(|given| given.iter().map(|(id, assignment)| (id.as_bytes(), assignment)).collect());
        let member = |member: &Member| MemberMetadata {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(protocol.as_bytes()),
            assignment: match &given {
                Some(given) => {
                    given.get(member.id.as_bytes()).map(|bytes| (*bytes).clone()).unwrap_or_default()
                }
                None => member.assignment.clone(),
            },
        };
        GroupMetadata {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            phase_since_ms: self.phase_since_ms,
            members: self.members.values().map(member).collect(),
        }
    }

    pub(super) fn store(&mut self, purpose: Purpose, out: &mut Vec<Action>) {
        let assignments = match &purpose {
            Purpose::Assignment { assignments, .. } => Some(assignments.as_slice()),
            Purpose::Replacement(_) | Purpose::Empty => None,
        };
        let record = self.metadata(assignments);
        self.stores += 1;
        let id = StoreId(self.stores);
        self.storing.insert(id, purpose);
        out.push(Action::Store(id, record));
    }
}
