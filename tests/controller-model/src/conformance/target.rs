//! What the scripts run against: the model, or real controllers.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::quorum::{Quorum, Reply};
use crate::settings::{CLUSTER_ID, Settings};
use crate::wire::Call;

pub(super) const VOTERS: [i32; 3] = [3000, 3001, 3002];

const START_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/kafka-controller-start.sh");

pub(super) trait Target {
    /// Sends a frame and returns the response, both without a length prefix; `None` if the voter is not running.
    fn exchange(&mut self, voter: i32, frame: Bytes) -> Option<Bytes>;
    fn pause(&mut self, time: Duration);
    /// Shuts the leader down, so that another voter is elected.
    fn stop(&mut self, leader: i32);
}

fn settings(addresses: [SocketAddr; 3]) -> Settings {
    Settings {
        session_timeout: Duration::from_secs(3),
        default_partitions: 3,
        snapshot_interval_bytes: 20_000,
        ..Settings::new(VOTERS.into_iter().zip(addresses).collect())
    }
}

pub(super) struct Model {
    quorum: Quorum,
    now: Duration,
}

impl Model {
    pub fn start() -> Model {
        let addresses = VOTERS.map(|id| SocketAddr::from(([127, 0, 0, 1], id as u16)));
        Model { quorum: Quorum::new(settings(addresses)), now: Duration::ZERO }
    }
}

impl Target for Model {
    fn exchange(&mut self, voter: i32, frame: Bytes) -> Option<Bytes> {
        while self.quorum.can_commit() {
            self.quorum.commit(self.now);
        }
        let reply = self.quorum.handle(voter, &Call::parse(&frame), self.now);
        let (Reply::Now(response) | Reply::AfterCommit(response, _) | Reply::Poll(response, _)) = reply;
        Some(response)
    }

    fn pause(&mut self, time: Duration) {
        self.now += time;
        self.quorum.tick(self.now);
    }

    fn stop(&mut self, _leader: i32) {
        self.quorum.resign(usize::MAX);
        self.quorum.elect(VOTERS[1]);
    }
}

pub(super) struct Kafka {
    settings: Settings,
    processes: BTreeMap<i32, Child>,
    connections: BTreeMap<i32, TcpStream>,
    directory: TempDir,
}

impl Kafka {
    pub fn start() -> Kafka {
        let ports = VOTERS.map(|_| TcpListener::bind("127.0.0.1:0").expect("a free port"));
        let settings = settings(ports.map(|port| port.local_addr().expect("a bound address")));
        let directory = TempDir::new().expect("a temporary directory");
        let mut kafka =
            Kafka { settings, processes: BTreeMap::new(), connections: BTreeMap::new(), directory };
        VOTERS.into_iter().for_each(|voter| kafka.spawn(voter));
        for voter in VOTERS {
            while kafka.connect(voter).is_none() {
                let status = kafka.processes.get_mut(&voter).and_then(|child| child.try_wait().ok()?);
                assert!(status.is_none(), "controller {voter} has exited: {status:?}");
                kafka.pause(Duration::from_millis(200));
            }
        }
        kafka
    }

    fn spawn(&mut self, voter: i32) {
        let file = self.directory.path().join(format!("{voter}.properties"));
        std::fs::write(&file, self.properties(voter)).expect("a writable directory");
        let mut command = Command::new(START_SCRIPT);
        command.arg(file).env("CLUSTER_ID", CLUSTER_ID).env("KAFKA_VERSION", "4.4.0").stdout(Stdio::null());
        command.env("KAFKA_JVM_PERFORMANCE_OPTS", "-XX:+UseSerialGC -XX:TieredStopAtLevel=1");
        self.processes.insert(voter, command.spawn().expect("the start script runs"));
    }

    /// The long fetch timeout keeps a busy machine from causing elections.
    fn properties(&self, voter: i32) -> String {
        let settings = &self.settings;
        [
            "process.roles=controller".to_owned(),
            format!("node.id={voter}"),
            format!("listeners=CONTROLLER://{}", settings.address(voter).expect("a voter")),
            "controller.listener.names=CONTROLLER".to_owned(),
            format!("controller.quorum.voters={}", settings.voters_property()),
            "controller.quorum.fetch.timeout.ms=10000".to_owned(),
            "controller.quorum.append.linger.ms=0".to_owned(),
            format!("log.dirs={}/{voter}", self.directory.path().display()),
            "auto.leader.rebalance.enable=false".to_owned(),
            "broker.heartbeat.interval.ms=500".to_owned(),
            format!("broker.session.timeout.ms={}", settings.session_timeout.as_millis()),
            format!("num.partitions={}", settings.default_partitions),
            format!("metadata.log.max.record.bytes.between.snapshots={}\n", settings.snapshot_interval_bytes),
        ]
        .join("\n")
    }

    fn connect(&self, voter: i32) -> Option<TcpStream> {
        let stream = TcpStream::connect(self.settings.address(voter)?).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(60))).ok().map(|()| stream)
    }
}

impl Target for Kafka {
    fn exchange(&mut self, voter: i32, frame: Bytes) -> Option<Bytes> {
        let mut stream = self.connections.remove(&voter).or_else(|| self.connect(voter))?;
        stream.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()).ok()?;
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut response).ok()?;
        self.connections.insert(voter, stream);
        Some(response.into())
    }

    fn pause(&mut self, time: Duration) {
        std::thread::sleep(time);
    }

    fn stop(&mut self, leader: i32) {
        kill(Pid::from_raw(self.processes[&leader].id() as i32), Signal::SIGTERM).expect("the leader runs");
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        for child in self.processes.values_mut() {
            let _already_ended = child.kill().and_then(|()| child.wait());
        }
    }
}
