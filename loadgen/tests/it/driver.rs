//! The epoll driver behaves like the `io_uring` driver, and a result records which one was used.

use thalweg_loadgen::fake_broker::Script;
use thalweg_loadgen::report;

use super::{broker, measure};

const EPOLL: &str = "--io-driver epoll --warmup 0s --drain 60s";

#[test]
fn epoll_keeps_a_schedule_and_is_named_in_the_result() {
    let broker = broker(Script { partitions: 2, store: true, ..Script::default() });
    let m = measure(&broker, &format!("{EPOLL} --verify --consumers 1 --rate 1000/s --duration 200ms"));
    let audit = m.audit.clone().unwrap();
    assert!(audit.is_clean() && audit.found == 200, "{audit:?}");
    assert_eq!(report::measured_json(&m)["io_driver"], "epoll");
    assert!(report::table(&m, &[]).contains("epoll"));
}

#[test]
fn epoll_writes_and_reads_batches_larger_than_the_socket_buffers() {
    let broker = broker(Script { partitions: 1, store: true, ..Script::default() });
    let m = measure(&broker, &format!("{EPOLL} --verify --record-size 8MiB --rate 10/s --duration 200ms"));
    let audit = m.audit.unwrap();
    assert!(audit.is_clean() && audit.found == 2, "{audit:?}");
}
