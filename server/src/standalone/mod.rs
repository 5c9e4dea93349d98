//! The control plane of a standalone broker: a metadata log of its own, and a controller that writes it.

mod adoption;
mod amend;
mod batch;
mod changes;
mod clients;
mod controller;
mod election;
pub mod preflight;
mod producer_id;
mod source;
mod start;

pub use changes::{ControllerSlot, StandalonePlane, bring_into_force};
pub use start::{MetadataStart, MetadataStartError, start};
