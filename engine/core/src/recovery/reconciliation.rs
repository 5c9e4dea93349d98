//! Decides for each partition which of its directory, the journal and held files make up its log.
//!
//! | the directory | the journal has records | it has none |
//! |---|---|---|
//! | is the checkpoint's log, perhaps with more batches | replay them | serve the directory |
//! | lacks synced records, or has others | hold them; the partition is offline | serve the directory, with a warning |
//! | the same, after Kafka has run | set them aside; serve the directory, with a warning | serve the directory |
//!
//! A held file is compared in the same way. One that is set aside is considered only if the directory has
//! been replaced.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{Corruption, IoFailure, ReadError};

use super::checkpoints::Stored;
use super::comparison::{Claim, Comparison, Fit, Segments, Trust};
use super::directory::Directory;
use super::holding::{Applied, Held, HeldFiles, Hold, Holdings};
use super::inventory::Partition;
use super::past_run::PastRun;
use super::relocation::Arrival;
use super::survey::{Batches, Survey};
use crate::bounds::RECOVERY_COMPARISONS_MAX;

/// How a partition is recovered.
pub(super) struct Plan {
    /// The checkpoint entry from which the log starts: the directory's own, or that of a held file.
    pub stored: Option<Stored>,
    pub trust: Trust,
    /// The comparison of the directory with that entry. None if neither a checkpoint nor the journal has the partition.
    pub comparison: Option<Comparison>,
    /// Set if the directory lacks records that the broker has written to it.
    pub mismatch: Option<Fit>,
    /// Why the partition is offline.
    pub conflict: Option<Corruption>,
    /// Whether the entry comes from a held file.
    pub is_held: bool,
    /// Whether the directory also matches an entry that is later than the held file's.
    pub has_later_checkpoint: bool,
    /// The offset at which the log has to end for the journal's first batch to follow.
    pub journal_start: Option<Offset>,
    /// Whether the partition's entries in the journals do not apply to its directory.
    pub skips_journal: bool,
    /// The held files, from any log directory, that match the directory.
    pub applied: Vec<Applied>,
    /// The partition's batches in the journal.
    journaled: Batches,
}

impl Plan {
    /// The checkpoint's local start, if the segments from there on are missing. Retention stores the new local start
    /// before it deletes a file, so it explains no missing segment.
    pub fn start_of_missing(&self, past: &PastRun, seed: &LogSeed) -> Option<Offset> {
        let stored = self.stored.as_ref().filter(|_| self.trust != Trust::Outdated && !past.has_kafka_run)?;
        (Offset::new(stored.log_start.max(stored.identity.first_file)) < seed.start())
            .then_some(stored.start())
    }

    /// For a log that is ahead of its journal: its first segment, if the checkpoint's own has been deleted.
    /// A segment's directory entry is durable before the next is created, so a power loss cannot explain the missing file.
    pub fn start_after_deletions(&self, stored: &Stored, on_disk: &[SegmentSeed]) -> Option<Offset> {
        let first = on_disk.first()?.base();
        let is_unexplained =
            self.comparison.as_ref().is_some_and(|comparison| !comparison.unexplained.is_empty());
        let is_journaled = stored.start() < first && self.journal_start == Some(stored.synced.end());
        let needs_segments =
            is_unexplained || self.journal_start.is_some_and(|start| start > stored.synced.end());
        (stored.may_exceed_journal && first > stored.synced.base() && needs_segments && !is_journaled)
            .then_some(first)
    }

    /// Decides whether the journal is replayed, once the held files are considered. Returns the file for its batches, if they must be
    /// held. `own` is the directory's own checkpoint entry.
    fn conclude(&mut self, past: &PastRun, partition: &Partition, own: Option<Stored>) -> Option<Hold> {
        let is_truncated = matches!(self.mismatch, Some(Fit::Truncated { .. }))
            && !past.has_kafka_run
            && !partition.is_refused;
        let is_skipped = self.mismatch.is_some() || self.conflict.is_some() || partition.is_refused;
        self.skips_journal |= is_skipped;
        let is_held = match is_skipped {
            true => !self.journaled.is_empty() || is_truncated,
            false => self.starts_after_journal(&partition.on_disk),
        };
        let journaled = std::mem::take(&mut self.journaled);
        is_held.then(|| Hold {
            stored: own.unwrap_or_else(|| Stored::empty(partition.id, partition.name.topic.clone())),
            is_aside: past.has_kafka_run || partition.is_refused || !is_skipped,
            is_attested: journaled.is_attested(),
            may_be_empty: is_truncated,
        })
    }

    /// Whether the log will start after some of the journal's batches, although no checkpoint has their deletion.
    fn starts_after_journal(&self, on_disk: &[SegmentSeed]) -> bool {
        let is_exact = self.comparison.as_ref().is_some_and(|comparison| comparison.fit == Fit::Exact);
        let Some(stored) = self.stored.as_ref().filter(|_| is_exact && !self.is_held) else { return false };
        self.start_after_deletions(stored, on_disk)
            .is_some_and(|first| stored.start() < first && self.journaled.count_below(first) > 0)
    }

    /// Whether the log has moved after the checkpoint `earlier`, and was synced up to offset `end`. A move by hand is
    /// not counted, so it shows only once the log has deleted those offsets.
    fn has_moved_since(&self, earlier: &Stored, end: Offset) -> bool {
        let is_later = |own: &Stored| {
            own.moves > earlier.moves && own.synced.end() >= end || (1..=own.log_start).contains(&end.get())
        };
        self.mismatch.is_none()
            && self.comparison.as_ref().is_some_and(|comparison| comparison.is_anchored)
            && self.stored.as_ref().is_some_and(is_later)
    }
}

/// Plans the recovery of each partition, and holds the journal's batches that do not apply. It takes the partitions' batches out of
/// the survey.
pub(super) async fn reconcile(
    dir: &Directory,
    mut partitions: Vec<Partition>,
    survey: &mut Survey,
    holdings: &mut Holdings,
    held: &HeldFiles,
    in_cluster: bool,
) -> Result<Vec<(Partition, Plan)>, IoFailure> {
    partitions.iter_mut().for_each(|partition| ignore_old_arrival(&dir.past, survey, partition));
    let mut plans = compare_all(dir, survey, &partitions).await;
    let mut holds = BTreeMap::new();
    for (partition, plan) in partitions.iter().zip(&mut plans) {
        // Save the directory's own entry, because a held file may replace it in the plan.
        let (own, mut applied_batches) = (plan.stored.clone(), Vec::new());
        for held in held.get(&partition.id).into_iter().flatten().filter(|_| !partition.is_refused) {
            consider(dir, held, partition, plan, &mut applied_batches, in_cluster).await?;
        }
        holds.extend(plan.conclude(&dir.past, partition, own).map(|hold| (partition.id, hold)));
    }
    let written = holdings.hold(dir, survey, &holds).await?;
    let written: BTreeMap<_, _> = written.into_iter().map(|held| (held.id.partition, held)).collect();
    for (partition, plan) in partitions.iter().zip(&mut plans) {
        match (written.get(&partition.id), plan.mismatch) {
            (Some(held), Some(fit)) if !held.id.is_aside => {
                plan.conflict = Some(conflict(partition, held, fit))
            }
            (Some(held), _) if held.id.is_aside => report_aside(partition, held, plan),
            _ => (),
        }
    }
    Ok(partitions.into_iter().zip(plans).collect())
}

/// Ignores the checkpoint of a move from before the log directory's journal, if that has batches of the partition. They are those of
/// a log that was created since, and the checkpoint would make them count as obsolete.
fn ignore_old_arrival(past: &PastRun, survey: &Survey, partition: &mut Partition) {
    let is_journaled = survey.batches.get(&partition.id).is_some_and(|batches| !batches.is_empty());
    if is_journaled && past.has_only_old_arrival(partition) {
        partition.arrival = Arrival::None;
    }
}

async fn compare_all(dir: &Directory, survey: &mut Survey, partitions: &[Partition]) -> Vec<Plan> {
    let (mut running, mut plans) = (VecDeque::new(), Vec::with_capacity(partitions.len()));
    for partition in partitions {
        if running.len() >= RECOVERY_COMPARISONS_MAX
            && let Some(oldest) = running.pop_front()
        {
            plans.push(oldest.await);
        }
        let (stored, trust) = (dir.past.stored(partition).map(Cow::into_owned), dir.past.trust(partition));
        let batches = survey.batches.remove(&partition.id).unwrap_or_default();
        let empty = Stored::empty(partition.id, String::new());
        let is_known = stored.is_some() || !batches.is_empty();
        let mut claim = Claim::new(stored.as_ref().unwrap_or(&empty), batches, trust);
        claim.has_later_run = dir.past.has_later_run();
        let segments = partition.segments(&dir.io);
        let compare = async move {
            let comparison = if is_known { Some(compare_or_trust(&segments, &claim).await) } else { None };
            let mismatch = comparison.as_ref().map(|it| it.fit).filter(|fit| !fit.allows_replay());
            let (journal_start, journaled) = (claim.batches.first.map(|first| first.follows), claim.batches);
            Plan {
                stored,
                trust,
                comparison,
                mismatch,
                conflict: None,
                is_held: false,
                has_later_checkpoint: false,
                journal_start,
                skips_journal: false,
                applied: Vec::new(),
                journaled,
            }
        };
        running.push_back(dir.io.spawn("comparison of a log", compare));
    }
    for task in running {
        plans.push(task.await);
    }
    plans
}

/// Adds a held file to the plan if it matches the directory. Otherwise it takes the partition offline,
/// unless the file is set aside. `applied_batches` are those of the files that the plan has so far.
async fn consider(
    dir: &Directory,
    held: &Held,
    partition: &Partition,
    plan: &mut Plan,
    applied_batches: &mut Vec<Batches>,
    in_cluster: bool,
) -> Result<(), IoFailure> {
    // The checkpoint has no high watermark for a new replica, or for the only ISR member.
    let is_replica = in_cluster || plan.stored.as_ref().is_some_and(|stored| stored.high_watermark.is_some());
    // A power loss leaves segments ahead of a cached journal too. A replica may then have fetched the records before
    // the held ones again, from a leader that no longer has those.
    let may_have_refetched = is_replica && plan.trust == Trust::Unclean && dir.past.may_have_holes();
    let is_replaced = match &plan.comparison {
        Some(Comparison { fit: Fit::Ahead, .. }) if may_have_refetched => false,
        Some(comparison) => comparison.fit != Fit::Exact && plan.trust != Trust::Outdated,
        None => true,
    };
    // Nothing shows that an empty directory is the one that the file continues.
    if held.id.is_aside && !(is_replaced && partition.on_disk.iter().any(|segment| segment.bytes > 0)) {
        return Ok(());
    }
    let (stored, batches) = match held.read(&dir.io).await {
        Ok(read) => read,
        Err(ReadError::Io(failure)) => return Err(failure),
        Err(_) if held.id.is_aside => return Ok(()),
        Err(damage) => {
            plan.conflict = Some(conflict(partition, held, damage));
            return Ok(());
        }
    };
    // Skip the file if retention has deleted the part of the log that it continues.
    let start = batches.first.map_or(Offset::MAX, |first| first.base_offset).min(stored.synced.end());
    if held.id.is_aside && partition.on_disk.first().is_some_and(|first| first.base() > start) {
        return Ok(());
    }
    // The held file may have been written with an outdated checkpoint. Prefer the latest one if it has
    // been restored.
    let latest = dir.past.checkpoints.of_held.get(&(partition.id, held.id.generation));
    // An amendment may have made the held file's entry the later one.
    let is_later = |it: &&Stored| it.synced.end() >= stored.synced.end() && it.log_start >= stored.log_start;
    let latest =
        latest.filter(is_later).filter(|it| it.truncated_below == [0, 0] && !stored.identity.is_truncating);
    let stored = latest.cloned().unwrap_or(stored);
    let claim = Claim::new(&stored, batches, Trust::Unclean);
    let mut comparison = partition.segments(&dir.io).compare(&claim).await?;
    let is_journal_replayed = plan.mismatch.is_none() && !plan.journaled.is_empty();
    let mut others = applied_batches.iter().chain(is_journal_replayed.then_some(&plan.journaled));
    if let offset @ Some(_) = others.find_map(|other| claim.batches.diverges_from(other)) {
        comparison.fit = Fit::Diverged { offset };
    }
    let is_conflict = !comparison.fit.allows_replay() && !held.id.is_aside;
    let has_moved = held.dir != dir.path && plan.has_moved_since(&stored, claim.batches.end);
    if is_conflict && has_moved {
        let (aside, _) = held.rename(&dir.io, true).await?;
        tracing::warn!(
            event = "journal_held",
            "The journal's records of {} are not replayed: the partition has moved to {} since. They are kept in {}",
            partition.name,
            dir.path.display(),
            aside.path().display()
        );
        return Ok(());
    }
    let may_hide = comparison.may_hide_segments(claim.batches.end.max(stored.synced.end()));
    if !comparison.fit.allows_replay() || held.id.is_aside && (comparison.has_gap || may_hide) {
        if is_conflict {
            plan.conflict.get_or_insert_with(|| conflict(partition, held, comparison.fit));
        }
        return Ok(());
    }
    let (end, skipped_from) = (claim.batches.end, comparison.skipped_from);

    if applied_batches.is_empty() && !is_journal_replayed && !has_moved {
        // The directory's own checkpoint may describe a log that temporarily replaced this one.
        plan.skips_journal = true;
        let is_later = |own: &Stored| own.identity.anchor.is_some() && own.synced.end() > stored.synced.end();
        plan.has_later_checkpoint = plan.comparison.as_ref().is_some_and(|own| own.is_anchored)
            && plan.stored.as_ref().is_some_and(is_later);
        (plan.stored, plan.trust, plan.comparison) = (Some(stored), Trust::Unclean, Some(comparison));
        (plan.is_held, plan.journal_start) = (true, claim.batches.first.map(|first| first.follows));
    }
    plan.applied.push(Applied { held: held.clone(), end, skipped_from });
    applied_batches.push(claim.batches);
    Ok(())
}

/// Compares the directory, and assumes a match on a read error. An unreadable segment then fails only its own
/// partition, when it is used.
async fn compare_or_trust(segments: &Segments, claim: &Claim) -> Comparison {
    segments.compare(claim).await.unwrap_or_else(|failure| {
        tracing::warn!("Failed to compare {} with its checkpoint: {failure}", segments.directory.display());
        Comparison::of(Fit::Exact, true)
    })
}

fn conflict(partition: &Partition, held: &Held, why: impl std::fmt::Display) -> Corruption {
    let mut dirs = vec![held.dir.display().to_string()];
    dirs.extend(partition.path.parent().filter(|own| *own != held.dir).map(|own| own.display().to_string()));
    let what = format!(
        "directory and journal disagree: {why}. What the broker had stored of it is kept in {}. Stop the broker, and put the original \
         directory back, or choose a side with: thalweg recover {}",
        held.path().display(),
        dirs.join(" ")
    );
    Corruption::of_file(partition.path.clone(), what)
}

fn report_aside(partition: &Partition, held: &Held, plan: &Plan) {
    let why = if partition.is_refused || plan.conflict.is_some() {
        ": the partition is offline"
    } else if plan.mismatch.is_some() {
        ": Kafka has changed the partition after an unclean shutdown of Thalweg, and its directory is served"
    } else {
        " for the offsets below its first segment, whose own segment is missing"
    };
    tracing::warn!(
        event = "journal_held",
        "The journal's records of {} are not replayed{why}. They are kept in {}. To see both sides, run: thalweg recover {}",
        partition.name,
        held.path().display(),
        held.dir.display()
    );
}
