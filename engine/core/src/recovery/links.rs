//! Finds symbolic links that cannot be followed safely. This runs before anything is read, and their targets
//! are never touched.
//!
//! A partition is offline until a restart if its directory or one of its segments is a dangling link, as when
//! another disk is not mounted, or if its link leads to the directory of another partition. Recovery treats
//! it as missing, and it is not created again.
//! A dangling link in place of a journal, a checkpoint or the metadata log takes the whole log directory offline.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thalweg_engine_format::format::names::{PartitionDirectory, SegmentFileKind};
use thalweg_engine_format::format::partition_metadata;
use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::io::{DirEntry, Symlink, UNSHARED_EXTENSION};
use thalweg_engine_io::reactor::Io;
use thalweg_engine_journal::disk::{Ledgers, OfflineLinks, is_reserve_file};
use thalweg_engine_journal::handover::METADATA_LOG_NAME;
use thalweg_engine_log::volume::VolumeSeed;

use super::directory::list;
use crate::canary::Canary;

/// Checks all links in `dirs` and their partitions, and logs the offline partitions. Also returns the log
/// directories that cannot be used, and why.
pub(super) fn report(io: &Io, dirs: &[&PathBuf]) -> (OfflineLinks, Vec<(PathBuf, String)>) {
    let (offline, failed) = find(io, dirs);
    for (directory, cause) in offline.0.iter() {
        tracing::error!(
            event = "partition_link_broken",
            "Partition {} is offline: {cause}",
            directory.display()
        );
    }
    (offline, failed)
}

fn find(io: &Io, dirs: &[&PathBuf]) -> (OfflineLinks, Vec<(PathBuf, String)>) {
    if Canary::BrokenLinkIgnored.is_active() {
        return Default::default();
    }
    let (mut offline, mut failed, mut linked) = (BTreeMap::new(), Vec::new(), Vec::new());
    let partitions: Vec<PathBuf> = dirs.iter().flat_map(|dir| partition_directories(io, dir)).collect();
    for dir in dirs {
        for link in links_in(io, dir) {
            let is_partition = PartitionDirectory::parse(&link.name).is_some();
            match unreachable(io, dir, &link) {
                Some(cause) if is_partition => drop(offline.insert(dir.join(&link.name), cause)),
                Some(cause) if is_own_file(&link.name) => failed.push(((*dir).clone(), cause)),
                None if is_partition => linked.push(dir.join(&link.name)),
                _ => (),
            }
        }
    }
    for directory in &partitions {
        let mut links = links_in(io, directory).into_iter().filter(|link| is_irreplaceable(&link.name));
        offline.extend(
            links.find_map(|link| unreachable(io, directory, &link)).map(|cause| (directory.clone(), cause)),
        );
    }
    offline.extend(duplicates(io, &partitions, &linked));
    for (directory, cause) in offline.iter().filter(|(directory, _)| directory.ends_with(METADATA_LOG_NAME)) {
        failed.extend(directory.parent().map(|dir| (dir.to_path_buf(), cause.clone())));
    }
    failed.sort();
    failed.dedup_by(|one, other| one.0 == other.0);
    (OfflineLinks(Arc::new(offline)), failed)
}

/// Lists a log directory without the offline partition directories.
pub(super) fn list_online(links: &OfflineLinks, io: &Io, dir: &Path) -> Result<Vec<DirEntry>, IoFailure> {
    let mut entries = list(io, dir)?;
    entries.retain(|entry| links.is_empty() || !links.0.contains_key(&dir.join(&entry.name)));
    Ok(entries)
}

/// Gives all log directories their shared state: the offline links, and the space accounting of their file systems.
pub(super) fn share(links: &OfflineLinks, volumes: &mut [VolumeSeed]) {
    let ledgers = Ledgers::default();
    for volume in volumes {
        (volume.has_failed.offline_links, volume.has_failed.ledgers) = (links.clone(), ledgers.clone());
    }
}

/// Describes each link that keeps a partition or one of `dirs` offline. It changes nothing.
pub fn broken_links(io: &Io, dirs: &[PathBuf]) -> Vec<String> {
    let (offline, failed) = find(io, &dirs.iter().collect::<Vec<_>>());
    let causes: BTreeSet<String> =
        offline.0.values().cloned().chain(failed.into_iter().map(|(_, cause)| cause)).collect();
    causes.into_iter().collect()
}

/// Deletes the temporary copies of linked segments that a crash left in a partition's directory.
pub(super) async fn remove_unfinished_copies(io: &Io, directory: &Path, files: &[DirEntry]) {
    let is_copy = |file: &&DirEntry| Path::new(&file.name).extension() == Some(UNSHARED_EXTENSION.as_ref());
    for file in files.iter().filter(is_copy) {
        // Ignore errors, because a leftover file only wastes space.
        let _ = io.unlink(directory.join(&file.name)).await;
    }
}

/// The symbolic links in a directory. A listing error is ignored here, and surfaces when the directory is read.
fn links_in(io: &Io, directory: &Path) -> Vec<Symlink> {
    io.driver().list_links(directory).unwrap_or_default()
}

fn partition_directories(io: &Io, dir: &Path) -> Vec<PathBuf> {
    let entries = list(io, dir).unwrap_or_default().into_iter();
    let partitions = entries.filter(|entry| entry.is_dir && PartitionDirectory::parse(&entry.name).is_some());
    partitions.map(|entry| dir.join(entry.name)).collect()
}

/// Why a link cannot be followed.
fn unreachable(io: &Io, directory: &Path, link: &Symlink) -> Option<String> {
    let path = directory.join(&link.name);
    let error = match PartitionDirectory::parse(&link.name) {
        Some(_) => io.driver().list_links(&path).err()?,
        None => io.driver().path_status(&path).err()?,
    };
    Some(format!(
        "the symbolic link {} leads to {}, which cannot be opened: {error}. Mount or restore the target, or remove the link \
         to continue without its data. Then restart the broker",
        path.display(),
        link.target.display()
    ))
}

/// The `linked` partitions whose link leads to the directory of another partition.
fn duplicates(io: &Io, partitions: &[PathBuf], linked: &[PathBuf]) -> Vec<(PathBuf, String)> {
    if linked.is_empty() {
        return Vec::new();
    }
    let identity =
        |path: &Path| io.driver().path_status(path).ok().map(|status| (status.device, status.inode));
    let mut names: HashMap<_, Vec<&PathBuf>> = HashMap::new();
    partitions.iter().for_each(|path| names.entry(identity(path)).or_default().push(path));
    let duplicate = |link: &PathBuf| {
        let other = names.get(&Some(identity(link)?))?.iter().find(|other| **other != link)?;
        let (link_name, other) = (link.display(), other.display());
        let cause = format!(
            "the symbolic link {link_name} leads to the same directory as {other}. Remove the wrong link and restart the broker"
        );
        Some((link.clone(), cause))
    };
    linked.iter().filter_map(duplicate).collect()
}

fn is_own_file(name: &str) -> bool {
    let is_evidence = [".torn", ".refused", ".stale"].iter().any(|suffix| name.ends_with(suffix));
    name.starts_with("thalweg-") && !is_reserve_file(name) && !is_evidence
}

/// Whether a file of a partition cannot be derived from the others.
fn is_irreplaceable(name: &str) -> bool {
    name == partition_metadata::FILE_NAME || SegmentFileKind::Log.live_offset(name).is_some()
}
