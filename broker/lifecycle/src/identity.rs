//! This broker's identity: `meta.properties` in every log directory, in Kafka's format.
//!
//! All directories of a broker must agree on the cluster id and the broker id, or another broker's data would be served or
//! damaged. The first start generates the cluster id. The files are read before the engine touches anything, and written while
//! the directories are locked.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use thalweg_config::{BrokerConfig, ClusterIdVariable};
use thalweg_engine_core::format::meta_properties::{self, FILE_NAME, MetaProperties, MetaVersion};
use thalweg_engine_core::format::{Malformed, topic_id};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::small_file::replace_file;
use uuid::Uuid;

use crate::error::FatalError;
use crate::marks::DirectoryMarks;

pub use crate::departure::SESSION_FILE;

/// The broker's identity, combined from the log directories and the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub broker_id: i32,
    pub cluster_id: String,
    /// Which ids were generated. A cluster replaces those with its own.
    pub is_new: NewIdentity,
    /// The environment variable that sets this cluster id, if any. The broker then refuses to join a cluster
    /// with another id.
    pub cluster_id_variable: Option<&'static str>,
    /// Directories without `meta.properties`, each with the content to write.
    pub missing: Vec<(PathBuf, MetaProperties)>,
    /// Directories with `meta.properties`, each with its content.
    pub stored: Vec<(PathBuf, MetaProperties)>,
    /// The directories that the identity was read from.
    pub dirs: Vec<PathBuf>,
    /// When Kafka last started on one of the directories, in wall-clock ms. None if it never did.
    pub foreign_start_ms: Option<i64>,
    /// What earlier starts and an embedded engine have marked.
    pub marks: DirectoryMarks,
}

/// The ids that this start has generated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewIdentity {
    /// Neither the directories nor the configuration have a broker id.
    pub broker_id: bool,
    pub cluster_id: bool,
}

impl Identity {
    /// This identity with the ids that the cluster has assigned.
    pub fn in_cluster(mut self, broker_id: i32, cluster_id: &str) -> Identity {
        for (_, file) in &mut self.missing {
            (file.node_id, file.cluster_id) = (Some(broker_id), Some(cluster_id.to_owned()));
        }
        Identity { broker_id, cluster_id: cluster_id.to_owned(), ..self }
    }

    /// This identity with the cluster id of an environment variable.
    ///
    /// # Errors
    /// If the directories have a different cluster id.
    pub fn with_cluster_id(self, wanted: ClusterIdVariable) -> Result<Identity, IdentityError> {
        let ClusterIdVariable { variable, id } = wanted;
        if !self.is_new.cluster_id && self.cluster_id != id {
            return Err(IdentityError::Cluster { variable, configured: id, stored: self.cluster_id });
        }
        let broker_id = self.broker_id;
        Ok(Identity { cluster_id_variable: Some(variable), ..self.in_cluster(broker_id, &id) })
    }

    /// Writes `meta.properties` into the directories that lack it.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub async fn store(&self, io: &Io) -> Result<(), FatalError> {
        for (path, properties) in &self.missing {
            let written = replace_file(io, path, Bytes::from(meta_properties::encode(properties))).await;
            written
                .map_err(|error| FatalError::new(format!("meta.properties cannot be written: {error}")))?;
        }
        Ok(())
    }

    /// Directories that lack `meta.properties` although others have it: new directories, or disks that are not mounted.
    pub fn unidentified_dirs(&self) -> Vec<PathBuf> {
        if self.missing.len() == self.dirs.len() {
            return Vec::new();
        }
        self.missing.iter().filter_map(|(path, _)| path.parent().map(Path::to_path_buf)).collect()
    }
}

/// Why the directories are not this broker's.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("cannot read {}: {source}. Check its permissions, or remove the directory from log.dirs", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{}: {what}. Correct the file, or remove the directory if its data is not needed", path.display())]
    Malformed { path: PathBuf, what: String },
    #[error(
        "{} belongs to broker.id={stored}, and the configuration says broker.id={configured}. If the data was moved, set \
         broker.id={stored} (node.id in a KRaft cluster), or broker.id=-1 if that id was generated; for a new broker, use empty log.dirs", path.display()
    )]
    Broker { path: PathBuf, stored: i32, configured: i32 },
    #[error(
        "log.dirs belong to different brokers or clusters: {} has {one}, and {} has {other}. Remove the other broker's \
         directories from log.dirs", path.display(), other_path.display()
    )]
    Mixed { path: PathBuf, one: String, other_path: PathBuf, other: String },
    #[error(
        "Invalid cluster.id in meta.properties: {variable} is {configured}, but log.dirs belong to cluster {stored}. To keep the \
         data, set {variable}={stored}; for a new cluster, use empty log.dirs"
    )]
    Cluster { variable: &'static str, configured: String, stored: String },
}

/// Reads `meta.properties` in each of `dirs`, the usable `log.dirs`. A directory that does not exist counts
/// as one without the file.
///
/// # Errors
/// [`IdentityError`]; nothing has been changed.
pub fn read(config: &BrokerConfig, dirs: &[PathBuf]) -> Result<Identity, IdentityError> {
    let identity = read_with(config, dirs, read_file)?;
    Ok(Identity { marks: DirectoryMarks::read(dirs, config), ..identity })
}

/// Like [`read`], without marks and with a custom file reader. `read_file` returns the file at a path if it exists, and its
/// modification time if Kafka wrote it.
///
/// # Errors
/// [`IdentityError`].
pub fn read_with(
    config: &BrokerConfig,
    dirs: &[PathBuf],
    read_file: impl Fn(&Path) -> Result<Option<(MetaProperties, Option<i64>)>, IdentityError>,
) -> Result<Identity, IdentityError> {
    let mut known: Option<(PathBuf, MetaProperties)> = None;
    let (mut missing, mut found) = (Vec::new(), Vec::new());
    let mut foreign_start_ms = None;
    for dir in dirs {
        let path = dir.join(FILE_NAME);
        match read_file(&path)? {
            None => missing.push(path),
            Some((properties, dated_ms)) => {
                foreign_start_ms = foreign_start_ms.max(dated_ms);
                check_broker(&path, &properties, config.broker_id)?;
                if let Some((first, agreed)) = &known {
                    check_same(first, agreed, &path, &properties)?;
                }
                found.push((dir.clone(), properties.clone()));
                known.get_or_insert((path, properties));
            }
        }
    }
    let stored = known.map(|(_, properties)| properties);
    let known_id = stored.as_ref().and_then(|properties| properties.node_id).or(config.broker_id);
    // A generated broker id is above the range of configurable ids, so the two never collide.
    let broker_id = known_id.unwrap_or(config.reserved_broker_id_max.saturating_add(1));
    let cluster_id = stored.as_ref().and_then(|properties| properties.cluster_id.clone());
    let is_new = NewIdentity { broker_id: known_id.is_none(), cluster_id: cluster_id.is_none() };
    let cluster_id = cluster_id.unwrap_or_else(random_cluster_id);
    let version = stored.map_or(MetaVersion::ZooKeeper, |properties| properties.version);
    let file = MetaProperties {
        version,
        cluster_id: Some(cluster_id.clone()),
        node_id: Some(broker_id),
        directory_id: None,
    };
    let missing = missing.into_iter().map(|path| (path, file.clone())).collect();
    Ok(Identity {
        broker_id,
        cluster_id,
        is_new,
        cluster_id_variable: None,
        missing,
        stored: found,
        dirs: dirs.to_vec(),
        foreign_start_ms,
        marks: DirectoryMarks::default(),
    })
}

/// As in Kafka, the id never begins with a dash, which a command line would parse as an option.
fn random_cluster_id() -> String {
    loop {
        if let Some(id) = topic_id::from_random(Uuid::new_v4().into_bytes()) {
            return topic_id::format(id);
        }
    }
}

/// Checks that the directory's `meta.properties` is readable, if it exists.
///
/// # Errors
/// [`IdentityError::Read`].
pub fn check_readable(dir: &Path) -> Result<(), IdentityError> {
    let path = dir.join(FILE_NAME);
    match std::fs::read(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(IdentityError::Read { path, source })
        }
        _ => Ok(()),
    }
}

/// Reads `meta.properties`, and returns its modification time too if Kafka wrote it.
fn read_file(path: &Path) -> Result<Option<(MetaProperties, Option<i64>)>, IdentityError> {
    let failed = |source| IdentityError::Read { path: path.to_owned(), source };
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(failed)?,
    };
    let malformed =
        |what: Malformed| IdentityError::Malformed { path: path.to_owned(), what: what.to_string() };
    let properties = meta_properties::decode(&bytes).map_err(malformed)?;
    if !meta_properties::has_date_comment(&bytes) {
        return Ok(Some((properties, None)));
    }
    let written = std::fs::metadata(path).and_then(|file| file.modified()).map_err(failed)?;
    let since_1970 = written.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Ok(Some((properties, i64::try_from(since_1970.as_millis()).ok())))
}

fn check_broker(
    path: &Path,
    properties: &MetaProperties,
    configured: Option<i32>,
) -> Result<(), IdentityError> {
    match (properties.node_id, configured) {
        (Some(stored), Some(configured)) if stored != configured => {
            Err(IdentityError::Broker { path: path.to_owned(), stored, configured })
        }
        _ => Ok(()),
    }
}

fn check_same(
    path: &Path,
    one: &MetaProperties,
    other_path: &Path,
    other: &MetaProperties,
) -> Result<(), IdentityError> {
    if (&one.cluster_id, one.node_id) == (&other.cluster_id, other.node_id) {
        return Ok(());
    }
    let described = |properties: &MetaProperties| {
        let cluster = properties.cluster_id.as_deref().unwrap_or("none");
        let node = properties.node_id.map_or("none".to_owned(), |id| id.to_string());
        format!("cluster.id={cluster}, broker.id={node}")
    };
    Err(IdentityError::Mixed {
        path: path.to_owned(),
        one: described(one),
        other_path: other_path.to_owned(),
        other: described(other),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_config::resolve;

    struct Dirs(tempfile::TempDir);

    impl Dirs {
        fn new(files: &[(&str, &str)]) -> Dirs {
            let root = tempfile::tempdir().unwrap();
            for (dir, content) in files {
                std::fs::create_dir_all(root.path().join(dir)).unwrap();
                std::fs::write(root.path().join(dir).join(FILE_NAME), content).unwrap();
            }
            Dirs(root)
        }

        fn read(&self, settings: &[(&str, &str)]) -> Result<Identity, IdentityError> {
            let dirs = ["a", "b"].map(|dir| self.0.path().join(dir).display().to_string()).join(",");
            let all = settings.iter().copied().chain([("log.dirs", dirs.as_str())]);
            let config = resolve(all.collect(), 1).unwrap().0;
            read(&config, &config.log_dirs)
        }
    }

    const OURS: &str = "#\nbroker.id=3\nversion=0\ncluster.id=a4Ge7KMDR5CQgJP3Lxs6Rw\n";

    #[test]
    fn the_first_start_generates_an_identity() {
        let identity = Dirs::new(&[]).read(&[]).unwrap();
        assert_eq!((identity.broker_id, identity.cluster_id.len()), (1001, 22));
        assert_eq!(identity.missing.len(), 2);
        assert_eq!(identity.missing[0].1.cluster_id.as_ref(), Some(&identity.cluster_id));
        assert_eq!(Dirs::new(&[]).read(&[("broker.id", "4")]).unwrap().broker_id, 4);
    }

    /// One random id in 64 begins with a dash.
    #[test]
    fn a_generated_cluster_id_never_begins_with_a_dash() {
        let config = resolve(std::iter::empty().collect(), 1).unwrap().0;
        for _ in 0..2000 {
            let identity = read_with(&config, &config.log_dirs, |_| Ok(None)).unwrap();
            assert!(!identity.cluster_id.starts_with('-'), "{}", identity.cluster_id);
        }
    }

    #[test]
    fn a_restart_keeps_the_identity_and_writes_it_to_a_new_directory() {
        let identity = Dirs::new(&[("b", OURS)]).read(&[("broker.id", "3")]).unwrap();
        assert_eq!((identity.broker_id, identity.cluster_id.as_str()), (3, "a4Ge7KMDR5CQgJP3Lxs6Rw"));
        assert_eq!(identity.missing.len(), 1);
        assert!(identity.missing[0].0.ends_with("a/meta.properties"));
        assert_eq!(Dirs::new(&[("a", OURS)]).read(&[]).unwrap().broker_id, 3);
        assert_eq!(identity.unidentified_dirs().len(), 1);
        assert!(
            Dirs::new(&[]).read(&[]).unwrap().unidentified_dirs().is_empty(),
            "a first start finds no unknown directories"
        )
    }

    #[test]
    fn an_environment_variable_sets_a_new_cluster_id_but_cannot_change_a_stored_one() {
        let wanted = |id: &str| ClusterIdVariable { variable: "CLUSTER_ID", id: id.to_owned() };
        let new = Dirs::new(&[]).read(&[]).unwrap().with_cluster_id(wanted("mine")).unwrap();
        assert_eq!((new.cluster_id.as_str(), new.missing[1].1.cluster_id.as_deref()), ("mine", Some("mine")));
        let stored = Dirs::new(&[("a", OURS)]).read(&[]).unwrap();
        assert!(stored.clone().with_cluster_id(wanted("a4Ge7KMDR5CQgJP3Lxs6Rw")).is_ok());
        let message = stored.with_cluster_id(wanted("mine")).unwrap_err().to_string();
        assert!(message.contains("set CLUSTER_ID=a4Ge7KMDR5CQgJP3Lxs6Rw"), "{message}");
    }

    /// Without this timestamp, Kafka's changes to the directories would look like the results of a Thalweg crash.
    #[test]
    fn a_kafka_start_is_detected_from_meta_properties() {
        assert_eq!(Dirs::new(&[("a", OURS)]).read(&[]).unwrap().foreign_start_ms, None);
        let dated = OURS.replace("#\n", "#\n#Sun Dec 20 10:14:27 UTC 2026\n");
        let dirs = Dirs::new(&[("a", OURS), ("b", &dated)]);
        let written = std::fs::metadata(dirs.0.path().join("b").join(FILE_NAME)).unwrap().modified().unwrap();
        let written = written.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
        assert_eq!(dirs.read(&[]).unwrap().foreign_start_ms.map(i128::from), i128::try_from(written).ok());
    }

    #[test]
    fn another_brokers_directory_is_refused_with_the_fix() {
        let message = Dirs::new(&[("a", OURS)]).read(&[("broker.id", "5")]).unwrap_err().to_string();
        for part in ["a/meta.properties", "broker.id=3", "broker.id=5", "empty log.dirs"] {
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn directories_of_two_clusters_are_refused() {
        let theirs = OURS.replace("a4Ge", "b4Ge");
        let message = Dirs::new(&[("a", OURS), ("b", &theirs)]).read(&[]).unwrap_err().to_string();
        assert!(message.contains("a4Ge") && message.contains("b4Ge"), "{message}");
        let malformed = Dirs::new(&[("a", "version=9\n")]).read(&[]).unwrap_err().to_string();
        assert!(malformed.contains("a/meta.properties") && malformed.contains("line 1"), "{malformed}");
    }
}
