//! Tests of the phase before the first record is sent.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use thalweg_loadgen::fake_broker::Script;

/// The load generator blocks SIGINT, and reads it as an event. Before that, the signal would kill it.
fn await_blocked_interrupts(pid: u32) {
    for _ in 0..6000 {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigBlk:")).unwrap();
        if u64::from_str_radix(mask.trim(), 16).unwrap() & (1 << (Signal::SIGINT as u32 - 1)) != 0 {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("the load generator does not block SIGINT");
}

/// Ctrl-C must take effect before the measurement begins, even while a topic has no leaders.
#[test]
fn sigint_ends_a_run_that_waits_for_leaders() {
    let leaderless = super::broker(Script { partitions: 0, ..Script::default() });
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg-loadgen"));
    command.args([
        "run",
        "--bootstrap-server",
        &leaderless.address.to_string(),
        "--topic",
        "t",
        "--create-topics",
    ]);
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    await_blocked_interrupts(child.id());
    std::thread::sleep(Duration::from_millis(700));
    kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).unwrap();
    let asked = Instant::now();
    let output = child.wait_with_output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(asked.elapsed() < Duration::from_secs(5), "{:?}", asked.elapsed());
    assert_eq!(said, "thalweg-loadgen: interrupted before anything was measured\n");
    assert_eq!(output.status.code(), Some(2));
}
