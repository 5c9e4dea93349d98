//! Tests of the load generator against a scripted fake broker.

// A test may panic; the lint's exception for tests does not reach functions that tests call.
#![allow(clippy::unwrap_used)]

mod application;
mod driver;
mod failover;
mod keyed;
mod lag;
mod merge;
mod output;
mod pauses;
mod preparation;
mod rate;
mod share_group;
mod shortfall;
mod stored;
mod sweep;
mod sweep_failure;
mod sweep_plan;
mod sweep_running;
mod timing;
mod topics;
mod truth;
mod verification;

use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use thalweg_loadgen::cli::{Cli, Command, RunOptions};
use thalweg_loadgen::fake_broker::{FakeBroker, Script};
use thalweg_loadgen::measured::Measured;
use thalweg_loadgen::run;

fn broker(script: Script) -> FakeBroker {
    FakeBroker::start("127.0.0.1:0".parse().unwrap(), script, None).unwrap()
}

/// Parses `run` options from a command line.
fn options(broker: &FakeBroker, options: &str) -> RunOptions {
    let line = format!("thalweg-loadgen run --bootstrap-server {} {options}", broker.address);
    let Command::Run(options) = Cli::try_parse_from(line.split_whitespace()).unwrap().command else {
        panic!("not a run: {line}");
    };
    *options
}

fn measure(broker: &FakeBroker, line: &str) -> Measured {
    let repeats = run::measure(&options(broker, line), &Arc::default(), None).unwrap();
    Measured::pooled(&repeats).unwrap()
}

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}
