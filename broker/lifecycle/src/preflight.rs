//! A reactor for the checks that come before the engine's probe and recovery, which write to the log directories.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use thalweg_engine::error::{IoFailure, StartError};
use thalweg_engine::io::{Probe, UringDriver};
use thalweg_engine::reactor::Io;

use crate::error::FatalError;

/// Runs `check` on a reactor of its own, which has probed no directory.
///
/// # Errors
/// That of `check`, or io_uring is not available.
pub fn with_reactor<T>(check: impl AsyncFnOnce(&Io) -> Result<T, FatalError>) -> Result<T, FatalError> {
    let no_dirs: [PathBuf; 0] = [];
    let capabilities = Probe::run(&no_dirs).map_err(|error| StartError::Unsupported(error.to_string()))?;
    let failed = |error| StartError::Io(IoFailure::new("set up", Path::new("io_uring"), error));
    let io = Io::new(Rc::new(UringDriver::new(&capabilities).map_err(failed)?));
    let checked = io.block_on(check(&io));
    io.shutdown();
    checked.map_err(failed)?
}
