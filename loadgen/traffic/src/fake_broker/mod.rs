//! A broker that only acknowledges, for testing the load generator itself.
//!
//! It serves the requests of `run`, with a thread per connection, and with the delays and faults of a
//! [`Script`]. As a sink, it discards record bytes inside the kernel (MSG_TRUNC), so that only the load
//! generator is measured. With `store`, it keeps batches in memory, serves fetches, and corrupts batches on
//! demand to test `--verify`. It can simulate a cluster with leader changes. It persists nothing, and is not
//! a real Kafka broker.

mod answer;
mod log;
mod share;
mod topology;

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::socket::{MsgFlags, recv};

use crate::wire::error;
use log::Log;
pub use log::{Fault, FaultKind};
pub use share::ShareScript;
pub use topology::Change;
use topology::{State, Topology};

/// Bytes of a request that are read before its API is known. With usual topic names, they cover a Produce up
/// to its batch.
const HEAD_BYTES: usize = 192;
const FRAME_BYTES_MAX: usize = 256 << 20;

/// How the broker behaves.
#[derive(Debug, Clone, Default)]
pub struct Script {
    /// Partitions of every topic.
    pub partitions: u32,
    /// Keep batches for Fetch.
    pub store: bool,
    /// `(delay, length)` of a single stall without any responses; the delay counts from the first Produce.
    pub stall: Option<(Duration, Duration)>,
    /// Delays of Produce responses, used round-robin over all connections; empty for none.
    pub delays: Vec<Duration>,
    /// `(n, milliseconds)`: every n-th Produce response, from the first on, has this throttle time.
    pub throttle: Option<(u64, i32)>,
    /// The records that another producer appends before each batch.
    pub foreign_records: u64,
    /// The replicas that Metadata lists for every partition, and how many of them are not in sync.
    pub replicas: i32,
    pub lagging_replicas: i32,
    /// The settings of every topic; `None` for a broker without DescribeConfigs.
    pub topic_settings: Option<Vec<(&'static str, &'static str)>>,
    /// The error code of DeleteTopics responses.
    pub deletion_error: i16,
    /// Record when each Produce arrived and when its response was sent: see [`FakeBroker::held`].
    pub timed: bool,
    /// The fault to inject into the stored batches.
    pub fault: Option<Fault>,
    /// Close the connection instead of responding to every n-th Produce, which is still stored; 0 for never.
    pub drop_every: u64,
    /// The error code of CreateTopics responses.
    pub creation_error: i16,
    /// If above zero, topics are missing from Metadata responses until this long after CreateTopics.
    pub creation: Duration,
    /// How long after startup Metadata responses list no topics.
    pub start: Duration,
    /// Brokers besides the first, on ports of their own.
    pub peers: usize,
    /// Each change happens after the Produce request with that number is stored, and before its response.
    pub changes: Vec<(u64, Change)>,
    /// The Produce request of this number loses its connection, and is stored after the next one. Needs `store`.
    pub late: Option<u64>,
    /// An error code, and the number of initial Fetch requests that fail with it.
    pub fetch_refusals: (i16, u64),
    /// Offer a share group. Needs `store`, one partition, and batches below 16 KiB.
    pub share: Option<ShareScript>,
}

/// A running fake broker. It stops accepting connections when this handle is dropped.
#[derive(Debug)]
pub struct FakeBroker {
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

type SharedLog = Arc<Mutex<Log>>;

#[derive(Debug)]
struct Shared {
    script: Script,
    addresses: Vec<SocketAddr>,
    topology: Mutex<Topology>,
    logs: Mutex<HashMap<(String, i32), SharedLog>>,
    queue: Mutex<share::Queue>,
    started: Instant,
    first_produce: OnceLock<Instant>,
    produced: AtomicU64,
    fetched: AtomicU64,
    /// The request that [`Script::late`] holds back.
    late: Mutex<Option<Vec<u8>>>,
    /// The processing intervals of Produce requests, by client address.
    held: Mutex<HashMap<SocketAddr, Vec<Range<Instant>>>>,
    producer_ids: AtomicI64,
    created: OnceLock<Instant>,
    deleted: AtomicU64,
    stopped: AtomicBool,
}

fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl FakeBroker {
    pub fn start(listen: SocketAddr, script: Script, cpu: Option<usize>) -> io::Result<Self> {
        let added = script.changes.iter().filter(|(_, change)| *change == Change::Add).count();
        let others = std::iter::repeat_n(SocketAddr::new(listen.ip(), 0), script.peers + added);
        let listeners =
            [listen].into_iter().chain(others).map(TcpListener::bind).collect::<io::Result<Vec<_>>>()?;
        let addresses = listeners.iter().map(TcpListener::local_addr).collect::<io::Result<Vec<_>>>()?;
        let shared = Arc::new(Shared {
            topology: Mutex::new(Topology::new(&addresses, script.peers + 1, script.partitions as usize)),
            script,
            addresses,
            logs: Mutex::default(),
            queue: Mutex::default(),
            started: Instant::now(),
            first_produce: OnceLock::new(),
            produced: AtomicU64::new(0),
            fetched: AtomicU64::new(0),
            late: Mutex::default(),
            held: Mutex::default(),
            producer_ids: AtomicI64::new(1),
            created: OnceLock::new(),
            deleted: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
        });
        for (broker, listener) in listeners.into_iter().enumerate() {
            let server = shared.clone();
            thread::Builder::new()
                .name("fake-broker".into())
                .spawn(move || accept(&listener, broker, &server, cpu))?;
        }
        Ok(Self { address: shared.addresses[0], shared })
    }

    /// Produce requests received so far.
    pub fn produced(&self) -> u64 {
        self.shared.produced.load(Ordering::Relaxed)
    }

    /// For each connection, the interval of each Produce: from just after it began to arrive until just
    /// before its response was sent.
    pub fn held(&self) -> Vec<Vec<Range<Instant>>> {
        locked(&self.shared.held).values().cloned().collect()
    }

    /// The number of topics in DeleteTopics requests so far.
    pub fn deleted(&self) -> u64 {
        self.shared.deleted.load(Ordering::Relaxed)
    }
}

impl Drop for FakeBroker {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::Release);
        for broker in (0..self.shared.addresses.len()).filter(|b| self.shared.state(*b) != State::Killed) {
            // Wakes the accept loop. If the connect fails, the loop has already ended.
            let _woken = TcpStream::connect(self.shared.addresses[broker]);
        }
    }
}

fn accept(listener: &TcpListener, broker: usize, shared: &Arc<Shared>, cpu: Option<usize>) {
    if let Some(cpu) = cpu {
        let mut set = nix::sched::CpuSet::new();
        let pinned =
            set.set(cpu).and_then(|()| nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), &set));
        if let Err(e) = pinned {
            try_eprintln!("fake broker: not pinned to CPU {cpu}: {e}");
        }
    }
    for stream in listener.incoming() {
        if shared.stopped.load(Ordering::Acquire) || shared.state(broker) == State::Killed {
            return;
        }
        let Ok(stream) = stream else { continue };
        let shared = shared.clone();
        thread::spawn(move || {
            // An error means that the client disconnected, which ends its thread.
            let _gone = Session { stream, broker, shared: &shared }.serve();
        });
    }
}

struct Session<'a> {
    stream: TcpStream,
    broker: usize,
    shared: &'a Shared,
}

impl Session<'_> {
    fn serve(&mut self) -> io::Result<()> {
        self.stream.set_nodelay(true)?;
        let mut length = [0; 4];
        loop {
            self.stream.read_exact(&mut length)?;
            let length = u32::from_be_bytes(length) as usize;
            if length > FRAME_BYTES_MAX {
                return Err(io::ErrorKind::InvalidData.into());
            }
            let mut frame = Vec::with_capacity(HEAD_BYTES);
            self.read_to(&mut frame, length.min(HEAD_BYTES))?;
            let received = Instant::now();
            self.check_alive()?;
            let is_produce = frame.starts_with(&[0, 0]);
            if !is_produce || self.shared.script.store {
                self.read_to(&mut frame, length)?;
            }
            let reply = if is_produce {
                self.produce(frame, length, received)?
            } else {
                self.shared.wait_for_stall(received);
                Some(answer::answer(self.shared, self.broker, &frame).map_err(invalid)?)
            };
            self.check_alive()?;
            if let Some(reply) = reply {
                self.stream.write_all(&reply)?;
            }
        }
    }

    /// Ends the session of a broker that is gone: at once if it was killed, and when the client leaves if it is frozen.
    fn check_alive(&mut self) -> io::Result<()> {
        match self.shared.state(self.broker) {
            State::Up => return Ok(()),
            State::Frozen => drop(io::copy(&mut self.stream, &mut io::sink())?),
            State::Absent | State::Killed => {}
        }
        Err(io::ErrorKind::ConnectionAborted.into())
    }

    /// Reads from the socket until `frame` has `target` bytes.
    fn read_to(&mut self, frame: &mut Vec<u8>, target: usize) -> io::Result<()> {
        let missing = target.saturating_sub(frame.len()) as u64;
        let got = (&mut self.stream).take(missing).read_to_end(frame)?;
        if got as u64 == missing { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    fn produce(
        &mut self,
        mut frame: Vec<u8>,
        length: usize,
        received: Instant,
    ) -> io::Result<Option<Vec<u8>>> {
        let parsed = match answer::produce(&frame) {
            Err(crate::wire::WireError::Truncated(_)) if frame.len() < length => {
                self.read_to(&mut frame, length)?;
                answer::produce(&frame).map_err(invalid)?
            }
            other => other.map_err(invalid)?,
        };
        self.discard(length - frame.len())?;
        let number = self.shared.produced.fetch_add(1, Ordering::Relaxed);
        if self.shared.script.late == Some(number) {
            *locked(&self.shared.late) = Some(frame);
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        let outcomes = self.shared.write(self.broker, &parsed.batches, &frame, number);
        self.shared.append_late()?;
        let every = self.shared.script.drop_every;
        if every > 0 && number % every == every - 1 {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        self.shared.wait(number, received);
        if self.shared.script.timed {
            let client = self.stream.peer_addr()?;
            locked(&self.shared.held).entry(client).or_default().push(received..Instant::now());
        }
        let throttle = self.shared.script.throttle.filter(|(every, _)| number.is_multiple_of(*every));
        Ok((parsed.acks != 0).then(|| answer::produced(&parsed, &outcomes, throttle.map_or(0, |(_, ms)| ms))))
    }

    /// Discards bytes inside the kernel: with MSG_TRUNC, TCP does not copy them (tcp(7)).
    fn discard(&mut self, mut left: usize) -> io::Result<()> {
        let mut window = vec![0; left.min(1 << 20)];
        while left > 0 {
            let n = left.min(window.len());
            match recv(self.stream.as_raw_fd(), &mut window[..n], MsgFlags::MSG_TRUNC)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                got => left -= got,
            }
        }
        Ok(())
    }
}

fn invalid(e: crate::wire::WireError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, e)
}

impl Shared {
    fn state(&self, broker: usize) -> State {
        if self.script.changes.is_empty() { State::Up } else { locked(&self.topology).state(broker) }
    }

    /// The base offset or the error code of each batch. Leadership and sequence numbers are checked only in a
    /// script with changes.
    fn write(
        &self,
        broker: usize,
        batches: &[answer::Produce<'_>],
        frame: &[u8],
        number: u64,
    ) -> Vec<Result<i64, i16>> {
        if self.script.changes.is_empty() {
            return batches.iter().map(|p| Ok(self.append(p, frame, number))).collect();
        }
        let mut topology = locked(&self.topology);
        let write = |p: &answer::Produce<'_>| match topology.write_error(broker, p.partition) {
            error::NONE if locked(&self.log(p.topic, p.partition)).is_ahead(p) => {
                Err(error::OUT_OF_ORDER_SEQUENCE_NUMBER)
            }
            error::NONE => Ok(self.append(p, frame, number)),
            code => Err(code),
        };
        let outcomes = batches.iter().map(write).collect();
        self.script
            .changes
            .iter()
            .filter(|(at, _)| *at == number)
            .for_each(|(_, change)| topology.apply(*change));
        outcomes
    }

    fn log(&self, topic: &str, partition: i32) -> SharedLog {
        let mut logs = locked(&self.logs);
        if let Some(log) = logs.get(&(topic.to_string(), partition)) {
            return log.clone();
        }
        logs.entry((topic.to_string(), partition)).or_default().clone()
    }

    fn append(&self, p: &answer::Produce<'_>, frame: &[u8], number: u64) -> i64 {
        let batch = frame.get(p.bytes.clone()).filter(|_| self.script.store).unwrap_or_default();
        let fault = self.script.fault.filter(|f| f.at == number || f.at + 1 == number);
        let partition = match fault {
            Some(f) => f.partition_for(number, p.partition, self.script.partitions as i32),
            None => p.partition,
        };
        let log = self.log(p.topic, partition);
        let mut log = locked(&log);
        log.end += self.script.foreign_records as i64;
        log.append(p, batch, fault, number)
    }

    fn append_late(&self) -> io::Result<()> {
        let Some(number) = self.script.late else { return Ok(()) };
        let Some(frame) = locked(&self.late).take() else { return Ok(()) };
        let parsed = answer::produce(&frame).map_err(invalid)?;
        for batch in &parsed.batches {
            self.append(batch, &frame, number);
        }
        Ok(())
    }

    /// Delays the response to a Produce according to the script.
    fn wait(&self, number: u64, received: Instant) {
        self.first_produce.get_or_init(|| received);
        if !self.script.delays.is_empty() {
            sleep_until(received + self.script.delays[(number % self.script.delays.len() as u64) as usize]);
        }
        self.wait_for_stall(received);
    }

    fn wait_for_stall(&self, received: Instant) {
        let Some((start, (after, length))) = self.first_produce.get().zip(self.script.stall) else { return };
        if received >= *start + after {
            sleep_until(*start + after + length);
        }
    }
}

fn sleep_until(due: Instant) {
    let ahead = due.saturating_duration_since(Instant::now());
    if !ahead.is_zero() {
        thread::sleep(ahead);
    }
}
