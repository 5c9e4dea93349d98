//! Support for tests of whole brokers and for the cluster simulation: a simulated ZooKeeper, the znodes, and
//! a view of a running member.

use std::any::Any;
use std::rc::Rc;

use thalweg_config::BrokerConfig;
use thalweg_lifecycle::{ControlPlaneFactory, Lifecycle};

pub use crate::bounds::TOPIC_NODES_BYTES_MAX;
pub use thalweg_node_store::Op;
pub use thalweg_zookeeper::simulated::SimulatedZooKeeper;

pub use crate::cluster::{Cluster, SessionStore, Settings};
pub use crate::controller::TopicError;
use crate::factory::ZooKeeperFactory;
use crate::plane::ZooKeeperPlane;
pub use crate::plane::readiness;

/// The paths and formats of the znodes.
pub mod node {
    pub use crate::node::*;
}

/// The control plane of a cluster member, whatever its log directories hold.
///
/// # Panics
/// If the configuration names no store.
pub fn factory(config: &BrokerConfig, store: SessionStore) -> Box<dyn ControlPlaneFactory> {
    let Ok(Some(address)) = crate::config_check::store_address(config) else {
        panic!("neither zookeeper.connect nor etcd.endpoints is usable")
    };
    Box::new(ZooKeeperFactory::new(address, store, format!("cluster.mode={}", config.cluster.mode)))
}

/// The cluster that a broker has joined, given the control plane of its controller shard.
///
/// # Panics
/// If it has not joined one.
pub fn cluster(plane: &Rc<dyn Lifecycle>) -> Rc<Cluster> {
    let plane: &dyn Any = &**plane;
    match plane.downcast_ref().and_then(ZooKeeperPlane::cluster) {
        Some(cluster) => Rc::clone(cluster),
        None => panic!("the broker has not joined a ZooKeeper cluster"),
    }
}
