//! Shared code of the tools that produce and consume: librdkafka with the configuration keys, defaults and
//! error messages of Kafka's Java clients.
//!
//! Users write the Java client's properties, and [`property`] maps each to librdkafka. No key is silently
//! ignored: it is translated, applied by the tool itself, named in a warning, or rejected. Errors have the
//! Java client's messages ([`exception`]) and log format ([`log`]). TLS and SASL are implemented by
//! [`relay`], not by librdkafka.

mod assignor;
mod batch_limit;
pub mod beginning;
pub mod consumer;
pub mod exception;
pub mod group_protocol;
pub mod header;
pub mod idle;
#[cfg(test)]
mod kafka_values;
pub mod key;
pub mod log;
pub mod metrics;
pub mod number;
mod partitioner;
pub mod producer;
pub mod property;
pub mod relay;
pub mod sender;
pub mod signal;
pub mod subscription;
pub mod throttle;

pub use property::Properties;
