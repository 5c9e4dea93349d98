//! The broker that a sweep starts and stops itself: any program that takes `FILE --override key=value...`, as
//! `thalweg-server` and Kafka's start script do. Its data directory is new at each start and gone after it,
//! so that no point measures what another left behind.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;

use crate::cluster::Cluster;
use crate::wire;

/// The settings that the sweep itself chooses at each start of the broker.
pub const RESERVED_SETTINGS: [&str; 2] = ["listeners", "log.dirs"];
const START_DEADLINE: Duration = Duration::from_secs(90);
const STOP_DEADLINE: Duration = Duration::from_secs(60);

/// How to start the broker.
#[derive(Debug, Clone)]
pub struct Launch {
    pub program: PathBuf,
    pub config: PathBuf,
    pub cpus: Vec<usize>,
    pub settings: BTreeMap<String, String>,
    pub data: PathBuf,
    pub log: PathBuf,
}

pub struct Server {
    child: Child,
    pub bootstrap: String,
    /// The broker's command line, for reports.
    pub command: Vec<String>,
    launch: Launch,
    /// The length of the log file before this start. Earlier brokers wrote to the same file.
    log_before: usize,
}

impl Server {
    /// Starts the broker and waits until it responds.
    pub fn start(launch: Launch) -> Result<Self, String> {
        let failed = |e: &dyn std::fmt::Display| format!("cannot start {}: {e}", launch.program.display());
        clear(&launch.data).map_err(|e| failed(&e))?;
        let bootstrap = free_address().map_err(|e| failed(&e))?;
        let mut settings = launch.settings.clone();
        settings.insert("listeners".into(), format!("PLAINTEXT://{bootstrap}"));
        settings.insert("log.dirs".into(), launch.data.display().to_string());
        let mut arguments = vec![launch.config.display().to_string()];
        arguments.extend(settings.iter().flat_map(|(k, v)| ["--override".to_string(), format!("{k}={v}")]));
        let log_before = fs::metadata(&launch.log).map_or(0, |log| log.len() as usize);
        let child = spawn(&launch, &arguments).map_err(|e| failed(&e))?;
        let mut command = vec![launch.program.display().to_string()];
        command.extend(arguments);
        let mut server = Self { child, bootstrap, command, launch, log_before };
        server.await_response()?;
        Ok(server)
    }

    /// Whether the broker process is still running.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    pub fn pid(&self) -> i32 {
        self.child.id() as i32
    }

    /// The configuration warnings that the broker has logged since its start, without the file name and the
    /// logger name. Only Thalweg's log lines carry the event code that identifies them.
    pub fn config_warnings(&self) -> Vec<String> {
        let written = fs::read(&self.launch.log).unwrap_or_default();
        let log = String::from_utf8_lossy(written.get(self.log_before..).unwrap_or_default());
        let file = format!("{}: ", self.launch.config.display());
        let lines = log.lines().filter_map(|line| line.strip_suffix(" event=config_warning"));
        let lines = lines.map(|line| line.rsplit_once(" (").map_or(line, |(message, _logger)| message));
        lines.map(|line| line.split_once(&file).map_or(line, |(_, warning)| warning).to_string()).collect()
    }

    fn await_response(&mut self) -> Result<(), String> {
        let deadline = Instant::now() + START_DEADLINE;
        let log = self.launch.log.display().to_string();
        loop {
            if let Ok(Some(status)) = self.child.try_wait() {
                let written = fs::read(&self.launch.log).unwrap_or_default();
                let words = last_error(written.get(self.log_before..).unwrap_or_default());
                return Err(format!("the server exited during startup ({status}){words}; its log is {log}"));
            }
            if Cluster::new(&self.bootstrap, None, Arc::default()).check_versions(&[wire::METADATA]).is_ok() {
                return Ok(());
            }
            if Instant::now() > deadline {
                self.discard();
                return Err(format!(
                    "the server did not respond within {START_DEADLINE:?}; its log is {log}"
                ));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Stops the broker with SIGTERM and removes its data. Fails unless the shutdown was clean.
    pub fn stop(mut self) -> Result<(), String> {
        let log = self.launch.log.display().to_string();
        // If the broker has already exited, its exit status below shows that.
        let _gone = kill(Pid::from_raw(self.pid()), Signal::SIGTERM);
        let deadline = Instant::now() + STOP_DEADLINE;
        while Instant::now() < deadline {
            match self.child.try_wait() {
                Ok(Some(status)) if is_clean_exit(status) => return Ok(()),
                Ok(Some(status)) => return Err(format!("the server exited with {status}; its log is {log}")),
                Ok(None) => std::thread::sleep(Duration::from_millis(20)),
                Err(e) => return Err(format!("waiting for the server: {e}")),
            }
        }
        Err(format!("the server did not stop within {STOP_DEADLINE:?} and was killed; its log is {log}"))
    }

    fn discard(&mut self) {
        // An error means that the process has already exited.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if !matches!(self.child.try_wait(), Ok(Some(_))) {
            self.discard();
        }
        if let Err(e) = clear(&self.launch.data) {
            try_eprintln!("{} could not be removed: {e}", self.launch.data.display());
        }
    }
}

/// Returns `: ` and the log's last error, in the format that most brokers use, or else its last line. Returns
/// nothing for an empty log.
fn last_error(log: &[u8]) -> String {
    let text = String::from_utf8_lossy(log);
    let lines = || text.lines().rev().filter(|line| !line.trim().is_empty());
    let is_error = |line: &&str| [" ERROR ", " FATAL "].iter().any(|level| line.contains(level));
    lines()
        .find(is_error)
        .or_else(|| lines().next())
        .map(|line| format!(": {}", line.trim()))
        .unwrap_or_default()
}

/// Whether the broker exited cleanly, or from the SIGTERM that it was sent, which a shell reports as 143.
fn is_clean_exit(status: ExitStatus) -> bool {
    status.success() || status.code() == Some(143) || status.signal() == Some(Signal::SIGTERM as i32)
}

fn clear(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

fn free_address() -> io::Result<String> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

/// Spawns the broker in its own process group, so that Ctrl-C reaches only this program, which then stops the
/// broker cleanly. PR_SET_PDEATHSIG (prctl(2)) stops the broker however this program ends. That signal is
/// tied to the spawning thread, so a short-lived thread cannot be used: this thread temporarily takes the
/// broker's CPU affinity, which the child inherits.
fn spawn(launch: &Launch, arguments: &[String]) -> io::Result<Child> {
    let log = File::options().create(true).append(true).open(&launch.log)?;
    let errors = log.try_clone()?;
    let mut command = Command::new(&launch.program);
    command.args(arguments).process_group(0);
    command.stdin(Stdio::null()).stdout(log).stderr(errors);
    // This program blocks the signals that it waits for, and a child inherits that.
    let unblock_signals =
        || Ok(SigSet::all().thread_unblock().and_then(|()| set_pdeathsig(Signal::SIGTERM))?);
    // SAFETY: between fork and exec, the closure makes two system calls and nothing else.
    unsafe { command.pre_exec(unblock_signals) };
    if launch.cpus.is_empty() {
        return command.spawn();
    }
    let this = Pid::from_raw(0);
    let own = sched_getaffinity(this)?;
    let mut set = CpuSet::new();
    launch.cpus.iter().try_for_each(|cpu| set.set(*cpu))?;
    sched_setaffinity(this, &set).map_err(|e| {
        io::Error::other(format!("--server-cpus: {e}; specify CPUs that exist on this machine"))
    })?;
    let child = command.spawn();
    sched_setaffinity(this, &own)?;
    child
}
