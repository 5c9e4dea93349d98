//! A broker on a backup or on restored data, and retention just after a start.

use thalweg_engine_core::unit::Offset;
use thalweg_lifecycle::backup::{COPY_MARKS, UNCLAIMED_NAME};
use thalweg_tiered::store::Operation;

use super::deletion::OFF;
use super::rig::Rig;

fn restart_on_a_copy(rig: Rig, mark: &str) -> Rig {
    rig.runner.world().put_file(format!("/data1/{mark}"), b"").unwrap();
    rig.restart()
}

fn claim(rig: &Rig, mark: &str) {
    let (io, path) = (rig.runner.io(1).clone(), format!("/data1/{mark}"));
    rig.on(1, async move { io.unlink(path).await.unwrap() });
}

/// A restored broker expired a tiered topic at once, and deleted objects of which the backup had no copy.
#[test]
fn a_broker_on_a_copy_deletes_no_object_until_the_store_is_claimed() {
    for mark in COPY_MARKS {
        let rig = Rig::standalone(&[]);
        for topic in ["expired", "truncated", "untiered", "deleted"] {
            rig.create_with_history(topic, 3);
        }
        let (rig, objects) = (restart_on_a_copy(rig, mark), 4 * 2 * 3);
        rig.alter("expired", &[("retention.bytes", "1")]);
        let log = rig.log(1, "truncated");
        rig.on(1, async move { log.delete_records(Offset::new(2)).await.unwrap().get() });
        rig.alter("untiered", OFF);
        rig.delete("deleted");
        rig.pause(10);
        let rig = rig.restart();
        rig.pause(10);
        assert_eq!((rig.store.keys().len(), rig.store.requests(Operation::Delete)), (objects, 0), "{mark}");
        assert_eq!(rig.fetch(1, "expired", 0), Ok(0));
        assert_eq!(rig.status()["state"], "object store not claimed");
        claim(&rig, mark);
        rig.until(|| rig.store.keys().is_empty());
        assert_eq!(rig.status()["state"], "healthy");
    }
}

#[test]
fn a_broker_on_a_copy_uploads_after_an_outage_and_neither_cleans_up_nor_overwrites() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 2);
    let rig = restart_on_a_copy(rig, UNCLAIMED_NAME);
    let write_check =
        format!("write-check-{}-0", thalweg_engine_core::format::topic_id::format(rig.id("t").topic));
    rig.store.insert(&write_check, "of the original broker");
    rig.store.set_down(true);
    rig.produce(1, "t", 1);
    rig.until(|| rig.statistics(1, "t").copy_errors > 1);
    rig.store.set_down(false);
    rig.until_starts(1, "t", (0, 2));
    rig.pause(5);
    assert_eq!(rig.store.object(&write_check).unwrap(), "of the original broker");
    assert_eq!((rig.store.requests(Operation::Delete), rig.listed(rig.id("t")).len()), (0, 3));
    claim(&rig, UNCLAIMED_NAME);
    rig.until(|| rig.listed(rig.id("t")).len() == 2);
}

#[test]
fn remote_retention_first_applies_after_the_longer_of_the_two_intervals() {
    for settings in
        [&[("log.retention.check.interval.ms", "60000")], &[("remote.log.manager.task.interval.ms", "60000")]]
    {
        let rig = Rig::standalone(&[]);
        rig.create_with_history("t", 3);
        let rig = rig.restart_with(settings);
        rig.alter("t", &[("retention.bytes", "1")]);
        rig.pause(50);
        assert_eq!((rig.log(1, "t").log_start().get(), rig.store.keys().len()), (0, 2 * 3), "{settings:?}");
        rig.until(|| rig.store.keys().is_empty());
    }
}
