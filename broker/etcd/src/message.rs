//! The gateway's JSON (etcd's `rpc.proto`). Bytes are base64, 64-bit numbers are strings, and a field that is zero, false or
//! empty is absent. Requests hold only base64 and numbers, so they are formatted directly. Pure.

use std::num::ParseIntError;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};

use crate::error::Failure;

/// One key, or those from `key` up to `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub key: Vec<u8>,
    pub end: Option<Vec<u8>>,
}

impl Span {
    pub(crate) fn one(key: &str) -> Span {
        Span { key: key.into(), end: None }
    }

    /// The keys that begin with `folder` and a slash.
    pub(crate) fn below(folder: &str) -> Span {
        // `0` is the character after `/`.
        Span { key: format!("{folder}/").into(), end: Some(format!("{folder}0").into()) }
    }

    /// A request for these keys. Each of the other `fields` begins with a comma.
    pub(crate) fn with(&self, fields: &str) -> String {
        let end = self.end.as_ref().map(|end| format!(r#","range_end":"{}""#, BASE64_STANDARD.encode(end)));
        format!(r#"{{"key":"{}"{}{fields}}}"#, BASE64_STANDARD.encode(&self.key), end.unwrap_or_default())
    }

    /// A compare that holds if every key has this version, which is 0 for a missing one. None: if the key exists.
    pub(crate) fn compare(&self, version: Option<i64>) -> String {
        match version {
            Some(version) => self.with(&format!(r#","version":"{version}""#)),
            None => self.with(r#","result":"GREATER","version":"0""#),
        }
    }
}

/// The field of a put that keeps the key's lease. Without it, a put detaches the key.
pub(crate) const KEEP_LEASE: &str = r#","ignore_lease":true"#;
pub(crate) const WITH_PREVIOUS: &str = r#","prev_kv":true"#;
pub(crate) const KEYS_ONLY: &str = r#","keys_only":true"#;

pub(crate) fn with_lease(lease: i64) -> String {
    format!(r#","lease":"{lease}""#)
}

pub(crate) fn put(key: &str, value: &[u8], fields: &str) -> String {
    let fields = format!(r#","value":"{}"{fields}"#, BASE64_STANDARD.encode(value));
    format!(r#"{{"request_put":{}}}"#, Span::one(key).with(&fields))
}

pub(crate) fn delete(key: &str) -> String {
    format!(r#"{{"request_delete_range":{}}}"#, Span::one(key).with(""))
}

pub(crate) fn range(request: &str) -> String {
    format!(r#"{{"request_range":{request}}}"#)
}

pub(crate) fn txn(compares: &[String], success: &[String], failure: &[String]) -> String {
    let [compares, success, failure] = [compares, success, failure].map(|list| list.join(","));
    format!(r#"{{"compare":[{compares}],"success":[{success}],"failure":[{failure}]}}"#)
}

#[derive(Debug, Default, Deserialize)]
pub(crate) struct Header {
    #[serde(default, deserialize_with = "number")]
    pub revision: i64,
    #[serde(default, deserialize_with = "number")]
    pub cluster_id: u64,
    #[serde(default, deserialize_with = "number")]
    pub member_id: u64,
}

/// The cluster id in a response of any kind, without decoding the rest. The header comes first.
pub(crate) fn cluster_id(json: &[u8]) -> Option<u64> {
    const FIELD: &[u8] = br#""cluster_id""#;
    let at = json.windows(FIELD.len()).position(|window| window == FIELD)?;
    let value = json[at + FIELD.len()..].split(|byte| *byte == b'"').nth(1)?;
    std::str::from_utf8(value).ok()?.parse().ok()
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct KeyValue {
    #[serde(deserialize_with = "bytes")]
    pub key: Vec<u8>,
    #[serde(deserialize_with = "bytes")]
    pub value: Vec<u8>,
    #[serde(deserialize_with = "number")]
    pub create_revision: i64,
    #[serde(deserialize_with = "number")]
    pub mod_revision: i64,
    /// 1 for a new key, and 0 in the event of a deletion.
    #[serde(deserialize_with = "number")]
    pub version: i64,
    #[serde(deserialize_with = "number")]
    pub lease: i64,
}

/// The header is required, so that another service's JSON is not taken for an empty result.
#[derive(Debug, Deserialize)]
pub(crate) struct Range {
    pub header: Header,
    #[serde(default)]
    pub kvs: Vec<KeyValue>,
    #[serde(default)]
    pub more: bool,
}

impl Range {
    /// The first key's version, or 0.
    pub(crate) fn version(&self) -> i64 {
        self.kvs.first().map_or(0, |found| found.version)
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct Txn {
    pub header: Header,
    #[serde(default)]
    pub succeeded: bool,
    #[serde(default)]
    responses: Vec<OpResponse>,
}

#[derive(Debug, Deserialize)]
struct OpResponse {
    response_range: Option<Range>,
    response_put: Option<Put>,
}

#[derive(Debug, Deserialize)]
struct Put {
    prev_kv: Option<KeyValue>,
}

impl Txn {
    /// The responses of a branch that has `count` ranges.
    pub(crate) fn into_ranges(self, count: usize) -> Result<Vec<Range>, Failure> {
        let ranges: Vec<_> = self.responses.into_iter().filter_map(|one| one.response_range).collect();
        if ranges.len() == count { Ok(ranges) } else { Err(Failure::malformed("a range is missing")) }
    }

    /// The version that a put [`WITH_PREVIOUS`] has replaced.
    pub(crate) fn previous_version(&self, at: usize) -> i64 {
        let previous = self.responses.get(at).and_then(|one| one.response_put.as_ref()?.prev_kv.as_ref());
        previous.map_or(0, |previous| previous.version)
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct Lease {
    #[serde(default)]
    pub header: Header,
    #[serde(rename = "ID", deserialize_with = "number")]
    pub id: i64,
    /// In seconds. 0 if the lease has expired.
    #[serde(rename = "TTL", default, deserialize_with = "number")]
    pub ttl: i64,
}

#[derive(Deserialize)]
pub(crate) struct Members {
    pub members: Vec<ListedMember>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct ListedMember {
    #[serde(rename = "ID", deserialize_with = "number")]
    pub id: u64,
    #[serde(rename = "isLearner", default)]
    pub is_learner: bool,
}

#[derive(Deserialize)]
pub(crate) struct Login {
    pub token: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Watch {
    pub header: Header,
    pub canceled: bool,
    pub cancel_reason: String,
    #[serde(deserialize_with = "number")]
    pub compact_revision: i64,
    pub events: Vec<WatchEvent>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct WatchEvent {
    pub kv: KeyValue,
}

pub(crate) fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(json).map_err(Failure::malformed)
}

/// Decodes one line of a streamed response.
pub(crate) fn decode_streamed<T: DeserializeOwned>(line: &[u8]) -> Result<T, Failure> {
    #[derive(Deserialize)]
    struct Streamed<T> {
        result: Option<T>,
    }
    decode::<Streamed<T>>(line)?.result.ok_or_else(|| decode_error(line))
}

/// Decodes the error of a call or a stream. The gateway's own errors are plain text.
pub(crate) fn decode_error(body: &[u8]) -> Failure {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let message = json["message"].as_str().or(json["error"]["message"].as_str());
    Failure::of_message(message.unwrap_or(&String::from_utf8_lossy(body)))
}

fn number<'de, D: Deserializer<'de>, N: FromStr<Err = ParseIntError>>(from: D) -> Result<N, D::Error> {
    <&str>::deserialize(from)?.parse().map_err(D::Error::custom)
}

fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    BASE64_STANDARD.decode(String::deserialize(from)?).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_absent_field_is_zero_or_false() {
        assert!(!decode::<Txn>(br#"{"header":{}}"#).unwrap().succeeded);
        assert_eq!(decode::<Range>(br#"{"header":{}}"#).unwrap().version(), 0);
        assert_eq!(decode_streamed::<Lease>(br#"{"result":{"ID":"5"}}"#).unwrap().ttl, 0);
    }

    #[test]
    fn foreign_json_is_not_an_empty_result() {
        for json in ["{}", "[]", "null", r#"{"result":{}}"#, "<html>"].map(str::as_bytes) {
            assert!(decode::<Range>(json).is_err() && decode::<Txn>(json).is_err());
            assert!(decode_streamed::<Lease>(json).is_err());
        }
        assert!(decode::<Txn>(br#"{"header":{}}"#).unwrap().into_ranges(1).is_err());
    }

    #[test]
    fn errors_with_one_code_are_told_apart_in_every_envelope() {
        for envelope in [r#"{"code":8,"message":"?"}"#, r#"{"error":{"grpc_code":8,"message":"?"}}"#] {
            let of = |text| decode_streamed::<Watch>(envelope.replace('?', text).as_bytes()).unwrap_err();
            assert!(matches!(of("mvcc: database space exceeded"), Failure::NoSpace));
            assert!(matches!(of("larger than max (3000000 vs. 2097152)"), Failure::TooLarge(_)));
            assert!(matches!(of("larger than max (5000000 vs. 4194304)"), Failure::ResponseTooLarge(_)));
            assert!(
                matches!(of("too many\\nrequests"), Failure::Unavailable(why) if why == "too many requests")
            );
        }
    }

    proptest! {
        #[test]
        fn a_put_carries_any_key_value_and_lease(key: String, value: Vec<u8>, lease: i64) {
            let request = put(&key, &value, &with_lease(lease));
            let request: std::collections::BTreeMap<String, KeyValue> = decode(request.as_bytes()).unwrap();
            let found = &request["request_put"];
            prop_assert_eq!((&found.key[..], &found.value, found.lease), (key.as_bytes(), &value, lease));
        }
    }
}
