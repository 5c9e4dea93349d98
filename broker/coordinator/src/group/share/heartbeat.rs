//! Applies heartbeats and session expiry to a share group. Pure.

use std::collections::BTreeSet;

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::member::{Current, Member, Subscription};
use super::record::Writer;
use super::state::{Context, ShareGroup};
use crate::bounds::share::MEMBER_TOPICS_MAX;
use crate::group::assignor::Assignment;
use crate::group::assignor::simple::{self, Subscriber};
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::{Output, own};
use crate::group::topics::metadata_hash;

pub(super) const JOIN_EPOCH: i32 = 0;
pub(super) const LEAVE_EPOCH: i32 = -1;

/// A ShareGroupHeartbeat. `None` means unchanged.
#[derive(Debug, Default, Clone)]
pub struct Heartbeat {
    pub member_id: StrBytes,
    pub member_epoch: i32,
    pub rack_id: Option<StrBytes>,
    pub topics: Option<Vec<StrBytes>>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatResponse {
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// The member's assignment, or None if the member already has it.
    pub assignment: Option<Vec<(Uuid, Vec<i32>)>>,
}

impl Heartbeat {
    /// Validates the request without the group's state.
    pub(super) fn validate(&self, group: &str) -> Result<(), Refusal> {
        let is_blank = |text: &str| text.chars().all(|character| character <= ' ');
        let topics = self.topics.as_ref().map_or(0, Vec::len);
        Err(GroupError::InvalidRequest.with(match self.member_epoch {
            _ if is_blank(&self.member_id) => "MemberId can't be empty.".to_owned(),
            _ if is_blank(group) => "GroupId can't be empty.".to_owned(),
            _ if self.rack_id.as_deref().is_some_and(is_blank) => "RackId can't be empty.".to_owned(),
            JOIN_EPOCH if topics == 0 => "SubscribedTopicNames must be set in first request.".to_owned(),
            epoch if epoch < LEAVE_EPOCH => "MemberEpoch is invalid.".to_owned(),
            _ if topics > MEMBER_TOPICS_MAX => {
                format!("A member cannot subscribe to more than {MEMBER_TOPICS_MAX} topics.")
            }
            _ => return Ok(()),
        }))
    }

    /// The subscription that results from this request, if it differs from `known`.
    fn changes(&self, known: &Subscription) -> Option<Subscription> {
        let topics = self.topics.as_ref().map(|topics| topics.iter().collect::<BTreeSet<_>>());
        let topics = topics.filter(|topics| !topics.iter().copied().eq(&known.topics));
        let rack_id = self.rack_id.as_ref().or(known.rack_id.as_ref());
        let is_same_client = (&self.client_id, &self.client_host) == (&known.client_id, &known.client_host);
        (topics.is_some() || rack_id != known.rack_id.as_ref() || !is_same_client).then(|| Subscription {
            rack_id: rack_id.map(|rack| own(rack)),
            client_id: own(&self.client_id),
            client_host: own(&self.client_host),
            topics: topics
                .map_or_else(|| known.topics.clone(), |new| new.iter().map(|name| own(name)).collect()),
        })
    }
}

impl ShareGroup {
    /// Handles a [valid](Heartbeat::validate) heartbeat. After an error nothing has changed.
    pub(super) fn heartbeat(
        &mut self,
        request: &Heartbeat,
        context: &Context<'_>,
        out: &mut Output,
    ) -> Result<HeartbeatResponse, Refusal> {
        let id = &request.member_id;
        self.check_member(request, context)?;
        if request.member_epoch == LEAVE_EPOCH {
            self.remove(id, "left the share group", context, out);
            return Ok(HeartbeatResponse {
                member_epoch: LEAVE_EPOCH,
                heartbeat_interval_ms: 0,
                assignment: None,
            });
        }
        let written = out.records.len();
        let has_new_topics = self.update_subscription(request, context, out)?;
        let has_new_epoch = has_new_topics || self.is_outdated(context);
        if has_new_epoch {
            self.raise_epoch(context, out);
        }
        if self.target_epoch < self.epoch && self.may_assign(context) {
            self.assign(context, out);
        }
        let response = self.reconcile(request, has_new_epoch, context, out);
        if out.records.len() > written {
            self.changed();
        }
        response
    }

    /// Removes the members whose sessions have expired.
    pub(crate) fn tick(&mut self, context: &Context<'_>, out: &mut Output) {
        let expired = self.members.iter().filter(|(_, member)| member.deadline <= context.clock.now);
        for id in expired.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.remove(&id, "is fenced from the share group because its session expired", context, out);
        }
    }

    /// As [`tick`](Self::tick), while share groups are disabled: it writes only tombstones. The next heartbeat raises the epoch.
    pub(crate) fn tick_disabled(&mut self, context: &Context<'_>, out: &mut Output) {
        for (id, _) in self.members.extract_if(.., |_, member| member.deadline <= context.clock.now) {
            out.notice(format!("Member {} is removed because share groups are disabled", id.as_str()));
            Writer::new(context.name, out).remove_member(&id);
        }
        self.collect_subscriptions();
        self.changed();
    }

    fn check_member(&self, request: &Heartbeat, context: &Context<'_>) -> Result<(), Refusal> {
        let members_max = context.settings.members_max;
        match (self.members.get(&request.member_id), request.member_epoch) {
            (Some(_), LEAVE_EPOCH) => Ok(()),
            (Some(member), epoch) => member.check_epoch(epoch),
            (None, JOIN_EPOCH..) if self.members.len() >= members_max => Err(GroupError::Full
                .with(format!("The share group has reached its maximum capacity of {members_max} members."))),
            (None, JOIN_EPOCH) => Ok(()),
            (None, _) => Err(unknown_member(&request.member_id, context)),
        }
    }

    /// Adds the member if it is new. Returns whether its topics have changed.
    fn update_subscription(
        &mut self,
        request: &Heartbeat,
        context: &Context<'_>,
        out: &mut Output,
    ) -> Result<bool, Refusal> {
        let (id, none) = (&request.member_id, Subscription::default());
        let known = self.members.get(id).map(|member| &member.subscription);
        let Some(subscription) = request.changes(known.unwrap_or(&none)) else { return Ok(false) };
        if subscription.record_bytes() > context.settings.value_bytes_max {
            let message = "The subscription exceeds max.message.bytes of the offsets topic.";
            return Err(GroupError::InvalidRequest.with(message.to_owned()));
        }
        if subscription.bytes().saturating_sub(known.map_or(0, Subscription::bytes)) > context.room {
            return Err(GroupError::NotAvailable.into());
        }
        let has_new_topics = subscription.topics != known.unwrap_or(&none).topics;
        Writer::new(context.name, out).subscription(id, &subscription);
        if let Some(member) = self.members.get_mut(id) {
            member.subscription = subscription;
        } else {
            out.notice(format!("Member {} joins the share group", id.as_str()));
            let member = Member {
                subscription,
                current: Current::default(),
                target: None,
                deadline: context.clock.now,
            };
            self.members.insert(own(id), member);
        }
        self.collect_subscriptions();
        Ok(has_new_topics)
    }

    fn remove(&mut self, id: &StrBytes, what: &str, context: &Context<'_>, out: &mut Output) {
        out.notice(format!("Member {} {what}", id.as_str()));
        self.members.remove(id);
        self.collect_subscriptions();
        Writer::new(context.name, out).remove_member(id);
        self.raise_epoch(context, out);
        if self.members.is_empty() {
            (self.target_epoch, self.target_ms) = (self.epoch, 0);
            Writer::new(context.name, out).target_epoch(self);
        }
        self.changed();
    }

    /// Whether a subscribed topic has changed, or the latest target lacks a member or an initialized partition.
    fn is_outdated(&mut self, context: &Context<'_>) -> bool {
        let version = context.topics.version();
        if std::mem::replace(&mut self.checked_version, version) == version {
            return false;
        }
        self.hash(context) != self.metadata_hash
            || self.target_epoch >= self.epoch && !self.is_target_complete(context)
    }

    fn is_target_complete(&self, context: &Context<'_>) -> bool {
        let targets: Option<Vec<&Assignment>> =
            self.members.values().map(|member| member.target.as_ref()).collect();
        let Some(targets) = targets else { return false };
        let (assignable, subscribed) = (self.assignable(context), topic_ids(&self.subscribed, context));
        assignable.iter().filter(|(topic, _)| subscribed.contains(topic)).all(|(topic, partitions)| {
            let assigned: BTreeSet<&i32> =
                targets.iter().filter_map(|target| target.get(topic)).flatten().collect();
            assigned.into_iter().eq(partitions)
        })
    }

    fn hash(&self, context: &Context<'_>) -> i64 {
        metadata_hash(context.topics, self.subscribed.iter().map(StrBytes::as_str))
    }

    pub(super) fn raise_epoch(&mut self, context: &Context<'_>, out: &mut Output) {
        self.epoch = self.epoch.saturating_add(1);
        self.metadata_hash = self.hash(context);
        out.rebalances += 1;
        Writer::new(context.name, out).epoch(self);
    }

    /// Whether the assignment interval has passed. A timestamp in the future counts as old, because the clock
    /// has been set back.
    fn may_assign(&self, context: &Context<'_>) -> bool {
        let age_ms = u128::try_from(context.clock.wall_ms.saturating_sub(self.target_ms));
        self.target_ms == 0
            || !age_ms.is_ok_and(|age_ms| age_ms < context.settings.assignment_interval.as_millis())
    }

    pub(super) fn assignable(&self, context: &Context<'_>) -> Assignment {
        self.state_partitions
            .as_ref()
            .map(|state_partitions| state_partitions.assignable(context.topics))
            .unwrap_or_default()
    }

    fn assign(&mut self, context: &Context<'_>, out: &mut Output) {
        let none = Assignment::new();
        let subscribers = self.members.iter().map(|(id, member)| Subscriber {
            id,
            topics: topic_ids(&member.subscription.topics, context),
            target: member.target.as_ref().unwrap_or(&none),
        });
        let is_homogeneous =
            self.members.values().all(|member| member.subscription.topics == self.subscribed);
        let targets =
            simple::assign(&subscribers.collect::<Vec<_>>(), &self.assignable(context), is_homogeneous);
        let mut writer = Writer::new(context.name, out);
        for ((id, member), target) in self.members.iter_mut().zip(targets) {
            if member.target.as_ref() != Some(&target) {
                writer.target(id, &target);
                member.target = Some(target);
            }
        }
        (self.target_epoch, self.target_ms) = (self.epoch, context.clock.wall_ms);
        writer.target_epoch(self);
    }

    /// Renews the member's session and gives it its target, without the topics that it no longer subscribes to.
    fn reconcile(
        &mut self,
        request: &Heartbeat,
        has_new_epoch: bool,
        context: &Context<'_>,
        out: &mut Output,
    ) -> Result<HeartbeatResponse, Refusal> {
        let id = &request.member_id;
        let member = self.members.get_mut(id).ok_or_else(|| unknown_member(id, context))?;
        member.deadline = context.clock.now.after(context.settings.session_timeout);
        let mut sends_assignment = request.topics.is_some();
        if has_new_epoch || member.current.epoch != self.target_epoch {
            let next = next_assignment(member, self.target_epoch, context);
            sends_assignment |= next.assigned != member.current.assigned;
            if next != member.current {
                Writer::new(context.name, out).current(id, &next);
                member.current = next;
            }
        }
        Ok(HeartbeatResponse {
            member_epoch: member.current.epoch,
            heartbeat_interval_ms: i32::try_from(context.settings.heartbeat_interval.as_millis())
                .unwrap_or(i32::MAX),
            assignment: sends_assignment.then(|| member.current.assigned.clone().into_iter().collect()),
        })
    }
}

fn next_assignment(member: &Member, epoch: i32, context: &Context<'_>) -> Current {
    let subscribed = topic_ids(&member.subscription.topics, context);
    let mut assigned = member.target.clone().unwrap_or_default();
    assigned.retain(|topic, _| subscribed.contains(topic));
    let current = &member.current;
    Current {
        epoch,
        previous_epoch: if epoch == current.epoch { current.previous_epoch } else { current.epoch },
        assigned,
    }
}

/// The ids of the named topics that exist.
fn topic_ids(names: &BTreeSet<StrBytes>, context: &Context<'_>) -> BTreeSet<Uuid> {
    names.iter().filter_map(|name| Some(context.topics.get(name)?.id)).collect()
}

fn unknown_member(id: &str, context: &Context<'_>) -> Refusal {
    GroupError::UnknownMember.with(format!("Member {id} is not a member of group {}.", context.name))
}
