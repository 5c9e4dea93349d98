//! The Thalweg broker as a library: a Kafka-compatible broker inside your test or program, without a JVM or a container.
//!
//! ```
//! use thalweg_server::{Broker, Config};
//!
//! let broker = Broker::start(Config::temporary())?; // stops when it is dropped
//! println!("bootstrap.servers={}", broker.bootstrap_servers());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`Broker::start`] returns once clients can connect. [`Config::temporary`] gives it a free port and a directory of its own, so
//! each test can have its own broker. Pass [`bootstrap_servers`](Broker::bootstrap_servers) to any Kafka client. Topics are created
//! on first use, as in Kafka.
//!
//! # Tutorial: test a restart
//!
//! A [`Config`] takes every key of `server.properties`. With [`Config::in_directory`], the data outlives the broker. To keep the
//! clients' address too, start the second broker on the port that the first one got.
//!
//! ```
//! use std::net::TcpStream;
//! use thalweg_server::{Broker, Config};
//!
//! let dir = tempfile::tempdir()?;
//! let config = Config::in_directory(&dir).set("num.partitions", 3).set("auto.create.topics.enable", false);
//! let broker = Broker::start(config.clone())?;
//! assert!(broker.warnings().is_empty(), "a key is misspelled");
//! let address = broker.bootstrap_servers();
//! // Produce to `address` here.
//!
//! // Unlike dropping the broker, `stop` returns errors.
//! broker.stop()?;
//! assert!(TcpStream::connect(&address).is_err());
//!
//! let broker = Broker::start(config.set("listeners", format!("PLAINTEXT://{address}")))?;
//! // Consume from `address` here: every acknowledged record is there.
//! TcpStream::connect(&address)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # What an acknowledgement promises
//!
//! This is the server program's code, with its guarantees. By default, a record is acknowledged only once it is on stable storage.
//! `.set("durability", "os")` saves the syncs, and keeps records through a crash of the process but not through a power loss.
//! The broker also serves a directory that `thalweg_engine::Engine` has written.
//!
//! # The broker and your process
//!
//! - It runs on threads of its own, and needs no async runtime. `start` and `stop` block.
//! - It leaves signal handlers, the panic hook, the allocator, CPU affinity and resource limits as they are. Its threads block
//!   signals. It does not read `KAFKA_*` settings from the environment, except for the Java system properties in `KAFKA_OPTS`,
//!   such as the JAAS file.
//! - Under a seccomp filter, as in most containers, the first start forks two short-lived children to test system calls, and
//!   reaps them. Your process gets SIGCHLD for them.
//! - It does not exit the process. If one of its shards panics, it stops as in a crash, and [`Broker::stop`] returns the cause.
//!   That needs the default `panic = "unwind"`.
//! - It logs through [`tracing`], and installs no subscriber. So the log levels that a Kafka client sets have no effect.
//! - `thalweg backup` of a running broker needs the server program.
//!
//! The default feature `mimalloc` is only for the server program. Depend on this crate with `default-features = false`.

// The modules implement Kafka's protocol on the Thalweg engine. Those that are public are for the server program,
// the simulation and the fuzz targets, and are not a stable interface.
//
// ```text
// broker (startup, shutdown) -> listener -> connection -> dispatch -> api (one file per request)
// api -> authorizer, quota, security, conversion, errors, response_memory -> the crates under broker/
// ```
//
// Invariants: a module uses only modules to its right, and none names a control plane (`layering.rs` tests both); a handler
// receives only the services of its family; the engine never chooses one of Kafka's error codes; shards share only what is in an
// `Arc`, such as the configuration and the metadata image.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

#[doc(hidden)]
pub mod api;
mod authorizer;
mod bounds;
#[doc(hidden)]
pub mod broker;
mod canary;
mod connection;
mod conversion;
#[cfg(test)]
mod coordinator_tests;
mod dispatch;
mod errors;
#[cfg(test)]
mod layering;
mod listener;
mod loggers;
mod quota;
mod response_memory;
#[doc(hidden)]
pub mod security;

pub use broker::embedded::{Broker, Config, Error};
