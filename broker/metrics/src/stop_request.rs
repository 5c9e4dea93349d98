//! How an HTTP thread asks the controller whether this broker may stop: through a task on the controller shard.

use std::io;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, PoisonError};

use thalweg_balance::stop::{StopRequest, StopResponse};

use crate::bounds::{HTTP_CONNECTIONS_MAX, STOP_REQUEST_TIMEOUT};
use crate::demand::Demand;

/// None if the controller gives no permits.
pub(crate) type Outcome = io::Result<Option<StopResponse>>;

#[derive(Default)]
pub(crate) struct StopRequests {
    demand: Demand,
    /// Each request without its broker, and where its response goes.
    waiting: Mutex<Vec<(StopRequest, Sender<Outcome>)>>,
}

impl StopRequests {
    pub(crate) fn ask(&self, request: StopRequest) -> Outcome {
        let (sender, response) = channel();
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting.len() < HTTP_CONNECTIONS_MAX {
            waiting.push((request, sender));
        }
        drop(waiting);
        self.demand.signal();
        response
            .recv_timeout(STOP_REQUEST_TIMEOUT)
            .unwrap_or_else(|_timeout| Err(io::ErrorKind::TimedOut.into()))
    }

    /// On the shard: waits for requests.
    pub(crate) async fn next(&self) -> Vec<(StopRequest, Sender<Outcome>)> {
        self.demand.signalled().await;
        self.demand.take();
        std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
