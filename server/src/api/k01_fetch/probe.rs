//! Probes partitions on their owning shards: validates the fetch position, reads the log's bounds and arms a watch, all without I/O.
//!
//! A reader that keeps up would visit each other shard twice for a few small batches. So a probe there also reads them eagerly,
//! and `read` uses the result if it fits the partition's lease.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Log, LogWatch, ReadRequest, Upcoming};
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::fetch::EpochEndOffset;
use thalweg_replication::Fetched;
use thalweg_runtime::{Turns, scatter};

use super::entry::{Entry, Resolved};
use super::found::{Bounds, Found, Reader, RecordsRead};
use super::read::{Read, collect_up_to, read_records};
use super::remote::Tier;
use super::session::Context;
use crate::api::DataServices;
use crate::bounds::FOLLOWER_PROBES_PER_TURN_MAX;
use crate::errors;

/// A probe request that is sent to the owning shard.
#[derive(Debug)]
struct Probe {
    partition: PartitionId,
    fetch_offset: i64,
    stored: i64,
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
            stored: entry.stored,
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

/// Whether a fetch lets other tasks run while it works. A consumer's does not, because thousands of those would then hold their
/// results in memory at once.
pub(super) fn takes_turns(is_follower: bool, partitions: usize) -> bool {
    is_follower && partitions > FOLLOWER_PROBES_PER_TURN_MAX
}

async fn probe_here(
    services: Rc<DataServices>,
    probes: Vec<Probe>,
) -> Vec<(Result<Bounds, ResponseError>, Option<Box<RecordsRead>>)> {
    let mut results = Vec::with_capacity(probes.len());
    let is_follower = probes.first().is_some_and(|probe| probe.reader.follower.is_some());
    let mut turns = takes_turns(is_follower, probes.len()).then(|| Turns::new(&services.io));
    let probes =
        services.storage.prefetching(probes, |probe| (probe.partition, Upcoming::Fetch(probe.fetch_offset)));
    for probe in probes {
        let bounds = self::probe(&services, &probe);
        let eager = match bounds.as_ref().ok().and_then(|bounds| bounds.readable_bytes) {
            Some(bytes @ 1..) if bytes <= probe.eager_bytes_max => {
                let request = ReadRequest {
                    offset: probe.fetch_offset,
                    max_bytes: bytes,
                    at_least_one: false,
                    once: false,
                };
                let read = Read::new(probe.partition, request, &probe.reader, probe.current_leader_epoch);
                read_records(&services, read).await.ok()
            }
            _ => None,
        };
        results.push((bounds, eager.map(Box::new)));
        if let Some(turns) = &mut turns {
            turns.step().await;
        }
    }
    results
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
    let is_remote = log.is_remote(Offset::new(probe.fetch_offset));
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
    let visible_end = log.visible_end(*isolation).get();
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
            Offset::new(probe.log_start),
            Fetched { stored: Offset::new(probe.stored), received: Offset::new(probe.fetch_offset) },
        )?;
        readable = readable && !services.replicas.is_follower_throttled(probe.partition, follower);
    }
    if !is_remote {
        log.note_fetch(Offset::new(probe.fetch_offset));
    }
    let readable_bytes = match readable {
        true if is_remote => None,
        true => log.readable_bytes(Offset::new(probe.fetch_offset), *isolation),
        false => Some(0),
    };
    // A follower's fetch may have advanced the high watermark, so the offsets are read only now. Appends mean nothing to a
    // remote read.
    let is_open = if tier == Tier::Local { log.watch(&probe.watch, *isolation) } else { log.is_open() };
    let log_start =
        if follower.is_some() { services.replicas.start_for_follower(&log) } else { log.log_start() };
    let (high_watermark, log_start) = (log.high_watermark().get(), log_start.get());
    let last_stable = log.last_stable_offset().get();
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
    if probe.fetch_offset < log.log_start().get() {
        return Err(ResponseError::OffsetOutOfRange);
    }
    if probe.last_fetched_epoch < 0 {
        // Kafka lets a reader wait between the high watermark and the end of the log.
        return if probe.fetch_offset <= log.end().get() {
            Ok(None)
        } else {
            Err(ResponseError::OffsetOutOfRange)
        };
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
