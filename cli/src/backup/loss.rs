//! Finds records of the previous backup that the broker has lost, so that an update does not destroy their only copy.
//!
//! Retention and `DeleteRecords` raise the log start offset, and compaction keeps the log end offset. None of them is a loss.
//! Neither is a deleted or recreated topic, which is [kept](super::deleted), or a reassigned partition, but only
//! the metadata distinguishes those from a lost one. After the restore of an older backup, which the [lineage](super::lineage)
//! shows, none of that is evidence of a deletion: the broker must then still have the backup's last batch. A topic that a
//! restore has replaced with another one of the same name is kept like a deleted one.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;

use thalweg_engine_core::format::names::{FileStage, SegmentFile};
use thalweg_engine_core::format::offset_checkpoint::CLEANER_FILE_NAME;
use thalweg_engine_core::format::topic_id;
use thalweg_metadata::{METADATA_TOPIC, MetadataImage, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

use super::last_batch::{self, LastBatch};
use super::manifest::{self, Manifest, segment_sizes};
use super::source::{self, Partition, Segment, Source};
use super::{Result, batches, deleted, files, log_dir, partition};

/// One message for each partition in which `source` lacks records that the backup in `dir` has.
pub(super) fn find(source: &Source, dir: &Path, manifest: &Manifest) -> Result<Vec<String>> {
    let log = source.partitions.iter().find(|partition| partition.cut.topic == METADATA_TOPIC);
    // A damaged metadata log is reported later, when it is copied.
    let image = batches::metadata(log, &source.identity).ok();
    let by_name: HashMap<String, &Partition> =
        source.partitions.iter().map(|it| (it.cut.name(), it)).collect();
    let version = manifest.version();
    let mut losses = if source.has_metadata { Vec::new() } else { missing(source, manifest) };
    let mut replaced = deleted::find(source, dir, manifest)?;
    replaced.retain(|topic| source.version.is_replaced_since(&version, topic));
    for (name, files) in
        manifest.partitions.iter().filter(|(name, _)| !replaced.contains(manifest::topic_of(name)))
    {
        let (partition, dir, sizes) = (by_name.get(name).copied(), dir.join(name), segment_sizes(files));
        let mut loss = partition.map_or(Ok(None), |it| in_same_topic(it, &dir, &sizes, image.as_ref()))?;
        if loss.is_none() && !source.version.continues(&version, manifest::topic_of(name)) {
            loss = after_rewind(partition, &dir, &sizes)?;
        }
        // Only the ids tell the directories of two programs apart.
        if source.is_library()
            && partition.is_some_and(|it| source::stored_id(&dir).is_ok_and(|id| id != it.stored_id))
        {
            loss = Some(
                "has another id than in the backup: it was created again, or this is another directory"
                    .to_owned(),
            );
        }
        losses.extend(loss.map(|loss| format!("{name} {loss}.")));
    }
    Ok(losses)
}

/// Describes what `partition` lacks of the backup's log in `dir`, unless that is of another topic of the same name.
fn in_same_topic(
    partition: &Partition,
    dir: &Path,
    sizes: &BTreeMap<i64, u64>,
    image: Option<&MetadataImage>,
) -> Result<Option<String>> {
    let cut = &partition.cut;
    let is_other = |id: Option<_>| {
        topic_id::format(id.unwrap_or_else(|| topic_id::from_name(&cut.topic))) != cut.topic_id
    };
    if !dir.is_dir() || source::stored_id(dir).is_ok_and(is_other) {
        return Ok(None);
    }
    let end = end_offset(sizes);
    if cut.log_end < end {
        return Ok(Some(format!("ends at offset {}, but at {end} in the backup", cut.log_end)));
    }
    if !is_compacted(partition, image)
        && let Some((first, last)) = first_difference(partition, dir, sizes)?
        && !is_in_first_pass(partition)
    {
        return Ok(Some(format!("lacks records that the backup has at offsets {first} to {last}")));
    }
    let has_diverged = last_batch::find(partition, dir, sizes)? == LastBatch::Other;
    Ok(has_diverged.then(|| format!("has another record than the backup at offset {}", end - 1)))
}

/// Describes what may be lost of the backup's log in `dir`, whose topic was restored from an older backup.
fn after_rewind(
    partition: Option<&Partition>,
    dir: &Path,
    sizes: &BTreeMap<i64, u64>,
) -> Result<Option<String>> {
    let last = partition.map(|partition| last_batch::find(partition, dir, sizes)).transpose()?;
    let is_kept = matches!(last, Some(LastBatch::Same | LastBatch::Compacted));
    Ok((!is_kept && sizes.values().any(|bytes| *bytes > 0)).then(|| {
        let last = end_offset(sizes) - 1;
        format!(
            "lacks the record that the backup has at offset {last}, and an older backup has been restored"
        )
    }))
}

/// A backup ends with an empty segment at the log end offset.
fn end_offset(sizes: &BTreeMap<i64, u64>) -> i64 {
    sizes.last_key_value().map_or(0, |(base_offset, _)| *base_offset)
}

/// One message for each partition that has records in the backup but is missing from `source`.
fn missing(source: &Source, manifest: &Manifest) -> Vec<String> {
    let present: HashSet<String> = source.partitions.iter().map(|partition| partition.cut.name()).collect();
    let has_records = |files| segment_sizes(files).values().any(|bytes| *bytes > 0);
    let missing =
        manifest.partitions.iter().filter(|(name, files)| !present.contains(*name) && has_records(files));
    let describe = |(name, _)| {
        if source.is_library() {
            return format!("{name} is missing: it was deleted or lost.");
        }
        format!(
            "{name} is missing. A cluster member can tell whether it was deleted, reassigned or lost only while it runs and is ready, \
             so update the backup then."
        )
    };
    missing.map(describe).collect()
}

fn is_compacted(partition: &Partition, image: Option<&MetadataImage>) -> bool {
    let topic = partition.cut.topic.as_str();
    partition.cut.cleaned > 0
        || [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&topic)
        || image.and_then(|image| image.topic(topic)).is_some_and(|topic| topic.config.log.compact)
}

/// Whether the files show an unfinished first compaction. The metadata is not enough, because the cleanup
/// policy may be a broker default.
fn is_in_first_pass(partition: &Partition) -> bool {
    let Some(dir) = partition.segments.first().and_then(|segment| segment.path.parent()) else {
        return false;
    };
    let is_replacement = |name: &String| {
        SegmentFile::parse(name)
            .is_some_and(|file| matches!(file.stage, FileStage::Cleaned | FileStage::Swap))
    };
    let listed = log_dir::read_offsets(dir.parent().unwrap_or(dir), CLEANER_FILE_NAME).unwrap_or_default();
    files::list(dir).is_ok_and(|names| names.iter().any(is_replacement))
        || listed
            .iter()
            .any(|it| (&it.topic, it.partition) == (&partition.cut.topic, partition.cut.partition))
}

/// The first and last offset of the first segment in `dir` whose last batch is not at the expected position
/// in `partition`.
///
/// The two logs may be split into segments differently. Starting at a common base offset, their bytes must be
/// identical.
fn first_difference(
    partition: &Partition,
    dir: &Path,
    sizes: &BTreeMap<i64, u64>,
) -> Result<Option<(i64, i64)>> {
    let segments = &partition.segments;
    let indexes: HashMap<i64, usize> = segments.iter().map(|segment| segment.base_offset).zip(0..).collect();
    // The segments of `partition` from the last common base offset on, and the position in them.
    let mut cursor: Option<(&[Segment], u64)> = None;
    for ((&base_offset, &bytes), &next_base) in sizes.iter().zip(sizes.keys().skip(1)) {
        cursor = indexes.get(&base_offset).map(|index| (&segments[*index..], 0)).or(cursor);
        let Some((rest, position)) = &mut cursor else { continue };
        if next_base > partition.cut.log_start
            && let Some((at, header)) = partition::last_header(dir, base_offset)
            && !has_bytes(rest, *position + at, &header)?
        {
            return Ok(Some((base_offset, next_base - 1)));
        }
        *position += bytes;
    }
    Ok(None)
}

/// Whether the concatenated `segments` have `expected` at `position`.
fn has_bytes(segments: &[Segment], mut position: u64, expected: &[u8]) -> Result<bool> {
    for segment in segments {
        if position + expected.len() as u64 <= segment.bytes {
            return Ok(segment.read_exactly(position, expected.len())? == expected);
        }
        let Some(after) = position.checked_sub(segment.bytes) else { break };
        position = after;
    }
    Ok(false)
}
