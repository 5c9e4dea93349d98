//! The checks of a start that come before the engine's probe and recovery, which write to the log directories.
//!
//! Invariant: nothing here writes, to a directory or to ZooKeeper. So a start that is refused here has changed nothing.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine::error::{IoFailure, StartError};
use thalweg_engine::io::{Probe, UringDriver};
use thalweg_engine::reactor::Io;
use thalweg_engine::recovery::preview;

use super::identity::Identity;
use super::serve::ServeError;
use super::signal::StopRequest;
use crate::cluster::{METADATA_LOG, Member};
use crate::config::{BrokerConfig, StoredListeners, is_listener_setting};
use crate::listener::{self, Blocking, Setup, Startup};
use crate::metadata::MetadataImage;
use crate::standalone::MetadataStartError;
use crate::standalone::preflight::LogDirs;

/// For a standalone broker: refuses a damaged metadata log, and a start without data that may be on a disk that has failed or is
/// not mounted. `empty`: an image without topics.
pub(super) fn check_standalone(identity: &Identity, empty: MetadataImage) -> Result<(), ServeError> {
    let strangers = identity.strangers();
    let log = identity.dirs.iter().map(|dir| dir.join(METADATA_LOG)).find(|log| log.is_dir());
    if log.is_none() {
        let unusable = empty.config.log_dirs.len().saturating_sub(identity.dirs.len());
        if unusable > 0 {
            return Err(MetadataStartError::Degraded(unusable).into());
        }
        if let Some(dir) = strangers.first().cloned() {
            let missing = "the metadata log is in none of them".to_owned();
            return Err(MetadataStartError::Stranger { dir, missing }.into());
        }
    }
    with_reactor(async |io| {
        preview::check_no_duplicates(io, &identity.dirs).await?;
        let Some(log) = log else { return Ok(()) };
        let dirs = LogDirs { usable: &identity.dirs, strangers: &strangers, others_ms: identity.others_ms };
        Ok(crate::standalone::preflight::check(io, &log, empty, dirs).await?)
    })
}

/// For a cluster member: asks ZooKeeper whether it may join. Returns early if `stop` is requested.
pub(super) fn check_member(
    member: &Member,
    identity: &Identity,
    config: &BrokerConfig,
    stop: &StopRequest,
) -> Result<(), ServeError> {
    with_reactor(async |io| {
        preview::check_no_duplicates(io, &identity.dirs).await?;
        let checked = stop.unless_requested(member.check(io, &config.cluster, &addresses(config))).await;
        Ok(checked.unwrap_or(Ok(()))?)
    })
}

/// Loads the listeners of the file. A failure refuses the start here unless stored settings may replace what has failed: the
/// file may name a store that is long gone, or lack its password.
pub(super) fn load_listeners(
    config: &BrokerConfig,
    identity: &Identity,
    member: Option<&Member>,
    stop: &StopRequest,
) -> Result<Startup, ServeError> {
    let error = match Setup::build(config, StoredListeners::default(), member.is_some(), None) {
        Ok(setup) => return Ok(Startup { blocking: Blocking::OnThread, of_file: Some(setup) }),
        Err(error) => error,
    };
    let may_be_stored = match member {
        _ if !config.applies_stored_listeners => false,
        None => identity.dirs.iter().any(|dir| dir.join(METADATA_LOG).is_dir()),
        Some(member) => with_reactor(async |io| {
            let stored = stop.unless_requested(member.stored_settings(io, &config.cluster)).await.transpose();
            let stored = stored
                .inspect_err(|error| tracing::warn!("Cannot read this broker's stored settings: {error}"));
            Ok(stored
                .ok()
                .flatten()
                .is_some_and(|stored| stored.keys().any(|name| is_listener_setting(name))))
        })?,
    };
    match may_be_stored {
        true => Ok(Startup { blocking: Blocking::OnThread, of_file: None }),
        false => Err(listener::StartError::File(error).into()),
    }
}

/// Runs `check` on a reactor of its own, which has probed no directory.
fn with_reactor<T>(check: impl AsyncFnOnce(&Io) -> Result<T, ServeError>) -> Result<T, ServeError> {
    let no_dirs: [PathBuf; 0] = [];
    let capabilities = Probe::run(&no_dirs).map_err(|error| StartError::Unsupported(error.to_string()))?;
    let failed = |error| StartError::Io(IoFailure::new("set up", Path::new("io_uring"), error));
    let io = Io::new(Rc::new(UringDriver::new(&capabilities).map_err(failed)?));
    let checked = io.block_on(check(&io));
    io.shutdown();
    checked.map_err(failed)?
}

/// The advertised addresses, but for those whose port the system has yet to choose.
fn addresses(config: &BrokerConfig) -> Vec<(String, u16)> {
    let known = config.listeners.iter().filter_map(|listener| {
        let (host, port) = listener.advertised.clone()?;
        Some((host?, [port, listener.bind.port()].into_iter().find(|port| *port != 0)?))
    });
    known.collect()
}
