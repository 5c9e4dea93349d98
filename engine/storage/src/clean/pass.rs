//! One compaction pass over a log: builds the offset map of the dirty records, then rewrites the segments
//! without the superseded ones.

use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_format::record::sliced::Pace;
use thalweg_engine_format::record::{compress, compress_batch, is_legacy_format};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoFailure, ReadError};
use thalweg_engine_io::reactor::sync::Latch;
use thalweg_engine_journal::bounds::BATCH_BYTES_MAX;
use thalweg_engine_log::log::{Log, Replacement, SegmentInfo, Throttle, discard_cleaned, replace_segments};
use thalweg_protocol::batch::{BatchView, Codec, Records};
use thalweg_protocol::message_set::Messages;

use super::CleanerOptions;
use super::filter::{RecordFilter, Retained, Rules, emptied, horizon, placeholder, with_horizon};
use super::offset_map::OffsetMap;
use super::range::Range;
use super::segment::{CleanedWriter, SegmentReader};
use super::transactions::CleanedTransactions;
use crate::bounds::{CLEAN_DISK_SPACE_RETRY, CLEAN_DISK_SPACE_TIMEOUT, CLEAN_SLICE_BYTES};

/// Why a pass did not complete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CleanError {
    #[error(transparent)]
    Io(#[from] IoFailure),
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The read of the batch at `offset` has failed.
    #[error("{failure}")]
    Unreadable { offset: Offset, failure: IoFailure },
    /// The log has a corrupt segment, so the cleaner skips it from now on.
    #[error(
        "{0}. The log is not compacted until it has been copied again from another replica. Without one, repair the segment and restart the broker"
    )]
    Uncleanable(Corruption),
    #[error("the compacted segment at offset {base_offset} would exceed the maximum segment size")]
    TooLarge { base_offset: Offset },
    #[error("rewriting the segments needs up to {bytes} bytes of additional disk space. Free some space")]
    NoRoom { bytes: u64 },
    /// The log was removed or truncated, its cleanup policy changed, segments were deleted, or the broker is shutting down.
    #[error("compaction was interrupted")]
    Interrupted,
}

/// The total size of the segments that a pass replaced, before and after.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cleaned {
    pub bytes_before: u64,
    pub bytes_after: u64,
}

/// How a pass removes the tombstones and transaction markers whose time is up.
pub(crate) struct Purging<R> {
    pub is_allowed: bool,
    /// Durably records that some are removed below an offset, before a reader can miss them.
    pub record: R,
}

/// Compacts as much of `range` as fits the offset map. Setting `over` cancels the pass. If it `seals`, each segment that it
/// leaves ends where the next one begins, if need be with an empty batch. A segment that another program deletes or shortens then shows.
///
/// # Errors
/// See [`CleanError`]. Each group of segments is either replaced completely or unchanged.
pub(crate) async fn clean(
    log: &Rc<Log>,
    range: &Range,
    options: &CleanerOptions,
    map_bytes_max: u64,
    over: &Latch,
    purging: Purging<impl AsyncFn(Offset) -> Result<(), IoFailure>>,
    seals: bool,
) -> Result<Cleaned, CleanError> {
    let io = log.io().clone();
    let keys = (range.end - range.first_dirty).unsigned_abs();
    let secret = (io.random(), io.random());
    let mut map = OffsetMap::new(keys, map_bytes_max, options.load_factor, secret);
    let throttle = Throttle::new(&io, &[log.volume()], options.io_bytes_per_second, over);
    let transactions = CleanedTransactions::new(&log.state().aborted());
    let mut pass = Pass {
        log,
        truncations: range.truncations,
        throttle,
        over,
        cleaned: Cleaned::default(),
        transactions,
        purged_below: None,
        seals,
    };
    pass.build_offset_map(range, &mut map).await?;
    // Cap the end at the range, because the offset deltas in records come from the client and may be too large.
    let end = Offset::after(map.latest()).min(range.end);
    let now_ms = io.wall_clock_ms();
    let retention_ms = i64::try_from(log.options().delete_retention_ms).unwrap_or(i64::MAX);
    let expired_ms = if purging.is_allowed { now_ms } else { i64::MIN };
    let rules = Rules { map: &map, now_ms: expired_ms, horizon_ms: now_ms.saturating_add(retention_ms) };
    for group in range.groups(log, end) {
        pass.clean_group(&group, &rules, &purging.record).await?;
    }
    if log.state().truncations() != range.truncations {
        return Err(CleanError::Interrupted);
    }
    log.note_cleaned(end);
    Ok(pass.cleaned)
}

struct Pass<'a> {
    log: &'a Rc<Log>,
    /// See [`Range::truncations`].
    truncations: u32,
    throttle: Throttle,
    over: &'a Latch,
    cleaned: Cleaned,
    transactions: CleanedTransactions,
    /// The end of the last batch that has lost a tombstone or was a marker, unless that is recorded.
    purged_below: Option<Offset>,
    seals: bool,
}

impl Pass<'_> {
    async fn turn(&mut self, bytes: usize) -> Result<(), CleanError> {
        self.throttle.slice(bytes).await;
        self.check()
    }

    /// Fails if the pass was cancelled, or the log was removed or truncated, is being moved or is no longer a compacted one.
    fn check(&self) -> Result<(), CleanError> {
        let goes_on = !self.over.is_set()
            && !self.log.is_removed()
            && self.log.state().truncations() == self.truncations
            && self.log.options().compact
            && self.log.relocation().is_none();
        if goes_on { Ok(()) } else { Err(CleanError::Interrupted) }
    }

    /// Puts the keys of the dirty records into the map, until it is full.
    async fn build_offset_map(&mut self, range: &Range, map: &mut OffsetMap) -> Result<(), CleanError> {
        for segment in range.segments.iter().filter(|segment| segment.next_offset > range.first_dirty) {
            let mut reader = SegmentReader::open(self.log, *segment).await?;
            while let Some(stored) = reader.next(&mut self.throttle).await? {
                let batch = reader.current(&stored).await?;
                let Ok(view) = BatchView::parse(&batch) else { panic!("a batch that was just checked") };
                if Offset::new(view.last_offset()) < range.first_dirty {
                    continue;
                }
                let body = reader.unpacked(&view).await?;
                if !self.add_to_offset_map(&reader, &view, &body, range.first_dirty, map).await? {
                    return Ok(());
                }
                map.note(view.last_offset());
            }
            map.note((segment.next_offset - 1).get());
        }
        Ok(())
    }

    /// Puts a batch's keys into the map. Returns false if the map is full.
    async fn add_to_offset_map(
        &mut self,
        reader: &SegmentReader,
        view: &BatchView<'_>,
        body: &[u8],
        first_dirty: Offset,
        map: &mut OffsetMap,
    ) -> Result<bool, CleanError> {
        if view.is_control() || self.transactions.is_aborted(view) {
            return Ok(true);
        }
        let mut records = Records::without_headers(body, view.count());
        let (mut turned, mut pace) = (0, Pace::new(Some(self.log.io())));
        while let Some(record) = records.next() {
            let record = record.map_err(|error| reader.damage(error.to_string()))?;
            let offset = Offset::new(view.base_offset() + i64::from(record.offset_delta));
            if offset >= first_dirty
                && let Some(key) = record.key
                && !map.put_hash(map.hash_in_slices(key, &mut pace).await, offset.get())
            {
                return Ok(false);
            }
            if records.position() - turned >= CLEAN_SLICE_BYTES {
                self.turn(records.position() - turned).await?;
                turned = records.position();
            }
        }
        self.turn(records.position() - turned).await?;
        Ok(true)
    }

    /// Rewrites a group of segments as one. A single segment from which nothing is removed stays as it is.
    async fn clean_group(
        &mut self,
        group: &[SegmentInfo],
        rules: &Rules<'_>,
        record_purge: &impl AsyncFn(Offset) -> Result<(), IoFailure>,
    ) -> Result<(), CleanError> {
        let Some(first) = group.first() else { return Ok(()) };
        let before: u64 = group.iter().map(|segment| segment.bytes).sum();
        if !self.wait_for_disk_space(before).await? {
            return Err(CleanError::NoRoom { bytes: before });
        }
        let Some(mut writer) = CleanedWriter::create(self.log, first.base_offset).await? else {
            return Err(CleanError::Interrupted);
        };
        let rewritten = async {
            let changed = self.rewrite(group, rules, &mut writer).await?;
            if let Some(offset) = self.purged_below.take() {
                record_purge(offset).await?;
            }
            Ok(changed)
        };
        let outcome = match rewritten.await {
            Ok(changed) if changed || group.len() > 1 => self.put_in_place(group, writer, before).await,
            Ok(_) => {
                discard_cleaned(self.log, first.base_offset).await;
                return Ok(());
            }
            Err(error) => Err(error),
        };
        if outcome.is_err() {
            discard_cleaned(self.log, first.base_offset).await;
        }
        outcome
    }

    /// Whether the disk has `bytes` of free space. It waits a few seconds for the space of segments that this
    /// pass has replaced.
    async fn wait_for_disk_space(&self, bytes: u64) -> Result<bool, CleanError> {
        let io = self.log.io();
        let has_room = || self.log.files().disk_space().fits_above_reserve(bytes);
        let until = io.now().after(CLEAN_DISK_SPACE_TIMEOUT);
        while !has_room() {
            if io.now() >= until || self.cleaned.bytes_before == 0 {
                return Ok(false);
            }
            io.sleep(CLEAN_DISK_SPACE_RETRY).await;
            self.check()?;
        }
        Ok(true)
    }

    /// Makes a checkpoint show that the log is compacted before it gets its first gap. Without that, whoever reads the directory
    /// during the pass, or after a crash, cannot tell the gap from a missing segment.
    async fn mark_as_compacted(&self) {
        if self.log.state().cleaned() == Offset::ZERO && self.check().is_ok() {
            // This claims nothing: a single record supersedes no other.
            self.log.note_cleaned(Offset::ZERO.next());
            // Compaction must go on if that fails, because it may free the space that the checkpoint lacks.
            let _ = self.log.volume().try_state_stored().await;
        }
    }

    async fn put_in_place(
        &mut self,
        group: &[SegmentInfo],
        writer: CleanedWriter,
        before: u64,
    ) -> Result<(), CleanError> {
        let cleaned = writer.finish().await?;
        let after = cleaned.bytes;
        let bases: Vec<Offset> = group.iter().map(|segment| segment.base_offset).collect();
        self.mark_as_compacted().await;
        let unpinned = self.log.files().exclude_pins().await;
        self.check()?;
        if let (Some(first), Some(last)) = (group.first(), group.last()) {
            let offsets = first.base_offset..last.next_offset;
            self.log.merge_transaction_indexes(offsets, &self.transactions.gone).await?;
        }
        match replace_segments(self.log, &unpinned, &bases, cleaned).await? {
            Replacement::Done => {
                self.cleaned.bytes_before += before;
                self.cleaned.bytes_after += after;
                Ok(())
            }
            Replacement::Stale => Err(CleanError::Interrupted),
        }
    }

    /// Writes the group's retained batches to `writer`. Returns whether anything was removed or changed.
    async fn rewrite(
        &mut self,
        group: &[SegmentInfo],
        rules: &Rules<'_>,
        writer: &mut CleanedWriter,
    ) -> Result<bool, CleanError> {
        let last_of_producer = self.log.state().last_offsets_of_producers();
        let (Some(first), Some(last)) = (group.first(), group.last()) else { return Ok(false) };
        // A segment before a gap that is too wide for its index has to end early.
        let seals = self.seals && last.next_offset - first.base_offset <= i64::from(i32::MAX);
        let (mut changed, mut end, mut last_epoch) = (false, first.base_offset, -1);
        for segment in group {
            let mut reader = SegmentReader::open(self.log, *segment).await?;
            while let Some(batch) = reader.next(&mut self.throttle).await? {
                let current = reader.current(&batch).await?;
                let Ok(view) = BatchView::parse(&current) else { panic!("a batch that was just checked") };
                let keeps_sequence =
                    last_of_producer.get(&view.producer_id()) == Some(&Offset::new(view.last_offset()));
                // A fetch from a gap at the end of the log would find no batch. A truncation leaves an empty one there.
                let after = Offset::after(view.last_offset());
                let keeps_end = view.count() == 0
                    && view.producer_id() < 0
                    && (after == self.log.end() || seals && after == last.next_offset);
                last_epoch = view.leader_epoch();
                let left =
                    self.filter_batch(&reader, &batch, &view, rules, keeps_sequence || keeps_end).await?;
                let is_changed = left.as_ref().is_none_or(|left| left.as_ptr() != batch.as_ptr());
                if is_changed && horizon(&view).is_some_and(|at_ms| at_ms <= rules.now_ms) {
                    self.purged_below = Some(after);
                }
                changed |= is_changed;
                if let Some(left) = left {
                    writer.push(&left).await?;
                    end = after;
                }
                self.turn(batch.len()).await?;
            }
        }
        if seals && end < last.next_offset {
            let offset = last.next_offset - 1;
            writer.push(&placeholder(offset, last_epoch.max(self.log.epoch_of(offset)))).await?;
            changed = true;
        }
        Ok(changed)
    }

    /// Filters a batch, and returns None if nothing is retained. `batch` is the stored form and `view` the
    /// same in format 2, in which it is rewritten if any record is removed.
    async fn filter_batch(
        &mut self,
        reader: &SegmentReader,
        batch: &Bytes,
        view: &BatchView<'_>,
        rules: &Rules<'_>,
        keeps_sequence: bool,
    ) -> Result<Option<Bytes>, CleanError> {
        if view.is_control() {
            return Ok(self.filter_marker(batch, view, rules, keeps_sequence));
        }
        self.transactions.note_batch(view);
        if view.base_offset() > rules.map.latest() {
            return Ok(Some(batch.clone()));
        }
        if self.transactions.is_aborted(view) {
            let is_empty = view.count() == 0;
            let left = if is_empty { batch.clone() } else { emptied(view).into() };
            return Ok(keeps_sequence.then_some(left));
        }
        let body = reader.unpacked(view).await?;
        let (mut filter, mut pace) = (RecordFilter::new(*view, &body), Pace::new(Some(self.log.io())));
        while filter
            .step(rules, CLEAN_SLICE_BYTES, &mut pace)
            .await
            .map_err(|error| reader.damage(error.to_string()))?
        {
            self.turn(CLEAN_SLICE_BYTES).await?;
        }
        let part = match filter.finish(Some(self.log.io()), rules).await {
            Retained::Whole => return Ok(Some(batch.clone())),
            Retained::Nothing if keeps_sequence && view.count() == 0 => return Ok(Some(batch.clone())),
            Retained::Nothing if keeps_sequence => return Ok(Some(emptied(view).into())),
            Retained::Nothing => return Ok(None),
            Retained::Part(part) => part,
        };
        let codec = view.codec().unwrap_or(Codec::None);
        let body = compress(self.log.io(), codec, &part.body).await.map_err(|what| reader.damage(what))?;
        let mut left = part.header.seal_in_slices(self.log.io(), &body).await;
        if let Some(codec) = codec_of_old(batch) {
            left = compress_batch(self.log.io(), &left, codec).await.map_err(|what| reader.damage(what))?;
        }
        // Recompression may be worse than the producer's. Keep the original if the result would exceed the
        // maximum batch size.
        Ok(Some(if left.len() > BATCH_BYTES_MAX.max(batch.len()) { batch.clone() } else { left.into() }))
    }

    /// Filters a control batch, and returns None if it is removed.
    fn filter_marker(
        &mut self,
        batch: &Bytes,
        view: &BatchView<'_>,
        rules: &Rules<'_>,
        keeps_epoch: bool,
    ) -> Option<Bytes> {
        let is_needed = self.transactions.is_needed(view) || !view.is_transactional() || keeps_epoch;
        if is_needed || view.base_offset() > rules.map.latest() {
            return Some(batch.clone());
        }
        match horizon(view) {
            None => Some(with_horizon(*view, rules.horizon_ms).into()),
            Some(at_ms) if at_ms > rules.now_ms => Some(batch.clone()),
            Some(_) => {
                self.transactions.drop_marker(view);
                None
            }
        }
    }
}

/// The codec of a compressed message in format 0 or 1, whose up-converted batch is uncompressed.
fn codec_of_old(stored: &[u8]) -> Option<Codec> {
    let message = Messages::new(stored).next().filter(|_| is_legacy_format(stored))?.ok()?;
    message.codec.filter(|codec| *codec != Codec::None)
}
