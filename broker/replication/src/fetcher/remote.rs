//! Recovers from OFFSET_MOVED_TO_TIERED_STORAGE: the follower restarts its log after a remote segment, with that segment's
//! leader epochs and producer snapshot, and fetches only the rest.
//!
//! This runs in a task and on a connection of its own, so a slow store delays no other partition. The replica's lock is held
//! only after the download, and a role change cancels the download.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ListOffsetsResponse, OffsetForLeaderEpochResponse};
use thalweg_engine::error::AppendError;
use thalweg_engine::log::Log;
use thalweg_net::Peer;
use thalweg_runtime::first_of;

use super::request::{self, EARLIEST_TIMESTAMP, LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH, PartitionFetch};
use super::{Context, Fetcher, task};
use crate::bounds::REMOTE_RESTART_BACKOFF;
use crate::tier::{RemoteState, RemoteTier, SegmentEnd};

/// A ListOffsets timestamp, with the first version that has it.
type Query = (i64, i16);

const LOG_START: Query = (EARLIEST_TIMESTAMP, LIST_OFFSETS.1);
const LOCAL_START: Query = (-4, 8);
/// The first offset that is not uploaded yet (KIP-1023).
const PENDING_UPLOAD: Query = (-6, 11);
/// The codec's last version of ListOffsets. Version 11 has the same fields.
const LIST_OFFSETS_LAYOUT_MAX: i16 = 10;

/// Where the log restarts.
struct Restart {
    log_start: i64,
    next_offset: i64,
    state: RemoteState,
}

/// Whether the replica may skip all uploaded records, also those that are still on the leader's disk.
pub(super) fn skips_uploaded(context: &Context, fetch: &PartitionFetch) -> bool {
    let (image, log) = (context.metadata.image(), &fetch.replica.log);
    image.config.tiered.config().is_some_and(|config| config.follower_skips_uploaded)
        && image.topic_by_id(fetch.replica.id.topic).is_some_and(|topic| topic.config.tiering.enabled)
        && log.end() == log.log_start()
}

/// Truncates a follower's log to `end`.
///
/// Below the local start, the log cannot tell which transactions were open at `end`. It then restarts at its log start, from
/// where the leader sends either records or OFFSET_MOVED_TO_TIERED_STORAGE. Both lead to the exact producer state.
pub(super) async fn truncate(log: &Rc<Log>, end: i64) -> Result<(), AppendError> {
    match log.is_remote(end) {
        true => log.truncate_fully_and_start_at(log.log_start()).await,
        false => log.truncate_to(end).await.map(drop),
    }
}

/// Takes the replica out of the fetch requests until its log has been restarted, or that has failed.
pub(super) fn start(context: &Rc<Context>, fetcher: &Rc<Fetcher>, fetch: &PartitionFetch) {
    let fetch = PartitionFetch::new(Rc::clone(&fetch.replica), fetch.leader_epoch);
    let epoch = Some(fetch.leader_epoch);
    if !fetch.is_current() || fetch.replica.restarts_in.replace(epoch) == epoch {
        return;
    }
    let (io, context, fetcher) = (&context.io, Rc::clone(context), Rc::clone(fetcher));
    let restart = async move {
        if let Err(error) = restart(&context, &fetcher, &fetch).await {
            if context.restart_failures.due(fetch.replica.name.topic.clone(), context.io.now()).is_some() {
                tracing::warn!(
                    event = "remote_state_failed",
                    "Error building remote log auxiliary state for {} from leader {}: {error}. The replica cannot catch up \
                     until this succeeds. Retrying.",
                    fetch.replica.name,
                    fetcher.leader
                );
            }
            context.io.sleep(context.config.follower.backoff.max(REMOTE_RESTART_BACKOFF)).await;
        }
        if fetch.replica.restarts_in.get() == epoch {
            fetch.replica.restarts_in.set(None);
        }
        fetcher.schedule.changed.notify_all();
    };
    io.spawn("remote log state", restart).detach();
}

async fn restart(context: &Context, fetcher: &Fetcher, fetch: &PartitionFetch) -> Result<(), String> {
    let replica = &fetch.replica;
    let tier = context.tier.get().ok_or("tiered storage is not enabled on this broker")?;
    let mut found = None;
    let role_changed = async {
        while fetch.is_current() {
            replica.changed.notified().await;
        }
    };
    first_of(role_changed, async { found = Some(find(context, fetcher, fetch, &*tier).await) }).await;
    let outcome = match found {
        None | Some(Ok(None)) => return Ok(()),
        Some(Ok(Some(restart))) => install(fetch, restart).await,
        Some(Err(error)) => Err(error),
    };
    tier.record_restart(replica.id, outcome.is_err());
    outcome
}

async fn install(fetch: &PartitionFetch, restart: Restart) -> Result<(), String> {
    let (replica, Restart { log_start, next_offset, state }) = (&fetch.replica, restart);
    let _lock = replica.lock.acquire(1).await;
    if !fetch.is_current() {
        return Ok(());
    }
    replica.agrees_with_leader.set(false);
    let (epochs, snapshot) = (&state.leader_epochs, &state.producer_snapshot);
    let restarted = replica.log.restart_after_remote(log_start, next_offset, epochs, snapshot).await;
    restarted.map_err(|error| error.to_string())?;
    replica.unverified_from.set(None);
    Ok(())
}

/// None if the leader's disk has the records that the follower needs next.
async fn find(
    context: &Context,
    fetcher: &Fetcher,
    fetch: &PartitionFetch,
    tier: &dyn RemoteTier,
) -> Result<Option<Restart>, String> {
    let _permit = fetcher.restarts.acquire(1).await;
    // The second query helps if the leader lacks the first, or if no segment of its history ends there.
    let (first, second) = match skips_uploaded(context, fetch) {
        true => (PENDING_UPLOAD, LOCAL_START),
        false => (LOCAL_START, PENDING_UPLOAD),
    };
    let attempt = async |query| {
        let peer = task::connect(context, fetcher).await.map_err(|error| error.to_string())?;
        Leader { context, fetch, peer }.find_segment(tier, query).await
    };
    let found = match attempt(first).await {
        Ok(found) => found,
        Err(error) => attempt(second).await.map_err(|_second| error)?,
    };
    let Some((log_start, end)) = found else { return Ok(None) };
    let state = tier.state_after(fetch.replica.id, end.segment).await?;
    Ok(Some(Restart { log_start, next_offset: end.next_offset, state }))
}

/// A connection to the partition's leader.
struct Leader<'a> {
    context: &'a Context,
    fetch: &'a PartitionFetch,
    peer: Peer,
}

impl Leader<'_> {
    /// The leader's log start, and the first segment of its history that reaches the offset which `query` selects.
    async fn find_segment(
        &mut self,
        tier: &dyn RemoteTier,
        query: Query,
    ) -> Result<Option<(i64, SegmentEnd)>, String> {
        let offset = self.offset(query).await?;
        let log_start = self.offset(LOG_START).await?;
        if offset <= log_start.max(self.fetch.offset()) {
            return Ok(None);
        }
        for end in tier.segments_reaching(self.fetch.replica.id, offset).await? {
            if self.has_history_of(end).await? {
                return Ok(Some((log_start, end)));
            }
        }
        Err(format!("the list of remote segments has none of the leader's that reaches offset {offset}"))
    }

    async fn offset(&mut self, (timestamp, version): Query) -> Result<i64, String> {
        let request = request::list_offsets(self.context, self.fetch, timestamp);
        let versions = (version, version.min(LIST_OFFSETS_LAYOUT_MAX));
        let response = self.peer.client_request_as(LIST_OFFSETS.0, versions, &request).await;
        let failed = |cause: String| format!("ListOffsets for timestamp {timestamp} failed: {cause}");
        let response: ListOffsetsResponse = response.map_err(|error| failed(error.to_string()))?;
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        match found.map(|found| (ResponseError::try_from_code(found.error_code), found.offset)) {
            Some((None, offset @ 0..)) => Ok(offset),
            Some((Some(error), _)) => Err(failed(error.to_string())),
            _ => Err(failed("the leader does not know that offset".to_owned())),
        }
    }

    /// Whether the leader's log has the segment's last record, and so all before it. After an unclean election, a segment may
    /// begin in the leader's history and end in another.
    async fn has_history_of(&mut self, end: SegmentEnd) -> Result<bool, String> {
        if end.last_epoch < 0 {
            return Ok(true);
        }
        let (key, version) = OFFSET_FOR_LEADER_EPOCH;
        let request = request::epoch_end(self.context, self.fetch, end.last_epoch);
        let response = self.peer.client_request(key, version, &request).await;
        let failed = |cause: String| format!("OffsetForLeaderEpoch failed: {cause}");
        let response: OffsetForLeaderEpochResponse = response.map_err(|error| failed(error.to_string()))?;
        let found = response.topics.first().and_then(|topic| topic.partitions.first());
        let found = found.ok_or_else(|| failed("the response lacks the partition".to_owned()))?;
        match ResponseError::try_from_code(found.error_code) {
            Some(error) => Err(failed(error.to_string())),
            None => Ok(found.leader_epoch == end.last_epoch && found.end_offset >= end.next_offset),
        }
    }
}
