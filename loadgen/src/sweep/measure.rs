//! One measurement of a sweep. It executes `run` as a child process, so that its CPU time is accounted
//! separately and its command can be repeated.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::failure::{Failure, Kind, Stop};
use super::process::tie_to_sweep;
use crate::interrupts::Interrupts;

const POLL: Duration = Duration::from_millis(20);
/// How long a stopped run may take to exit. With a dead broker, deleting its topics takes half a minute.
const GRACE: Duration = Duration::from_secs(3);
/// How `run` begins the message of the error that ends it.
const ERROR_PREFIX: &str = "thalweg-loadgen: ";

/// A measurement to make.
pub struct Measurement<'a> {
    pub options: Vec<String>,
    /// A temporary directory for the run's result and error output.
    pub directory: &'a Path,
    /// The log that collects the output of all runs.
    pub log: &'a Path,
    /// Whether the brokers are the sweep's own. Otherwise the run is never killed, so that it deletes its topics.
    pub is_disposable: bool,
}

impl Measurement<'_> {
    /// Runs the measurement, and returns its result. `watch` is called many times a second, and ends the run
    /// by returning a failure.
    pub fn run(
        &self,
        interrupts: &Interrupts,
        watch: impl FnMut() -> Option<Failure>,
    ) -> Result<Value, Stop> {
        let name = self.directory.join(super::unique());
        let (json, errors) = (name.with_extension("json"), name.with_extension("stderr"));
        let mut log = File::options().append(true).open(self.log)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("run").args(&self.options).arg("--json").arg(&json);
        command.stdout(log.try_clone()?).stderr(File::create_new(&errors)?);
        tie_to_sweep(&mut command, if self.is_disposable { Signal::SIGKILL } else { Signal::SIGTERM });
        let (status, stop) = self.supervise(command.spawn()?, interrupts, watch)?;
        let errors = take(&errors);
        // A full disk must not cost the result.
        let _lost = log.write_all(errors.as_bytes());
        let document = serde_json::from_str::<Value>(&take(&json)).ok().filter(|it| it["partial"] != true);
        match (stop, document) {
            (Some(Stop::Failed(failure)), document) => {
                Err(Failure { document: document.map(Box::new), ..failure }.into())
            }
            (Some(Stop::Interrupted), _) => Err(Stop::Interrupted),
            (None, Some(document)) if document["result"]["interrupted"] == true => {
                let reason = "a signal from another process ended the run early".to_string();
                Err(Failure { reason, kind: Kind::Other, document: Some(Box::new(document)) }.into())
            }
            // A run that could not delete its topics exits with 1 too, but only warns of that in its result.
            (None, Some(document)) if document["result"]["failures"] == json!([]) => Ok(document),
            (None, document) => Err(Failure::of_run(document, &last_words(&errors, status)).into()),
        }
    }

    /// Waits for the run to exit. Also returns why it was ended early, if it was.
    fn supervise(
        &self,
        mut child: Child,
        interrupts: &Interrupts,
        mut watch: impl FnMut() -> Option<Failure>,
    ) -> io::Result<(ExitStatus, Option<Stop>)> {
        let (mut stop, mut stopped_at) = (None, None);
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok((status, stop));
            }
            let reason = match interrupts.wait(POLL)? {
                true => Some(Stop::Interrupted),
                false => watch().filter(|_| stop.is_none()).map(Stop::Failed),
            };
            if reason.is_some() {
                (stop, stopped_at) = (reason, stopped_at.or(Some(Instant::now())));
                // After SIGINT the run drains, deletes its topics and exits.
                let _exited_meanwhile = kill(Pid::from_raw(child.id() as i32), Signal::SIGINT);
            }
            if self.is_disposable && stopped_at.is_some_and(|at: Instant| at.elapsed() > GRACE) {
                child.kill()?;
            }
        }
    }
}

/// Reads and removes a temporary file. A missing file reads as empty.
fn take(file: &Path) -> String {
    let bytes = fs::read(file).unwrap_or_default();
    let _removed_with_its_directory = fs::remove_file(file);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The error with which a run ended, or else its exit status.
fn last_words(errors: &str, status: ExitStatus) -> String {
    let error = errors.lines().rev().find_map(|line| line.strip_prefix(ERROR_PREFIX));
    error.map_or_else(|| format!("the run ended with {status}"), str::to_string)
}
