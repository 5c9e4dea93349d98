//! Checks a start without making one. It takes no lock, so it works beside a running broker and keeps none from starting.

use thalweg_config::{DynamicConfig, Listener, StoredListeners};
use thalweg_lifecycle::{Selector, StopRequest};

use crate::check::{Checked, Start, check};
use crate::configuration::Configuration;
use crate::default_dir::check_data_place;
use crate::error::StartupError;
use crate::listeners::{LoadError, Setup};
use crate::log_dirs;

/// A start that the checks have not refused.
pub struct DryRun {
    /// Whether a broker, Thalweg or Kafka, has the log directories now.
    pub is_running: bool,
    /// Whether the broker would join a cluster.
    pub is_member: bool,
    /// Whether stored ACLs would prevent the start of a standalone broker without `authorizer.class.name`.
    pub expects_authorizer: bool,
    /// The listeners that it would open, or an error in the file that the settings in its cluster may override.
    pub listeners: Result<Vec<Listener>, LoadError>,
    /// Its dynamic settings, as far as they can be read without recovery. None if its cluster holds them.
    pub stored: Option<DynamicConfig>,
}

/// Runs [`check`], and loads the listeners with their stored settings, which a broker does after recovery. `stop` ends the
/// waits for a cluster.
///
/// # Errors
/// Why a broker would refuse to start, once any running one has stopped.
pub fn dry_run(
    configuration: &Configuration,
    control_planes: &[Selector],
    stop: &StopRequest,
) -> Result<DryRun, StartupError> {
    check_data_place(&configuration.config)?;
    let (dirs, is_running) = log_dirs::inspect(&configuration.config.log_dirs)?;
    let start = Start { configuration, control_planes, dirs: &dirs, is_restart: is_running, stop };
    let run = || {
        let checked = check(start, |_, _| {})?;
        let is_member = checked.control_plane.replicates();
        let expects_authorizer = checked.context.identity.marks.expects_authorizer;
        let settings = |setup: Setup| setup.listeners.iter().map(|one| one.settings.clone()).collect();
        let stored = checked.control_plane.preview_settings(&checked.context)?;
        let listeners = with_stored_settings(checked, stored.as_ref())?.map(settings);
        Ok(DryRun { is_running, is_member, expects_authorizer, listeners, stored })
    };
    match run() {
        // The running broker may have replaced a file while it was read, so a refusal must repeat.
        Err(StartupError::ControlPlane(_)) if is_running && !stop.is_requested() => run(),
        outcome => outcome,
    }
}

fn with_stored_settings(
    checked: Checked,
    stored: Option<&DynamicConfig>,
) -> Result<Result<Setup, LoadError>, StartupError> {
    let Checked { context, control_plane, listeners, .. } = checked;
    let applies = context.config.applies_stored_listeners;
    let Some(stored) = stored.filter(|_| applies) else {
        return Ok(listeners);
    };
    let stored = StoredListeners::of(&context.config, stored);
    Ok(Ok(match stored.is_empty() {
        true => listeners?,
        false => Setup::build(&context.config, stored, control_plane.replicates(), listeners.as_ref().ok())?,
    }))
}
