//! Runs a test on its thread's reactor. Nothing here blocks for long, so sessions stay alive while a test waits.

mod member;
mod proxy;

use std::cell::RefCell;
use std::io::{Read, Seek, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

pub use member::{Member, programs};
pub use proxy::{Action, Proxy, is_watch, is_write};
use thalweg_config::{EtcdConfig, Secret};
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::reactor::Io;
use thalweg_etcd::Etcd;
pub use thalweg_node_store::{Change, CreateMode, Event, MultiFailure, Op, OpReply, Session, StoreError};

const TEST_TIMEOUT: Duration = secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

thread_local! {
    static IO: RefCell<Option<Io>> = const { RefCell::new(None) };
    static LOG: RefCell<String> = const { RefCell::new(String::new()) };
}

struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        print!("{text}");
        LOG.with_borrow_mut(|log| log.push_str(&text));
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

pub fn run(test: impl Future<Output = ()>) {
    let _only_once = tracing_subscriber::fmt().with_ansi(false).with_writer(|| Log).try_init();
    let io = Io::new(DriverChoice::Auto.open().unwrap());
    IO.set(Some(io.clone()));
    LOG.take();
    let finished = io.block_on(io.timeout(TEST_TIMEOUT, test)).unwrap();
    IO.take().unwrap().shutdown();
    finished.expect("the test is stuck");
}

pub fn io() -> Io {
    IO.with_borrow(Option::clone).unwrap()
}

pub const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub async fn until(mut holds: impl FnMut() -> bool) {
    while !holds() {
        io().sleep(POLL_INTERVAL).await;
    }
}

/// How many log lines of this test have the event code.
pub fn logged(event: &str) -> usize {
    LOG.with_borrow(|log| log.matches(&format!("event=\"{event}\"")).count())
}

/// The command's output, as an error if it has failed.
pub async fn execute(command: &mut Command) -> Result<String, String> {
    let (mut file, mut output) = (tempfile::tempfile().unwrap(), String::new());
    let mut child =
        command.stdout(file.try_clone().unwrap()).stderr(file.try_clone().unwrap()).spawn().unwrap();
    until(|| child.try_wait().unwrap().is_some()).await;
    file.rewind().unwrap();
    file.read_to_string(&mut output).unwrap();
    if child.wait().unwrap().success() { Ok(output) } else { Err(output) }
}

/// A free port on a loopback address of its own, so that no other test takes it while its member is down.
fn free_address() -> SocketAddr {
    static USED: AtomicU32 = AtomicU32::new(0);
    let number = (std::process::id() % 8000 + 1) << 10 | USED.fetch_add(1, Ordering::Relaxed);
    TcpListener::bind((Ipv4Addr::from_bits(127 << 24 | number), 0)).unwrap().local_addr().unwrap()
}

/// Its session outlasts the stalls of a busy machine.
pub fn config(endpoints: &[SocketAddr]) -> EtcdConfig {
    EtcdConfig {
        endpoints: endpoints.iter().map(|at| (at.ip().to_string(), at.port())).collect(),
        prefix: "/thalweg".to_owned(),
        tls: None,
        login: None,
        session_timeout: secs(60),
        connection_timeout: None,
    }
}

pub fn with_ttl(seconds: u64, config: EtcdConfig) -> EtcdConfig {
    EtcdConfig { session_timeout: secs(seconds), ..config }
}

/// With the user of [`Member::enable_users`].
pub fn with_login(config: EtcdConfig) -> EtcdConfig {
    EtcdConfig { login: Some(("broker".to_owned(), Secret("right".to_owned()))), ..config }
}

pub fn start(config: EtcdConfig) -> Session {
    Etcd::start(&io(), &config, None).unwrap()
}

pub async fn connect(config: EtcdConfig) -> Session {
    let session = start(config);
    assert!(is_next_session_new(&session).await);
    session
}

/// Waits for the next connection.
pub async fn is_next_session_new(session: &Session) -> bool {
    loop {
        match session.next_event().await {
            Event::Connected { is_new, .. } => return is_new,
            Event::Refused(why) => panic!("{why}"),
            _ => {}
        }
    }
}

pub async fn next_change(session: &Session) -> (String, Change) {
    loop {
        match session.next_event().await {
            Event::Changed { path, change } => return (path, change),
            Event::Expired => panic!("the session has expired"),
            _ => {}
        }
    }
}

/// Returns once the session's watch stream has delivered a change, and no other watch has fired before it.
pub async fn await_watch(session: &Session) {
    let marker = format!("/{}", io().random());
    session.exists(&marker, true).await.unwrap();
    session.create(Op::create(&marker, "")).await.unwrap();
    assert_eq!(next_change(session).await.0, marker);
    session.delete(&marker, 0).await.unwrap();
}

pub async fn data(session: &Session, path: &str) -> Option<String> {
    let found = session.with_retries(|session| session.get(path, false)).await.unwrap();
    found.map(|(data, _)| String::from_utf8(data).unwrap())
}

/// Why the first connection fails.
pub async fn failure_of(config: EtcdConfig) -> String {
    let session = start(config);
    // A busy machine causes timeouts first.
    until(|| session.last_failure().is_some_and(|why| !why.contains("no response in"))).await;
    assert_eq!(session.credentials().id, 0);
    session.last_failure().unwrap()
}

#[track_caller]
pub fn assert_names(message: &str, fix: &str) {
    assert!(message.contains(fix), "{message}");
}
