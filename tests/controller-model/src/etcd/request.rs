//! The requests of etcd's `rpc.proto`, as JSON. An absent field is zero, false or empty.

use std::ops::Bound;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;

/// Decoded from base64.
#[derive(Default, Deserialize)]
#[serde(from = "&str")]
pub struct Key(pub String);

impl From<&str> for Key {
    fn from(text: &str) -> Key {
        Key(String::from_utf8(BASE64_STANDARD.decode(text).expect("base64")).expect("a key is UTF-8"))
    }
}

pub type Interval<'a> = (Bound<&'a str>, Bound<&'a str>);

impl Key {
    /// The keys that a request with this `range_end` means.
    pub fn until<'a>(&'a self, end: &'a Key) -> Interval<'a> {
        let end = match end.0.as_str() {
            "" => Bound::Included(self.0.as_str()),
            "\0" => Bound::Unbounded,
            end => Bound::Excluded(end.max(&self.0)),
        };
        (Bound::Included(&self.0), end)
    }
}

/// Decoded from a string.
#[derive(Default, Deserialize)]
#[serde(from = "&str")]
pub struct Number(pub i64);

impl From<&str> for Number {
    fn from(text: &str) -> Number {
        Number(text.parse().expect("a number"))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Range {
    pub key: Key,
    pub range_end: Key,
    pub limit: Number,
    pub revision: Number,
    pub keys_only: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Put {
    pub key: Key,
    /// Still in base64.
    pub value: String,
    pub lease: Number,
    pub prev_kv: bool,
    pub ignore_lease: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Delete {
    pub key: Key,
    pub range_end: Key,
}

#[derive(Deserialize)]
pub enum Operation {
    #[serde(rename = "request_range")]
    Range(Range),
    #[serde(rename = "request_put")]
    Put(Put),
    #[serde(rename = "request_delete_range")]
    Delete(Delete),
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Relation {
    #[default]
    Equal,
    Greater,
    Less,
    NotEqual,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Target {
    #[default]
    Version,
    Create,
    Mod,
    Lease,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Compare {
    pub key: Key,
    pub range_end: Key,
    pub result: Relation,
    pub target: Target,
    pub version: Number,
    pub create_revision: Number,
    pub mod_revision: Number,
    pub lease: Number,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Txn {
    pub compare: Vec<Compare>,
    pub success: Vec<Operation>,
    pub failure: Vec<Operation>,
}

impl Txn {
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.success.iter().chain(&self.failure)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "UPPERCASE")]
pub struct Lease {
    pub id: Number,
    pub ttl: Number,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Compaction {
    pub revision: Number,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Watch {
    pub key: Key,
    pub range_end: Key,
    /// Then the next revision to send.
    pub start_revision: Number,
}

impl Watch {
    pub fn parse(json: &str) -> Watch {
        #[derive(Deserialize)]
        struct Creation {
            create_request: Watch,
        }
        decode::<Creation>(json).create_request
    }
}

/// A request with one response.
pub enum Request {
    Range(Range),
    Txn(Txn),
    Compact(Compaction),
    Grant(Lease),
    KeepAlive(Lease),
    Revoke(Lease),
    Status,
}

impl Request {
    pub fn parse(path: &str, json: &str) -> Request {
        match path {
            "/v3/kv/range" => Request::Range(decode(json)),
            "/v3/kv/txn" => Request::Txn(decode(json)),
            "/v3/kv/compaction" => Request::Compact(decode(json)),
            "/v3/lease/grant" => Request::Grant(decode(json)),
            "/v3/lease/keepalive" => Request::KeepAlive(decode(json)),
            "/v3/lease/revoke" => Request::Revoke(decode(json)),
            "/v3/maintenance/status" => Request::Status,
            _ => panic!("the model of etcd has no {path}"),
        }
    }

    /// Whether it goes through the Raft log.
    pub fn is_write(&self) -> bool {
        match self {
            Request::Range(_) | Request::KeepAlive(_) | Request::Status => false,
            Request::Txn(txn) => txn.operations().any(|operation| !matches!(operation, Operation::Range(_))),
            Request::Compact(_) | Request::Grant(_) | Request::Revoke(_) => true,
        }
    }
}

fn decode<'a, T: Deserialize<'a>>(json: &'a str) -> T {
    serde_json::from_str(json).unwrap_or_else(|error| panic!("the model of etcd cannot read {json}: {error}"))
}
