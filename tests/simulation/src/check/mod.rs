//! The simulation's checks. A violation panics with the expected and the actual state.
//!
//! [`History`](crate::history::History) and the workload check each response as a client receives it.
//! `invariant` inspects the control plane and the brokers' logs during faults. `error_code` checks every
//! response, and `audit` runs after the faults have stopped. `tiered` adds to both for a cluster with an object store,
//! `compacted` audits a compacted topic, and `balancer` watches the balancer's moves.

mod audit;
mod balancer;
mod compacted;
mod error_code;
mod invariant;
mod tiered;

use std::time::Duration;

pub use audit::{audit, no_leftover_logs, settle};
pub use balancer::{BalancerWatch, balancer_rests};
pub use error_code::response;
pub use invariant::{hands_over, settings, state_change, watch_range, watch_replicas};
pub use tiered::remote_records;

/// Once faults have stopped, everything must work again within this time. The controller's request timeout is 30 s.
pub const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);
