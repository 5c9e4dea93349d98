//! Codecs for Kafka's files, for checkpoints and for records. Nothing here opens a file.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

#![forbid(unsafe_code)]

pub mod batch;
pub mod bounds;
pub mod checkpoint;
pub mod format;
pub mod options;
pub mod record;
pub mod span;
pub mod state;
pub mod unit;
