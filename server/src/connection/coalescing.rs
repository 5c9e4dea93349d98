//! Response coalescing: requests that arrive together get their responses in one send.
//!
//! They complete at different times if their partitions are on different shards. A send costs both ends more than a
//! small request does, and a client that receives responses one by one then sends requests one by one. A response
//! therefore waits briefly for the others, but not for a slow one.

use std::future::Future;
use std::pin::Pin;
use std::task::Context;

use thalweg_engine_core::reactor::{Io, Sleep};

use super::pipeline::Pipeline;
use crate::bounds::COALESCING_WAIT_MAX;

/// The response coalescing state of one connection.
#[derive(Default)]
pub(super) struct Coalescing {
    /// The deadline for coalescing. It is set while responses are waiting.
    timeout: Option<Sleep>,
}

impl Coalescing {
    /// Whether to send the responses that `pipeline` has drained now. If not, the task is woken when that may
    /// have changed.
    pub(super) fn should_send(&mut self, pipeline: &Pipeline, io: &Io, cx: &mut Context<'_>) -> bool {
        if pipeline.has_pending_in_round() {
            let timeout = self.timeout.get_or_insert_with(|| io.sleep(COALESCING_WAIT_MAX));
            if Pin::new(timeout).poll(cx).is_pending() {
                return false;
            }
        }
        self.timeout = None;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::BufMut;
    use thalweg_engine_sim::{Delay, SimClient, SimOptions, SimWorld};
    use thalweg_protocol::batch::BatchBuilder;

    use super::*;
    use crate::coordinator_tests::Rig;
    use thalweg_metadata::TopicSpec;

    const STEP: Duration = Duration::from_micros(10);

    /// A Produce request of version 3 for `topic`.
    fn produce(topic: &str) -> Vec<u8> {
        let batch = BatchBuilder::new().record(0, None, Some(b"value")).build();
        let mut body = Vec::new();
        // Key, version, correlation id, client id, transactional id, acks.
        [0, 3, 0, 0, -1, -1, 1].into_iter().for_each(|field| body.put_i16(field));
        [30_000, 1].into_iter().for_each(|field| body.put_i32(field));
        body.put_i16(topic.len() as i16);
        body.put_slice(topic.as_bytes());
        [1, 0, batch.len() as i32].into_iter().for_each(|field| body.put_i32(field));
        body.put_slice(&batch);
        [&(body.len() as i32).to_be_bytes(), &body[..]].concat()
    }

    /// A server and a client. The server has one topic for each of two durabilities, named after it, and a
    /// disk whose writes take `write_us`.
    fn connected(write_us: u64) -> (Rig, SimClient) {
        let world = SimWorld::new(SimOptions {
            write_delay: Delay::micros(write_us, write_us),
            sync_delay: Delay::micros(1, 1),
            network_delay: Delay::micros(1, 1),
            slow: 0.0,
            short_file_io: 0.0,
            short_socket_io: 0.0,
            ..SimOptions::new(1)
        });
        let rig = Rig::start(&world);
        let address = rig.run(async |shard| {
            for durability in ["memory", "disk"] {
                let configs = vec![("durability".to_owned(), Some(durability.to_owned()))];
                let spec = TopicSpec { configs, ..TopicSpec::with_defaults(durability.to_owned()) };
                shard.control_plane.auto_create_topics(vec![spec]).await.remove(0).unwrap();
            }
            crate::listener::start(&shard.listeners, Default::default()).await.unwrap();
            super::super::bound_addresses(&shard.connections)[0]
        });
        let client = world.connect(address).unwrap();
        // Warm up, because the first appends create the journals.
        client.send([produce("memory"), produce("disk")].concat());
        rig.runner.run_for(Duration::from_secs(60)).unwrap();
        assert!(!client.take_received().is_empty());
        (rig, client)
    }

    /// The arrival times of the responses to two requests that were sent together, of which the first
    /// completes at once.
    fn arrivals(write_us: u64) -> Vec<Duration> {
        let (rig, client) = connected(write_us);
        client.send([produce("memory"), produce("disk")].concat());
        let has_arrived = |_: &Duration| {
            rig.runner.run_for(STEP).unwrap();
            !client.take_received().is_empty()
        };
        (0..2_000).map(|steps| STEP * steps).filter(has_arrived).collect()
    }

    #[test]
    fn responses_to_requests_that_arrived_together_are_coalesced() {
        let arrived = arrivals(300);
        assert!(matches!(arrived[..], [both] if both < COALESCING_WAIT_MAX), "{arrived:?}");
    }

    #[test]
    fn a_response_does_not_wait_long_for_a_slow_request() {
        let arrived = arrivals(10_000);
        let in_time = COALESCING_WAIT_MAX..2 * COALESCING_WAIT_MAX;
        assert!(matches!(arrived[..], [first, _] if in_time.contains(&first)), "{arrived:?}");
    }
}
