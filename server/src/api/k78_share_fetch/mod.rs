//! ShareFetch (key 78), versions 1 and 2: acquires records for a member of a share group, and applies its
//! acknowledgements (KIP-932).
//!
//! ```text
//! session -> acknowledge (stored concurrently) -> probe -> wait -> acquire -> quota -> response
//! ```
//! The response is sent only when the acknowledgements are stored. Its record bytes are slices of the log's
//! memory, within the limits of Fetch. Unlike Kafka, the broker releases the records that it has acquired for
//! a client over its quota, without counting a delivery.

mod respond;

use std::collections::HashSet;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::Monotonic;
use thalweg_messages::{ShareFetchRequest, ShareFetchResponse};
use thalweg_runtime::first_of;
use thalweg_share::{
    CLOSING_EPOCH, Delivery, Demand, FetchLimits, Fetched, OPENING_EPOCH, Session, ShareFetch,
};

use super::k79_share_acknowledge::{Acknowledged, Batch, acknowledge, check_member, check_partition};
use super::shape::check_repeated_names;
use super::{Api, Handler, Reply, Request, RequestError, ShareServices};
use crate::authorizer::Access;
use crate::bounds::{FETCH_RESPONSE_BYTES_MAX, FETCH_RESPONSE_BYTES_MIN, SHARD_UNSENT_BYTES};
use crate::response_memory::Reservation;

pub(crate) static API: Api = Api {
    key: 78,
    name: "ShareFetch",
    versions: (1, 2),
    flexible: 0,
    overlaps: false,
    handler: Handler::Share(|services, request| Box::pin(handle(services, request))),
};

/// The values of `share_acquire_mode`.
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

/// The state of one ShareFetch request.
struct Handling<'a> {
    services: &'a ShareServices,
    request: &'a Request,
    fetch: &'a ShareFetchRequest,
    access: Access,
    deadline: Monotonic,
}

async fn handle(services: Rc<ShareServices>, request: Request) -> Result<Reply, RequestError> {
    let fetch: ShareFetchRequest = request.decode()?;
    let deadline =
        request.received.after(Duration::from_millis(u64::try_from(fetch.max_wait_ms).unwrap_or(0)));
    let access = request.access(&services.authorizer);
    let handling = Handling { services: &services, request: &request, fetch: &fetch, access, deadline };
    match handling.enter_session() {
        Ok((session, partitions)) => {
            // The group id is a part of the key of every partition.
            check_repeated_names(fetch.group_id.as_deref().map_or(0, str::len) * partitions.len())?;
            handling.serve(&session, partitions).await
        }
        Err(error) => {
            // Delay this error, because clients retry it without backoff.
            if error == ResponseError::ShareSessionLimitReached {
                handling.time_is_up().await;
            }
            request.reply(&ShareFetchResponse { error_code: error.code(), ..Default::default() })
        }
    }
}

impl Handling<'_> {
    /// Opens or continues the session, and returns the partitions to fetch from.
    fn enter_session(&self) -> Result<(Arc<Session>, Vec<PartitionId>), ResponseError> {
        let Handling { services, fetch, .. } = *self;
        let member = check_member(services, &self.access, &fetch.group_id, &fetch.member_id)?;
        let fetches = [fetch.max_bytes, fetch.min_bytes, fetch.max_records, fetch.max_wait_ms] != [0; 4];
        if fetch.is_renew_ack && fetches
            || !matches!(fetch.share_acquire_mode, BATCH_OPTIMIZED | RECORD_LIMIT)
        {
            return Err(ResponseError::InvalidRequest);
        }
        let (sessions, mut seen) = (services.partitions.sessions(), HashSet::new());
        let named: Vec<_> = self.listed().map(|(id, _)| id).filter(|id| seen.insert(*id)).collect();
        match fetch.share_session_epoch {
            OPENING_EPOCH if self.has_acknowledgements() => Err(ResponseError::InvalidRequest),
            OPENING_EPOCH => {
                let (connection, limit) =
                    (self.request.client.connection_id, services.config.groups.share.sessions_max);
                Ok((sessions.open(member, connection, &named, limit)?, named))
            }
            CLOSING_EPOCH => Ok((sessions.resume(member, CLOSING_EPOCH)?, Vec::new())),
            epoch => sessions.fetch(member, epoch, &named, &self.forgotten()),
        }
    }

    async fn serve(
        &self,
        session: &Arc<Session>,
        partitions: Vec<PartitionId>,
    ) -> Result<Reply, RequestError> {
        let (mut share_fetch, refused) = self.plan(session, partitions);
        let mut reserved = None;
        let first_attempt = self.attempt(&mut share_fetch, &mut reserved, self.has_acknowledgements());
        let (acknowledged, is_done) = both(self.acknowledge(session), first_attempt).await;
        if !is_done {
            self.long_poll(&mut share_fetch, &mut reserved).await;
        }
        let (bytes, mut fetched) = (share_fetch.bytes(), share_fetch.finish());
        withhold_fenced(&mut fetched, &acknowledged);
        fetched.extend(refused);
        let fetched = self.select(session, fetched, bytes).await;
        if let Some(statistics) = &self.services.statistics {
            let delivered =
                fetched.iter().flatten().filter_map(|(id, result)| Some((id, result.as_ref().ok()?)));
            delivered.for_each(|(id, delivery)| statistics.count_delivery(id.topic, delivery.bytes()));
        }
        if self.fetch.share_session_epoch == CLOSING_EPOCH {
            self.services.partitions.close_session(session).await;
        }
        let group = self.fetch.group_id.as_deref().unwrap_or_default();
        respond::encode(&self.services.metadata.image(), self.request, group, fetched, acknowledged)
    }

    /// The fetch from those of `partitions` that the client may read, and the errors of the others.
    fn plan(&self, session: &Arc<Session>, partitions: Vec<PartitionId>) -> (ShareFetch, Vec<Fetched>) {
        let (fetch, service, image) = (self.fetch, &self.services.partitions, self.services.metadata.image());
        let (mut allowed, mut refused) = (Vec::new(), Vec::new());
        for id in partitions.into_iter().filter(|_| !fetch.is_renew_ack) {
            match check_partition(&image, &self.access, id) {
                Ok(()) if fetch.max_records > 0 && self.bytes_max() > 0 => allowed.push(id),
                Ok(()) => {}
                Err(error) => refused.push((id, Err(error.into()))),
            }
        }
        self.request.client.affinity.note(service.id, allowed.iter().map(|id| service.owning_shard(*id)));
        // Rotate the partitions, so that each comes first in turn.
        let turn = usize::try_from(fetch.share_session_epoch).unwrap_or(0).checked_rem(allowed.len());
        allowed.rotate_left(turn.unwrap_or(0));
        let demand = Demand {
            records_max: fetch.max_records.into(),
            is_exact: fetch.share_acquire_mode == RECORD_LIMIT,
            batch_size: fetch.batch_size.into(),
        };
        let bytes_min = usize::try_from(fetch.min_bytes).unwrap_or(0).min(self.bytes_max());
        (ShareFetch::new(service, session, allowed, FetchLimits { demand, bytes_min }), refused)
    }

    async fn acknowledge(&self, session: &Arc<Session>) -> Vec<Acknowledged> {
        if !self.has_acknowledgements() {
            return Vec::new();
        }
        acknowledge(self.services, &self.access, session, self.listed().collect(), self.fetch.is_renew_ack)
            .await
    }

    async fn long_poll(&self, fetch: &mut ShareFetch, reserved: &mut Option<Reservation>) {
        loop {
            first_of(fetch.wait(), self.time_is_up()).await;
            if self.attempt(fetch, reserved, false).await {
                return;
            }
        }
    }

    /// Probes, and acquires records if there are enough or the wait has timed out. Returns whether the fetch
    /// is done. A fetch that `defers` leaves the records to fetches that can respond at once, so that the
    /// records are not locked while its acknowledgements are stored.
    async fn attempt(
        &self,
        fetch: &mut ShareFetch,
        reserved: &mut Option<Reservation>,
        defers: bool,
    ) -> bool {
        fetch.probe(defers).await;
        let is_last = !defers && self.services.partitions.io.now() >= self.deadline;
        if fetch.is_finished() || self.request.client.gone.is_set() {
            return true;
        }
        if !is_last && !fetch.has_enough() {
            return false;
        }
        let Some(batch_bytes_max) = fetch.first_batch_bytes_max() else { return !defers };
        let (bytes_max, mut reservation) = self.reserve(batch_bytes_max).await;
        let has_result = fetch.acquire(bytes_max).await;
        reservation.resize(fetch.bytes());
        *reserved = Some(reservation);
        has_result || is_last
    }

    /// Reserves response memory and returns the limit on record bytes, as for Fetch.
    async fn reserve(&self, batch_bytes_max: usize) -> (usize, Reservation) {
        let memory = &self.services.response_memory;
        first_of(memory.available(), self.request.client.gone.wait()).await;
        let bytes_max =
            self.bytes_max().min(memory.room().clamp(FETCH_RESPONSE_BYTES_MIN, FETCH_RESPONSE_BYTES_MAX));
        (bytes_max, memory.reserve(bytes_max.max(batch_bytes_max).min(SHARD_UNSENT_BYTES)))
    }

    /// The results that the response lists: none for a client over its quota, and in an incremental fetch
    /// only those with updates.
    async fn select(
        &self,
        session: &Arc<Session>,
        fetched: Vec<Fetched>,
        bytes: usize,
    ) -> Result<Vec<Fetched>, ResponseError> {
        let (service, client, epoch) =
            (&self.services.partitions, &self.request.client, self.fetch.share_session_epoch);
        client.affinity.carried(bytes);
        let listed = match epoch {
            _ if !client.quota_state.fetch(bytes, service.io.cached_now()) => Err(None),
            OPENING_EPOCH | CLOSING_EPOCH => return Ok(fetched),
            _ => {
                let has_records = |delivery: &Delivery| !delivery.records.is_empty();
                let news = fetched
                    .iter()
                    .map(|(id, result)| (*id, result.as_ref().is_ok_and(has_records), result.is_err()));
                service.sessions().select(session, epoch, &news.collect::<Vec<_>>()).map_err(Some)
            }
        };
        match listed {
            Ok(listed) => Ok(fetched
                .into_iter()
                .zip(listed)
                .filter_map(|(one, is_listed)| is_listed.then_some(one))
                .collect()),
            Err(error) => {
                service.revoke_all(session, fetched).await;
                error.map_or(Ok(Vec::new()), Err)
            }
        }
    }

    async fn time_is_up(&self) {
        first_of(self.request.client.gone.wait(), self.services.partitions.io.sleep_until(self.deadline))
            .await;
    }

    /// The limit on record bytes: the smallest of the client's, the quota's and the broker's.
    fn bytes_max(&self) -> usize {
        let bytes = self.fetch.max_bytes.min(self.request.client.quota_state.fetch_bytes_max());
        usize::try_from(bytes).unwrap_or(0).min(self.services.config.fetch_bytes_max)
    }

    /// The partitions that the request names, with their acknowledgements.
    fn listed(&self) -> impl Iterator<Item = (PartitionId, Vec<Batch<'_>>)> {
        self.fetch.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                let batches = partition.acknowledgement_batches.iter();
                let batches =
                    batches.map(|batch| (batch.first_offset, batch.last_offset, &*batch.acknowledge_types));
                (PartitionId { topic: topic.topic_id, index: partition.partition_index }, batches.collect())
            })
        })
    }

    fn has_acknowledgements(&self) -> bool {
        let mut partitions = self.fetch.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.any(|partition| !partition.acknowledgement_batches.is_empty())
    }

    fn forgotten(&self) -> Vec<PartitionId> {
        let topics = self.fetch.forgotten_topics_data.iter();
        topics
            .flat_map(|topic| {
                topic.partitions.iter().map(|index| PartitionId { topic: topic.topic_id, index: *index })
            })
            .collect()
    }
}

/// Drops the records of partitions whose acknowledgements were fenced, because they were acquired from stale state.
fn withhold_fenced(fetched: &mut [Fetched], acknowledged: &[Acknowledged]) {
    for (fenced, result) in acknowledged {
        if result.as_ref().is_err_and(|failure| failure.error == ResponseError::NotLeaderOrFollower)
            && let Some((_, Ok(delivery))) = fetched.iter_mut().find(|(id, _)| id == fenced)
        {
            *delivery = Delivery::default();
        }
    }
}

/// Runs two futures concurrently. `first` is polled first.
async fn both<A, B>(first: impl Future<Output = A>, second: impl Future<Output = B>) -> (A, B) {
    let (mut first, mut second, mut outputs) = (pin!(first), pin!(second), (None, None));
    std::future::poll_fn(|cx| {
        if outputs.0.is_none()
            && let Poll::Ready(output) = first.as_mut().poll(cx)
        {
            outputs.0 = Some(output);
        }
        if outputs.1.is_none()
            && let Poll::Ready(output) = second.as_mut().poll(cx)
        {
            outputs.1 = Some(output);
        }
        match std::mem::take(&mut outputs) {
            (Some(first), Some(second)) => Poll::Ready((first, second)),
            unfinished => {
                outputs = unfinished;
                Poll::Pending
            }
        }
    })
    .await
}
