//! The client against real etcd members, with a test for each way in which etcd differs from ZooKeeper.
//!
//! ```text
//! THALWEG_ETCD_PROGRAMS=$(scripts/install-etcd 3.4) cargo test -p thalweg-etcd --test it -- --ignored --test-threads 6
//! ```
//! Each test starts its own members, and spends most of its time waiting.

// A test may panic; the lint's exception for tests does not reach functions that tests call.
#![allow(clippy::unwrap_used)]

mod endpoint;
mod harness;
mod lease;
mod login;
mod model;
mod node;
mod order;
mod quota;
mod restore;
mod stray;
mod watch;
