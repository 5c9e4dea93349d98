//! Fetch (API key 1), versions 0 to 18, with record payloads that pass by reference.
//!
//! | version | request | response |
//! |---|---|---|
//! | 0 | replica id, wait, min bytes, topics | topics |
//! | 1 | | throttle time |
//! | 3 | max bytes (KIP-74) | |
//! | 4 | isolation level; record format 2 | last stable offset, aborted transactions |
//! | 5 | log start offset | log start offset |
//! | 7 | session id and epoch, forgotten topics (KIP-227) | error code, session id |
//! | 9 | current leader epoch (KIP-320) | |
//! | 10 | zstd allowed (KIP-110) | |
//! | 11 | rack id (KIP-392) | preferred read replica |
//! | 12 | flexible; last fetched epoch, cluster id (KIP-595) | flexible; diverging epoch, current leader, snapshot id |
//! | 13 | topic ids (KIP-516) | topic ids |
//! | 15 | replica state replaces replica id (KIP-903) | |
//! | 16 | | node endpoints (KIP-951) |
//! | 17 | replica directory id (KIP-853) | |
//! | 18 | high watermark (KIP-1166) | |
//!
//! Versions that are not listed changed only semantics or errors. A client below version 4 cannot read record
//! format 2: Kafka up to 3.x down-converts for it, and 4.x refuses those versions. This codec supports them
//! so that the server can respond; the caller supplies the payload.
//!
//! Invariants: decoding validates the whole message before the caller sees any of it, and allocates nothing.
//! Encoding never reads or copies a payload. It needs only the length, so a payload may be a cursor that is
//! resolved while the socket drains.

mod request;
mod response;

pub use request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState};
pub use response::{
    AbortedTransaction, EncodedFetch, EpochEndOffset, FetchResponse, PartitionFetchResponse, Payload, Piece,
    SnapshotId, TopicFetchResponse,
};

/// The API key.
pub const API_KEY: i16 = 1;
/// The newest version that this codec supports.
pub const VERSION_MAX: i16 = 18;

/// A tagged field of the request that only Thalweg's brokers use; see [`FetchRequest::send_from`].
pub const SEND_FROM_TAG: u16 = 0x5457;

/// The session epoch of a full fetch that closes its session, if it names one, and opens none (KIP-227).
pub const FINAL_EPOCH: i32 = -1;
/// The session epoch of a full fetch that closes its session, if it names one, and asks for a new one.
pub const INITIAL_EPOCH: i32 = 0;

/// The session epoch of the request after one with `epoch`. It wraps around to 1, because 0 opens a session.
pub fn next_session_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

const FLEXIBLE_FROM: i16 = 12;
const TOPIC_IDS_FROM: i16 = 13;
