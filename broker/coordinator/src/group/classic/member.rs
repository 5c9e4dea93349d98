//! One member of a group.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;

use super::action::{Join, JoinedMember, Ticket};

/// One member of a classic group.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// Each protocol's name and metadata, in order of preference.
    pub protocols: Vec<(StrBytes, Bytes)>,
    pub assignment: Bytes,
    /// The member's JoinGroup request that is waiting for its response.
    pub joining: Option<Ticket>,
    /// The member's SyncGroup request that is waiting for its response.
    pub syncing: Option<Ticket>,
    /// The member has not been in a generation yet, so it cannot send heartbeats.
    pub is_new: bool,
    /// When the member's session expires.
    pub session_due: Option<Monotonic>,
}

impl Member {
    /// Whether a join with these protocols changes nothing.
    pub(super) fn matches(&self, protocols: &[(StrBytes, Bytes)]) -> bool {
        self.protocols == protocols
    }

    pub(super) fn metadata(&self, protocol: &[u8]) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name.as_bytes() == protocol);
        found.map_or_else(Bytes::new, |(_, metadata)| metadata.clone())
    }

    /// The member's most preferred protocol among the candidates.
    pub(super) fn vote(&self, is_candidate: impl Fn(&StrBytes) -> bool) -> Option<&StrBytes> {
        self.protocols.iter().map(|(name, _)| name).find(|name| is_candidate(name))
    }

    /// The approximate memory usage of the member.
    pub(super) fn bytes(&self) -> usize {
        held_bytes(self.id.len(), &self.client_id, &self.client_host, &self.protocols) + self.assignment.len()
    }

    pub(super) fn joined(&self, protocol: &[u8]) -> JoinedMember {
        JoinedMember {
            member_id: self.id.clone(),
            instance_id: self.instance_id.clone(),
            metadata: self.metadata(protocol),
        }
    }
}

/// The approximate memory of the member once it has joined.
pub(super) fn join_bytes(join: &Join) -> usize {
    let prefix = join.instance_id.as_ref().unwrap_or(&join.client_id);
    let id_bytes = if join.member_id.is_empty() { prefix.len() + FRESH_BYTES } else { join.member_id.len() };
    held_bytes(id_bytes, &join.client_id, &join.client_host, &join.protocols)
}

fn held_bytes(id_bytes: usize, client_id: &str, client_host: &str, protocols: &[(StrBytes, Bytes)]) -> usize {
    let texts: usize = protocols.iter().map(|(name, metadata)| name.len() + metadata.len()).sum();
    FIXED_BYTES
        + 2 * id_bytes
        + client_id.len()
        + client_host.len()
        + texts
        + protocols.len().saturating_sub(1) * PROTOCOL_BYTES
}

/// The memory of a member without its strings.
const FIXED_BYTES: usize = 512;

/// The memory of each protocol after the first.
const PROTOCOL_BYTES: usize = 192;

/// The length of the suffix that turns a client id or instance id into a member id.
const FRESH_BYTES: usize = 37;

/// Copies a string, so that the group does not keep a connection's buffer alive.
pub(super) fn own(text: &StrBytes) -> StrBytes {
    StrBytes::from_string(text.to_string())
}

pub(super) fn own_protocols(join: &Join) -> Vec<(StrBytes, Bytes)> {
    join.protocols.iter().map(|(name, metadata)| (own(name), Bytes::copy_from_slice(metadata))).collect()
}
