//! The log directory of a broker whose settings name none.
//!
//! It is in the user's home directory, which survives a reboot and needs no privileges. It does not depend on the working directory or
//! on `XDG_DATA_HOME`: those differ between a terminal, cron and systemd, and the broker would then start empty.

use std::path::PathBuf;

use crate::Properties;

/// The default of `log.dir`. It is a relative path if the user has no home directory, and a broker does not start with that.
pub fn default_log_dir() -> PathBuf {
    std::env::home_dir().unwrap_or_else(|| "~".into()).join(".local/share/thalweg/data")
}

impl Properties {
    /// Whether the user has set `log.dirs` or `log.dir`.
    pub fn names_log_dirs(&self) -> bool {
        ["log.dirs", "log.dir"].iter().any(|key| self.get(key).is_some())
    }
}
