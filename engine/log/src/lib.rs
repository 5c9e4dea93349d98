//! One partition's log, and the volume that a shard's logs in one directory share.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

#![forbid(unsafe_code)]

mod deprecated;
pub mod log;
pub mod volume;

use thalweg_engine_format::{batch, checkpoint, format, options, record, span, state, unit};
use thalweg_engine_io::{bounds, canary, error, id, io, reactor, small_file};
use thalweg_engine_journal::{disk, journal, remote_part};
