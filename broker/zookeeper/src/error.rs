//! ZooKeeper's error codes (`KeeperException.Code`).

use thalweg_node_store::StoreError;

const CODES: [(i32, StoreError); 10] = [
    (-2, StoreError::Inconsistent),
    (-4, StoreError::ConnectionLoss),
    (-101, StoreError::NoNode),
    (-102, StoreError::NoAuth),
    (-103, StoreError::BadVersion),
    (-110, StoreError::NodeExists),
    (-111, StoreError::NotEmpty),
    (-112, StoreError::SessionExpired),
    (-114, StoreError::InvalidAcl),
    // With `sessionRequireClientSASLAuth`, the server returns this code for any unauthenticated request.
    (-124, StoreError::NoAuth),
];

/// Converts a non-zero error code.
pub(super) fn error_of(code: i32) -> StoreError {
    CODES.iter().find(|(known, _)| *known == code).map_or(StoreError::Other(code), |(_, error)| *error)
}

/// The code on the wire.
pub(super) fn code_of(error: StoreError) -> i32 {
    CODES.iter().find(|(_, known)| *known == error).map_or(-1, |(code, _)| *code)
}
