//! Compares a partition's directory with its checkpoint and journal entries, before anything is replayed.
//!
//! Invariant: nothing here writes. A directory counts as a different log only on evidence that corruption
//! cannot produce, because a log with a corrupt batch has to keep its end offset.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;

use thalweg_engine_format::state::seed::SegmentSeed;
use thalweg_engine_format::state::{LogIdentity, LogPosition};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::segment_scan::SegmentScan;

use super::checkpoints::Stored;
use super::scan::is_trimmed;
use super::survey::Batches;
use crate::canary::Canary;

/// The number of bytes before the synced position that are checked for zeros, to detect a preallocated
/// segment that was copied too early.
const PROBE_BYTES: u64 = 64;

/// The state of a log according to its checkpoint and the journal.
pub(super) struct Claim {
    synced: LogPosition,
    log_start: Offset,
    leads: bool,
    identity: LogIdentity,
    pub batches: Batches,
    trust: Trust,
    /// Whether a later run has written to the segments, so that no power loss of the journal's run explains a gap.
    pub has_later_run: bool,
}

/// How reliably a checkpoint describes the segments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// The shutdown was clean, so the log ends at the checkpoint's position.
    Clean,
    /// The data after the checkpoint's position is in the journal, unless the checkpoint has the `leads` flag.
    Unclean,
    /// A later checkpoint existed, so this one's segments may have been compacted or deleted.
    Outdated,
}

/// How a directory relates to a [`Claim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    /// The directory holds the log as the shutdown or crash left it.
    Exact,
    /// The directory holds the log and further batches.
    Ahead,
    /// The checkpoint does not apply to the directory, but the journal's batches continue its log.
    Detached,
    /// The directory is an older copy of the log, or lacks its last segments.
    Behind,
    /// The last synced segment ends in the middle of a batch.
    Truncated { segment: Offset, bytes: u64 },
    /// The directory has different batches, from this offset if that is known.
    Diverged { offset: Option<Offset> },
}

impl Fit {
    /// Whether replaying the journal on the directory hides and overwrites nothing.
    pub fn allows_replay(self) -> bool {
        matches!(self, Fit::Exact | Fit::Ahead | Fit::Detached)
    }
}

impl fmt::Display for Fit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fit::Exact | Fit::Ahead | Fit::Detached => f.write_str("the journal continues the directory"),
            Fit::Behind => f.write_str("the directory lacks records that the broker has written to it"),
            Fit::Truncated { segment, bytes } => {
                write!(
                    f,
                    "segment {segment:020}.log ends after {bytes} bytes, in the middle of the synced records"
                )
            }
            Fit::Diverged { offset: Some(offset) } => {
                write!(f, "the directory has other records at offset {offset} than the journal")
            }
            Fit::Diverged { offset: None } => {
                f.write_str("the directory has another log than the broker has written")
            }
        }
    }
}

/// The result of comparing a directory with a [`Claim`].
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    pub fit: Fit,
    /// Whether the directory has the log up to the checkpoint's position.
    pub is_anchored: bool,
    /// Whether records are missing between the checkpoint's position and the journal's batches, which a power loss may explain.
    pub has_gap: bool,
    /// The start of the segments' first gap, if some of the journal's batches fall into a gap.
    pub skipped_from: Option<Offset>,
    /// Base offsets of the segments with a valid batch that is torn in the journal.
    pub only_copies: Vec<Offset>,
    /// Base offsets of the segments with a valid batch that is neither before the checkpoint's position nor
    /// in the journal.
    pub unexplained: Vec<Offset>,
    /// Whether the segments still have what a truncation has removed, although the journal continues the log.
    pub has_truncated_batches: bool,
}

impl Comparison {
    pub fn of(fit: Fit, is_anchored: bool) -> Comparison {
        Comparison {
            fit,
            is_anchored,
            has_gap: false,
            skipped_from: None,
            only_copies: Vec::new(),
            unexplained: Vec::new(),
            has_truncated_batches: false,
        }
    }

    /// Whether a replay of batches up to `end` may end the log at a gap before later segments. Either that gap follows
    /// the batches, or the segments have them all and the replay would gain nothing.
    pub fn may_hide_segments(&self, end: Offset) -> bool {
        let has_all = self.skipped_from.is_none();
        let segment = if has_all { self.unexplained.last() } else { self.unexplained.first() };
        segment.is_some_and(|base_offset| *base_offset > end) && !Canary::HeldFileEndsLog.is_active()
    }
}

/// The segment files of a partition's directory.
pub(super) struct Segments {
    pub io: Io,
    pub directory: PathBuf,
    pub on_disk: Vec<SegmentSeed>,
}

/// What the headers of a segment's batches show.
pub(super) struct Extent {
    /// The offset after the last batch.
    pub end: Offset,
    pub has_transactions: bool,
    /// Whether the file goes on after the last batch.
    is_padded: bool,
}

/// The result of comparing segments with the journal's batches.
#[derive(Default)]
struct Walk {
    /// The offset after the last batch that was seen.
    end: Offset,
    /// The offset after the last batch before the first gap.
    gapless_end: Offset,
    has_first_batch: bool,
    /// How many of the journal's batches were found in the segments.
    matched: usize,
    diverges_at: Option<Offset>,
    only_copies: Vec<Offset>,
    unexplained: Vec<Offset>,
}

impl Claim {
    pub fn new(stored: &Stored, batches: Batches, trust: Trust) -> Claim {
        let (synced, log_start, leads) = (stored.synced, stored.log_start, stored.may_exceed_journal);
        Claim {
            synced,
            log_start: Offset::new(log_start),
            leads,
            identity: stored.identity,
            batches,
            trust,
            has_later_run: false,
        }
    }
}

impl Segments {
    /// Compares the directory with `claim`.
    ///
    /// # Errors
    /// If a segment cannot be read.
    pub async fn compare(&self, claim: &Claim) -> Result<Comparison, IoFailure> {
        let fit =
            if Canary::AnchorNotCompared.is_active() { Fit::Exact } else { self.check_anchor(claim).await? };
        let is_anchored = fit == Fit::Exact;
        match (claim.trust, claim.batches.first) {
            (Trust::Outdated, _) => {
                // Compare only the last segment, which is never compacted.
                let last = self.on_disk.last().map_or(0, |last| last.base_offset);
                let Walk { diverges_at: offset, unexplained, .. } =
                    self.walk(LogPosition::start_of(Offset::new(last)), &claim.batches).await?;
                let goes_on =
                    !unexplained.is_empty() || claim.has_later_run && Offset::new(last) > claim.batches.end;
                let conflicts = offset.is_some() || goes_on && self.is_copied_over(claim).await?;
                Ok(Comparison::of(
                    if conflicts { Fit::Diverged { offset } } else { Fit::Detached },
                    is_anchored,
                ))
            }
            (Trust::Clean, _) if is_anchored => {
                let last = self.on_disk.last().map(|last| (last.base(), last.bytes));
                let is_ahead = last > Some((claim.synced.base(), claim.synced.position));
                let later =
                    self.on_disk.iter().map(|it| it.base()).filter(|base| *base > claim.synced.base());
                let fit = if is_ahead { Fit::Ahead } else { Fit::Exact };
                Ok(Comparison { unexplained: later.collect(), ..Comparison::of(fit, true) })
            }
            // A single empty segment at the journal's first offset is what `thalweg recover --keep journal` leaves.
            (_, Some(first))
                if self.on_disk == [SegmentSeed { base_offset: first.follows.get(), bytes: 0 }]
                    && LogPosition::start_of(first.follows) != claim.synced =>
            {
                Ok(Comparison::of(Fit::Detached, false))
            }
            _ if is_anchored => self.compare_what_follows(claim).await,
            (_, None) => Ok(Comparison::of(fit, false)),
            (_, Some(first)) => {
                let walk = self.walk(self.segment_of(first.base_offset), &claim.batches).await?;

                let fit = match walk.diverges_at {
                    offset @ Some(_) => Fit::Diverged { offset },
                    None if walk.has_first_batch && self.has_all_closed(&claim.batches).await? => {
                        Fit::Detached
                    }
                    None => fit,
                };
                Ok(Comparison::of(fit, false))
            }
        }
    }

    /// The closed segments in which some of the journal's batches belong, each with the offsets that it spans.
    fn closed_within<'a>(
        &'a self,
        batches: &'a Batches,
    ) -> impl Iterator<Item = (&'a SegmentSeed, Range<Offset>)> {
        let start = batches.first.map_or(Offset::MAX, |first| first.base_offset);
        let all = self.on_disk.windows(2).map(|pair| (&pair[0], pair[0].base()..pair[1].base()));
        all.filter(move |(_, offsets)| start < offsets.end && offsets.start < batches.end)
    }

    /// Whether the journal's batches are in a segment that was never closed, and no power loss explains the gap between it
    /// and the next. A running broker's files were then copied over a later state, and a replay would end the log with the
    /// journal.
    async fn is_copied_over(&self, claim: &Claim) -> Result<bool, IoFailure> {
        for (segment, offsets) in self.closed_within(&claim.batches) {
            let Extent { end, is_padded, .. } = self.extent(segment).await?;
            let is_unexplained = match claim.has_later_run {
                true => {
                    is_padded || segment.bytes == 0 && !is_trimmed(&self.io, &self.directory, segment).await?
                }
                false => is_padded && claim.batches.is_durable() && end < claim.batches.end,
            };
            if end < offsets.end && is_unexplained {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the closed segments have the journal's batches that belong in them, none of them torn. A replay only
    /// appends to the last one.
    async fn has_all_closed(&self, batches: &Batches) -> Result<bool, IoFailure> {
        for (segment, offsets) in self.closed_within(batches) {
            let (mut scan, mut end, mut found) = (self.open(segment, 0).await?, offsets.start, 0);
            while let Some(header) = scan.next_header(end).await? {
                if batches.has(header.base_offset, header.crc) && scan.next_batch(end).await?.is_some() {
                    found += 1;
                }
                end = header.last_offset + 1;
                scan.position += header.total_bytes as u64;
            }
            if found < batches.count_below(offsets.end) - batches.count_below(offsets.start) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The start of the segment in which `offset` would be.
    fn segment_of(&self, offset: Offset) -> LogPosition {
        let below = self.on_disk.iter().rev().find(|segment| segment.base() <= offset);
        LogPosition::start_of(below.map_or(offset, |segment| segment.base()))
    }

    pub async fn open(&self, segment: &SegmentSeed, position: u64) -> Result<SegmentScan, IoFailure> {
        let mut scan = SegmentScan::open(&self.io, &self.directory, segment).await?;
        scan.position = position.min(segment.bytes);
        Ok(scan)
    }

    /// Reads the headers of a segment's batches.
    pub async fn extent(&self, segment: &SegmentSeed) -> Result<Extent, IoFailure> {
        let mut scan = self.open(segment, 0).await?;
        let mut extent = Extent { end: segment.base(), has_transactions: false, is_padded: false };
        while let Some(header) = scan.next_header(extent.end).await? {
            extent.end = header.last_offset + 1;
            extent.has_transactions |= header.is_transactional;
            scan.position += header.total_bytes as u64;
        }
        Ok(Extent { is_padded: scan.position < segment.bytes, ..extent })
    }

    /// [`Fit::Exact`] if the directory has the log up to the synced position.
    async fn check_anchor(&self, claim: &Claim) -> Result<Fit, IoFailure> {
        let synced = claim.synced;
        match self.on_disk.iter().find(|segment| segment.base() == synced.base()) {
            Some(_) if synced.position == 0 => Ok(Fit::Exact),
            Some(segment) => self.check_synced_segment(claim, segment).await,
            None if synced.position == 0 => self.check_earlier_segments(claim).await,
            None if self.on_disk.last().is_some_and(|last| last.base() > synced.base()) => {
                Ok(Fit::Diverged { offset: None })
            }
            None => Ok(Fit::Behind),
        }
    }

    /// Checks the earlier segments, if the checkpoint's segment has no file yet.
    async fn check_earlier_segments(&self, claim: &Claim) -> Result<Fit, IoFailure> {
        let last = self.on_disk.iter().rev().find(|segment| segment.base() < claim.synced.base());
        let Some(last) = last else {
            return Ok(if claim.log_start < claim.synced.end() { Fit::Behind } else { Fit::Exact });
        };
        if self.on_disk[0].base() < Offset::new(claim.identity.first_file) {
            return Ok(Fit::Behind);
        }
        let is_longer = !claim.identity.is_truncating && self.extent(last).await?.end > claim.synced.end();
        Ok(if is_longer { Fit::Diverged { offset: None } } else { Fit::Exact })
    }

    async fn check_synced_segment(&self, claim: &Claim, segment: &SegmentSeed) -> Result<Fit, IoFailure> {
        let (synced, anchor) = (claim.synced, claim.identity.anchor);
        if anchor.is_none() && claim.trust == Trust::Clean && segment.bytes == synced.position {
            return Ok(Fit::Exact);
        }
        let mut scan = self.open(segment, anchor.map_or(synced.position, |anchor| anchor.position)).await?;
        let (start, header) = (scan.position, scan.next_header(Offset::ZERO).await?);
        let anchored = header.filter(|header| anchor.is_some_and(|anchor| anchor.crc == header.crc));
        let is_at_boundary = match anchor {
            Some(_) => anchored.is_some_and(|header| start + header.total_bytes as u64 == synced.position),
            None if header.is_some() => header.is_some_and(|next| next.base_offset >= synced.end()),
            None => is_zero(&mut scan, start, PROBE_BYTES.min(segment.bytes - start)).await?,
        };
        let probe = synced.position.min(PROBE_BYTES);
        let is_written =
            segment.bytes >= synced.position && !is_zero(&mut scan, synced.position - probe, probe).await?;
        if is_written && (is_at_boundary || anchored.is_some()) {
            return Ok(Fit::Exact);
        }
        // The quick checks are inconclusive, which is rare, so scan the batches.
        scan.position = if anchored.is_some() { start } else { 0 };
        let (mut end, mut has_anchor, mut too_early) = (0, false, 0);
        while scan.position < synced.position
            && let Some(header) = scan.next_batch(Offset::new(end)).await?
        {
            has_anchor |=
                anchor.is_some_and(|anchor| (anchor.position, anchor.crc) == (scan.position, header.crc));
            too_early += usize::from(header.last_offset >= synced.end());
            end = header.last_offset.next().get();
            scan.position += header.total_bytes as u64;
        }
        // No CRC covers a batch's offset, so corruption explains one batch that belongs after the synced position.
        if too_early > 1 {
            return Ok(Fit::Diverged { offset: None });
        }
        if scan.position >= synced.position {
            let is_same = scan.position == synced.position
                && (has_anchor || anchor.is_none() && Offset::new(end) == synced.end());
            return Ok(if is_same { Fit::Exact } else { Fit::Diverged { offset: None } });
        }
        // Thalweg writes whole pages, so a copy of a segment that was being written may end with a part of a batch.
        let is_cut_short =
            segment.bytes < synced.position && !segment.bytes.is_multiple_of(PAGE_BYTES as u64);
        Ok(match (is_written, is_cut_short && !scan.rest_is_zero().await?) {
            // The data is corrupt but belongs to this log. Reads will report the corruption.
            (true, _) => Fit::Exact,
            (_, true) => Fit::Truncated { segment: segment.base(), bytes: segment.bytes },
            _ => Fit::Behind,
        })
    }

    /// Compares the data after the synced position with the journal, after an unclean shutdown. The directory
    /// must match up to that position.
    async fn compare_what_follows(&self, claim: &Claim) -> Result<Comparison, IoFailure> {
        let first = claim.batches.first;
        if claim.identity.is_truncating && first.is_none() || Canary::SegmentsNotCompared.is_active() {
            return Ok(Comparison::of(Fit::Exact, true));
        }
        let walk = self.walk(claim.synced, &claim.batches).await?;
        // A truncation that carries batches commits them before it shortens the files, and flushes them only afterwards.
        let is_continued =
            first.is_some_and(|first| first.follows == claim.synced.end()) && claim.batches.is_durable();
        let has_others = walk.matched == 0 && (walk.diverges_at.is_some() || !walk.unexplained.is_empty());
        if claim.identity.is_truncating && is_continued && has_others && !claim.leads && !claim.has_later_run
        {
            return Ok(Comparison { has_truncated_batches: true, ..Comparison::of(Fit::Exact, true) });
        }
        let starts_later = first.is_some_and(|first| first.follows > walk.end.max(claim.synced.end()));
        let has_no_place = first.is_some_and(|it| self.on_disk.iter().all(|s| s.base() > it.base_offset));
        // Whether some of the journal's batches would fall into a gap between the segments.
        let has_skipped_below = |offset| walk.matched < claim.batches.count_below(offset);
        let skips_batches = has_skipped_below(walk.end) && claim.batches.is_durable();
        // A last segment without batches ends a gap too, if the log is continued in it.
        let last = self.on_disk.last().filter(|_| !Canary::EmptySegmentHidesGap.is_active());
        let has_skipped = has_skipped_below(walk.end.max(last.map_or(Offset::ZERO, |last| last.base())));
        let fit = match walk.diverges_at {
            offset @ Some(_) => Fit::Diverged { offset },
            None if starts_later && claim.batches.is_attested() => Fit::Behind,
            None if walk.unexplained.is_empty() || claim.leads => Fit::Exact,
            // Retention has deleted the first of the journal's batches, and the checkpoint that recorded that is gone.
            None if has_no_place && walk.matched > 0 && self.has_all_closed(&claim.batches).await? => {
                Fit::Detached
            }
            None if has_no_place || skips_batches => Fit::Diverged { offset: None },
            None => Fit::Ahead,
        };
        Ok(Comparison {
            fit,
            is_anchored: fit != Fit::Detached,
            has_gap: first.is_some_and(|first| first.follows > walk.gapless_end) && fit.allows_replay(),
            skipped_from: has_skipped.then_some(walk.gapless_end),
            only_copies: walk.only_copies,
            unexplained: walk.unexplained,
            has_truncated_batches: false,
        })
    }

    /// Compares the batches from `from` on with the journal's. It checks a CRC only if the batch would affect
    /// the result.
    async fn walk(&self, from: LogPosition, batches: &Batches) -> Result<Walk, IoFailure> {
        let mut walk = Walk { gapless_end: from.end(), ..Walk::default() };
        for segment in self.on_disk.iter().filter(|segment| segment.base() >= from.base()) {
            let start =
                if segment.base() == from.base() { from } else { LogPosition::start_of(segment.base()) };
            if start.position >= segment.bytes {
                continue;
            }
            let (mut scan, mut end) = (self.open(segment, start.position).await?, start.end());
            while let Some(header) = scan.next_header(end).await? {
                if batches.has(header.base_offset, header.crc) {
                    walk.matched += 1;
                    walk.has_first_batch |=
                        batches.first.is_some_and(|it| it.base_offset == header.base_offset);
                    if batches.is_torn(header.base_offset)
                        && walk.only_copies.last() != Some(&segment.base())
                        && scan.next_batch(end).await?.is_some()
                    {
                        walk.only_copies.push(segment.base());
                    }
                } else {
                    let (overlaps, is_known) =
                        (batches.overlaps(&header), walk.unexplained.last() == Some(&segment.base()));
                    if (overlaps || !is_known) && scan.next_batch(end).await?.is_none() {
                        break;
                    }
                    if overlaps {
                        return Ok(Walk { diverges_at: Some(header.base_offset), ..walk });
                    }
                    walk.unexplained.extend((!is_known).then_some(segment.base()));
                }
                end = header.last_offset + 1;
                walk.end = walk.end.max(end);
                if header.base_offset == walk.gapless_end {
                    walk.gapless_end = end;
                }
                scan.position += header.total_bytes as u64;
                if end > batches.end {
                    break;
                }
            }
        }
        Ok(walk)
    }
}

async fn is_zero(scan: &mut SegmentScan, position: u64, bytes: u64) -> Result<bool, IoFailure> {
    scan.position = position;
    Ok(scan.at_position(usize::try_from(bytes).unwrap_or(0)).await?.iter().all(|byte| *byte == 0))
}
