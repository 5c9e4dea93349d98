//! `thalweg.backup`: marks a directory as a backup, and lists its files so that a restore notices missing and added ones.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use thalweg_engine_core::format::names::{FileStage, SegmentFile, SegmentFileKind};
use thalweg_engine_core::format::offset_checkpoint::LOG_START_FILE_NAME;
use thalweg_engine_core::format::{epoch_checkpoint, meta_properties, partition_metadata};
use thalweg_lifecycle::backup::{MANIFEST_NAME, TopicDefaults};
use thalweg_metadata::{InternalTopic, METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC};

use super::files::{self, Access, failed};
use super::lineage::{Lineage, Version};
use super::source::Source;
use super::{Result, log_dir};
use crate::failure::Failure;

/// Fields that have a default were added without a new version, because earlier releases can skip them.
const VERSION: u32 = 1;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Manifest {
    version: u32,
    /// When the backup's consistent cut was taken, in RFC 3339 format.
    pub taken: String,
    /// The size of each file, by partition directory name and file name.
    pub partitions: BTreeMap<String, BTreeMap<String, u64>>,
    /// The CRC-32 of each file that a restore relies on and that has no checksum of its own, by relative path.
    #[serde(default)]
    files: BTreeMap<String, u32>,
    #[serde(default)]
    lineage: Lineage,
    #[serde(default)]
    pub topic_defaults: TopicDefaults,
    /// The broker's log directories.
    #[serde(default)]
    pub log_dirs: Vec<String>,
    /// Unless it is empty, the directory has only these [deleted topics](super::deleted) of its backup, and the internal ones.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deleted_topics: BTreeSet<String>,
}

impl Manifest {
    /// Lists the files of the backup of `source` in `dir`, and writes the manifest there.
    pub fn write(dir: &Path, access: Access, source: &Source) -> Result<Manifest> {
        let mut partitions = BTreeMap::<String, BTreeMap<String, u64>>::new();
        for ((topic, index), path) in log_dir::partitions(&[dir.to_owned()])? {
            let sized = |name: String| {
                Ok((name.clone(), path.join(name).metadata().map_err(failed("list", &path))?.len()))
            };
            partitions.insert(
                format!("{topic}-{index}"),
                files::list(&path)?.into_iter().map(sized).collect::<Result<_>>()?,
            );
        }
        // A restore needs no hidden file, and the operator may change the broker's id.
        let is_listed = |name: &String| {
            !name.starts_with('.') && name != meta_properties::FILE_NAME && dir.join(name).is_file()
        };
        let mut checksums = BTreeMap::new();
        let inner = partitions.iter().flat_map(|(partition, sizes)| {
            sizes.keys().filter(|name| lacks_checksum(name)).map(move |name| format!("{partition}/{name}"))
        });
        for name in files::list(dir)?.into_iter().filter(is_listed).chain(inner) {
            let content = files::read(&dir.join(&name))?.unwrap_or_default();
            checksums.insert(name, crc32fast::hash(&content));
        }
        let manifest = Manifest {
            version: VERSION,
            taken: source.version.taken.to_string(),
            partitions,
            files: checksums,
            lineage: source.version.lineage.clone(),
            topic_defaults: source.topic_defaults.clone(),
            log_dirs: source.log_dirs.iter().map(|dir| dir.to_string_lossy().into_owned()).collect(),
            deleted_topics: BTreeSet::new(),
        };
        manifest.store(dir, access).map(|()| manifest)
    }

    pub fn store(&self, dir: &Path, access: Access) -> Result<()> {
        let path = dir.join(MANIFEST_NAME);
        access.write(&path, &serde_json::to_vec_pretty(self).map_err(failed("write", &path))?)
    }

    /// The manifest of a directory that keeps only these topics of the backup.
    pub fn of_deleted(&self, deleted_topics: BTreeSet<String>) -> Manifest {
        let mut kept = Manifest { deleted_topics, ..self.clone() };
        let (mut partitions, mut files) = (take(&mut kept.partitions), take(&mut kept.files));
        partitions.retain(|name, _| kept.covers(topic_of(name)));
        files.retain(|path, _| path.split_once('/').is_none_or(|(name, _)| partitions.contains_key(name)));
        Manifest { partitions, files, ..kept }
    }

    /// Computes the checksums of the files beside the partitions again.
    pub fn update_own_checksums(&mut self, dir: &Path) -> Result<()> {
        for (name, checksum) in self.files.iter_mut().filter(|(name, _)| !name.contains('/')) {
            *checksum = crc32fast::hash(&files::read(&dir.join(name))?.unwrap_or_default());
        }
        Ok(())
    }

    /// Whether the directory should have `topic`, if its metadata log lists it.
    pub fn covers(&self, topic: &str) -> bool {
        self.deleted_topics.is_empty() || self.deleted_topics.contains(topic) || is_internal(topic)
    }

    pub fn has_topic(&self, topic: &str) -> bool {
        self.partitions.keys().any(|name| topic_of(name) == topic)
    }

    /// Whether the partition in `dir` has each transaction index that is listed for it, in its size.
    pub fn has_transaction_indexes(&self, dir: &Path) -> bool {
        let is_index =
            |name| SegmentFile::parse(name).is_some_and(|it| it.kind == SegmentFileKind::TransactionIndex);
        let is_whole = |name, bytes| dir.join(name).metadata().is_ok_and(|file| file.len() == bytes);
        let sizes = dir.file_name().and_then(|name| self.partitions.get(name.to_str()?));
        sizes.is_some_and(|sizes| sizes.iter().all(|(name, bytes)| !is_index(name) || is_whole(name, *bytes)))
    }

    /// Reads the manifest of `dir`. None if it has none.
    pub fn read(dir: &Path) -> Result<Option<Manifest>> {
        let path = dir.join(MANIFEST_NAME);
        let Some(content) = files::read(&path)? else { return Ok(None) };
        let why = match serde_json::from_slice::<Manifest>(&content) {
            Ok(manifest) if manifest.version != VERSION => format!("it has version {}", manifest.version),
            Ok(manifest) => match manifest.taken.parse::<Timestamp>() {
                Ok(_) => return Ok(Some(manifest)),
                Err(error) => error.to_string(),
            },
            Err(error) => error.to_string(),
        };
        Err(Failure::message(format!(
            "{} is damaged, or from a newer version of the tool: {why}.",
            path.display()
        )))
    }

    pub fn version(&self) -> Version {
        Version { lineage: self.lineage.clone(), taken: self.taken.parse().unwrap_or(Timestamp::MAX) }
    }

    /// Describes how `dir` differs from the manifest, apart from the partitions whose topic is not wanted.
    pub fn differences(&self, dir: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<String>> {
        let mut found = Vec::new();
        let mut differs = |path: PathBuf, how: &str| found.push(format!("{}: {how}", path.display()));
        for (name, checksum) in &self.files {
            let partition = name.split_once('/').map(|(partition, _)| partition);
            match files::read(&dir.join(name))? {
                _ if partition.is_some_and(|partition| !is_wanted(topic_of(partition))) => (),
                None if partition.is_none() => differs(dir.join(name), "it is missing"),
                Some(content) if crc32fast::hash(&content) != *checksum => {
                    differs(dir.join(name), "it has changed since the backup");
                }
                _ => (),
            }
        }
        if self.files.is_empty() && !dir.join(LOG_START_FILE_NAME).exists() {
            differs(dir.join(LOG_START_FILE_NAME), "it is missing");
        }
        for (name, sizes) in self.partitions.iter().filter(|(name, _)| is_wanted(topic_of(name))) {
            for (file, bytes) in sizes {
                let path = dir.join(name).join(file);
                match path.metadata().map(|metadata| metadata.len()) {
                    Ok(len) if len == *bytes => (),
                    Ok(len) => differs(path, &format!("it has {len} bytes instead of {bytes}")),
                    Err(error) => differs(path, &error.to_string()),
                }
            }
        }
        // Copying a backup over an older copy leaves deleted topics, and segments that overlap the present ones.
        const ADDED: &str = "it is no part of this backup, and may be left from an earlier copy. Remove it";
        for ((topic, index), path) in log_dir::partitions(&[dir.to_owned()])? {
            match self.partitions.get(&format!("{topic}-{index}")) {
                _ if !is_wanted(&topic) => (),
                None => differs(path, ADDED),
                Some(sizes) => {
                    let is_added = |name: &String| segment_base(name).is_some() && !sizes.contains_key(name);
                    files::list(&path)?
                        .into_iter()
                        .filter(is_added)
                        .for_each(|it| differs(path.join(it), ADDED));
                }
            }
        }
        Ok(found)
    }
}

/// Whether a change in this file of a partition could go unnoticed. A restore builds the other indexes again.
fn lacks_checksum(name: &str) -> bool {
    [partition_metadata::FILE_NAME, epoch_checkpoint::FILE_NAME].contains(&name)
        || SegmentFile::parse(name).is_some_and(|file| file.kind == SegmentFileKind::TransactionIndex)
}

/// The topic of a partition's directory name.
pub(super) fn topic_of(partition: &str) -> &str {
    partition.rsplit_once('-').map_or(partition, |(topic, _)| topic)
}

/// The base offset of the segment whose `.log` file has this name.
pub(super) fn segment_base(name: &str) -> Option<i64> {
    let file = SegmentFile::parse(name)?;
    ((file.kind, file.stage) == (SegmentFileKind::Log, FileStage::Live)).then_some(file.base_offset)
}

/// The size of each segment, by base offset.
pub(super) fn segment_sizes(files: &BTreeMap<String, u64>) -> BTreeMap<i64, u64> {
    files.iter().filter_map(|(name, bytes)| Some((segment_base(name)?, *bytes))).collect()
}

/// Whether the broker itself writes the topic.
pub(super) fn is_internal(topic: &str) -> bool {
    [METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC].contains(&topic) || InternalTopic::named(topic).is_some()
}
