//! What the tools on the data path share: librdkafka under the names, defaults and
//! words of Kafka's Java clients.
//!
//! A user's properties are the Java client's; [`property`] holds each against what librdkafka can do
//! for it, and nothing is passed over in silence: a key is translated, honoured by the tool itself,
//! named in a warning, or refused. What goes wrong is told in the words of the Java client ([`exception`]) and
//! in its log format ([`log`]).
//! TLS and SASL are not librdkafka's but ours ([`relay`]).

mod assignor;
pub mod beginning;
pub mod consumer;
pub mod exception;
pub mod group_protocol;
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
