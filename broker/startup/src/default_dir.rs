//! Refuses a start on the default log directory if the broker's data may be somewhere else, or if that directory has Kafka's data.
//! It also refuses an empty start on a named directory after a move of the data that has gone wrong.
//!
//! Data is never moved or adopted on a guess: the user names the directory. The check only reads. A broker that it has refused leaves
//! a note of where the data was, because the next start may not see it any more: a reboot has emptied `/tmp`, or another user has moved it.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use thalweg_config::{BrokerConfig, default_log_dir};
use thalweg_engine_core::format::meta_properties;

/// The default of Kafka, and of Thalweg 0.4.0 and its sample file.
const KAFKAS_DEFAULT: &str = "/tmp/kafka-logs";

/// The directory of the packages, which messages advise too.
const LASTING_DIR: &str = "/var/lib/thalweg/data";

/// Where a broker's data is if a default, a sample file, a package or a command of the manual has chosen the place, in any release.
const USUAL_DIRS: [&str; 6] = [
    KAFKAS_DEFAULT,
    "/tmp/kraft-combined-logs",
    "/tmp/thalweg",
    "/var/lib/thalweg",
    LASTING_DIR,
    "/var/tmp/records",
];

/// A file that Kafka writes in every log directory that it has run on.
const KAFKA_CHECKPOINT: &str = "recovery-point-offset-checkpoint";

/// The note of a refused start, beside the default directory. Its content is the path at which that start has found the data.
const NOTE_NAME: &str = "data-was-found-at";

/// Why the broker needs `log.dirs`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DefaultDirError {
    #[error(
        "log.dirs is not set, and this user has no home directory for the default. Add a line such as log.dirs={0} to \
         server.properties"
    )]
    NoHome(PathBuf),
    #[error(
        "log.dirs is not set, and {found} holds a broker's data, and is not the default directory {default}. To serve that data, \
         add the line log.dirs={found} to server.properties, or move the directory as \"The data directory\" in \
         docs/operate.md shows. To use the default without that data, add the line log.dirs={default}"
    )]
    Elsewhere { found: PathBuf, default: PathBuf },
    #[error(
        "log.dirs is not set, and both {found} and the default directory {default} hold a broker's data. If a move was \
         interrupted, either may have only a part of the records, so compare their sizes with du. Then add the line log.dirs={found} \
         or log.dirs={default} to server.properties"
    )]
    Both { found: PathBuf, default: PathBuf },
    #[error(
        "log.dirs is not set, and the default directory {0} holds the data of Apache Kafka. To adopt it, read docs/migrate.md, and \
         add the line log.dirs={0} to server.properties"
    )]
    Kafkas(PathBuf),
    #[error(
        "log.dirs is not set, and {found} may hold a broker's data, but this user cannot read it. To serve that data, give it to this \
         user, and add the line log.dirs={found} to server.properties. To start without it, add the line log.dirs={default}"
    )]
    Unreadable { found: PathBuf, default: PathBuf },
    #[error(
        "log.dirs names {named}, which has no data, while {found} holds a broker's data. If you have moved it there, replace that \
         line with log.dirs={found}. To start without that data, name another directory"
    )]
    Moved { found: PathBuf, named: PathBuf },
    #[error(
        "log.dir names {named}, which has no data, while {found} holds a broker's data. The sample files of Kafka and of \
         Thalweg 0.4.0 override log.dir with that directory. Add the line log.dirs={found} or log.dirs={named} to server.properties"
    )]
    Overridden { found: PathBuf, named: PathBuf },
    #[error(
        "log.dirs is not set, and the data that an earlier start found in {found} is neither there nor in the default directory \
         {default}. If it was moved to another place, such as the home directory of root, move it to {default} and give it to this \
         user. To start without that data, delete {note}"
    )]
    Gone { found: PathBuf, default: PathBuf, note: PathBuf },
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

/// Checks that the broker would not start without its data. It comes before the directories are created, which may fail for a reason
/// that sends the user elsewhere.
///
/// # Errors
/// Where the data may be, and the line to add.
pub fn check_data_place(config: &BrokerConfig) -> Result<(), DefaultDirError> {
    if config.properties.names_log_dirs() {
        if config.properties.get("log.dirs").is_none() {
            check_not_overridden(&config.log_dirs, Path::new(KAFKAS_DEFAULT))?;
        }
        return match &config.log_dirs[..] {
            [named] => check_named(named, &default_log_dir()),
            _ => Ok(()),
        };
    }
    let may_replace_kafka = config.is_kraft_node || config.properties.get("zookeeper.connect").is_some();
    let kafkas = may_replace_kafka.then_some(Path::new(KAFKAS_DEFAULT));
    check_among(&config.log_dirs[0], &USUAL_DIRS.map(Path::new), kafkas)?;
    check_readable(&config.log_dirs[0], temporary_dirs())?;
    check_arrived(&config.log_dirs[0])
}

/// For a tool that is about to use the default directory. Unlike a start, it may use one that has data of its own.
///
/// # Errors
/// If the broker's data is somewhere else.
pub fn check_default_has_data(default: &Path) -> Result<(), DefaultDirError> {
    match check_among(default, &USUAL_DIRS.map(Path::new), None) {
        Err(error @ DefaultDirError::Elsewhere { .. }) => Err(error),
        _ => Ok(()),
    }
}

impl DefaultDirError {
    /// Records where the data is, for the next start. Without the note, that start is only checked less.
    pub fn leave_note(&self) {
        if let DefaultDirError::Elsewhere { found, default } = self
            && let Some(parent) = default.parent()
        {
            let path = found.as_os_str().as_encoded_bytes();
            let _ = std::fs::create_dir_all(parent).and_then(|()| std::fs::write(note_of(default), path));
        }
    }
}

/// Removes the note of a refused start if a broker now starts on `dirs`, and they include one of the two places in question.
pub fn settle_note(dirs: &[PathBuf]) {
    settle_note_of(&default_log_dir(), dirs);
}

fn settle_note_of(default: &Path, dirs: &[PathBuf]) {
    if noted(default).is_some_and(|found| dirs.iter().any(|dir| *dir == found || dir == default)) {
        // A note that stays is obeyed only while the default directory has no data.
        let _ = std::fs::remove_file(note_of(default));
    }
}

fn note_of(default: &Path) -> PathBuf {
    default.with_file_name(NOTE_NAME)
}

fn noted(default: &Path) -> Option<PathBuf> {
    Some(OsString::from_vec(std::fs::read(note_of(default)).ok()?).into())
}

fn check_readable<'p>(
    default: &Path,
    mut former: impl Iterator<Item = &'p Path>,
) -> Result<(), DefaultDirError> {
    let is_closed =
        |dir: &&Path| dir.read_dir().is_err_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied);
    let found = former.find(is_closed).filter(|_| Content::of(default) != Content::Thalweg);
    found.map_or(Ok(()), |found| {
        Err(DefaultDirError::Unreadable { found: found.to_owned(), default: default.to_owned() })
    })
}

fn check_arrived(default: &Path) -> Result<(), DefaultDirError> {
    let Some(found) = noted(default).filter(|_| Content::of(default) != Content::Thalweg) else {
        return Ok(());
    };
    Err(DefaultDirError::Gone { found, default: default.to_owned(), note: note_of(default) })
}

/// The usual directories from which an upgrade moves the data.
fn temporary_dirs() -> impl Iterator<Item = &'static Path> {
    USUAL_DIRS.into_iter().map(Path::new).filter(|dir| !dir.starts_with("/var/lib"))
}

/// Where `mv` puts each of those if its target `dir` exists.
fn moved_into(dir: &Path) -> impl Iterator<Item = PathBuf> {
    temporary_dirs().filter_map(Path::file_name).map(move |name| dir.join(name))
}

/// Where the data ends up if `mv` is aimed at the default directory or its parent, and misses.
fn near(default: &Path) -> impl Iterator<Item = PathBuf> {
    let parent = default.parent().into_iter();
    moved_into(default).chain(parent.flat_map(|parent| moved_into(parent).chain([parent.to_owned()])))
}

/// `log.dir` has had no effect beside the `log.dirs` of a former sample file, which has named `former`.
fn check_not_overridden(named: &[PathBuf], former: &Path) -> Result<(), DefaultDirError> {
    let is_empty = named.iter().all(|dir| Content::of(dir) == Content::Nothing);
    if is_empty && Content::of(former) == Content::Thalweg {
        return Err(DefaultDirError::Overridden { found: former.to_owned(), named: named[0].clone() });
    }
    Ok(())
}

/// A directory that has been formatted is meant to be new.
fn check_named(named: &Path, default: &Path) -> Result<(), DefaultDirError> {
    if Content::of(named) != Content::Nothing {
        return Ok(());
    }
    let mut places = Vec::from_iter(moved_into(named));
    if temporary_dirs().any(|former| former == named) {
        places.extend(
            [default, Path::new(LASTING_DIR)].into_iter().flat_map(|dir| near(dir).chain([dir.to_owned()])),
        );
    }
    let found = places.into_iter().find(|dir| Content::of(dir) == Content::Thalweg);
    found.map_or(Ok(()), |found| Err(DefaultDirError::Moved { found, named: named.to_owned() }))
}

/// `kafkas` is where Kafka would have kept its data with the same file, if that file can be Kafka's.
fn check_among(default: &Path, usual: &[&Path], kafkas: Option<&Path>) -> Result<(), DefaultDirError> {
    if default.is_relative() {
        let found = usual.iter().find(|dir| Content::of(dir) == Content::Thalweg);
        return Err(DefaultDirError::NoHome(found.map_or(LASTING_DIR.into(), |dir| dir.to_path_buf())));
    }
    let content = Content::of(default);
    if content == Content::Kafka {
        return Err(DefaultDirError::Kafkas(default.to_owned()));
    }
    let near = Vec::from_iter(near(default));
    let places = usual.iter().copied().chain(near.iter().map(PathBuf::as_path));
    let own = places.filter(|dir| Content::of(dir) == Content::Thalweg);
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

    fn fill(dir: &Path, files: &[&str]) {
        std::fs::create_dir_all(dir).unwrap();
        files.iter().for_each(|name| std::fs::write(dir.join(name), "").unwrap());
    }

    fn directory(files: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fill(dir.path(), files);
        dir
    }

    fn verdict(default: &[&str], former: &[&str], may_replace_kafka: bool) -> &'static str {
        let (home, former) = (directory(&[]), directory(former));
        fill(&home.path().join("data"), default);
        match check_among(
            &home.path().join("data"),
            &[former.path()],
            may_replace_kafka.then_some(former.path()),
        ) {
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
        let home = directory(&[]);
        let [default, link] = ["data", "link"].map(|name| home.path().join(name));
        fill(&default, THALWEG);
        std::os::unix::fs::symlink(&default, &link).unwrap();
        assert_eq!(check_among(&default, &[&link], Some(&link)), Ok(()));
    }

    #[test]
    fn data_that_was_moved_into_or_beside_the_default_is_found() {
        for place in ["thalweg/data/kafka-logs", "thalweg/kafka-logs", "thalweg"] {
            let home = directory(&[]);
            let [default, found] = ["thalweg/data", place].map(|name| home.path().join(name));
            fill(&found, THALWEG);
            assert_eq!(check_among(&default, &[], None), Err(DefaultDirError::Elsewhere { found, default }));
        }
    }

    #[test]
    fn data_that_was_moved_into_a_named_directory_is_found() {
        let (root, default) = (directory(&[]), Path::new("/nonexistent/data"));
        let (named, found) = (root.path().to_owned(), root.path().join("kafka-logs"));
        fill(&found, THALWEG);
        assert_eq!(check_named(root.path(), default), Err(DefaultDirError::Moved { found, named }));
        fill(root.path(), FORMATTED);
        assert_eq!(check_named(root.path(), default), Ok(()));
    }

    #[test]
    fn a_line_that_names_the_old_place_of_moved_data_is_refused() {
        let home = directory(&[]);
        let default = home.path().join("data");
        let named = temporary_dirs().find(|dir| !dir.exists()).unwrap();
        assert_eq!(check_named(named, &default), Ok(()));
        fill(&default, THALWEG);
        assert_eq!(check_named(&home.path().join("other"), &default), Ok(()));
        let moved = DefaultDirError::Moved { found: default.clone(), named: named.to_owned() };
        assert_eq!(check_named(named, &default), Err(moved));
    }

    #[test]
    fn log_dir_does_not_start_empty_beside_the_data_of_the_file_that_has_overridden_it() {
        for (named, former, starts) in
            [(&[][..], THALWEG, false), (FORMATTED, THALWEG, true), (&[], KAFKA, true)]
        {
            let (named, former) = (directory(named), directory(former));
            assert_eq!(check_not_overridden(&[named.path().to_owned()], former.path()).is_ok(), starts);
        }
    }

    /// The default directory of a user whose start has been refused, and the place of the data, which is then taken away.
    fn refused_and_taken_away(home: &Path) -> (PathBuf, PathBuf) {
        let (default, former) = (home.join("thalweg/data"), directory(THALWEG));
        check_among(&default, &[former.path()], None).unwrap_err().leave_note();
        (default, former.path().to_owned())
    }

    #[test]
    fn data_that_vanishes_after_a_refused_start_is_not_replaced_by_an_empty_start() {
        let home = directory(&[]);
        let (default, found) = refused_and_taken_away(home.path());
        assert_eq!(check_among(&default, &[&found], None), Ok(()));
        let note = home.path().join("thalweg/data-was-found-at");
        assert_eq!(
            check_arrived(&default),
            Err(DefaultDirError::Gone { found, default: default.clone(), note })
        );
        fill(&default, THALWEG);
        assert_eq!(check_arrived(&default), Ok(()));
    }

    #[test]
    fn only_a_start_on_the_found_or_the_default_directory_settles_the_note() {
        for (dir, is_settled) in [("other", false), ("found", true), ("default", true)] {
            let home = directory(&[]);
            let (default, found) = refused_and_taken_away(home.path());
            let dir = match dir {
                "found" => found,
                "default" => default.clone(),
                other => home.path().join(other),
            };
            settle_note_of(&default, &[dir]);
            assert_eq!(check_arrived(&default).is_ok(), is_settled);
        }
    }

    #[test]
    fn a_user_without_a_home_directory_must_name_a_log_directory() {
        let (default, former) = (Path::new("~/data"), directory(THALWEG));
        assert_eq!(check_among(default, &[], None), Err(DefaultDirError::NoHome(LASTING_DIR.into())));
        assert_eq!(
            check_among(default, &[former.path()], None),
            Err(DefaultDirError::NoHome(former.path().into()))
        );
    }
}
