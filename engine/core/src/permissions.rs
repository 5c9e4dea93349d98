//! Restricts what Kafka, an earlier version or a copy has left in a log directory with [wider permissions](thalweg_engine_io::io::privacy)
//! than new files get.
//!
//! The log directory itself lists the topics' names. It keeps its mode only if it is another user's, or has other uses. A partition's
//! directory protects all its files, so the cost of a start does not grow with the number of segments.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use nix::unistd::geteuid;
use thalweg_engine_format::format::names::PartitionDirectory;
use thalweg_engine_io::io::privacy::is_private_name;

const OTHERS: u32 = 0o007;
const GROUP_AND_OTHERS: u32 = 0o077;
/// The mark of a directory that users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Takes from other users the access to records, and from the group too the access to private files. It blocks. A failure is
/// logged, because some file systems have no permissions.
pub fn restrict(log_dir: &Path) {
    // A directory that cannot be listed is reported by recovery.
    let entries = Vec::from_iter(fs::read_dir(log_dir).into_iter().flatten().flatten());
    let is_dedicated = entries.iter().all(|entry| is_expected(&entry.file_name()));
    let own = is_dedicated.then(|| restrict_own(log_dir)).and_then(Result::err);
    let failures: Vec<_> = entries
        .iter()
        .filter_map(|entry| Some((restrict_entry(&entry.path(), &entry.file_name()).err()?, entry.path())))
        .chain(own.map(|error| (error, log_dir.to_owned())))
        // Recovery also reports a link without a target.
        .filter(|(error, _)| error.kind() != io::ErrorKind::NotFound)
        .collect();
    if let Some((error, path)) = failures.first() {
        tracing::warn!(
            files = failures.len(),
            "Failed to restrict the permissions of {}, which may contain records or credentials: {error}. Run chmod go= on {}",
            path.display(),
            log_dir.display()
        );
    }
}

/// Whether a broker, an engine or the file system puts an entry with this name into a log directory.
fn is_expected(name: &OsStr) -> bool {
    let text = name.to_string_lossy();
    let prefixes = ["thalweg", "meta.properties", "bootstrap.checkpoint", ".lock", ".kafka_", "lost+found"];
    prefixes.iter().any(|prefix| text.starts_with(prefix))
        || text.contains("-offset-checkpoint")
        || is_private_name(name)
        || PartitionDirectory::parse(&text).is_some()
}

fn restrict_own(log_dir: &Path) -> io::Result<()> {
    let found = fs::metadata(log_dir)?;
    let is_own = found.uid() == geteuid().as_raw() && found.mode() & STICKY == 0;
    if is_own { remove_bits(log_dir, OTHERS) } else { Ok(()) }
}

fn restrict_entry(path: &Path, name: &OsStr) -> io::Result<()> {
    if is_private_name(name) {
        return restrict_private(path);
    }
    let name = name.to_string_lossy();
    // Restores and migrations keep replaced logs in directories with this prefix.
    let may_have_records = name.starts_with("thalweg.") || PartitionDirectory::parse(&name).is_some();
    if may_have_records && path.is_dir() { remove_bits(path, OTHERS) } else { Ok(()) }
}

fn restrict_private(path: &Path) -> io::Result<()> {
    // Kafka's own metadata log stays as it is.
    if path.join("quorum-state").exists() {
        return Ok(());
    }
    remove_bits(path, GROUP_AND_OTHERS)?;
    if !path.is_dir() {
        return Ok(());
    }
    fs::read_dir(path)?.try_for_each(|entry| remove_bits(&entry?.path(), GROUP_AND_OTHERS))
}

fn remove_bits(path: &Path, bits: u32) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & bits == 0 { Ok(()) } else { fs::set_permissions(path, Permissions::from_mode(mode & !bits)) }
}
