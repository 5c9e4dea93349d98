//! The part of the load generator that runs while it measures: Kafka clients, their counters, and a fake broker to calibrate them.
//! It is optimised, unlike the commands and reports in `thalweg-loadgen`, so all work for each record or request belongs here.
//!
//! A *lane* is the task of one producer or consumer for the partitions that one broker led at the start; a
//! [keyed](producer::keyed) producer has one lane for all partitions. The *window* is the measured time of a
//! run, between the warm-up and the *drain*, which waits for the last responses.
//!
//! Flow: a [`plan`] -> one [`worker`] per thread -> [`producer`] and [`consumer`] lanes over [`connection`]s -> [`stats`] -> [`measured`].
//! After a leader change, a lane takes a new [`route`] from [`leaders`] and records a [`pause`].
//! Verification: [`payload`] -> [`ledger`] -> [`audit`].

/// Prints a line to stderr. Unlike `eprintln!`, it does not panic if the write fails, for example on a full disk.
#[macro_export]
macro_rules! try_eprintln {
    ($($words:tt)*) => {{
        let words = format!("{}\n", format_args!($($words)*));
        let _lost = std::io::Write::write_all(&mut std::io::stderr().lock(), words.as_bytes());
    }};
}

pub mod access;
pub mod audit;
pub mod batch;
pub mod buckets;
pub mod budget;
pub mod catch_up;
pub mod clock;
pub mod cluster;
pub mod compress;
pub mod connection;
pub mod consumer;
pub mod driver;
pub mod error;
pub mod fake_broker;
pub mod host;
pub mod interrupts;
pub mod leaders;
pub mod ledger;
pub mod log_reader;
pub mod measured;
pub mod over_time;
pub mod pace;
pub mod pause;
pub mod payload;
pub mod plan;
pub mod producer;
pub mod prometheus;
pub mod route;
pub mod stats;
pub mod text_file;
pub mod units;
pub mod wire;
pub mod worker;
