//! Checks and marks the directory, with blocking calls.

use std::fs::File;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use thalweg_engine_core::error::{IoContext, IoFailure};
use thalweg_engine_core::format::names::{DirectoryStage, PartitionDirectory, SegmentFileKind};
use thalweg_engine_core::format::{meta_properties, partition_metadata};
use thalweg_engine_core::handover::{
    ENGINE_MARK_NAME, GUARD_NAME, INCOMPLETE_NAME, KRAFT_MARK_NAME, MEMBER_BACKUP_MARK_NAME,
    METADATA_LOG_NAME, MULTIPLE_DIRS_MARK_NAME,
};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::io::privacy::FILE_MODE;
use thalweg_engine_core::journal::sidecar::HeldId;
use thalweg_engine_core::remote_part;

use super::Error;

/// Accepts a directory that no broker has used, and that of a standalone Thalweg broker. Appends to a cluster member's
/// logs would make them diverge from their replicas.
pub(super) fn check_is_standalone(dir: &Path) -> Result<(), Error> {
    let (names, metadata) = (list(dir)?, list(&dir.join(METADATA_LOG_NAME))?);
    let has = |name: &str| names.iter().any(|entry| entry == name);
    let is_move = |name: &String| {
        PartitionDirectory::parse(name)
            .is_some_and(|parsed| matches!(parsed.stage, DirectoryStage::Future(_)))
    };
    let has_identity = has(meta_properties::FILE_NAME);
    let has_metadata_log = metadata.iter().any(|name| name == partition_metadata::FILE_NAME);
    let why = if dir.join(INCOMPLETE_NAME).is_dir() {
        "a backup or a restore into it was interrupted"
    } else if remote_part::find(dir, false).is_some() {
        "the oldest records of a log are only in remote storage"
    } else if [KRAFT_MARK_NAME, GUARD_NAME, MEMBER_BACKUP_MARK_NAME].into_iter().any(has) {
        "it belongs to a member of a cluster"
    } else if metadata.iter().any(|name| name == "quorum-state") || has_identity && is_from_kafka(dir)? {
        "Apache Kafka has used it"
    } else if has(MULTIPLE_DIRS_MARK_NAME) {
        "it is one of several log directories of a broker"
    } else if has_identity && !has_metadata_log || names.iter().any(is_move) {
        "it belongs to a member of a cluster, or is one of several log directories of a broker"
    } else {
        return Ok(());
    };
    Err(Error::Unusable(format!(
        "the engine does not open {}, because {why}. Use it through its broker, or choose another directory",
        dir.display()
    )))
}

/// Refuses a directory in which another program's files are named like a log's. Recovery would take their content for a torn write,
/// and move it aside. A broker's logs may lack their `partition.metadata`, and it has adopted them already.
pub(super) fn check_has_no_foreign_log(dir: &Path) -> Result<(), Error> {
    let names = list(dir)?;
    if names.iter().any(|name| name == meta_properties::FILE_NAME) {
        return Ok(());
    }
    let is_live = |name: &&String| {
        PartitionDirectory::parse(name).is_some_and(|parsed| matches!(parsed.stage, DirectoryStage::Live))
    };
    for log in names.iter().filter(is_live).map(|name| dir.join(name)) {
        if !log.is_dir() || log.join(partition_metadata::FILE_NAME).exists() {
            continue;
        }
        for name in list(&log)? {
            let (Some(base_offset), path) = (SegmentFileKind::Log.live_offset(&name), log.join(name)) else {
                continue;
            };
            let mut head = Vec::new();
            File::open(&path).and_then(|file| file.take(8).read_to_end(&mut head)).context("read", &path)?;
            if !may_begin_segment(&head, base_offset) {
                return Err(Error::Unusable(format!(
                    "the engine does not open {}, because {} is named like a segment of a log, but is none. Move {} elsewhere, \
                     or give the engine a directory of its own",
                    dir.display(),
                    path.display(),
                    log.display()
                )));
            }
        }
    }
    Ok(())
}

/// Whether the first bytes of a file are preallocated space, or the offset of a batch in the segment at `base_offset`.
fn may_begin_segment(head: &[u8], base_offset: i64) -> bool {
    let is_within =
        |offset| (0..=i64::from(i32::MAX)).contains(&i64::from_be_bytes(offset).saturating_sub(base_offset));
    head.iter().all(|byte| *byte == 0) || head.try_into().is_ok_and(is_within)
}

/// Durably tells the directory's broker, if it has one, that any log may get records. The broker would otherwise finish an
/// interrupted topic deletion, and remove them.
pub(super) fn mark_for_broker(dir: &Path) -> Result<(), IoFailure> {
    if list(&dir.join(METADATA_LOG_NAME))?.is_empty() {
        return Ok(());
    }
    let path = dir.join(ENGINE_MARK_NAME);
    let create = || {
        File::options().write(true).create(true).truncate(true).mode(FILE_MODE).open(&path)?.sync_all()?;
        File::open(dir)?.sync_all()
    };
    create().context("create", &path)
}

fn is_from_kafka(dir: &Path) -> Result<bool, IoFailure> {
    let path = dir.join(meta_properties::FILE_NAME);
    let bytes = std::fs::read(&path).context("read", path)?;
    Ok(meta_properties::has_date_comment(&bytes))
}

/// The files with records that recovery could not apply to their logs.
pub(super) fn held_files(dir: &Path) -> Result<impl Iterator<Item = (PartitionId, PathBuf)>, IoFailure> {
    let held =
        |name: String| Some((HeldId::parse(&name).filter(|held| !held.is_aside)?.partition, dir.join(name)));
    Ok(list(dir)?.into_iter().filter_map(held))
}

/// The names in a directory; none if it does not exist.
fn list(dir: &Path) -> Result<Vec<String>, IoFailure> {
    let name = |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    match std::fs::read_dir(dir).and_then(|entries| entries.map(|entry| entry.map(name)).collect()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.context("list", dir),
    }
}
