//! Refuses a start on the default log directory if the broker's data may be somewhere else, or if that directory has Kafka's data.
//!
//! It only lists directories. Data is never moved or adopted on a guess: the user names the directory.

use std::path::{Path, PathBuf};

use thalweg_config::BrokerConfig;
use thalweg_engine_core::format::meta_properties;

/// The default of Kafka, and of Thalweg 0.4.0 and its sample file.
const KAFKAS_DEFAULT: &str = "/tmp/kafka-logs";

/// Where a broker's data is if a default, a sample file, a package or a command of the manual has chosen the place, in any release.
const USUAL_DIRS: [&str; 6] = [
    KAFKAS_DEFAULT,
    "/tmp/kraft-combined-logs",
    "/tmp/thalweg",
    "/var/lib/thalweg",
    "/var/lib/thalweg/data",
    "/var/tmp/records",
];

/// A file that Kafka writes in every log directory that it has run on.
const KAFKA_CHECKPOINT: &str = "recovery-point-offset-checkpoint";

/// Why the broker needs `log.dirs`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DefaultDirError {
    #[error(
        "log.dirs is not set, and this user has no home directory for the default. Add a line such as \
         log.dirs=/var/lib/thalweg/data to server.properties"
    )]
    NoHome,
    #[error(
        "log.dirs is not set, and {found} holds a broker's data, which is not in the default directory {default}. To serve that data, \
         add the line log.dirs={found} to server.properties, or move the directory to the default while no broker runs. To use the \
         default without that data, add the line log.dirs={default}"
    )]
    Elsewhere { found: PathBuf, default: PathBuf },
    #[error(
        "log.dirs is not set, and both {found} and the default directory {default} hold a broker's data. See which has your topics, \
         and add the line log.dirs={default} or log.dirs={found} to server.properties"
    )]
    Both { found: PathBuf, default: PathBuf },
    #[error(
        "log.dirs is not set, and the default directory {0} holds the data of Apache Kafka. To adopt it, read docs/migrate.md, and \
         add the line log.dirs={0} to server.properties"
    )]
    Kafkas(PathBuf),
}

/// Which program has last been given a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Nothing,
    /// Only the ids that `kafka-storage.sh format` writes.
    Formatted,
    Kafka,
    Thalweg,
}

impl Content {
    /// A directory that cannot be listed is another user's, and counts as empty.
    fn of(dir: &Path) -> Content {
        let mut entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let is_own = |name: &[u8]| name.starts_with(b"thalweg-") || name.starts_with(b"thalweg.");
        if !dir.join(meta_properties::FILE_NAME).exists() {
            Content::Nothing
        } else if entries.any(|entry| is_own(entry.file_name().as_encoded_bytes())) {
            Content::Thalweg
        } else if dir.join(KAFKA_CHECKPOINT).exists() {
            Content::Kafka
        } else {
            Content::Formatted
        }
    }
}

pub(crate) fn check(config: &BrokerConfig) -> Result<(), DefaultDirError> {
    if config.names_log_dirs() {
        return Ok(());
    }
    let may_replace_kafka = config.is_kraft_node || config.properties.get("zookeeper.connect").is_some();
    let kafkas = may_replace_kafka.then_some(Path::new(KAFKAS_DEFAULT));
    check_among(&config.log_dirs[0], &USUAL_DIRS.map(Path::new), kafkas)
}

/// `kafkas` is where Kafka would have kept its data with the same file, if that file can be Kafka's.
fn check_among(default: &Path, usual: &[&Path], kafkas: Option<&Path>) -> Result<(), DefaultDirError> {
    if default.is_relative() {
        return Err(DefaultDirError::NoHome);
    }
    let content = Content::of(default);
    if content == Content::Kafka {
        return Err(DefaultDirError::Kafkas(default.to_owned()));
    }
    let own = usual.iter().copied().filter(|dir| Content::of(dir) == Content::Thalweg);
    let replaced = kafkas.filter(|dir| content != Content::Thalweg && Content::of(dir) != Content::Nothing);
    let is_other = |dir: &&Path| dir.canonicalize().ok() != default.canonicalize().ok();
    own.chain(replaced).find(is_other).map_or(Ok(()), |found| {
        let (found, default) = (found.to_owned(), default.to_owned());
        Err(match content {
            Content::Thalweg => DefaultDirError::Both { found, default },
            _ => DefaultDirError::Elsewhere { found, default },
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const THALWEG: &[&str] = &["meta.properties", KAFKA_CHECKPOINT, "thalweg-checkpoint.0"];
    const KAFKA: &[&str] = &["meta.properties", KAFKA_CHECKPOINT];
    const FORMATTED: &[&str] = &["meta.properties"];

    fn directory(files: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        files.iter().for_each(|name| std::fs::write(dir.path().join(name), "").unwrap());
        dir
    }

    fn verdict(default: &[&str], former: &[&str], may_replace_kafka: bool) -> &'static str {
        let (default, former) = (directory(default), directory(former));
        match check_among(default.path(), &[former.path()], may_replace_kafka.then_some(former.path())) {
            Ok(()) => "starts",
            Err(error @ DefaultDirError::Elsewhere { .. }) => {
                assert!(error.to_string().contains(&format!("log.dirs={} ", former.path().display())));
                "elsewhere"
            }
            Err(DefaultDirError::Both { .. }) => "both",
            Err(_) => "kafkas",
        }
    }

    #[test]
    fn data_in_a_former_default_is_never_replaced_by_an_empty_start() {
        for (default, refusal) in [(&[][..], "elsewhere"), (FORMATTED, "elsewhere"), (THALWEG, "both")] {
            assert_eq!(verdict(default, THALWEG, false), refusal);
            assert_eq!(verdict(default, &[], true), "starts");
        }
    }

    #[test]
    fn kafkas_data_is_not_adopted_from_a_directory_that_the_user_has_not_named() {
        assert_eq!(verdict(KAFKA, &[], false), "kafkas");
        assert_eq!(verdict(&[], KAFKA, false), "starts");
    }

    #[test]
    fn a_broker_with_kafkas_file_does_not_start_empty_beside_kafkas_data() {
        assert_eq!(verdict(&[], KAFKA, true), "elsewhere");
        assert_eq!(verdict(&[], FORMATTED, true), "elsewhere");
        assert_eq!(verdict(THALWEG, KAFKA, true), "starts");
    }

    #[test]
    fn a_former_default_may_be_a_link_to_the_default() {
        let (default, other) = (directory(THALWEG), directory(&[]));
        let link = other.path().join("link");
        std::os::unix::fs::symlink(default.path(), &link).unwrap();
        assert_eq!(check_among(default.path(), &[&link], Some(&link)), Ok(()));
    }

    #[test]
    fn a_user_without_a_home_directory_must_name_a_log_directory() {
        assert_eq!(check_among(Path::new("~/data"), &[], None), Err(DefaultDirError::NoHome));
    }
}
