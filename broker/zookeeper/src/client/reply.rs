//! Decodes ZooKeeper's responses (`zookeeper.jute`).

use super::error::{MultiFailure, ZkError};
use super::jute::Reader;
use super::request::kind;

/// A node's metadata (ZooKeeper's `Stat`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The id of the transaction that created the node.
    pub czxid: i64,
    /// The id of the transaction that last changed the node's data.
    pub mzxid: i64,
    /// When the node was created, by the server's clock.
    pub created_ms: i64,
    /// The number of changes to the node's data.
    pub version: i32,
    /// The number of creations and deletions of the node's children (`cversion`).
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
    Set(Stat),
    /// A delete or a version check has succeeded.
    Done,
}

pub(super) fn stat(from: &mut Reader<'_>) -> Result<Stat, ZkError> {
    let (czxid, mzxid) = (from.long()?, from.long()?);
    let (created_ms, _changed_ms) = (from.long()?, from.long()?);
    let version = from.int()?;
    let (child_changes, _acl_version) = (from.int()?, from.int()?);
    let owner = from.long()?;
    let _sizes = (from.int()?, from.int()?, from.long()?);
    Ok(Stat { czxid, mzxid, created_ms, version, child_changes, owner })
}

pub(super) fn created(from: &mut Reader<'_>, chroot: &str) -> Result<Created, ZkError> {
    Ok(Created { path: unrooted(chroot, &from.text()?) })
}

/// Strips the chroot from a server path.
pub(super) fn unrooted(chroot: &str, path: &str) -> String {
    match path.strip_prefix(chroot) {
        Some("") => "/".to_owned(),
        Some(rest) => rest.to_owned(),
        None => path.to_owned(),
    }
}

pub(super) fn multi(bytes: &[u8], chroot: &str) -> Result<Vec<OpReply>, MultiFailure> {
    let from = &mut Reader::new(bytes);
    let (mut replies, mut failure) = (Vec::new(), None);
    for at in 0.. {
        let (op, last, _) = (from.int()?, from.bool()?, from.int()?);
        if last {
            break;
        }
        match op {
            kind::CREATE => replies.push(OpReply::Created(created(from, chroot)?)),
            kind::SET => replies.push(OpReply::Set(stat(from)?)),
            kind::DELETE | kind::CHECK => replies.push(OpReply::Done),
            // Error code 0 means that this operation would have succeeded.
            kind::ERROR => match from.int()? {
                0 => {}
                code => {
                    let error = ZkError::from_code(code);
                    // The operations after the failed one report only `Inconsistent`.
                    if failure.is_none()
                        || matches!(failure, Some(MultiFailure { error: ZkError::Inconsistent, .. }))
                    {
                        failure = Some(MultiFailure { at: Some(at), error });
                    }
                }
            },
            _ => return Err(ZkError::Malformed.into()),
        }
    }
    failure.map_or(Ok(replies), Err)
}
