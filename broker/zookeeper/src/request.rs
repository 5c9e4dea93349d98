//! Encodes ZooKeeper's requests (`zookeeper.jute`, `ZooDefs.OpCode`).

use thalweg_node_store::Op;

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

pub(super) fn kind_of(op: &Op) -> i32 {
    match op {
        Op::Create { .. } => kind::CREATE,
        Op::Set { .. } => kind::SET,
        Op::Delete { .. } => kind::DELETE,
        Op::Check { .. } => kind::CHECK,
    }
}

fn encode(op: &Op, chroot: &str, access: fn(&str) -> Access, to: &mut Writer) {
    match op {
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

/// Prefixes a path with the chroot.
pub(super) fn rooted(chroot: &str, path: &str) -> String {
    if path == "/" && !chroot.is_empty() { chroot.to_owned() } else { format!("{chroot}{path}") }
}

pub(super) fn multi(ops: &[Op], chroot: &str, access: fn(&str) -> Access) -> Vec<u8> {
    let mut to = Writer::default();
    for op in ops {
        to.int(kind_of(op)).bool(false).int(-1);
        encode(op, chroot, access, &mut to);
    }
    to.int(kind::ERROR).bool(true).int(-1);
    to.into_bytes()
}

pub(super) fn single(op: &Op, chroot: &str, access: fn(&str) -> Access) -> Vec<u8> {
    let mut to = Writer::default();
    encode(op, chroot, access, &mut to);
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
