//! The truncations and deletions of an [atomic write](crate::log::append::atomic). They are planned, submitted to its commit, and
//! applied once that is durable.

use std::collections::BTreeMap;
use std::rc::Rc;

use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, Rejection};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_journal::bounds::BATCH_BYTES_MAX;
use thalweg_engine_journal::journal::commit::Entry;
use thalweg_engine_journal::journal::{CommitTicket, Lane};

use super::amend::{PendingChange, check_room, current, entry_of};
use super::rewind::plan_rewind;
use super::truncation::{Truncation, append_error};
use crate::log::files::deletion::advance_start;
use crate::log::history::truncation::flush_all_appends;
use crate::log::{AppendLock, AtomicError, Log, SegmentPin};
use crate::volume::Volume;

/// The records that an atomic write removes from one log.
pub struct Removal {
    pub log: Rc<Log>,
    pub end: Option<NewEnd>,
    /// The records before this offset are deleted. It must not be above the end that the log has without the write's batches.
    pub start: Option<Offset>,
}

#[derive(Clone, Copy)]
pub enum NewEnd {
    /// The records from this offset on are removed.
    TruncatedTo(Offset),
    /// All records are removed, and the next one gets this offset.
    RestartedAt(Offset),
}

impl Removal {
    /// Whether it deletes the oldest records of its log.
    pub(crate) fn frees_records(&self) -> bool {
        let is_restart =
            matches!(self.end, Some(NewEnd::RestartedAt(_))) && self.log.log_start() < self.log.end();
        is_restart || self.start.is_some_and(|start| start > self.log.offsets().log_start())
    }
}

/// The removals that change their logs.
pub(crate) struct Removals<'l>(BTreeMap<PartitionId, Planned<'l>>);

struct Planned<'l> {
    log: &'l Rc<Log>,
    /// With the pin that keeps retention and compaction away from it.
    truncation: Option<(Truncation<'l>, SegmentPin)>,
    start: Option<Offset>,
    change: Option<PendingChange>,
}

impl<'l> Removals<'l> {
    /// Checks the removals and reads what they need. It changes no log.
    pub async fn plan(removals: &'l [Removal], lock: &'l AppendLock) -> Result<Removals<'l>, AtomicError> {
        let mut all = BTreeMap::new();
        for removal in removals {
            let planned = Box::pin(Planned::of(removal, lock)).await?;
            if planned.truncation.is_some() || planned.start.is_some() {
                assert!(all.insert(removal.log.id, planned).is_none(), "two removals from one log");
            }
        }
        Ok(Removals(all))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn truncates(&self, log: &Log) -> bool {
        self.0.get(&log.id).is_some_and(|planned| planned.truncation.is_some())
    }

    pub fn truncation_of(&mut self, log: &Log) -> Option<&mut Truncation<'l>> {
        self.0.get_mut(&log.id)?.truncation.as_mut().map(|(truncation, _)| truncation)
    }

    /// Submits them to an atomic commit, which keeps room for `others`: the number and bytes of entries that the caller submits next.
    /// After an error, nothing is submitted.
    pub fn submit(
        &mut self,
        lock: &AppendLock,
        volume: &Rc<Volume>,
        others: (usize, usize),
    ) -> Result<CommitTicket, AppendError> {
        self.0.values().try_for_each(|planned| planned.log.state().check_appendable())?;
        let sizes = self.0.values().map(Planned::journal_size);
        let (entries, bytes) = sizes.fold(others, |all, more| (all.0 + more.0, all.1 + more.1));
        if bytes > BATCH_BYTES_MAX {
            return Err(Rejection::TooLarge { bytes, max: BATCH_BYTES_MAX }.into());
        }
        check_room(volume, (entries, bytes))?;
        let journal = &volume.journal(Lane::Durable);
        let floors = self.0.values().filter_map(|planned| Some(planned.truncation.as_ref()?.0.floor()));
        let first = journal.open_commit_after(floors.max().unwrap_or_default(), entries, bytes);
        journal.reserve_atomic(entries, bytes);
        let mut commit = CommitTicket::default();
        for planned in self.0.values_mut() {
            planned.change.insert(PendingChange::begin(planned.log, lock)).note_submitted(first);
            commit = match &mut planned.truncation {
                Some((truncation, _)) => truncation.submit(journal, first, planned.start),
                None => journal.submit_ahead(planned.entry_of_start()).ticket,
            };
        }
        Ok(commit)
    }

    /// Waits for their commit, without a timeout, and changes the logs.
    pub async fn apply_after(self, commit: CommitTicket) -> Result<(), AppendError> {
        if let Err(failure) = commit.outcome().await {
            self.0.into_values().filter_map(|planned| planned.change).for_each(PendingChange::end);
            return Err(failure.into());
        }
        // The states come first, because readers wait for them.
        let mut shortenings = Vec::new();
        for Planned { log, truncation, start, change } in self.0.into_values() {
            if let Some((truncation, pin)) = truncation {
                shortenings.push((truncation.truncate_state().await?, pin));
            }
            if let Some(start) = start {
                advance_start(log, start).await.map_err(append_error)?;
            }
            change.into_iter().for_each(PendingChange::end);
        }
        for (shortening, _pin) in shortenings {
            shortening.run().await?;
        }
        Ok(())
    }
}

impl<'l> Planned<'l> {
    async fn of(
        Removal { log, end, start }: &'l Removal,
        lock: &'l AppendLock,
    ) -> Result<Planned<'l>, AtomicError> {
        let mut truncation = None;
        if let Some(end) = *end {
            let pin = log.pin_segments().await;
            let planned = match end {
                NewEnd::TruncatedTo(end) => plan_rewind(log, lock, &pin, end)
                    .await
                    .map_err(|error| AtomicError::of_rewind(end, error))?,
                NewEnd::RestartedAt(offset) => {
                    flush_all_appends(log, lock).await?;
                    Some(Truncation::of_all(log, lock, offset))
                }
            };
            truncation = planned.map(|planned| (planned, pin));
        }
        // The deleted records may still be in flight, and not through the journal.
        log.wait_direct().await;
        let offsets = truncation
            .as_ref()
            .map_or_else(|| log.log_start().get()..log.end().get(), |(it, _)| Offset::bare(it.offsets()));
        if let Some(offset) = start.filter(|start| *start > Offset::new(offsets.end)) {
            return Err(AtomicError::OutOfRange { offset, offsets: Offset::range(offsets) });
        }
        // An earlier deletion may have advanced the start in memory only. A truncation stores it in any case.
        let stored_start =
            if truncation.is_some() { Offset::new(offsets.start) } else { log.offsets().durable_start() };
        Ok(Planned { log, truncation, start: start.filter(|start| *start > stored_start), change: None })
    }

    fn journal_size(&self) -> (usize, usize) {
        match &self.truncation {
            Some((truncation, _)) => truncation.journal_size(),
            None => (1, self.entry_of_start().bytes.len()),
        }
    }

    fn entry_of_start(&self) -> Entry {
        let mut amendment = current(self.log);
        self.start.into_iter().for_each(|start| amendment.start_at(start));
        entry_of(&amendment)
    }
}
