//! Fetch (key 1), versions 0 to 18.
//!
//! ```text
//! session (KIP-227) -> due entries in order -> probe -> wait for min_bytes -> read within leases -> response
//! ```
//! Invariants:
//! - Consumers get only records below the high watermark, and with `read_committed` only those below the last
//!   stable offset.
//! - Responses hold only whole batches. `max_bytes` is distributed in request order, and the first partition
//!   with data returns at least one batch, however large (KIP-74).
//! - Record bytes are slices of the log's memory or ranges of its files, and are not copied here. The exceptions are
//!   slices that would pin much larger buffers, and down-conversion for versions below 4, whose clients read
//!   only message formats v0 and v1.
//! - An offset between the log start and the local log start is read from the object store (`remote`), and is never out
//!   of range. A follower gets OFFSET_MOVED_TO_TIERED_STORAGE there.
//! - A probe arms a watch on its log, which wakes the long poll. That also ends early when its client disconnects.
//!
//! Followers may read beyond the high watermark, and their fetch offsets tell the leader what they have
//! stored. A Thalweg follower may ask for records from a later offset. From version 11, consumers may read from any replica, and the leader redirects a consumer with a
//! rack to a replica in that rack (KIP-392).
//! From version 16, NOT_LEADER_OR_FOLLOWER and FENCED_LEADER_EPOCH name the partition's leader (KIP-951). The directory id of
//! version 17 and the high watermark of version 18 concern only the metadata log, and are ignored as by Kafka's brokers.

mod convert;
mod entry;
mod found;
mod partitions;
mod probe;
mod read;
mod remote;
mod respond;
mod session;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use thalweg_engine_core::io::Monotonic;
use thalweg_protocol::CurrentLeader;
use thalweg_protocol::fetch::{FINAL_EPOCH, FetchRequest, INITIAL_EPOCH};

use convert::{FORMAT_2_FROM, convert_down};
use entry::{Entry, Resolved, resolve};
use found::{Found, Reader};
use probe::{may_hold, probe_all, takes_turns};
use read::read_all;
use remote::RemoteWait;
pub(crate) use respond::isolation;
use session::Context;
pub(crate) use session::{FetchSessions, OpenSession};
use thalweg_engine_core::log::Isolation;
use thalweg_runtime::{LogLimiter, first_of};

use super::{Api, DataServices, Handler, Reply, Request, RequestError, leader_hint, shape};
use crate::authorizer::Operation;
use crate::bounds::{
    CONSUMER_FULL_PROBE_INTERVAL, EAGER_READ_BYTES_MAX, FETCH_RESPONSE_BYTES_MAX, FETCH_RESPONSE_BYTES_MIN,
    FOLLOWER_PROBES_PER_TURN_MAX, SHARD_UNSENT_BYTES, UNCOUNTED_WATCHES_MAX, UNWATCHED_POLL_INTERVAL,
};
use crate::response_memory::Reservation;

pub(crate) static API: Api = Api {
    key: 1,
    name: "Fetch",
    versions: (0, 18),
    flexible: 12,
    overlaps: false,
    handler: Handler::Data(|services, request| Box::pin(handle(services, request))),
};

/// First version whose consumers may be sent to a follower (KIP-392).
const ANY_REPLICA_FROM: i16 = 11;
/// First version whose response can name a partition's leader with its address.
const LEADER_HINT_FROM: i16 = 16;

async fn handle(services: Rc<DataServices>, request: Request) -> Result<Reply, RequestError> {
    let mut fetch = decode(&request)?;
    let (statistics, replica_id) = (services.statistics.as_deref(), fetch.replica.replica_id);
    let _timer =
        statistics.map(|statistics| statistics.time_fetch(replica_id, request.version, request.received));
    if fetch.replica.replica_id < 0 {
        fetch.max_bytes = fetch.max_bytes.min(request.client.quota_state.fetch_bytes_max());
    } else {
        request.client.quota_state.exempt();
    }
    let mut context = match services.fetch_sessions.open(&fetch, services.io.now(), || services.io.random()) {
        Ok(context) => context,
        Err(error) => return respond::refused(&request, error),
    };
    // Only a sessionless fetch needs this check, because a session holds only short topic names.
    if context.session_id == 0 {
        shape::check_repeated_names(context.entries.iter().map(|entry| entry.topic.name_bytes()).sum())?;
    }
    request.client.affinity.note_fetch_session(context.session_id);
    let (found, resolutions, _reserved) = find(&services, &request, &fetch, &mut context).await;
    pause_if_large(&services, replica_id >= 0, found.len()).await;
    let bytes = found.iter().map(Found::record_bytes).sum();
    request.client.affinity.carried(bytes);
    let is_throttled = replica_id < 0 && !request.client.quota_state.fetch(bytes, services.io.cached_now());
    if let Some(statistics) = statistics {
        let sent = |found: &Found| {
            found.error().map_or(Ok(if is_throttled { 0 } else { found.record_bytes() }), Err)
        };
        let known = resolutions
            .iter()
            .zip(&found)
            .filter_map(|(resolution, found)| Some((resolution.ok()?.topic, sent(found))));
        statistics.count_fetch(replica_id >= 0, known);
    }
    if is_throttled {
        return respond::without_records(&request, services.fetch_sessions.postpone(&context));
    }
    let refusals = found.iter().filter_map(Found::error);
    refusals.for_each(|error| services.counters.refused_fetches.count(error));
    let has_moved = found.iter().filter_map(Found::error).any(leader_hint::accompanies);
    let leaders = match has_moved && request.version >= LEADER_HINT_FROM {
        true => Box::pin(find_leaders(&services, &request, &context.entries, &found)).await,
        false => Vec::new(),
    };
    let visible = services.fetch_sessions.update(&context, &found);
    pause_if_large(&services, replica_id >= 0, found.len()).await;
    respond::encode(&services, &request, &fetch, &context, found, &visible, &leaders)
}

/// Separates the steps of a fetch that [takes turns](takes_turns).
async fn pause_if_large(services: &DataServices, is_follower: bool, partitions: usize) {
    if takes_turns(is_follower, partitions) {
        services.io.yield_now().await;
    }
}

/// For each entry, the leader that its error names.
async fn find_leaders(
    services: &Rc<DataServices>,
    request: &Request,
    entries: &[Entry],
    found: &[Found],
) -> Vec<Option<CurrentLeader>> {
    // A partition that the client may not read has another error, which names no leader.
    let resolutions = resolve(&services.metadata.image(), entries, request.version, |_| true);
    let failures =
        resolutions.into_iter().zip(found).map(|(resolution, found)| resolution.ok().zip(found.error()));
    leader_hint::find(services, &request.client.listener.name, failures.collect()).await
}

fn decode(request: &Request) -> Result<FetchRequest, RequestError> {
    request.decode_frame(FetchRequest::decode).map_err(|error| RequestError::Malformed(error.to_string()))
}

/// Probes and reads until `min_bytes` are available or `max_wait_ms` has passed.
async fn find(
    services: &Rc<DataServices>,
    request: &Request,
    fetch: &FetchRequest,
    context: &mut Context,
) -> (Vec<Found>, Vec<Resolved>, Option<Reservation>) {
    let deadline =
        request.received.after(Duration::from_millis(u64::try_from(fetch.max_wait_ms).unwrap_or(0)));
    let bytes_min = usize::try_from(fetch.min_bytes).unwrap_or(0).min(bytes_max(services, fetch));
    let mut long_poll = LongPoll { services, request, deadline };
    let mut is_first = true;
    let reader = reader(services, request, fetch);
    let access = request.access(&services.authorizer);
    let is_broker = reader.follower.is_some();
    let may_follow = is_broker && access.allows_cluster(Operation::ClusterAction);
    let may_read = |topic: &str| may_follow || (!is_broker && access.allows_topic(Operation::Read, topic));
    loop {
        // Metadata may change during the wait: a topic that was deleted meanwhile must be reported as an error.
        let now = services.io.cached_now();
        let is_current =
            services.fetch_sessions.select_due(context, &services.metadata.image(), &reader, now);
        let resolve = |entries| resolve(&services.metadata.image(), entries, request.version, may_read);
        let mut resolutions = Vec::new();
        if takes_turns(is_broker, context.entries.len()) {
            for some in context.entries.chunks(FOLLOWER_PROBES_PER_TURN_MAX) {
                services.io.yield_now().await;
                resolutions.extend(resolve(some));
            }
        } else {
            resolutions = resolve(&context.entries);
        }
        if !resolutions.is_empty() && std::mem::take(&mut is_first) {
            request.client.affinity.note(
                services.id,
                resolutions.iter().flatten().map(|resolution| services.owning_shard(*resolution)),
            );
        }
        // With a higher `min_bytes`, most reads would be in vain.
        let is_eager = services.shards > 1
            && request.version >= FORMAT_2_FROM
            && bytes_min <= 1
            && !services.response_memory.is_exhausted();
        let eager_bytes_max = if is_eager { bytes_max(services, fetch).min(EAGER_READ_BYTES_MAX) } else { 0 };
        let reserved = is_eager.then(|| services.response_memory.reserve(eager_bytes_max));
        let mut found = probe_all(services, context, &resolutions, &reader, eager_bytes_max).await;
        drop(reserved);
        let entries = &context.entries;
        let is_held = long_poll.follow_remote_reads(deadline, &found);
        // No limit counts the watches of a session that this request has made too large.
        let has_outgrown_session = context.session_id == 0 && !is_sessionless(fetch, context);
        let is_in_vain = has_outgrown_session
            || !is_current
            || context.is_new && entries.is_empty()
            || found.iter().any(Found::is_closing);
        let is_last = is_in_vain || has_updates(&found) || long_poll.is_over();
        if is_last || !is_held && may_hold(entries, &found, bytes_min) {
            let reserved =
                read_within(services, request, fetch, entries, &resolutions, &reader, &mut found).await;
            let bytes: usize = found.iter().map(Found::record_bytes).sum();
            // Only whole batches are returned, so a read that hits a size limit counts as enough even if it
            // is slightly below `min_bytes`.
            let is_enough = bytes >= bytes_min || found.iter().any(|found| found.has_more);
            long_poll.follow_remote_reads(deadline, &found);
            if is_last || is_enough || has_updates(&found) || long_poll.is_over() {
                return (found, resolutions, reserved);
            }
        }
        let remote_reads = remote::pending_reads(services, &resolutions, &found);
        services.fetch_sessions.note_probes(context, &found);
        drop((found, resolutions));
        let remote = remote::any_progress(services, remote_reads, reader.isolation);
        long_poll.wait(first_of(any_change(services, fetch, context), remote)).await;
        if context.entries.is_empty() && is_sessionless(fetch, context) {
            *context = Context::without_session(entry::entries(fetch));
        }
    }
}

/// Whether the context has the partitions of the request, and no session counts them.
fn is_sessionless(fetch: &FetchRequest, context: &Context) -> bool {
    context.session_id == 0 && matches!(fetch.session_epoch, INITIAL_EPOCH | FINAL_EPOCH)
}

/// Resolves when a partition may have changed. A consumer whose watches exceed the shard's limit polls instead. That empties its
/// context, so that only the request stays in memory.
async fn any_change(services: &DataServices, fetch: &FetchRequest, context: &mut Context) {
    let is_limited = is_sessionless(fetch, context) && fetch.replica.replica_id < 0;
    let counted = if is_limited { context.entries.len().saturating_sub(UNCOUNTED_WATCHES_MAX) } else { 0 };
    if let Some(_permit) = services.fetch_sessions.sessionless_watches.try_acquire(counted) {
        return context.watch_set.woken().await;
    }
    static WARNINGS: LogLimiter = LogLimiter::new();
    if WARNINGS.due(String::new(), services.io.cached_now()).is_some() {
        tracing::warn!(
            "Consumers without a fetch session wait for too many partitions, so some get new records up to {} ms late. Raise \
             max.incremental.fetch.session.cache.slots or num.shards, or use clients with fetch sessions (KIP-227)",
            UNWATCHED_POLL_INTERVAL.as_millis()
        );
    }
    *context = Context::without_session(Vec::new());
    services.io.sleep(UNWATCHED_POLL_INTERVAL).await;
}

fn reader(services: &DataServices, request: &Request, fetch: &FetchRequest) -> Reader {
    let follower = Some(fetch.replica.replica_id).filter(|id| *id >= 0);
    let isolation = if follower.is_some() { Isolation::Replica } else { isolation(fetch.isolation_level) };
    let from_any = follower.is_none() && request.version >= ANY_REPLICA_FROM;
    Reader {
        isolation,
        follower,
        broker_epoch: fetch.replica.replica_epoch,
        from_any,
        same_rack: same_rack(services, fetch.rack_id()),
        allows_sendfile: services.config.socket_zero_copy
            && request.version >= FORMAT_2_FROM
            && request.client.listener.security().tls.is_none(),
        full_probe_interval: follower
            .and_then(|_| services.replicas.follower_record_interval())
            .unwrap_or(CONSUMER_FULL_PROBE_INTERVAL),
    }
}

/// The live brokers in a consumer's rack, if rack-aware replica selection is enabled.
fn same_rack(services: &DataServices, rack: &str) -> Option<Arc<[i32]>> {
    if rack.is_empty() || !services.config.has_rack_aware_selector {
        return None;
    }
    let image = services.metadata.image();
    let there = image.brokers().values().filter(|broker| broker.rack.as_deref() == Some(rack));
    Some(there.filter(|broker| !broker.is_fenced).map(|broker| broker.id).collect())
}

/// Whether there is something to report without waiting for records.
fn has_updates(found: &[Found]) -> bool {
    found.iter().any(Found::is_update)
}

/// Reserves response memory, and reads the available records.
async fn read_within(
    services: &Rc<DataServices>,
    request: &Request,
    fetch: &FetchRequest,
    entries: &[Entry],
    resolutions: &[Resolved],
    reader: &Reader,
    found: &mut [Found],
) -> Option<Reservation> {
    let first = found.iter().find(|found| found.is_readable())?.bounds.ok()?;
    let is_old = request.version < FORMAT_2_FROM;
    // The decompressed size is unknown in advance, so only a few conversions run at once, each until its result is
    // charged.
    let _permit = if is_old { Some(services.conversions.down_conversion_permit().await) } else { None };
    let known_bytes: Option<usize> = found.iter().map(Found::readable_bytes).sum();
    let is_small = !is_old && known_bytes.is_some_and(|bytes| bytes <= FETCH_RESPONSE_BYTES_MIN);
    let (bytes_max, mut reserved) = reserve(services, request, fetch, first.batch_bytes_max, is_small).await;
    read_all(services, entries, resolutions, bytes_max, reader, found).await;
    if is_old {
        convert_down(services, request.version, entries, bytes_max, found).await;
    }
    reserved.resize(found.iter().map(|found| found.records.memory_bytes()).sum());
    Some(reserved)
}

/// How long a fetch may still wait.
struct LongPoll<'a> {
    services: &'a DataServices,
    request: &'a Request,
    deadline: Monotonic,
}

impl LongPoll<'_> {
    /// Sets the deadline from the client's `own` and the pending remote reads. Returns whether to wait for those before a read.
    #[inline]
    fn follow_remote_reads(&mut self, own: Monotonic, found: &[Found]) -> bool {
        if self.services.tiered.is_none() {
            return false;
        }
        let (services, received) = (self.services, self.request.received);
        let wait_max =
            || services.metadata.image().config.tiered.config().map(|config| config.fetch_wait_max);
        let tiers = found.iter().filter_map(|found| Some(found.bounds.as_ref().ok()?.tier));
        let held_until =
            match RemoteWait::of(tiers, received, || received.after(wait_max().unwrap_or_default())) {
                Some(wait) if !found.iter().any(Found::is_readable) => Some(wait.deadline.max(own)),
                Some(wait) => Some(wait.grace).filter(|grace| *grace > services.io.now()),
                None => None,
            };
        self.deadline = held_until.unwrap_or(own);
        held_until.is_some()
    }

    fn is_over(&self) -> bool {
        self.services.io.now() >= self.deadline || self.request.client.gone.is_set()
    }

    /// Waits for a change, the deadline or the end of the connection.
    async fn wait(&mut self, change: impl Future<Output = ()>) {
        let gone = self.request.client.gone.wait();
        let until = self.services.io.sleep_until(self.deadline);
        first_of(change, first_of(gone, until)).await;
    }
}

/// The limit on record bytes: the smaller of the client's and the broker's.
fn bytes_max(services: &DataServices, fetch: &FetchRequest) -> usize {
    usize::try_from(fetch.max_bytes).unwrap_or(0).min(services.config.fetch_bytes_max)
}

/// Reserves response memory, and returns the limit on record bytes. The limit shrinks while the shard holds
/// many unsent bytes for slow clients, and the call waits while no memory is left. The reservation covers a
/// whole first batch, because many responses may wait for the disk at the same time. One that `is_small` has all its
/// records in memory already, and waits only if the reserve for those is used up too.
async fn reserve(
    services: &DataServices,
    request: &Request,
    fetch: &FetchRequest,
    batch_bytes_max: usize,
    is_small: bool,
) -> (usize, Reservation) {
    let memory = &services.response_memory;
    let available =
        async { if is_small { memory.available_if_small().await } else { memory.available().await } };
    first_of(available, request.client.gone.wait()).await;
    let bytes_max = bytes_max(services, fetch)
        .min(memory.room().clamp(FETCH_RESPONSE_BYTES_MIN, FETCH_RESPONSE_BYTES_MAX));
    let expected = if is_small { FETCH_RESPONSE_BYTES_MIN } else { bytes_max.max(batch_bytes_max) };
    (bytes_max, memory.reserve(expected.min(SHARD_UNSENT_BYTES)))
}
