//! Finds logs whose oldest records Kafka has moved to remote storage (KIP-405).
//!
//! Recovery starts a log at its first segment, and a clean shutdown stores that offset. Kafka would then take the remote segments
//! below it for deleted, and remove them. The topics' settings are known only after recovery, so the files have to tell.

use std::fs;
use std::path::{Path, PathBuf};

use thalweg_config::BrokerConfig;
use thalweg_engine::format::clean_shutdown;
use thalweg_engine::format::names::{FileStage, PartitionDirectory, SegmentFile, SegmentFileKind};
use thalweg_engine::format::offset_checkpoint::{self, LOG_START_FILE_NAME};

/// The directory of such a log. Without tiered storage, a log that starts below its first segment only has an outdated checkpoint.
pub(super) fn find_log(config: &BrokerConfig, dirs: &[PathBuf]) -> Option<PathBuf> {
    let is_enabled = |value: &&str| value.trim().eq_ignore_ascii_case("true");
    config.properties.get("remote.log.storage.system.enable").filter(is_enabled)?;
    dirs.iter().filter(|dir| !has_own_marker(dir)).find_map(|dir| find_in(dir))
}

fn has_own_marker(dir: &Path) -> bool {
    let marker = fs::read(dir.join(clean_shutdown::FILE_NAME)).unwrap_or_default();
    clean_shutdown::decode(&marker).is_some_and(|marker| !marker.is_kafkas)
}

/// Recovery reports the files that cannot be read.
fn find_in(dir: &Path) -> Option<PathBuf> {
    let starts = offset_checkpoint::decode(&fs::read(dir.join(LOG_START_FILE_NAME)).ok()?).ok()?;
    starts.into_iter().find_map(|start| {
        let log = dir.join(PartitionDirectory::live(&start.topic, start.partition).directory_name());
        (start.offset < first_base_offset(&log)?).then_some(log)
    })
}

fn first_base_offset(log: &Path) -> Option<i64> {
    let files =
        fs::read_dir(log).ok()?.filter_map(|entry| SegmentFile::parse(entry.ok()?.file_name().to_str()?));
    let segments = files.filter(|file| file.kind == SegmentFileKind::Log && file.stage == FileStage::Live);
    segments.map(|segment| segment.base_offset).min()
}
