//! The partitions that recovery has found behind a broken or duplicate symbolic link.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use thalweg_engine_format::format::names::{DirectoryStage, PartitionDirectory};
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::id::TopicPartition;

/// The partition directories that are offline, with the causes.
#[derive(Clone, Debug, Default)]
pub struct OfflineLinks(pub Arc<BTreeMap<PathBuf, String>>);

impl OfflineLinks {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether any offline directory belongs to a live partition, and not to a removed or stray log.
    pub fn has_live_partition(&self) -> bool {
        let mut parsed =
            self.0.keys().filter_map(|path| PartitionDirectory::parse(path.file_name()?.to_str()?));
        parsed.any(|parsed| matches!(parsed.stage, DirectoryStage::Live))
    }

    /// Checks that no broken link keeps the partition offline.
    ///
    /// # Errors
    /// The cause, if the partition has an offline directory in any log directory.
    pub fn check(&self, name: &TopicPartition) -> Result<(), IoFailure> {
        match self.0.iter().find(|(directory, _)| directory.ends_with(name.to_string())) {
            Some((directory, cause)) => {
                Err(IoFailure::new("open", directory, io::Error::other(cause.clone())))
            }
            None => Ok(()),
        }
    }
}
