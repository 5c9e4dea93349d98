//! Producer ids, which the controller hands out in blocks (AllocateProducerIds). Each shard leases a part of the current block.

use std::cell::Cell;
use std::ops::{Deref, Range};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse, ApiKey};
use thalweg_engine_core::reactor::sync::Semaphore;
use thalweg_lifecycle::{ProducerIdLease, take_producer_ids};
use thalweg_metadata::ChangeError;
use thalweg_runtime::{CONTROLLER_SHARD, Shard, detached_call_on};

use crate::bounds::lifecycle::PRODUCER_ID_WAIT_MAX;
use crate::channel::{Api, Channel};
use crate::member::Member;

const ALLOCATE: Api =
    Api { name: "AllocateProducerIds", key: ApiKey::AllocateProducerIds as i16, min: 0, max: 0 };

/// Allocates producer ids from blocks that the controller assigns.
pub(crate) struct ProducerIds {
    member: Rc<Member>,
    lease: ProducerIdLease,
    /// On the controller shard: the next id and the end of the block.
    block: Cell<(i64, i64)>,
    channel: Channel,
    /// Held while a block is requested.
    lock: Semaphore,
}

impl Deref for ProducerIds {
    type Target = Shard;

    fn deref(&self) -> &Shard {
        &self.member
    }
}

impl ProducerIds {
    pub(crate) fn new(member: &Rc<Member>) -> Rc<ProducerIds> {
        member.register(ProducerIds {
            member: Rc::clone(member),
            lease: ProducerIdLease::default(),
            block: Cell::default(),
            channel: member.channel("producer ids"),
            lock: Semaphore::new(1),
        })
    }

    /// Returns a unique producer id. The error is retriable for the client.
    pub(crate) async fn next(self: &Rc<Self>) -> Result<i64, ChangeError> {
        let next = self.lease.next_id(async |count| {
            let ids =
                detached_call_on(self, CONTROLLER_SHARD, move |there| async move { there.take(count).await });
            ids.await.ok().flatten().ok_or(ChangeError::Closing)
        });
        // Requests queue for the lease, so each needs its own timeout.
        self.io.timeout(PRODUCER_ID_WAIT_MAX * 2, next).await.unwrap_or(Err(ChangeError::Closing))
    }

    async fn take(&self, count: i64) -> Option<Range<i64>> {
        let _lock = self.lock.acquire(1).await;
        if let Some(taken) = take_producer_ids(&self.block, count) {
            return Some(taken);
        }
        match self.allocate().await {
            Ok(block) => self.block.set(block),
            Err(why) => tracing::warn!("Failed to get a block of producer ids from the controller: {why}"),
        }
        take_producer_ids(&self.block, count)
    }

    /// Requests a block from the controller. Retrying is safe, because a block whose response is lost just
    /// stays unused.
    async fn allocate(&self) -> Result<(i64, i64), String> {
        let epoch = self.member.broker_epoch().ok_or("this broker is not registered yet")?;
        let request = |_| {
            AllocateProducerIdsRequest::default()
                .with_broker_id(self.member.broker_id().into())
                .with_broker_epoch(epoch)
        };
        let error_code = |response: &AllocateProducerIdsResponse| response.error_code;
        let response = self.channel.call(ALLOCATE, PRODUCER_ID_WAIT_MAX, request, error_code).await;
        block_in(&response.map_err(|error| error.to_string())?)
    }
}

fn block_in(response: &AllocateProducerIdsResponse) -> Result<(i64, i64), String> {
    if let Some(error) = ResponseError::try_from_code(response.error_code) {
        return Err(error.to_string());
    }
    let (start, length) = (response.producer_id_start.0, response.producer_id_len);
    let end = start.checked_add(length.into()).filter(|end| (0..*end).contains(&start));
    Ok((start, end.ok_or_else(|| format!("it has sent an invalid block of {length} ids from {start}"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_successful_response_with_valid_ids_yields_a_block() {
        let response = |start: i64, length| {
            AllocateProducerIdsResponse::default()
                .with_producer_id_start(start.into())
                .with_producer_id_len(length)
        };
        assert_eq!(block_in(&response(3000, 1000)), Ok((3000, 4000)));
        assert!(
            block_in(&response(3000, 1000).with_error_code(ResponseError::StaleBrokerEpoch.code())).is_err()
        );
        for (start, length) in [(-1, 1000), (0, 0), (5, -1), (i64::MAX, 1)] {
            assert!(block_in(&response(start, length)).is_err());
        }
    }
}
