//! The checks of a start that come before the engine's probe and recovery, which write to the log directories.
//!
//! Invariant: nothing here writes, to a directory or to ZooKeeper. So a start that is refused here has changed nothing.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine::error::{IoFailure, StartError};
use thalweg_engine::io::{Probe, UringDriver};
use thalweg_engine::reactor::Io;

use super::identity::Identity;
use super::serve::ServeError;
use super::signal::StopRequest;
use crate::cluster::{METADATA_LOG, Member};
use crate::config::BrokerConfig;
use crate::metadata::MetadataStartError;

/// For a standalone broker: refuses to start without its metadata log where that may be on a disk that has failed or is not mounted.
pub(super) fn check_standalone(config: &BrokerConfig, identity: &Identity) -> Result<(), MetadataStartError> {
    if identity.dirs.iter().any(|dir| dir.join(METADATA_LOG).is_dir()) {
        return Ok(());
    }
    let unusable = config.log_dirs.len().saturating_sub(identity.dirs.len());
    if unusable > 0 {
        return Err(MetadataStartError::Degraded(unusable));
    }
    let missing = "the metadata log is in none of them".to_owned();
    identity
        .strangers()
        .into_iter()
        .next()
        .map_or(Ok(()), |dir| Err(MetadataStartError::Stranger { dir, missing }))
}

/// For a cluster member: asks ZooKeeper whether it may join, on a reactor of its own. Returns early if `stop` is requested.
pub(super) fn check_member(
    member: &Member,
    config: &BrokerConfig,
    stop: &StopRequest,
) -> Result<(), ServeError> {
    let no_dirs: [PathBuf; 0] = [];
    let capabilities = Probe::run(&no_dirs).map_err(|error| StartError::Unsupported(error.to_string()))?;
    let failed = |error| StartError::Io(IoFailure::new("set up", Path::new("io_uring"), error));
    let io = Io::new(Rc::new(UringDriver::new(&capabilities).map_err(failed)?));
    let checked = io.block_on(stop.unless_requested(member.check(&io, &config.cluster, &addresses(config))));
    io.shutdown();
    Ok(checked.map_err(failed)?.unwrap_or(Ok(()))?)
}

/// The advertised addresses, but for those whose port the system has yet to choose.
fn addresses(config: &BrokerConfig) -> Vec<(String, u16)> {
    let known = config.listeners.iter().filter_map(|listener| {
        let (host, port) = listener.advertised.clone()?;
        Some((host?, [port, listener.bind.port()].into_iter().find(|port| *port != 0)?))
    });
    known.collect()
}
