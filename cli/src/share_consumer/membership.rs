//! Membership in a share group: heartbeats, and the assignment that they bring.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::{Config, Partition};
use crate::admin::{check_error, topic_name};
use crate::client::{Client, ClientError, Target};

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// The heartbeat interval of a new member until it has partitions. The response to the first heartbeat never
/// assigns any.
const JOINING_INTERVAL: Duration = Duration::from_millis(250);
/// How long a new member uses [`JOINING_INTERVAL`] at most. If the topic does not exist, it never gets partitions.
const JOINING_MAX: Duration = Duration::from_secs(5);

const UNSUPPORTED: &str = "The cluster does not support the share group protocol. To use share groups, the cluster \
                           must have the share group protocol enabled.";

pub struct Membership {
    epoch: i32,
    joined: Instant,
    due: Instant,
    assignment: BTreeSet<Partition>,
}

impl Membership {
    pub fn new() -> Membership {
        let now = Instant::now();
        Membership { epoch: JOIN_EPOCH, joined: now, due: now, assignment: BTreeSet::new() }
    }

    pub fn assignment(&self) -> &BTreeSet<Partition> {
        &self.assignment
    }

    /// Sends a heartbeat if one is due. Returns whether the assignment has changed.
    pub fn heartbeat(
        &mut self,
        client: &mut Client,
        config: &Config,
        topic: &str,
    ) -> Result<bool, ClientError> {
        if Instant::now() < self.due {
            return Ok(false);
        }
        self.due = Instant::now() + config.backoff();
        let mut request = request(config, self.epoch);
        if self.epoch == JOIN_EPOCH {
            request.rack_id.clone_from(&config.rack);
            request.subscribed_topic_names = Some(vec![topic_name(topic)]);
            self.joined = Instant::now();
        }
        match call(client, config, &request) {
            Ok(response) => Ok(self.apply(response)),
            Err(ClientError::Refused(error)) if self.epoch != JOIN_EPOCH && is_fencing(error.code) => {
                *self = Membership::new();
                Ok(true)
            }
            Err(ClientError::Unsupported { .. }) => {
                Err(ClientError::refused(ResponseError::UnsupportedVersion.code(), Some(UNSUPPORTED)))
            }
            Err(error) => Err(error),
        }
    }

    fn apply(&mut self, response: ShareGroupHeartbeatResponse) -> bool {
        self.epoch = response.member_epoch;
        if let Some(assignment) = &response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assignment = topics
                .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
                .collect();
        }
        let interval = Duration::from_millis(u64::try_from(response.heartbeat_interval_ms).unwrap_or(0));
        let is_joining = self.assignment.is_empty() && self.joined.elapsed() < JOINING_MAX;
        self.due = Instant::now() + if is_joining { interval.min(JOINING_INTERVAL) } else { interval };
        response.assignment.is_some()
    }

    pub fn leave(&self, client: &mut Client, config: &Config) -> Result<(), ClientError> {
        if self.epoch == JOIN_EPOCH {
            return Ok(());
        }
        // A retry finds a coordinator that has moved since the last heartbeat.
        let leave = request(config, LEAVE_EPOCH);
        match call(client, config, &leave).or_else(|_| call(client, config, &leave)) {
            Err(ClientError::Refused(error)) if is_fencing(error.code) => Ok(()),
            other => other.map(drop),
        }
    }
}

/// Whether the error means that this member or its group is unknown to the coordinator, or fenced.
fn is_fencing(code: ResponseError) -> bool {
    matches!(
        code,
        ResponseError::FencedMemberEpoch | ResponseError::UnknownMemberId | ResponseError::GroupIdNotFound
    )
}

fn request(config: &Config, epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(config.group.clone()))
        .with_member_id(config.member.clone())
        .with_member_epoch(epoch)
}

fn call(
    client: &mut Client,
    config: &Config,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, ClientError> {
    client.call_checked(
        &Target::Group(config.group.to_string()),
        |_| request.clone(),
        |response| check_error(response.error_code, response.error_message.as_deref()),
    )
}
