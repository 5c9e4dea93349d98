//! A broker's process: recovery, shards, and the files of a clean shutdown.
//!
//! It replaces the threads of `runtime::run`. Everything that it runs is the server's and the engine's own code.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use thalweg_config::resolve;
use thalweg_controller::testing::SessionStore;
use thalweg_controller_model::CLUSTER_ID;
use thalweg_engine_core::format::meta_properties::{self, MetaProperties, MetaVersion};
use thalweg_engine_core::io::{Driver, Monotonic};
use thalweg_engine_core::reactor::{Io, MeshEnd, Task};
use thalweg_engine_core::recovery::{Recovered, RecoveryMode, RecoveryOptions, recover_as};
use thalweg_engine_core::runtime::{self, CleanStop, ShardContext};
use thalweg_engine_core::storage::{Storage, StorageSeed};
use thalweg_engine_sim::SimWorld;
use thalweg_lifecycle::{StopRequest, identity};
use thalweg_runtime::Shard;
use thalweg_server::broker::BrokerInstance;
use thalweg_server::broker::ShardServices;
use thalweg_tiered::store::Store;
use uuid::Uuid;

use super::process::Process;
use crate::plan::{ControlPlane, Plan};

/// The result of a process that exited by itself.
pub type Exit = Result<(), String>;

type Shards = Rc<RefCell<Vec<Rc<ShardServices>>>>;

/// A shard's partitions if it shut down cleanly.
type ShardExit = Result<Option<CleanStop>, String>;

enum Phase {
    Recovering(Task<Result<Recovered, String>>),
    /// The shards that still run, and the results of the others by shard.
    Serving(BTreeMap<usize, Task<ShardExit>>, BTreeMap<usize, Option<CleanStop>>),
    Exiting(Task<Exit>),
}

/// One simulated broker process.
pub struct BrokerProcess {
    phase: Phase,
    shards: Shards,
    broker: Rc<BrokerInstance>,
    stop: StopRequest,
    pub process: Process,
}

impl BrokerProcess {
    pub fn start(
        process: Process,
        disk: &SimWorld,
        plan: &Plan,
        id: i32,
        session: SessionStore,
        store: Arc<dyn Store>,
    ) -> BrokerProcess {
        let settings = plan.properties(id);
        let properties = settings.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let (config, _warnings) = resolve(properties, 2).expect("the simulation's settings are valid");
        for dir in config.log_dirs.iter().filter(|dir| disk.driver().list_dir(dir).is_err()) {
            disk.make_dirs(dir).expect("a log directory can be created");
            if plan.control_plane == ControlPlane::Kraft {
                format(disk, dir, id);
            }
        }
        let read_file = |path: &Path| {
            let decode = |bytes: Vec<u8>| {
                meta_properties::decode(&bytes).expect("meta.properties is written atomically")
            };
            Ok(disk.read_file(path).map(|bytes| (decode(bytes), None)))
        };
        let identity =
            identity::read_with(&config, &config.log_dirs, read_file).expect("a broker keeps its identity");
        let control_plane = match plan.control_plane {
            ControlPlane::Zookeeper | ControlPlane::Etcd => {
                thalweg_controller::testing::factory(&config, session)
            }
            ControlPlane::Kraft => thalweg_kraft::testing::factory(&config, &identity),
        };
        let stop = StopRequest::default();
        let broker = BrokerInstance::new(config, identity, control_plane, stop.clone());
        let broker = broker.with_store(store).expect("the simulation has no encryption keys");
        let options = broker.engine_options();
        let recovery = RecoveryOptions {
            dirs: options.dirs,
            failed_dirs: Vec::new(),
            journals: options.journals,
            options: Arc::new(options.default_log_options),
            memory_bytes_max: options.cache_bytes,
        };
        let mode =
            RecoveryMode { handover: broker.handover(), is_tiered: false, in_cluster: options.in_cluster };
        let io = process.spawn_reactor();
        let recovering =
            io.clone().spawn("recovery", async move { recover_as(&io, &recovery, mode).await.map_err(text) });
        let (phase, broker) = (Phase::Recovering(recovering), Rc::new(broker));
        BrokerProcess { phase, shards: Shards::default(), broker, stop, process }
    }

    /// Requests a clean shutdown, like SIGTERM.
    pub fn request_stop(&self) {
        self.stop.request("SIGTERM");
        self.process.wake();
    }

    /// The broker's shards, for checks that inspect logs directly.
    pub fn shards(&self) -> Vec<Rc<ShardServices>> {
        self.shards.borrow().clone()
    }

    /// Runs the process until all its tasks wait. Returns `Some` if it has exited.
    pub fn run(&mut self, now: Monotonic) -> Option<Exit> {
        self.process.run(now);
        match &mut self.phase {
            Phase::Recovering(task) => match output(task)? {
                Ok(recovered) => self.serve(&recovered),
                Err(error) => return Some(Err(error)),
            },
            Phase::Serving(running, ended) => {
                for (shard, mut task) in running.extract_if(.., |_, task| task.is_finished()) {
                    match output(&mut task)? {
                        Ok(clean) => drop(ended.insert(shard, clean)),
                        // One shard that cannot open its storage ends the process.
                        Err(error) => return Some(Err(error)),
                    }
                }
                if running.is_empty() {
                    let clean = std::mem::take(ended).into_values().collect();
                    self.exit(clean);
                }
            }
            Phase::Exiting(task) => return output(task),
        }
        None
    }

    fn serve(&mut self, recovered: &Recovered) {
        self.process.end_reactors();
        let options = self.broker.engine_options();
        let shards = runtime::seeds(&options, recovered).into_iter().zip(MeshEnd::for_shards(options.shards));
        let start = |(seed, end)| {
            let io = self.process.spawn_reactor();
            io.spawn(
                "main",
                run_shard(io.clone(), Rc::clone(&self.broker), Rc::clone(&self.shards), seed, end),
            )
        };
        self.phase = Phase::Serving(shards.map(start).enumerate().collect(), BTreeMap::new());
    }

    fn exit(&mut self, clean: Option<Vec<CleanStop>>) {
        self.shards.take();
        self.process.end_reactors();
        let (io, outcome) = (self.process.spawn_reactor(), self.broker.outcome().map_err(text));
        self.phase = Phase::Exiting(io.clone().spawn("exit", async move {
            if let Some(shards) = clean {
                runtime::write_clean_stop(&io, &shards).await.map_err(text)?;
            }
            outcome
        }));
    }
}

/// Formats a log directory, like `kafka-storage.sh format`.
fn format(disk: &SimWorld, dir: &Path, id: i32) {
    let properties = MetaProperties {
        version: MetaVersion::KRaft,
        cluster_id: Some(CLUSTER_ID.to_owned()),
        node_id: Some(id),
        directory_id: Some(Uuid::from_u64_pair(disk.driver().random(), disk.driver().random())),
    };
    let written = disk.put_file(dir.join(meta_properties::FILE_NAME), &meta_properties::encode(&properties));
    written.expect("a new disk can be formatted");
}

async fn run_shard(
    io: Io,
    broker: Rc<BrokerInstance>,
    shards: Shards,
    seed: StorageSeed,
    end: MeshEnd<Shard>,
) -> ShardExit {
    let (id, count) = (seed.shard, seed.shards);
    let storage = Storage::open(&io, seed).await.map_err(text)?;
    let context = ShardContext { id, shards: count, io: io.clone(), storage: Rc::clone(&storage) };
    let shard = broker.shard(&Shard::attached(context, end));
    shards.borrow_mut().push(Rc::clone(&shard));
    broker.run(shard).await;
    Ok(storage.clean_shutdown_state())
}

fn output<T>(task: &mut Task<T>) -> Option<T> {
    match pin!(task).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
