//! A classic group in a DescribeGroups response.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;

use super::state::{Group, Phase};

/// The description of a classic group, for DescribeGroups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    pub phase: Phase,
    pub protocol_type: StrBytes,
    /// The selected protocol. Empty unless the group is stable.
    pub protocol: StrBytes,
    pub members: Vec<DescribedMember>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    pub member_id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    /// The member's protocol metadata. Empty unless the group is stable.
    pub metadata: Bytes,
    pub assignment: Bytes,
}

impl Group {
    pub(crate) fn describe(&self) -> Described {
        let protocol = self.protocol.clone().filter(|_| self.phase == Phase::Stable);
        let members = self.members.values().map(|member| DescribedMember {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: protocol.as_ref().map(|name| member.metadata(name.as_bytes())).unwrap_or_default(),
            assignment: member.assignment.clone(),
        });
        Described {
            phase: self.phase,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            members: members.collect(),
            protocol: protocol.unwrap_or_default(),
        }
    }
}

impl Described {
    /// The approximate size of the description in a response.
    pub(crate) fn bytes(&self) -> usize {
        self.members.iter().map(DescribedMember::bytes).sum()
    }
}

impl DescribedMember {
    fn bytes(&self) -> usize {
        let instance = self.instance_id.as_ref().map_or(0, |id| id.len());
        let texts = self.member_id.len() + instance + self.client_id.len() + self.client_host.len();
        size_of::<DescribedMember>() + texts + self.metadata.len() + self.assignment.len()
    }
}
