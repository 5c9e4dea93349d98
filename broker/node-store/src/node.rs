//! The writes to nodes, and what a store reports about a node.

/// How long a node lives, and whether the server adds a number to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateMode {
    Persistent = 0,
    /// The node is deleted when its session ends.
    Ephemeral = 1,
    PersistentSequential = 2,
}

/// A write operation, sent alone or as part of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Create {
        path: String,
        data: Vec<u8>,
        mode: CreateMode,
    },
    /// Sets a node's data if it has `version`. -1 matches any version.
    Set {
        path: String,
        data: Vec<u8>,
        version: i32,
    },
    Delete {
        path: String,
        version: i32,
    },
    /// Fails the multi if the node has another version.
    Check {
        path: String,
        version: i32,
    },
}

impl Op {
    pub fn create(path: impl Into<String>, data: impl Into<Vec<u8>>) -> Op {
        Op::Create { path: path.into(), data: data.into(), mode: CreateMode::Persistent }
    }

    pub fn ephemeral(path: impl Into<String>, data: impl Into<Vec<u8>>) -> Op {
        Op::Create { path: path.into(), data: data.into(), mode: CreateMode::Ephemeral }
    }

    pub fn set(path: impl Into<String>, data: impl Into<Vec<u8>>, version: i32) -> Op {
        Op::Set { path: path.into(), data: data.into(), version }
    }

    pub fn delete(path: impl Into<String>) -> Op {
        Op::Delete { path: path.into(), version: -1 }
    }

    pub fn check(path: impl Into<String>, version: i32) -> Op {
        Op::Check { path: path.into(), version }
    }
}

/// A node's metadata (ZooKeeper's `Stat`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The id of the transaction that created the node.
    pub czxid: i64,
    /// The id of the transaction that last changed the node's data.
    pub mzxid: i64,
    /// When the node was created. etcd has it only for sequential nodes, by their writer's clock.
    pub created_ms: i64,
    /// The number of changes to the node's data.
    pub version: i32,
    /// The number of creations and deletions of the node's children (`cversion`). Always 0 in etcd.
    pub child_changes: i32,
    /// The session that owns an ephemeral node; 0 for a persistent one.
    pub owner: i64,
}

/// A node that was created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Created {
    /// The node's path, including the sequence number if the node is sequential.
    pub path: String,
}

/// The result of one operation of a multi.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpReply {
    Created(Created),
    /// Every store reports the new `version` and `mzxid`. The other fields may be 0.
    Set(Stat),
    /// A delete or a version check has succeeded.
    Done,
}
