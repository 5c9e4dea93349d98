//! Translates a multi into the compares and operations of one transaction. Pure.
//!
//! etcd creates a missing key on a put, and deletes one without an error, so each of ZooKeeper's errors needs a compare. Compares
//! see the state before the transaction, which may write a key only once.

use thalweg_node_store::{CreateMode, Created, MultiFailure, Op, OpReply, Stat, StoreError};

use crate::bounds::{TXN_DATA_BYTES_MAX, TXN_OPS_MAX};
use crate::key::{Keys, ROOT, encode_value, is_name, parent};
use crate::message::{self, KEEP_LEASE, Span, Txn, WITH_PREVIOUS, with_lease};

/// What a transaction needs besides its operations.
pub(crate) struct Context<'a> {
    pub keys: Keys<'a>,
    pub lease: i64,
    /// The version of the session key.
    pub session_version: i64,
    /// The number of the sequential node, if there is one.
    pub sequence: i64,
    pub now_ms: i64,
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
            txn.counted_at = Some(txn.put(&keys.write_counter(), b"", WITH_PREVIOUS));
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
            Op::Set { path, data, version } => return Ok(self.set(at, path, data, *version, keys)),
            Op::Check { path, version } => self.require_node(at, &keys.node(path), *version),
            Op::Delete { path, version } => {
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
        if !path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name)) {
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
                self.require(Span::one(&keys.sequence(folder)), Some(context.sequence), Conflict::Sequence);
                self.put(&keys.sequence(folder), b"", "");
                (format!("{path}{:010}", context.sequence), 0, context.now_ms)
            }
        };
        if self.creation(&path).is_some() {
            return Err(StoreError::NodeExists);
        }
        self.require(Span::one(&keys.node(&path)), Some(0), Conflict::At(at, StoreError::NodeExists));
        let put = self.put(&keys.node(&path), &encode_value(data, created_ms), &with_lease(lease));
        self.created.push((path.clone(), put, lease));
        Ok(Expected::Known(OpReply::Created(Created { path })))
    }

    fn set(&mut self, at: usize, path: &str, data: &[u8], version: i32, keys: Keys<'_>) -> Expected {
        let (key, value) = (keys.node(path), encode_value(data, 0));
        if let Some((put, lease)) = self.creation(path) {
            self.data_bytes += value.len();
            self.operations[put] = message::put(&key, &value, &with_lease(lease));
            return Expected::Version(0);
        }
        self.require_node(at, &key, version);
        if version == -1 {
            return Expected::VersionOfPut(self.put(&key, &value, &[KEEP_LEASE, WITH_PREVIOUS].concat()));
        }
        self.put(&key, &value, KEEP_LEASE);
        Expected::Version(version.wrapping_add(1))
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
