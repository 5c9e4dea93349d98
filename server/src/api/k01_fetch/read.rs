//! Reads the partitions in which a probe has found records, on their owning shards.
//!
//! Bytes are leased in request order: each pass gives every partition its allowance until the response is full, and all shards
//! read concurrently. A partition that is known to have less gets only that. Unused bytes go to later partitions in the next pass.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::error::{Corruption, ReadError};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Isolation, Log, LogSlice, ReadRequest};
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::fetch::Payload;
use thalweg_runtime::{join_in_batches, scatter};
use thalweg_tiered::reader::RemoteRecords;

use super::entry::{Entry, Resolved};
use super::found::{Found, Reader, Records, RecordsRead};
use super::remote::Tier;
use crate::api::DataServices;
use crate::api::read_warnings::ReadWarnings;
use crate::bounds::{LOOKUPS_MAX, SHARED_SLICE_BYTES_MIN, SLICED_PARTITIONS_MAX};
use crate::errors;

static WARNINGS: ReadWarnings = ReadWarnings::new();

/// A read request that is sent to the owning shard.
pub(super) struct Read {
    partition: PartitionId,
    request: ReadRequest,
    isolation: Isolation,
    from_any: bool,
    allows_sendfile: bool,
    follower: Option<i32>,
    current_leader_epoch: i32,
    /// Shorter slices are copied; see [`SLICED_PARTITIONS_MAX`].
    shared_bytes_min: usize,
}

impl Read {
    /// A read into memory that copies short slices.
    pub(super) fn new(
        partition: PartitionId,
        request: ReadRequest,
        reader: &Reader,
        current_leader_epoch: i32,
    ) -> Read {
        let Reader { isolation, follower, from_any, .. } = *reader;
        Read {
            partition,
            request,
            isolation,
            from_any,
            allows_sendfile: false,
            follower,
            current_leader_epoch,
            shared_bytes_min: SHARED_SLICE_BYTES_MIN,
        }
    }
}

/// Collects at most `count` items with one allocation.
pub(super) fn collect_up_to<T>(count: usize, items: impl Iterator<Item = T>) -> Vec<T> {
    let mut collected = Vec::with_capacity(count);
    collected.extend(items);
    collected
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
    // Followers are few, so they cannot pin much.
    let shared_tail_bytes_min = usize::max(
        if reader.follower.is_none() { services.response_memory.shared_tail_bytes_min() } else { 0 },
        if is_one_of_many { SHARED_SLICE_BYTES_MIN } else { 0 },
    );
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
            let is_in_tail = found[*at].readable_bytes().is_some();
            let read = Read {
                allows_sendfile: reader.allows_sendfile,
                shared_bytes_min: if is_in_tail { shared_tail_bytes_min } else { SHARED_SLICE_BYTES_MIN },
                ..Read::new(partition, *request, reader, entries[*at].current_leader_epoch)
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

pub(super) async fn read_records(
    services: &DataServices,
    mut read: Read,
) -> Result<RecordsRead, ResponseError> {
    let log = services.replicas.readable_log(read.partition, read.from_any)?;
    if log.is_remote(Offset::new(read.request.offset)) {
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
    let mut fetched = fetched.and_then(|fetched| {
        services.replicas.check_nothing_skipped(&log, read.request.offset).map(|()| fetched)
    });
    if let Err(ReadError::Corrupt(corruption)) = fetched {
        fetched =
            Box::pin(read_past_damage(services, &log, &read, corruption)).await.map(|slice| (slice, None));
    }
    // Local retention has passed the offset during the read, and has dropped its aborted transactions too.
    if (fetched.is_err() || read.isolation == Isolation::Committed)
        && log.is_remote(Offset::new(read.request.offset))
    {
        return take_remote(services, &log, &read);
    }
    match fetched {
        Ok((slice, in_file)) => {
            // The log may have been truncated and written again since the fetch offset was validated.
            thalweg_replication::check_leader_epoch(read.current_leader_epoch, log.leader_epoch())?;
            if let Some(follower) = read.follower {
                services.replicas.record_sent_bytes(read.partition, follower, slice.total_bytes);
            } else if slice.next_offset >= slice.visible_end {
                // A session does not probe this offset, and the consumer must not seem to have stopped before it.
                log.note_fetch(Offset::new(slice.next_offset));
            }
            let shared_bytes_min =
                if in_file.is_some() { SHARED_SLICE_BYTES_MIN } else { read.shared_bytes_min };
            let mut records = Records { in_memory: slice.bytes, in_file };
            records.release_buffers(shared_bytes_min);
            Ok(RecordsRead {
                aborted: match read.isolation {
                    Isolation::Committed => {
                        log.aborted_in(Offset::range(read.request.offset..slice.next_offset))
                    }
                    Isolation::Uncommitted | Isolation::Replica => Vec::new(),
                },
                records,
                next_offset: slice.next_offset,
                high_watermark: slice.high_watermark,
                last_stable: slice.last_stable,
                visible_end: slice.visible_end,
                log_start: match read.follower {
                    Some(_) => slice.log_start.min(services.replicas.start_for_follower(&log).get()),
                    None => slice.log_start,
                },
                pending: None,
            })
        }
        Err(error) => {
            services.replicas.report_read_error(log.id(), read.request.offset, &error);
            // The engine logs corruption, once for each place.
            if !matches!(error, ReadError::Corrupt(_))
                && let Some(suppressed) = WARNINGS.due(&error, services.io.cached_now())
            {
                let (partition, offset) = (log.name(), read.request.offset);
                tracing::warn!(%partition, offset, suppressed, "Error processing fetch operation: {error}");
            }
            Err(errors::of_read(&error))
        }
    }
}

/// Reports the corruption. A follower gets the batches after it if no replica has an intact copy.
#[cold]
async fn read_past_damage(
    services: &DataServices,
    log: &Rc<Log>,
    read: &Read,
    mut corruption: Corruption,
) -> Result<LogSlice, ReadError> {
    let mut offset = read.request.offset;
    services.replicas.report_corruption(read.partition, offset, &corruption);
    while read.follower.is_some()
        && let Some(next) = services.replicas.offset_past_damage(log, offset).await
    {
        match log.read_isolated(ReadRequest { offset: next, ..read.request }, read.isolation).await {
            // The damage continues in the next segment.
            Err(ReadError::Corrupt(further)) if next > offset => (offset, corruption) = (next, further),
            read => return read,
        }
    }
    Err(corruption.into())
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
        high_watermark: log.high_watermark().get(),
        last_stable: log.last_stable_offset().get(),
        visible_end: log.visible_end(read.isolation).get(),
        log_start: log.log_start().get(),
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
            stored: 0,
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
    fn a_client_that_allows_no_bytes_still_gets_one_batch() {
        let entries = [entry(0), entry(0)];
        let leased = lease(&entries, |_| None, &[0, 1], 0, false);
        assert_eq!(leased.len(), 1);
        assert!(leased[0].1.at_least_one);
        assert!(lease(&entries, |_| None, &[1], 0, true).is_empty());
    }
}
