//! I/O drivers, buffers and the reactor, with the limits and errors that all layers share. All `unsafe` code is here.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

pub mod bounds;
pub mod canary;
pub mod dir_lock;
pub mod error;
pub mod id;
pub mod io;
pub mod meter;
mod primitive;
pub mod reactor;
pub mod small_file;
pub mod torn;
