//! Every error code in a broker's response is one that Kafka returns to that API and version, as `error-codes.txt` lists them.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use bytes::{Buf, Bytes};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages as kafka;
use kafka_protocol::protocol::{Decodable, HeaderVersion};
use thalweg_messages as generated;
use thalweg_protocol::control::{self, Message};

/// Error codes by Kafka's names, each with the request versions that can return it.
type Codes = Vec<(&'static str, RangeInclusive<i16>)>;

/// The name and the allowed error codes of each API key.
static TABLE: LazyLock<BTreeMap<i16, (&str, Codes)>> =
    LazyLock::new(|| parse(include_str!("../../error-codes.txt")));

/// The API keys that read the store, and what Kafka returns to them if it fails or the list of remote segments is not loaded.
const OF_REMOTE_READS: ([i16; 3], [&str; 2]) =
    ([1, 2, 78], ["UNKNOWN_SERVER_ERROR", "REPLICA_NOT_AVAILABLE"]);

/// Checks a response, given without its length.
pub fn response(key: i16, version: i16, response: Bytes, has_tiered_storage: bool) {
    for code in codes(key, version, response).into_iter().filter(|code| *code != 0) {
        let ((api, listed), name) = (&TABLE[&key], name(code));
        let (keys, of_store) = OF_REMOTE_READS;
        if has_tiered_storage && keys.contains(&key) && of_store.contains(&name.as_str()) {
            continue;
        }
        assert!(
            listed.iter().any(|(listed, versions)| *listed == name && versions.contains(&version)),
            "{api} version {version} is answered with {name}, which Kafka never returns to it"
        );
    }
}

fn parse(table: &'static str) -> BTreeMap<i16, (&'static str, Codes)> {
    let mut rows: Vec<(&str, Codes)> = Vec::new();
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words = line.split_once(": ").map_or(line, |(head, words)| {
            rows.push((head, Codes::new()));
            words
        });
        for word in words.split_whitespace() {
            let set = rows.iter().find(|(name, _)| *name == word).map(|(_, codes)| codes.clone());
            rows.last_mut().expect("a row").1.extend(set.unwrap_or_else(|| vec![parse_code(word)]));
        }
    }
    let api = |(head, codes): (&'static str, Codes)| {
        let (key, name) = head.split_once(' ')?;
        Some((key.parse().expect("an API key"), (name, codes)))
    };
    rows.into_iter().filter_map(api).collect()
}

fn parse_code(word: &str) -> (&str, RangeInclusive<i16>) {
    let (name, versions) = word.split_once(':').unwrap_or((word, "0+"));
    let (first, last) = versions.split_once(['+', '-']).expect("a range of versions");
    let version = |text: &str| text.parse().expect("a version");
    (name, version(first)..=if last.is_empty() { i16::MAX } else { version(last) })
}

fn name(code: i16) -> String {
    let known = format!("{:?}", ResponseError::try_from_code(code).expect("an error"));
    let mut name = String::new();
    for letter in known.chars() {
        name.extend((letter.is_uppercase() && !name.is_empty()).then_some('_'));
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// Extracts the error codes for the APIs that the simulation uses. The generated codecs cover versions that
/// the others lack.
fn codes(key: i16, version: i16, response: Bytes) -> Vec<i16> {
    let codes: fn(Bytes, i16) -> Vec<i16> = match key {
        0 => of::<kafka::ProduceResponse>,
        1 => of_fetch,
        2 => of::<generated::ListOffsetsResponse>,
        3 => of::<kafka::MetadataResponse>,
        4 => of_control::<control::LeaderAndIsrResponse>,
        5 => of_control::<control::StopReplicaResponse>,
        6 => of_control::<control::UpdateMetadataResponse>,
        7 => of_control::<control::ControlledShutdownResponse>,
        8 => of::<generated::OffsetCommitResponse>,
        9 => of::<generated::OffsetFetchResponse>,
        10 => of::<kafka::FindCoordinatorResponse>,
        11 => of::<kafka::JoinGroupResponse>,
        12 => of::<kafka::HeartbeatResponse>,
        13 => of::<kafka::LeaveGroupResponse>,
        14 => of::<kafka::SyncGroupResponse>,
        15 => of::<kafka::DescribeGroupsResponse>,
        16 => of::<kafka::ListGroupsResponse>,
        18 => of::<generated::ApiVersionsResponse>,
        19 => of::<kafka::CreateTopicsResponse>,
        20 => of::<kafka::DeleteTopicsResponse>,
        21 => of::<kafka::DeleteRecordsResponse>,
        22 => of::<kafka::InitProducerIdResponse>,
        23 => of::<kafka::OffsetForLeaderEpochResponse>,
        24 => of::<kafka::AddPartitionsToTxnResponse>,
        25 => of::<kafka::AddOffsetsToTxnResponse>,
        26 => of::<kafka::EndTxnResponse>,
        27 => of::<generated::WriteTxnMarkersResponse>,
        28 => of::<generated::TxnOffsetCommitResponse>,
        29 => of::<kafka::DescribeAclsResponse>,
        30 => of::<kafka::CreateAclsResponse>,
        31 => of::<kafka::DeleteAclsResponse>,
        32 => of::<kafka::DescribeConfigsResponse>,
        35 => of::<generated::DescribeLogDirsResponse>,
        37 => of::<kafka::CreatePartitionsResponse>,
        42 => of::<generated::DeleteGroupsResponse>,
        43 => of::<kafka::ElectLeadersResponse>,
        44 => of::<kafka::IncrementalAlterConfigsResponse>,
        45 => of::<kafka::AlterPartitionReassignmentsResponse>,
        46 => of::<kafka::ListPartitionReassignmentsResponse>,
        47 => of::<kafka::OffsetDeleteResponse>,
        56 => of_control::<control::AlterPartitionResponse>,
        60 => of::<kafka::DescribeClusterResponse>,
        61 => of::<kafka::DescribeProducersResponse>,
        65 => of::<kafka::DescribeTransactionsResponse>,
        66 => of::<kafka::ListTransactionsResponse>,
        67 => of::<kafka::AllocateProducerIdsResponse>,
        68 => of::<kafka::ConsumerGroupHeartbeatResponse>,
        69 => of::<kafka::ConsumerGroupDescribeResponse>,
        76 => of::<kafka::ShareGroupHeartbeatResponse>,
        77 => of::<kafka::ShareGroupDescribeResponse>,
        78 => of::<generated::ShareFetchResponse>,
        79 => of::<generated::ShareAcknowledgeResponse>,
        83 => of::<kafka::InitializeShareGroupStateResponse>,
        84 => of::<kafka::ReadShareGroupStateResponse>,
        85 => of::<generated::WriteShareGroupStateResponse>,
        86 => of::<kafka::DeleteShareGroupStateResponse>,
        87 => of::<generated::ReadShareGroupStateSummaryResponse>,
        90 => of::<generated::DescribeShareGroupOffsetsResponse>,
        _ => panic!("API {key} needs a decoder here, so that its error codes are checked"),
    };
    codes(response, version)
}

fn decode<R: Decodable + HeaderVersion>(mut response: Bytes, version: i16) -> R {
    kafka::ResponseHeader::decode(&mut response, R::header_version(version))
        .expect("a response has a header");
    R::decode(&mut response, version).expect("a response can be decoded")
}

fn of<R: Decodable + HeaderVersion + Debug>(response: Bytes, version: i16) -> Vec<i16> {
    fields(&decode::<R>(response, version))
}

fn of_control<R: Message + Debug>(mut response: Bytes, version: i16) -> Vec<i16> {
    response.advance(4 + usize::from(version >= R::FLEXIBLE_FROM));
    fields(&R::decode_version(&response, version).expect("a response can be decoded"))
}

/// Fetch responses are handled separately: they are the most frequent, and [`fields`] would format their records.
fn of_fetch(response: Bytes, version: i16) -> Vec<i16> {
    let response: kafka::FetchResponse = decode(response, version);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.error_code).chain([response.error_code]).collect()
}

/// The values of all fields whose name ends in `error_code`, at any depth.
fn fields(response: &dyn Debug) -> Vec<i16> {
    let value = |rest: &str| rest.split([',', ' ']).next()?.parse().ok();
    format!("{response:?}").split("error_code: ").skip(1).map(|rest| value(rest).expect("a code")).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_table_has_every_api_and_only_real_codes() {
        let served = Vec::from_iter(thalweg_server::api::APIS.iter().map(|api| api.key));
        assert_eq!(Vec::from_iter(TABLE.keys().copied()), served);
        let names: BTreeSet<String> = (-1..200).filter(|code| *code != 0).map(name).collect();
        for (api, codes) in TABLE.values() {
            codes.iter().for_each(|(code, _)| assert!(names.contains(*code), "{api}: {code}"));
        }
    }
}
