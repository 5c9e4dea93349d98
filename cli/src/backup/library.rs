//! The directory of a program that uses the engine library. It has no `meta.properties` and no metadata log, and neither has its
//! backup, because the library refuses a directory with only the first.

use std::path::{Path, PathBuf};

use thalweg_engine_core::checkpoint::BASE_NAME;
use thalweg_engine_core::format::meta_properties::{self, MetaProperties, MetaVersion};
use thalweg_engine_core::handover::{ENGINE_MARK_NAME, MULTIPLE_DIRS_MARK_NAME};
use thalweg_lifecycle::backup::MEMBER_MARK_NAME;
use thalweg_metadata::METADATA_LOG;

use super::{Result, log_dir};

/// Stands for the missing file. No file decodes to it, because this version requires both ids.
pub(super) const IDENTITY: MetaProperties =
    MetaProperties { version: MetaVersion::KRaft, cluster_id: None, node_id: None, directory_id: None };

/// The library writes the first of these, and a backup or a restore of its directory the second.
const OWN_NAMES: [&str; 2] = [BASE_NAME, ENGINE_MARK_NAME];

/// Whether only the library has used the directory, or the original of this backup.
pub(super) fn owns(dir: &Path) -> bool {
    let has = |name: &str| dir.join(name).symlink_metadata().is_ok();
    let of_broker = [meta_properties::FILE_NAME, METADATA_LOG, MULTIPLE_DIRS_MARK_NAME, MEMBER_MARK_NAME];
    OWN_NAMES.into_iter().any(has)
        && !of_broker.into_iter().any(has)
        && !log_dir::is_member(&[dir.to_owned()])
}

/// The directory's `meta.properties`, or [`IDENTITY`] for one of the library.
pub(super) fn identity_of(dir: &Path) -> Result<Option<MetaProperties>> {
    if owns(dir) { Ok(Some(IDENTITY)) } else { log_dir::identity(dir) }
}

/// The file whose owner and permissions new files get: `meta.properties`, or else one of the library.
pub(super) fn reference_file(dir: &Path) -> PathBuf {
    let own = OWN_NAMES.into_iter().find(|name| owns(dir) && dir.join(name).exists());
    dir.join(own.unwrap_or(meta_properties::FILE_NAME))
}
