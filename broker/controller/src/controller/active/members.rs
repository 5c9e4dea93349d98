//! Reads and writes `/thalweg/members`, and carries out what follows from it for the internal topics.
//!
//! A record that cannot be read or written is left untouched and stops nothing else. The members are then the brokers that this
//! controller has seen and those that hold replicas, and internal topics stay as they are.

use std::collections::BTreeSet;

use serde::Deserialize;
use thalweg_node_store::{CreateMode, Op, StoreError};

use super::super::fence::WriteError;
use super::super::state::MinIsrChange;
use super::{ActiveController, Failure};
use crate::members::MembersNode;
use crate::node::{self, ConfigChangeNode, ConfigNode, path};

const MIN_ISR: &str = "min.insync.replicas";

/// `/thalweg/members` as it is in the store.
#[derive(Default)]
pub(super) struct StoredMembers {
    /// The content and the version, if the node exists.
    node: Option<(MembersNode, i32)>,
    /// The node is known, and nothing indicates that a write would fail.
    is_writable: bool,
    /// The brokers that the last warning about racks has named.
    without_rack: Vec<i32>,
}

/// The part of `/thalweg/group_support` that lists brokers which have run Thalweg.
#[derive(Default, Deserialize)]
struct KnownBrokers {
    capable: BTreeSet<i32>,
}

impl ActiveController {
    /// Reads and watches the record. Call it after the topics were read.
    pub(super) async fn read_members(&self) -> Result<(), Failure> {
        let read = async {
            self.zk.with_retries(|zk| zk.exists(path::MEMBERS, true)).await?;
            self.zk.with_retries(|zk| zk.get(path::MEMBERS, false)).await
        };
        let found = match read.await {
            Ok(found) => found
                .map(|(data, stat)| MembersNode::read(&data).map(|record| (record, stat.version)))
                .transpose()
                .map_err(|error| error.to_string()),
            Err(error @ StoreError::NoAuth) => Err(error.to_string()),
            Err(error) => return Err(error.into()),
        };
        let is_writable = found.as_ref().inspect_err(|cause| report_unusable(cause)).is_ok();
        let node = found.unwrap_or_default();
        match &node {
            Some((record, _)) => self.state.borrow_mut().set_members_record(record.clone()),
            None => self.adopt_replica_holders().await?,
        }
        let mut stored = self.members.borrow_mut();
        (stored.node, stored.is_writable) = (node, is_writable);
        Ok(())
    }

    async fn adopt_replica_holders(&self) -> Result<(), Failure> {
        let (admits_kafka, mut known) = (self.zk.kind().admits_kafka, KnownBrokers::default());
        if admits_kafka {
            match self.zk.with_retries(|zk| zk.get(path::GROUP_SUPPORT, false)).await {
                Ok(Some((data, _))) => known = node::read(path::GROUP_SUPPORT, &data).unwrap_or_default(),
                Ok(None) | Err(StoreError::NoAuth) => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.state.borrow_mut().adopt_replica_holders(|id| !admits_kafka || known.capable.contains(&id));
        Ok(())
    }

    /// Records changes of the members, and gives the internal topics the replication that these allow.
    pub(super) async fn keep_members(&self) -> Result<(), Failure> {
        self.warn_about_racks();
        if !self.record_members().await? {
            return Ok(());
        }
        let steps = self.state.borrow().missing_internal_replicas();
        if !steps.is_empty() {
            for topic in steps.iter().map(|step| &step.name.0).collect::<BTreeSet<_>>() {
                tracing::info!(
                    event = "internal_topic_replicas_added",
                    "[Controller id={}] Adding replicas to {topic}, which has fewer than its configured replication factor",
                    self.id
                );
            }
            self.write_reassignments(steps).await?;
            if !self.record_members().await? {
                return Ok(());
            }
        }
        let changes = self.state.borrow().min_isr_changes();
        for change in changes {
            if !self.change_min_isr(change).await? {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether the store has the current record.
    async fn record_members(&self) -> Result<bool, Failure> {
        self.state.borrow_mut().update_members_record();
        let record = {
            let (stored, state) = (self.members.borrow(), self.state.borrow());
            let is_current = stored.node.as_ref().is_some_and(|(record, _)| record == state.members_record());
            if is_current || !stored.is_writable {
                return Ok(stored.is_writable);
            }
            state.members_record().clone()
        };
        self.write_members(record, Vec::new()).await
    }

    /// Writes the record and `others` in one transaction. Returns whether that has succeeded.
    async fn write_members(&self, record: MembersNode, others: Vec<Op>) -> Result<bool, Failure> {
        let version = self.members.borrow().node.as_ref().map(|(_, version)| *version);
        let write = match version {
            Some(version) => Op::set(path::MEMBERS, node::write(&record), version),
            None => Op::create(path::MEMBERS, node::write(&record)),
        };
        let refusal = match self.fence.write(&self.zk, [vec![write], others].concat()).await {
            Ok(_) => {
                self.log_members(&record);
                self.state.borrow_mut().set_members_record(record.clone());
                self.members.borrow_mut().node = Some((record, version.map_or(0, |version| version + 1)));
                return Ok(true);
            }
            Err(WriteError::Fenced) => return Err(Failure::Resigned),
            Err(WriteError::At(0, StoreError::NoNode)) => self.zk.ensure(&[path::THALWEG]).await.err(),
            Err(
                WriteError::Unknown
                | WriteError::At(_, StoreError::BadVersion | StoreError::NodeExists | StoreError::NoNode),
            ) => None,
            Err(WriteError::At(_, error)) => Some(error),
        };
        self.members.borrow_mut().is_writable = false;
        match refusal {
            None => self.changed(path::MEMBERS),
            Some(StoreError::Closed | StoreError::SessionExpired) => return Err(Failure::Resigned),
            Some(error) => report_unusable(&error.to_string()),
        }
        Ok(false)
    }

    /// Changes the setting unless an operator has set another value. Returns whether the record was written.
    async fn change_min_isr(&self, MinIsrChange { topic, from, to }: MinIsrChange) -> Result<bool, Failure> {
        let config_path = path::topic_config(topic);
        let found = self.zk.with_retries(|zk| zk.get(&config_path, false)).await?;
        let config = found
            .and_then(|(data, stat)| {
                Some((node::read::<ConfigNode>(&config_path, &data).ok()?, stat.version))
            })
            .filter(|(node, _)| node.config.get(MIN_ISR) == Some(&from.to_string()));
        let mut record = self.state.borrow().members_record().clone();
        if let Some(entry) = record.internal_topics.get_mut(topic) {
            entry.min_isr = config.is_some().then_some(to);
        }
        let Some((mut config, version)) = config else { return self.write_members(record, Vec::new()).await };
        config.config.insert(MIN_ISR.to_owned(), to.to_string());
        let notification = Op::Create {
            path: format!("{}/config_change_", path::CONFIG_CHANGES),
            data: node::write(&ConfigChangeNode { version: 2, entity_path: format!("topics/{topic}") }),
            mode: CreateMode::PersistentSequential,
        };
        let ops = vec![Op::set(config_path, node::write(&config), version), notification];
        let is_written = self.write_members(record, ops).await?;
        if is_written {
            tracing::info!(
                "[Controller id={}] Changed {MIN_ISR} of {topic} from {from} to {to}, the default for its new replication factor",
                self.id
            );
        }
        Ok(is_written)
    }

    fn log_members(&self, record: &MembersNode) {
        let stored = self.members.borrow();
        if stored.node.as_ref().is_none_or(|(before, _)| !before.brokers.keys().eq(record.brokers.keys())) {
            let ids = Vec::from_iter(record.brokers.keys());
            tracing::info!("[Controller id={}] The members of the cluster are now {ids:?}", self.id);
        }
    }

    fn warn_about_racks(&self) {
        let (brokers, mut stored) = (self.state.borrow().brokers_without_rack(), self.members.borrow_mut());
        if !brokers.is_empty() && brokers != stored.without_rack {
            tracing::warn!(
                event = "broker_rack_missing",
                "Not all brokers have rack information: brokers {brokers:?} have no broker.rack, and count as one more rack when \
                 replicas are placed. Set broker.rack on them, and restart them."
            );
        }
        stored.without_rack = brokers;
    }
}

fn report_unusable(cause: &str) {
    tracing::error!(
        event = "members_node_invalid",
        "The record of the cluster's members in {} cannot be used: {cause}. Brokers cannot be unregistered, and internal topics get \
         no missing replicas, until you correct the node or its ACL, or delete it.",
        path::MEMBERS
    );
}
