//! Takes a broker from its configuration to its shutdown. The server program and [`Broker::start`](super::Broker::start) both
//! run this, and differ only in what they pass to it.

use thalweg_engine_core::dir_lock::DirLock;
use thalweg_engine_core::permissions;
use thalweg_engine_core::runtime::Hosting;
use thalweg_lifecycle::backup::BackupRequests;
use thalweg_lifecycle::{Selector, StopRequest};
use thalweg_startup::{
    Configuration, DefaultDirError, Start, StartupError, check_data_place, settle_note, take_dirs,
    temporary_dir,
};

use super::host::Readiness;
use super::{BrokerError, mounts, serve};

/// How a broker is tied to its process.
pub(super) struct Launch<'a> {
    pub control_planes: &'a [Selector],
    pub hosting: Hosting,
    pub stop: StopRequest,
    pub backups: BackupRequests,
    pub readiness: Readiness,
}

impl Launch<'_> {
    /// Runs the broker, and blocks until it has shut down.
    pub(super) fn run(self, configuration: &Configuration) -> Result<(), BrokerError> {
        let serve = || -> Result<(), BrokerError> {
            check_data_place(&configuration.config)
                .inspect_err(DefaultDirError::leave_note)
                .map_err(StartupError::from)?;
            // The locks are held to the end: the engine must close every file before another broker may start.
            let (dirs, mut locks) = take_dirs(&configuration.config.log_dirs)?;
            let Launch { control_planes, hosting, stop, backups, readiness } = self;
            // An embedded broker must not end its application.
            if matches!(hosting, Hosting::Dedicated) {
                mounts::watch(&dirs).map_err(BrokerError::Mounts)?;
            }
            let start = Start { configuration, control_planes, dirs: &dirs, is_restart: false, stop: &stop };
            let checked = serve::check(start, hosting, readiness);
            // This error tells the operator to copy a file into the empty directory, so the directory must stay.
            if checked.as_ref().is_err_and(|error| error.event() == Some("log_dir_not_mounted")) {
                locks.iter_mut().for_each(DirLock::keep_dirs);
            }
            let Some(broker) = checked? else { return Ok(()) };
            settle_note(&dirs);
            locks.iter_mut().for_each(DirLock::keep_file);
            dirs.iter().for_each(|dir| permissions::restrict(dir));
            let temporary = dirs.iter().filter_map(|dir| Some((dir, temporary_dir::warning(dir)?)));
            let _protections = Vec::from_iter(temporary.map(|(dir, warning)| {
                // A broker inside a test is meant to be temporary.
                if matches!(hosting, Hosting::Dedicated) {
                    tracing::warn!(event = "log_dir_temporary", "{warning}");
                }
                temporary_dir::protect(dir)
            }));
            backups.watch(&dirs);
            Ok(serve::run(broker, backups)?)
        };
        serve().map_err(|error| match configuration.origins.mentioned_in(&error.to_string()) {
            Some(variables) => BrokerError::OfVariables { variables, source: Box::new(error) },
            None => error,
        })
    }
}
