//! The files that the tool reads and writes in a log directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use thalweg_engine_core::format::meta_properties::{self, FILE_NAME, MetaProperties};
use thalweg_engine_core::io::privacy::DIRECTORY_MODE;

/// The directory's `meta.properties`; None if it has none.
///
/// # Errors
/// If the file cannot be read or is malformed.
pub(super) fn read(dir: &Path) -> Result<Option<MetaProperties>, String> {
    let path = dir.join(FILE_NAME);
    let decoded = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error.to_string()),
        Ok(bytes) => meta_properties::decode(&bytes).map_err(|error| error.to_string()),
    };
    decoded.map(Some).map_err(|why| format!("Error loading {}: {why}", path.display()))
}

/// Creates the directory and its parents, durably.
pub(super) fn create(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if !parent.exists() {
        create(parent)?;
    }
    fs::DirBuilder::new().mode(DIRECTORY_MODE).create(dir)?;
    File::open(parent)?.sync_all()
}

/// Creates a file with the permissions `mode`, durably. After a crash it is complete or missing. Root gives it to the owner of
/// the directory, whose broker has to read it.
///
/// # Errors
/// If the file already exists, or on an I/O error.
pub(super) fn write_new(dir: &Path, name: &str, content: &[u8], mode: u32) -> io::Result<()> {
    let (path, beside) = (dir.join(name), dir.join(format!("{name}.{}.tmp", uuid::Uuid::new_v4().simple())));
    let mut file = File::options().write(true).create_new(true).mode(mode).open(&beside)?;
    let mut place = || {
        if file.metadata()?.uid() == 0 {
            let owner = fs::metadata(dir)?;
            // Root may have no such right in a container or on NFS, and is the broker's user there.
            let _given = fchown(&file, Some(owner.uid()), Some(owner.gid()));
        }
        file.write_all(content)?;
        file.sync_all()?;
        move_into_place(&beside, &path)
    };
    let placed = place();
    // Ignore errors: the temporary file is gone if it was renamed, and harmless otherwise.
    let _removed = fs::remove_file(&beside);
    placed.and_then(|()| File::open(dir)?.sync_all())
}

/// Moves the file into place with a hard link, which unlike a rename never replaces a file. Falls back on
/// file systems without hard links.
fn move_into_place(from: &Path, to: &Path) -> io::Result<()> {
    match fs::hard_link(from, to) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists && !to.exists() => fs::rename(from, to),
        linked => linked,
    }
}
