//! The online conversion of a classic group to a consumer group and back, under `group.consumer.migration.policy`.
//!
//! A conversion deletes the records of one kind and writes those of the other. It happens only if all of them fit one batch.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::coordinator::group::Key;

use super::Context;
use super::embedded::{
    CONSUMER, NO_SUBSCRIPTION, Unusable, decode_assignment, decode_subscription, encode_assignment,
};
use super::member::{Classic, Current, Member, MemberState, Profile};
use super::multiset::Multiset;
use super::owned::{Owned, Partition};
use super::record::Record;
use super::request::{Heartbeat, HeartbeatResponse};
use super::state::ConsumerGroup;
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::Output;
use crate::group::record::{GroupMetadata, MemberMetadata};

const MALFORMED: &str = "the embedded consumer protocol is malformed";
const TOO_LARGE: &str = "its records exceed max.message.bytes of __consumer_offsets";
const CUSTOM_ASSIGNOR: &str = "an unsupported custom assignor is in use. Please refer to the documentation or switch to a \
                               default assignor before re-attempting the upgrade";

/// The state of a classic group, as the input or output of a conversion.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClassicState {
    pub metadata: GroupMetadata,
    /// All protocols of each member of `metadata`, in the same order.
    pub protocols: Vec<Vec<(StrBytes, Bytes)>>,
}

/// The classic group that replaces a consumer group. Its record has been emitted.
#[derive(Debug)]
pub(crate) struct Downgrade {
    pub state: ClassicState,
    /// Not all members have their target assignments, so the classic group has to rebalance.
    pub rebalance: bool,
}

/// A member of a classic group, decoded.
struct Converted {
    id: StrBytes,
    profile: Profile,
    /// The member's assignment. None between JoinGroup and SyncGroup.
    assigned: Option<BTreeSet<Partition>>,
    /// The partitions that the member owned when it last joined.
    reported: BTreeSet<Partition>,
}

fn refusal(reason: &str, cx: &Context) -> Refusal {
    GroupError::NotFound
        .with(format!("Cannot upgrade classic group {} to consumer group because {reason}.", cx.name))
}

fn append(from: Output, out: &mut Output) {
    from.records.iter().for_each(|(key, value)| out.records.push_encoded(key, value));
    out.notices.extend(from.notices);
    out.rebalances += from.rebalances;
}

impl ConsumerGroup {
    /// Converts a classic group for a member that joins it with ConsumerGroupHeartbeat. An empty one converts under any policy.
    ///
    /// # Errors
    /// The group cannot be converted, or the join is refused. Nothing is emitted then.
    pub(crate) fn upgrade(
        classic: &ClassicState,
        request: &Heartbeat,
        cx: &Context,
        out: &mut Output,
    ) -> Result<(ConsumerGroup, HeartbeatResponse), Refusal> {
        let (mut group, mut staged) = (ConsumerGroup::new(), Output::default());
        staged.records.push_tombstone(|key| Key::Group { group: cx.name }.encode(key));
        if !classic.metadata.members.is_empty() {
            check_upgrade(classic, cx)?;
            group.take_over(classic, cx, &mut staged)?;
        }
        let response = group.heartbeat(request, cx, &mut staged)?;
        append(staged, out);
        Ok((group, response))
    }

    fn take_over(&mut self, classic: &ClassicState, cx: &Context, out: &mut Output) -> Result<(), Refusal> {
        let generation = classic.metadata.generation;
        let members = classic.metadata.members.iter().zip(&classic.protocols);
        let members: Result<Vec<_>, _> =
            members.map(|(member, protocols)| self.convert(member, protocols, cx)).collect();
        let members = members.map_err(|reason| refusal(reason, cx))?;
        let currents = currents(&members, generation);
        for Converted { id, profile, .. } in members {
            self.write(Record::Profile(id, Some(profile)), cx, out);
        }
        // A group in its first rebalance has generation 0, which as a member epoch would mean "join".
        let (epoch, hash) = (generation.max(1), self.subscriptions.hash(cx.topics));
        self.write(Record::epoch(epoch, hash), cx, out);
        for (id, current) in &currents {
            self.write(Record::Target(id.clone(), Some(current.assignment())), cx, out);
        }
        self.write(Record::target_epoch(epoch, 0), cx, out);
        for (id, current) in currents {
            self.write(Record::Current(id, Some(current)), cx, out);
        }
        if out.records.batch_bytes() > cx.settings.record_set_bytes_max {
            return Err(refusal(TOO_LARGE, cx));
        }
        self.needs_epoch = self.has_incomplete_target(cx.topics);
        self.start_sessions(cx);
        out.notice("Converted the classic group to a consumer group.".to_owned());
        Ok(())
    }

    fn convert(
        &self,
        member: &MemberMetadata,
        protocols: &[(StrBytes, Bytes)],
        cx: &Context,
    ) -> Result<Converted, &'static str> {
        let assigned =
            (!member.assignment.is_empty()).then(|| decode_assignment(&member.assignment, cx.topics));
        let assigned = assigned.transpose().map_err(|unusable| match unusable {
            Unusable::Malformed => MALFORMED,
            Unusable::UserData => CUSTOM_ASSIGNOR,
        })?;
        // During a rebalance the group may have no protocol yet, or one that the member lacks.
        let (_, preferred) = protocols.first().ok_or(MALFORMED)?;
        let metadata = if member.subscription.is_empty() { preferred } else { &member.subscription };
        let subscription = decode_subscription(metadata, cx.topics).ok_or(MALFORMED)?;
        let profile = Profile {
            instance_id: member.instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: self.subscriptions.list_for(&subscription.topics),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            classic: Some(Classic {
                session_timeout_ms: member.session_timeout_ms,
                protocols: protocols.to_vec(),
            }),
            ..Profile::default()
        };
        Ok(Converted { id: member.member_id.clone(), profile, assigned, reported: subscription.owned })
    }

    /// The classic group to which the last event has downgraded this group, if any.
    pub(crate) fn take_downgrade(&mut self) -> Option<Downgrade> {
        self.downgrade.take().map(|downgrade| *downgrade)
    }

    /// Whether the group may be downgraded once `leaving` members have left, of which `classic` use the
    /// classic protocol.
    pub(super) fn may_downgrade(&self, leaving: usize, classic: usize, cx: &Context) -> bool {
        let remaining = self.members.len() - leaving;
        self.index.classic_members - classic == remaining
            && (1..=cx.settings.classic_members_max).contains(&remaining)
            && cx.settings.migration_policy.allows_downgrade()
    }

    /// Downgrades the group if only classic members remain besides `leaving`. Returns whether it was downgraded.
    pub(super) fn downgrade_without(
        &mut self,
        leaving: &BTreeSet<StrBytes>,
        cx: &Context,
        out: &mut Output,
    ) -> bool {
        let classic =
            leaving.iter().filter(|id| self.members.get(*id).is_some_and(Member::is_classic)).count();
        self.may_downgrade(leaving.len(), classic, cx) && self.hand_over(leaving, self.epoch, true, cx, out)
    }

    /// Downgrades the group after its last non-classic member has returned as a classic static member.
    /// Returns whether it was downgraded.
    ///
    /// Unlike in Kafka, the classic group also rebalances if a member still owns a part of another's target.
    pub(super) fn downgrade_after_replacement(
        &mut self,
        generation: i32,
        cx: &Context,
        out: &mut Output,
    ) -> bool {
        let rebalance = self.epoch > self.assignment_epoch || !self.is_reconciled();
        self.hand_over(&BTreeSet::new(), generation, rebalance, cx, out)
    }

    fn hand_over(
        &mut self,
        leaving: &BTreeSet<StrBytes>,
        generation: i32,
        rebalance: bool,
        cx: &Context,
        out: &mut Output,
    ) -> bool {
        let members: Vec<_> = self.members.iter().filter(|(id, _)| !leaving.contains(*id)).collect();
        let Some(state) = classic_state(&members, generation, cx) else { return false };
        let mut staged = Output::default();
        self.tombstones(cx.name, &mut staged);
        let mut stored = state.metadata.clone();
        stored.members.extend(leaving.first().map(|id| departed(id, cx)));
        staged.records.push_group(cx.name, &stored);
        if out.records.batch_bytes() + staged.records.batch_bytes() > cx.settings.record_set_bytes_max {
            return false;
        }
        append(staged, out);
        out.notice("Converted the consumer group to a classic group.".to_owned());
        self.downgrade = Some(Box::new(Downgrade { state, rebalance }));
        true
    }
}

/// Checks that the group can be upgraded. The size is checked before anything is decoded, because decoded
/// subscriptions take many times their encoded size.
fn check_upgrade(
    ClassicState { metadata: classic, protocols }: &ClassicState,
    cx: &Context,
) -> Result<(), Refusal> {
    let embedded_bytes: usize = protocols.iter().flatten().map(|(_, data)| data.len()).sum();
    let reason = if !cx.settings.migration_policy.allows_upgrade() {
        "online upgrade is disabled"
    } else if classic.protocol_type.as_str() != CONSUMER {
        "the group does not use the consumer embedded protocol"
    } else if classic.members.len() > cx.settings.members_max {
        "the group size exceeds the consumer group maximum size"
    } else if embedded_bytes > cx.settings.record_set_bytes_max {
        TOO_LARGE
    } else {
        return Ok(());
    };
    Err(refusal(reason, cx))
}

/// The current assignments of converted members. No partition gets two owners, whatever the leader has assigned.
///
/// A cooperative member keeps consuming during a rebalance. Unlike in Kafka, it keeps the partitions that it
/// reported when it joined, unless they have been assigned to another member. Otherwise a conversion between
/// JoinGroup and SyncGroup would hand them to the new member.
fn currents(members: &[Converted], epoch: i32) -> BTreeMap<StrBytes, Current> {
    let mut taken = BTreeSet::new();
    let mut take = |partitions: Option<&BTreeSet<Partition>>| -> Owned {
        partitions.into_iter().flatten().filter(|it| taken.insert(**it)).map(|it| (*it, epoch)).collect()
    };
    let assigned: Vec<Owned> = members.iter().map(|member| take(member.assigned.as_ref())).collect();
    let currents = members.iter().zip(assigned).map(|(member, assigned)| {
        let reported = take(Some(&member.reported));
        let (assigned, revoking) =
            if member.assigned.is_some() { (assigned, reported) } else { (reported, assigned) };
        let state = if revoking.is_empty() { MemberState::Stable } else { MemberState::Unrevoked };
        (member.id.clone(), Current { epoch, previous_epoch: epoch, state, assigned, revoking })
    });
    currents.collect()
}

/// A placeholder in the classic group's record for a member that has left. A classic group is loaded as
/// Stable, so if the coordinator changes before the rebalance is stored, only this member's session timeout
/// restarts the rebalance and reassigns its partitions.
fn departed(id: &StrBytes, cx: &Context) -> MemberMetadata {
    let timeout_ms = i32::try_from(cx.settings.session_timeout.as_millis()).unwrap_or(i32::MAX);
    MemberMetadata {
        member_id: id.clone(),
        session_timeout_ms: timeout_ms,
        rebalance_timeout_ms: timeout_ms,
        subscription: Bytes::from_static(NO_SUBSCRIPTION),
        ..MemberMetadata::default()
    }
}

/// The classic state after a downgrade. Each member keeps its assigned partitions, which no other member
/// owns. None if the members have no protocol in common.
fn classic_state(members: &[(&StrBytes, &Member)], generation: i32, cx: &Context) -> Option<ClassicState> {
    let protocol = select_protocol(members)?;
    let stored = members.iter().map(|(id, member)| {
        let profile = &member.profile;
        let (_, subscription) = profile.protocols().iter().find(|(name, _)| *name == protocol)?;
        Some(MemberMetadata {
            member_id: (*id).clone(),
            instance_id: profile.instance_id.clone(),
            client_id: profile.client_id.clone(),
            client_host: profile.client_host.clone(),
            rebalance_timeout_ms: profile.rebalance_timeout_ms,
            session_timeout_ms: profile.classic.as_ref()?.session_timeout_ms,
            subscription: subscription.clone(),
            assignment: encode_assignment(&member.current.assignment(), subscription, cx.topics),
        })
    });
    let metadata = GroupMetadata {
        members: stored.collect::<Option<_>>()?,
        protocol_type: StrBytes::from_static_str(CONSUMER),
        generation,
        protocol: Some(protocol),
        leader: members.first().map(|(id, _)| (*id).clone()),
        phase_since_ms: Some(cx.clock.wall_ms),
    };
    let protocols = members.iter().map(|(_, member)| member.profile.protocols().to_vec()).collect();
    Some(ClassicState { metadata, protocols })
}

/// Of the protocols that all members support, the one that most of them prefer.
fn select_protocol(members: &[(&StrBytes, &Member)]) -> Option<StrBytes> {
    let (mut support, mut votes) = (Multiset::default(), Multiset::default());
    for name in members.iter().flat_map(|(_, member)| member.profile.protocol_names()) {
        support.add(name);
    }
    for (_, member) in members {
        let mut names = member.profile.protocols().iter().map(|(name, _)| name);
        votes.add(names.find(|name| support.count(name) == members.len())?);
    }
    votes.keys().max_by_key(|name| votes.count(*name)).map(|name| (*name).clone())
}
