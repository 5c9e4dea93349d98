//! A log directory below its logs: disk space, marker files, and the write-ahead log with group commit.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

#![forbid(unsafe_code)]

mod deprecated;
pub mod disk;
pub mod handover;
pub mod journal;
pub mod remote_part;
pub mod segment_scan;

use thalweg_engine_format::{batch, checkpoint, format, options, state, unit};
use thalweg_engine_io::{bounds, canary, error, id, io, meter, reactor, small_file, torn};
