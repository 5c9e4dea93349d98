//! The rules of replication under a KRaft controller. The test writes the metadata log, and a model responds
//! to the broker's requests.

mod fixture;
mod isr;
mod kafka_metrics;
mod offline;
mod restart;
mod role;
