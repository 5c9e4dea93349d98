//! Tests that a run's figures reach the user, whatever happens to the console, the files or the run.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use thalweg_loadgen::fake_broker::{FakeBroker, Script};
use thalweg_loadgen::stored;

use super::broker;

#[test]
fn a_run_completes_and_writes_its_result_although_console_output_fails() {
    let broker = broker(Script { partitions: 1, ..Script::default() });
    let full = || Stdio::from(File::options().write(true).open("/dev/full").unwrap());
    let result = std::env::temp_dir().join(format!("thalweg-output-{}.json", std::process::id()));
    let ran = Command::new(env!("CARGO_BIN_EXE_thalweg-loadgen"))
        .args(["run", "--bootstrap-server", &broker.address.to_string(), "--topic", "t"])
        .args(["--warmup", "10ms", "--duration", "1200ms", "--json"])
        .arg(&result)
        .stdout(full())
        .stderr(full())
        .status()
        .unwrap();
    let written = fs::read_to_string(&result).unwrap();
    fs::remove_file(&result).unwrap();
    assert!(written.contains("\"acked_records\""));
    assert_eq!(ran.code(), Some(2), "it says that its output is missing");
}

fn run(broker: &FakeBroker, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg-loadgen"));
    command.args(["run", "--bootstrap-server", &broker.address.to_string()]).args(line.split(' '));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn an_output_path_that_cannot_be_written_is_refused_before_the_load() {
    let (broker, directory) =
        (broker(Script { partitions: 1, ..Script::default() }), tempfile::tempdir().unwrap());
    for line in [
        "--json results/run.json",
        "--hdr results/run.hdr",
        "--json same --hdr same",
        "--ledger proof --json proof",
    ] {
        let ran = run(&broker, line).current_dir(&directory).output().unwrap();
        assert_eq!((ran.status.code(), broker.produced()), (Some(2), 0), "{line}");
    }
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}

#[test]
fn figures_are_printed_although_the_result_cannot_be_written() {
    let (broker, directory) =
        (broker(Script { partitions: 1, ..Script::default() }), tempfile::tempdir().unwrap());
    let ran = run(&broker, "--warmup 0s --duration 100ms --json /dev/full")
        .env("TMPDIR", directory.path())
        .output()
        .unwrap();
    assert!(String::from_utf8(ran.stdout).unwrap().contains("p99"));
    let copy = fs::read_dir(&directory).unwrap().next().unwrap().unwrap().path();
    assert!(String::from_utf8(ran.stderr).unwrap().contains(copy.to_str().unwrap()));
    assert_eq!((stored::load(&copy).unwrap().len(), ran.status.code()), (1, Some(2)));
}

#[test]
fn a_run_that_is_killed_leaves_what_it_had_measured() {
    let (broker, directory) =
        (broker(Script { partitions: 1, ..Script::default() }), tempfile::tempdir().unwrap());
    let line = "--rate 1000/s --warmup 0s --duration 2m --save-interval 300ms --json run.json --hdr run.hdr";
    let mut child = run(&broker, line).current_dir(&directory).spawn().unwrap();
    let saved = || {
        serde_json::from_slice::<serde_json::Value>(&fs::read(directory.path().join("run.json")).ok()?).ok()
    };
    let is_long = |document: &serde_json::Value| document["result"]["window_seconds"].as_f64().unwrap() > 1.0;
    while !saved().is_some_and(|document| is_long(&document)) {
        assert!(child.try_wait().unwrap().is_none(), "the run ended without a save");
        std::thread::sleep(super::ms(20));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    let document = saved().unwrap();
    assert_eq!(document["partial"], true);
    let samples = stored::load(&directory.path().join("run.json")).unwrap()[0]
        .histogram("latency")
        .unwrap()
        .unwrap()
        .len();
    assert!(
        samples > 0 && samples.abs_diff(document["result"]["acked_records"].as_u64().unwrap()) < samples / 2
    );
    assert!(fs::read_to_string(directory.path().join("run.hdr")).unwrap().contains("Tag=latency"));
}

#[test]
fn a_hangup_ends_a_run_with_its_figures_unless_it_is_ignored() {
    let broker = broker(Script { partitions: 1, ..Script::default() });
    for (start, is_interrupted) in [("env --default-signal=HUP", true), ("nohup", false)] {
        let (program, before) = (env!("CARGO_BIN_EXE_thalweg-loadgen"), broker.produced());
        let line = format!(
            "exec {start} \"$0\" run --bootstrap-server {} --rate 100/s --warmup 0s --duration 3s",
            broker.address
        );
        let child = Command::new("sh").args(["-c", &line, program]).stdout(Stdio::piped()).spawn().unwrap();
        while broker.produced() == before {
            std::thread::sleep(super::ms(5));
        }
        kill(Pid::from_raw(child.id() as i32), Signal::SIGHUP).unwrap();
        let table = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
        assert_eq!(
            (table.contains("produced"), table.contains("interrupted")),
            (true, is_interrupted),
            "{table}"
        );
    }
}
