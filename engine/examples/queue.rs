//! A durable queue of text lines. Each job is printed at least once, whenever the program is killed.
//!
//! ```text
//! cargo run -p thalweg-engine --example queue -- /tmp/jobs push resize upload
//! cargo run -p thalweg-engine --example queue -- /tmp/jobs drain
//! ```

use std::error::Error;
use std::io::Write;
use std::process::ExitCode;

use thalweg_engine::{Engine, LogHandle, Options, Record};

/// Stores all jobs or none.
fn push(queue: &LogHandle, jobs: &[String]) -> Result<(), Box<dyn Error>> {
    let offset = queue.append(jobs.iter().map(Record::new)).wait()?;
    eprintln!("stored {} jobs from offset {offset}", jobs.len());
    Ok(())
}

/// Prints the jobs, and deletes each read's jobs once they are printed.
fn drain(queue: &LogHandle) -> Result<(), Box<dyn Error>> {
    let mut output = std::io::stdout().lock();
    let mut position = queue.offsets().wait()?.start;
    loop {
        let jobs = queue.read(position, 1 << 20).wait()?;
        if jobs.is_empty() {
            return Ok(());
        }
        for job in &jobs {
            writeln!(output, "{}", String::from_utf8_lossy(job.value.as_deref().unwrap_or_default()))?;
        }
        position = jobs.next_offset();
        queue.delete_before(position).wait()?;
    }
}

fn with_queue(
    dir: &str,
    work: impl FnOnce(&LogHandle) -> Result<(), Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let engine = Engine::open(dir, Options::default())?;
    work(&engine.log("jobs", 0)?)?;
    Ok(engine.close()?)
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match &arguments[..] {
        [dir, command, jobs @ ..] if command == "push" => with_queue(dir, |queue| push(queue, jobs)),
        [dir, command] if command == "drain" => with_queue(dir, drain),
        _ => Err("usage: queue DIRECTORY push JOB... | queue DIRECTORY drain".into()),
    };
    outcome.inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
