//! The broker as a library, on real threads, sockets and disks.

// A test may panic; the lint's exception for tests does not reach functions that tests call.
#![allow(clippy::unwrap_used)]

mod client;
mod embedded;
mod engine_directory;
mod invalid_text;
mod large_requests;
mod many_partitions;

use std::process::Command;

/// Set in a child process, to the directory that it may use.
const CHILD_DIRECTORY: &str = "THALWEG_TEST_EMBEDDED";

/// Runs one test in a process of its own.
fn child(test: &str, dir: &std::path::Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([test, "--exact", "--nocapture"]).env(CHILD_DIRECTORY, dir);
    command
}
