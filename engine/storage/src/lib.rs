//! A shard's logs together: creation, checkpoints, retention, compaction and shutdown.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

#![forbid(unsafe_code)]

pub mod clean;
mod deprecated;
pub mod partition_mark;
pub mod storage;

use thalweg_engine_format::{batch, checkpoint, format, record};
use thalweg_engine_io::{bounds, canary, error, id, io, reactor, small_file};
use thalweg_engine_journal::{disk, handover, journal, remote_part};
use thalweg_engine_log::{log, volume};
