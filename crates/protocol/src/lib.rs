//! Sans-I/O Kafka wire codec: bytes in, views and bytes out.
//!
//! - [`batch`]: RecordBatch v2, the unit that is produced, stored and fetched unchanged.
//! - [`checksum`]: the CRC that covers it.
//! - [`message_set`]: the record formats 0 and 1, which only old clients use.
//! - [`frame`]: from a byte stream to request headers, and responses to frames.
//! - [`wire`]: primitive types, classic and flexible.
//! - [`produce`], [`fetch`]: the two hot APIs, all versions, records as slices.
//! - [`control`]: the requests between controllers and brokers, as owned values.
//! - [`coordinator`]: the records of `__consumer_offsets` and `__transaction_state`.
//!
//! Invariants: nothing here does I/O, blocks, or panics on untrusted bytes; a length or count field causes no
//! allocation before its bytes have arrived; record payloads are never copied, only sliced.
//!
//! Deliberately absent: compression (bodies are opaque), Kafka error codes (the server maps reasons to codes
//! at its edge), and the cold APIs, which go through the `kafka-protocol` crate.

#![forbid(unsafe_code)]

pub mod batch;
pub mod checksum;
pub mod control;
pub mod coordinator;
pub mod fetch;
pub mod frame;
pub mod message_set;
pub mod produce;
mod topic;
pub mod varint;
pub mod wire;

pub use topic::{CurrentLeader, NodeEndpoint, TopicRef};
