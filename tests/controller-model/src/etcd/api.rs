//! Validates and executes requests, and writes their responses. Pure.

use std::collections::BTreeSet;
use std::ops::RangeBounds;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use thalweg_engine_core::io::Monotonic;

use super::keyspace::{KeyValue, Keyspace, Lease, Space};
use super::request::{Compare, Operation, Range, Relation, Request, Target, Txn, Watch};

/// The default of `--max-txn-ops`.
const TXN_OPS_MAX: usize = 128;
const TTL_SECONDS_MIN: i64 = 2;

/// The HTTP status, the gRPC code and the message of an error.
#[derive(Clone, Copy, Debug)]
pub struct Error(pub u16, u8, &'static str);

const TOO_MANY_OPERATIONS: Error = Error(400, 3, "too many operations in txn request");
const DUPLICATE_KEY: Error = Error(400, 3, "duplicate key given in txn request");
const KEY_NOT_FOUND: Error = Error(400, 3, "key not found");
const LEASE_PROVIDED: Error = Error(400, 3, "lease is provided");
const LEASE_NOT_FOUND: Error = Error(404, 5, "requested lease not found");
const NO_SPACE: Error = Error(429, 8, "mvcc: database space exceeded");
const COMPACTED: Error = Error(400, 11, "mvcc: required revision has been compacted");
const FUTURE_REVISION: Error = Error(400, 11, "mvcc: required revision is a future revision");
pub const NO_LEADER: Error = Error(503, 14, "no leader");
pub const TIMED_OUT: Error = Error(503, 14, "request timed out");

impl Error {
    pub fn json(self) -> String {
        format!(r#"{{"code":{},"message":"etcdserver: {}"}}"#, self.1, self.2)
    }

    /// The last line of a stream.
    pub fn line(self) -> String {
        format!("{{\"error\":{}}}\n", self.json())
    }
}

impl Keyspace {
    /// `fresh_id` is for a lease whose request names none.
    pub fn execute(&mut self, request: &Request, now: Monotonic, fresh_id: i64) -> Result<String, Error> {
        let needs_space = match request {
            Request::Txn(txn) => {
                self.space == Space::Exceeded || txn.operations().any(|one| matches!(one, Operation::Put(_)))
            }
            other => matches!(other, Request::Grant(_)),
        };
        if needs_space && matches!(self.space, Space::Alarm | Space::Exceeded) {
            return Err(NO_SPACE);
        }
        let (before, response) = (self.revision, self.apply(request, now, fresh_id));
        self.raft_index_lead += i64::from(request.is_write() && self.revision == before);
        if needs_space && response.is_ok() && self.space == Space::AlmostFull {
            self.space = Space::Alarm;
            return Err(NO_SPACE);
        }
        response
    }

    fn apply(&mut self, request: &Request, now: Monotonic, fresh_id: i64) -> Result<String, Error> {
        match request {
            Request::Range(range) => self.check_revision(range.revision.0).map(|()| self.range(range)),
            Request::Txn(txn) => self.txn(txn),
            Request::Status => {
                Ok(self.response(&[number("raftIndex", self.revision + self.raft_index_lead)]))
            }
            Request::Compact(compaction) => {
                self.check_revision(compaction.revision.0)?;
                self.compact(compaction.revision.0);
                Ok(self.response(&[]))
            }
            Request::Grant(lease) => {
                let (id, ttl) =
                    (if lease.id.0 == 0 { fresh_id } else { lease.id.0 }, lease.ttl.0.max(TTL_SECONDS_MIN));
                self.leases.insert(id, Lease { ttl: Duration::from_secs(ttl as u64), renewed_at: now });
                Ok(self.response(&[number("ID", id), number("TTL", ttl)]))
            }
            Request::KeepAlive(lease) => {
                self.expire_leases(now);
                let ttl = self.leases.get_mut(&lease.id.0).map_or(0, |alive| {
                    alive.renewed_at = now;
                    alive.ttl.as_secs() as i64
                });
                Ok(line(&self.response(&[number("ID", lease.id.0), number("TTL", ttl)])))
            }
            Request::Revoke(lease) => {
                self.revoke(lease.id.0).map(|_| self.response(&[])).ok_or(LEASE_NOT_FOUND)
            }
        }
    }

    fn txn(&mut self, txn: &Txn) -> Result<String, Error> {
        if txn.compare.len().max(txn.success.len()).max(txn.failure.len()) > TXN_OPS_MAX {
            return Err(TOO_MANY_OPERATIONS);
        }
        if txn
            .operations()
            .any(|one| matches!(one, Operation::Put(put) if put.ignore_lease && put.lease.0 != 0))
        {
            return Err(LEASE_PROVIDED);
        }
        check_branch(&txn.success).and(check_branch(&txn.failure))?;
        let succeeded = txn.compare.iter().all(|compare| self.holds(compare));
        let (branch, revision) = (if succeeded { &txn.success } else { &txn.failure }, self.revision + 1);
        branch.iter().try_for_each(|operation| self.check(operation))?;
        let responses = list("responses", branch.iter().map(|operation| self.perform(operation, revision)));
        Ok(self.response(&[flag("succeeded", succeeded), responses]))
    }

    /// A compare must hold for every key of its range. An empty range counts as one key whose numbers are 0.
    fn holds(&self, compare: &Compare) -> bool {
        let holds_for = |stored: &KeyValue| {
            let order = match compare.target {
                Target::Version => stored.version.cmp(&compare.version.0),
                Target::Create => stored.create_revision.cmp(&compare.create_revision.0),
                Target::Mod => stored.mod_revision.cmp(&compare.mod_revision.0),
                Target::Lease => stored.lease.cmp(&compare.lease.0),
            };
            match compare.result {
                Relation::Equal => order.is_eq(),
                Relation::Greater => order.is_gt(),
                Relation::Less => order.is_lt(),
                Relation::NotEqual => order.is_ne(),
            }
        };
        let found = self.keys.range::<str, _>(compare.key.until(&compare.range_end));
        let all = found.map(|(_, stored)| holds_for(stored)).reduce(|all, one| all && one);
        all.unwrap_or_else(|| holds_for(&KeyValue::default()))
    }

    fn check(&self, operation: &Operation) -> Result<(), Error> {
        match operation {
            Operation::Range(range) => self.check_revision(range.revision.0),
            Operation::Put(put) if put.ignore_lease && !self.keys.contains_key(&put.key.0) => {
                Err(KEY_NOT_FOUND)
            }
            Operation::Put(put) if put.lease.0 != 0 && !self.leases.contains_key(&put.lease.0) => {
                Err(LEASE_NOT_FOUND)
            }
            Operation::Put(_) | Operation::Delete(_) => Ok(()),
        }
    }

    fn check_revision(&self, revision: i64) -> Result<(), Error> {
        match revision {
            _ if revision > self.revision => Err(FUTURE_REVISION),
            1.. if revision < self.compacted => Err(COMPACTED),
            _ => Ok(()),
        }
    }

    fn perform(&mut self, operation: &Operation, revision: i64) -> String {
        let (kind, response) = match operation {
            Operation::Range(range) => ("range", self.range(range)),
            Operation::Put(put) => {
                let old = self.keys.get(&put.key.0);
                let lease = old.filter(|_| put.ignore_lease).map_or(put.lease.0, |old| old.lease);
                let previous =
                    old.filter(|_| put.prev_kv).map(|old| format!(r#","prev_kv":{}"#, key_value(old, true)));
                self.put(revision, &put.key.0, put.value.clone(), lease);
                ("put", self.response(previous.as_slice()))
            }
            Operation::Delete(delete) => {
                let found = self.keys.range::<str, _>(delete.key.until(&delete.range_end));
                let keys: Vec<String> = found.map(|(key, _)| key.clone()).collect();
                let deleted = number("deleted", keys.len() as i64);
                keys.into_iter().for_each(|key| self.delete(revision, key));
                ("delete_range", self.response(&[deleted]))
            }
        };
        format!(r#"{{"response_{kind}":{response}}}"#)
    }

    fn range(&self, range: &Range) -> String {
        let past = (range.revision.0 > 0).then(|| self.keys_at(range.revision.0));
        let found = past.as_ref().unwrap_or(&self.keys).range::<str, _>(range.key.until(&range.range_end));
        let count = found.clone().count() as i64;
        let limit = if range.limit.0 > 0 { range.limit.0 } else { count };
        self.keys_read.update(|read| read + count.min(limit).max(1) as usize);
        let page = found.take(limit as usize).map(|(_, stored)| key_value(stored, !range.keys_only));
        self.response(&[list("kvs", page), flag("more", count > limit), number("count", count)])
    }

    /// The first line of a watch, which says `created` for any revision.
    pub fn create_watch(&self, watch: &mut Watch) -> String {
        if watch.start_revision.0 == 0 {
            watch.start_revision.0 = self.revision + 1;
        }
        line(&self.response(&[flag("created", true)]))
    }

    /// The next line of a watch, if it has one. A canceled watch stays open and silent.
    pub fn poll_watch(&self, watch: &mut Watch) -> Option<String> {
        let from = watch.start_revision.0;
        if from < self.compacted {
            watch.start_revision.0 = i64::MAX;
            return Some(line(&format!(
                r#"{{"header":{{}},"canceled":true,"compact_revision":"{}"}}"#,
                self.compacted
            )));
        }
        watch.start_revision.0 = from.max(self.revision + 1);
        let watched = watch.key.until(&watch.range_end);
        let changes = self.events_from(from).iter().map(|event| &event.current);
        let events = changes
            .filter(|changed| RangeBounds::<str>::contains(&watched, changed.key.as_str()))
            .map(|changed| {
                let kind = if changed.version == 0 { r#""type":"DELETE","# } else { "" };
                format!(r#"{{{kind}"kv":{}}}"#, key_value(changed, true))
            });
        let events = list("events", events);
        (!events.is_empty()).then(|| line(&self.response(&[events])))
    }

    /// Each field begins with a comma, or is empty if it has its type's default value.
    fn response(&self, fields: &[String]) -> String {
        format!(r#"{{"header":{{"revision":"{}"}}{}}}"#, self.revision, fields.concat())
    }
}

/// A key is written once, also in the branch that is not taken. Only deletions may overlap each other.
fn check_branch(branch: &[Operation]) -> Result<(), Error> {
    let mut written = BTreeSet::new();
    if branch.iter().any(|one| matches!(one, Operation::Put(put) if !written.insert(put.key.0.as_str()))) {
        return Err(DUPLICATE_KEY);
    }
    let overlaps = |operation: &Operation| match operation {
        Operation::Delete(delete) => {
            written.range::<str, _>(delete.key.until(&delete.range_end)).next().is_some()
        }
        _ => false,
    };
    if branch.iter().any(overlaps) { Err(DUPLICATE_KEY) } else { Ok(()) }
}

/// With `keys_only`, current releases omit the lease too.
fn key_value(stored: &KeyValue, has_value: bool) -> String {
    let value = (has_value && !stored.value.is_empty()).then(|| format!(r#","value":"{}""#, stored.value));
    format!(
        r#"{{"key":"{}"{}{}{}{}{}}}"#,
        BASE64_STANDARD.encode(&stored.key),
        number("create_revision", stored.create_revision),
        number("mod_revision", stored.mod_revision),
        number("version", stored.version),
        value.unwrap_or_default(),
        number("lease", if has_value { stored.lease } else { 0 }),
    )
}

fn line(response: &str) -> String {
    format!("{{\"result\":{response}}}\n")
}

fn number(name: &str, value: i64) -> String {
    if value == 0 { String::new() } else { format!(r#","{name}":"{value}""#) }
}

fn flag(name: &str, value: bool) -> String {
    if value { format!(r#","{name}":true"#) } else { String::new() }
}

fn list(name: &str, items: impl Iterator<Item = String>) -> String {
    let items = Vec::from_iter(items).join(",");
    if items.is_empty() { items } else { format!(r#","{name}":[{items}]"#) }
}
