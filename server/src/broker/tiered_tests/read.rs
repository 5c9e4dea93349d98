//! Fetch and ListOffsets between the two log starts.

use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, TopicName};

use super::rig::{Rig, text};

const WAIT: Duration = Duration::from_secs(5);
const LONG_WAIT: &[(&str, &str)] = &[("remote.fetch.max.wait.ms", "5000")];

/// Fetches offset 0 of each topic. Returns the error codes, which have records, and whether the Fetch was held to its end.
fn fetch(rig: &Rig, topics: &[&str], max_bytes: i32) -> (Vec<(i16, bool)>, bool) {
    let topic = |name: &&str| {
        let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
        FetchTopic::default().with_topic(TopicName(text(name))).with_partitions(vec![partition])
    };
    let request = FetchRequest::default().with_max_wait_ms(0).with_min_bytes(1).with_max_bytes(max_bytes);
    let sent = rig.runner.io(0).now();
    let response = rig.call(1, 12, request.with_topics(topics.iter().map(topic).collect()));
    let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
    let results = partitions.map(|one| (one.error_code, one.records.is_some_and(|bytes| !bytes.is_empty())));
    (results.collect(), rig.runner.io(0).now().since(sent) >= WAIT)
}

fn list_offset(rig: &Rig, topic: &str, timestamp: i64) -> (i16, i64) {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic =
        ListOffsetsTopic::default().with_name(TopicName(text(topic))).with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let found = rig.call(1, 9, request).topics.remove(0).partitions.remove(0);
    (found.error_code, found.offset)
}

#[test]
fn one_fetch_serves_several_remote_partitions_and_only_the_first_may_exceed_max_bytes() {
    let rig = Rig::standalone(LONG_WAIT);
    rig.create_with_history("a", 3);
    rig.create_with_history("b", 3);
    assert_eq!(fetch(&rig, &["a", "b"], 1 << 20), (vec![(0, true), (0, true)], false));
    assert_eq!(fetch(&rig, &["a", "b"], 1000), (vec![(0, true), (0, false)], false));
    assert_eq!(fetch(&rig, &["b", "a"], 1), (vec![(0, true), (0, false)], false));
}

#[test]
fn a_stalled_store_does_not_hold_back_the_local_partitions_of_a_fetch() {
    let rig = Rig::standalone(LONG_WAIT);
    rig.create_with_history("cold", 3);
    rig.create("hot", &[1], &[]);
    rig.produce(1, "hot", 1);
    rig.store.set_paused(true);
    assert_eq!(fetch(&rig, &["cold", "hot"], 1 << 20), (vec![(0, false), (0, true)], false));
    assert_eq!(fetch(&rig, &["cold"], 1 << 20), (vec![(0, false)], true));
    assert_eq!(list_offset(&rig, "cold", 0), (ResponseError::RequestTimedOut.code(), -1));
    rig.store.set_paused(false);
    assert_eq!(fetch(&rig, &["cold"], 1 << 20), (vec![(0, true)], false));
}

#[test]
fn a_store_that_is_down_is_reported_after_the_wait_and_never_as_out_of_range() {
    let rig = Rig::standalone(LONG_WAIT);
    rig.create_with_history("cold", 3);
    rig.store.set_down(true);
    let failed = ResponseError::UnknownServerError.code();
    assert_eq!(fetch(&rig, &["cold"], 1 << 20), (vec![(failed, false)], true));
    assert_eq!(list_offset(&rig, "cold", 0), (failed, -1));
    assert_eq!([-2, -4, -5].map(|which| list_offset(&rig, "cold", which)), [(0, 0), (0, 2), (0, 1)]);
    rig.store.set_down(false);
    assert_eq!(fetch(&rig, &["cold"], 1 << 20), (vec![(0, true)], false));
    assert_eq!(list_offset(&rig, "cold", 0), (0, 0));
}
