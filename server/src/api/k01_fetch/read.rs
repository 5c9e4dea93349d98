//! Probes and reads partitions on their owning shards.
//!
//! A probe reads a log's bounds and needs no I/O. Only partitions with data beyond the fetch offset are read. Bytes are
//! leased in request order: each pass gives every partition its allowance until the response is full, and all shards
//! read concurrently. A partition that is known to have less gets only that. Unused bytes go to later partitions in the next pass.
//!
//! A consumer that keeps up would visit each other shard twice for a few small batches. So a probe there also reads them eagerly,
//! and the result is used if it fits the partition's lease.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use thalweg_engine::error::ReadError;
use thalweg_engine::format::transaction_index::AbortedTransaction;
use thalweg_engine::id::PartitionId;
use thalweg_engine::log::{FileRange, Isolation, Log, LogRole, LogWatch, ReadRequest, Upcoming};
use thalweg_protocol::fetch::{EpochEndOffset, Payload};
use thalweg_runtime::{join_in_batches, scatter};
use thalweg_tiered::reader::RemoteRecords;

use super::entry::{Entry, Resolved};
use super::remote::Tier;
use super::session::Context;
use crate::api::DataServices;
use crate::bounds::{FILE_RANGE_CHARGE_BYTES, LOOKUPS_MAX, SHARED_SLICE_BYTES_MIN, SLICED_PARTITIONS_MAX};
use crate::errors;

/// The offsets of a log at the time of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub high_watermark: i64,
    /// The last stable offset: the start of the first open transaction.
    pub last_stable: i64,
    /// The first offset that the reader may not see.
    pub visible_end: i64,
    pub log_start: i64,
    /// The log's maximum batch size in bytes. The first batch is read whole, whatever the client's limit is.
    pub batch_bytes_max: usize,
    /// Whether the reader has records to read at the fetch offset.
    pub readable: bool,
    /// The number of readable bytes; None if it is unknown without reading them.
    pub readable_bytes: Option<usize>,
    /// The client's log diverges from this one here. It must truncate before it continues (KIP-595).
    pub diverging: Option<EpochEndOffset>,
    /// The preferred read replica, if it is not this one (KIP-392).
    pub preferred_replica: Option<i32>,
    /// The log's role at the time of the probe. If it changes, the fetch must be validated again.
    pub role: LogRole,
    /// False if the log is closing, so that there is nothing to wait for.
    pub is_open: bool,
    pub tier: Tier,
}

/// Whole batches of one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Records {
    pub in_memory: Vec<Bytes>,
    /// The batches that follow the in-memory ones, as a range of a segment file.
    pub in_file: Option<FileRange>,
}

impl Records {
    /// What the records count as in the shard's response memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.in_memory.payload_bytes() + self.in_file.as_ref().map_or(0, |_| FILE_RANGE_CHARGE_BYTES)
    }

    /// Copies the short slices, so that they do not keep their buffers in memory.
    fn release_buffers(&mut self) {
        for slice in self.in_memory.iter_mut().filter(|slice| slice.len() < SHARED_SLICE_BYTES_MIN) {
            *slice = Bytes::copy_from_slice(slice);
        }
    }
}

impl Payload for Records {
    fn payload_bytes(&self) -> usize {
        self.in_memory.payload_bytes() + self.in_file.as_ref().map_or(0, FileRange::bytes)
    }
}

/// The result of probing and reading one entry.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub bounds: Result<Bounds, ResponseError>,
    pub records: Records,
    /// The aborted transactions that overlap these records. `read_committed` consumers skip their batches.
    pub aborted: Vec<AbortedTransaction>,
    /// The offset after these records.
    pub next_offset: i64,
    /// The read stopped at a size limit, so more records are available.
    pub has_more: bool,
    /// All readable records, if the probe has read them already.
    pub(super) eager: Option<Box<RecordsRead>>,
}

impl Found {
    /// A result with the probed bounds and no records yet.
    pub(crate) fn new(bounds: Result<Bounds, ResponseError>) -> Found {
        Found {
            bounds,
            records: Records::default(),
            aborted: Vec::new(),
            next_offset: -1,
            has_more: false,
            eager: None,
        }
    }

    pub(crate) fn error(&self) -> Option<ResponseError> {
        self.bounds.as_ref().map_or_else(|error| Some(*error), |bounds| bounds.tier.error())
    }

    pub(crate) fn is_readable(&self) -> bool {
        self.bounds.as_ref().is_ok_and(|bounds| bounds.readable)
    }

    /// Whether there is something to report without waiting for records.
    pub(crate) fn is_update(&self) -> bool {
        self.bounds.as_ref().map_or(true, |bounds| {
            bounds.diverging.is_some() || bounds.preferred_replica.is_some() || bounds.tier == Tier::Moved
        })
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.bounds.as_ref().is_ok_and(|bounds| !bounds.is_open)
    }

    /// The most bytes that a read returned at the time of the probe. None if that is unknown.
    pub(crate) fn readable_bytes(&self) -> Option<usize> {
        self.bounds.as_ref().map_or(Some(0), |bounds| bounds.readable_bytes)
    }

    pub(crate) fn record_bytes(&self) -> usize {
        self.records.payload_bytes()
    }
}

/// The consumer or follower that sent the fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reader {
    pub isolation: Isolation,
    /// The follower's broker id; None for a consumer.
    pub follower: Option<i32>,
    /// The follower's broker epoch (KIP-903); -1 below version 15.
    pub broker_epoch: i64,
    /// Whether this is a consumer that supports fetching from followers (KIP-392).
    pub from_any: bool,
    /// The brokers in the consumer's rack, if it should read from one of them.
    pub same_rack: Option<Arc<[i32]>>,
    /// Whether the records may be sent with sendfile.
    pub allows_sendfile: bool,
    /// How often all partitions of the reader's session are probed, whether or not they have changed.
    pub full_probe_interval: Duration,
}

/// A probe request that is sent to the owning shard.
#[derive(Debug)]
struct Probe {
    partition: PartitionId,
    fetch_offset: i64,
    bytes_max: usize,
    current_leader_epoch: i32,
    last_fetched_epoch: i32,
    log_start: i64,
    reader: Reader,
    watch: LogWatch,
    /// The probe also reads the records, if all are in memory and no larger than this.
    eager_bytes_max: usize,
}

/// Probes every entry that has resolved to a partition, and arms its watch. The probes may read `eager_bytes_max` in total.
pub(super) async fn probe_all(
    services: &Rc<DataServices>,
    Context { entries, watches, .. }: &Context,
    resolutions: &[Resolved],
    reader: &Reader,
    eager_bytes_max: usize,
) -> Vec<Found> {
    let share = eager_bytes_max / entries.len().max(1);
    let probes = entries.iter().zip(watches).zip(resolutions).filter_map(|((entry, watch), resolution)| {
        let partition = resolution.ok()?;
        let owner = services.owning_shard(partition);
        let probe = Probe {
            partition,
            fetch_offset: entry.fetch_offset,
            bytes_max: entry.bytes_max,
            current_leader_epoch: entry.current_leader_epoch,
            last_fetched_epoch: entry.last_fetched_epoch,
            log_start: entry.log_start,
            reader: reader.clone(),
            watch: watch.clone(),
            eager_bytes_max: if owner == services.id { 0 } else { share.min(entry.bytes_max) },
        };
        Some((owner, probe))
    });
    let mut results = scatter(services, collect_up_to(entries.len(), probes), probe_here).await.into_iter();
    let probed = |resolution: &Resolved| match resolution.map(|_| results.next().flatten()) {
        Ok(Some((bounds, eager))) => Found { eager, ..Found::new(bounds) },
        Ok(None) => Found::new(Err(ResponseError::NotLeaderOrFollower)),
        Err(error) => Found::new(Err(error)),
    };
    resolutions.iter().map(probed).collect()
}

/// Collects at most `count` items with one allocation.
fn collect_up_to<T>(count: usize, items: impl Iterator<Item = T>) -> Vec<T> {
    let mut collected = Vec::with_capacity(count);
    collected.extend(items);
    collected
}

/// It does not yield: fetches that take turns would all hold their results in memory at once.
async fn probe_here(
    services: Rc<DataServices>,
    probes: Vec<Probe>,
) -> Vec<(Result<Bounds, ResponseError>, Option<Box<RecordsRead>>)> {
    let mut results = Vec::with_capacity(probes.len());
    let probes =
        services.storage.prefetching(probes, |probe| (probe.partition, Upcoming::Fetch(probe.fetch_offset)));
    for probe in probes {
        let bounds = self::probe(&services, &probe);
        let eager = match bounds.as_ref().ok().and_then(|bounds| bounds.readable_bytes) {
            Some(bytes @ 1..) if bytes <= probe.eager_bytes_max => {
                read_records(&services, probe.read(bytes)).await.ok()
            }
            _ => None,
        };
        results.push((bounds, eager.map(Box::new)));
    }
    results
}

impl Probe {
    fn read(&self, max_bytes: usize) -> Read {
        let Reader { isolation, follower, from_any, .. } = self.reader;
        Read {
            partition: self.partition,
            request: ReadRequest { offset: self.fetch_offset, max_bytes, at_least_one: false, once: false },
            isolation,
            from_any,
            allows_sendfile: false,
            follower,
            current_leader_epoch: self.current_leader_epoch,
            releases_buffers: true,
        }
    }
}

fn probe(services: &Rc<DataServices>, probe: &Probe) -> Result<Bounds, ResponseError> {
    let Reader { isolation, follower, broker_epoch, from_any, same_rack, .. } = &probe.reader;
    let refusal = |error| {
        if let Some(follower) = follower {
            services.replicas.record_refused_fetch(probe.partition, *follower);
        }
        services.replicas.role_error(probe.partition, probe.current_leader_epoch, error)
    };
    let log = services.replicas.readable_log(probe.partition, *from_any).map_err(refusal)?;
    if let Some(corruption) = log.corruption() {
        return Err(errors::of_read(&corruption.into()));
    }
    thalweg_replication::check_leader_epoch(probe.current_leader_epoch, log.leader_epoch())?;
    let is_remote = log.is_remote(probe.fetch_offset);
    // As in Kafka, an offset between the two log starts is never out of range, even with an unknown epoch.
    let diverging = diverging(&log, probe).or_else(|error| if is_remote { Ok(None) } else { Err(error) });
    // A broker that is not a replica must not be told to truncate (KAFKA-13837). If its log does not diverge,
    // `fetched` rejects it.
    if (diverging != Ok(None) || is_remote)
        && follower.is_some_and(|id| !services.replicas.has_follower(probe.partition, id))
    {
        return Err(ResponseError::NotLeaderOrFollower);
    }
    let diverging = diverging?;
    let visible_end = log.visible_end(*isolation);
    let same_rack = same_rack.as_ref().filter(|_| diverging.is_none());
    let preferred_replica = same_rack.and_then(|same_rack| {
        services.replicas.preferred_read_replica(probe.partition, same_rack, probe.fetch_offset)
    });
    let mut readable = diverging.is_none() && preferred_replica.is_none() && probe.fetch_offset < visible_end;
    let mut tier = Tier::Local;
    if is_remote && readable {
        let (offset, max_bytes) = (probe.fetch_offset, probe.bytes_max);
        let request = ReadRequest { offset, max_bytes, at_least_one: true, once: false };
        tier = Tier::poll(services, &log, &request, *isolation);
        readable = tier.is_readable();
    } else if let Some(follower) = follower.filter(|_| diverging.is_none()) {
        services.replicas.record_follower_fetch(
            probe.partition,
            follower,
            *broker_epoch,
            probe.log_start..probe.fetch_offset,
        )?;
        readable = readable && !services.replicas.is_follower_throttled(probe.partition, follower);
    }
    if !is_remote {
        log.note_fetch(probe.fetch_offset);
    }
    let readable_bytes = match readable {
        true if is_remote => None,
        true => log.readable_bytes(probe.fetch_offset, *isolation),
        false => Some(0),
    };
    // A follower's fetch may have advanced the high watermark, so the offsets are read only now. Appends mean nothing to a
    // remote read.
    let is_open = if tier == Tier::Local { log.watch(&probe.watch, *isolation) } else { log.is_open() };
    let (high_watermark, log_start) = (log.high_watermark(), log.log_start());
    let last_stable = log.last_stable_offset();
    let batch_bytes_max = log.options().message_bytes_max as usize;
    Ok(Bounds {
        high_watermark,
        last_stable,
        visible_end,
        log_start,
        batch_bytes_max,
        readable,
        readable_bytes,
        diverging,
        preferred_replica,
        role: log.role(),
        is_open,
        tier,
    })
}

/// Where the reader's log and this one diverge, if they do. Otherwise the fetch offset must be in range.
fn diverging(log: &Log, probe: &Probe) -> Result<Option<EpochEndOffset>, ResponseError> {
    if probe.fetch_offset < log.log_start() {
        return Err(ResponseError::OffsetOutOfRange);
    }
    if probe.last_fetched_epoch < 0 {
        // Kafka lets a reader wait between the high watermark and the end of the log.
        return if probe.fetch_offset <= log.end() { Ok(None) } else { Err(ResponseError::OffsetOutOfRange) };
    }
    let end = log.epoch_end(probe.last_fetched_epoch);
    if end.epoch < 0 {
        return Err(ResponseError::OffsetOutOfRange);
    }
    let parts = end.epoch < probe.last_fetched_epoch || end.end_offset < probe.fetch_offset;
    Ok(parts.then_some(EpochEndOffset { epoch: end.epoch, end_offset: end.end_offset }))
}

/// Whether a read may return `bytes_min`, judging by the probes alone.
pub(super) fn may_hold(entries: &[Entry], found: &[Found], bytes_min: usize) -> bool {
    let promised = entries.iter().zip(found).filter_map(|(entry, found)| {
        let bounds = found.bounds.ok()?;
        Some(bounds.readable_bytes.map_or(bytes_min, |bytes| bytes.min(entry.bytes_max)))
    });
    promised.fold(0, usize::saturating_add) >= bytes_min
}

/// A read request that is sent to the owning shard.
struct Read {
    partition: PartitionId,
    request: ReadRequest,
    isolation: Isolation,
    from_any: bool,
    allows_sendfile: bool,
    follower: Option<i32>,
    current_leader_epoch: i32,
    /// Whether short slices are copied; see [`SLICED_PARTITIONS_MAX`].
    releases_buffers: bool,
}

/// The result of a read on the owning shard.
#[derive(Debug, Clone)]
pub(super) struct RecordsRead {
    records: Records,
    aborted: Vec<AbortedTransaction>,
    next_offset: i64,
    high_watermark: i64,
    last_stable: i64,
    /// The first offset that the reader may not see.
    visible_end: i64,
    log_start: i64,
    /// Set if the records are remote and not ready.
    pending: Option<Tier>,
}

/// Reads the readable entries, in request order, until `bytes_max` is used up.
pub(super) async fn read_all(
    services: &Rc<DataServices>,
    entries: &[Entry],
    resolutions: &[Resolved],
    bytes_max: usize,
    reader: &Reader,
    found: &mut [Found],
) {
    let readable = collect_up_to(found.len(), (0..found.len()).filter(|at| found[*at].is_readable()));
    let is_one_of_many = readable.len() > SLICED_PARTITIONS_MAX;
    let mut waiting = readable.as_slice();
    let mut left = bytes_max;
    let mut any = false;
    while !waiting.is_empty() && (left > 0 || !any) {
        // With each partition's whole limit, a response of many small batches would take hundreds of passes.
        let known_bytes = |at: usize| found[at].readable_bytes().filter(|bytes| is_one_of_many && *bytes > 0);
        let leased = lease(entries, known_bytes, waiting, left, any);
        for (at, request) in &leased {
            found[*at].eager.take_if(|eager| eager.records.payload_bytes() > request.max_bytes);
        }
        let reads = leased.iter().filter(|(at, _)| found[*at].eager.is_none()).filter_map(|(at, request)| {
            let partition = resolutions[*at].ok()?;
            let Reader { isolation, follower, from_any, allows_sendfile, .. } = *reader;
            let current_leader_epoch = entries[*at].current_leader_epoch;
            let read = Read {
                partition,
                request: *request,
                isolation,
                from_any,
                allows_sendfile,
                follower,
                current_leader_epoch,
                releases_buffers: is_one_of_many || found[*at].readable_bytes().is_none(),
            };
            Some((services.owning_shard(partition), read))
        });
        let mut results =
            scatter(services, collect_up_to(leased.len(), reads), read_records_here).await.into_iter();
        for (at, _) in &leased {
            let records_read = match found[*at].eager.take() {
                Some(eager) => Ok(*eager),
                None => results.next().flatten().unwrap_or(Err(ResponseError::NotLeaderOrFollower)),
            };
            settle(&mut found[*at], records_read);
            let bytes = found[*at].record_bytes();
            any |= bytes > 0;
            left = left.saturating_sub(bytes);
        }
        waiting = &waiting[leased.len()..];
    }
    waiting.iter().for_each(|at| found[*at].has_more = true);
}

/// Distributes `left` bytes to the entries in `waiting`, from the front, and returns their read requests.
fn lease(
    entries: &[Entry],
    known_bytes: impl Fn(usize) -> Option<usize>,
    waiting: &[usize],
    mut left: usize,
    any: bool,
) -> Vec<(usize, ReadRequest)> {
    let mut leased = Vec::new();
    for at in waiting {
        let entry = &entries[*at];
        let at_least_one = !any && leased.is_empty();
        if left == 0 && !at_least_one {
            break;
        }
        let max_bytes = entry.bytes_max.min(left).min(known_bytes(*at).unwrap_or(usize::MAX));
        left -= max_bytes;
        leased.push((*at, ReadRequest { offset: entry.fetch_offset, max_bytes, at_least_one, once: false }));
    }
    leased
}

fn settle(found: &mut Found, records_read: Result<RecordsRead, ResponseError>) {
    match records_read {
        Ok(RecordsRead {
            records,
            aborted,
            next_offset,
            high_watermark,
            last_stable,
            visible_end,
            log_start,
            pending,
        }) => {
            (found.records, found.aborted) = (records, aborted);
            (found.next_offset, found.has_more) =
                (next_offset, pending.is_none() && next_offset < visible_end);
            if let Ok(bounds) = &mut found.bounds {
                (bounds.high_watermark, bounds.log_start) = (high_watermark, log_start);
                (bounds.last_stable, bounds.visible_end) = (last_stable, visible_end);
                if let Some(tier) = pending {
                    (bounds.tier, bounds.readable) = (tier, false);
                }
            }
        }
        Err(error) => found.bounds = Err(error),
    }
}

async fn read_records_here(
    services: Rc<DataServices>,
    reads: Vec<Read>,
) -> Vec<Result<RecordsRead, ResponseError>> {
    join_in_batches(reads.into_iter().map(|read| read_records(&services, read)), LOOKUPS_MAX).await
}

async fn read_records(services: &DataServices, mut read: Read) -> Result<RecordsRead, ResponseError> {
    let log = services.replicas.readable_log(read.partition, read.from_any)?;
    if log.is_remote(read.request.offset) {
        return take_remote(services, &log, &read);
    }
    if read.follower.is_some() {
        // Cap the read at the segment size: a Kafka follower fails a partition if one response has more. The
        // cap is needed because the tail spans segments, and an older segment may exceed the current setting.
        read.request.max_bytes = read.request.max_bytes.min(log.options().segment_bytes as usize);
    }
    let fetched = match read.allows_sendfile {
        true => log.fetch(read.request, read.isolation).await,
        false => log.read_isolated(read.request, read.isolation).await.map(|slice| (slice, None)),
    };
    // Local retention has passed the offset during the read, and has dropped its aborted transactions too.
    if (fetched.is_err() || read.isolation == Isolation::Committed) && log.is_remote(read.request.offset) {
        return take_remote(services, &log, &read);
    }
    match fetched {
        Ok((slice, in_file)) => {
            // The log may have been truncated and written again since the fetch offset was validated.
            thalweg_replication::check_leader_epoch(read.current_leader_epoch, log.leader_epoch())?;
            if let Some(follower) = read.follower {
                services.replicas.record_sent_bytes(read.partition, follower, slice.total_bytes);
            }
            let mut records = Records { in_memory: slice.bytes, in_file };
            if read.releases_buffers || records.in_file.is_some() {
                records.release_buffers();
            }
            Ok(RecordsRead {
                aborted: match read.isolation {
                    Isolation::Committed => log.aborted_in(read.request.offset..slice.next_offset),
                    Isolation::Uncommitted | Isolation::Replica => Vec::new(),
                },
                records,
                next_offset: slice.next_offset,
                high_watermark: slice.high_watermark,
                last_stable: slice.last_stable,
                visible_end: slice.visible_end,
                log_start: slice.log_start,
                pending: None,
            })
        }
        Err(error) => {
            tracing::warn!(partition = %log.name(), offset = read.request.offset, "Error processing fetch operation: {error}");
            if matches!(error, ReadError::Corrupt(_)) {
                services.replicas.report_corruption(read.partition, error.to_string());
            }
            Err(errors::of_read(&error))
        }
    }
}

#[cold]
fn take_remote(services: &DataServices, log: &Rc<Log>, read: &Read) -> Result<RecordsRead, ResponseError> {
    thalweg_replication::check_leader_epoch(read.current_leader_epoch, log.leader_epoch())?;
    let (taken, pending) = match Tier::take(services, log, &read.request, read.isolation) {
        Ok(taken) => (taken, None),
        Err(tier) => (RemoteRecords { next_offset: read.request.offset, ..Default::default() }, Some(tier)),
    };
    Ok(RecordsRead {
        records: Records { in_memory: taken.bytes, in_file: None },
        aborted: taken.aborted,
        next_offset: taken.next_offset,
        high_watermark: log.high_watermark(),
        last_stable: log.last_stable_offset(),
        visible_end: log.visible_end(read.isolation),
        log_start: log.log_start(),
        pending,
    })
}

#[cfg(test)]
mod tests {
    use super::super::entry::TopicKey;
    use super::*;

    fn entry(bytes_max: usize) -> Entry {
        Entry {
            topic: TopicKey::Name("t".into()),
            index: 0,
            fetch_offset: 0,
            bytes_max,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            log_start: -1,
        }
    }

    #[test]
    fn leases_go_in_request_order_and_the_first_gets_a_whole_batch() {
        let entries = [entry(100), entry(100), entry(100)];
        let leased = lease(&entries, |_| None, &[0, 1, 2], 150, false);
        let plain: Vec<_> =
            leased.iter().map(|(at, request)| (*at, request.max_bytes, request.at_least_one)).collect();
        assert_eq!(plain, [(0, 100, true), (1, 50, false)]);
        let later = lease(&entries, |_| None, &[2], 30, true);
        assert_eq!((later[0].0, later[0].1.max_bytes, later[0].1.at_least_one), (2, 30, false));
    }

    #[test]
    fn partitions_that_are_known_to_have_little_are_read_in_one_pass() {
        let (entries, waiting) = (vec![entry(1 << 20); 2000], Vec::from_iter(0..2000));
        assert_eq!(lease(&entries, |_| None, &waiting, 8 << 20, false).len(), 8);
        assert_eq!(lease(&entries, |_| Some(1000), &waiting, 8 << 20, false).len(), 2000);
    }

    #[test]
    fn short_slices_stop_referring_to_their_buffers() {
        let (short, long) = (Bytes::from(vec![1; 1 << 20]), Bytes::from(vec![2; 1 << 20]));
        let mut records = Records { in_memory: vec![short.slice(..9), long.slice(9..)], in_file: None };
        let before = records.in_memory.concat();
        records.release_buffers();
        assert!(short.is_unique() && !long.is_unique() && records.in_memory.concat() == before);
    }

    #[test]
    fn a_client_that_allows_no_bytes_still_gets_one_batch() {
        let entries = [entry(0), entry(0)];
        let leased = lease(&entries, |_| None, &[0, 1], 0, false);
        assert_eq!(leased.len(), 1);
        assert!(leased[0].1.at_least_one);
        assert!(lease(&entries, |_| None, &[1], 0, true).is_empty());
    }
}
