//! The control plane's own process: a model of ZooKeeper, of etcd, or of a quorum of Kafka's controllers.

mod kraft;
mod nodes;
mod observer;

use std::cell::RefCell;
use std::rc::Rc;

use thalweg_controller::testing::SimulatedZooKeeper;
use thalweg_controller_model::{SimulatedEtcd, SimulatedQuorum};
use thalweg_engine_sim::SimWorld;

pub use self::nodes::Nodes;
pub use self::observer::{Observer, State, View};
use crate::machine::{Host, Network, Process};
use crate::plan::{ControlPlane, Plan};

/// The model that runs in the control plane's process.
pub enum Control {
    ZooKeeper(Rc<SimulatedZooKeeper>),
    Etcd(Rc<SimulatedEtcd>),
    KRaft(Rc<SimulatedQuorum>),
}

impl Control {
    /// The controllers or members share one process, but each has a host of its own.
    pub fn start(plan: &Plan, network: &Rc<RefCell<Network>>, disk: SimWorld) -> (Control, Process) {
        let process = Process::start(network, plan.control_hosts()[0], disk);
        let control = match plan.quorum.clone() {
            Some(settings) => {
                let reactors = Host::CONTROLLERS.map(|host| process.spawn_reactor_on(host));
                Control::KRaft(SimulatedQuorum::start(settings, &reactors))
            }
            None if plan.control_plane == ControlPlane::Etcd => Control::Etcd(SimulatedEtcd::start(
                &Host::ETCD.map(|host| (process.spawn_reactor_on(host), host.address())),
            )),
            None => Control::ZooKeeper(SimulatedZooKeeper::start(
                &process.spawn_reactor(),
                Host::ZOOKEEPER.address(),
            )),
        };
        (control, process)
    }

    pub fn nodes(&self) -> Nodes {
        match self {
            Control::ZooKeeper(zookeeper) => Nodes(zookeeper.clone()),
            Control::Etcd(etcd) => Nodes(etcd.clone()),
            Control::KRaft(_) => panic!("this cluster has neither ZooKeeper nor etcd"),
        }
    }

    pub fn observer(&self) -> Observer {
        Observer::new(match self {
            Control::ZooKeeper(_) | Control::Etcd(_) => Box::new(self.nodes()),
            Control::KRaft(quorum) => Box::new(Rc::clone(quorum)),
        })
    }
}
