//! Recovery, verification and the shards' threads. It re-exports the layers below for the broker.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

#![forbid(unsafe_code)]

pub mod bounds;
mod canary;
pub mod permissions;
pub mod recovery;
pub mod runtime;
pub mod verify;

pub use thalweg_engine_format::{batch, checkpoint, format, options, record, state, unit};
pub use thalweg_engine_io::{canaries, dir_lock, error, id, io, meter, reactor, small_file, torn};
pub use thalweg_engine_journal::{disk, handover, journal, remote_part};
pub use thalweg_engine_log::log::relocation;
pub use thalweg_engine_log::{log, volume};
pub use thalweg_engine_storage::{clean, partition_mark, storage};
