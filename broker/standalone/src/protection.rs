//! Refuses to serve secured data without its protection. Does no I/O.
//!
//! Every file without `log.dirs` has the same default directory, so the sample file would open the data of a secured broker. A named
//! directory is refused if its ACLs have been in effect, because one missing or misspelled line would open it.

use std::path::PathBuf;

use thalweg_config::BrokerConfig;
use thalweg_lifecycle::DirectoryMarks;
use thalweg_metadata::MetadataImage;

/// Why a log directory is not served with this configuration.
#[derive(Debug, thiserror::Error)]
pub enum UnprotectedError {
    #[error(
        "the log directory {0} holds ACLs, but authorizer.class.name is not set, so every client could do everything. Start \
         with the file of the broker that has this data, or set log.dirs to another directory. To enforce the ACLs, add the line \
         authorizer.class.name=kafka.security.authorizer.AclAuthorizer. To serve the data without them, add the line \
         authorizer.class.name="
    )]
    Acls(PathBuf),
    #[error(
        "the default log directory {0} holds SCRAM credentials, but no listener uses SASL, so no client would need a password. Start \
         with the file of the broker that has this data, or set log.dirs to another directory. To serve the data without passwords, \
         add the line log.dirs={0}"
    )]
    Credentials(PathBuf),
}

/// Whether [`check`] can refuse a broker with this file.
pub(crate) fn applies(config: &BrokerConfig, marks: &DirectoryMarks) -> bool {
    config.omits_authorizer() && (marks.expects_authorizer || !config.properties.names_log_dirs())
}

pub(crate) fn check(image: &MetadataImage, marks: &DirectoryMarks) -> Result<(), UnprotectedError> {
    let config = &image.config;
    if !applies(config, marks) {
        return Ok(());
    }
    if image.acls().iter().next().is_some() {
        return Err(UnprotectedError::Acls(config.log_dirs[0].clone()));
    }
    // Stored listeners replace those of the file, so they are the same with every file.
    let has_stored_listeners =
        config.applies_stored_listeners && config.dynamic.broker.contains_key("listeners");
    let uses_sasl = config.listeners.iter().any(|listener| listener.sasl.is_some());
    let is_default = !config.properties.names_log_dirs();
    if is_default && image.users().next().is_some() && !uses_sasl && !has_stored_listeners {
        return Err(UnprotectedError::Credentials(config.log_dirs[0].clone()));
    }
    Ok(())
}
