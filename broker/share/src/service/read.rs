//! The part of a ShareFetch that runs on the owning shard: probing for records, which needs no I/O, then
//! reading and acquiring them.

use std::rc::Rc;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Isolation, ReadRequest};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::unit::Offset;

use super::SharePartitions;
use super::batches::Batches;
use super::partition::SharePartition;
use super::waiter::Wait;
use crate::bounds::READ_BYTES_MIN;
use crate::failure::Failure;
use crate::session::Session;
use crate::window::{Acquired, Demand, Span};

/// The records that a member receives from one partition.
#[derive(Debug, Clone, Default)]
pub struct Delivery {
    /// Whole batches, as slices of the log's memory. They may have records that are not acquired.
    pub records: Vec<Bytes>,
    pub acquired: Vec<Acquired>,
}

impl Delivery {
    pub fn bytes(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }

    fn count(&self) -> i64 {
        self.acquired.iter().map(Acquired::count).sum()
    }
}

/// The parameters of a probe, which checks a partition for available records.
#[derive(Clone)]
pub(super) struct Probe {
    pub session: Arc<Session>,
    pub is_first: bool,
    pub bytes_min: usize,
    /// The fetch has to wait anyway, so it leaves the records to the fetches that are already waiting.
    pub defers: bool,
    /// If set, the fetch is registered to be woken when records become available.
    pub waiter: Option<Weak<Wait>>,
}

/// The result of probing one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probed {
    /// The share partition is loading, or at its record lock limit.
    Blocked,
    /// The group is at the end of the log.
    Empty,
    /// The next records are in the object store, and their read has failed. The fetch waits for another attempt, and
    /// reports the error only when it ends, because clients retry at once.
    Unavailable(ResponseError),
    /// Records are available. `bytes` is None if their size is unknown without a read.
    Readable { bytes: Option<usize>, batch_bytes_max: usize },
}

/// How many records and bytes a fetch may still acquire.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    pub demand: Demand,
    pub partition_bytes_max: usize,
    /// Nothing has been acquired yet, so the first batch is returned even if it exceeds the byte limit.
    pub is_unused: bool,
}

/// None if another fetch acquired the records first. The delivery is empty if only deleted or aborted records
/// were skipped.
pub(super) type Taken = Result<Option<Delivery>, Failure>;

impl SharePartitions {
    pub(super) fn probe(self: &Rc<Self>, probe: &Probe, id: PartitionId) -> Result<Probed, Failure> {
        let partition = self.open(&probe.session, id, probe.is_first)?;
        let rules @ (_, isolation) = self.rules(&partition.group);
        let offer = partition.offer(&rules);
        let remote =
            offer.map(|offer| offer.offset).filter(|offset| partition.log.is_remote(Offset::new(*offset)));
        let local = offer.filter(|_| remote.is_none());
        let bytes =
            local.and_then(|offer| partition.log.readable_bytes(Offset::new(offer.offset), isolation));
        if let Some(fetch) = &probe.waiter {
            self.add_waiter(&partition, fetch, offer, isolation);
            if bytes.is_some_and(|bytes| bytes < probe.bytes_min) {
                self.wake_next(&partition);
            }
        }
        if let Some(pending) = remote.and_then(|offset| self.probe_remote(&partition, offset, isolation)) {
            return Ok(pending);
        }
        Ok(match offer {
            Some(_) if probe.defers && partition.has_waiters() => Probed::Blocked,
            Some(_) => Probed::Readable {
                bytes,
                batch_bytes_max: partition.log.options().message_bytes_max as usize,
            },
            None if partition.next_offset(&rules.0).is_some() => Probed::Empty,
            None => Probed::Blocked,
        })
    }

    /// Acquires records from `partitions` in order, until the budget is used up. Returns the remaining budget.
    pub(super) async fn take_all(
        self: Rc<Self>,
        (session, waiter, partitions, mut budget): (Arc<Session>, Weak<Wait>, Vec<PartitionId>, Budget),
    ) -> (Vec<Taken>, Budget) {
        let mut results = Vec::new();
        for id in partitions {
            if budget.demand.records_max <= 0 {
                break;
            }
            let taken = self.take(&session, &waiter, id, budget).await;
            if let Ok(Some(delivery)) = &taken {
                budget.demand.records_max -= delivery.count();
                budget.is_unused &= delivery.acquired.is_empty();
            }
            results.push(taken);
        }
        (results, budget)
    }

    /// Undoes acquisitions that the response will not carry.
    pub(super) fn revoke(self: &Rc<Self>, session: &Session, id: PartitionId, acquired: &[Acquired]) {
        if let Some(partition) = self.active(&session.group, id) {
            partition.if_active(|window| window.revoke(&session.member, acquired));
            self.wake_next(&partition);
        }
    }

    async fn take(
        self: &Rc<Self>,
        session: &Session,
        waiter: &Weak<Wait>,
        id: PartitionId,
        budget: Budget,
    ) -> Taken {
        let Some(partition) = self.active(&session.group, id) else { return Ok(None) };
        let lock = partition.fetch_lock.acquire(1).await;
        let taken = self.read_and_acquire(session, &partition, budget).await;
        drop(lock);
        if !matches!(taken, Ok(None)) {
            partition.remove_waiter(waiter);
        }
        self.wake_next(&partition);
        taken
    }

    async fn read_and_acquire(
        self: &Rc<Self>,
        session: &Session,
        partition: &Rc<SharePartition>,
        budget: Budget,
    ) -> Taken {
        let (rules, isolation) = self.rules(&session.group);
        let Some(from) = partition.offer(&(rules, isolation)).map(|offer| offer.offset) else {
            return Ok(None);
        };
        let last = partition.if_active(|window| window.last_offset_needed(from, budget.demand, &rules));
        let wanted = Span { first: from, last: last.unwrap_or(from) };
        let read = match read(&self.io, partition, wanted, isolation, budget).await {
            _ if partition.log.is_remote(Offset::new(from)) => {
                match self.take_remote(partition, wanted, isolation, budget).await {
                    Some(read) => read,
                    None => return Ok(None),
                }
            }
            Ok(read) => match self.replicas.check_nothing_skipped(&partition.log, from) {
                Ok(()) => read,
                Err(error) => return self.read_failed(partition, from, &error),
            },
            Err(error) => return self.read_failed(partition, from, &error),
        };
        if session.has_ended() || !self.check_leadership(partition) || !partition.delivers() {
            return Ok(None);
        }
        let (claim, now) = ((&session.member, budget.demand), self.io.now());
        let acquired =
            partition.if_active(|window| window.acquire(claim, (from, &read.batches), now, &rules));
        let acquired = acquired.unwrap_or_default();
        let (Some(first), Some(last)) = (acquired.first(), acquired.last()) else {
            return Ok((partition.next_offset(&rules) != Some(from)).then(Delivery::default));
        };
        let records = read.slice(Span { first: first.first_offset, last: last.last_offset });
        let delivery = Delivery { records, acquired };
        self.counters.borrow_mut().acquired += delivery.count().unsigned_abs();
        Ok(Some(delivery))
    }

    fn read_failed(&self, partition: &SharePartition, offset: i64, error: &ReadError) -> Taken {
        if let ReadError::OutOfRange { .. } = error {
            // Only the start of both tiers says that records are gone.
            let has_moved =
                partition.if_active(|window| window.move_log_start(partition.log.log_start().get()));
            return Ok((has_moved == Some(true)).then(Delivery::default));
        }
        self.warn("share_fetch_failed", partition, format_args!("Error processing fetch operation: {error}"));
        self.replicas.report_read_error(partition.log.id(), offset, error);
        Err(error.into())
    }
}

impl SharePartition {
    pub(super) fn estimate_bytes(&self, wanted: Span) -> usize {
        let offsets = usize::try_from(wanted.last - wanted.first + 1).unwrap_or(usize::MAX);
        offsets.saturating_mul(self.record_bytes.get()).saturating_add(READ_BYTES_MIN)
    }

    pub(super) fn note_record_bytes(&self, read: &Batches, next_offset: i64) {
        let offsets =
            read.batches.first().and_then(|batch| usize::try_from(next_offset - batch.span.first).ok());
        self.record_bytes.set(read.bytes().div_ceil(offsets.unwrap_or(1).max(1)));
    }
}

/// Reads the batches of `wanted`, as far as the budget allows. Clients' byte limits are far above the size of
/// the records that they request, so the read size is estimated from the partition's record size.
async fn read(
    io: &Io,
    partition: &SharePartition,
    wanted: Span,
    isolation: Isolation,
    budget: Budget,
) -> Result<Batches, ReadError> {
    let (log, mut read, mut offset) = (&partition.log, Batches::default(), wanted.first);
    while offset <= wanted.last {
        let room = budget.partition_bytes_max.saturating_sub(read.bytes());
        let estimate = partition.estimate_bytes(Span { first: offset, ..wanted });
        let request = ReadRequest { offset, max_bytes: estimate.min(room), at_least_one: true, once: false };
        let slice = match log.read_isolated(request, isolation).await {
            Ok(slice) => slice,
            // Return the batches read so far. The next fetch starts at the failing offset, and reports the error.
            Err(_) if read.bytes() > 0 => break,
            Err(error) => return Err(error),
        };
        if slice.total_bytes == 0 || slice.total_bytes > room && !(budget.is_unused && read.bytes() == 0) {
            break;
        }
        let aborted = if isolation == Isolation::Committed {
            log.aborted_in(Offset::range(offset..slice.next_offset))
        } else {
            Vec::new()
        };
        read.extend(slice.bytes, &aborted);
        read.resolve_compressed(io, wanted.first).await;
        offset = slice.next_offset;
        partition.note_record_bytes(&read, offset);
    }
    Ok(read)
}
