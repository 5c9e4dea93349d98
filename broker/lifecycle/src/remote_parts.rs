//! Refuses to start without tiered storage on logs whose oldest records are only in remote storage (KIP-405).
//!
//! Such a broker could not serve those records. It would also store the first local offset as the log start
//! offset, below which the next broker with tiered storage deletes the remote segments.

use std::path::PathBuf;

use thalweg_config::BrokerConfig;
use thalweg_config::tiered::TieredStorage;
use thalweg_engine_core::remote_part;

use crate::error::FatalError;

/// Checks the log directories.
///
/// # Errors
/// If a log has a remote part, and `config` no tiered storage.
pub(crate) fn check(config: &BrokerConfig, dirs: &[PathBuf]) -> Result<(), FatalError> {
    let Some(reason) = config.tiered.why_not() else { return Ok(()) };
    let was_tiered = config.tiered != TieredStorage::Off;
    let Some(log) = dirs.iter().find_map(|dir| remote_part::find(dir, was_tiered)) else { return Ok(()) };
    let message = format!(
        "The oldest records of {} are only in remote storage, and this broker has no tiered storage: {}. Nothing has been \
         changed. Start with remote.log.storage.system.enable=true and the rsm.config.* settings of the store that has the \
         records. To give the records up, start that way once, set remote.storage.enable=false and \
         remote.log.delete.on.disable=true on the tiered topics, and shut down cleanly",
        log.display(),
        reason.trim_end_matches('.')
    );
    Err(FatalError::new(message).with_event(Some("tiered_log")))
}
