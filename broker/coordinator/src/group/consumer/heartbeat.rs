//! ConsumerGroupHeartbeat: the one request with which a member joins, stays, reconciles and leaves.

use kafka_protocol::protocol::StrBytes;

use super::Context;
use super::admission::{Sender, fresh_member_id, kept, kept_optional};
use super::member::{Current, MemberState, Profile};
use super::owned::Owned;
use super::reconcile::Reported;
use super::record::Record;
use super::request::{Heartbeat, HeartbeatResponse, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use super::state::ConsumerGroup;
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::Output;

const REJOIN: &str = "The member must abandon all its partitions and rejoin.";

impl ConsumerGroup {
    /// Handles a request that has passed [`Heartbeat::validate`].
    ///
    /// # Errors
    /// The member is unknown or fenced, or exceeds a limit.
    pub(crate) fn heartbeat(
        &mut self,
        request: &Heartbeat,
        cx: &Context,
        out: &mut Output,
    ) -> Result<HeartbeatResponse, Refusal> {
        if matches!(request.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH) {
            return self.leave_by_heartbeat(request, cx, out);
        }
        let sender = self.sender(request, cx)?;
        let profile = self.updated_profile(&sender, request)?;
        let may_refresh = self.may_refresh_regexes(cx);
        let change = self.admit(&sender, profile, cx, out)?;
        self.set_deadlines(&sender.id, |deadlines| {
            deadlines.renew(cx.clock.now.after(cx.settings.session_timeout))
        });
        if may_refresh {
            self.request_regexes(cx);
        }
        self.update_epoch(change.needs_epoch, cx, out);
        self.update_target(&sender.id, cx, out)?;
        // A join is not rejected because an earlier regex resolution was too large: the limit may have been
        // raised since.
        if request.member_epoch != JOIN_EPOCH {
            self.check_regex_result(&sender.id)?;
        }
        let changed =
            self.reconcile(&sender.id, change.subscription, Reported(request.owned.as_deref()), cx, out);
        let (id, member) = self.member(&sender.id, cx.name)?;
        let sends_assignment = changed || request.member_epoch == JOIN_EPOCH || request.is_full();
        let assignment = || member.current.assignment().into_iter().collect();
        Ok(HeartbeatResponse {
            member_id: id.clone(),
            member_epoch: member.current.epoch,
            heartbeat_interval_ms: i32::try_from(cx.settings.heartbeat_interval.as_millis())
                .unwrap_or(i32::MAX),
            assignment: sends_assignment.then(assignment),
        })
    }

    fn sender(&self, request: &Heartbeat, cx: &Context) -> Result<Sender, Refusal> {
        let instance_id = request.instance_id.as_ref();
        let id = if request.member_id.is_empty() {
            &fresh_member_id(request.random_id)
        } else {
            &request.member_id
        };
        self.check_size(id, instance_id, cx)?;
        if request.member_epoch == JOIN_EPOCH {
            self.check_instance_released(id, instance_id)?;
            return Ok(self.joining(id, instance_id));
        }
        let (id, member) = self.identify(id, instance_id, cx.name)?;
        check_epoch(&member.current, request)?;
        Ok(Sender { id: id.clone(), known_as: Some(id.clone()), returns: false })
    }

    /// Checks that no other member holds the instance id. A classic member does not leave when it restarts,
    /// so its instance id can be taken at any time.
    fn check_instance_released(&self, id: &str, instance_id: Option<&StrBytes>) -> Result<(), Refusal> {
        match self.static_member(instance_id).zip(instance_id) {
            Some(((holder, member), instance))
                if member.current.epoch != STATIC_LEAVE_EPOCH && !member.is_classic() =>
            {
                Err(GroupError::UnreleasedInstance.with(format!(
                    "Static member {id} with instance id {instance} cannot join the group because the instance id is \
                     owned by {holder} member."
                )))
            }
            _ => Ok(()),
        }
    }

    fn updated_profile(&self, sender: &Sender, request: &Heartbeat) -> Result<Profile, Refusal> {
        if let Some((regex, error)) = request.regex.as_ref().zip(request.regex_error.as_ref()) {
            let message =
                format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {error}.");
            return Err(GroupError::InvalidRegex.with(message));
        }
        let old = self.profile_of(sender);
        let timeout_ms = Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1);
        Ok(Profile {
            instance_id: kept_optional(&old.instance_id, &request.instance_id),
            rack_id: kept_optional(&old.rack_id, &request.rack_id),
            client_id: kept(&old.client_id, &request.client_id),
            client_host: kept(&old.client_host, &request.client_host),
            topics: request.topics.as_ref().map_or(old.topics, |names| self.subscriptions.list_for(names)),
            regex: kept(&old.regex, request.regex.as_ref().unwrap_or(&old.regex)),
            rebalance_timeout_ms: timeout_ms.unwrap_or(old.rebalance_timeout_ms),
            assignor: kept_optional(&old.assignor, &request.assignor),
            classic: None,
        })
    }

    fn leave_by_heartbeat(
        &mut self,
        request: &Heartbeat,
        cx: &Context,
        out: &mut Output,
    ) -> Result<HeartbeatResponse, Refusal> {
        let (id, member) = self.identify(&request.member_id, request.instance_id.as_ref(), cx.name)?;
        let id = id.clone();
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            // Reset the assignment epochs to 0: the returning member starts at epoch 0, and must be able to
            // commit for these partitions.
            let assigned = member.current.assigned.partitions().map(|partition| (partition, 0)).collect();
            let away =
                Current { epoch: STATIC_LEAVE_EPOCH, assigned, revoking: Owned::default(), ..member.current };
            if away != member.current {
                self.write(Record::Current(id.clone(), Some(away)), cx, out);
            }
            self.set_deadlines(&id, |deadlines| deadlines.revoke = None);
        } else {
            self.remove(&[id.clone()].into(), 1, cx, out);
        }
        let member_epoch = request.member_epoch;
        Ok(HeartbeatResponse { member_id: id, member_epoch, heartbeat_interval_ms: 0, assignment: None })
    }
}

/// Validates the member epoch. The previous epoch is accepted if the member has only missed the response with
/// the current one.
fn check_epoch(current: &Current, request: &Heartbeat) -> Result<(), Refusal> {
    let (received, known) = (request.member_epoch, current.epoch);
    let reported = Reported(request.owned.as_deref());
    let missed_response =
        received < known && received == current.previous_epoch && reported.is_within(&current.assigned);
    let message = if received != known && !missed_response {
        let relation = if received > known { "greater" } else { "smaller" };
        format!(
            "The consumer group member has a {relation} member epoch ({received}) than the one known by the group \
             coordinator ({known}). {REJOIN}"
        )
    } else if current.state == MemberState::Unknown
        && request.owned.as_ref().is_none_or(|owned| !owned.is_empty())
    {
        format!("The consumer group member is in a unknown state. {REJOIN}")
    } else {
        return Ok(());
    };
    Err(GroupError::FencedMemberEpoch.with(message))
}
