//! Chooses the built-in back end from the class names and the settings of the store.

use std::path::{Component, Path, PathBuf};

use super::aws::Aws;
use super::plugin::Plugin;
use super::{Backend, s3};
use crate::ConfigError;
use crate::keys::tiered_keys::TOPIC_BASED_MANAGER;
use crate::reader::Reader;

const MANAGER: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
const FILE_SYSTEM: &str = "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage";
const S3: &str = "io.aiven.kafka.tieredstorage.storage.s3.S3Storage";

const CLASS: &str = "rsm.config.storage.backend.class";
const FORMAT: &str = "rsm.config.segment.format";
pub(super) const ROOT: &str = "rsm.config.storage.root";

/// Why the settings name no store that Thalweg supports, with the fix. None if they name one.
pub(super) fn unsupported(
    reader: &Reader<'_>,
    plugin: &Plugin<'_>,
    aws: &Aws<'_>,
) -> Result<Option<String>, ConfigError> {
    for (key, known) in [
        ("remote.log.storage.manager.class.name", MANAGER),
        ("remote.log.metadata.manager.class.name", TOPIC_BASED_MANAGER),
    ] {
        if let Some(class) = reader.text(key)?.filter(|class| class != known) {
            return Ok(Some(format!("{key}={class} is not supported. Only {known} is built in")));
        }
    }
    if plugin.text(FORMAT)?.is_some_and(|format| format.eq_ignore_ascii_case("iceberg")) {
        return Ok(Some(format!("{}=iceberg is not supported. Only kafka is", plugin.name(FORMAT))));
    }
    Ok(match plugin.text(CLASS)?.as_deref() {
        Some(FILE_SYSTEM) => None,
        // The plugin asks the cloud's metadata address by default, so a file that is valid for Kafka may name no credentials.
        Some(S3) => super::credentials::missing(plugin, aws)?,
        Some(class) => Some(format!(
            "{}={class} is not supported. Only {S3} and {FILE_SYSTEM} are built in",
            plugin.name(CLASS)
        )),
        None if plugin.text(ROOT)?.is_some() || plugin.text(s3::BUCKET)?.is_some() => None,
        None => Some(format!(
            "no store is configured. Set {} and {}, or {} for a directory",
            plugin.name(s3::BUCKET),
            plugin.name(s3::REGION),
            plugin.name(ROOT)
        )),
    })
}

/// The back end of settings that are not [`unsupported`].
pub(super) fn resolve(
    plugin: &Plugin<'_>,
    log_dirs: &[PathBuf],
    aws: &Aws<'_>,
) -> Result<Backend, ConfigError> {
    let is_s3 = match (plugin.text(CLASS)?, plugin.text(s3::BUCKET)?, plugin.text(ROOT)?) {
        (Some(class), ..) => class == S3,
        (None, Some(_), Some(_)) => {
            let (bucket, root) = (plugin.name(s3::BUCKET), plugin.name(ROOT));
            return Err(ConfigError::Conflict(format!(
                "{bucket} and {root} are both set, but a broker has one store. Remove one of the two"
            )));
        }
        (None, bucket, _) => bucket.is_some(),
    };
    if is_s3 { s3::resolve(plugin, aws).map(Backend::S3) } else { directory(plugin, log_dirs) }
}

/// In a log directory, recovery would take the store's directories for partitions, and one disk failure would lose both tiers.
fn directory(plugin: &Plugin<'_>, log_dirs: &[PathBuf]) -> Result<Backend, ConfigError> {
    let root = plugin.required(ROOT, "the directory that holds the objects")?;
    let real = real_path(Path::new(&root));
    if let Some(dir) = log_dirs.iter().find(|dir| real.starts_with(real_path(dir))) {
        let fix =
            format!("It is in the log directory {}. Choose a directory outside log.dirs", dir.display());
        return Err(plugin.invalid(ROOT, &root, fix));
    }
    Ok(Backend::Directory(root.into()))
}

/// `path` as an absolute path without symbolic links and `..`. It need not exist yet.
fn real_path(path: &Path) -> PathBuf {
    let mut real = PathBuf::new();
    for component in std::path::absolute(path).as_deref().unwrap_or(path).components() {
        match component {
            Component::ParentDir => drop(real.pop()),
            component => real.push(component),
        }
        real = real.canonicalize().unwrap_or(real);
    }
    real
}
