//! A load generator for any broker of Kafka's protocol.
//!
//! `run` drives producers and consumers and reports throughput and latency; `verify` proves after a crash
//! that what was acknowledged is there. It shares no code with the server or its protocol crate on purpose: a
//! misreading of the protocol must not hide on both sides. Only keys and passwords are read by the same crate.
//!
//! Flow: [`cli`] -> [`run`] -> one [`worker`] per thread -> [`producer`] and [`consumer`] lanes over
//! [`connection`]s -> [`stats`] -> [`measured`] -> [`report`].
//! After a leader change, a lane takes a new [`route`] from [`leaders`] and records a [`pause`].
//! The proof goes [`payload`] -> [`ledger`] -> [`audit`].

/// Says something on standard error. A program whose words nobody can take, on a full disk for example, goes on with its work,
/// where `eprintln!` would end it.
macro_rules! tell {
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
pub mod observer;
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
