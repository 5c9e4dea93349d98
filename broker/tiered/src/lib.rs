//! Tiered storage (KIP-405): uploads closed segments to an object store, and serves them from there.
//!
//! ```text
//! service (one per shard) -> plan (pure)
//!    |  `-> reader (cache, read-ahead) -> layout (Aiven's objects) -> store (S3 or a directory, on its own thread)
//!    `-> list (`__remote_log_metadata`)
//! restore -> layout, store, the list's records
//! ```
//!
//! Invariants: a local segment is deleted only after the list has durably recorded its upload, and this process has written
//! or read it in its own store; an object is deleted only after the log start offset has durably passed it, or another listed
//! segment has its records; nothing is deleted before the list is loaded.
//! Bytes from the store are validated before they are served, and a failure of the store never
//! becomes OFFSET_OUT_OF_RANGE.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod layout;
pub mod list;
mod plan;
pub mod quota;
pub mod reader;
pub mod restore;
pub mod segment;
pub mod service;
pub mod store;
