//! Takes from the segments what neither a checkpoint nor a journal has described.

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::state::{LogPosition, Producers};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoFailure};
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_journal::segment_scan::SegmentScan;
use thalweg_engine_log::log::Log;

use super::Replay;
use crate::recovery::directory::Directory;
use crate::recovery::logs::Notes;
use crate::recovery::past_run::PastRun;
use crate::recovery::scan::{LastBatch, TrailingBytes, scan_from, sync_scanned, up_to_hole};

impl Replay<'_> {
    /// After the journals, recovers from their segments the partitions whose beginning was in none.
    pub async fn segments(&mut self) -> Result<(), IoFailure> {
        self.adopt_unexplained(|_| true, TrailingBytes::Torn).await?;
        if self.dir.past.is_distrusted() {
            self.refuse_logs_with_gaps().await?;
        }
        Ok(())
    }

    /// Considers the segments of each chosen log that is still unexplained.
    pub(super) async fn adopt_unexplained(
        &mut self,
        is_chosen: impl Fn(PartitionId) -> bool,
        trailing: TrailingBytes,
    ) -> Result<(), IoFailure> {
        let unexplained =
            self.logs.iter().filter(|open| open.notes().is_unexplained).map(|open| open.log().id());
        for id in Vec::from_iter(unexplained.filter(|id| is_chosen(*id))) {
            while let Some(open) = self.logs.get_mut(id).filter(|open| open.is_served()) {
                let (log, notes) = open.with_notes();
                notes.is_unexplained = false;
                let Some(seed) = seed_of_segments(&self.dir.past, log, notes, trailing).await? else { break };
                self.logs.reopen(seed);
            }
        }
        let latest = self.logs.iter().map(|open| open.log().last_epoch()).max();
        self.logs.note_epoch(latest.unwrap_or(-1));
        Ok(())
    }

    /// The final check if a checkpoint was corrupt. Segments hold only committed data, so one that begins
    /// after the log end offset proves that records are missing. Such a log is taken offline instead of being
    /// served incomplete.
    async fn refuse_logs_with_gaps(&mut self) -> Result<(), IoFailure> {
        let Directory { io, past, .. } = self.dir;
        // In a log without `durability=disk`, a power loss explains the gap.
        let may_have_hole = |id| {
            past.may_have_holes()
                && past.checkpoints.partitions.get(&id).is_some_and(|stored| stored.may_exceed_journal)
        };
        for open in self.logs.iter_mut().filter(|open| open.is_served() && !may_have_hole(open.log().id())) {
            let (directory, end) = (open.log().directory(), open.log().end().get());
            for segment in open.notes().found.iter().filter(|segment| segment.base() > Offset::new(end)) {
                let mut scan = SegmentScan::open(io, &directory, segment).await?;
                if scan.next_batch(segment.base()).await?.is_some() {
                    let what = format!(
                        "the log ends at offset {end}, and the records from there to this segment are missing"
                    );
                    let (path, offset) =
                        (FileKind::Log.path(&directory, segment.base_offset), segment.base());
                    open.refuse(Corruption { path, position: 0, offset: offset.get(), what });
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Recovers a log from its first segment that has data. None if that gains nothing over the current log.
///
/// If a checkpoint was corrupt and no journal added to the log, the segments may continue after a gap. If
/// a deletion had got that far, the log starts after the gap, because a power loss may bring some deleted
/// segments back. Otherwise it keeps both sides of the gap, as in Kafka.
async fn seed_of_segments(
    past: &PastRun,
    log: &Log,
    notes: &mut Notes,
    trailing: TrailingBytes,
) -> Result<Option<LogSeed>, IoFailure> {
    let (on_disk, end) = (&notes.found, log.end().get());
    if end > 0 && (!past.is_distrusted() || log.state().is_dirty()) {
        return Ok(None);
    }
    let is_first = |segment: &SegmentSeed| {
        // A log that is newer than the checkpoints has had no deletions, so it must start with its first
        // segment or is empty.
        !past.is_distrusted() || segment.bytes > 0 && (end == 0 || segment.base() > Offset::new(end))
    };
    let at = on_disk.iter().position(is_first).or((end == 0 && !on_disk.is_empty()).then_some(0));
    let Some(at) = at else { return Ok(None) };
    let last_base = log.with_state(|state| state.synced()).base();
    if end > 0 && notes.last_deleted.is_none_or(|deleted| deleted < last_base) {
        return seed_across_gap(log, on_disk, &mut notes.last_batch).await;
    }
    let first = on_disk[at].base();
    let start = LogPosition::start_of(first);
    let mut seed = LogSeed { log_start: first.get(), producers: Producers::default(), ..log.to_seed() };
    let own =
        if !past.is_distrusted() && past.may_have_holes() { up_to_hole(on_disk) } else { &on_disk[at..] };
    scan_from(log.io(), &mut seed, own, start, trailing, &mut notes.last_batch).await?;
    let nothing_gained = if end == 0 { 0 } else { first.get() };
    if seed.end() <= Offset::new(nothing_gained) {
        return Ok(None);
    }
    sync_scanned(log.io(), &seed).await?;
    Ok(Some(seed))
}

async fn seed_across_gap(
    log: &Log,
    on_disk: &[SegmentSeed],
    last_batch: &mut LastBatch,
) -> Result<Option<LogSeed>, IoFailure> {
    let (mut seed, end) = (log.to_seed(), log.with_state(|state| state.synced()));
    let first = seed.segments.first().map_or(end.base(), |first| first.base());
    let kept = &on_disk[on_disk.partition_point(|segment| segment.base() < first)..];
    scan_from(log.io(), &mut seed, kept, end, TrailingBytes::Kafkas, last_batch).await?;
    if seed.end() <= end.end() || seed.corruption.is_some() {
        return Ok(None);
    }
    tracing::error!(
        event = "segment_corrupt",
        "The segments of {} have a gap or damage at offset {}. The records before and after it are served",
        log.name(),
        end.end()
    );
    sync_scanned(log.io(), &seed).await?;
    Ok(Some(seed))
}
