//! A reactor for the checks that come before the engine's probe and recovery, which write to the log directories.

use std::path::Path;

use thalweg_engine_core::error::{IoFailure, StartError};
use thalweg_engine_core::io::{DriverChoice, DriverOptions};
use thalweg_engine_core::reactor::Io;

use crate::error::FatalError;

/// Runs `check` on a reactor of its own, which has probed no directory.
///
/// # Errors
/// If `check` fails or the I/O driver is not available.
pub fn with_reactor<T>(
    driver: DriverChoice,
    check: impl AsyncFnOnce(&Io) -> Result<T, FatalError>,
) -> Result<T, FatalError> {
    let failed = |error| StartError::Io(IoFailure::new("set up", "the I/O driver", error));
    let driver = driver.select().map_err(std::io::Error::other).map_err(failed)?;
    // The open file limit stays as it is, because the process may belong to another program.
    let capabilities = driver.probe_within_limits(&[] as &[&Path]);
    let io =
        Io::without_stall_detection(driver.open(&capabilities, &DriverOptions::default()).map_err(failed)?);
    let checked = io.block_on(check(&io));
    io.shutdown();
    checked.map_err(failed)?
}

#[cfg(test)]
mod tests {
    use thalweg_engine_core::bounds::STALL_WARN;

    use super::*;

    #[test]
    fn a_check_that_blocks_is_not_a_stalled_shard() {
        let stalls = with_reactor(DriverChoice::Auto, async |io| {
            io.spawn("check", async { std::thread::sleep(4 * STALL_WARN) }).await;
            Ok(io.stalls())
        });
        assert_eq!(stalls.unwrap().over_warn, 0);
    }
}
