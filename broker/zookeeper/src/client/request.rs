//! Encodes ZooKeeper's requests (`zookeeper.jute`, `ZooDefs.OpCode`).

use super::jute::Writer;

/// Opcodes.
pub(super) mod kind {
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const EXISTS: i32 = 3;
    pub(crate) const GET: i32 = 4;
    pub(crate) const SET: i32 = 5;
    pub(crate) const SYNC: i32 = 9;
    pub(crate) const PING: i32 = 11;
    pub(crate) const CHILDREN: i32 = 12;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const SET_WATCHES: i32 = 101;
    pub(crate) const SASL: i32 = 102;
    pub(crate) const CLOSE: i32 = -11;
    /// The opcode of a failed operation in a multi response. It also terminates the list of operations.
    pub(crate) const ERROR: i32 = -1;
}

/// Reserved xids, which belong to no call.
pub(super) mod xid {
    /// The xid of SASL requests. Ordinary calls are numbered from 1.
    pub(crate) const LOGIN: i32 = 0;
    pub(crate) const EVENT: i32 = -1;
    pub(crate) const PING: i32 = -2;
    pub(crate) const SET_WATCHES: i32 = -8;
}

/// How long a node lives, and whether the server adds a number to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateMode {
    Persistent = 0,
    /// The node is deleted when its session ends.
    Ephemeral = 1,
    PersistentSequential = 2,
}

/// The ACL of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// All clients have all permissions.
    Everybody,
    /// All clients may read. The creator, meaning every connection with the same login or certificate, has
    /// all permissions.
    CreatorAndReaders,
    /// Only the creator has access.
    Creator,
}

impl Access {
    /// Permissions, scheme and id of each ACL entry (`ZooDefs.Ids`).
    pub(super) fn entries(self) -> &'static [(i32, &'static str, &'static str)] {
        const CREATOR: (i32, &str, &str) = (31, "auth", "");
        match self {
            Access::Everybody => &[(31, "world", "anyone")],
            Access::CreatorAndReaders => &[CREATOR, (1, "world", "anyone")],
            Access::Creator => &[CREATOR],
        }
    }
}

/// A write operation, sent alone or as part of a multi. Paths are relative to the chroot.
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

    pub(super) fn kind(&self) -> i32 {
        match self {
            Op::Create { .. } => kind::CREATE,
            Op::Set { .. } => kind::SET,
            Op::Delete { .. } => kind::DELETE,
            Op::Check { .. } => kind::CHECK,
        }
    }

    pub(super) fn encode(&self, chroot: &str, access: fn(&str) -> Access, to: &mut Writer) {
        match self {
            Op::Create { path, data, mode } => {
                to.text(&rooted(chroot, path)).content(data);
                let entries = access(path).entries();
                to.int(entries.len() as i32);
                for (rights, scheme, name) in entries {
                    to.int(*rights).text(scheme).text(name);
                }
                to.int(*mode as i32);
            }
            Op::Set { path, data, version } => {
                to.text(&rooted(chroot, path)).buffer(data).int(*version);
            }
            Op::Delete { path, version } | Op::Check { path, version } => {
                to.text(&rooted(chroot, path)).int(*version);
            }
        }
    }
}

/// Prefixes a path with the chroot.
pub(super) fn rooted(chroot: &str, path: &str) -> String {
    if path == "/" && !chroot.is_empty() { chroot.to_owned() } else { format!("{chroot}{path}") }
}

pub(super) fn multi(ops: &[Op], chroot: &str, access: fn(&str) -> Access) -> Vec<u8> {
    let mut to = Writer::default();
    for op in ops {
        to.int(op.kind()).bool(false).int(-1);
        op.encode(chroot, access, &mut to);
    }
    to.int(kind::ERROR).bool(true).int(-1);
    to.into_bytes()
}

pub(super) fn single(op: &Op, chroot: &str, access: fn(&str) -> Access) -> Vec<u8> {
    let mut to = Writer::default();
    op.encode(chroot, access, &mut to);
    to.into_bytes()
}

pub(super) fn read(path: &str, watch: bool, chroot: &str) -> Vec<u8> {
    let mut to = Writer::default();
    to.text(&rooted(chroot, path)).bool(watch);
    to.into_bytes()
}

pub(super) fn sync(path: &str, chroot: &str) -> Vec<u8> {
    let mut to = Writer::default();
    to.text(&rooted(chroot, path));
    to.into_bytes()
}
