//! Runs every scenario, and proves that the simulation can fail: with its canary's rule disabled, a scenario has to.

use std::process::ExitCode;

use thalweg_engine::canary::Canary;

use crate::campaign::run_child;
use crate::scenario::{self, Scenario};

/// Seeds on which a scenario has to pass: one shard on a fast network, and two shards on a slow one.
const PASSING_SEEDS: u64 = 2;

/// Some faults need a race to be won.
const FAILING_SEEDS_MAX: u64 = 20;

pub fn parse(name: &str) -> Result<Canary, String> {
    let all = || scenario::ALL.iter().filter_map(|scenario| scenario.canary);
    let names = || all().map(|canary| format!("{canary:?}")).collect::<Vec<_>>().join(", ");
    all().find(|canary| format!("{canary:?}") == name).ok_or_else(|| format!("the canaries are {}", names()))
}

pub fn report() -> ExitCode {
    let mut failed = 0;
    for scenario in scenario::ALL {
        match verify(scenario) {
            Ok(what) => println!("ok   {}{what}", scenario.name),
            Err(why) => {
                failed += 1;
                println!("FAIL {}: {why}", scenario.name);
            }
        }
    }
    println!("scenarios: {} passed, {failed} failed", scenario::ALL.len() - failed);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn verify(scenario: &Scenario) -> Result<String, String> {
    let run = |seed, canary| run_child(seed, Some(scenario.name), canary);
    let passes = |seed| {
        run(seed, None).map_err(|why| format!("{why}\n  replay: --scenario {} --seed {seed}", scenario.name))
    };
    (0..PASSING_SEEDS).try_for_each(|seed| passes(seed).map(drop))?;
    let Some(canary) = scenario.canary else { return Ok(String::new()) };
    let caught = (0..FAILING_SEEDS_MAX).find_map(|seed| Some((seed, run(seed, Some(canary)).err()?)));
    let (seed, message) = caught.ok_or_else(|| format!("canary {canary:?} is not caught"))?;
    if seed >= PASSING_SEEDS {
        passes(seed)?;
    }
    Ok(format!("; canary {canary:?} fails: {}", message.replace('\n', " ")))
}
