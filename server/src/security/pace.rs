//! Limits the share of a shard's time spent on SASL messages, which unauthenticated clients can send.
//!
//! Messages are verified in arrival order. After a short time slice all of them pause for three times as long, so one
//! iteration of the shard's event loop runs at most one slice, however many clients authenticate at once.

use std::cell::Cell;
use std::time::Duration;

use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Semaphore;

use crate::bounds::{LOGIN_PAUSE_FACTOR, LOGIN_PAUSE_MAX, LOGIN_SLICE, LOGIN_STEP_COST_MIN};

/// The rate limiter for SASL messages. Each shard has one.
pub(crate) struct LoginPace {
    lock: Semaphore,
    /// The time spent on SASL messages since the last pause.
    spent: Cell<Duration>,
}

impl Default for LoginPace {
    fn default() -> LoginPace {
        LoginPace { lock: Semaphore::new(1), spent: Cell::default() }
    }
}

impl LoginPace {
    /// Runs one step of a login when the pace allows it.
    pub(crate) async fn run<T>(&self, io: &Io, step: impl FnOnce() -> T) -> T {
        let _lock = self.lock.acquire(1).await;
        if self.spent.get() >= LOGIN_SLICE {
            io.sleep((self.spent.get() * LOGIN_PAUSE_FACTOR).min(LOGIN_PAUSE_MAX)).await;
            self.spent.take();
        }
        let began = io.now();
        let outcome = step();
        self.spent.set(self.spent.get() + io.now().since(began).max(LOGIN_STEP_COST_MIN));
        outcome
    }
}

#[cfg(test)]
mod tests {
    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};

    use super::*;
    use thalweg_runtime::join_all;

    #[test]
    fn logins_that_arrive_together_are_spread_over_many_event_loop_iterations() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let io = runner.io(0).clone();
        let times = runner.run(0, Duration::from_secs(60), async move {
            let pace = LoginPace::default();
            join_all((0..100).map(|_| pace.run(&io, || io.now())).collect()).await
        });
        let times = times.unwrap();
        let slices = times.chunk_by(|one, next| next.since(*one) < LOGIN_SLICE);
        assert!(times.is_sorted());
        assert_eq!(slices.map(<[_]>::len).collect::<Vec<_>>(), [10; 10]);
    }
}
