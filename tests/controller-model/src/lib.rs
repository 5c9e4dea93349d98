//! Models of control planes, for tests. No shipped program links them. `etcd` models etcd, and `node_store` lets a test use that or the
//! simulated ZooKeeper. The other modules are a quorum of Kafka 4.4.0 controllers:
//!
//! ```text
//! server (simulated sockets, faults) -> quorum (leader, commits) -> raft (Fetch, snapshots) -> log
//!                                          `-> dispatch -> controller (decides, writes records) -> state
//! ```
//! Everything below `server` is pure. There is one log and no consensus: the test decides which voter leads,
//! and which uncommitted batches survive. The model shares only codecs with the broker, so that a bug in the
//! broker's image cannot hide on both sides. `conformance` runs the same scripts against this model and
//! against real controllers, except for the settings of tiered storage.
//!
//! Deliberately absent: TLS, SASL, ACLs, quotas, SCRAM, tokens, dynamic voters, racks, cordoned directories, automatic
//! leader balancing, `unclean.leader.election.enable`, and the default settings in a CreateTopics response.

#[cfg(test)]
mod conformance;
mod controller;
mod dispatch;
mod etcd;
mod log;
mod node_store;
mod quorum;
mod raft;
mod server;
mod settings;
mod state;
mod wire;

pub use etcd::{EtcdFault, EtcdSnapshot, SimulatedEtcd, Space};
pub use node_store::SimulatedNodeStore;
pub use server::{Failover, SimulatedQuorum};
pub use settings::{CLUSTER_ID, Settings};
pub use state::{Partition, State, Topic};
