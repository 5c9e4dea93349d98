//! Starting and stopping brokers, and what they leave of their process.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    CreateTopicsRequest, FindCoordinatorRequest, InitProducerIdRequest, TopicName,
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::Signal;
use tempfile::tempdir;
use thalweg_server::{Broker, Config};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::client::Client;
use crate::{CHILD_DIRECTORY, child};

#[test]
fn several_temporary_brokers_run_at_once_and_delete_their_directories() {
    let brokers =
        [1, 2, 3].map(|count| Broker::start(Config::temporary().set("num.partitions", count)).unwrap());
    for (number, broker) in brokers.iter().enumerate() {
        let mut client = Client::of(broker);
        assert_eq!((client.produce("t", 0, &number.to_string()), client.partitions("t")), (0, number + 1));
        assert_eq!((client.consume("t", 0), broker.warnings()), (vec![number.to_string()], &[][..]));
    }
    for broker in brokers {
        let (dir, mut client) =
            (broker.log_dirs()[0].clone(), TcpStream::connect(broker.bootstrap_servers()).unwrap());
        drop(broker);
        assert!(!dir.exists() && !client.read(&mut [0]).is_ok_and(|bytes| bytes > 0));
    }
}

#[test]
fn a_given_directory_is_kept_and_served_again() {
    let root = tempdir().unwrap();
    let (dir, file) = (root.path().join("data"), root.path().join("server.properties"));
    fs::write(
        &file,
        format!("log.dirs={}\nlisteners=PLAINTEXT://127.0.0.1:0\nmetrics.listener=", dir.display()),
    )
    .unwrap();
    let configs = [
        Config::in_directory(&dir),
        Config::temporary().set("log.dirs", dir.display()),
        Config::from_file(&file).unwrap(),
    ];
    for (offset, config) in configs.into_iter().enumerate() {
        let broker = Broker::start(config).unwrap();
        assert_eq!(Client::of(&broker).produce("t", 0, "a"), offset as i64);
        broker.stop().unwrap();
    }
}

#[test]
fn a_failed_start_returns_its_cause_and_releases_the_directory() {
    let dir = tempdir().unwrap();
    let refusal = |config| Broker::start(config).unwrap_err();
    let config = Config::in_directory(&dir);
    assert!(refusal(config.clone().set("num.shards", "many")).to_string().contains("num.shards"));
    assert!(refusal(Config::in_directory(dir.path().join("a,b"))).to_string().contains("a,b"));
    assert!(Config::from_file(dir.path().join("missing")).is_err());
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    assert!(
        refusal(config.clone().set("listeners", format!("PLAINTEXT://{address}")))
            .to_string()
            .contains(&address)
    );

    let broker = Broker::start(config.clone().set("num.partitons", 3)).unwrap();
    assert!(broker.warnings().concat().contains("num.partitons"));
    assert_eq!(broker.listener("plaintext"), Some(broker.bootstrap_servers()));
    assert_eq!(refusal(config).event(), Some("log_dir_locked"));
}

/// Whether this is the test's own process. If not, it runs the test in one.
fn is_own_process(test: &str) -> bool {
    if std::env::var_os(CHILD_DIRECTORY).is_some() {
        return true;
    }
    let dir = tempdir().unwrap();
    let output = child(&format!("embedded::{test}"), dir.path()).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.contains(" 1 passed"), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    false
}

fn entries(dir: &str) -> impl Iterator<Item = std::path::PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path())
}

/// The process's descriptors and the names of its threads.
fn resources() -> Vec<String> {
    let descriptors =
        entries("/proc/self/fd").filter_map(|path| Some(path.read_link().ok()?.display().to_string()));
    descriptors
        .chain(entries("/proc/self/task").filter_map(|path| fs::read_to_string(path.join("comm")).ok()))
        .collect()
}

fn assert_resources(before: &[String]) {
    // The kernel lists a thread for a moment after it has ended. An idle pool thread would stay for seconds.
    for _ in (0..200).take_while(|_| resources() != before) {
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(resources(), before);
}

/// Starts a broker, and uses its logs, its coordinators and its metrics endpoint. The connections stay open while it stops.
fn start_use_and_stop(config: Config) {
    let broker = Broker::start(config.set("num.shards", 2).set("metrics.listener", "127.0.0.1:0")).unwrap();
    let mut clients = [Client::of(&broker), Client::of(&broker)];
    clients[0].produce("t", 0, "a");
    assert_eq!(clients[1].consume("t", 0), ["a"]);
    clients[0].call(2, &FindCoordinatorRequest::default().with_key("group".into()));
    clients[1].call(2, &InitProducerIdRequest::default().with_transactional_id(None));
    let [mut scraper, _idle] =
        [(); 2].map(|()| TcpStream::connect(broker.metrics_address().unwrap()).unwrap());
    scraper.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    assert!(std::io::read_to_string(scraper).unwrap().contains("\nthalweg_ready 1\n"));
    broker.stop().unwrap();
}

#[test]
fn two_hundred_starts_leak_no_thread_or_descriptor() {
    if !is_own_process("two_hundred_starts_leak_no_thread_or_descriptor") {
        return;
    }
    let before = resources();
    std::thread::scope(|scope| {
        for driver in ["auto", "auto", "auto", "epoll"] {
            scope.spawn(move || {
                let config = Config::temporary().set("io.driver", driver);
                start_use_and_stop(config.clone());
                (1..50).for_each(|_| drop(Broker::start(config.clone()).unwrap()));
            });
        }
    });
    assert_resources(&before);
}

/// The value of a field of a status file in /proc.
fn status(task: &std::path::Path, field: &str) -> Option<String> {
    let status = fs::read_to_string(task.join("status")).ok()?;
    Some(status.lines().find_map(|line| line.strip_prefix(field))?.trim().to_owned())
}

#[test]
fn a_broker_leaves_the_signals_limits_and_affinity_of_its_process_alone() {
    if !is_own_process("a_broker_leaves_the_signals_limits_and_affinity_of_its_process_alone") {
        return;
    }
    setrlimit(Resource::RLIMIT_NOFILE, 512, getrlimit(Resource::RLIMIT_NOFILE).unwrap().1).unwrap();
    let own = |field| status("/proc/thread-self".as_ref(), field).unwrap();
    let settings = || {
        (
            ["SigBlk:", "SigIgn:", "SigCgt:", "Umask:", "Cpus_allowed:"].map(own),
            getrlimit(Resource::RLIMIT_NOFILE),
        )
    };
    let before = settings();
    let broker = Broker::start(Config::temporary()).unwrap();
    Client::of(&broker).produce("t", 0, "a");
    assert_eq!(settings(), before);
    let shard =
        entries("/proc/self/task").find(|task| status(task, "Name:").as_deref() == Some("shard-0")).unwrap();
    assert_eq!(status(&shard, "Cpus_allowed:").unwrap(), own("Cpus_allowed:"));
    let blocked = u64::from_str_radix(&status(&shard, "SigBlk:").unwrap(), 16).unwrap();
    assert!([Signal::SIGPIPE, Signal::SIGTERM].iter().all(|signal| blocked & 1 << (*signal as u32 - 1) != 0));
    assert!(!tracing::dispatcher::has_been_set());
}

#[test]
fn a_shard_panic_stops_the_broker_and_not_the_process() {
    static IS_ARMED: AtomicBool = AtomicBool::new(false);
    static HOOK_HAS_RUN: AtomicBool = AtomicBool::new(false);
    /// Panics at the next message that shard 0 logs.
    struct Panics;
    impl<S: tracing::Subscriber> Layer<S> for Panics {
        fn on_event(&self, _: &tracing::Event<'_>, _: Context<'_, S>) {
            let is_due =
                std::thread::current().name() == Some("shard-0") && IS_ARMED.swap(false, Ordering::SeqCst);
            assert!(!is_due, "on purpose");
        }
    }
    if !is_own_process("a_shard_panic_stops_the_broker_and_not_the_process") {
        return;
    }
    tracing_subscriber::registry().with(Panics).init();
    let usual_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        HOOK_HAS_RUN.store(true, Ordering::SeqCst);
        usual_hook(panic);
    }));
    let (dir, before) = (tempdir().unwrap(), resources());
    let config = Config::in_directory(&dir).set("num.shards", 2);
    let broker = Broker::start(config.clone()).unwrap();
    let mut clients = [Client::of(&broker), Client::of(&broker)];
    assert_eq!(clients.each_mut().map(|client| client.produce("t", 0, "a")), [0, 1]);
    IS_ARMED.store(true, Ordering::SeqCst);
    assert!(
        broker.stop().unwrap_err().to_string().contains("on purpose") && HOOK_HAS_RUN.load(Ordering::SeqCst)
    );
    drop(clients);
    assert_resources(&before);
    assert_eq!(Client::of(&Broker::start(config).unwrap()).consume("t", 0), ["a", "a"]);
}

fn tiered_config(store: &std::path::Path) -> Config {
    Config::temporary()
        .set("remote.log.storage.system.enable", true)
        .set("rsm.config.storage.root", store.display())
        .set("remote.log.manager.task.interval.ms", 50)
}

#[test]
fn a_bad_encryption_key_prevents_the_start_and_a_missing_store_does_not() {
    let dir = tempdir().unwrap();
    let (config, key) = (tiered_config(&dir.path().join("missing")), dir.path().join("key.pem"));
    Broker::start(config.clone()).unwrap().stop().unwrap();
    fs::write(&key, "no key").unwrap();
    let config = config
        .set("rsm.config.encryption.enabled", true)
        .set("rsm.config.encryption.key.pair.id", "one")
        .set("rsm.config.encryption.key.pairs", "one")
        .set("rsm.config.encryption.key.pairs.one.public.key.file", key.display())
        .set("rsm.config.encryption.key.pairs.one.private.key.file", key.display());
    assert!(Broker::start(config).unwrap_err().to_string().contains("key.pem"));
}

#[test]
fn a_broker_that_has_uploaded_leaks_no_thread_or_descriptor() {
    if !is_own_process("a_broker_that_has_uploaded_leaks_no_thread_or_descriptor") {
        return;
    }
    let (store, before) = (tempdir().unwrap(), resources());
    let broker = Broker::start(tiered_config(store.path()).set("num.shards", 2)).unwrap();
    let settings =
        [("remote.storage.enable", "true"), ("internal.segment.bytes", "1024"), ("retention.ms", "-1")];
    let setting = |(name, value): (&'static str, &'static str)| {
        CreatableTopicConfig::default().with_name(name.into()).with_value(Some(value.into()))
    };
    let topic = CreatableTopic::default().with_name(TopicName("t".into())).with_num_partitions(1);
    let topic = topic.with_replication_factor(1).with_configs(settings.map(setting).to_vec());
    let mut client = Client::of(&broker);
    assert_eq!(
        client.call(4, &CreateTopicsRequest::default().with_topics(vec![topic])).topics[0].error_code,
        0
    );
    let is_empty = || fs::read_dir(store.path()).unwrap().next().is_none();
    for _ in (0..3000).take_while(|_| is_empty()) {
        client.produce("t", 0, &"v".repeat(700));
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(!is_empty());
    broker.stop().unwrap();
    drop(client);
    assert_resources(&before);
}
