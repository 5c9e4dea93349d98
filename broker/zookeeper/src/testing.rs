//! Support for tests of whole brokers and for the cluster simulation: a simulated ZooKeeper, the znodes, and
//! a view of a running member.

use std::any::Any;
use std::rc::Rc;

use thalweg_config::BrokerConfig;
use thalweg_lifecycle::{ControlPlaneFactory, Lifecycle};

pub use crate::bounds::TOPIC_NODES_BYTES_MAX;
pub use crate::client::Op;
pub use crate::client::simulated::SimulatedZooKeeper;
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
/// If `zookeeper.connect` is not set or malformed.
pub fn factory(config: &BrokerConfig, store: SessionStore) -> Box<dyn ControlPlaneFactory> {
    let Ok(Some(servers)) = crate::config_check::servers(config) else {
        panic!("zookeeper.connect is not set or malformed")
    };
    Box::new(ZooKeeperFactory::new(servers, store, "cluster.mode=zookeeper".to_owned()))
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
