//! The deterministic driver: virtual time, a disk that loses unsynced data, and sockets in memory.
//!
//! There is one [`SimWorld`] per machine and one [`SimDriver`] per shard, all on one thread, and all
//! randomness comes from one seed. Data flows submit -> (clock) -> perform -> completion. The world owns the
//! disk, network, clock and faults; drivers and clients are handles to it.
//!
//! A test creates a world and a [`SimRunner`] for the shards' reactors (or takes bare drivers), and acts as
//! the clients through [`SimClient`]. A failure names the seed that replays it.
//!
//! It models what may happen, not how fast: delays are random, bandwidth is unlimited, and a written disk
//! sector reads back unchanged unless a test corrupts it.
//!
//! This crate is internal to `thalweg-engine`, and may change in any release.

#![forbid(unsafe_code)]

mod canary;
mod clock;
mod directory;
mod disk;
mod fault;
mod file;
mod image;
mod network;
mod options;
mod prng;
mod runner;
#[cfg(test)]
mod scenario;
mod trace;
mod world;

pub use disk::DiskImage;
pub use fault::{Fault, FaultId, OpKind};
pub use options::{Delay, OnViolation, SimOptions, SimViolation};
pub use prng::Prng;
pub use runner::{RunError, SimRunner};
pub use world::{CrashPoint, SimClient, SimDriver, SimReader, SimWorld, ZeroCopyMode};
