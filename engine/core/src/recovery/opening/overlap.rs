//! Takes out of a partition's directory what is not part of its opened log, and what the replay would mistake or overwrite.

use std::collections::BTreeSet;

use thalweg_engine_format::format::names::FileKind;
use thalweg_engine_format::state::seed::LogSeed;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::error::{IoContext, IoFailure};
use thalweg_engine_io::small_file::{sync, unlink};
use thalweg_engine_log::volume::Volume;

use crate::recovery::directory::Directory;
use crate::recovery::inventory::Partition;
use crate::recovery::reconciliation::Plan;

/// Renames the segments that are not part of the log and may have the only copy of a batch, because a replay would
/// overwrite or delete them: those with unknown batches or with ones that are torn in the journal, and those that the
/// scan has skipped as overlapping.
pub(super) async fn keep_unexplained_segments(
    dir: &Directory,
    partition: &mut Partition,
    seed: &LogSeed,
    plan: &Plan,
) -> Result<(), IoFailure> {
    let unexplained = plan.comparison.iter().flat_map(|it| it.unexplained.iter().chain(&it.only_copies));
    let is_in_log = |base_offset: Offset| {
        base_offset == seed.active()
            || seed.segments.binary_search_by_key(&base_offset, |it| it.base()).is_ok()
    };
    let inside = seed.segments.first().map_or(seed.active(), |first| first.base())..seed.active();
    let found = partition.on_disk.iter().map(|segment| segment.base());
    let skipped = found.filter(|base_offset| inside.contains(base_offset));
    let later: BTreeSet<Offset> =
        unexplained.copied().chain(skipped).filter(|base_offset| !is_in_log(*base_offset)).collect();
    for base_offset in &later {
        dir.keep_as_torn(&FileKind::Log.path_at(&partition.path, *base_offset)).await?;
        dir.remove_indexes(&partition.path, *base_offset).await?;
    }
    partition.on_disk.retain(|segment| !later.contains(&segment.base()));
    if later.is_empty() { Ok(()) } else { sync(&dir.io, &partition.path).await }
}

/// Durably removes what follows the end of `seed`. This precedes the replay: once a replayed batch is in its segment, the next
/// recovery could not tell the truncated batches after it from appended ones.
pub(super) async fn finish_truncation(
    volume: &Volume,
    partition: &mut Partition,
    seed: &LogSeed,
) -> Result<(), IoFailure> {
    for later in
        partition.on_disk.extract_if(.., |segment| segment.base() > seed.active()).collect::<Vec<_>>()
    {
        for kind in FileKind::ALL {
            unlink(volume.io(), &kind.path(&partition.path, later.base_offset)).await?;
        }
    }
    if let (Some(file), Some(kept)) = (partition.on_disk.last_mut(), seed.segments.last())
        && file.base() == seed.active()
    {
        let path = FileKind::Log.path(&partition.path, file.base_offset);
        volume.truncate_unshared(&path, kept.bytes).await?.sync().await.context("sync", &path)?;
        file.bytes = kept.bytes;
    }
    sync(volume.io(), &partition.path).await
}
