//! Finds a file system that belongs above a directory and is not mounted. Writes would go to the disk that has its mount point.

use std::fs;
use std::path::{Path, PathBuf};

/// The mount point at or above `dir` that `/etc/fstab` lists and the kernel does not. None also if either list cannot be read.
pub(super) fn missing_above(dir: &Path) -> Option<PathBuf> {
    let (dir, wanted) = (dir.canonicalize().ok()?, fs::read_to_string("/etc/fstab").ok()?);
    missing(&dir, &wanted, || {
        Some(String::from_utf8_lossy(&fs::read("/proc/self/mounts").ok()?).into_owned())
    })
}

fn missing(dir: &Path, wanted: &str, mounted: impl FnOnce() -> Option<String>) -> Option<PathBuf> {
    let is_above = |point: &PathBuf| point.parent().is_some() && dir.starts_with(point);
    let innermost = mount_points(wanted).filter(is_above).max()?;
    // Whatever is mounted at that point or further in has the directory.
    let is_mounted = mount_points(&mounted()?).filter(is_above).any(|point| point.starts_with(&innermost));
    (!is_mounted).then_some(innermost)
}

/// The second field of each line of a table in the format of fstab(5).
fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    entries.filter_map(|line| Some(line.split_whitespace().nth(1)?.replace("\\040", " ").into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_above_the_directory_must_be_mounted() {
        const FSTAB: &str =
            "/dev/a / ext4\n#host:/old /mnt/old nfs\nhost:/new /mnt/my\\040store/ nfs\n/swap none swap";
        for (dir, mounted, expected) in [
            ("/mnt/my store", "/dev/a / ext4", Some("/mnt/my store")),
            ("/mnt/my store/history", "/dev/b /mnt ext4", Some("/mnt/my store")),
            ("/mnt/my store/history", "host:/new /mnt/my\\040store nfs", None),
            ("/mnt/my store/history", "/dev/b /mnt/my\\040store/history xfs", None),
            ("/mnt/old", "", None),
        ] {
            let found = missing(Path::new(dir), FSTAB, || Some(mounted.to_owned()));
            assert_eq!(found.as_deref(), expected.map(Path::new), "{dir}; {mounted}");
        }
    }
}
