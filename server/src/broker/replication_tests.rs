//! The rules of replication, on one whole broker. The test plays the controller, the other replicas and the clients.

mod ahead;
mod alter_partition;
mod client;
mod early;
mod fetch;
mod fetcher;
mod fixture;
mod kafka_metrics;
mod kraft;
mod leader_address;
mod leader_and_isr;
mod leader_epoch;
mod leader_hint;
mod list_offsets;
mod markers;
mod mock;
mod monitoring;
mod newest_versions;
mod offline;
mod produce;
mod segment_size;
mod session;
mod share;
mod stop_replica;
mod throttle;
mod topic_settings;
