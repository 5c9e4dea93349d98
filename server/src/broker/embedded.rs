//! A broker inside another program: [`Broker`] and its [`Config`], which the crate's first page explains.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread::JoinHandle;

use tempfile::TempDir;
use thalweg_config::Properties;
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_engine_core::runtime::{Hosting, panic_message, spawn_embedded};
use thalweg_lifecycle::StopRequest;
use thalweg_lifecycle::backup::BackupRequests;
use thalweg_metadata::AdvertisedListener;
use thalweg_startup::Configuration;

use super::BrokerError;
use super::host::{Addresses, Readiness};
use super::launch::Launch;

/// The settings that let many brokers share a machine, and spare a test the waits of a production broker.
const EMBEDDED_DEFAULTS: [(&str, &str); 5] = [
    ("listeners", "PLAINTEXT://127.0.0.1:0"),
    ("metrics.listener", ""),
    ("num.shards", "1"),
    ("idle.poll.us", "0"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// The partition counts of the internal topics, which a temporary broker lowers to 1.
const INTERNAL_PARTITION_KEYS: [&str; 3] = [
    "offsets.topic.num.partitions",
    "transaction.state.log.num.partitions",
    "share.coordinator.state.topic.num.partitions",
];

/// The settings of a [`Broker`]: the keys and values of `server.properties`. [`Broker::start`] validates them.
#[derive(Clone, Debug)]
#[must_use]
pub struct Config {
    properties: Properties,
    /// The log directory, unless the properties name one.
    directory: Directory,
}

#[derive(Clone, Debug)]
enum Directory {
    Temporary,
    At(PathBuf),
    Default,
}

impl Config {
    /// A broker for a test. It is like [`in_directory`](Self::in_directory), with one partition per internal topic, in a new
    /// directory under `TMPDIR` that is deleted when the broker stops. If you set `log.dirs`, that is used and never deleted.
    pub fn temporary() -> Config {
        let settings = EMBEDDED_DEFAULTS.into_iter().chain(INTERNAL_PARTITION_KEYS.map(|key| (key, "1")));
        Config { properties: settings.collect(), directory: Directory::Temporary }
    }

    /// A standalone broker whose data stays in `dir`, which is created if it is missing. It has one shard, a free port on
    /// 127.0.0.1, no metrics listener, no busy polling and no initial rebalance delay. Other settings have their usual defaults.
    pub fn in_directory(dir: impl AsRef<Path>) -> Config {
        Config {
            properties: EMBEDDED_DEFAULTS.into_iter().collect(),
            directory: Directory::At(dir.as_ref().to_owned()),
        }
    }

    /// The settings of a `server.properties` file, with the defaults of the server program.
    ///
    /// # Errors
    /// If the file cannot be read or parsed.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Config, Error> {
        let properties =
            Properties::load(path.as_ref()).map_err(|error| BrokerError::Startup(error.into()))?;
        Ok(Config { properties, directory: Directory::Default })
    }

    /// Sets a key of `server.properties`.
    pub fn set(mut self, key: impl Into<String>, value: impl ToString) -> Config {
        self.properties.set(key.into(), value.to_string());
        self
    }

    /// The properties with the log directory, and that directory if it is temporary.
    fn resolve(self) -> Result<(Properties, Option<TempDir>), BrokerError> {
        const ADOPTION: &str = "library.adoption.enable";
        let Config { mut properties, directory } = self;
        // A program that starts a broker on a directory of its engine has chosen to hand it over.
        if properties.get(ADOPTION).is_none() {
            properties.set(ADOPTION.to_owned(), "true".to_owned());
        }
        let (dir, temporary) = match directory {
            _ if properties.names_log_dirs() => return Ok((properties, None)),
            Directory::At(dir) => (dir, None),
            Directory::Temporary => {
                let temporary = TempDir::with_prefix("thalweg-").map_err(BrokerError::TemporaryDirectory)?;
                (temporary.path().to_owned(), Some(temporary))
            }
            Directory::Default => return Ok((properties, None)),
        };
        // The program may change its working directory later.
        let absolute = std::path::absolute(&dir).ok();
        let text = absolute
            .as_deref()
            .and_then(Path::to_str)
            .filter(|text| !text.contains(',') && text.trim() == *text);
        properties.set("log.dirs".to_owned(), text.ok_or(BrokerError::DirectoryName(dir))?.to_owned());
        Ok((properties, temporary))
    }
}

/// Why a [`Broker`] did not start, or did not stop cleanly. The message says what to change.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Error(Box<BrokerError>);

impl Error {
    /// The stable code with which the server program logs this error, such as `log_dir_locked`, if it has one.
    pub fn event(&self) -> Option<&'static str> {
        self.0.event()
    }
}

impl From<BrokerError> for Error {
    fn from(error: BrokerError) -> Error {
        Error(Box::new(error))
    }
}

/// A broker that runs on threads of this process. Dropping it has the effect of [`stop`](Self::stop), but can only log an error.
#[must_use = "the broker stops when it is dropped"]
pub struct Broker {
    stop: StopRequest,
    thread: Option<JoinHandle<Result<(), BrokerError>>>,
    addresses: Addresses,
    log_dirs: Vec<PathBuf>,
    warnings: Vec<String>,
    /// Deleted after the broker has stopped.
    _temporary: Option<TempDir>,
}

impl Broker {
    /// Starts a broker, and blocks until it serves clients. A cluster member does so once it has joined its cluster.
    ///
    /// # Errors
    /// Whatever keeps the server program from starting: an invalid setting, a port or a directory in use, damaged metadata.
    pub fn start(config: Config) -> Result<Broker, Error> {
        let (properties, temporary) = config.resolve()?;
        let configuration =
            Configuration::of_properties(properties, CONTROL_PLANES).map_err(BrokerError::from)?;
        let warnings = configuration.warnings.clone();
        let (stop, log_dirs) = (StopRequest::default(), configuration.config.log_dirs.clone());
        let (started, addresses) = mpsc::channel();
        let launch = Launch {
            control_planes: CONTROL_PLANES,
            hosting: Hosting::Embedded,
            stop: stop.clone(),
            backups: BackupRequests::default(),
            readiness: Readiness { started: Some(started), ..Readiness::default() },
        };
        let thread = spawn_embedded("thalweg-broker", move || launch.run(&configuration))
            .map_err(BrokerError::Thread)?;
        match addresses.recv() {
            Ok(addresses) => Ok(Broker {
                stop,
                thread: Some(thread),
                addresses,
                log_dirs,
                warnings,
                _temporary: temporary,
            }),
            Err(_) => Err(join(thread).err().unwrap_or(BrokerError::NotStarted).into()),
        }
    }

    /// The value for a client's `bootstrap.servers`: `host:port` of the first advertised listener.
    pub fn bootstrap_servers(&self) -> String {
        self.addresses.listeners.first().map(address).unwrap_or_default()
    }

    /// `host:port` of the advertised listener with this name, such as `SASL_PLAINTEXT`, as of the start.
    pub fn listener(&self, name: &str) -> Option<String> {
        self.addresses
            .listeners
            .iter()
            .find(|listener| listener.listener.eq_ignore_ascii_case(name))
            .map(address)
    }

    /// The address of the metrics endpoint. None unless `metrics.listener` is set and could be bound.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.addresses.metrics
    }

    /// The broker's log directories.
    pub fn log_dirs(&self) -> &[PathBuf] {
        &self.log_dirs
    }

    /// The warnings about the configuration, for example about an unknown key. They are logged too.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Shuts the broker down cleanly, as SIGTERM does to the server program, and blocks until its ports and directories are free.
    ///
    /// # Errors
    /// If the broker has failed earlier, for example by a panic, or cannot write its files now. Acknowledged records are then
    /// recovered by the next start.
    pub fn stop(mut self) -> Result<(), Error> {
        Ok(self.shut_down()?)
    }

    fn shut_down(&mut self) -> Result<(), BrokerError> {
        self.stop.request("the program has stopped the broker");
        self.thread.take().map_or(Ok(()), join)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Err(error) = self.shut_down() {
            tracing::error!(event = error.event(), "The broker has not stopped cleanly: {error}");
        }
    }
}

impl std::fmt::Debug for Broker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Broker({})", self.bootstrap_servers())
    }
}

fn join(thread: JoinHandle<Result<(), BrokerError>>) -> Result<(), BrokerError> {
    thread.join().unwrap_or_else(|panic| Err(BrokerError::Panic(panic_message(&*panic).to_owned())))
}

fn address(AdvertisedListener { host, port, .. }: &AdvertisedListener) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
