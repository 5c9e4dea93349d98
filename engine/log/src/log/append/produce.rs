//! The append path: backpressure, offset assignment, the copy into the tail, and the journal commit.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::options::{AppendOptions, TimestampType};
use thalweg_engine_format::state::produced::BatchOffsets;
use thalweg_engine_format::state::producer::Verdict;
use thalweg_engine_format::state::{Produced, ProducedBatch, TransactionMarker};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, IoFailure, ProduceError, Rejection};
use thalweg_engine_io::reactor::Boxed;
use thalweg_engine_io::reactor::sync::OwnedPermit;
use thalweg_engine_journal::bounds::BATCH_BYTES_MAX;
use thalweg_engine_journal::disk::{Claim, DelayCause};
use thalweg_engine_journal::journal::CommitTicket;
use thalweg_engine_journal::journal::commit::Entry;
use thalweg_protocol::batch::{BatchView, NO_TIMESTAMP, stamp, stamp_log_append_time};

use super::pending::Wait;
use crate::log::append::intake::{accepts_at_once, validate_and_convert};
use crate::log::append::{Admission, delayed};
use crate::log::commit::gap_between;
use crate::log::flush::segment_file::SegmentFile;
use crate::log::tail::eviction::load_carry;
use crate::log::{AppendLock, Log, LogState, PendingAppend, VerificationGuard};

/// The result of an acknowledged append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub base_offset: i64,
    pub last_offset: i64,
    /// The append time; -1 unless the topic uses LogAppendTime.
    pub log_append_time_ms: i64,
    pub log_start: i64,
    /// Whether the batch is a duplicate of an earlier one, in which case nothing was appended.
    pub duplicate: bool,
}

/// The source of a batch, which determines how it is validated.
#[derive(Clone, Copy, Debug)]
pub enum Origin {
    /// A producer. Sequence numbers are checked, and a batch can begin a transaction only with a verification guard.
    Producer(Option<VerificationGuard>),
    /// The group coordinator, on behalf of a producer. Sequence numbers are not checked.
    Group(Option<VerificationGuard>),
    /// The transaction coordinator.
    Transaction,
}

/// A batch to append, with its offsets, leader epoch and producer data.
pub(crate) struct NewBatch<'a> {
    pub batch: &'a [u8],
    pub place: BatchOffsets,
    pub epoch: i32,
    pub produced: Option<Produced>,
    /// The wall-clock time of the append.
    pub now_ms: i64,
}

pub(super) enum Placed {
    New { ticket: Option<CommitTicket>, appended: Appended },
    Duplicate { appended: Appended },
}

impl Log {
    /// Appends exactly one RecordBatch that was checked with `validate_produced`.
    ///
    /// Offsets are assigned in the order in which the futures are first polled. The future resolves when the
    /// batch is as durable as the topic's `durability` requires. Dropping it does not undo an append that has
    /// its offsets.
    ///
    /// # Errors
    /// See [`AppendError`]. No error acknowledges anything, and only after `Io` or `Fenced` may the batch
    /// have been appended.
    pub async fn append(self: &Rc<Self>, batch: Bytes) -> Result<Appended, AppendError> {
        self.append_with(Origin::Producer(None), batch, &AppendOptions::DEFAULT)
            .await
            .map_err(|failure| failure.error)
    }

    /// Appends a transaction marker. It may use the disk's reserve, because consumers and the coordinator wait for it.
    /// `bumps_epoch` is for a producer whose epoch is bumped with each transaction (KIP-890).
    ///
    /// # Errors
    /// As [`append`](Self::append), and if the producer epoch or coordinator epoch is older than the one in the log. With
    /// `bumps_epoch`, also if the open transaction has the marker's epoch: the marker then belongs to the previous transaction.
    pub async fn end_transaction(
        self: &Rc<Self>,
        marker: TransactionMarker,
        bumps_epoch: bool,
    ) -> Result<Appended, AppendError> {
        let batch = marker.batch(self.io.wall_clock_ms()).into();
        let begun = self
            .begin(Origin::Transaction, batch, &AppendOptions::DEFAULT, bumps_epoch.then_some(&marker))
            .await;
        begun.map_err(|failure| failure.error)?.committed().await
    }

    /// As [`append`](Self::append), for a batch from any origin and with the topic's settings for producers.
    ///
    /// # Errors
    /// As `append`. The error also lists the invalid records.
    pub fn append_with(
        self: &Rc<Self>,
        origin: Origin,
        batch: Bytes,
        append_options: &AppendOptions,
    ) -> impl Future<Output = Result<Appended, ProduceError>> {
        let begun = self.begin_append(origin, batch, append_options);
        async move { Ok(begun.await?.committed().await?) }
    }

    /// The first half of [`append_with`](Self::append_with): validates the batch, assigns its offsets and queues it for the
    /// next commit. Without backpressure, it is ready at its first poll. A duplicate waits for its original here.
    ///
    /// # Errors
    /// As `append_with`.
    pub fn begin_append(
        self: &Rc<Self>,
        origin: Origin,
        batch: Bytes,
        append_options: &AppendOptions,
    ) -> impl Future<Output = Result<PendingAppend, ProduceError>> {
        self.begin(origin, batch, append_options, None)
    }

    /// `raising` is the marker in `batch`, if that must bump its producer's epoch.
    ///
    /// This future is moved for every batch, so the rare paths are boxed.
    async fn begin(
        self: &Rc<Self>,
        origin: Origin,
        mut batch: Bytes,
        append_options: &AppendOptions,
        raising: Option<&TransactionMarker>,
    ) -> Result<PendingAppend, ProduceError> {
        self.state().check_appendable()?;
        self.state().check_size(&batch)?;
        let is_marker = matches!(origin, Origin::Transaction);
        let admission =
            Admission::to(self).with_at_least(if is_marker { Claim::Reserve } else { Claim::Spare });
        admission.check(batch.len())?;
        let mut lock = admission.lock().await?;
        if self.appender.must_switch_lane(&lock) {
            self.change_lane(&lock).await?;
        }
        if !is_marker && !accepts_at_once(self, &batch, append_options) {
            batch = validate_and_convert(self, batch, append_options).await?;
        }
        if append_options.must_fit_segment {
            self.state().check_fits_segment(batch.len())?;
        }
        if self.state.borrow_mut().should_leave_journal() {
            lock = self.leave_journal(lock).await;
        }
        let admitted = admission.admit(batch.len()).await?;
        if !self.state().is_tail_ready() {
            self.prepare_tail().await?;
        }
        admission.confirm(batch.len())?;
        if let Some(marker) = raising {
            self.state().producers().check_raises_epoch(marker).map_err(AppendError::Rejected)?;
        }
        let placed = self.assign_and_add(&lock, origin, &batch, admitted)?;
        drop(lock);
        match placed {
            Placed::New { ticket, appended } => {
                self.traffic.count_appended(&appended, batch.len());
                let wait = if self.id.is_metadata() { Wait::FinalOutcome } else { Wait::Commit };
                Ok(PendingAppend { appended, wait: ticket.map_or(Wait::Nothing, wait) })
            }
            Placed::Duplicate { appended } => {
                Box::pin(self.wait_committed(Offset::new(appended.last_offset))).await?;
                Ok(PendingAppend { appended, wait: Wait::Nothing })
            }
        }
    }

    /// Waits until `last_offset` is committed, for example before a duplicate of an uncommitted batch is acknowledged.
    pub(crate) async fn wait_committed(&self, last_offset: Offset) -> Result<(), AppendError> {
        loop {
            let progress = self.progress.next_change();
            if self.state().offsets().committed() > last_offset {
                return Ok(());
            }
            self.state().check_appendable()?;
            Admission::to(self).check(0)?;
            progress.await;
        }
    }

    pub(super) fn assign_and_add(
        self: &Rc<Self>,
        lock: &AppendLock,
        origin: Origin,
        batch: &Bytes,
        admitted: OwnedPermit,
    ) -> Result<Placed, AppendError> {
        self.state().check_appendable()?;
        if !self.replica.leads() {
            // Leadership moved while the batch waited. It would be stamped with another leader's epoch.
            return Err(AppendError::Following);
        }
        let Ok(view) = BatchView::parse(batch) else { panic!("append of bytes that were not validated") };
        let now_ms = self.io.wall_clock_ms();
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        let produced = Produced::of(&view);
        if let Some(Verdict::Duplicate(batch)) =
            produced.map(|produced| state.producers().validate(&produced, origin)).transpose()?
        {
            return Ok(Placed::Duplicate { appended: duplicate(state, &batch) });
        }
        if let (Origin::Producer(_), Some(Produced::Records { claim, .. })) = (origin, &produced)
            // The broker's own topics are exempt.
            && !state.options().uses_reserve
        {
            let admitted = state.admit_producer(lock, claim, self.io.cached_now());
            admitted.map_err(|error| IoFailure::new("add a producer to", self.directory(), error))?;
        }
        let base_offset = state.end();
        let Some(last_offset) =
            base_offset.checked_add(i64::from(view.last_offset_delta())).filter(|o| *o < Offset::MAX)
        else {
            return Err(Rejection::OffsetsExhausted.into());
        };
        let stamps_time = state.options().timestamp_type == TimestampType::LogAppendTime;
        let log_append_time_ms = if stamps_time { now_ms } else { -1 };
        let timestamp_ms = if stamps_time { now_ms } else { view.max_timestamp() };

        let appended = Appended {
            base_offset: base_offset.get(),
            last_offset: last_offset.get(),
            log_append_time_ms,
            log_start: state.log_start().get(),
            duplicate: false,
        };
        drop(guard);
        let epoch = self.leader_epoch();
        let patch = |bytes: &mut [u8]| {
            stamp(bytes, base_offset.get(), epoch);
            if stamps_time {
                stamp_log_append_time(bytes, now_ms);
            }
        };
        let place = BatchOffsets { base_offset, last_offset, timestamp_ms };
        let ticket = self.add(lock, NewBatch { batch, place, epoch, produced, now_ms }, patch, admitted);
        Ok(Placed::New { ticket, appended })
    }

    /// Copies a batch into the tail and submits it to the journal. Returns None if it is acknowledged from memory.
    pub(crate) fn add(
        self: &Rc<Self>,
        lock: &AppendLock,
        new: NewBatch<'_>,
        patch: impl FnOnce(&mut [u8]),
        admitted: OwnedPermit,
    ) -> Option<CommitTicket> {
        debug_assert!(self.appender.is_locked(), "an append with the lock of another log");
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        let (batch, BatchOffsets { base_offset, last_offset, timestamp_ms }) = (new.batch, new.place);
        let journal = state.choose_journal(lock, &self.volume());
        let sealed = state.make_room(lock, self, batch.len(), last_offset, timestamp_ms);
        let (follows, now) = (state.end(), self.io.cached_now());
        let stored = state.append(lock, new, patch, now);
        if !state.options().uses_reserve {
            // Offset commits do not count as producer load, or a consumer would be throttled by its own commits.
            self.cold.pace.load.note_append(batch.len(), now);
            self.volume().budget().note_append(batch.len(), now);
        }
        let entry = Entry { partition: self.id, bytes: stored, gap: gap_between(follows, base_offset) };
        let ticket = self.submit(lock, state, &journal, entry, admitted);
        if state.replicate_early(lock, &self.replica) {
            self.announce_progress(state);
        }
        drop(guard);
        if let Some(first_offset) = sealed {
            let volume = self.volume();
            self.tails.sealed(&volume.tails, self, first_offset);
            self.schedule_flush();
            self.tails.reclaim(&volume.tails);
        } else if self.tails.is_over() {
            self.tails.note_last_chunk(self);
        }
        ticket
    }

    /// Reads what the next append needs from the active segment if it is not in memory: the last partial
    /// page, for the next chunk, and the timestamp of the first batch, which determines the segment's age.
    pub(crate) fn prepare_tail(self: &Rc<Self>) -> Boxed<'_, Result<(), AppendError>> {
        delayed(self, DelayCause::LogSetup, async move {
            let _permit = self.volume().file_users.tail_read(self.id).await;
            if let Some(base_offset) = self.with_state(LogState::segment_of_unknown_age) {
                let first_ms = SegmentFile::of(self, base_offset).first_timestamp().await;
                self.state.borrow_mut().note_first_timestamp(base_offset, first_ms.or(Some(NO_TIMESTAMP)));
            }
            while self.with_state(LogState::needs_carry) {
                load_carry(self).await?;
            }
            Ok(())
        })
    }

    /// Waits until the appends that have begun are committed. A full disk does not end the wait, because they have their space.
    pub async fn wait_for_appends(&self) -> Result<(), AppendError> {
        drop(self.lock_appends().await);
        let (end, truncations) = (self.end(), self.state().truncations());
        loop {
            let progress = self.progress.next_change();
            self.state().check_appendable()?;
            // A truncation waits for the commits before it.
            if self.committed() >= end || self.state().truncations() != truncations {
                return Ok(());
            }
            self.volume().check_committing()?;
            progress.await;
        }
    }
}

impl LogState {
    pub(super) fn check_size(&self, batch: &Bytes) -> Result<(), Rejection> {
        let max = usize::try_from(self.options().message_bytes_max).unwrap_or(usize::MAX);
        let max = max.min(BATCH_BYTES_MAX);
        if batch.len() > max { Err(Rejection::TooLarge { bytes: batch.len(), max }) } else { Ok(()) }
    }

    fn check_fits_segment(&self, bytes: usize) -> Result<(), Rejection> {
        let max = self.options().segment_bytes as usize;
        if bytes > max { Err(Rejection::TooLarge { bytes, max }) } else { Ok(()) }
    }

    pub(crate) fn is_tail_ready(&self) -> bool {
        self.segment_of_unknown_age().is_none() && !self.needs_carry()
    }

    fn segment_of_unknown_age(&self) -> Option<Offset> {
        let active = self.active();
        (active.bytes() > 0 && active.first_timestamp_ms().is_none()).then_some(active.base())
    }

    fn needs_carry(&self) -> bool {
        self.tail().needs_carry(self.end_position())
    }
}

fn duplicate(state: &LogState, batch: &ProducedBatch) -> Appended {
    Appended {
        base_offset: batch.base_offset,
        last_offset: batch.last_offset,
        log_append_time_ms: match state.options().timestamp_type {
            TimestampType::LogAppendTime => batch.timestamp_ms,
            TimestampType::CreateTime => -1,
        },
        log_start: state.log_start().get(),
        duplicate: true,
    }
}
