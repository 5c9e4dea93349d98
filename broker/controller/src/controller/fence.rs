//! Fences replaced controllers. Every write of a controller is a multi that first checks that
//! `/controller_epoch` still has the version from its own election.

use std::rc::Rc;

use thalweg_node_store::{Op, OpReply, Session, StoreError};

use super::super::node::{self, ControllerNode, path};

/// A controller's fencing token, which permits writes until another controller is elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fence {
    pub epoch: i32,
    version: i32,
    /// The session of the election. A round that outlasts it must not write in the next one, although no other controller may
    /// have been elected yet.
    session: i64,
}

/// Why a write of the controller failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteError {
    /// Another broker is controller, or this one's session has ended.
    Fenced,
    /// The operation at this index, not counting the fence, has failed.
    At(usize, StoreError),
    /// The write may or may not have been applied.
    Unknown,
}

impl Fence {
    /// Tries to become the controller. Returns None if another broker is the controller.
    ///
    /// # Errors
    /// As [`StoreError`]. The next attempt shows whether this one has succeeded.
    pub(super) async fn elect(zk: &Session, id: i32, now_ms: i64) -> Result<Option<Fence>, StoreError> {
        let found = zk.get(path::CONTROLLER_EPOCH, false).await?;
        let session = zk.credentials().id;
        let Some((data, stat)) = found else {
            return match zk.create(Op::create(path::CONTROLLER_EPOCH, "0")).await {
                Ok(_) | Err(StoreError::NodeExists) => Err(StoreError::ConnectionLoss),
                Err(error) => Err(error),
            };
        };
        let text = std::str::from_utf8(&data).ok();
        let epoch: i32 = text.and_then(|text| text.trim().parse().ok()).ok_or(StoreError::Malformed)?;
        if let Some(there) = zk.exists(path::CONTROLLER, false).await? {
            // The response to this broker's own election may have been lost.
            let is_own = there.owner == zk.credentials().id;
            return Ok(is_own.then_some(Fence { epoch, version: stat.version, session }));
        }
        let elected = ControllerNode { version: 1, brokerid: id, timestamp: now_ms.to_string() };
        let ops = [
            Op::ephemeral(path::CONTROLLER, node::write(&elected)),
            Op::set(path::CONTROLLER_EPOCH, (epoch + 1).to_string(), stat.version),
        ];
        match zk.multi(&ops).await {
            Ok(replies) => match replies.last() {
                Some(OpReply::Set(stat)) => {
                    Ok(Some(Fence { epoch: epoch + 1, version: stat.version, session }))
                }
                _ => Err(StoreError::Malformed),
            },
            Err(failure) if matches!(failure.error, StoreError::NodeExists | StoreError::BadVersion) => {
                Ok(None)
            }
            Err(failure) => Err(failure.error),
        }
    }

    /// Whether this is still the latest election. Sets a watch on `/controller_epoch`.
    ///
    /// # Errors
    /// As [`StoreError`].
    pub(super) async fn is_current(self, zk: &Session) -> Result<bool, StoreError> {
        let epoch = zk.with_retries(|zk| zk.exists(path::CONTROLLER_EPOCH, true)).await?;
        let controller = zk.with_retries(|zk| zk.exists(path::CONTROLLER, false)).await?;
        Ok(epoch.is_some_and(|stat| stat.version == self.version)
            && controller.is_some_and(|stat| stat.owner == zk.credentials().id))
    }

    /// A fenced write. The request is queued at once, so several can be in flight.
    pub(super) fn write(
        self,
        zk: &Rc<Session>,
        ops: Vec<Op>,
    ) -> impl Future<Output = Result<Vec<OpReply>, WriteError>> + use<> {
        let fenced: Vec<Op> =
            std::iter::once(Op::check(path::CONTROLLER_EPOCH, self.version)).chain(ops).collect();
        let response = (zk.credentials().id == self.session).then(|| zk.multi(&fenced));
        async move {
            match response.ok_or(WriteError::Fenced)?.await {
                Ok(replies) => Ok(replies.into_iter().skip(1).collect()),
                Err(failure) => Err(match (failure.at, failure.error) {
                    (Some(0), _) | (None, StoreError::SessionExpired | StoreError::Closed) => {
                        WriteError::Fenced
                    }
                    (Some(at), error) => WriteError::At(at - 1, error),
                    // The request was never sent, so the outcome is certain.
                    (None, error @ StoreError::TooLarge(_)) => WriteError::At(0, error),
                    (None, _) => WriteError::Unknown,
                }),
            }
        }
    }
}

/// Removes `/controller` if it names `controller`, and returns whether it has. The next election then fences that one.
///
/// # Errors
/// As [`StoreError`].
pub(crate) async fn depose(zk: &Session, controller: i32) -> Result<bool, StoreError> {
    // In this order, an election between the reads fails the check.
    let Some(epoch) = zk.exists(path::CONTROLLER_EPOCH, false).await? else { return Ok(false) };
    let named = zk.get(path::CONTROLLER, false).await?;
    let named = named.and_then(|(data, _)| node::read::<ControllerNode>(path::CONTROLLER, &data).ok());
    if named.is_none_or(|node| node.brokerid != controller) {
        return Ok(false);
    }
    match zk.multi(&[Op::check(path::CONTROLLER_EPOCH, epoch.version), Op::delete(path::CONTROLLER)]).await {
        Ok(_) => Ok(true),
        Err(failure) if matches!(failure.error, StoreError::NoNode | StoreError::BadVersion) => Ok(false),
        Err(failure) => Err(failure.error),
    }
}
