//! How an HTTP thread asks the controller whether this broker may stop: through a task on the controller shard.

use std::io;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, PoisonError};

use thalweg_balance::stop::StopResponse;

use crate::bounds::{HTTP_CONNECTIONS_MAX, STOP_REQUEST_TIMEOUT};
use crate::demand::Demand;

/// None if the controller gives no permits.
pub(crate) type Outcome = io::Result<Option<StopResponse>>;

#[derive(Default)]
pub(crate) struct StopRequests {
    demand: Demand,
    /// Each caller's name, and where its response goes.
    waiting: Mutex<Vec<(Option<String>, Sender<Outcome>)>>,
}

impl StopRequests {
    pub(crate) fn ask(&self, caller: Option<String>) -> Outcome {
        let (sender, response) = channel();
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting.len() < HTTP_CONNECTIONS_MAX {
            waiting.push((caller, sender));
        }
        drop(waiting);
        self.demand.signal();
        response
            .recv_timeout(STOP_REQUEST_TIMEOUT)
            .unwrap_or_else(|_timeout| Err(io::ErrorKind::TimedOut.into()))
    }

    /// On the shard: waits for requests.
    pub(crate) async fn next(&self) -> Vec<(Option<String>, Sender<Outcome>)> {
        self.demand.signalled().await;
        self.demand.take();
        std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
