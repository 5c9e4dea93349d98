//! Tests of the client against a simulated server, whose connections break and whose sessions expire, and
//! against a real one if `THALWEG_ZOOKEEPER` is set.

use std::rc::Rc;
use std::time::Duration;

use thalweg_config::ConnectString;
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::reactor::Io;
use thalweg_engine_sim::{SimOptions, SimRunner, SimWorld};
use thalweg_node_store::{
    Change, CreateMode, Created, Event, MultiFailure, Op, OpReply, Session, StoreError,
};
use thalweg_security::Secret;
use thalweg_security::digest_md5::Login;

use super::simulated::SimulatedZooKeeper;
use super::*;

const LIMIT: Duration = Duration::from_secs(600);

fn options(connect: &str, timeout_ms: u64) -> Options {
    Options {
        servers: ConnectString::parse(connect).unwrap(),
        session_timeout: Duration::from_millis(timeout_ms),
        tls: None,
        login: None,
        access: |_| Access::Everybody,
        in_flight_max: 10,
        resume: None,
    }
}

struct Rig {
    runner: SimRunner,
    server: Rc<SimulatedZooKeeper>,
}

impl Rig {
    fn new(seed: u64) -> Rig {
        let world = SimWorld::new(SimOptions::varied(seed));
        let runner = SimRunner::new(&world, 2);
        let server = SimulatedZooKeeper::start(runner.io(1), "127.0.0.1:2181".parse().unwrap());
        Rig { runner, server }
    }

    fn client(&self) -> Rc<Session> {
        self.client_with(None)
    }

    fn client_with(&self, login: Option<Login>) -> Rc<Session> {
        let options = Options { login, ..options("127.0.0.1:2181", 6000) };
        Rc::new(ZooKeeper::start(self.runner.io(0), options))
    }

    fn run<T: 'static>(&self, work: impl Future<Output = T> + 'static) -> T {
        self.runner.run(0, LIMIT, work).unwrap()
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        (0..2).for_each(|shard| self.runner.io(shard).shutdown());
    }
}

async fn wait_for(zk: &Session, wanted: impl Fn(&Event) -> bool) -> Event {
    loop {
        let event = zk.next_event().await;
        if wanted(&event) {
            return event;
        }
    }
}

/// Runs every operation once, against a simulated and a real server alike.
async fn run_all_operations(io: Io, connect: String) {
    let zk = ZooKeeper::start(&io, options(&connect, 6000));
    zk.ensure_chroot().await.unwrap();
    zk.ensure(&["/a/b/c", "/a/b/d"]).await.unwrap();
    for path in ["/a/b/c", "/a/b/d", "/a/b", "/a"] {
        zk.delete(path, 0).await.unwrap();
    }
    let created = zk.create(Op::create("/t", "one")).await.unwrap();
    assert_eq!(created.path, "/t");
    assert_eq!(zk.create(Op::create("/t", "")).await, Err(StoreError::NodeExists));
    assert_eq!(zk.create(Op::create("/t/x/y", "")).await, Err(StoreError::NoNode));
    let (data, stat) = zk.get("/t", true).await.unwrap().unwrap();
    assert_eq!((&data[..], stat.version, stat.owner), (&b"one"[..], 0, 0));
    assert_eq!(zk.get("/none", true).await, Ok(None));
    assert_eq!(zk.exists("/t/e", true).await, Ok(None));
    assert!(zk.children("/t", true).await.unwrap().is_empty());
    // These requests are pipelined: all are sent before the first response.
    let together = [zk.set("/t", b"two", 0), zk.set("/t", b"three", 0), zk.set("/t", b"four", -1)];
    let mut versions = Vec::new();
    for set in together {
        versions.push(set.await.map(|stat| stat.version));
    }
    assert_eq!(versions, [Ok(1), Err(StoreError::BadVersion), Ok(2)]);
    let ops = [Op::check("/t", 2), Op::ephemeral("/t/e", ""), Op::set("/t/e", "x", 0)];
    let replies = zk.multi(&ops).await.unwrap();
    let OpReply::Set(stat) = replies[2] else { panic!("{replies:?}") };
    assert_eq!((stat.owner, stat.version), (zk.credentials().id, 1));
    assert_eq!(replies[1], OpReply::Created(Created { path: "/t/e".to_owned() }));
    let ops = [Op::check("/t", 2), Op::check("/t", 7), Op::delete("/t/e")];
    assert_eq!(zk.multi(&ops).await, Err(MultiFailure { at: Some(1), error: StoreError::BadVersion }));
    assert_eq!(zk.children("/t", false).await.unwrap(), ["e"]);
    let mut changes = Vec::new();
    while changes.len() < 3 {
        if let Event::Changed { path, change } = zk.next_event().await {
            changes.push((path, change));
        }
    }
    let expected = [("/t", Change::Data), ("/t/e", Change::Created), ("/t", Change::Children)];
    assert_eq!(changes, expected.map(|(path, change)| (path.to_owned(), change)));
    assert!(matches!(zk.set("/t", &[0; 2 << 20], -1).await, Err(StoreError::TooLarge(_))));
    zk.sync().await.unwrap();
    // Another client resumes the session, as a broker does after it was killed.
    let credentials = zk.credentials();
    drop(zk);
    let heir =
        ZooKeeper::start(&io, Options { resume: Some(credentials.clone()), ..options(&connect, 6000) });
    assert_eq!(heir.next_event().await, Event::Connected { credentials: credentials.clone(), is_new: false });
    heir.close().await.unwrap();
    assert_eq!(heir.exists("/t", false).await, Err(StoreError::Closed));
    let late = ZooKeeper::start(&io, Options { resume: Some(credentials), ..options(&connect, 6000) });
    assert_eq!(late.next_event().await, Event::Expired);
    assert!(late.children("/t", false).await.unwrap().is_empty(), "it went with its session");
    late.delete("/t", 2).await.unwrap();
    late.close().await.unwrap();
}

#[test]
fn every_operation_works_against_the_simulated_server() {
    for seed in 0..30 {
        let rig = Rig::new(seed);
        rig.run(run_all_operations(rig.runner.io(0).clone(), "127.0.0.1:2181".to_owned()));
        rig.run(run_all_operations(rig.runner.io(0).clone(), "127.0.0.1:2181/kafka/one".to_owned()));
    }
}

/// `scripts/check zookeeper` runs this test.
#[test]
#[ignore = "needs a real ZooKeeper: run it under tests/run with-zookeeper"]
fn every_operation_works_against_a_real_zookeeper() {
    let connect =
        std::env::var("THALWEG_ZOOKEEPER").expect("THALWEG_ZOOKEEPER must name a ZooKeeper as HOST:PORT");
    let io = Io::new(DriverChoice::Auto.open().unwrap());
    io.block_on(run_all_operations(io.clone(), connect.clone())).unwrap();
    io.block_on(run_all_operations(io.clone(), format!("{connect}/kafka/one"))).unwrap();
    io.shutdown();
}

#[test]
fn a_session_and_its_watches_outlive_connections() {
    for seed in 0..30 {
        let rig = Rig::new(seed);
        let (zk, server) = (rig.client(), Rc::clone(&rig.server));
        rig.run(async move {
            zk.create(Op::ephemeral("/e", "")).await.unwrap();
            zk.get("/e", true).await.unwrap();
            zk.exists("/later", true).await.unwrap();
            let before = zk.credentials();
            server.disconnect();
            wait_for(&zk, |event| *event == Event::Disconnected).await;
            // A change that happens while the client is disconnected fires the watch too.
            server.tree.borrow_mut().multi(9, &[Op::create("/later", "")]).unwrap();
            wait_for(&zk, |event| matches!(event, Event::Connected { is_new: false, .. })).await;
            assert_eq!(zk.credentials(), before);
            let expected_event = Event::Changed { path: "/later".to_owned(), change: Change::Created };
            wait_for(&zk, |event| *event == expected_event).await;
            zk.set("/e", b"x", 0).await.unwrap();
            let expected_event = Event::Changed { path: "/e".to_owned(), change: Change::Data };
            wait_for(&zk, |event| *event == expected_event).await;
        });
    }
}

#[test]
fn an_expired_session_is_reported_and_another_begins() {
    let rig = Rig::new(1);
    let (zk, server) = (rig.client(), Rc::clone(&rig.server));
    rig.run(async move {
        zk.create(Op::ephemeral("/e", "")).await.unwrap();
        server.end_session(zk.credentials().id);
        server.disconnect();
        wait_for(&zk, |event| *event == Event::Expired).await;
        wait_for(&zk, |event| matches!(event, Event::Connected { is_new: true, .. })).await;
        assert_eq!(zk.exists("/e", false).await, Ok(None));
        assert_eq!(server.sessions(), [zk.credentials().id]);
    });
}

#[test]
fn an_idle_client_keeps_its_session_alive_with_pings() {
    let rig = Rig::new(2);
    let (zk, server, io) = (rig.client(), Rc::clone(&rig.server), rig.runner.io(0).clone());
    rig.run(async move {
        zk.create(Op::ephemeral("/e", "")).await.unwrap();
        io.sleep(Duration::from_secs(100)).await;
        assert!(server.tree.borrow().get("/e").is_some());
        drop(zk);
        io.sleep(Duration::from_secs(7)).await;
        assert!(server.tree.borrow().get("/e").is_none());
    });
}

#[test]
fn an_unanswered_handshake_is_retried_before_the_session_timeout_and_a_slow_one_succeeds() {
    for later_delay in [Duration::ZERO, Duration::from_secs(20)] {
        let rig = Rig::new(3);
        let (server, io) = (Rc::clone(&rig.server), rig.runner.io(0).clone());
        server.handshake_delay.set(LIMIT * 10);
        let zk = ZooKeeper::start(&io, options("127.0.0.1:2181", 2 * LIMIT.as_millis() as u64));
        rig.run(async move {
            io.sleep(Duration::from_secs(1)).await;
            server.handshake_delay.set(later_delay);
            wait_for(&zk, |event| matches!(event, Event::Connected { .. })).await;
        });
    }
}

/// A write without a response may or may not have been applied. One with a response was applied once.
#[test]
fn acknowledged_writes_are_applied_exactly_once_despite_connection_losses() {
    for seed in 0..60 {
        let rig = Rig::new(seed);
        let (zk, server) = (rig.client(), Rc::clone(&rig.server));
        server.loss.set(0.05);
        rig.run(async move {
            let (mut sure, mut unsure) = (0, 0);
            let mode = CreateMode::PersistentSequential;
            for _ in 0..200 {
                match zk.create(Op::Create { path: "/n".into(), data: vec![], mode }).await {
                    Ok(_) => sure += 1,
                    Err(StoreError::ConnectionLoss) => unsure += 1,
                    Err(error) => panic!("seed {seed}: {error}"),
                }
            }
            let there = server.tree.borrow().children("/").len();
            assert!(
                (sure..=sure + unsure).contains(&there) && unsure > 0,
                "seed {seed}: {sure} {unsure} {there}"
            );
        });
    }
}

fn login(password: &str) -> Option<Login> {
    Some(Login { user: "kafka".to_owned(), password: Secret(password.to_owned()) })
}

/// The server rejects every request before the login, including SetWatches.
#[test]
fn each_connection_authenticates_before_any_other_request() {
    for seed in 0..30 {
        let rig = Rig::new(seed);
        rig.server.login.replace(login("right"));
        let (zk, server) = (rig.client_with(login("right")), Rc::clone(&rig.server));
        rig.run(async move {
            zk.create(Op::ephemeral("/e", "")).await.unwrap();
            zk.exists("/later", true).await.unwrap();
            for connection in 0..3 {
                server.disconnect();
                wait_for(&zk, |event| matches!(event, Event::Connected { is_new: false, .. })).await;
                zk.set("/e", b"x", connection).await.unwrap();
            }
            server.change(&[Op::create("/later", "")]);
            let expected_event = Event::Changed { path: "/later".to_owned(), change: Change::Created };
            wait_for(&zk, |event| *event == expected_event).await;
        });
    }
}

#[test]
fn a_rejected_login_is_reported_and_retried() {
    let rig = Rig::new(1);
    let (server, zk, nobody) = (Rc::clone(&rig.server), rig.client_with(login("hidden")), rig.client());
    rig.run(async move {
        // Authentication also fails on a server without SASL users.
        let refusals =
            [(None, "ZooKeeper has no SASL users"), (login("right"), "rejected the user name or password")];
        for (known, reason) in refusals {
            server.login.replace(known);
            let expected_event = |event: &Event| matches!(event, Event::Refused(why) if why.contains(reason));
            let Event::Refused(why) = wait_for(&zk, expected_event).await else { unreachable!() };
            assert!(why.contains("kafka") && !why.contains("hidden"), "{why}");
        }
        assert_eq!(nobody.create(Op::create("/n", "")).await, Err(StoreError::NoAuth));
        server.login.replace(login("hidden"));
        zk.create(Op::create("/n", "")).await.unwrap();
    });
}
