//! Translates a multi into the compares and operations of one transaction. Pure.
//!
//! etcd creates a missing key on a put, and deletes one without an error, so each of ZooKeeper's errors needs a compare. Compares
//! see the state before the transaction, which may write a key only once.

use std::collections::BTreeSet;

use thalweg_node_store::{CreateMode, Created, MultiFailure, Op, OpReply, Stat, StoreError};

use crate::bounds::{PATH_BYTES_MAX, TXN_DATA_BYTES_MAX, TXN_OPS_MAX};
use crate::key::{Keys, ROOT, encode_value, is_name, parent};
use crate::message::{self, KEEP_LEASE, Span, Txn, WITH_PREVIOUS, with_lease};
use crate::sighting::stamp;

/// What a transaction needs besides its operations.
pub(crate) struct Context<'a> {
    pub keys: Keys<'a>,
    pub lease: i64,
    /// The version of the session key.
    pub session_version: i64,
    /// The number of the sequential node, if there is one.
    pub sequence: i64,
    pub now_ms: i64,
    /// The id of the etcd cluster.
    pub etcd_id: u64,
}

/// Why a compare has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conflict {
    Session,
    /// Another writer has taken the sequence number.
    Sequence,
    /// The operation at this index has failed.
    At(usize, StoreError),
}

/// A compare, as in [`Span::compare`], and what its failure means.
pub(crate) struct Condition {
    pub span: Span,
    pub version: Option<i64>,
    conflict: Conflict,
}

impl Condition {
    /// The conflict, if the span's first key has this version.
    pub(crate) fn conflict(&self, found: i64) -> Option<Conflict> {
        match self.conflict {
            _ if self.version.map_or(found > 0, |version| version == found) => None,
            Conflict::At(at, _) if found == 0 => Some(Conflict::At(at, StoreError::NoNode)),
            conflict => Some(conflict),
        }
    }
}

/// An operation's reply, as far as it is known before the response.
enum Expected {
    Known(OpReply),
    Version(i32),
    /// The put at this index reports the version.
    VersionOfPut(usize),
}

#[derive(Default)]
pub(crate) struct Transaction {
    pub conditions: Vec<Condition>,
    pub operations: Vec<String>,
    /// The index of the write counter's put. A transaction that only deletes has none, so that it works in a full database.
    pub counted_at: Option<usize>,
    pub data_bytes: usize,
    expected: Vec<Expected>,
    written: BTreeSet<String>,
    /// The nodes that it creates: path, index of the put, and lease.
    created: Vec<(String, usize, i64)>,
}

impl Transaction {
    /// Without operations, it only raises the write counter.
    pub(crate) fn of(ops: &[Op], context: &Context<'_>) -> Result<Transaction, MultiFailure> {
        let (mut txn, keys) = (Transaction::default(), context.keys);
        txn.require(
            Span::one(&keys.session(context.lease)),
            Some(context.session_version),
            Conflict::Session,
        );
        for (at, op) in ops.iter().enumerate() {
            let expected = txn.add(at, op, context).map_err(|error| MultiFailure { at: Some(at), error })?;
            txn.expected.push(expected);
            if txn.conditions.len().max(txn.operations.len() + 1) > TXN_OPS_MAX
                || txn.data_bytes > TXN_DATA_BYTES_MAX
            {
                return Err(StoreError::TooLarge(txn.data_bytes).into());
            }
        }
        if ops.is_empty() || ops.iter().any(|op| matches!(op, Op::Create { .. } | Op::Set { .. })) {
            txn.counted_at = Some(txn.put(&keys.write_counter(), &stamp(context.etcd_id), WITH_PREVIOUS));
        }
        Ok(txn)
    }

    /// The replies of a transaction that has succeeded.
    pub(crate) fn replies(self, response: &Txn) -> Vec<OpReply> {
        let set =
            |version| OpReply::Set(Stat { version, mzxid: response.header.revision, ..Stat::default() });
        let reply = |expected| match expected {
            Expected::Known(reply) => reply,
            Expected::Version(version) => set(version),
            Expected::VersionOfPut(at) => set(response.previous_version(at) as i32),
        };
        self.expected.into_iter().map(reply).collect()
    }

    fn add(&mut self, at: usize, op: &Op, context: &Context<'_>) -> Result<Expected, StoreError> {
        let keys = context.keys;
        match op {
            Op::Create { path, data, mode } => return self.create(at, path, data, *mode, context),
            Op::Set { path, data, version } => return self.set(at, path, data, *version, keys),
            Op::Check { path, version } => self.require_node(at, &keys.node(path), *version),
            Op::Delete { path, version } => {
                self.claim(keys.node(path))?;
                self.require_node(at, &keys.node(path), *version);
                self.require(keys.children(path), Some(0), Conflict::At(at, StoreError::NotEmpty));
                self.operations.push(message::delete(&keys.node(path)));
            }
        }
        Ok(Expected::Known(OpReply::Done))
    }

    fn create(
        &mut self,
        at: usize,
        path: &str,
        data: &[u8],
        mode: CreateMode,
        context: &Context<'_>,
    ) -> Result<Expected, StoreError> {
        if path.len() > PATH_BYTES_MAX
            || !path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name))
        {
            return Err(StoreError::InvalidPath);
        }
        let (keys, folder) = (context.keys, parent(path));
        if folder != ROOT && self.creation(folder).is_none() {
            self.require_node(at, &keys.node(folder), -1);
        }
        let (path, lease, created_ms) = match mode {
            CreateMode::Persistent => (path.to_owned(), 0, 0),
            CreateMode::Ephemeral => (path.to_owned(), context.lease, 0),
            CreateMode::PersistentSequential => {
                self.claim(keys.sequence(folder))?;
                self.require(Span::one(&keys.sequence(folder)), Some(context.sequence), Conflict::Sequence);
                self.put(&keys.sequence(folder), b"", "");
                (format!("{path}{:010}", context.sequence), 0, context.now_ms)
            }
        };
        if self.creation(&path).is_some() {
            return Err(StoreError::NodeExists);
        }
        self.claim(keys.node(&path))?;
        self.require(Span::one(&keys.node(&path)), Some(0), Conflict::At(at, StoreError::NodeExists));
        let put = self.put(&keys.node(&path), &encode_value(data, created_ms), &with_lease(lease));
        self.created.push((path.clone(), put, lease));
        Ok(Expected::Known(OpReply::Created(Created { path })))
    }

    fn set(
        &mut self,
        at: usize,
        path: &str,
        data: &[u8],
        version: i32,
        keys: Keys<'_>,
    ) -> Result<Expected, StoreError> {
        let (key, value) = (keys.node(path), encode_value(data, 0));
        if let Some((put, lease)) = self.creation(path) {
            if !matches!(version, -1 | 0) {
                return Err(StoreError::BadVersion);
            }
            self.data_bytes += value.len();
            self.operations[put] = message::put(&key, &value, &with_lease(lease));
            return Ok(Expected::Version(0));
        }
        self.claim(key.clone())?;
        self.require_node(at, &key, version);
        if version == -1 {
            return Ok(Expected::VersionOfPut(self.put(&key, &value, &[KEEP_LEASE, WITH_PREVIOUS].concat())));
        }
        self.put(&key, &value, KEEP_LEASE);
        Ok(Expected::Version(version.wrapping_add(1)))
    }

    /// Refuses the second write of a key, for which etcd would refuse the whole request.
    fn claim(&mut self, key: String) -> Result<(), StoreError> {
        if self.written.insert(key) { Ok(()) } else { Err(StoreError::Inconsistent) }
    }

    fn creation(&self, path: &str) -> Option<(usize, i64)> {
        self.created.iter().find(|(created, ..)| created == path).map(|(_, put, lease)| (*put, *lease))
    }

    /// Returns the operation's index.
    fn put(&mut self, key: &str, value: &[u8], fields: &str) -> usize {
        self.data_bytes += value.len();
        self.operations.push(message::put(key, value, fields));
        self.operations.len() - 1
    }

    fn require_node(&mut self, at: usize, key: &str, version: i32) {
        let version = (version != -1).then(|| i64::from(version) + 1);
        self.require(Span::one(key), version, Conflict::At(at, StoreError::BadVersion));
    }

    fn require(&mut self, span: Span, version: Option<i64>, conflict: Conflict) {
        // Only the checks of parents repeat.
        if version.is_some()
            || !self.conditions.iter().any(|known| known.version.is_none() && known.span == span)
        {
            self.conditions.push(Condition { span, version, conflict });
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    fn translate(ops: &[Op]) -> Result<Transaction, MultiFailure> {
        Transaction::of(
            ops,
            &Context { keys: Keys("/p"), lease: 5, session_version: 3, sequence: 0, now_ms: 1, etcd_id: 7 },
        )
    }

    fn op((kind, path): (u8, String)) -> Op {
        match kind {
            0 => Op::create(path, ""),
            1 => Op::set(path, "", -1),
            2 => Op::delete(path),
            3 => Op::check(path, 0),
            _ => Op::Create { path, data: Vec::new(), mode: CreateMode::PersistentSequential },
        }
    }

    #[test]
    fn an_operation_that_cannot_succeed_fails_before_it_is_sent() {
        let long = "/n".repeat(PATH_BYTES_MAX);
        let invalid = ["", "a", "/", "/a/", "/a//b", "/..", "/a\n", &long]
            .map(|path| (Op::create(path, ""), StoreError::InvalidPath));
        let conflicting = [
            (Op::create("/a", ""), StoreError::NodeExists),
            (Op::set("/a", "", 1), StoreError::BadVersion),
            (Op::delete("/a"), StoreError::Inconsistent),
        ];
        for (op, error) in invalid.into_iter().chain(conflicting) {
            assert_eq!(
                translate(&[Op::create("/a", ""), op]).err(),
                Some(MultiFailure { at: Some(1), error })
            );
        }
    }

    #[test]
    fn a_deletion_needs_no_space() {
        let txn = translate(&[Op::check("/a", 0), Op::delete("/b")]).unwrap();
        assert_eq!(txn.operations, [message::delete("/p//b")]);
    }

    proptest! {
        #[test]
        fn every_transaction_is_fenced_and_within_etcds_rules(
            mixed in prop::collection::vec((0..5_u8, "(/[ab]){1,2}").prop_map(op), 0..5),
            kind in 0..4_u8,
            count in prop_oneof![0..2, 58..66, 120..130],
        ) {
            let batch = (0..count).map(|number| op((kind, format!("/f/{number}"))));
            let Ok(txn) = translate(&batch.chain(mixed).collect::<Vec<_>>()) else { return Ok(()) };
            prop_assert!(txn.conditions.len().max(txn.operations.len()) <= TXN_OPS_MAX);
            let fenced = [0, 3, 4].map(|version| txn.conditions[0].conflict(version));
            prop_assert_eq!(fenced, [Some(Conflict::Session), None, Some(Conflict::Session)]);
            let mut keys = BTreeSet::new();
            for operation in &txn.operations {
                let operation: serde_json::Map<String, Value> = serde_json::from_str(operation).unwrap();
                prop_assert!(operation.values().all(|request| keys.insert(request["key"].to_string())));
            }
        }
    }
}
