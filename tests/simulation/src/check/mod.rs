//! What has to hold. A violation panics with what was promised and what was found.
//!
//! [`History`](crate::history::History) and the workload check what clients see as they see it. `invariant` looks into
//! the control plane and the brokers' logs while faults happen. `error_code` sees every response, and `audit` runs when the faults
//! have stopped.

mod audit;
mod error_code;
mod invariant;

use std::time::Duration;

pub use audit::{audit, settle};
pub use error_code::response;
pub use invariant::{hands_over, settings, state_change, watch_replicas};

/// Once faults have stopped, everything works again within this time. The controller gives a broker 30 s to answer.
pub const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);
