//! A run whose console output cannot be written.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use thalweg_loadgen::fake_broker::Script;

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
