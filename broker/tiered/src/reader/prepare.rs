//! One attempt to read at an offset: finds the segment, reserves memory, and collects validated batches.

use std::rc::Rc;

use thalweg_engine_core::error::ReadError;
use thalweg_engine_core::format::transaction_index::AbortedTransaction;
use thalweg_engine_core::log::{Isolation, ReadRequest};
use thalweg_engine_core::reactor::sync::OwnedPermit;
use thalweg_engine_core::unit::Offset;

use super::aborted::Witnessed;
use super::block::{Block, parts};
use super::bounds::{COPY_BYTES_MAX, READ_BATCHES_MAX};
use super::cache::Class;
use super::cursor::{Cursor, Streak};
use super::download::Opened;
use super::header::Header;
use super::job::Job;
use super::partition::{Located, View};
use super::scan::{Anchor, Scan};
use super::{RemoteError, RemoteReader, RemoteRecords};

/// Validated batches that wait for their Fetch.
pub(super) struct Prepared {
    blocks: Vec<Rc<Block>>,
    /// The position of the first batch.
    start: usize,
    /// The position and the offset after each batch. There is at least one.
    ends: Vec<(usize, i64)>,
    aborted: Vec<AbortedTransaction>,
    _memory: Option<OwnedPermit>,
}

impl Prepared {
    pub(super) fn bytes(&self) -> usize {
        self.ends.last().map_or(0, |(end, _)| end - self.start)
    }

    /// The batches below `end_offset` that fit `bytes_max`. None if there is none.
    pub(super) fn cut(
        &self,
        reader: &RemoteReader,
        bytes_max: usize,
        at_least_one: bool,
        end_offset: i64,
    ) -> Option<RemoteRecords> {
        let bytes_max = if reader.lender.has_room() { bytes_max } else { bytes_max.min(COPY_BYTES_MAX) };
        let visible = &self.ends[..self.ends.partition_point(|(_, offset)| *offset <= end_offset)];
        let count =
            visible.partition_point(|(end, _)| end - self.start <= bytes_max).max(at_least_one.into());
        let (end, next_offset) = *visible.get(count.checked_sub(1)?)?;
        let lent = parts(&self.blocks, self.start..end).map(|(block, part)| reader.lender.lend(block, part));
        Some(RemoteRecords {
            bytes: lent.collect(),
            total_bytes: end - self.start,
            next_offset,
            aborted: self.aborted.iter().filter(|entry| entry.first_offset < next_offset).copied().collect(),
        })
    }
}

impl RemoteReader {
    /// None if there is nothing to read at the moment, or nobody waits for it any more.
    pub(super) async fn prepare(&self, job: &Job) -> Result<Option<Prepared>, RemoteError> {
        let (view, mut offset) = (View::new(self, &job.log), job.offset);
        let cursor = self.cursors.find(job.log.id(), job.role, offset);
        // Compaction may have removed the end of a segment, or all of it.
        while offset < job.log.local_start().get() {
            let located = view.locate(offset).await?;
            let opened = self.downloads.open(&located.segment).get().await?;
            let anchor = cursor.as_ref().and_then(|cursor| cursor.anchor(opened.segment.id.uuid, offset));
            let mut streak =
                cursor.as_ref().map_or_else(Streak::default, |cursor| cursor.streak_at(job.started));
            let known =
                anchor.map(|anchor| anchor.position).or((offset == opened.segment.start_offset).then_some(0));
            let Some(memory) = self.admit(job, &opened, known).await else { return Ok(None) };
            if let Some(position) = known.filter(|_| !job.has_failed()) {
                self.read_ahead(&view, &opened, position, located.end, &streak);
            }
            let mut scan = Scan::new(self, &view.history, &opened);
            scan.seek(offset, anchor).await?;
            let Some(first) = scan.next.filter(|first| first.base_offset < located.end) else {
                offset = located.end;
                continue;
            };
            // A lagging replica may lack the marker of a remote transaction. What the search for aborted transactions cannot
            // know must not be served when it becomes visible later.
            let visible_end = job.log.visible_end(job.isolation).get();
            if first.last_offset >= visible_end {
                return Ok(None);
            }
            let (ends, next, witnessed) = self.collect(job, &mut scan, &located, visible_end).await?;
            let (end, next_offset) = ends[ends.len() - 1];
            streak.bytes = streak.bytes.saturating_add(end - first.start);
            streak.has_transactions = witnessed.needs_index();
            let aborted = match streak.has_transactions {
                true => self.aborted_in(&view, offset..next_offset, &mut streak.without_aborts).await?,
                false => Vec::new(),
            };
            if let Some(marker) = witnessed.contradiction(&aborted) {
                let what = format!("the transaction index contradicts the marker at offset {marker}");
                return Err(RemoteError::damaged(&opened.segment, what));
            }
            let (role, segment, used) = (job.role, opened.segment.id.uuid, self.io.cached_now());
            for block in scan.blocks.iter().filter(|block| block.end() <= end) {
                self.downloads.blocks.borrow_mut().touch(opened.block_key(block.start), Class::Passed, used);
            }
            let at = |batch: Header| Anchor { position: batch.start, base_offset: batch.base_offset };
            let read =
                Cursor { role, segment, first: at(first), next: next.map(at), next_offset, streak, used };
            self.cursors.advance(job.log.id(), cursor.as_ref(), read);
            let (blocks, start) = (scan.blocks, first.start);
            return Ok(Some(Prepared { blocks, start, ends, aborted, _memory: Some(memory) }));
        }
        self.prepare_local(job, offset).await
    }

    /// Waits for the memory of a read. A read holds no block while it waits, so reads cannot block each other.
    async fn admit(&self, job: &Job, opened: &Opened, position: Option<usize>) -> Option<OwnedPermit> {
        let bytes = self.reservation(opened, job.bytes_max);
        if let Some(memory) = self.memory.try_acquire(bytes) {
            return Some(memory);
        }
        // A read whose first block is cached does not queue behind reads that wait for the store.
        let is_cached =
            position.is_some_and(|at| self.downloads.blocks.borrow().class(&opened.block_key(at)).is_some());
        let (queue, permits) = if is_cached { (&self.cached_reads, 1) } else { (&self.memory, bytes) };
        if let Some(memory) = queue.try_acquire(permits) {
            return Some(memory);
        }
        job.mark_slow();
        let memory = queue.acquire(permits).await;
        if self.is_abandoned(job) {
            // A reader that returns must find a new read, not one that pauses before its next attempt.
            self.end(job);
            return None;
        }
        Some(memory)
    }

    /// Whether reads wait for [`admit`](Self::admit).
    pub(super) fn is_contended(&self) -> bool {
        self.memory.has_waiters() || self.cached_reads.has_waiters()
    }

    /// The size of the blocks that a read of `bytes` holds, unless its first batch is larger.
    pub(super) fn reservation(&self, opened: &Opened, bytes: usize) -> usize {
        ((bytes.div_ceil(opened.block_bytes) + 1) * opened.block_bytes)
            .min(opened.size())
            .min(self.memory_max)
    }

    /// Takes the first batch, and those after it that fit and need no waiting. Returns their ends and their successor.
    async fn collect(
        &self,
        job: &Job,
        scan: &mut Scan<'_>,
        located: &Located,
        visible_end: i64,
    ) -> Result<(Vec<(usize, i64)>, Option<Header>, Witnessed), RemoteError> {
        let (mut ends, mut next, mut witnessed) = (Vec::new(), scan.next, Witnessed::default());
        let end_max = next.map_or(0, |first| first.start + job.bytes_max);
        while let Some(batch) = next.filter(|batch| batch.last_offset < visible_end) {
            let is_valid = batch.last_offset < located.end;
            let fits =
                is_valid && batch.end <= end_max && ends.len() < READ_BATCHES_MAX && scan.is_cached(&batch);
            if !ends.is_empty() && !fits {
                break;
            }
            let validated = match is_valid {
                true => scan.advance(&batch).await,
                false => Err(scan.damaged(batch.start, "a batch spans the start of a leader epoch")),
            };
            match validated {
                Ok(()) => next = scan.next,
                Err(error) if ends.is_empty() => return Err(error),
                // The batches before the fault are served, and the next read downloads the rest again.
                Err(error) => {
                    self.report(&job.log, batch.base_offset, &error);
                    break;
                }
            }
            ends.push((batch.end, batch.last_offset + 1));
            if job.isolation == Isolation::Committed {
                witnessed.note(scan, &batch);
            }
        }
        Ok((ends, next, witnessed))
    }

    /// Reads the first local batch after a gap at the end of the remote segments.
    async fn prepare_local(&self, job: &Job, offset: i64) -> Result<Option<Prepared>, RemoteError> {
        let request = ReadRequest { offset, max_bytes: 0, at_least_one: true, once: false };
        let slice = match job.log.read_isolated(request, job.isolation).await {
            // The batch has left the disk meanwhile, and so have its aborted transactions.
            _ if offset < job.log.local_start().get() => return Ok(None),
            Ok(slice) if slice.total_bytes > 0 => slice,
            Ok(_) | Err(ReadError::OutOfRange { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let aborted = match job.isolation {
            Isolation::Committed => job.log.aborted_in(Offset::range(offset..slice.next_offset)),
            Isolation::Uncommitted | Isolation::Replica => Vec::new(),
        };
        let blocks = vec![Rc::new(Block::new(0, slice.bytes.concat().into()))];
        let ends = vec![(slice.total_bytes, slice.next_offset)];
        Ok(Some(Prepared { blocks, start: 0, ends, aborted, _memory: None }))
    }
}
