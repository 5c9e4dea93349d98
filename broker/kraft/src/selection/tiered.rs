//! Finds logs whose oldest records Kafka has moved to remote storage (KIP-405).
//!
//! Recovery starts a log at its first local segment, and a clean shutdown stores that offset. Kafka would
//! then treat the remote segments below it as deleted, and remove them. Topic settings are available only
//! after recovery, so such logs are detected from their files.

use std::fs;
use std::path::{Path, PathBuf};

use thalweg_config::BrokerConfig;
use thalweg_engine::format::clean_shutdown::{self, CleanShutdown};
use thalweg_engine::format::names::{FileStage, PartitionDirectory, SegmentFile, SegmentFileKind};
use thalweg_engine::format::offset_checkpoint::{self, LOG_START_FILE_NAME};

/// The directory of a tiered log, whose log start offset is below its first segment. After a clean Kafka
/// shutdown, only a tiered log has such an offset. After a crash the offset may merely be outdated, so
/// `remote.log.storage.system.enable` decides.
pub(super) fn find_log(config: &BrokerConfig, dirs: &[PathBuf]) -> Option<PathBuf> {
    let setting = config.properties.get("remote.log.storage.system.enable");
    let is_enabled = setting.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    let may_be_tiered =
        |dir: &&PathBuf| marker_in(dir).map_or(is_enabled, |marker| marker.is_written_by_kafka());
    dirs.iter().filter(may_be_tiered).find_map(|dir| find_in(dir))
}

fn marker_in(dir: &Path) -> Option<CleanShutdown> {
    clean_shutdown::decode(&fs::read(dir.join(clean_shutdown::FILE_NAME)).ok()?)
}

/// Searches one log directory. Unreadable files are skipped, because recovery reports them.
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
