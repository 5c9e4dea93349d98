//! What makes sure that only the controller that was elected last changes anything: every write of it is a multi that begins
//! with the version of `/controller_epoch` that its own election made.

use std::rc::Rc;

use super::super::node::{self, ControllerNode, path};
use crate::zookeeper::{Op, OpReply, ZkError, ZooKeeper};

/// The right to write, as long as nobody has been elected since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fence {
    pub epoch: i32,
    version: i32,
}

/// Why a write of the controller was not done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unwritten {
    /// Another broker is controller, or this one's session has ended.
    Fenced,
    /// This operation of it, counted without the fence, cannot be done.
    At(usize, ZkError),
    /// Nobody knows whether it was done.
    Unknown,
}

impl Fence {
    /// Tries to become the controller. None: somebody else is.
    ///
    /// # Errors
    /// As [`ZkError`]; whether it was elected then shows the next attempt.
    pub async fn elect(zk: &ZooKeeper, id: i32, now_ms: i64) -> Result<Option<Fence>, ZkError> {
        let found = zk.get(path::CONTROLLER_EPOCH, false).await?;
        let Some((data, stat)) = found else {
            return match zk.create(Op::create(path::CONTROLLER_EPOCH, "0")).await {
                Ok(_) | Err(ZkError::NodeExists) => Err(ZkError::ConnectionLoss),
                Err(error) => Err(error),
            };
        };
        let text = std::str::from_utf8(&data).ok();
        let epoch: i32 = text.and_then(|text| text.trim().parse().ok()).ok_or(ZkError::Malformed)?;
        if let Some(there) = zk.exists(path::CONTROLLER, false).await? {
            // An election whose answer got lost.
            let is_own = there.owner == zk.credentials().id;
            return Ok(is_own.then_some(Fence { epoch, version: stat.version }));
        }
        let elected = ControllerNode { version: 1, brokerid: id, timestamp: now_ms.to_string() };
        let ops = [
            Op::ephemeral(path::CONTROLLER, node::write(&elected)),
            Op::set(path::CONTROLLER_EPOCH, (epoch + 1).to_string(), stat.version),
        ];
        match zk.multi(&ops).await {
            Ok(replies) => match replies.last() {
                Some(OpReply::Set(stat)) => Ok(Some(Fence { epoch: epoch + 1, version: stat.version })),
                _ => Err(ZkError::Malformed),
            },
            Err(failure) if matches!(failure.error, ZkError::NodeExists | ZkError::BadVersion) => Ok(None),
            Err(failure) => Err(failure.error),
        }
    }

    /// Whether this election still stands. A later one is an event for `/controller_epoch`.
    ///
    /// # Errors
    /// As [`ZkError`].
    pub async fn stands(self, zk: &ZooKeeper) -> Result<bool, ZkError> {
        let epoch = zk.patiently(|zk| zk.exists(path::CONTROLLER_EPOCH, true)).await?;
        let controller = zk.patiently(|zk| zk.exists(path::CONTROLLER, false)).await?;
        Ok(epoch.is_some_and(|stat| stat.version == self.version)
            && controller.is_some_and(|stat| stat.owner == zk.credentials().id))
    }

    /// Writes behind the fence; leaves at once, so that several can be under way.
    pub fn write(
        self,
        zk: &Rc<ZooKeeper>,
        ops: Vec<Op>,
    ) -> impl Future<Output = Result<Vec<OpReply>, Unwritten>> + use<> {
        let fenced: Vec<Op> =
            std::iter::once(Op::check(path::CONTROLLER_EPOCH, self.version)).chain(ops).collect();
        let answer = zk.multi(&fenced);
        async move {
            match answer.await {
                Ok(replies) => Ok(replies.into_iter().skip(1).collect()),
                Err(failure) => Err(match (failure.at, failure.error) {
                    (Some(0), _) | (None, ZkError::SessionExpired | ZkError::Closed) => Unwritten::Fenced,
                    (Some(at), error) => Unwritten::At(at - 1, error),
                    // It was never sent.
                    (None, error @ ZkError::TooLarge(_)) => Unwritten::At(0, error),
                    (None, _) => Unwritten::Unknown,
                }),
            }
        }
    }
}
