//! The inputs and outputs of a classic group: requests, responses and actions. All are plain data that can cross shards.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::io::Monotonic;
use uuid::Uuid;

use crate::group::error::GroupError;
use crate::group::record::GroupMetadata;

/// The time of an event. The state machine itself reads no clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Clock {
    /// Monotonic time, for timeouts.
    pub now: Monotonic,
    /// Milliseconds since the Unix epoch, for record timestamps.
    pub wall_ms: i64,
}

/// Identifies a request that waits for its response: the shard of its connection, and a number on that shard. It is opaque to the
/// state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Ticket {
    pub shard: ShardId,
    pub number: u64,
}

/// Identifies the write of an [`Action::Store`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StoreId(pub u64);

/// A JoinGroup request. The group copies the strings and bytes that it keeps.
#[derive(Debug, Clone)]
pub struct Join {
    /// The member id. Empty for a new member.
    pub member_id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    pub protocol_type: StrBytes,
    /// Each protocol's name and metadata, in order of preference.
    pub protocols: Vec<(StrBytes, Bytes)>,
    /// From version 4, a dynamic member first gets its id and then joins with it (KIP-394).
    pub requires_member_id: bool,
    /// From version 9, a static leader can be asked to skip the assignment (KIP-814).
    pub can_skip_assignment: bool,
    /// The random part of the id of a new member.
    pub random_id: Uuid,
}

/// The response to a [`Join`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    pub error: Option<GroupError>,
    pub member_id: StrBytes,
    /// The generation, or -1 if there is an error.
    pub generation: i32,
    pub protocol_type: Option<StrBytes>,
    pub protocol: Option<StrBytes>,
    pub leader: StrBytes,
    pub skip_assignment: bool,
    /// The group's members. Empty except in the leader's response.
    pub members: Vec<JoinedMember>,
}

/// A member in the leader's JoinGroup response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    pub member_id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub metadata: Bytes,
}

impl Joined {
    pub fn refused(member_id: StrBytes, error: GroupError) -> Joined {
        Joined {
            error: Some(error),
            member_id,
            generation: -1,
            protocol_type: None,
            protocol: None,
            leader: StrBytes::new(),
            skip_assignment: false,
            members: Vec::new(),
        }
    }
}

/// A SyncGroup request.
#[derive(Debug, Clone)]
pub struct Sync {
    pub member: Identity,
    pub protocol_type: Option<StrBytes>,
    pub protocol: Option<StrBytes>,
    /// Only the leader sends assignments.
    pub assignments: Vec<(StrBytes, Bytes)>,
}

/// The response to a [`Sync`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synced {
    pub error: Option<GroupError>,
    pub protocol_type: Option<StrBytes>,
    pub protocol: Option<StrBytes>,
    pub assignment: Bytes,
}

impl Synced {
    pub fn refused(error: GroupError) -> Synced {
        Synced { error: Some(error), protocol_type: None, protocol: None, assignment: Bytes::new() }
    }
}

/// The member that a request claims to come from.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    pub member_id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub generation: i32,
}

/// An action that the coordinator must execute for the state machine.
#[derive(Debug)]
pub(crate) enum Action {
    RespondToJoin(Ticket, Joined),
    RespondToSync(Ticket, Synced),
    /// Write this record, and report the result to `Group::stored`.
    Store(StoreId, GroupMetadata),
    /// Log that this member has been removed.
    TimedOut(StrBytes, Timeout),
}

/// The timeout that a member has missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Timeout {
    #[error("it sent no heartbeat within session.timeout.ms")]
    Heartbeat,
    #[error("it did not rejoin within the rebalance timeout (max.poll.interval.ms)")]
    Join,
    #[error("it sent no SyncGroup request within the rebalance timeout (max.poll.interval.ms)")]
    Sync,
}
