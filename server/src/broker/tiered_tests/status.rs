//! What the status page shows of refused writes and of a failing store. Neither fails a probe.

use kafka_protocol::error::ResponseError::{
    InvalidRecord, MessageTooLarge, NotEnoughReplicas, UnknownTopicOrPartition,
};
use thalweg_tiered::store::MemoryStore;

use super::rig::Rig;

fn probes(rig: &Rig) -> [String; 2] {
    ["/healthz", "/readyz"].map(|path| rig.get(path))
}

#[track_caller]
fn assert_state(rig: &Rig, state: &str) {
    let status = rig.status();
    assert_eq!(
        (&status["state"], &status["healthy"]),
        (&state.into(), &(state == "healthy").into()),
        "{status}"
    );
}

/// A producer's records were all refused, and the page said "healthy".
#[test]
fn refused_writes_are_shown_with_partition_client_and_cause() {
    let rig = Rig::standalone(&[]);
    let passing = probes(&rig);
    let refusals = [
        ("compacted", ("cleanup.policy", "compact"), InvalidRecord, "INVALID_RECORD", "key"),
        ("small", ("max.message.bytes", "100"), MessageTooLarge, "MESSAGE_TOO_LARGE", "100"),
        ("lonely", ("min.insync.replicas", "2"), NotEnoughReplicas, "NOT_ENOUGH_REPLICAS", "in sync"),
    ];
    for (topic, setting, error, name, cause) in refusals {
        rig.create(topic, &[1], &[setting]);
        assert_eq!([rig.send(topic, 0), rig.send(topic, 0)], [error.code(); 2]);
        let latest = rig.status()["refused_writes"][0].take();
        assert!(
            latest["topic"] == topic && latest["partition"] == 0 && latest["client"] == "test",
            "{latest}"
        );
        assert!(latest["error"] == name && latest["count"] == 2, "{latest}");
        assert!(latest["cause"].as_str().unwrap().contains(cause), "{latest}");
    }
    assert_state(&rig, "refusing writes");
    assert_eq!(probes(&rig), passing);
    rig.delete("lonely");
    rig.pause(61);
    assert_eq!(rig.send("small", 7), UnknownTopicOrPartition.code());
    assert_state(&rig, "healthy");
    assert_eq!(rig.status()["refused_writes"].as_array().unwrap().len(), refusals.len());
}

#[test]
fn a_store_that_fails_or_hangs_is_noticed_without_traffic() {
    let rig = Rig::standalone(&[]);
    rig.create_with_history("t", 2);
    let passing = probes(&rig);
    for fail in [MemoryStore::set_down, MemoryStore::set_paused] {
        assert_state(&rig, "healthy");
        fail(&rig.store, true);
        rig.pause(35);
        assert_state(&rig, "tiered storage failing");
        assert_eq!(probes(&rig), passing);
        fail(&rig.store, false);
        rig.pause(15);
    }
    assert_state(&rig, "healthy");
}

#[test]
fn a_store_that_has_never_taken_an_upload_is_shown_as_failing() {
    let rig = Rig::standalone(&[]);
    rig.store.set_down(true);
    rig.create_tiered("t", &[1]);
    rig.produce(1, "t", 2);
    rig.pause(10);
    assert_state(&rig, "tiered storage failing");
}
