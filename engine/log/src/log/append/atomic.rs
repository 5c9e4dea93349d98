//! Appends to several logs of one volume, of which a crash leaves all or none.
//!
//! All batches go into one commit of the durable journal, which recovery replays only if it is whole. Everything that can wait or
//! fail comes first, with the append locks of all logs held. The batches then get their offsets without a yield.
//!
//! It deliberately supports no producer state and no replication: only the embedded engine uses it.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::options::AppendOptions;
use thalweg_engine_io::error::{AppendError, Rejection};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_journal::disk::Claim;
use thalweg_engine_journal::journal::Lane;
use thalweg_protocol::batch::BatchView;

use super::Appender;
use super::produce::Placed;
use crate::log::{Log, Origin};

/// One batch of an atomic append. Its log has `durability=disk`.
pub struct AtomicPart {
    pub log: Rc<Log>,
    /// Empty for a part that only has its offset checked.
    pub batch: Bytes,
    /// The offset that the batch must get, if any.
    pub expected: Option<i64>,
}

pub enum AtomicError {
    /// The part with this index would get the offset `end`. Nothing was appended.
    Conflict {
        part: usize,
        end: i64,
    },
    Append(AppendError),
}

impl<E: Into<AppendError>> From<E> for AtomicError {
    fn from(error: E) -> AtomicError {
        AtomicError::Append(error.into())
    }
}

type Logs = BTreeMap<PartitionId, Rc<Log>>;

/// Returns the base offset of each part, once all are durable. In each log, the order of the first polls decides among this and
/// other appends.
pub async fn append_atomically(mut parts: Vec<AtomicPart>) -> Result<Vec<i64>, AtomicError> {
    let Some(first) = parts.first().map(|part| Rc::clone(&part.log)) else { return Ok(Vec::new()) };
    let logs: Logs = parts.iter().map(|part| (part.log.id, Rc::clone(&part.log))).collect();
    let volume = first.volume();
    assert!(logs.values().all(|log| Rc::ptr_eq(&log.volume(), &volume)), "logs with different journals");

    let locks = volume
        .wait_while_writable(Claim::Spare, Appender::lock_all(logs.values().map(|log| &log.appender)))
        .await?;
    for part in parts.iter_mut().filter(|part| !part.batch.is_empty()) {
        part.prepare().await?;
    }
    if first.tails.is_full_for(&volume.tails) {
        first.wait_for_memory(Claim::Spare).await?;
    }
    let bytes: usize = parts.iter().map(|part| part.batch.len()).sum();
    let mut admitted = volume.admit(Claim::Spare, bytes).await?;
    prepare_tails(&logs).await?;
    let offsets = plan_offsets(&parts, bytes)?;

    parts.retain(|part| !part.batch.is_empty());
    if parts.len() > 1 {
        volume.journal(Lane::Durable).reserve_atomic(parts.len(), bytes);
    }
    let mut commit = None;
    for AtomicPart { log, batch, .. } in parts {
        match log.assign_and_add(Origin::Producer(None), &batch, admitted.split(batch.len())) {
            Ok(Placed::New { ticket: Some(ticket), .. }) => commit = Some(ticket),
            // Going on would commit the earlier parts without this one.
            _ => panic!("{} has refused its part of an atomic append", log.name),
        }
    }
    drop(locks);
    if let Some(commit) = commit {
        commit.done().await?;
    }
    Ok(offsets)
}

impl AtomicPart {
    /// Validates the batch, and makes sure that it goes to the journal.
    async fn prepare(&mut self) -> Result<(), AppendError> {
        self.log.check_size(&self.batch)?;
        if !self.log.accepts_at_once(&self.batch, &AppendOptions::DEFAULT) {
            let validated = self.log.validate_and_convert(self.batch.clone(), &AppendOptions::DEFAULT);
            self.batch = validated.await.map_err(|failure| failure.error)?;
        }
        self.log.return_to_journal().await
    }
}

/// Returns at a moment when no log has to read its segment for an append. An idle tail may be evicted while another is read.
async fn prepare_tails(logs: &Logs) -> Result<(), AppendError> {
    while !logs.values().all(|log| log.is_tail_ready()) {
        for log in logs.values().filter(|log| !log.is_tail_ready()) {
            log.prepare_tail().await?;
        }
    }
    Ok(())
}

/// The base offsets that the parts get now, or the reason why one of them would be refused.
fn plan_offsets(parts: &[AtomicPart], bytes: usize) -> Result<Vec<i64>, AtomicError> {
    let (mut ends, mut offsets) = (BTreeMap::new(), Vec::with_capacity(parts.len()));
    for (part, AtomicPart { log, batch, expected }) in parts.iter().enumerate() {
        log.check_appendable()?;
        log.check_room(Claim::Spare, bytes)?;
        let end = ends.entry(log.id).or_insert_with(|| log.end());
        if expected.is_some_and(|expected| expected != *end) {
            return Err(AtomicError::Conflict { part, end: *end });
        }
        offsets.push(*end);
        if batch.is_empty() {
            continue;
        }
        let Ok(view) = BatchView::parse(batch) else { panic!("append of bytes that were not validated") };
        *end = end.checked_add(i64::from(view.last_offset_delta()) + 1).ok_or(Rejection::OffsetsExhausted)?;
    }
    Ok(offsets)
}
