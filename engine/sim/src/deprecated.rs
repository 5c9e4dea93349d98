//! The released names of renamed methods.

use std::time::Duration;

use thalweg_engine_io::renamed;

use crate::{FaultId, RunError, SimRunner, SimWorld};

#[doc(hidden)]
impl SimRunner {
    renamed! { fn run_to_rest(self: &Self, limit: Duration) -> Result<bool, RunError> = run_until_idle; }
}

#[doc(hidden)]
impl SimWorld {
    renamed! {
        fn lift(self: &Self, fault: FaultId) = remove_fault;
        fn lift_all(self: &Self) = clear_faults;
    }
}
