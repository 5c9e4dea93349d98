//! A load generator for any broker that implements Kafka's protocol.
//!
//! `run` drives producers and consumers, and reports throughput and latency; [`merge`] adds up several runs; `verify` checks after a crash
//! that all acknowledged records exist. The crate deliberately shares no code with the server or its protocol
//! crate, so that a protocol bug cannot hide on both sides. Only the security code is shared.
//!
//! Flow: [`cli`] -> [`run`] -> the clients in [`thalweg_loadgen_traffic`] -> [`measured`] -> [`report`]. This crate is compiled without
//! optimisation, because it only works before and after a measurement, and a few times per second during it.

#[macro_use]
extern crate thalweg_loadgen_traffic;

pub mod answer;
pub mod cli;
pub mod compare;
pub mod fit;
pub mod gate;
pub mod merge;
pub mod observer;
pub mod output;
pub mod page;
pub mod progress;
pub mod report;
pub mod run;
pub mod screen;
pub mod stored;
pub mod sweep;
mod terminal;
pub mod verify;
pub mod warnings;

pub use thalweg_loadgen_traffic::{
    access, audit, batch, buckets, budget, catch_up, clock, cluster, compress, connection, consumer, driver,
    fake_broker, host, interrupts, leaders, ledger, log_reader, measured, over_time, pace, pause, payload,
    plan, producer, prometheus, route, stats, text_file, units, wire, worker,
};
