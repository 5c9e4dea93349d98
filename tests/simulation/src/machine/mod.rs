//! Simulated machines: a network between them, and on each a process whose reactors run on a simulated disk.

mod broker;
mod driver;
mod network;
mod process;
mod tap;

pub use broker::{BrokerProcess, Exit};
pub use network::{Host, Network};
pub use process::Process;
