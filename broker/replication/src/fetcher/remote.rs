//! Recovers from OFFSET_MOVED_TO_TIERED_STORAGE: the follower restarts its log after a remote segment, with that segment's
//! leader epochs and producer snapshot, and fetches only the rest.
//!
//! This runs on the owning shard, in a task and on a connection of its own, so a slow store delays no other partition. The replica's lock is held
//! only after the download, and a role change cancels the download.

use std::rc::Rc;

use thalweg_engine_core::error::AppendError;
use thalweg_engine_core::log::Log;
use thalweg_engine_core::unit::Offset;
use thalweg_net::Peer;
use thalweg_runtime::first_of;

use super::home::Division;
use super::position::PartitionFetch;
use super::request::{self, LOCAL_START, LOG_START, PENDING_UPLOAD, Query};
use super::{Context, Leader};
use crate::bounds::REMOTE_RESTART_BACKOFF;
use crate::history::HistoryEnd;
use crate::tier::{RemoteState, RemoteTier, SegmentEnd};

/// Where the log restarts.
struct Restart {
    log_start: Offset,
    next_offset: Offset,
    state: RemoteState,
}

/// Whether the replica may skip all uploaded records, also those that are still on the leader's disk.
pub(super) fn skips_uploaded(context: &Context, fetch: &PartitionFetch) -> bool {
    let (image, log) = (context.metadata.image(), fetch.replica.log());
    image.config.tiered.config().is_some_and(|config| config.follower_skips_uploaded)
        && image.topic_by_id(fetch.replica.id().topic).is_some_and(|topic| topic.config.tiering.enabled)
        && log.end() == log.log_start()
}

/// Truncates a follower's log to `end`.
///
/// Below the local start, the log cannot tell which transactions were open at `end`. It then restarts at its log start, from
/// where the leader sends either records or OFFSET_MOVED_TO_TIERED_STORAGE. Both lead to the exact producer state.
pub(super) async fn truncate(log: &Rc<Log>, end: Offset) -> Result<(), AppendError> {
    // The truncation waits for the disk, and local retention must not move the local start past `end` meanwhile.
    if log.uploaded_end().is_some() {
        log.set_uploaded_end(log.log_start());
    }
    match log.is_remote(end) {
        true => log.truncate_fully_and_start_at(log.log_start()).await,
        false => log.truncate_to(end).await.map(drop),
    }
}

/// Takes the replica out of the fetch requests until its log has been restarted, or that has failed.
pub(super) fn start(context: &Rc<Context>, fetch: &PartitionFetch) {
    let leader_epoch = fetch.position.leader_epoch;
    let fetch = PartitionFetch::new(Rc::clone(&fetch.replica), leader_epoch);
    let Some(leader) = fetch.replica.followed_leader().and_then(|id| context.leader(id)) else { return };
    if !fetch.is_current() || !fetch.replica.begin_remote_restart(leader_epoch) {
        return;
    }
    let (io, context) = (&context.io, Rc::clone(context));
    let restart = async move {
        if let Err(error) = restart(&context, &leader, &fetch).await {
            let name = fetch.replica.name();
            if context.restart_failures.due(name.topic.clone(), context.io.now()).is_some() {
                tracing::warn!(
                    event = "remote_state_failed",
                    "Error building remote log auxiliary state for {name} from leader {}: {error}. The replica cannot catch up \
                     until this succeeds. Retrying.",
                    leader.id
                );
            }
            context.io.sleep(context.config.follower.backoff.max(REMOTE_RESTART_BACKOFF)).await;
        }
        fetch.replica.end_remote_restart(leader_epoch);
    };
    io.spawn("remote log state", restart).detach();
}

async fn restart(context: &Context, leader: &Leader, fetch: &PartitionFetch) -> Result<(), String> {
    let replica = &fetch.replica;
    let tier = context.tier.get().ok_or("tiered storage is not enabled on this broker")?;
    let mut found = None;
    let role_changed = async {
        while fetch.is_current() {
            replica.changed().await;
        }
    };
    first_of(role_changed, async { found = Some(find(context, leader, fetch, &*tier).await) }).await;
    let outcome = match found {
        None | Some(Ok(None)) => return Ok(()),
        Some(Ok(Some(restart))) => install(fetch, restart).await,
        Some(Err(error)) => Err(error),
    };
    tier.record_restart(replica.id(), outcome.is_err());
    outcome
}

async fn install(fetch: &PartitionFetch, restart: Restart) -> Result<(), String> {
    let (replica, Restart { log_start, next_offset, state }) = (&fetch.replica, restart);
    let locked = replica.lock().await;
    if !fetch.is_current() {
        return Ok(());
    }
    locked.note_divergence();
    let (epochs, snapshot) = (&state.leader_epochs, &state.producer_snapshot);
    let restarted = replica.log().restart_after_remote(log_start, next_offset, epochs, snapshot).await;
    restarted.map_err(|error| error.to_string())?;
    locked.note_restart();
    Ok(())
}

/// None if the leader's disk has the records that the follower needs next.
async fn find(
    context: &Context,
    leader: &Leader,
    fetch: &PartitionFetch,
    tier: &dyn RemoteTier,
) -> Result<Option<Restart>, String> {
    let _permit = leader.restarts.acquire(1).await;
    let number = Division::current(context).number_of(context.id);
    let attempt = async |query| {
        let peer = context.connect(leader, number).await.map_err(|error| error.to_string())?;
        Inquiry { context, fetch, peer }.find_segment(tier, query).await
    };
    let found = query_in_turn(skips_uploaded(context, fetch), attempt).await?;
    let Some((log_start, end)) = found else { return Ok(None) };
    let state = tier.state_after(fetch.replica.id(), end.segment).await?;
    Ok(Some(Restart { log_start, next_offset: Offset::new(end.next_offset), state }))
}

/// Looks for a segment at both offsets, because the leader may lack the one, or no segment of its history may end there.
///
/// Only the local start shows that no restart is needed. Kafka's upload position can be stale, and a follower that believed it
/// would fetch and be refused again without a pause.
async fn query_in_turn<T>(
    skips_uploaded: bool,
    attempt: impl AsyncFn(Query) -> Result<Option<T>, String>,
) -> Result<Option<T>, String> {
    if skips_uploaded && let Ok(Some(found)) = attempt(PENDING_UPLOAD).await {
        return Ok(Some(found));
    }
    match attempt(LOCAL_START).await {
        Err(error) if !skips_uploaded => attempt(PENDING_UPLOAD).await.ok().flatten().map(Some).ok_or(error),
        outcome => outcome,
    }
}

/// A connection to the partition's leader.
struct Inquiry<'a> {
    context: &'a Context,
    fetch: &'a PartitionFetch,
    peer: Peer,
}

impl Inquiry<'_> {
    /// The leader's log start, and the first segment of its history that reaches the offset which `query` selects.
    async fn find_segment(
        &mut self,
        tier: &dyn RemoteTier,
        query: Query,
    ) -> Result<Option<(Offset, SegmentEnd)>, String> {
        let offset = self.offset(query).await?;
        let log_start = self.offset(LOG_START).await?;
        if offset <= log_start.max(self.fetch.position.stored) {
            return Ok(None);
        }
        for end in tier.segments_reaching(self.fetch.replica.id(), offset.get()).await? {
            if self.has_history_of(end).await? {
                return Ok(Some((log_start, end)));
            }
        }
        Err(format!("the list of remote segments has none of the leader's that reaches offset {offset}"))
    }

    async fn offset(&mut self, query: Query) -> Result<Offset, String> {
        let failed = |cause: String| format!("ListOffsets for timestamp {} failed: {cause}", query.0);
        let (topic, position) = (&self.fetch.replica.name().topic, &self.fetch.position);
        let listed = request::leader_offset(self.context, &mut self.peer, topic, position, query).await;
        listed.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))
    }

    /// Whether the leader's log has the segment's last record, and so all before it. After an unclean election, a segment may
    /// begin in the leader's history and end in another.
    async fn has_history_of(&mut self, end: SegmentEnd) -> Result<bool, String> {
        if end.last_epoch < 0 {
            return Ok(true);
        }
        let (key, version) = HistoryEnd::API;
        let end = HistoryEnd { last_epoch: end.last_epoch, next_offset: end.next_offset };
        let request = end.request(
            self.context.broker_id().into(),
            self.fetch.replica.name(),
            self.fetch.position.leader_epoch,
        );
        let response =
            self.peer.client_request(key, version, &request).await.map_err(|error| error.to_string());
        response
            .and_then(|response| end.is_in(&response))
            .map_err(|cause| format!("OffsetForLeaderEpoch failed: {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::{Poll, Waker};
    use std::time::Duration;

    use thalweg_engine_core::id::{PartitionId, TopicPartition};
    use thalweg_engine_core::recovery::{RecoveryOptions, recover};
    use thalweg_engine_core::runtime::{EngineOptions, seeds};
    use thalweg_engine_core::storage::Storage;
    use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
    use uuid::Uuid;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(600);

    type Outcome = Result<Option<i64>, String>;

    fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
        pin!(future).poll(&mut std::task::Context::from_waker(Waker::noop()))
    }

    fn chosen(skips_uploaded: bool, local_start: &Outcome, pending_upload: &Outcome) -> Poll<Outcome> {
        let attempt = async |query| if query == LOCAL_START { local_start } else { pending_upload }.clone();
        poll_once(query_in_turn(skips_uploaded, attempt))
    }

    #[test]
    fn a_stale_upload_position_of_the_leader_does_not_cancel_a_restart() {
        for local_start in [Ok(Some(4)), Ok(None), Err("no segment".to_owned())] {
            for skips_uploaded in [false, true] {
                assert_eq!(chosen(skips_uploaded, &local_start, &Ok(None)), Poll::Ready(local_start.clone()));
            }
        }
    }

    #[test]
    fn the_setting_picks_the_first_offset_and_the_other_serves_if_that_fails() {
        let (early, late, failed) = (Ok(Some(4)), Ok(Some(7)), Err("no segment".to_owned()));
        assert_eq!(chosen(false, &early, &late), Poll::Ready(Ok(Some(4))));
        assert_eq!(chosen(true, &early, &late), Poll::Ready(Ok(Some(7))));
        assert_eq!(chosen(false, &failed, &late), Poll::Ready(Ok(Some(7))));
        assert_eq!(chosen(true, &early, &failed), Poll::Ready(Ok(Some(4))));
    }

    /// Runs `test` with a log whose offsets from 2 to 9 are in the store.
    fn with_remote_part(test: impl AsyncFnOnce(Rc<Log>) + 'static) {
        let world = SimWorld::new(SimOptions::new(1));
        world.make_dirs("/data").unwrap();
        let engine = EngineOptions {
            dirs: vec!["/data".into()],
            shards: 1,
            journals: 1,
            journal_bytes_max: 64 << 20,
            write_behind_bytes: None,
            direct_bytes_min: thalweg_engine_core::bounds::DIRECT_BYTES_MIN,
            shared_syncs: Default::default(),
            cache_bytes: 16 << 20,
            cold_read_rate: None,
            in_cluster: true,
            idle_poll: Duration::ZERO,
            default_log_options: Default::default(),
            retention_check_interval: LIMIT,
            cleaner: Default::default(),
        };
        let (dirs, failed_dirs, memory_bytes_max) = (engine.dirs.clone(), Vec::new(), engine.cache_bytes);
        let recovery =
            RecoveryOptions { dirs, failed_dirs, journals: 1, options: Arc::default(), memory_bytes_max };
        let runner = SimRunner::new(&world, 1);
        let io = runner.io(0).clone();
        let run = async move {
            let seed = seeds(&engine, &recover(&io, &recovery).await.unwrap()).remove(0);
            let storage = Storage::open(&io, seed).await.unwrap();
            let name = TopicPartition { topic: "t".to_owned(), partition: 0 };
            let id = PartitionId { topic: Uuid::from_u128(7), index: 0 };
            let log = storage.create(&name, id, Arc::default()).await.unwrap();
            log.restart_after_remote(Offset::new(2), Offset::new(10), b"0\n1\n0 0\n", b"").await.unwrap();
            test(log).await;
        };
        runner.run(0, LIMIT, run).unwrap();
        runner.io(0).shutdown();
    }

    #[test]
    fn a_truncation_between_the_two_starts_restarts_the_log_at_its_log_start() {
        with_remote_part(async |log| {
            truncate(&log, Offset::new(6)).await.unwrap();
            assert_eq!((log.log_start().get(), log.end().get()), (2, 2));
        });
    }

    #[test]
    fn local_retention_stops_before_a_truncation_first_waits() {
        with_remote_part(async |log| {
            log.set_uploaded_end(Offset::new(10));
            let _maybe_pending = poll_once(truncate(&log, Offset::new(10)));
            assert_eq!(log.uploaded_end().map(Offset::get), Some(2));
        });
    }
}
