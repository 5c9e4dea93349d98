//! Offsets without a hand-off. The simulated shard runs only within `wait`, so a result that is ready at once has not asked it.

use std::time::Duration;

use super::{Machine, is_ready};
use crate::{Error, Record, Retention};

#[test]
fn offsets_follow_appends_and_batches_without_the_shard() {
    let machine = Machine::new(1);
    let (log, other) = (machine.log("a"), machine.log("b"));
    assert_eq!([&log, &other].map(|log| machine.wait(log.offsets()).unwrap()), [0..0, 0..0]);
    let append = log.append([Record::new("a")]);
    assert_eq!(is_ready(&mut log.offsets()).unwrap().unwrap(), 0..0, "the append is not durable");
    machine.wait(append).unwrap();
    assert_eq!(is_ready(&mut log.offsets()).unwrap().unwrap(), 0..1);
    let mut batch = machine.engine.batch();
    batch.append(&log, [Record::new("b")]).append(&other, [Record::new("c")]);
    machine.wait(batch.commit()).unwrap();
    assert_eq!([&log, &other].map(|log| is_ready(&mut log.offsets()).unwrap().unwrap()), [0..2, 0..1]);
}

#[test]
fn offsets_are_never_older_than_an_earlier_call_or_result() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    let offsets = || machine.wait(log.offsets());
    assert_eq!(offsets().unwrap(), 0..0);
    let arrival = log.wait_for(0);
    drop(log.append(["a", "b", "c"].map(Record::new)));
    assert_eq!((machine.wait(arrival).unwrap(), offsets().unwrap()), (3, 0..3));
    drop(log.delete_before(1));
    assert_eq!(offsets().unwrap(), 1..3);
    machine.wait(log.truncate(2)).unwrap();
    assert_eq!(offsets().unwrap(), 1..2);
    machine.wait(log.restart_at(9)).unwrap();
    assert_eq!(offsets().unwrap(), 9..9);
    drop(machine.engine.delete_log("a", 0));
    assert!(matches!(offsets(), Err(Error::Deleted)));
}

#[test]
fn offsets_show_what_retention_has_deleted_and_end_with_the_engine() {
    let machine = Machine::new(1);
    let log = machine.log("a");
    machine.wait(log.append([Record::new("a").timestamp_ms(1)])).unwrap();
    assert_eq!(machine.wait(log.offsets()).unwrap(), 0..1);
    machine.wait(log.set_retention(Retention::default().max_age(Duration::from_secs(1)))).unwrap();
    machine.as_broker(&log, async |log| log.io().sleep(Duration::from_secs(590)).await);
    assert_eq!(machine.wait(log.offsets()).unwrap(), 1..1);
    machine.engine.clone().close().unwrap();
    assert!(matches!(machine.wait(log.offsets()), Err(Error::Closed)));
}
