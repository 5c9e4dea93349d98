//! The ACL records.

use uuid::Uuid;

/// Adds an ACL (api key 18). The numeric codes are those of Kafka's protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessControlEntryRecord {
    pub id: Uuid,
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client's address, or `*` for any.
    pub host: String,
    pub operation: i8,
    pub permission_type: i8,
}

/// Removes the ACL of an [`AccessControlEntryRecord`] (api key 19).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoveAccessControlEntryRecord {
    pub id: Uuid,
}
