//! The quorum as an observer sees it: fetches, snapshots, standby controllers and a failover.

use bytes::Bytes;
use kafka_protocol::messages::fetch_snapshot_request::{PartitionSnapshot, SnapshotId, TopicSnapshot};
use kafka_protocol::messages::*;

use super::admin::topic;
use super::broker::Exit;
use super::driver::{Driver, batches, encode, envelope, fetch_request, records};
use super::target::VOTERS;
use crate::dispatch;
use crate::log::Position;
use crate::raft::TOPIC_NAME;
use crate::state::State;
use crate::wire::{text, topic_name};

pub(super) fn fetches(driver: &mut Driver) {
    driver.section("Fetch");
    let (leader, epoch, end) = (driver.leader, driver.epoch, driver.position);
    let cases = [
        ("in an old epoch", epoch - 1, Position::default()),
        ("in a newer epoch", epoch + 1, end),
        ("without a last epoch", epoch, Position { epoch: -1, ..end }),
        ("with a last epoch above the current", epoch, Position { epoch: epoch + 1, ..end }),
        ("beyond the end", epoch, Position { offset: end.offset + 10_000, ..end }),
        ("from offset 0", epoch, Position::default()),
    ];
    for (what, epoch, from) in cases {
        note_fetch(driver, what, leader, &fetch_request(epoch, from));
    }
    note_fetch(
        driver,
        "of another cluster",
        leader,
        &fetch_request(epoch, end).with_cluster_id(Some(text("x"))),
    );
    let standby = VOTERS.into_iter().find(|id| *id != leader).expect("three voters");
    note_fetch(driver, "at a standby", standby, &fetch_request(epoch, end));
    standby_refuses(driver, standby);
    envelopes(driver);
    api_versions(driver);
}

fn note_fetch(driver: &mut Driver, what: &str, voter: i32, request: &FetchRequest) {
    let response = driver.try_call(voter, 18, request).expect("a voter responds");
    let mut line = format!("Fetch {what}: {}", response.error_code);
    for found in response.responses.iter().flat_map(|topic| &topic.partitions) {
        let (leader, diverging) = (&found.current_leader, &found.diverging_epoch);
        let facts = [
            (leader.leader_id.0 == driver.leader && leader.leader_epoch == driver.epoch, " leader"),
            (response.node_endpoints.iter().any(|node| node.node_id.0 == driver.leader), " endpoint"),
            (found.high_watermark >= 0, " high-watermark"),
            (
                diverging.end_offset >= 0
                    && diverging.epoch == request.topics[0].partitions[0].last_fetched_epoch,
                " diverging",
            ),
            (found.snapshot_id.end_offset >= 0, " snapshot"),
        ];
        line += &format!(" {}", found.error_code);
        line.extend(facts.into_iter().filter_map(|(holds, name)| holds.then_some(name)));
    }
    driver.note(line);
}

fn standby_refuses(driver: &mut Driver, standby: i32) {
    let creation = CreateTopicsRequest::default().with_topics(vec![topic("x", 1, 1)]);
    let codes = [
        driver.try_call(standby, 4, &driver.registration(5, Exit::Crash)).map(|response| response.error_code),
        driver.try_call(standby, 1, &driver.heartbeat_of(1)).map(|response| response.error_code),
        driver.try_call(standby, 3, &driver.proposal("walk", 0, &[1])).map(|response| response.error_code),
        driver
            .try_call(standby, 0, &AssignReplicasToDirsRequest::default())
            .map(|response| response.error_code),
        driver.try_call(standby, 7, &creation).map(|response| response.topics[0].error_code),
        driver.try_call(standby, 0, &envelope(encode(7, &creation))).map(|response| response.error_code),
    ];
    driver.note(format!("Requests at a standby: {codes:?}"));
    let partitions = vec![describe_quorum_request::PartitionData::default()];
    let log = describe_quorum_request::TopicData::default().with_topic_name(topic_name(TOPIC_NAME));
    let request = DescribeQuorumRequest::default().with_topics(vec![log.with_partitions(partitions)]);
    for voter in [standby, driver.leader] {
        let response = driver.try_call(voter, 2, &request).expect("a voter responds");
        let found = &response.topics[0].partitions[0];
        let facts = (found.leader_id.0 == driver.leader, found.current_voters.len(), response.nodes.len());
        driver.note(format!("DescribeQuorum: {} {facts:?}", found.error_code));
    }
}

fn envelopes(driver: &mut Driver) {
    let valid = envelope(encode(7, &CreateTopicsRequest::default()));
    let mut too_old = encode(2, &CreateTopicsRequest::default()).to_vec();
    too_old[3] = 1;
    let cases = [
        ("with a heartbeat", envelope(encode(1, &driver.heartbeat_of(1)))),
        ("with CreateTopics 1", envelope(too_old.into())),
        (
            "with a malformed principal",
            valid.clone().with_request_principal(Some(Bytes::from_static(&[9, 9]))),
        ),
        ("with a malformed address", valid.with_client_host_address(Bytes::from_static(&[1]))),
    ];
    for (what, request) in cases {
        let code = driver.call(0, &request).error_code;
        driver.note(format!("Envelope {what}: {code}"));
    }
}

/// Compares only the APIs that the model has. It lacks version 5 of ApiVersions itself, which no broker needs.
fn api_versions(driver: &mut Driver) {
    let request = ApiVersionsRequest::default().with_client_software_name(text("a"));
    let found = driver.call(4, &request.with_client_software_version(text("1")));
    let mut modelled = dispatch::api_versions(&State::default(), 0).api_keys;
    modelled.retain(|api| api.api_key != ApiKey::ApiVersions as i16);
    let apis = found.api_keys.iter().filter(|api| modelled.iter().any(|same| same.api_key == api.api_key));
    let mut ranges: Vec<_> =
        apis.map(|api| format!("{}:{}-{}", api.api_key, api.min_version, api.max_version)).collect();
    ranges.extend(
        found
            .supported_features
            .iter()
            .map(|one| format!("{}:{}-{}", one.name, one.min_version, one.max_version)),
    );
    ranges
        .extend(found.finalized_features.iter().map(|one| format!("{}={}", one.name, one.max_version_level)));
    ranges.sort();
    driver.note(format!("ApiVersions: {}", ranges.join(" ")));
}

/// The controller's own snapshot and the log after it must yield the state that [`State::replay`] has computed.
pub(super) fn snapshot(driver: &mut Driver) {
    driver.section("Snapshot");
    let id = driver.fetch(driver.leader, driver.epoch, Position::default()).snapshot_id;
    let id = Position { offset: id.end_offset, epoch: id.epoch };
    let mut bytes = Vec::new();
    while bytes.is_empty() || (bytes.len() as i64) < piece(driver, id, 0).size {
        bytes.extend(piece(driver, id, bytes.len() as i64).unaligned_records);
    }
    let codes = [piece(driver, id, bytes.len() as i64), piece(driver, Position { offset: 1, ..id }, 0)]
        .map(|piece| piece.error_code);
    let (mut state, mut kinds) = (State::default(), Vec::new());
    for batch in batches(&bytes) {
        let records = records(&batch);
        records.iter().for_each(|(record, _)| state.replay(record));
        kinds.extend(
            records
                .iter()
                .map(|(record, _)| record.record_type().name)
                .chain(batch.is_control().then_some("control")),
        );
    }
    kinds.retain(|kind| *kind != "REGISTER_CONTROLLER_RECORD");
    kinds.dedup();
    let log = driver.fetch(driver.leader, driver.epoch, id).records.unwrap_or_default();
    batches(&log).iter().flat_map(records).for_each(|(record, _)| state.replay(&record));
    assert_eq!(normalized(state), normalized(driver.state.clone()));
    driver.note(format!("FetchSnapshot: {kinds:?}; at its end and of another id: {codes:?}"));
}

fn normalized(mut state: State) -> State {
    for broker in state.brokers.values_mut() {
        broker.features.sort_by(|one, other| one.name.cmp(&other.name));
        broker.cordoned_log_dirs = None;
    }
    state
}

fn piece(driver: &mut Driver, id: Position, position: i64) -> fetch_snapshot_response::PartitionSnapshot {
    let wanted = PartitionSnapshot::default()
        .with_current_leader_epoch(driver.epoch)
        .with_snapshot_id(SnapshotId::default().with_end_offset(id.offset).with_epoch(id.epoch))
        .with_position(position);
    let topic = TopicSnapshot::default().with_name(topic_name(TOPIC_NAME)).with_partitions(vec![wanted]);
    let mut response =
        driver.call(1, &FetchSnapshotRequest::default().with_max_bytes(500).with_topics(vec![topic]));
    match response.topics.pop() {
        Some(mut topic) => topic.partitions.remove(0),
        None => fetch_snapshot_response::PartitionSnapshot::default().with_error_code(response.error_code),
    }
}

pub(super) fn failover(driver: &mut Driver) {
    driver.section("Failover");
    (1..=4).for_each(|broker| driver.set_fenced(broker, false));
    let before = driver.position;
    driver.target.stop(driver.leader);
    driver.find_leader();
    driver.note("The leader has stopped");
    let (leader, epoch) = (driver.leader, driver.epoch);
    note_fetch(driver, "in the former epoch", leader, &fetch_request(before.epoch, before));
    let lost_tail = Position { offset: driver.position.offset, ..before };
    note_fetch(driver, "after a tail that was lost", leader, &fetch_request(epoch, lost_tail));
    driver.register("as a second process", &driver.registration(1, Exit::Clean));
    driver.delete("walk");
}
