//! The control plane's own process: a model of ZooKeeper, or of a quorum of Kafka's controllers.

mod kraft;
mod observer;
mod zookeeper;

use std::cell::RefCell;
use std::rc::Rc;

use thalweg_controller_model::SimulatedQuorum;
use thalweg_engine::io::sim::SimWorld;
use thalweg_zookeeper::testing::SimulatedZooKeeper;

pub use self::observer::{Observer, State};
pub use self::zookeeper::Znodes;
use crate::machine::{Host, Network, Process};
use crate::plan::Plan;

/// The model that runs in the control plane's process.
pub enum Control {
    ZooKeeper(Rc<SimulatedZooKeeper>),
    KRaft(Rc<SimulatedQuorum>),
}

impl Control {
    /// The controllers share one process, but each has a host of its own.
    pub fn start(plan: &Plan, network: &Rc<RefCell<Network>>, disk: SimWorld) -> (Control, Process) {
        let process = Process::start(network, plan.control_hosts()[0], disk);
        let control = match plan.quorum.clone() {
            Some(settings) => {
                let reactors = Host::CONTROLLERS.map(|host| process.spawn_reactor_on(host));
                Control::KRaft(SimulatedQuorum::start(settings, &reactors))
            }
            None => Control::ZooKeeper(SimulatedZooKeeper::start(
                &process.spawn_reactor(),
                Host::ZOOKEEPER.address(),
            )),
        };
        (control, process)
    }

    pub fn observer(&self) -> Observer {
        Observer::new(match self {
            Control::ZooKeeper(zookeeper) => Box::new(Znodes(Rc::clone(zookeeper))),
            Control::KRaft(quorum) => Box::new(Rc::clone(quorum)),
        })
    }
}
