//! A log directory below its logs: disk space, marker files, and the write-ahead log with group commit.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

#![forbid(unsafe_code)]

pub mod bounds;
mod canary;
pub mod disk;
pub mod handover;
pub mod journal;
pub mod remote_part;
pub mod segment_scan;
