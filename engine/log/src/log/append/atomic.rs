//! Changes to several logs of one volume, of which a crash leaves all or none.
//!
//! All batches and [amendments](crate::log::history::amend) go into one commit of the durable journal, which recovery replays only if it
//! is whole. Everything that can wait or be refused comes first, with the append locks of all logs held. The entries are then submitted
//! without a yield. A log loses records only once that commit is durable, and its readers wait in between.
//!
//! It deliberately supports no producer state and no replication: only the embedded engine uses it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::options::AppendOptions;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{AppendError, Rejection};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::reactor::sync::OwnedPermit;
use thalweg_engine_journal::disk::Claim;
use thalweg_engine_journal::journal::{CommitTicket, Lane};
use thalweg_protocol::batch::{BatchView, stamp};

use super::Admission;
use super::produce::Placed;
use crate::log::append::intake::{accepts_at_once, validate_and_convert};
use crate::log::history::removals::{Removal, Removals};
use crate::log::state::{AppendLock, Appender};
use crate::log::{Log, Origin, RewindError};
use crate::volume::Volume;

/// One batch of an atomic write. Its log has `durability=disk`.
pub struct AtomicPart {
    pub log: Rc<Log>,
    /// Empty for a part that only has its offset checked.
    pub batch: Bytes,
    /// The offset that the batch must get, if any.
    pub expected: Option<Offset>,
}

/// Why an atomic write has failed. Only after [`Append`](Self::Append) may it have taken effect.
pub enum AtomicError {
    /// The part with this index would get the offset `end`.
    Conflict {
        part: usize,
        end: Offset,
    },
    /// A removal names an `offset` outside the `offsets` of its log.
    OutOfRange {
        offset: Offset,
        offsets: Range<Offset>,
    },
    /// A log would end at this offset, which is inside a transaction.
    InTransaction(Offset),
    Append(AppendError),
}

impl<E: Into<AppendError>> From<E> for AtomicError {
    fn from(error: E) -> AtomicError {
        AtomicError::Append(error.into())
    }
}

impl AtomicError {
    /// The error of a truncation to `offset`.
    pub fn of_rewind(offset: Offset, error: RewindError) -> AtomicError {
        match error {
            RewindError::OutOfRange(offsets) => AtomicError::OutOfRange { offset, offsets },
            RewindError::InTransaction => AtomicError::InTransaction(offset),
            RewindError::Append(error) => AtomicError::Append(error),
        }
    }
}

/// An atomic write that has the append locks of its logs.
pub struct AtomicWrite {
    volume: Rc<Volume>,
    claim: Claim,
    parts: Vec<AtomicPart>,
    removals: Vec<Removal>,
    /// One of them proves the lock of every log, because they are taken and released together.
    locks: Vec<AppendLock>,
}

impl AtomicWrite {
    /// Takes the locks of a write with at least one part or removal. The removals come before the parts, and each log has at most one.
    /// In each log, the order of the first polls decides among this and other changes.
    pub async fn begin(parts: Vec<AtomicPart>, removals: Vec<Removal>) -> Result<AtomicWrite, AppendError> {
        let all = parts.iter().map(|part| &part.log).chain(removals.iter().map(|removal| &removal.log));
        let logs: BTreeMap<PartitionId, &Rc<Log>> = all.map(|log| (log.id, log)).collect();
        let Some(volume) = logs.values().next().map(|log| log.volume()) else {
            panic!("an empty atomic write")
        };
        assert!(logs.values().all(|log| Rc::ptr_eq(&log.volume(), &volume)), "logs with different journals");
        // A program may have to record a deletion in order to make it, and only that frees a full disk.
        let claim = if removals.iter().any(Removal::frees_records) { Claim::Reserve } else { Claim::Spare };
        let locks = volume
            .wait_while_writable(claim, Appender::lock_all(logs.values().map(|log| &log.appender)))
            .await?;
        Ok(AtomicWrite { volume, claim, parts, removals, locks })
    }

    /// Returns the base offset of each part, once all changes are durable and the logs have them.
    pub async fn commit(self) -> Result<Vec<Offset>, AtomicError> {
        let AtomicWrite { volume, claim, mut parts, removals: requested, locks } = self;
        for part in parts.iter_mut().filter(|part| !part.batch.is_empty()) {
            part.prepare(&locks[0]).await?;
        }
        let mut removals = Removals::plan(&requested, &locks[0]).await.map_err(|error| match error {
            // Nothing is submitted yet, so this is a refusal.
            AtomicError::Append(AppendError::Io(failure)) if failure.is_no_space() => {
                volume.disk_space.check().err().unwrap_or(AppendError::Io(failure)).into()
            }
            error => error,
        })?;
        let bytes: usize = parts.iter().map(|part| part.batch.len()).sum();
        let admitted = match parts.first() {
            Some(first) => Admission::to(&first.log).with_at_least(claim).admit(bytes).await?,
            None => volume.admit(claim, 0).await?,
        };
        prepare_tails(&parts, &removals).await?;
        let offsets = plan_offsets(&parts, &mut removals, (claim, bytes))?;

        if removals.is_empty() && bytes == 0 {
            drop((admitted, removals));
            let logs = parts.iter().map(|part| &part.log).chain(requested.iter().map(|removal| &removal.log));
            return wait_for_earlier_appends(logs).await.map(|()| offsets);
        }
        parts.retain(|part| !part.batch.is_empty() && !removals.truncates(&part.log));
        if removals.is_empty() {
            if parts.len() > 1 {
                volume.journal(Lane::Durable).reserve_atomic(parts.len(), bytes);
            }
            let commit = submit(&locks[0], parts, admitted);
            drop(removals);
            drop(locks);
            if let Some(commit) = commit {
                commit.done().await?;
            }
        } else {
            let bytes = parts.iter().map(|part| part.batch.len()).sum();
            let commit = removals.submit(&locks[0], &volume, (parts.len(), bytes))?;
            submit(&locks[0], parts, admitted);
            removals.apply_after(commit).await?;
        }
        Ok(offsets)
    }
}

impl AtomicPart {
    /// Validates the batch, and makes sure that it goes to the journal.
    async fn prepare(&mut self, lock: &AppendLock) -> Result<(), AppendError> {
        self.log.state().check_size(&self.batch)?;
        if !accepts_at_once(&self.log, &self.batch, &AppendOptions::DEFAULT) {
            let validated = validate_and_convert(&self.log, self.batch.clone(), &AppendOptions::DEFAULT);
            self.batch = validated.await.map_err(|failure| failure.error)?;
        }
        self.log.return_to_journal(lock).await
    }
}

/// A write that changes nothing has no commit, but its success confirms where the logs end. The caller holds their locks.
async fn wait_for_earlier_appends(logs: impl Iterator<Item = &Rc<Log>>) -> Result<(), AtomicError> {
    for log in logs {
        log.wait_committed(log.offsets().end() - 1).await?;
    }
    Ok(())
}

/// Returns at a moment when no log has to read its segment for an append. An idle tail may be evicted while another is read.
async fn prepare_tails(parts: &[AtomicPart], removals: &Removals<'_>) -> Result<(), AppendError> {
    let is_due = |log: &&Rc<Log>| !log.state().is_tail_ready() && !removals.truncates(log);
    let due = || parts.iter().map(|part| &part.log).filter(is_due);
    while due().next().is_some() {
        for log in due() {
            log.prepare_tail().await?;
        }
    }
    Ok(())
}

/// The base offsets that the parts get now, or the reason why one of them would be refused. Those of a log that is to be truncated
/// become part of that truncation.
fn plan_offsets(
    parts: &[AtomicPart],
    removals: &mut Removals<'_>,
    (claim, bytes): (Claim, usize),
) -> Result<Vec<Offset>, AtomicError> {
    let (mut ends, mut offsets) = (BTreeMap::new(), Vec::with_capacity(parts.len()));
    for (part, AtomicPart { log, batch, expected }) in parts.iter().enumerate() {
        log.state().check_appendable()?;
        Admission::to(log).with_at_least(claim).check(bytes)?;
        let truncation = removals.truncation_of(log);
        let end = ends
            .entry(log.id)
            .or_insert_with(|| truncation.as_ref().map_or_else(|| log.state().end(), |it| it.offsets().end));
        if expected.is_some_and(|expected| expected != *end) {
            return Err(AtomicError::Conflict { part, end: *end });
        }
        offsets.push(*end);
        if batch.is_empty() {
            continue;
        }
        let Ok(view) = BatchView::parse(batch) else { panic!("append of bytes that were not validated") };
        let next =
            end.checked_add(i64::from(view.last_offset_delta()) + 1).ok_or(Rejection::OffsetsExhausted)?;
        if let Some(truncation) = truncation {
            let mut stamped = batch.to_vec();
            stamp(&mut stamped, end.get(), log.leader_epoch());
            truncation.carry(&stamped.into())?;
        }
        *end = next;
    }
    Ok(offsets)
}

/// Appends the parts to their logs, and returns their commit.
fn submit(lock: &AppendLock, parts: Vec<AtomicPart>, mut admitted: OwnedPermit) -> Option<CommitTicket> {
    let append = |AtomicPart { log, batch, .. }| {
        match log.assign_and_add(lock, Origin::Producer(None), &batch, admitted.split(batch.len())) {
            Ok(Placed::New { ticket: Some(ticket), .. }) => ticket,
            // Going on would commit the earlier parts without this one.
            _ => panic!("{} has refused its part of an atomic append", log.name),
        }
    };
    parts.into_iter().map(append).fold(None, |_, ticket| Some(ticket))
}
