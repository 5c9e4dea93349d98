//! The ConsumerGroupHeartbeat request and its response, as plain data that can cross shards, and the checks that need no group.

use kafka_protocol::protocol::StrBytes;
use thalweg_config::ConsumerAssignor;
use uuid::Uuid;

use crate::bounds::{MEMBER_TEXT_BYTES_MAX, REGEX_BYTES_MAX, SUBSCRIBED_TOPICS_MAX};
use crate::group::error::{GroupError, Refusal};

/// The member epoch of a heartbeat that joins, or rejoins after an error.
pub(super) const JOIN_EPOCH: i32 = 0;

/// The member epoch of a heartbeat that leaves.
pub(super) const LEAVE_EPOCH: i32 = -1;

/// The member epoch of a static member that leaves and will return. It keeps its partitions until its session ends.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// A ConsumerGroupHeartbeat request. None, and -1 as the timeout, mean "unchanged". The group copies the
/// strings that it keeps.
#[derive(Debug, Clone, Default)]
pub struct Heartbeat {
    pub version: i16,
    /// The member id. In version 0 it is empty for a new member.
    pub member_id: StrBytes,
    pub member_epoch: i32,
    pub instance_id: Option<StrBytes>,
    pub rack_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub rebalance_timeout_ms: i32,
    pub topics: Option<Vec<StrBytes>>,
    /// The subscribed regular expression. An empty string ends that subscription.
    pub regex: Option<StrBytes>,
    /// Why `regex` does not compile.
    pub regex_error: Option<String>,
    pub assignor: Option<StrBytes>,
    /// The partitions that the member owns, by topic id.
    pub owned: Option<Vec<(Uuid, Vec<i32>)>>,
    /// A random id, used for a new member that has none.
    pub random_id: Uuid,
}

/// The response to a [`Heartbeat`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatResponse {
    pub member_id: StrBytes,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// The member's assignment, or None if it is unchanged.
    pub assignment: Option<Vec<(Uuid, Vec<i32>)>>,
}

impl Heartbeat {
    /// Validates the request without the group's state. `assignors` is `group.consumer.assignors`.
    ///
    /// # Errors
    /// The first error, in the order of Kafka's checks.
    pub fn validate(&self, group: &str, assignors: &[ConsumerAssignor]) -> Result<(), Refusal> {
        if let Some(fault) = self.blank_field(group).or_else(|| self.epoch_fault()) {
            return Err(GroupError::InvalidRequest.with(fault.to_owned()));
        }
        self.check_sizes(group)?;
        let Some(wanted) = self.assignor.as_deref() else { return Ok(()) };
        let mut names: Vec<_> = assignors.iter().map(|assignor| assignor.name()).collect();
        if names.contains(&wanted) {
            return Ok(());
        }
        // Kafka lists `uniform` before `range`, however they are configured.
        names.sort_unstable_by(|a, b| b.cmp(a));
        let names = names.join(", ");
        let message = format!("ServerAssignor {wanted} is not supported. Supported assignors: {names}.");
        Err(GroupError::UnsupportedAssignor.with(message))
    }

    fn blank_field(&self, group: &str) -> Option<&'static str> {
        let needs_id = self.version >= 1 || self.member_epoch > 0 || self.member_epoch == LEAVE_EPOCH;
        let fields = [
            (needs_id.then_some(self.member_id.as_str()), "MemberId can't be empty."),
            (Some(group), "GroupId can't be empty."),
            (self.instance_id.as_deref(), "InstanceId can't be empty."),
            (self.rack_id.as_deref(), "RackId can't be empty."),
        ];
        let is_blank = |text: &str| text.bytes().all(|byte| byte <= b' ');
        fields.into_iter().find(|(text, _)| text.is_some_and(is_blank)).map(|(_, fault)| fault)
    }

    fn epoch_fault(&self) -> Option<&'static str> {
        match self.member_epoch {
            JOIN_EPOCH if self.rebalance_timeout_ms == -1 => {
                Some("RebalanceTimeoutMs must be provided in first request.")
            }
            JOIN_EPOCH if self.owned.as_ref().is_none_or(|owned| !owned.is_empty()) => {
                Some("TopicPartitions must be empty when (re-)joining.")
            }
            JOIN_EPOCH if self.topics.is_none() && self.regex.is_none() => Some(
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
            ),
            STATIC_LEAVE_EPOCH if self.instance_id.is_none() => Some("InstanceId can't be null."),
            ..STATIC_LEAVE_EPOCH => Some("MemberEpoch is invalid."),
            _ => None,
        }
    }

    fn check_sizes(&self, group: &str) -> Result<(), Refusal> {
        let topics = self.topics.as_deref().unwrap_or_default();
        if topics.len() > SUBSCRIBED_TOPICS_MAX {
            let message =
                format!("SubscribedTopicNames can't have more than {SUBSCRIBED_TOPICS_MAX} topics.");
            return Err(GroupError::InvalidRequest.with(message));
        }
        if self.regex.as_ref().is_some_and(|regex| regex.len() > REGEX_BYTES_MAX) {
            let message = format!("SubscribedTopicRegex can't be longer than {REGEX_BYTES_MAX} bytes.");
            return Err(GroupError::InvalidRegex.with(message));
        }
        let optional = [&self.instance_id, &self.rack_id, &self.assignor].into_iter().flatten();
        let texts = optional.chain([&self.member_id, &self.client_id]).chain(topics);
        if texts.map(|text| text.len()).chain([group.len()]).any(|length| length > MEMBER_TEXT_BYTES_MAX) {
            let message = format!("An id or a name can't be longer than {MEMBER_TEXT_BYTES_MAX} bytes.");
            return Err(GroupError::InvalidRequest.with(message));
        }
        Ok(())
    }

    /// Whether the request has all fields. A client sends those after an error or a timeout, when it may have
    /// missed an assignment.
    pub(super) fn is_full(&self) -> bool {
        self.rebalance_timeout_ms != -1
            && (self.topics.is_some() || self.regex.is_some())
            && self.owned.is_some()
    }
}
