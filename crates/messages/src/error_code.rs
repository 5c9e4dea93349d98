//! Kafka's error codes that `kafka_protocol::ResponseError` lacks.

/// DeleteGroups could not delete a group; the group's error message says why.
pub const GROUP_DELETION_FAILED: i16 = 134;
/// The topology description of a streams group could not be updated.
pub const STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED: i16 = 135;
/// UnregisterController named a controller that is not registered.
pub const CONTROLLER_ID_NOT_REGISTERED: i16 = 136;
