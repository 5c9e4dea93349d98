//! A stored result describes the run as it actually happened.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use thalweg_loadgen::fake_broker::Script;
use thalweg_loadgen::run;

use super::{broker, options};

/// `--partitions` applies only to topics that the run creates. For an existing topic, the result must have
/// the real count, or `compare` would treat runs over 1 and 16 partitions as the same workload.
#[test]
fn the_partitions_are_those_of_the_topic_and_not_of_the_command_line() {
    let broker = broker(Script { partitions: 3, ..Script::default() });
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("run.json");
    let line = format!("--warmup 0s --duration 100ms --rate 100/s --json {}", file.display());
    assert_eq!(run::run(&options(&broker, &line)).unwrap(), thalweg_loadgen::gate::Verdict::Pass);
    let document: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    assert_eq!(document["config"]["partitions"], 3);
}

#[test]
fn an_output_never_replaces_an_input_and_a_failure_to_write_it_still_prints_the_figures() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let result = json!({
        "format": 2, "partial": true, "sweep": { "point": "001" }, "repeats": [{ "records_per_second": 1234 }],
    })
    .to_string();
    fs::create_dir_all(at("sweep/results")).unwrap();
    let inputs = ["run.json", "sweep/results/001-1.json", "sweep/sweep.json"];
    inputs.iter().for_each(|name| fs::write(at(name), &result).unwrap());
    std::os::unix::fs::symlink("run.json", at("link")).unwrap();
    for command in ["report run.json sweep --out", "compare run.json sweep --json"] {
        for output in inputs.into_iter().chain(["link", "absent/file"]) {
            let mut program = Command::new(env!("CARGO_BIN_EXE_thalweg-loadgen"));
            let done = program.current_dir(&directory).args(command.split(' ')).arg(output).output().unwrap();
            let (said, error) =
                (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
            assert!(done.status.code() == Some(2) && error.contains(output), "{command} {output}: {error}");
            assert!(said.contains("1234") && said.contains("partial result"), "{command} {output}: {said}");
        }
    }
    assert!(inputs.iter().all(|name| fs::read_to_string(at(name)).unwrap() == result));
}

#[test]
fn sweeps_with_one_label_and_different_parameters_are_told_apart() {
    let directory = tempfile::tempdir().unwrap();
    for parameter in ["shards", "partitions"] {
        let result = json!({
            "format": 2, "config": { "label": "thalweg" }, "sweep": { "point": "001", "varied": { parameter: "1" } },
            "repeats": [{ "records_per_second": 1234, "warnings": [format!("about {parameter}")] }],
        });
        fs::create_dir(directory.path().join(parameter)).unwrap();
        fs::write(directory.path().join(parameter).join("001-1.json"), result.to_string()).unwrap();
    }
    let mut program = Command::new(env!("CARGO_BIN_EXE_thalweg-loadgen"));
    let done = program.current_dir(&directory).args(["report", "shards", "partitions"]).output().unwrap();
    let said = String::from_utf8_lossy(&done.stdout);
    for name in ["shards", "partitions"] {
        assert!(said.contains(&format!("warning: thalweg ({name}): about {name}")), "{said}");
    }
}
