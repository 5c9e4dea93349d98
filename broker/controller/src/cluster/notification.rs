//! Change notifications in ZooKeeper: sequential nodes that announce a change. Every broker reads them and
//! removes old ones.

use std::cell::Cell;
use std::collections::BTreeMap;

use thalweg_engine_core::reactor::Io;
use thalweg_node_store::{CreateMode, Op, Session, StoreError};

use crate::bounds::NOTIFICATION_RETENTION;

/// The notifications of one type.
#[derive(Debug, Clone, Copy)]
pub(super) struct NotificationLog {
    pub folder: &'static str,
    /// A notification's name is this prefix and a sequence number.
    pub prefix: &'static str,
}

impl NotificationLog {
    /// The operation that creates a notification. It belongs in the same multi as the change.
    pub(super) fn notification(self, data: Vec<u8>) -> Op {
        let path = format!("{}/{}", self.folder, self.prefix);
        Op::Create { path, data, mode: CreateMode::PersistentSequential }
    }

    /// Calls `take` with the path and data of each notification from sequence number `next` on, advances
    /// `next`, and watches for more. Returns whether a notification was removed before this broker had read
    /// it.
    pub(super) async fn read(
        self,
        zk: &Session,
        io: &Io,
        next: &Cell<u64>,
        mut take: impl FnMut(&str, &[u8]),
    ) -> Result<bool, StoreError> {
        let names = zk.with_retries(|zk| zk.children(self.folder, true)).await?;
        let path = |name: &String| {
            let number = name.strip_prefix(self.prefix)?.parse::<u64>().ok()?;
            Some((number, format!("{}/{name}", self.folder)))
        };
        let paths: BTreeMap<u64, String> = names.iter().filter_map(path).collect();
        let (first, mut has_missed) = (next.get(), false);
        let requested: Vec<_> =
            paths.range(first..).map(|(number, path)| (number, path, zk.get(path, false))).collect();
        for (number, path, response) in requested {
            has_missed |= *number != next.get();
            let found = match response.await {
                Ok(found) => found,
                Err(_) => zk.with_retries(|zk| zk.get(path, false)).await?,
            };
            match found {
                Some((data, _)) => take(path, &data),
                None => has_missed = true,
            }
            next.set(number + 1);
        }
        if next.get() > first {
            remove_old(zk, io, paths).await;
        }
        Ok(has_missed)
    }
}

/// Removes old notifications, oldest first. The newest stays, so that a broker can detect from its number
/// that it has missed others.
async fn remove_old(zk: &Session, io: &Io, mut paths: BTreeMap<u64, String>) {
    paths.pop_last();
    for path in paths.values() {
        // After a failure, the next notification triggers another attempt.
        let Ok(found) = zk.exists(path, false).await else { return };
        // Another broker may have removed the notification already.
        let Some(stat) = found else { continue };
        let age_ms = io.wall_clock_ms().saturating_sub(stat.created_ms);
        let is_old = u128::try_from(age_ms).is_ok_and(|age| age > NOTIFICATION_RETENTION.as_millis());
        if !is_old || !matches!(zk.delete(path, -1).await, Ok(()) | Err(StoreError::NoNode)) {
            return;
        }
    }
}
