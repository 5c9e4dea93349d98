//! A shard's logs together: creation, checkpoints, retention, compaction and shutdown.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

#![forbid(unsafe_code)]

pub mod bounds;
mod canary;
pub mod clean;
pub mod partition_mark;
pub mod storage;
