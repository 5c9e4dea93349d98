//! The brokers that a sweep starts and stops itself: any program that takes `FILE --override key=value...`, as
//! `thalweg-server` and Kafka's start script do. Several brokers form a cluster on an etcd of their own.
//!
//! The data directory is new at each start and gone after it, so that no point measures what another left
//! behind. A testbed is handed out only after Metadata has shown exactly its own brokers.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::failure::{Failure, Stop};
use super::port::Port;
use super::process::{Launch, POLL, Process};
use super::scratch::Scratch;
use super::{Settings, etcd, out_file};
use crate::access::Access;
use crate::cluster::Cluster;
use crate::interrupts::Interrupts;

const START_TIMEOUT: Duration = Duration::from_secs(90);
/// A starting broker may accept a connection long before it responds. Ctrl-C waits for at most this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// What all starts of a sweep's brokers have in common.
#[derive(Debug)]
pub struct Recipe {
    pub program: PathBuf,
    /// The derived properties file.
    pub config: PathBuf,
    /// The listeners' security protocol, and the clients' side of it.
    pub protocol: String,
    pub access: Arc<Access>,
    /// The CPUs of each broker; empty for all.
    pub cpus: Vec<Vec<usize>>,
    pub control_plane: ControlPlane,
    /// The directory below which the data is written.
    pub data: PathBuf,
    /// The directory of the logs.
    pub out: PathBuf,
}

/// Where the brokers keep their cluster's metadata.
#[derive(Debug, Clone)]
pub enum ControlPlane {
    Standalone,
    /// The program of an etcd to start.
    Etcd(PathBuf),
    /// The address of a running ZooKeeper.
    ZooKeeper(String),
}

/// Running brokers. The order of the fields is that of their removal: the data goes last.
pub struct Testbed {
    brokers: Vec<(Process, Port)>,
    etcd: Option<(Process, etcd::Ports)>,
    directory: Scratch,
    pub access: Arc<Access>,
}

impl Testbed {
    /// Starts the brokers with `settings`, and waits until each of them knows all others.
    pub fn start(recipe: &Recipe, settings: &Settings, interrupts: &Interrupts) -> Result<Self, Stop> {
        let mut this = Self {
            brokers: Vec::new(),
            etcd: None,
            directory: Scratch::create(&recipe.data)?,
            access: recipe.access.clone(),
        };
        let mut settings = settings.clone();
        match &recipe.control_plane {
            ControlPlane::Standalone => {}
            ControlPlane::Etcd(program) => {
                settings.insert("etcd.endpoints".into(), this.start_etcd(program, recipe, interrupts)?);
            }
            // A new chroot is a new cluster, whatever else that ZooKeeper holds.
            ControlPlane::ZooKeeper(address) => {
                settings.insert(
                    "zookeeper.connect".into(),
                    format!("{address}/thalweg-sweep-{}", super::unique()),
                );
            }
        }
        for id in 0..recipe.cpus.len() {
            this.start_broker(id, recipe, settings.clone())?;
        }
        for id in 0..this.brokers.len() {
            if !this.wait_until(interrupts, |this| this.has_joined(id))? {
                let event = format!("was not ready within {START_TIMEOUT:?}");
                return Err(this.brokers[id].0.describe(&event).into());
            }
        }
        Ok(this)
    }

    /// Returns etcd's URL once it accepts connections.
    fn start_etcd(
        &mut self,
        program: &Path,
        recipe: &Recipe,
        interrupts: &Interrupts,
    ) -> Result<String, Stop> {
        let ports = etcd::Ports::reserve()?;
        let (url, address) = (ports.client_url(), ports.client.address);
        let log = out_file::log(&recipe.out, "etcd.log")?;
        let process = Process::start(Launch {
            name: "etcd".into(),
            command: ports.command(program, &self.directory.path().join("etcd")),
            cpus: &[],
            directory: self.directory.path(),
            log: &log,
            orphan_signal: Signal::SIGKILL,
        })?;
        self.etcd = Some((process, ports));
        match self.wait_until(interrupts, |_| Ok(TcpStream::connect(address).is_ok()))? {
            true => Ok(url),
            false => {
                Err(format!("etcd was not ready within {START_TIMEOUT:?}; its log is {}", log.display())
                    .into())
            }
        }
    }

    fn start_broker(&mut self, id: usize, recipe: &Recipe, mut settings: Settings) -> Result<(), String> {
        let (port, is_cluster) = (Port::reserve()?, recipe.cpus.len() > 1);
        let data = self.directory.path().join(format!("broker-{id}"));
        settings.insert("broker.id".into(), id.to_string());
        settings.insert("listeners".into(), format!("{}://{}", recipe.protocol, port.address));
        settings.insert("log.dirs".into(), data.display().to_string());
        let mut command = vec![recipe.program.display().to_string(), recipe.config.display().to_string()];
        command.extend(settings.iter().flat_map(|(k, v)| ["--override".to_string(), format!("{k}={v}")]));
        let log = if is_cluster { format!("broker-{id}.log") } else { "server.log".into() };
        let process = Process::start(Launch {
            name: if is_cluster { format!("broker {id}") } else { "the broker".into() },
            command,
            cpus: &recipe.cpus[id],
            directory: self.directory.path(),
            log: &out_file::log(&recipe.out, &log)?,
            // A controlled shutdown would wait for an etcd and for peers that die at the same moment.
            orphan_signal: if is_cluster { Signal::SIGKILL } else { Signal::SIGTERM },
        })?;
        self.brokers.push((process, port));
        Ok(())
    }

    /// Returns false after the timeout, and fails as soon as a process exits.
    fn wait_until(
        &mut self,
        interrupts: &Interrupts,
        is_ready: impl Fn(&Self) -> Result<bool, String>,
    ) -> Result<bool, Stop> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let is_ready = is_ready(self).map_err(Failure::permanent)?;
            self.check_running().map_err(|why| self.startup_failure(&why))?;
            if is_ready || Instant::now() > deadline {
                return Ok(is_ready);
            }
            Stop::pause(interrupts, 2 * POLL)?;
        }
    }

    fn startup_failure(&self, why: &str) -> Failure {
        let is_missing = |line: &str| line.contains("Missing required") && line.contains("zookeeper.connect");
        let fix = match self.brokers().any(|broker| broker.logged().lines().any(is_missing)) {
            true => ". This broker needs a ZooKeeper: name one with --server-zookeeper",
            false => "",
        };
        Failure::permanent(format!("startup failed: {why}{fix}"))
    }

    /// Whether the broker lists all of the testbed's brokers. Fails if it lists any other, because clients
    /// would send their requests there.
    fn has_joined(&self, id: usize) -> Result<bool, String> {
        let own: BTreeSet<String> = self.addresses().collect();
        let address = self.brokers[id].1.address.to_string();
        let mut cluster = Cluster::new(&address, None, self.access.clone()).with_timeout(RESPONSE_TIMEOUT);
        let Ok(metadata) = cluster.metadata(&[]) else { return Ok(false) };
        let listed: BTreeSet<String> =
            metadata.brokers.iter().map(|b| format!("{}:{}", b.host, b.port)).collect();
        match listed.difference(&own).next() {
            None => Ok(listed == own),
            Some(foreign) => Err(format!(
                "the broker at {address} is not isolated: its metadata lists {foreign}, which the sweep did not \
                 start. --server-bin must use only the file and the overrides that it is given"
            )),
        }
    }

    fn addresses(&self) -> impl Iterator<Item = String> {
        self.brokers.iter().map(|(_, port)| port.address.to_string())
    }

    /// The addresses of all brokers, for `--bootstrap-server`.
    pub fn bootstrap(&self) -> String {
        self.addresses().collect::<Vec<_>>().join(",")
    }

    /// The first broker, whose settings stand for those of all, and its address.
    pub fn first(&self) -> (&Process, String) {
        (&self.brokers[0].0, self.brokers[0].1.address.to_string())
    }

    pub fn brokers(&self) -> impl Iterator<Item = &Process> {
        self.brokers.iter().map(|(process, _)| process)
    }

    /// The command line of every process, in start order.
    pub fn commands(&self) -> Vec<&[String]> {
        let processes = self.etcd.iter().map(|(process, _)| process).chain(self.brokers());
        processes.map(|process| process.command.as_slice()).collect()
    }

    /// Fails if any process has exited.
    pub fn check_running(&mut self) -> Result<(), String> {
        self.etcd.iter_mut().try_for_each(|(process, _)| process.check_running())?;
        self.brokers.iter_mut().try_for_each(|(process, _)| process.check_running())
    }

    /// Stops the brokers and removes their data. Fails if a single broker does not shut down cleanly. A cluster
    /// is killed, because a controlled shutdown only moves leadership between brokers that all go away.
    pub fn stop(mut self) -> Result<(), String> {
        let [(broker, _)] = self.brokers.as_mut_slice() else { return Ok(()) };
        broker.signal(Signal::SIGTERM);
        broker.await_exit()
    }
}

/// Divides `cpus` evenly among the brokers, because each pins its shards to the first CPUs that it may use.
/// With fewer CPUs than brokers, all share them.
pub fn divide_cpus(cpus: &[usize], brokers: usize) -> Vec<Vec<usize>> {
    match cpus.len() / brokers {
        0 => vec![cpus.to_vec(); brokers],
        each => cpus.chunks(each).take(brokers).map(<[usize]>::to_vec).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_get_equal_shares_of_the_cpus() {
        assert_eq!(divide_cpus(&[0, 1, 2, 3, 4, 5, 6], 3), [[0, 1], [2, 3], [4, 5]]);
        assert_eq!(divide_cpus(&[4, 5], 3), [[4, 5]; 3]);
        assert_eq!(divide_cpus(&[], 1), [[0; 0]]);
    }
}
