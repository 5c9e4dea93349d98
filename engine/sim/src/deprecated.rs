//! The released names of renamed methods.

use std::time::Duration;

use crate::{FaultId, RunError, SimRunner, SimWorld};

#[doc(hidden)]
impl SimRunner {
    #[deprecated(since = "0.2.0", note = "renamed to `run_until_idle`")]
    pub fn run_to_rest(&self, limit: Duration) -> Result<bool, RunError> {
        self.run_until_idle(limit)
    }
}

#[doc(hidden)]
impl SimWorld {
    #[deprecated(since = "0.2.0", note = "renamed to `remove_fault`")]
    pub fn lift(&self, fault: FaultId) {
        self.remove_fault(fault)
    }

    #[deprecated(since = "0.2.0", note = "renamed to `clear_faults`")]
    pub fn lift_all(&self) {
        self.clear_faults()
    }
}
