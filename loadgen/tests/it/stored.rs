//! A stored result describes the run as it actually happened.

use serde_json::Value;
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
    assert!(run::run(&options(&broker, &line)).unwrap());
    let document: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    assert_eq!(document["config"]["partitions"], 3);
}
