//! The contract between the server and its control planes: how one is selected, started and shut down.
//!
//! ```text
//! main: [Selector] -> ControlPlaneFactory -> preflight -> (recovery) -> one Lifecycle per shard -> run, on the controller shard
//!                                                                       Host (the server)      <- services, listeners, readiness
//! ```
//!
//! To add a control plane, write a crate with a [`Selector`] and list that in `thalweg-control-planes`.
//!
//! Invariants: this crate names no control plane. Selection and preflight checks write nothing. The server owns its control
//! plane, so the control plane holds the server and the replica manager weakly.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod backup;
pub mod bounds;
mod departure;
mod error;
mod factory;
mod host;
pub mod identity;
mod local_logs;
mod log_config;
mod marks;
mod origin;
mod preflight;
mod producer_id;
mod remote_parts;
mod selection;
mod stop;

pub use departure::{DEPARTURE_FILE, Departure};
pub use error::FatalError;
pub use factory::{BrokerContext, ControlPlaneFactory, Lifecycle};
pub use host::{Host, NotReady};
pub use identity::Identity;
pub use local_logs::describe_logs;
pub use log_config::reconfigure_logs;
pub use marks::{AUTHORIZER_MARK_NAME, DirectoryMarks};
pub use origin::Origin;
pub use preflight::with_reactor;
pub use producer_id::{ProducerIdLease, take_producer_ids};
pub use selection::{
    AUTO_MODE, FormatItem, Selection, SelectionInput, Selector, check_format, configure, select,
};
pub use stop::StopRequest;
