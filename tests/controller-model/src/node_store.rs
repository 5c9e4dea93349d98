//! A test's direct access to the nodes in a simulated ZooKeeper or etcd, so that one test runs on both.

use std::ops::Bound;

use base64::prelude::{BASE64_STANDARD, Engine};
use thalweg_controller::testing::SimulatedZooKeeper;
use thalweg_node_store::{CreateMode, Op, Stat};

use crate::etcd::SimulatedEtcd;

/// A simulated store of the controller that runs inside the brokers.
pub trait SimulatedNodeStore {
    /// A number that changes with every write.
    fn revision(&self) -> i64;
    /// How many nodes clients have read, including the names in their listings.
    fn nodes_read(&self) -> usize;
    fn data(&self, path: &str) -> Option<Vec<u8>>;
    fn stat(&self, path: &str) -> Option<Stat>;
    fn children(&self, path: &str) -> Vec<String>;
    /// Applies the writes of another client, which must succeed.
    fn change(&self, ops: &[Op]);
    /// Like `change`, but fires no watch.
    fn change_unnoticed(&self, ops: &[Op]);
    fn end_session(&self, session: i64);
    /// Sets the probability that a request drops its connection.
    fn set_loss(&self, probability: f64);
    /// Sets whether new connections are served.
    fn set_open(&self, is_open: bool);
    /// Breaks every connection; the sessions stay.
    fn disconnect(&self);
}

impl SimulatedNodeStore for SimulatedZooKeeper {
    fn revision(&self) -> i64 {
        self.tree.borrow().zxid
    }

    fn nodes_read(&self) -> usize {
        self.nodes_read.get()
    }

    fn data(&self, path: &str) -> Option<Vec<u8>> {
        self.tree.borrow().get(path).map(|(data, _)| data.to_vec())
    }

    fn stat(&self, path: &str) -> Option<Stat> {
        self.tree.borrow().get(path).map(|(_, stat)| stat)
    }

    fn children(&self, path: &str) -> Vec<String> {
        self.tree.borrow().children(path)
    }

    fn change(&self, ops: &[Op]) {
        SimulatedZooKeeper::change(self, ops);
    }

    fn change_unnoticed(&self, ops: &[Op]) {
        let mut tree = self.tree.borrow_mut();
        tree.multi(i64::MAX, ops).expect("a test's write succeeds");
        tree.changes.clear();
    }

    fn end_session(&self, session: i64) {
        SimulatedZooKeeper::end_session(self, session);
    }

    fn set_loss(&self, probability: f64) {
        self.loss.set(probability);
    }

    fn set_open(&self, is_open: bool) {
        self.open.set(is_open);
    }

    fn disconnect(&self) {
        SimulatedZooKeeper::disconnect(self);
    }
}

/// A node's key below the default `etcd.prefix`, according to `docs/internals/format.md`.
fn key(path: &str) -> String {
    let (parent, name) = path.rsplit_once('/').expect("an absolute path");
    format!("/thalweg{parent}//{name}")
}

impl SimulatedNodeStore for SimulatedEtcd {
    fn revision(&self) -> i64 {
        self.keyspace().revision
    }

    fn nodes_read(&self) -> usize {
        self.keyspace().keys_read.get()
    }

    fn data(&self, path: &str) -> Option<Vec<u8>> {
        let mut value = BASE64_STANDARD.decode(&self.keyspace().keys.get(&key(path))?.value).expect("base64");
        // The line with the creation time.
        if value.starts_with(b"@") {
            value.drain(..=value.iter().position(|byte| *byte == b'\n')?);
        }
        Some(value)
    }

    fn stat(&self, path: &str) -> Option<Stat> {
        self.keyspace().keys.get(&key(path)).map(|stored| Stat {
            czxid: stored.create_revision,
            mzxid: stored.mod_revision,
            version: stored.version as i32 - 1,
            owner: stored.lease,
            ..Stat::default()
        })
    }

    fn children(&self, path: &str) -> Vec<String> {
        let (keyspace, prefix) = (self.keyspace(), key(&format!("{}/", path.trim_end_matches('/'))));
        let later = keyspace.keys.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        later.map_while(|(key, _)| key.strip_prefix(&prefix)).map(str::to_owned).collect()
    }

    /// Each operation has a revision of its own, because a revision changes a key only once.
    fn change(&self, ops: &[Op]) {
        for op in ops {
            let (path, data, must_exist) = match op {
                Op::Create { path, data, mode: CreateMode::Persistent } => (path, Some(data), false),
                Op::Set { path, data, version: -1 } => (path, Some(data), true),
                Op::Delete { path, version: -1 } => (path, None, true),
                _ => panic!("a test cannot apply {op:?} to etcd"),
            };
            let (lease, revision) = (self.stat(path).map(|stat| stat.owner), self.revision() + 1);
            assert_eq!(lease.is_some(), must_exist, "{op:?} fails");
            self.update(|keyspace| match data {
                Some(data) => {
                    keyspace.put(revision, &key(path), BASE64_STANDARD.encode(data), lease.unwrap_or(0))
                }
                None => keyspace.delete(revision, key(path)),
            });
        }
    }

    fn change_unnoticed(&self, ops: &[Op]) {
        let events = self.keyspace().history.len();
        self.change(ops);
        self.update(|keyspace| keyspace.history.truncate(events));
    }

    fn end_session(&self, session: i64) {
        self.update(|keyspace| keyspace.revoke(session));
    }

    fn set_loss(&self, probability: f64) {
        self.loss.set(probability);
    }

    fn set_open(&self, is_open: bool) {
        self.is_open.set(is_open);
    }

    fn disconnect(&self) {
        self.disconnection.notify_all();
    }
}
