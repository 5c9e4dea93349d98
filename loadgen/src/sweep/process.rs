//! The child processes of a sweep. None outlives it, however it ends.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::{Pid, getppid};

use super::isolation;

const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// Kafka's start script needs a JVM to print its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(20);
pub const POLL: Duration = Duration::from_millis(5);

/// Gives the child its own process group, so that Ctrl-C reaches only the sweep, which then stops its
/// children in order. The child gets `signal` when the sweep dies (PR_SET_PDEATHSIG, prctl(2)). That is tied
/// to the spawning thread, which must therefore be the main thread.
pub fn tie_to_sweep(command: &mut Command, signal: Signal) {
    let sweep = Pid::this();
    let tie = move || {
        // The sweep blocks the signals that it waits for, and a child inherits that.
        SigSet::all().thread_unblock()?;
        set_pdeathsig(signal)?;
        if getppid() == sweep { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
    };
    command.process_group(0).stdin(Stdio::null());
    // SAFETY: between fork and exec, the closure makes three system calls and allocates nothing.
    unsafe { command.pre_exec(tie) };
}

/// A command without the environment variables that would end its isolation.
fn isolated(program: &str, directory: &Path) -> Command {
    let mut command = Command::new(program);
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| isolation::is_reserved_variable(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    // By default, Kafka's start script writes to the logs of its installation, which a running broker may use.
    command.env("LOG_DIR", directory.join("logs"));
    command
}

/// How to start a broker or etcd.
pub struct Launch<'a> {
    /// The name in messages, such as "broker 2".
    pub name: String,
    pub command: Vec<String>,
    /// Empty for all CPUs of the sweep.
    pub cpus: &'a [usize],
    /// A temporary directory.
    pub directory: &'a Path,
    pub log: &'a Path,
    /// The signal that ends the process if the sweep is killed.
    pub orphan_signal: Signal,
}

/// A running broker or etcd, which is killed when this is dropped.
pub struct Process {
    child: Child,
    name: String,
    /// The command line, for reports.
    pub command: Vec<String>,
    log: PathBuf,
    /// The length of the log before this start. Earlier processes wrote to the same file.
    log_start: u64,
}

impl Process {
    pub fn start(launch: Launch<'_>) -> Result<Self, String> {
        let log_start = fs::metadata(launch.log).map_or(0, |log| log.len());
        let child = spawn(&launch).map_err(|e| format!("cannot start {}: {e}", launch.command[0]))?;
        Ok(Self { child, name: launch.name, command: launch.command, log: launch.log.into(), log_start })
    }

    pub fn pid(&self) -> i32 {
        self.child.id() as i32
    }

    /// What the process has logged since its start.
    pub fn logged(&self) -> String {
        let mut bytes = Vec::new();
        let read = |mut log: File| log.seek(SeekFrom::Start(self.log_start)).and(log.read_to_end(&mut bytes));
        let _empty_if_unreadable = File::open(&self.log).and_then(read);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// A message about the process, with its last error and the path of its log.
    pub fn describe(&self, event: &str) -> String {
        format!("{} {event}{}; its log is {}", self.name, last_error(&self.logged()), self.log.display())
    }

    /// Fails if the process has exited.
    pub fn check_running(&mut self) -> Result<(), String> {
        match self.child.try_wait() {
            // The last line in the log of a killed process is not the cause.
            Ok(Some(status)) if status.signal() == Some(Signal::SIGKILL as i32) => Err(format!(
                "{} was killed (SIGKILL), perhaps because the machine ran out of memory",
                self.name
            )),
            Ok(Some(status)) => Err(self.describe(&format!("exited ({status})"))),
            _ => Ok(()),
        }
    }

    /// Signals the whole process group, because a start script may not `exec` its program.
    pub fn signal(&mut self, signal: Signal) {
        // After the process has been reaped, its id may belong to another one.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _exited_meanwhile = killpg(Pid::from_raw(self.pid()), signal);
        }
    }

    /// Waits for the exit after SIGTERM. Fails unless the shutdown was clean.
    pub fn await_exit(&mut self) -> Result<(), String> {
        match wait(&mut self.child, STOP_TIMEOUT) {
            Some(status) if is_clean_exit(status) => Ok(()),
            Some(status) => Err(self.describe(&format!("did not shut down cleanly ({status})"))),
            None => Err(self.describe(&format!("did not stop within {STOP_TIMEOUT:?}, and was killed"))),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        let _reaped = self.child.wait();
    }
}

fn wait(child: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    let deadline = Instant::now() + timeout;
    loop {
        match child.try_wait() {
            Ok(None) if Instant::now() < deadline => std::thread::sleep(POLL),
            status => return status.ok().flatten(),
        }
    }
}

/// Returns `: ` and the log's last error, in the format that most brokers use, or else its last line. Returns
/// nothing for an empty log.
fn last_error(log: &str) -> String {
    let lines = || log.lines().rev().filter(|line| !line.trim().is_empty());
    let is_error = |line: &&str| [" ERROR ", " FATAL "].iter().any(|level| line.contains(level));
    let line = lines().find(is_error).or_else(|| lines().next());
    line.map(|line| format!(": {}", line.trim())).unwrap_or_default()
}

/// Whether a process exited cleanly, or from the SIGTERM that it was sent, which a shell reports as 143.
fn is_clean_exit(status: ExitStatus) -> bool {
    status.success() || status.code() == Some(143) || status.signal() == Some(Signal::SIGTERM as i32)
}

/// The CPUs that this process may use.
pub fn allowed_cpus() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(Pid::from_raw(0)) else { return Vec::new() };
    (0..CpuSet::count()).filter(|cpu| set.is_set(*cpu) == Ok(true)).collect()
}

/// This thread temporarily takes the child's CPU affinity, which the child inherits.
fn spawn(launch: &Launch<'_>) -> io::Result<Child> {
    let log = File::options().append(true).open(launch.log)?;
    let mut command = isolated(&launch.command[0], launch.directory);
    command.args(&launch.command[1..]).stdout(log.try_clone()?).stderr(log);
    tie_to_sweep(&mut command, launch.orphan_signal);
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

/// The first line of a broker program's `--version`; empty if it has none. The program is isolated as a broker
/// is, because a start script may treat the option like any other start. `directory` is a temporary one.
pub fn version_of(program: &Path, directory: &Path) -> String {
    let log = directory.join("version");
    let launch = Launch {
        name: String::new(),
        command: vec![program.display().to_string(), "--version".into()],
        cpus: &[],
        directory,
        log: &log,
        orphan_signal: Signal::SIGKILL,
    };
    let ask = || {
        File::create(&log).ok()?;
        let mut process = Process::start(launch).ok()?;
        wait(&mut process.child, VERSION_TIMEOUT).filter(ExitStatus::success)?;
        // A JVM prints notices before the version.
        let logged = process.logged();
        let numbered =
            logged.lines().rev().find(|line| line.contains("(Commit:") || line.starts_with(char::is_numeric));
        numbered.or_else(|| logged.lines().next()).map(|line| line.trim().to_string())
    };
    ask().unwrap_or_default()
}
