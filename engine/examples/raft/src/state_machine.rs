//! The state machine that the test suite needs beside the log: a list of the applied commands. It is only in memory, so a real
//! program has to store its snapshots before Raft purges the log.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, RaftSnapshotBuilder, StoredMembership};
use tokio::sync::Mutex;

use crate::Types;

type Commands = Vec<String>;

#[derive(Clone, Default)]
pub struct StateMachine {
    applied: SnapshotMetaOf<Types>,
    commands: Commands,
    /// Shared with the clones that build snapshots.
    snapshot: Arc<Mutex<Option<SnapshotOf<Types, Commands>>>>,
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = Commands;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Commands>> {
        let built = Snapshot { meta: self.applied.clone(), snapshot: self.commands.clone() };
        let mut current = self.snapshot.lock().await;
        if current.as_ref().is_none_or(|current| current.meta.last_log_id <= built.meta.last_log_id) {
            *current = Some(built.clone());
        }
        Ok(built)
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Commands;
    type SnapshotBuilder = StateMachine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied.last_log_id = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => (),
                EntryPayload::Normal(command) => self.commands.push(command),
                EntryPayload::Membership(members) => {
                    self.applied.last_membership = StoredMembership::new(Some(entry.log_id), members)
                }
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateMachine {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, commands: Commands) -> io::Result<()> {
        (self.applied, self.commands) = (meta.clone(), commands);
        self.build_snapshot().await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Commands>>> {
        Ok(self.snapshot.lock().await.clone())
    }
}
