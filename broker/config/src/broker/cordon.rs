//! `cordoned.log.dirs` (KIP-1066): log directories that keep their partitions and get no new ones.

use std::path::{Path, PathBuf};

use crate::BrokerConfig;
use crate::keys::value::{InvalidValue, items};
use crate::reader::Reader;

pub(crate) const KEY: &str = "cordoned.log.dirs";

impl BrokerConfig {
    pub fn is_cordoned(&self, log_dir: &Path) -> bool {
        self.cordoned_log_dirs.iter().any(|dir| dir == log_dir)
    }

    /// Whether all log directories are cordoned, so that none accepts new partitions.
    pub fn is_fully_cordoned(&self) -> bool {
        self.cordoned_log_dirs.len() == self.log_dirs.len()
    }
}

/// The entries of `log_dirs` that are cordoned.
pub(crate) fn resolve(reader: &Reader<'_>, log_dirs: &[PathBuf]) -> Result<Vec<PathBuf>, InvalidValue> {
    let value = reader.text(KEY)?.unwrap_or_default();
    let named = items(&value);
    if named == ["*"] {
        return Ok(log_dirs.to_vec());
    }
    let is_named = |dir: &&PathBuf| named.iter().any(|name| Path::new(name) == *dir);
    let allowed = match named.iter().find(|name| !log_dirs.iter().any(|dir| dir == Path::new(name))) {
        None => return Ok(log_dirs.iter().filter(is_named).cloned().collect()),
        Some(all) if all == "*" => format!("When {KEY} is set to *, it must not contain other values"),
        Some(dir) => {
            format!(
                "Invalid entry in {KEY}: {dir}. All cordoned log dirs must be entries of log.dirs or log.dir."
            )
        }
    };
    Err(InvalidValue { key: KEY.to_owned(), value, allowed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DynamicConfig;

    #[test]
    fn log_directories_are_cordoned_by_name_or_all_and_only_per_broker() {
        let config =
            crate::resolve([("log.dirs", "/a,/b"), (KEY, "/b/")].into_iter().collect(), 1).unwrap().0;
        assert!(config.is_cordoned(Path::new("/b")) && !config.is_cordoned(Path::new("/a")));
        assert!(!config.is_fully_cordoned());
        let with = |is_cluster, value: &str| {
            let mut dynamic = DynamicConfig::default();
            dynamic.scope(is_cluster).insert(KEY.to_owned(), value.to_owned());
            config.with_dynamic(dynamic).map_err(|error| error.to_string())
        };
        assert!(with(false, "*").unwrap().is_fully_cordoned());
        assert!(with(false, "").unwrap().cordoned_log_dirs.is_empty());
        assert!(with(false, "/c").unwrap_err().contains("Invalid entry in cordoned.log.dirs: /c."));
        assert!(with(false, "*,/a").unwrap_err().contains("must not contain other values"));
        assert!(with(true, "*").unwrap_err().contains("broker id must be specified"));
    }
}
