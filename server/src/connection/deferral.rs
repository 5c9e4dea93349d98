//! Gives other connections priority over one that serves the heartbeats of a consumer group.
//!
//! A large group that rebalances sends a thousand heartbeats at once, and one write releases their responses. Receiving, decoding and
//! sending them would delay producers too, so every poll of the connection's task is deferred, until it starts another kind of
//! request. Clients keep a separate connection to their coordinator, so their fetches are not affected.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use thalweg_engine_core::reactor::Io;

use crate::api::{Api, k68_consumer_group_heartbeat};

/// The deferral state of one connection.
#[derive(Default)]
pub(super) struct Deferral {
    /// The latest request is a heartbeat.
    is_active: bool,
    /// The current poll of the task has already been deferred.
    has_waited: bool,
    wait: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl Deferral {
    /// Begins a poll of the connection's task, which must do nothing else until this is ready.
    pub(super) fn poll(&mut self, io: &Io, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_active {
            let io = io.clone();
            ready!(
                self.wait.get_or_insert_with(|| Box::pin(async move { io.defer().await })).as_mut().poll(cx)
            );
            self.wait = None;
        }
        self.has_waited = self.is_active;
        Poll::Ready(())
    }

    /// Whether the next request, of API `api`, may start in this poll.
    pub(super) fn admits(&mut self, api: &Api) -> bool {
        self.is_active = api.key == k68_consumer_group_heartbeat::API.key;
        !self.holds_request()
    }

    /// Ends a poll. The task is polled again if a request was not admitted.
    pub(super) fn end_poll(&self, cx: &Context<'_>) {
        if self.holds_request() {
            cx.waker().wake_by_ref();
        }
    }

    fn holds_request(&self) -> bool {
        self.is_active && !self.has_waited
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;
    use std::task::Waker;

    use kafka_protocol::messages::{
        ApiVersionsRequest, ApiVersionsResponse, ConsumerGroupHeartbeatRequest,
        ConsumerGroupHeartbeatResponse,
    };
    use thalweg_engine_core::io::Park;
    use thalweg_engine_sim::{Delay, SimOptions, SimRunner, SimWorld};

    use super::*;
    use crate::api::k00_produce;
    use crate::broker::rig;

    #[test]
    fn a_broker_serves_a_heartbeat_after_deferred_tasks_and_other_requests_before_them() {
        let world = SimWorld::new(SimOptions { network_delay: Delay::micros(0, 0), ..SimOptions::new(1) });
        rig::run_on(&world, &[], &[], async |rig| {
            rig.send_metadata(1, &[]).await;
            let (io, mut peer) = (&rig.shard.io, rig.connect().await);
            // Queue more deferred tasks than can run during two round trips.
            let waiting = Rc::new(Cell::new(100_000));
            for (own, waiting) in std::iter::repeat_n((io.clone(), Rc::clone(&waiting)), waiting.get()) {
                let wait = async move {
                    own.defer().await;
                    waiting.set(waiting.get() - 1);
                };
                io.spawn("deferred", wait).detach();
            }
            let _: ApiVersionsResponse =
                peer.client_request(18, 0, &ApiVersionsRequest::default()).await.unwrap();
            assert!(waiting.get() > 50_000);
            let heartbeat = ConsumerGroupHeartbeatRequest::default();
            let _: ConsumerGroupHeartbeatResponse = peer.client_request(68, 1, &heartbeat).await.unwrap();
            assert_eq!(waiting.get(), 0);
        });
    }

    #[test]
    fn polls_are_deferred_from_a_heartbeat_until_the_next_other_request() {
        let runner = SimRunner::new(&SimWorld::new(SimOptions::new(1)), 1);
        let (io, cx) = (runner.io(0), &mut Context::from_waker(Waker::noop()));
        let (heartbeat, produce) = (&k68_consumer_group_heartbeat::API, &k00_produce::API);
        let mut deferral = Deferral::default();
        assert!(deferral.poll(io, cx).is_ready() && deferral.admits(produce) && !deferral.admits(heartbeat));
        for next in [heartbeat, produce] {
            assert!(deferral.poll(io, cx).is_pending());
            io.step(Park::Poll).unwrap();
            assert!(deferral.poll(io, cx).is_ready() && deferral.admits(next));
        }
        assert!(deferral.poll(io, cx).is_ready());
    }
}
