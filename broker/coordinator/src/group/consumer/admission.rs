//! The first steps of a heartbeat and of a classic member's join: identifying the member, checking the
//! group's limits, and storing the member's metadata (its `Profile`).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::Context;
use super::member::{Current, Member, Profile};
use super::record::{Record, names_bytes, record_bytes};
use super::state::ConsumerGroup;
use super::subscription::list_bytes;
use crate::bounds::GROUP_REGEXES_MAX;
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::{Output, own};

/// The sender of a request.
pub(super) struct Sender {
    pub id: StrBytes,
    /// The sender's current member id in the group; None if it is a new member.
    pub known_as: Option<StrBytes>,
    /// The sender is a returning static member, which takes over the assignment of `known_as`.
    pub returns: bool,
}

/// What has changed with a member's new metadata.
#[derive(Default)]
pub(super) struct Change {
    /// The member's subscribed topic names or its regular expression have changed.
    pub subscription: bool,
    /// The assignor's input has changed, so the group epoch must be bumped. A new regular expression counts
    /// only once it is resolved.
    pub needs_epoch: bool,
}

/// Formats a random member id as Kafka does.
pub(super) fn fresh_member_id(fresh: Uuid) -> StrBytes {
    StrBytes::from_string(URL_SAFE_NO_PAD.encode(fresh.as_bytes()))
}

/// Reuses the group's string if it equals the request's, and otherwise copies the request's.
pub(super) fn kept(old: &StrBytes, new: &StrBytes) -> StrBytes {
    if old == new { old.clone() } else { own(new) }
}

/// As [`kept`], for a field that is absent from a request if it is unchanged.
pub(super) fn kept_optional(old: &Option<StrBytes>, new: &Option<StrBytes>) -> Option<StrBytes> {
    if new.is_none() || old == new { old.clone() } else { new.as_deref().map(own) }
}

/// The error for a record that is too large for the offsets topic. Kafka has no specific error code for that either.
pub(super) fn too_large(what: &str) -> Refusal {
    GroupError::Internal
        .with(format!("{what} exceeds max.message.bytes of __consumer_offsets. Raise that setting."))
}

impl ConsumerGroup {
    /// A member, with the group's own copy of its id.
    pub(super) fn member(&self, id: &str, group: &str) -> Result<(&StrBytes, &Member), Refusal> {
        let unknown =
            || GroupError::UnknownMember.with(format!("Member {id} is not a member of group {group}."));
        self.members.get_key_value(id.as_bytes()).ok_or_else(unknown)
    }

    pub(super) fn static_member(&self, instance_id: Option<&StrBytes>) -> Option<(&StrBytes, &Member)> {
        self.members.get_key_value(self.index.statics.get(instance_id?)?)
    }

    /// The member that a request claims to come from.
    pub(super) fn identify(
        &self,
        id: &str,
        instance_id: Option<&StrBytes>,
        group: &str,
    ) -> Result<(&StrBytes, &Member), Refusal> {
        let Some(instance) = instance_id else { return self.member(id, group) };
        match self.static_member(instance_id) {
            None => Err(GroupError::UnknownMember.with(format!("Instance id {instance} is unknown."))),
            Some((holder, _)) if holder != id => Err(GroupError::FencedInstance.with(format!(
                "Static member {id} with instance id {instance} was fenced by member {holder}."
            ))),
            Some(found) => Ok(found),
        }
    }

    /// Identifies the sender of a join: a new member, or an existing one by its member id or instance id.
    pub(super) fn joining(&self, id: &StrBytes, instance_id: Option<&StrBytes>) -> Sender {
        let holder = self.static_member(instance_id);
        let known_as = holder.or_else(|| self.members.get_key_value(id)).map(|(id, _)| id.clone());
        Sender { id: own(id), known_as, returns: holder.is_some() }
    }

    pub(super) fn known_member(&self, sender: &Sender) -> Option<&Member> {
        self.members.get(sender.known_as.as_ref()?)
    }

    /// The sender's metadata before its request.
    pub(super) fn profile_of(&self, sender: &Sender) -> Profile {
        self.known_member(sender).map(|member| member.profile.clone()).unwrap_or_default()
    }

    pub(super) fn check_size(
        &self,
        id: &StrBytes,
        instance_id: Option<&StrBytes>,
        cx: &Context,
    ) -> Result<(), Refusal> {
        let limit = cx.settings.members_max;
        if self.members.len() < limit
            || self.members.contains_key(id)
            || self.static_member(instance_id).is_some()
        {
            return Ok(());
        }
        Err(GroupError::Full
            .with(format!("The consumer group has reached its maximum capacity of {limit} members.")))
    }

    /// Stores the sender's metadata, unless it is unchanged.
    ///
    /// # Errors
    /// If the metadata exceeds a limit. Nothing has changed then.
    pub(super) fn admit(
        &mut self,
        sender: &Sender,
        profile: Profile,
        cx: &Context,
        out: &mut Output,
    ) -> Result<Change, Refusal> {
        let old = self.profile_of(sender);
        if old == profile && sender.known_as.is_some() && !sender.returns {
            return Ok(Change::default());
        }
        self.check_limits(sender, &old, &profile, cx)?;
        let assignor = self.assignor(cx);
        let (names, regex) = (old.topics != profile.topics, old.regex != profile.regex);
        let is_resolved =
            profile.regex.is_empty() || self.subscriptions.resolved().contains_key(&profile.regex);
        match sender.known_as.as_ref().filter(|_| sender.returns) {
            Some(old_id) => self.replace(old_id, &sender.id, profile, cx, out),
            None => self.write(Record::Profile(sender.id.clone(), Some(profile)), cx, out),
        }
        self.delete_unused_regexes(cx, out);
        let needs_epoch = names || regex && is_resolved || assignor != self.assignor(cx);
        Ok(Change { subscription: names || regex, needs_epoch })
    }

    fn check_limits(
        &self,
        sender: &Sender,
        old: &Profile,
        new: &Profile,
        cx: &Context,
    ) -> Result<(), Refusal> {
        let regexes = &self.subscriptions.regexes;
        let adds_regex =
            !new.regex.is_empty() && regexes.count(&new.regex) == 0 && regexes.count(&old.regex) != 1;
        if adds_regex && regexes.len() >= GROUP_REGEXES_MAX {
            return Err(GroupError::InvalidRegex.with(format!(
                "The consumer group has reached its maximum of {GROUP_REGEXES_MAX} different regular expressions."
            )));
        }
        let content_bytes = new.bytes(&sender.id) + names_bytes(&new.topics);
        if record_bytes(cx.name, &sender.id, content_bytes) > cx.settings.record_set_bytes_max {
            return Err(too_large("The subscription of the member"));
        }
        // Members share equal topic lists, so a list's memory counts only if no other member uses it.
        let bytes = |id: &str, profile: &Profile, sharing: usize| {
            let is_only_subscriber =
                self.subscriptions.members_with(&profile.topics) == sharing && old.topics != new.topics;
            profile.bytes(id) + if is_only_subscriber { list_bytes(&profile.topics) } else { 0 }
        };
        let freed = sender.known_as.as_ref().map_or(0, |id| bytes(id, old, 1));
        self.check_growth(bytes(&sender.id, new, 0).saturating_sub(freed), cx)
    }

    /// Moves a static member to its new member id. It keeps its target and its partitions, and starts again at epoch 0.
    fn replace(
        &mut self,
        old_id: &StrBytes,
        id: &StrBytes,
        profile: Profile,
        cx: &Context,
        out: &mut Output,
    ) {
        let Some(old) = self.members.get(old_id) else { return };
        let target = old.target().clone();
        let current = Current { epoch: 0, previous_epoch: 0, ..old.current.clone() };
        self.delete_member(old_id, cx, out);
        if self.members.contains_key(id) {
            // Another member had this id, and its partitions need new owners.
            self.delete_member(id, cx, out);
            self.needs_epoch = true;
        }
        self.write(Record::Profile(id.clone(), Some(profile)), cx, out);
        self.write(Record::Target(id.clone(), Some(target)), cx, out);
        self.write(Record::Current(id.clone(), Some(current)), cx, out);
    }

    /// Writes a member's tombstones, in the order that Kafka requires when it loads them.
    pub(super) fn delete_member(&mut self, id: &StrBytes, cx: &Context, out: &mut Output) {
        self.write(Record::Current(id.clone(), None), cx, out);
        self.write(Record::Target(id.clone(), None), cx, out);
        self.write(Record::Profile(id.clone(), None), cx, out);
    }
}
