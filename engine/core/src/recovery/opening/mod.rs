//! Opens each partition's log as its [`Plan`] says, before the journals are replayed.
//!
//! | module | gives the log its state from |
//! |---|---|
//! | `source` | chooses one of the next two |
//! | `checkpointed` | a checkpoint of Thalweg's, and the segments after it |
//! | `adopt` | the directory's own files, as Kafka would |
//! | `remote_part` | adds the part in remote storage |
//!
//! These change no file of the log. `loss` then reports what it lacks, and `overlap` removes what the replay must not meet.

mod adopt;
mod checkpointed;
mod loss;
mod overlap;
mod remote_part;
mod source;

use thalweg_engine_format::state::seed::{LogSeed, SegmentSeed};
use thalweg_engine_format::state::{LogPosition, Transactions};
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::IoFailure;

use super::derived::Findings;
use super::directory::{Directory, reason_of_refusal};
use super::inventory::Partition;
use super::logs::{Logs, Notes};
use super::loss::Losses;
use super::reconciliation::Plan;
use super::scan::{TrailingBytes, scan_from};
use super::stale::StaleFiles;

/// One log while it gets its state.
struct Opening<'a> {
    dir: &'a Directory,
    partition: &'a Partition,
    plan: &'a Plan,
    seed: LogSeed,
    notes: Notes,
    /// Whether Kafka's offset checkpoints describe another log of this name.
    ignores_kafkas_offsets: bool,
}

/// Adds the partition's log to `logs`. `is_tiered` is whether the broker has tiered storage.
pub(super) async fn open(
    dir: &Directory,
    (mut partition, plan): (Partition, Plan),
    (is_tiered, in_cluster): (bool, bool),
    logs: &mut Logs,
    losses: &mut Losses,
    stale: &mut StaleFiles,
) -> Result<(), IoFailure> {
    let (id, name) = (Some(partition.id), Some(partition.name.clone()));
    let seed = LogSeed { id, name, directory: partition.path.clone(), ..LogSeed::default() };
    if let Some(conflict) = plan.conflict {
        tracing::error!(event = "partition_conflict", "Partition {} is offline: {conflict}", partition.name);
        // The held file is the evidence, from which the next recovery finds the conflict again.
        let notes = Notes { is_evidence_saved: true, ..Notes::default() };
        logs.open(LogSeed { corruption: Some(conflict), ..seed }, notes);
        return Ok(());
    }
    let mut opening = Opening::begin(dir, &partition, &plan, seed).await?;
    opening.load().await?;
    // A crash may prevent the deletion of the arrival file, which must not override the new checkpoint then.
    opening.seed.moves = opening.seed.moves.max(partition.arrival_moves);
    let remote_start = opening.recover_remote_part(is_tiered).await?;
    stale.add_stray_snapshots(&partition, remote_start.map(|start| start..=opening.seed.start()));
    if partition.is_refused {
        opening.seed.corruption = Some(reason_of_refusal(&dir.io, &partition.path).await?);
    } else if opening.seed.corruption.is_none() {
        if opening.report_mismatch().await? {
            losses.note_incomplete(dir, &[partition.id]).await?;
        }
        if remote_start.is_none() {
            opening.report_trimmed(in_cluster).await?;
        }
    }
    let Opening { seed, notes, .. } = opening;
    if seed.corruption.is_none() {
        overlap::keep_unexplained_segments(dir, &mut partition, &seed, &plan).await?;
        if plan.comparison.as_ref().is_some_and(|comparison| comparison.has_truncated_batches) {
            overlap::finish_truncation(logs.volume(), &mut partition, &seed).await?;
        }
    }
    logs.open(seed, Notes { found: partition.on_disk, ..notes });
    Ok(())
}

impl<'a> Opening<'a> {
    async fn begin(
        dir: &'a Directory,
        partition: &'a Partition,
        plan: &'a Plan,
        mut seed: LogSeed,
    ) -> Result<Opening<'a>, IoFailure> {
        let (findings, aborted) = Findings::read(&dir.io, &partition.path, &partition.files).await?;
        let notes = Notes {
            last_deleted: partition.last_deleted,
            last_indexed_abort: aborted.iter().map(|one| one.last_offset).max().map(Offset::new),
            skips_journal: plan.skips_journal,
            is_evidence_saved: partition.is_refused,
            findings,
            ..Notes::default()
        };
        seed.transactions = Transactions::recovered([], aborted, []);
        tracing::debug!(
            "{}: {:?}, {:?}",
            partition.path.display(),
            plan.stored.as_ref().map(|it| (it.synced, it.may_exceed_journal, it.log_start, it.identity)),
            plan.comparison
        );

        Ok(Opening { dir, partition, plan, seed, notes, ignores_kafkas_offsets: false })
    }

    async fn scan(
        &mut self,
        on_disk: &[SegmentSeed],
        from: LogPosition,
        trailing: TrailingBytes,
    ) -> Result<(), IoFailure> {
        scan_from(&self.dir.io, &mut self.seed, on_disk, from, trailing, &mut self.notes.last_batch).await
    }
}
