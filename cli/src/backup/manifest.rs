//! `thalweg.backup`: marks a directory as a backup, and lists the files of its partitions so that a restore notices missing ones.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use thalweg_lifecycle::backup::MANIFEST_NAME;

use super::files::{self, Access, failed};
use super::{Result, log_dir};
use crate::failure::Failure;

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
pub(super) struct Manifest {
    version: u32,
    /// When the backup's consistent cut was taken, in RFC 3339 format.
    pub taken: String,
    /// The size of each file, by partition directory name and file name.
    pub partitions: BTreeMap<String, BTreeMap<String, u64>>,
}

impl Manifest {
    /// Lists the partition files in `dir`, and writes the manifest there.
    pub fn write(dir: &Path, access: Access, taken: String) -> Result<()> {
        let mut partitions = BTreeMap::new();
        for ((topic, index), path) in log_dir::partitions(&[dir.to_owned()])? {
            let sized = |name: String| {
                Ok((name.clone(), path.join(name).metadata().map_err(failed("list", &path))?.len()))
            };
            partitions.insert(
                format!("{topic}-{index}"),
                files::list(&path)?.into_iter().map(sized).collect::<Result<_>>()?,
            );
        }
        let path = dir.join(MANIFEST_NAME);
        let content = serde_json::to_vec_pretty(&Manifest { version: VERSION, taken, partitions });
        access.write(&path, &content.map_err(failed("write", &path))?)
    }

    /// Reads the manifest of `dir`. None if it has none.
    pub fn read(dir: &Path) -> Result<Option<Manifest>> {
        let path = dir.join(MANIFEST_NAME);
        let Some(content) = files::read(&path)? else { return Ok(None) };
        let why = match serde_json::from_slice::<Manifest>(&content) {
            Ok(manifest) if manifest.version == VERSION => return Ok(Some(manifest)),
            Ok(manifest) => format!("it has version {}", manifest.version),
            Err(error) => error.to_string(),
        };
        Err(Failure::message(format!(
            "{} is damaged, or from a newer version of the tool: {why}.",
            path.display()
        )))
    }

    /// Describes the files that are missing in `dir` or have another size, of the partitions whose topic `is_wanted`.
    pub fn differences(&self, dir: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let wanted = self
            .partitions
            .iter()
            .filter(|(name, _)| name.rsplit_once('-').is_some_and(|(topic, _)| is_wanted(topic)));
        let files = wanted.flat_map(|(name, files)| {
            files.iter().map(move |(file, bytes)| (dir.join(name).join(file), bytes))
        });
        let difference = |(path, bytes): (std::path::PathBuf, &u64)| match path.metadata() {
            Ok(metadata) if metadata.len() == *bytes => None,
            Ok(metadata) => {
                Some(format!("{}: it has {} bytes instead of {bytes}", path.display(), metadata.len()))
            }
            Err(error) => Some(format!("{}: {error}", path.display())),
        };
        files.filter_map(difference).collect()
    }
}
