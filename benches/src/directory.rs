//! The directory of a baseline, in which it overwrites and deletes files. A marker file proves that they are its own.

use std::fs::{self, File};
use std::io;
use std::path::Path;

const MARKER_NAME: &str = ".thalweg-baseline";

/// Marks `dir` as a baseline's directory, and creates it if it is missing.
///
/// # Errors
/// If `dir` has files but no marker, or on an I/O error.
pub fn claim(dir: &Path) -> io::Result<()> {
    let marker = dir.join(MARKER_NAME);
    if marker.is_file() {
        return Ok(());
    }
    fs::create_dir_all(dir)?;
    if fs::read_dir(dir)?.next().is_some() {
        let text = format!(
            "{} has files that no baseline has marked as its own. Give --dir a new or empty directory",
            dir.display()
        );
        return Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, text));
    }
    File::create(marker).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_foreign_files_is_refused_and_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("00000000000000000000.log"), "records").unwrap();
        assert_eq!(claim(dir.path()).unwrap_err().kind(), io::ErrorKind::DirectoryNotEmpty);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn the_directory_of_an_earlier_run_is_used_again() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("floor");
        claim(&dir).unwrap();
        fs::write(dir.join("journal"), "").unwrap();
        claim(&dir).unwrap();
    }
}
