//! Decodes ZooKeeper's responses (`zookeeper.jute`).

use thalweg_node_store::{Created, MultiFailure, OpReply, Stat, StoreError};

use super::error::error_of;
use super::jute::Reader;
use super::request::kind;

pub(super) fn stat(from: &mut Reader<'_>) -> Result<Stat, StoreError> {
    let (czxid, mzxid) = (from.long()?, from.long()?);
    let (created_ms, _changed_ms) = (from.long()?, from.long()?);
    let version = from.int()?;
    let (child_changes, _acl_version) = (from.int()?, from.int()?);
    let owner = from.long()?;
    let _sizes = (from.int()?, from.int()?, from.long()?);
    Ok(Stat { czxid, mzxid, created_ms, version, child_changes, owner })
}

pub(super) fn created(from: &mut Reader<'_>, chroot: &str) -> Result<Created, StoreError> {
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
                    let error = error_of(code);
                    // The operations after the failed one report only `Inconsistent`.
                    if failure.is_none()
                        || matches!(failure, Some(MultiFailure { error: StoreError::Inconsistent, .. }))
                    {
                        failure = Some(MultiFailure { at: Some(at), error });
                    }
                }
            },
            _ => return Err(StoreError::Malformed.into()),
        }
    }
    failure.map_or(Ok(replies), Err)
}
