//! What the producing and consuming tools report when they give up.

use std::process::Command;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{ApiKey, FindCoordinatorResponse};

use crate::fake_broker::{FakeBroker, encoded};
use crate::metadata;

fn assert_fails(broker: &FakeBroker, line: &str, message: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    command.args(line.split(' ')).args(["--topic", "t", "--bootstrap-server", &broker.address()]);
    let ended = command.output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.code() == Some(1) && said.contains(message), "{line}: {ended:?}");
}

/// A script took the exit status 0 for a drained topic.
#[test]
fn a_consumer_that_times_out_without_a_broker_fails() {
    let broken = FakeBroker::raw(&[0x7f, 0xff, 0xff, 0xff]);
    for line in [
        "console-consumer --timeout-ms 100",
        "console-consumer --timeout-ms 100 --partition 0",
        "consumer-perf-test --timeout 100 --messages 1",
    ] {
        assert_fails(&broken, line, "No broker has responded");
    }
}

#[test]
fn a_share_consumer_that_times_out_without_partitions_fails() {
    let broker = FakeBroker::start(|port, api, _| match api {
        ApiKey::Metadata => encoded(&metadata(port), 12),
        _ => {
            let none = Coordinator::default().with_error_code(ResponseError::CoordinatorNotAvailable.code());
            encoded(&FindCoordinatorResponse::default().with_coordinators(vec![none]), 4)
        }
    });
    assert_fails(&broker, "console-share-consumer --timeout-ms 100", "has no partitions");
}
