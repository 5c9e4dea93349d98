//! One partition's log, and the volume that a shard's logs in one directory share.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

#![forbid(unsafe_code)]

pub mod bounds;
mod canary;
mod lock_order;
pub mod log;
pub mod volume;
