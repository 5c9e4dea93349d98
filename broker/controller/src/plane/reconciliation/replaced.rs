//! Lets a broker that returns after the balancer has replaced it delete its former logs, which would otherwise fill its disks as strays.
//!
//! That takes two proofs, because the store may be an older copy: its intent names this broker as replaced, and the partition's leader
//! has all of the log's records. The high watermark would not do, because after a crash it is that of the last checkpoint.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use thalweg_balance::Intent;
use thalweg_engine_core::reactor::Io;
use thalweg_metadata::Endpoint;
use thalweg_net::{BrokerDirectory, Connector, PeerPool};
use thalweg_node_store::{Session, StoreError};
use thalweg_replication::{FoundLog, HistoryEnd};

use super::super::member::ClusterMember;
use crate::bounds::BALANCER_CALL_MAX;
use crate::members::MembersNode;
use crate::node::{StateNode, path};

/// The brokers that have taken over from this one.
pub(super) struct Successors<'a> {
    member: &'a ClusterMember,
    /// For their addresses, because a broker that has just registered has no image yet.
    members: MembersNode,
    pool: PeerPool,
    /// Those that have not responded in time, and are not asked again.
    silent: RefCell<BTreeSet<i32>>,
}

impl<'a> Successors<'a> {
    /// None unless this broker has been replaced.
    pub(super) async fn read(
        member: &'a ClusterMember,
        store: &Session,
        id: i32,
    ) -> Result<Option<Self>, StoreError> {
        store.with_retries(|store| store.sync()).await?;
        let intent = store.with_retries(|store| store.get(path::BALANCER, false)).await?;
        if !intent
            .is_some_and(|(data, _)| Intent::read(&data).is_ok_and(|intent| intent.replaced.contains(&id)))
        {
            return Ok(None);
        }
        let record = store.with_retries(|store| store.get(path::MEMBERS, false)).await?;
        let members = record.and_then(|(data, _)| MembersNode::read(&data).ok());
        Ok(members.map(|members| Successors {
            member,
            members,
            pool: PeerPool::default(),
            silent: RefCell::default(),
        }))
    }

    /// Whether the partition has gone on without this log, and its leader has all of its records.
    pub(super) async fn have(&self, log: &FoundLog, state: &StateNode) -> io::Result<bool> {
        let Some(end) = log.end else { return Ok(true) };
        if state.leader_epoch <= end.last_epoch.max(log.role_epoch.unwrap_or(-1)) {
            return Ok(false);
        }
        if self.silent.borrow().contains(&state.leader) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let request = end.request(self.local_id().into(), &log.name, state.leader_epoch);
        let asked = self.pool.request(self, state.leader, HistoryEnd::API, &request);
        let response = self.member.io.timeout(BALANCER_CALL_MAX, asked).await.map_err(|_elapsed| {
            self.silent.borrow_mut().insert(state.leader);
            io::ErrorKind::TimedOut
        })??;
        end.is_in(&response).map_err(io::Error::other)
    }
}

impl BrokerDirectory for Successors<'_> {
    fn io(&self) -> &Io {
        &self.member.io
    }

    fn connector(&self) -> &Arc<Connector> {
        &self.member.context.connector
    }

    fn local_id(&self) -> i32 {
        self.member.metadata.image().broker.id
    }

    fn endpoint(&self, broker: i32) -> Option<Endpoint> {
        self.members.brokers.get(&broker)?.endpoint(self.connector().listener())
    }
}
