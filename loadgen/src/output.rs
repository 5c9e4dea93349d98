//! Files that a command writes its results to.
//!
//! A path is checked before the work begins, so that a mistake in it costs no measurement. A file is replaced
//! atomically: a crash or a full disk leaves its previous content.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// Paths that stand for a file descriptor. The file behind one belongs to the shell, and must not be replaced.
const DESCRIPTORS: [&str; 4] = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"];

/// The mark of a file's kind is within this many bytes of its start.
const HEAD_BYTES: u64 = 1 << 20;

/// What a file holds. Only an empty file, or one of the same kind, is replaced.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Result,
    /// Stricter than [`Kind::Result`]: in `merge --json *.json`, the first input takes the place of the output.
    MergedResult,
    Histograms,
    Verification,
    Comparison,
    Report,
    Table,
}

impl Kind {
    /// The option that names the file, the file's name in messages, and a text that all versions write into it.
    fn facts(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Result => ("--json", "result", "\"bootstrap_server\":"),
            Self::MergedResult => ("--json", "merged result", "\"instances\":"),
            Self::Histograms => ("--hdr", "histogram log", "#thalweg-loadgen "),
            Self::Verification => ("--json", "verification result", "\n  \"clean\":"),
            Self::Comparison => ("--json", "comparison", "\"differences\":"),
            Self::Report => ("--out", "report", "<title>Thalweg load generator"),
            Self::Table => ("--out", "table of results", "broker,point,repeats,"),
        }
    }

    fn may_replace(self, path: &Path) -> bool {
        let mut head = Vec::new();
        let (option, _, mark) = self.facts();
        // A report contains results.
        let is_same_kind =
            |head: &str| head.contains(mark) && (option != "--json" || head.trim_start().starts_with('{'));
        File::open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head)).is_ok()
            && (head.trim_ascii().is_empty() || is_same_kind(&String::from_utf8_lossy(&head)))
    }
}

#[derive(Debug, Clone)]
pub struct Output {
    option: &'static str,
    path: PathBuf,
    is_stream: bool,
}

impl Output {
    /// Checks that `path` can be written, holds nothing of another kind, and is none of the command's `other` files.
    pub fn new(kind: Kind, path: &Path, others: &[&Path]) -> Result<Self, String> {
        let (option, noun, _) = kind.facts();
        let found = fs::metadata(path).ok();
        let is_stream = DESCRIPTORS.iter().any(|name| path.starts_with(name))
            || found.as_ref().is_some_and(|file| !file.is_file());
        let refuse = |reason: &dyn std::fmt::Display| Err(format!("{option} {}: {reason}", path.display()));
        if found.as_ref().is_some_and(fs::Metadata::is_dir)
            || path.as_os_str().as_encoded_bytes().ends_with(b"/")
        {
            return refuse(&"is a directory; name a file in it");
        }
        if !is_stream && others.iter().any(|other| is_same_file(path, other)) {
            return refuse(&"this command uses the file for something else too; name another file");
        }
        if !is_stream && found.is_some() && !kind.may_replace(path) {
            return refuse(&format_args!(
                "the file exists and is no earlier {noun}; name another file, or remove it"
            ));
        }
        let probe = match found {
            _ if is_stream => Ok(()),
            Some(_) => File::options().append(true).open(path).map(drop),
            None => temporary_beside(path).map(drop),
        };
        match probe {
            Ok(()) => Ok(Self { option, path: path.to_path_buf(), is_stream }),
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                refuse(&"its directory does not exist; create it, or name another file")
            }
            Err(e) => refuse(&format_args!("cannot be written: {}; name another file", e.kind())),
        }
    }

    /// Whether it is a pipe or a device, to which a result can be written only once.
    pub fn is_stream(&self) -> bool {
        self.is_stream
    }

    pub fn write(&self, bytes: &[u8]) -> Result<(), String> {
        let written = match self.is_stream {
            true => fs::write(&self.path, bytes),
            false => self.replace(bytes).or_else(|e| match e.kind() {
                // The file may be writable although its directory is not, or be mounted into a container.
                io::ErrorKind::PermissionDenied
                | io::ErrorKind::ReadOnlyFilesystem
                | io::ErrorKind::ResourceBusy => fs::write(&self.path, bytes),
                _ => Err(e),
            }),
        };
        written.map_err(|e| {
            format!("{} {} could not be written: {}", self.option, self.path.display(), e.kind())
        })
    }

    /// Writes a result that cannot be produced again. If that fails, the error names a copy in the temporary directory.
    pub fn write_or_keep(&self, bytes: &[u8]) -> Result<(), String> {
        self.write(bytes).map_err(|failure| match self.keep_copy(bytes) {
            Ok(copy) => format!("{failure}; the result is in {} instead", copy.display()),
            Err(_no_room) => failure,
        })
    }

    fn keep_copy(&self, bytes: &[u8]) -> io::Result<PathBuf> {
        let suffix = format!(".{}", self.option.trim_start_matches('-'));
        let mut copy = tempfile::Builder::new().prefix("thalweg-loadgen-").suffix(&suffix).tempfile()?;
        copy.write_all(bytes)?;
        Ok(copy.keep()?.1)
    }

    fn replace(&self, bytes: &[u8]) -> io::Result<()> {
        // A link stays, and its target is replaced.
        let target = resolved(&self.path);
        let mut next = temporary_beside(&target)?;
        if let Ok(previous) = fs::metadata(&target) {
            next.as_file().set_permissions(previous.permissions())?;
        }
        next.write_all(bytes)?;
        next.as_file().sync_data()?;
        next.persist(&target).map(drop).map_err(|e| e.error)
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn temporary_beside(path: &Path) -> io::Result<NamedTempFile> {
    let mut builder = tempfile::Builder::new();
    builder
        .prefix(".thalweg-loadgen-")
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(directory_of(path))
}

/// The path without links, even if the file does not exist yet.
fn resolved(path: &Path) -> PathBuf {
    let named = fs::read_link(path).map_or(path.to_path_buf(), |target| directory_of(path).join(target));
    let in_directory = || Some(fs::canonicalize(directory_of(&named)).ok()?.join(named.file_name()?));
    fs::canonicalize(path).ok().or_else(in_directory).unwrap_or(named)
}

fn is_same_file(a: &Path, b: &Path) -> bool {
    let inode = |path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    resolved(a) == resolved(b) || inode(a).is_some_and(|found| Some(found) == inode(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_cannot_take_the_result_is_refused_and_nothing_is_created() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::write(at("ledger"), "records").unwrap();
        fs::write(at("server.properties"), "broker.id=1").unwrap();
        std::os::unix::fs::symlink("ledger", at("link")).unwrap();
        for (name, reason) in [
            ("missing/run.json", "directory does not exist"),
            ("", "is a directory"),
            ("link", "something else"),
            ("server.properties", "no earlier result"),
            ("./run.hdr", "something else"),
        ] {
            let refused = Output::new(Kind::Result, &at(name), &[&at("ledger"), &at("run.hdr")]).unwrap_err();
            assert!(refused.starts_with("--json") && refused.contains(reason), "{refused}");
        }
        Output::new(Kind::Result, &at("run.json"), &[]).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3);
    }

    #[test]
    fn an_output_that_contains_one_of_another_kind_is_not_taken_for_it() {
        let file = NamedTempFile::new().unwrap();
        let audit = serde_json::json!({ "unacknowledged_present": 0, "clean": true });
        let result = serde_json::json!({ "bootstrap_server": "", "result": { "audit": audit } });
        for (content, own, other) in [
            (format!("{audit:#}"), Kind::Verification, Kind::Result),
            (format!("{result:#}"), Kind::Result, Kind::Verification),
            (format!("<title>Thalweg load generator</title>{result}"), Kind::Report, Kind::Result),
        ] {
            fs::write(&file, &content).unwrap();
            assert!(own.may_replace(file.path()) && !other.may_replace(file.path()), "{content}");
        }
    }

    #[test]
    fn a_link_and_the_permissions_of_its_target_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let (file, link) = (directory.path().join("run.json"), directory.path().join("latest.json"));
        std::os::unix::fs::symlink("run.json", &link).unwrap();
        let output = Output::new(Kind::Result, &link, &[]).unwrap();
        output.write(b"first").unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o640)).unwrap();
        output.write(b"second").unwrap();
        assert!(link.is_symlink());
        assert_eq!(
            (fs::read(&file).unwrap(), file.metadata().unwrap().mode() & 0o777),
            (b"second".into(), 0o640)
        );
    }

    #[test]
    fn a_result_whose_directory_has_vanished_is_kept_elsewhere() {
        let directory = tempfile::tempdir().unwrap();
        let output = Output::new(Kind::Result, &directory.path().join("run.json"), &[]).unwrap();
        drop(directory);
        let failure = output.write_or_keep(b"figures").unwrap_err();
        let copy = failure.split_once("the result is in ").unwrap().1.trim_end_matches(" instead");
        assert_eq!(fs::read(copy).unwrap(), b"figures");
        fs::remove_file(copy).unwrap();
    }
}
