//! Random workloads that end at a random moment with a power loss or SIGKILL, followed by a recovery that may
//! crash too.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use thalweg_engine_core::log::Durability;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::volume::SharedSyncs;
use thalweg_engine_sim::{CrashPoint, DiskImage, Prng, RunError, SimOptions, SimWorld};

use crate::harness::{LIMIT, Server, StartFailure, engine_options};
use crate::oracle::{Known, Oracle, Survival};
use crate::seeds;
use crate::workload::{Clients, Mix};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    PowerLoss,
    ProcessKill,
}

impl Ending {
    fn strike(self, world: &SimWorld) -> SimWorld {
        match self {
            Ending::PowerLoss => world.power_loss(),
            Ending::ProcessKill => world.process_kill(),
        }
    }
}

fn crash_point(world: &SimWorld, prng: &mut Prng) -> CrashPoint {
    let ahead = prng.pick(&[10, 100, 600, 2_000]);
    match prng.below(3) {
        0 => CrashPoint::OpIssued(world.ops_issued() + 1 + prng.below(ahead)),
        1 => CrashPoint::SyncIssued(world.syncs_issued() + 1 + prng.below(ahead / 3)),
        _ => CrashPoint::SyncDone(world.syncs_done() + 1 + prng.below(ahead / 3)),
    }
}

/// One simulated machine across its restarts: its world, the clients' expectations, and how it last stopped.
struct CrashRun {
    world: SimWorld,
    oracle: Rc<RefCell<Oracle>>,
    prng: Prng,
    durability: Durability,
    /// The number of log directories.
    dirs: u64,
    /// The size from which a log bypasses the journal and writes directly to its segment.
    direct_bytes_min: u64,
    shared_syncs: SharedSyncs,
    cache_bytes: u64,
    /// Whether a power loss has occurred since the last check.
    power_lost: bool,
    shares_one_journal: bool,
    /// Whether each crash also flips a bit in a checkpoint.
    corrupts_checkpoint: bool,
    /// Whether recovery has reported a refused partition because of a flipped bit.
    reported: bool,
}

impl CrashRun {
    fn new(options: SimOptions) -> CrashRun {
        let mut prng = Prng::new(options.seed ^ 0xC0FF_EE00);
        let dirs = prng.pick(&[1, 1, 2, 3]);
        let direct_bytes_min = prng.pick(&[1, 1_500, u64::MAX]);
        let shared_syncs = prng.pick(&[SharedSyncs::Always, SharedSyncs::Never]);
        let world = SimWorld::new(options);
        let oracle = Rc::new(RefCell::new(Oracle::default()));
        CrashRun {
            shares_one_journal: !world.seed().is_multiple_of(4),
            world,
            oracle,
            prng,
            durability: Durability::Disk,
            dirs,
            direct_bytes_min,
            shared_syncs,
            cache_bytes: engine_options(1).cache_bytes,
            power_lost: false,
            corrupts_checkpoint: false,
            reported: false,
        }
    }

    fn options(&self, shards: u16) -> EngineOptions {
        let dirs = (0..self.dirs).map(|number| format!("/data{number}").into()).collect();
        let CrashRun { direct_bytes_min, shared_syncs, cache_bytes, .. } = *self;
        // Most runs have one journal. In the others, 16 shards share four, and fewer shards have one each.
        let journals = if self.shares_one_journal { 1 } else { shards.min(4) };
        EngineOptions {
            dirs,
            journals,
            direct_bytes_min,
            shared_syncs,
            cache_bytes,
            ..engine_options(shards)
        }
    }

    fn end(&mut self) {
        let ending = self.prng.pick(&[Ending::PowerLoss, Ending::PowerLoss, Ending::ProcessKill]);
        self.power_lost |= ending == Ending::PowerLoss;
        self.world = ending.strike(&self.world);
        if self.corrupts_checkpoint {
            self.damage_a_checkpoint();
        }
    }

    fn damage_a_checkpoint(&mut self) {
        let image = self.world.live_image();
        let is_checkpoint = |path: &&PathBuf| path.to_string_lossy().contains("/thalweg-checkpoint");
        let checkpoints: Vec<_> = image.keys().filter(is_checkpoint).collect();
        if checkpoints.is_empty() {
            return;
        }
        let path = self.prng.pick(&checkpoints);
        let bytes = image[path].len() as u64;
        if bytes > 0 {
            self.world.corrupt(path, self.prng.below(bytes), 1).unwrap();
        }
        let mut oracle = self.oracle.borrow_mut();
        for known in oracle.partitions.values_mut() {
            known.forgotten = known.forgotten.max(known.deletion_asked);
        }
    }

    /// Starts a server. The machine crashes up to twice during the start.
    fn start(&mut self, shards: u16) -> Server {
        for _ in 0..2 {
            if self.prng.chance(0.35) {
                let point = CrashPoint::OpIssued(self.world.ops_issued() + 1 + self.prng.below(150));
                self.world.crash_at(point);
            }
            match self.start_and_check(shards) {
                Ok(server) => return server,
                Err(RunError::Crashed { .. }) => self.end(),
                Err(error) => panic!("recovery: {error}"),
            }
        }
        self.start_and_check(shards).unwrap_or_else(|error| panic!("recovery: {error}"))
    }

    fn start_and_check(&mut self, shards: u16) -> Result<Server, RunError> {
        let server = match Server::try_start(&self.world, &self.options(shards)) {
            Ok(server) => server,
            Err(StartFailure::Run(error)) => return Err(error),
            // The machine crashed, so the error that recovery returned at that moment is irrelevant.
            Err(StartFailure::Refused(_)) if self.world.is_dead() => {
                return Err(RunError::Crashed { seed: self.world.seed() });
            }
            Err(StartFailure::Refused(error)) => panic!("no start: {error}"),
        };
        self.reported = self.corrupts_checkpoint && !server.report.offline_partitions.is_empty();
        if self.reported {
            return Ok(server);
        }
        let weak = self.durability == Durability::Os && self.power_lost;
        let survival = |_: &Known| if weak { Survival::Prefix } else { Survival::All };
        self.oracle.borrow_mut().check(&server, survival)?;
        // Disarm a crash point that was not reached.
        self.world.crash_at(CrashPoint::OpIssued(0));
        self.power_lost = false;
        Ok(server)
    }

    fn work(&mut self, server: &Server, mix: Mix) -> Result<(), RunError> {
        let clients = Clients::new(server, &self.oracle, mix);
        clients.start(&mut self.prng);
        if mix.has_many_logs() {
            // Deferred flushes and sweeps begin only after some seconds.
            server.runner.run_for(Duration::from_millis(self.prng.between(2_000, 9_000)))?;
        }
        if self.prng.chance(0.6) {
            self.world.crash_at(crash_point(&self.world, &mut self.prng));
        }
        let time = Duration::from_micros(self.prng.pick(&[2_000, 50_000, 300_000, 1_000_000]));
        server.runner.run_for(time)
    }
}

fn live_and_crash(seed: u64, sim: SimOptions) {
    let mut life = CrashRun::new(sim);
    let mix = Mix::random(&mut life.prng);
    life.durability = mix.durability;
    crash_and_continue(seed, &mut life, mix);
}

fn crash_and_continue(seed: u64, life: &mut CrashRun, mix: Mix) {
    let mut shards = life.prng.pick(&[1, 1, 3, 16]);
    for _ in 0..life.prng.between(1, 3) {
        let server = life.start(shards);
        if life.reported {
            return;
        }
        match life.work(&server, mix) {
            Ok(()) | Err(RunError::Crashed { .. }) => (),
            Err(error) => panic!("seed {seed}: {error}"),
        }
        drop(server);
        life.end();
        shards = life.prng.pick(&[shards, 1, 2, 4]);
    }
    let server = life.start(shards);
    if !life.reported {
        stop_and_start(life, server, mix);
    }
}

/// Shuts down cleanly and restarts. The start must find nothing to recover.
fn stop_and_start(life: &mut CrashRun, server: Server, mix: Mix) {
    let clients = Clients::new(&server, &life.oracle, mix);
    clients.start(&mut life.prng);
    server.runner.run_for(Duration::from_millis(20)).unwrap();
    clients.stop();
    server.runner.run_until(LIMIT, || clients.are_done()).unwrap();
    server.shutdown().unwrap();
    drop(clients);
    let shards = server.storages.len() as u16;
    drop(server);
    life.corrupts_checkpoint = false;
    life.end();
    life.power_lost = false;
    let server = life.start_and_check(shards).unwrap();
    assert!(server.report.clean && server.report.replayed_batches == 0, "{:?}", server.report);
}

#[test]
fn crash_at_any_moment_loses_nothing_acknowledged_or_fetched() {
    seeds::run("crash::crash_at_any_moment_loses_nothing_acknowledged_or_fetched", 300, |seed| {
        live_and_crash(seed, SimOptions::varied(seed));
    });
}

/// The files whose path contains `name`.
fn files(world: &SimWorld, name: &str) -> DiskImage {
    let mut image = world.live_image();
    image
        .retain(|path, _| path.to_string_lossy().contains(name) && path.extension() != Some("torn".as_ref()));
    image
}

/// A machine with one log directory, whose process was killed while it wrote to the durable journal.
fn killed_under_load(seed: u64) -> CrashRun {
    let mut life = CrashRun::new(SimOptions::varied(seed));
    (life.dirs, life.direct_bytes_min) = (1, u64::MAX);
    let mix = Mix { durability: Durability::Disk, ..Mix::random(&mut life.prng) };
    let server = life.start_and_check(1).unwrap();
    let clients = Clients::new(&server, &life.oracle, mix);
    clients.start(&mut life.prng);
    server.runner.run_for(Duration::from_millis(50)).unwrap();
    drop((clients, server));
    life.world = life.world.process_kill();
    life
}

/// A killed process leaves commits that are readable but not durable. If a power loss took them after their replay, the
/// next recovery would find unknown batches in the segments, and could take the partition offline.
#[test]
fn recovery_syncs_the_journal_before_it_writes_to_segments() {
    let mut replays = 0;
    for seed in 0..30 {
        let mut life = killed_under_load(seed);
        let (segments, journal) = (files(&life.world, ".log"), files(&life.world, "thalweg-journal"));
        let checkpoints = files(&life.world, "thalweg-checkpoint");
        life.world.crash_at(CrashPoint::SyncIssued(life.world.syncs_issued() + 2 + seed % 6));
        if life.start_and_check(1).is_ok() {
            continue;
        }
        let has_written =
            files(&life.world, ".log").iter().any(|(path, bytes)| segments.get(path) != Some(bytes));
        let is_replaying = has_written && files(&life.world, "thalweg-checkpoint") == checkpoints;
        life.world = life.world.power_loss();
        if is_replaying {
            replays += 1;
            assert!(
                files(&life.world, "thalweg-journal") == journal,
                "seed {seed}: a replayed commit is lost"
            );
        }
        life.start_and_check(1).unwrap();
    }
    assert!(replays >= 5, "only {replays} power losses interrupted a replay");
}

/// The second start reused a file that the killed one had not synced, and recorded it as expected. After a power loss the file was
/// empty, and the third start refused the log directory.
#[test]
fn a_journal_file_that_a_killed_start_created_is_synced_before_its_reuse() {
    let mut unsynced = 0;
    for syncs in 1..12 {
        let mut life = CrashRun::new(SimOptions::new(syncs));
        life.dirs = 1;
        life.world.crash_at(CrashPoint::SyncIssued(syncs));
        drop(life.start_and_check(1));
        life.world = life.world.process_kill();
        let is_durable = |world: &SimWorld| {
            let durable = world.dump_image();
            files(world, "thalweg-journal").iter().all(|(path, bytes)| durable.get(path) == Some(bytes))
        };
        unsynced += u32::from(!is_durable(&life.world));
        let _server = life.start_and_check(1).unwrap();
        assert!(is_durable(&life.world), "killed at sync {syncs}");
    }
    assert!(unsynced > 0, "no kill left an unsynced journal file");
}

/// A held file could carry such a commit into another log directory.
#[test]
fn recovery_syncs_the_journal_before_it_writes_a_held_file() {
    let mut exposed = 0;
    for seed in 0..30 {
        let life = killed_under_load(seed);
        let journal = files(&life.world, "thalweg-journal");
        let is_durable = |world: &SimWorld| files(&world.power_loss(), "thalweg-journal") == journal;
        if is_durable(&life.world.fork(seed)) {
            continue;
        }
        for (number, path) in files(&life.world, "partition.metadata").keys().enumerate() {
            life.world.rename(path.parent().unwrap(), format!("/data0/away{number}")).unwrap();
        }
        let mut crashed = (1..).map_while(|syncs| {
            let world = life.world.fork(seed);
            world.crash_at(CrashPoint::SyncIssued(world.syncs_issued() + syncs));
            drop(Server::try_start(&world, &life.options(1)));
            world.is_dead().then_some(world)
        });
        if let Some(world) = crashed.find(|world| !files(world, "thalweg-held.").is_empty()) {
            exposed += 1;
            assert!(is_durable(&world), "seed {seed}: a held commit is lost");
        }
    }
    assert!(exposed >= 2, "only {exposed} seeds had both an unsynced commit and a held file");
}

/// With this many logs, flushes are deferred and merged, and checkpoints leave the syncs to a sweep.
#[test]
fn crash_among_many_busy_logs_loses_nothing_acknowledged_or_fetched() {
    seeds::run("crash::crash_among_many_busy_logs_loses_nothing_acknowledged_or_fetched", 4, |seed| {
        let mut life = CrashRun::new(SimOptions::varied(seed));
        (life.dirs, life.cache_bytes) = (life.prng.pick(&[1, 1, 2]), life.prng.pick(&[2 << 20, 16 << 20]));
        let mix = Mix { slots: 170 * life.dirs as usize, pause_us: 500_000, ..Mix::random(&mut life.prng) };
        life.durability = mix.durability;
        crash_and_continue(seed, &mut life, mix);
    });
}

/// A flipped bit in a checkpoint must not cause all partitions to be refused once the journal has wrapped
/// around. Nor may a log come back empty because a power loss restored an empty segment below its log start.
/// Either nothing is lost or, rarely, a partition is refused and reported.
#[test]
fn a_damaged_checkpoint_after_a_crash_is_harmless_or_reported() {
    let (lives, reported) = (AtomicU32::new(0), AtomicU32::new(0));
    seeds::run_numbered("crash::a_damaged_checkpoint_after_a_crash_is_harmless_or_reported", 200, |seed| {
        let mut life = CrashRun::new(SimOptions::varied(seed));
        let mix = Mix { durability: Durability::Disk, ..Mix::random(&mut life.prng) };
        life.corrupts_checkpoint = true;
        crash_and_continue(seed, &mut life, mix);
        lives.fetch_add(1, Ordering::Relaxed);
        reported.fetch_add(u32::from(life.reported), Ordering::Relaxed);
    });
    let (lives, reported) = (lives.into_inner(), reported.into_inner());
    assert!(reported <= 1 + lives / 100, "{reported} of {lives} lives had a partition refused");
}

/// Proves that the check above can fail, with a disk that acknowledges fsyncs without performing them.
#[test]
fn a_disk_that_lies_about_its_syncs_is_caught() {
    let lie = |seed| {
        let sim = SimOptions { lie_about_sync: true, ..SimOptions::varied(seed) };
        std::panic::catch_unwind(|| live_and_crash(seed, sim)).is_err()
    };
    let caught = (0..40).filter(|seed| lie(*seed)).count();
    assert!(caught >= 10, "only {caught} of 40 runs noticed");
}
