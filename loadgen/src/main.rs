//! `thalweg-loadgen`: parses the command line and runs the command. The exit code is 0 for success, 1 for a
//! run with failures, 2 if the run could not be performed, and 3 if a gate is undecided.

use std::io::{self, Write as _};
use std::process::ExitCode;

use thalweg_loadgen::cli::{Cli, Command, FakeBrokerOptions};
use thalweg_loadgen::fake_broker::{FakeBroker, Script};
use thalweg_loadgen::gate::Verdict;
use thalweg_loadgen::run::RunError;
use thalweg_loadgen::{compare, fit, merge, page, report, run, sweep, verify};

fn main() -> ExitCode {
    let commit = report::COMMIT.get_or_init(|| thalweg_commit::commit!());
    let version: &str = format!("{} (Commit:{commit})", env!("CARGO_PKG_VERSION")).leak();
    let (cli, warnings) =
        Cli::read(std::env::args_os().collect(), version).unwrap_or_else(|error| error.exit());
    for warning in warnings {
        let _lost = writeln!(io::stderr(), "{warning}");
    }
    let outcome = match cli.command {
        Command::Run(options) => run::run(&options),
        Command::Fit(options) => fit::fit(&options),
        Command::Sweep(options) => sweep::sweep(&options).map(Verdict::from),
        Command::Compare(options) => compare::compare(&options),
        Command::Merge(options) => merge::merge(&options).map(Verdict::from),
        Command::Report(options) => page::report(&options).map(Verdict::from),
        Command::Verify(options) => verify::verify(&options).map(Verdict::from),
        Command::FakeBroker(options) => fake_broker(options),
    };
    match outcome {
        Ok(verdict) => verdict.into(),
        Err(e) => {
            let _lost = writeln!(io::stderr(), "thalweg-loadgen: {e}");
            ExitCode::from(2)
        }
    }
}

/// Runs the fake broker until the process is killed.
fn fake_broker(o: FakeBrokerOptions) -> Result<Verdict, RunError> {
    let script = Script {
        partitions: o.partitions,
        store: o.store,
        stall: o.stall_after.zip(o.stall_for),
        delays: o.delay,
        ..Script::default()
    };
    let broker = FakeBroker::start(o.listen, script, o.cpu)?;
    report::print(&format!("{}\n", broker.address))?;
    loop {
        std::thread::park();
    }
}
