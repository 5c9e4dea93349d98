//! A load generator for any broker that implements Kafka's protocol.
//!
//! `run` drives producers and consumers, and reports throughput and latency; [`merge`] adds up several runs; `verify` checks after a crash
//! that all acknowledged records exist. The crate deliberately shares no code with the server or its protocol
//! crate, so that a protocol bug cannot hide on both sides. Only the security code is shared.
//!
//! A *lane* is the task of one producer or consumer for the partitions that one broker led at the start; a
//! [keyed](producer::keyed) producer has one lane for all partitions. The *window* is the measured time of a
//! run, between the warm-up and the *drain*, which waits for the last responses.
//!
//! Flow: [`cli`] -> [`run`] -> one [`worker`] per thread -> [`producer`] and [`consumer`] lanes over
//! [`connection`]s -> [`stats`] -> [`measured`] -> [`report`].
//! After a leader change, a lane takes a new [`route`] from [`leaders`] and records a [`pause`].
//! Verification: [`payload`] -> [`ledger`] -> [`audit`].

/// Prints a line to stderr. Unlike `eprintln!`, it does not panic if the write fails, for example on a full disk.
macro_rules! try_eprintln {
    ($($words:tt)*) => {{
        let words = format!("{}\n", format_args!($($words)*));
        let _lost = std::io::Write::write_all(&mut std::io::stderr().lock(), words.as_bytes());
    }};
}

pub mod access;
pub mod answer;
pub mod audit;
pub mod batch;
pub mod buckets;
pub mod catch_up;
pub mod cli;
pub mod clock;
pub mod cluster;
pub mod compare;
pub mod compress;
pub mod connection;
pub mod consumer;
pub mod driver;
pub mod fake_broker;
pub mod host;
pub mod leaders;
pub mod ledger;
pub mod log_reader;
pub mod measured;
pub mod merge;
pub mod observer;
pub mod output;
pub mod over_time;
pub mod pace;
pub mod page;
pub mod pause;
pub mod payload;
pub mod plan;
pub mod producer;
pub mod progress;
pub mod prometheus;
pub mod report;
pub mod route;
pub mod run;
pub mod screen;
pub mod stats;
mod status_line;
pub mod stored;
pub mod sweep;
mod terminal;
pub mod text_file;
pub mod units;
pub mod verify;
pub mod warnings;
pub mod wire;
pub mod worker;
