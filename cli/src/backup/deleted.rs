//! Keeps the topics that an update drops from a backup, because the backup may have their last copy.
//!
//! They go to `NAME.deleted/TIME` beside the backup, where `TIME` is that of the previous backup. This is a backup of those topics
//! alone: hard links to their files and to those of the internal topics, which have their settings, offsets and transactions.
//!
//! Invariants: the directory is durable before the update replaces the previous backup, and gets its name only when it is complete.
//! The tool never changes or removes it afterwards.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use thalweg_engine_core::format::topic_id;
use thalweg_lifecycle::backup::MANIFEST_NAME;

use super::Result;
use super::destination::STAGING_SUFFIX;
use super::files::{self, Access};
use super::last_batch::{self, LastBatch};
use super::log_dir::{self, LOCK_NAME};
use super::manifest::{self, Manifest, is_internal, topic_of};
use super::source::{self, Partition, Source};

/// The topics that have records in the backup in `dir`, and that `source` has deleted or created again since.
pub(super) fn find(source: &Source, dir: &Path, manifest: &Manifest) -> Result<BTreeSet<String>> {
    let ids: HashMap<&str, &str> =
        source.partitions.iter().map(|it| (it.cut.topic.as_str(), it.cut.topic_id.as_str())).collect();
    let by_name: HashMap<String, &Partition> =
        source.partitions.iter().map(|it| (it.cut.name(), it)).collect();
    let (version, mut deleted) = (manifest.version(), BTreeSet::new());
    for (name, files) in &manifest.partitions {
        let (topic, dir, sizes) = (topic_of(name), dir.join(name), manifest::segment_sizes(files));
        if is_internal(topic) || !dir.is_dir() || sizes.values().all(|bytes| *bytes == 0) {
            continue;
        }
        let id = source::stored_id(&dir)
            .map(|id| topic_id::format(id.unwrap_or_else(|| topic_id::from_name(topic))));
        if id.is_ok_and(|id| ids.get(topic) == Some(&id.as_str())) {
            continue;
        }
        // The restore of a topic gives it a new id too, but brings its records back.
        let restored = by_name.get(name).filter(|_| source.version.is_restored_since(&version, topic));
        let last = restored.map(|partition| last_batch::find(partition, &dir, &sizes)).transpose()?;
        if !matches!(last, Some(LastBatch::Same | LastBatch::Compacted)) {
            deleted.insert(topic.to_owned());
        }
    }
    Ok(deleted)
}

/// Durably keeps `topics` of the backup in `dir`, which is locked, and returns their directory. `access` is for new directories.
pub(super) fn keep(
    dir: &Path,
    manifest: &Manifest,
    topics: BTreeSet<String>,
    access: Access,
) -> Result<PathBuf> {
    let (home, mut kept, access) = (home_of(dir), manifest.of_deleted(topics), access.writable_dir());
    let time = manifest.version().taken.strftime("%Y%m%dT%H%M%S%.3fZ").to_string();
    let mut path = home.join(&time);
    for number in 2_u32.. {
        if path.symlink_metadata().is_err() {
            break;
        }
        // An update that was interrupted or has failed has come this far.
        if is_complete(&path, &kept) {
            return sync_names(&home).map(|()| path);
        }
        path = home.join(format!("{time}.{number}"));
    }
    let staging = home.join(STAGING_SUFFIX);
    files::make_parents(&staging, access)?;
    files::remove(&staging)?;
    link_files(dir, &staging, access, |name| ![MANIFEST_NAME, LOCK_NAME].contains(&name))?;
    for name in kept.partitions.keys() {
        link_files(&dir.join(name), &staging.join(name), access, |_| true)?;
        files::sync_dir(&staging.join(name))?;
    }
    let file_access = Access::at(&dir.join(MANIFEST_NAME))?;
    // The checkpoints must not list the other topics. Damaged ones stay as they are, so that a restore reports them.
    if kept.differences(&staging, |_| false)?.is_empty() {
        log_dir::write_clean_shutdown(&staging, file_access, &[], |topic| kept.covers(topic))?;
        kept.update_own_checksums(&staging)?;
    }
    kept.store(&staging, file_access)?;
    files::sync_dir(&staging)?;
    files::rename(&staging, &path)?;
    sync_names(&home).map(|()| path)
}

/// The directories with `topic` that updates of the backup in `dir` have kept, the newest first.
pub(super) fn copies_of(dir: &Path, topic: &str) -> Vec<PathBuf> {
    let home = home_of(dir);
    let names =
        files::list(&home).unwrap_or_default().into_iter().rev().filter(|name| name != STAGING_SUFFIX);
    let has_topic = |path: &PathBuf| {
        Manifest::read(path).ok().flatten().is_some_and(|it| it.deleted_topics.contains(topic))
    };
    names.map(|name| home.join(name)).filter(has_topic).collect()
}

fn home_of(dir: &Path) -> PathBuf {
    dir.with_added_extension("deleted")
}

fn is_complete(path: &Path, wanted: &Manifest) -> bool {
    Manifest::read(path).ok().flatten().is_some_and(|found| {
        found.taken == wanted.taken
            && found.deleted_topics.is_superset(&wanted.deleted_topics)
            && found.differences(path, |_| true).is_ok_and(|differences| differences.is_empty())
    })
}

fn link_files(from: &Path, to: &Path, access: Access, is_wanted: impl Fn(&str) -> bool) -> Result<()> {
    access.make_dir(to)?;
    let is_file = |name: &&String| from.join(name).symlink_metadata().is_ok_and(|it| it.is_file());
    let names = files::list(from)?;
    names
        .iter()
        .filter(is_file)
        .filter(|name| is_wanted(name))
        .try_for_each(|name| files::reuse(&from.join(name), &to.join(name)))
}

fn sync_names(home: &Path) -> Result<()> {
    home.ancestors().take(2).try_for_each(files::sync_dir)
}
