//! Checks symbolic links in log directories: finds dangling links, and the other disks that links point to.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::names::PartitionDirectory;
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::recovery::broken_links;

use super::Finding::{self, Fault};

pub fn check(dirs: &[PathBuf]) -> Vec<Finding> {
    let mut faults: Vec<String> = dirs.iter().filter_map(|dir| dangling(dir)).collect();
    match DriverChoice::Epoll.open() {
        Ok(driver) => faults.extend(broken_links(&Io::new(driver), dirs)),
        Err(error) => faults.push(format!("cannot look for broken symbolic links: {error}")),
    }
    faults.into_iter().map(Fault).collect()
}

/// Why a log directory cannot be reached, if it is behind a dangling link.
pub fn dangling(dir: &Path) -> Option<String> {
    dir.ancestors().find_map(|link| {
        let (target, error) = (link.read_link().ok()?, link.metadata().err()?);
        let (link, target) = (link.display(), target.display());
        Some(format!("the symbolic link {link} leads to {target}, which cannot be opened: {error}. Mount or restore the target"))
    })
}

/// One partition for each file system that holds linked partitions and none of `dirs`.
pub fn on_other_disks(dirs: &[PathBuf]) -> Vec<PathBuf> {
    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    let mut seen: HashSet<u64> = dirs.iter().filter_map(|dir| device(dir)).collect();
    let entries = dirs.iter().flat_map(fs::read_dir).flatten().flatten();
    let partitions =
        entries.filter(|entry| PartitionDirectory::parse(&entry.file_name().to_string_lossy()).is_some());
    partitions
        .map(|entry| entry.path())
        .filter(|path| device(path).is_some_and(|device| seen.insert(device)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_link_is_a_fault_until_its_target_exists() {
        let root = tempfile::tempdir().unwrap();
        let dirs = ["data", "linked"].map(|name| root.path().join(name));
        fs::create_dir(&dirs[0]).unwrap();
        symlink("../disk/orders-0", dirs[0].join("orders-0")).unwrap();
        symlink("disk/logs", &dirs[1]).unwrap();
        assert_eq!(check(&dirs).len(), 2);
        ["orders-0", "logs"]
            .iter()
            .for_each(|name| fs::create_dir_all(root.path().join("disk").join(name)).unwrap());
        assert!(check(&dirs).is_empty() && on_other_disks(&dirs).is_empty());
    }
}
