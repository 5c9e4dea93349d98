//! Deterministic simulation of a cluster: three to five whole brokers, their control plane and model clients on one thread.
//!
//! ```text
//! seed -> plan -> cluster (machines, network, object store, clock) <- faults
//!                    ^ workload -> history -> checks
//! ```
//! Brokers run the server's and the engine's own code; only the driver below them is simulated. Everything that happens
//! follows from the seed. Deliberately absent: TLS and SASL, checks of classic groups, unclean elections among logs, clock steps.

mod campaign;
mod canary;
mod check;
mod client;
mod cluster;
mod control;
mod deletion;
mod entropy;
mod fault;
mod history;
mod log;
mod machine;
mod missed_restart;
mod plan;
mod run;
mod scenario;
mod store;
mod tripwire;
mod workload;

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, Parser};
use nix::sys::resource::{Resource, setrlimit};

use crate::campaign::Campaign;
use crate::canary::Canary;
use crate::plan::{ControlPlane, Selection};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A seed that takes more CPU time than this is stuck in a loop.
const SEED_CPU_SECONDS_MAX: u64 = 60;

/// Simulates a Thalweg cluster under faults and checks what it promises.
#[derive(Parser)]
#[command(group(ArgGroup::new("what").required(true).args(["seed", "seeds", "seconds", "canaries"])))]
struct Arguments {
    /// Replays one seed, with the brokers' logs on standard error
    #[arg(long)]
    seed: Option<u64>,
    /// Runs this many seeds
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Runs seeds for this long
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Runs every scripted scenario, also with the safety rule disabled that it is about
    #[arg(long)]
    canaries: bool,
    /// The first seed [default: $THALWEG_FIRST_SEED, or 0]
    #[arg(long)]
    first_seed: Option<u64>,
    /// Seeds that run at the same time [default: one for each core]
    #[arg(long)]
    jobs: Option<std::num::NonZeroUsize>,
    /// Goes on after a seed has failed
    #[arg(long)]
    keep_going: bool,
    /// With --seed: runs this scripted scenario instead of random faults
    #[arg(long, requires = "seed", value_parser = scenario::find)]
    scenario: Option<&'static scenario::Scenario>,
    /// Runs on this control plane only [default: KRaft for odd seeds, ZooKeeper for multiples of 4, and etcd for the rest]
    #[arg(long, conflicts_with = "scenario")]
    control_plane: Option<ControlPlane>,
    /// Runs with tiered storage [default: multiples of 3]
    #[arg(long, conflicts_with_all = ["scenario", "canaries"])]
    tiered: bool,
    /// Disables this safety rule
    #[arg(long, conflicts_with = "canaries", value_parser = canary::parse)]
    canary: Option<Canary>,
    /// With --seed: prints no logs
    #[arg(long, requires = "seed")]
    quiet: bool,
}

impl Arguments {
    fn selection(&self) -> Selection {
        Selection { control_plane: self.control_plane, is_always_tiered: self.tiered }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if (arguments.canaries || arguments.canary.is_some()) && !canary::Rule::ARE_BUILT_IN {
        eprintln!("A release build has no canaries. Build with --profile checked or --profile simulation.");
        return ExitCode::FAILURE;
    }
    if let Some(seed) = arguments.seed {
        return replay(seed, &arguments);
    }
    let jobs = arguments.jobs.or(std::thread::available_parallelism().ok()).map_or(1, usize::from);
    if arguments.canaries {
        return canary::report(arguments.control_plane, jobs);
    }
    let from_environment = || std::env::var("THALWEG_FIRST_SEED").map_or(Ok(0), |seed| seed.parse());
    let Ok(first) = arguments.first_seed.map_or_else(from_environment, Ok) else {
        eprintln!("THALWEG_FIRST_SEED must be a whole number.");
        return ExitCode::FAILURE;
    };
    let seeds = first..first.saturating_add(arguments.seeds.unwrap_or(u64::MAX));
    let time = arguments.seconds.map(Duration::from_secs);
    let Arguments { keep_going: keeps_going, canary, .. } = arguments;
    Campaign { seeds, time, jobs, keeps_going, canary, selection: arguments.selection() }.report()
}

fn replay(seed: u64, arguments: &Arguments) -> ExitCode {
    // If setting the limit fails, a stuck seed only takes longer to be noticed.
    let _limit = setrlimit(Resource::RLIMIT_CPU, SEED_CPU_SECONDS_MAX, SEED_CPU_SECONDS_MAX);
    if !arguments.quiet {
        log::start();
    }
    arguments.canary.into_iter().for_each(Canary::activate);
    // Unwinding through half-changed brokers would only panic again.
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        eprintln!("{} ({place})", panic.payload_as_str().unwrap_or_default());
        std::process::exit(1);
    }));
    match arguments.scenario {
        Some(scenario) => scenario.run(seed),
        None => println!("seed {seed}: {}", run::run(seed, arguments.selection())),
    }
    ExitCode::SUCCESS
}
