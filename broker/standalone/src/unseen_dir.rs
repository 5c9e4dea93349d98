//! Refuses to create a log again that may be in a log directory which the broker does not see. Its offsets would be assigned twice.

use std::path::PathBuf;

use thalweg_engine_core::handover::MULTIPLE_DIRS_MARK_NAME;
use thalweg_lifecycle::Identity;
use thalweg_metadata::MetadataImage;

/// Why the broker does not start.
#[derive(Debug, thiserror::Error)]
pub enum UnseenDirError {
    #[error(
        "{} has no meta.properties, other log.dirs have one, and {missing}. If it is a disk that is not mounted, \
         mount it. If the directory is new or its data is lost, copy meta.properties into it from another log directory", dir.display()
    )]
    Unidentified { dir: PathBuf, missing: String },
    #[error(
        "this broker has had {count} log directories, log.dirs lists fewer, and {missing}. List all of them in log.dirs. If one is \
         lost, and its partitions are to start empty, delete the file {MULTIPLE_DIRS_MARK_NAME} in each of the others"
    )]
    Unlisted { count: usize, missing: String },
}

/// The sign of a log directory that the broker has had, and does not see now.
pub(crate) enum UnseenDir {
    /// This directory lacks `meta.properties` although others have it, so it may be a disk that is not mounted.
    Unidentified(PathBuf),
    /// The last start has had this many directories, and `log.dirs` lists fewer.
    Unlisted(usize),
}

impl UnseenDir {
    pub(crate) fn of(identity: &Identity) -> Option<UnseenDir> {
        let unlisted = || identity.marks.more_dirs.map(UnseenDir::Unlisted);
        identity.unidentified_dirs().into_iter().next().map(UnseenDir::Unidentified).or_else(unlisted)
    }

    /// The refusal of a start that has found no metadata log.
    pub(crate) fn may_have_metadata(self) -> UnseenDirError {
        self.may_have("the metadata log")
    }

    /// Refuses the start if a partition of the image has no log.
    pub(crate) fn check_logs(self, image: &MetadataImage) -> Result<(), UnseenDirError> {
        let missing =
            image.topics().find_map(|topic| Some((&topic.name, topic.missing_logs(0).next()?.index)));
        missing.map_or(Ok(()), |(topic, index)| Err(self.may_have(&format!("partition {topic}-{index}"))))
    }

    fn may_have(self, log: &str) -> UnseenDirError {
        let missing = format!("{log} was not found in any log directory");
        match self {
            UnseenDir::Unidentified(dir) => UnseenDirError::Unidentified { dir, missing },
            UnseenDir::Unlisted(count) => UnseenDirError::Unlisted { count, missing },
        }
    }
}
