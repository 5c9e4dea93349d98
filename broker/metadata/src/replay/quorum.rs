//! Replays the records of KRaft controllers, for metadata versions 21 to 33.
//!
//! A record type that the other control planes also have is converted and replayed by the same code.
//! Partition change records contain no leader epoch or partition epoch: each broker increments them itself,
//! exactly as the controller does.

mod conversion;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use thalweg_engine_core::format::metadata_record::{ConfigRecord, PartitionChangeRecord, PartitionRecord};
use thalweg_engine_core::id::PartitionId;
use thalweg_messages::metadata::{self as kraft, Record};
use thalweg_security::scram::{self, Credential};
use uuid::Uuid;

use super::ImageBuilder;
use crate::acl::record as acl_record;
use crate::bounds::DELETED_TIERED_TOPICS_MAX;
use crate::broker::Broker;
use crate::error::Contradiction;
use crate::image::QuorumState;
use crate::name::check_topic_name;

impl ImageBuilder {
    /// Applies a KRaft controller's record. The caller handles transactions: their markers change nothing here.
    ///
    /// # Errors
    /// The record contradicts those before it.
    pub fn apply_quorum(&mut self, record: &Record) -> Result<(), Contradiction> {
        match record {
            Record::RegisterBroker(broker) => self.register(conversion::broker(broker)),
            // As in Kafka, removing a broker that is not registered is no error.
            Record::UnregisterBroker(broker) => drop(self.unregister(broker.broker_id)),
            Record::BrokerRegistrationChange(change) => self.change_registration(change)?,
            Record::FenceBroker(broker) => self.set_fenced(broker.id, broker.epoch, true)?,
            Record::UnfenceBroker(broker) => self.set_fenced(broker.id, broker.epoch, false)?,
            Record::Topic(topic) => self.create_quorum_topic(&topic.name, topic.topic_id)?,
            Record::RemoveTopic(topic) => self.remove_quorum_topic(topic.topic_id)?,
            Record::Partition(partition) => {
                self.set_partition_in_any_order(conversion::partition(partition))?
            }
            Record::PartitionChange(change) => {
                self.change_partition(&conversion::partition_change(change))?
            }
            Record::ClearElr(clear) => self.clear_elr(&clear.topic_name)?,
            Record::Config(config) => self.set_quorum_config(&conversion::config(config)),
            Record::FeatureLevel(feature) => self.set_feature_level(&feature.name, feature.feature_level),
            Record::ProducerIds(ids) => self.set_producer_ids(ids.next_producer_id)?,
            Record::ClientQuota(quota) => self.image.quotas.set(&conversion::quota(quota)),
            Record::AccessControlEntry(entry) => self.add_acl(entry)?,
            Record::RemoveAccessControlEntry(entry) => {
                Arc::make_mut(&mut self.image.acls).remove(entry.id);
            }
            Record::UserScramCredential(user) => {
                self.set_credential(&user.name, user.mechanism, Some(conversion::credential(user)))?;
            }
            Record::RemoveUserScramCredential(user) => {
                self.set_credential(&user.name, user.mechanism, None)?
            }
            Record::DelegationToken(token) => self.image.tokens.set(&conversion::token(token)),
            Record::RemoveDelegationToken(token) => self.image.tokens.remove(&token.token_id),
            Record::NoOp(_)
            | Record::BeginTransaction(_)
            | Record::EndTransaction(_)
            | Record::AbortTransaction(_)
            | Record::ZkMigrationState(_)
            | Record::RegisterController(_)
            | Record::UnregisterController(_) => {}
        }
        Ok(())
    }

    /// Level 0 removes the feature.
    pub fn set_feature_level(&mut self, name: &str, level: i16) {
        if self.image.feature_level(name) == level {
            return;
        }
        let levels = Arc::make_mut(&mut self.quorum().levels);
        match level {
            0 => levels.remove(name),
            _ => levels.insert(name.to_owned(), level),
        };
        self.image.features_epoch = self.offset;
        self.change.has_features = true;
    }

    /// The level of a feature after the records so far.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.image.feature_level(name)
    }

    /// A builder for a snapshot, whose image is to replace this one's.
    pub fn for_snapshot(&self) -> ImageBuilder {
        ImageBuilder::new(self.image.for_quorum())
    }

    /// Checks that no topic lacks a partition. Call it after a complete batch, transaction or snapshot.
    ///
    /// # Errors
    /// A topic has a gap among its partitions.
    pub fn check_complete(&mut self) -> Result<(), Contradiction> {
        let Some((id, _)) = self.early.pop_first() else { return Ok(()) };
        let topic = &self.open(id.topic)?.topic;
        let (name, count) = (topic.name.clone(), topic.partitions.len());
        Err(Contradiction::PartitionOrder { name, index: id.index, count })
    }

    pub(super) fn quorum(&mut self) -> &mut QuorumState {
        self.image.quorum.get_or_insert_default()
    }

    fn set_fenced(&mut self, id: i32, epoch: i64, is_fenced: bool) -> Result<(), Contradiction> {
        self.register(Broker { is_fenced, ..self.registration(id, epoch)? });
        Ok(())
    }

    fn change_registration(
        &mut self,
        change: &kraft::BrokerRegistrationChangeRecord,
    ) -> Result<(), Contradiction> {
        let mut broker = self.registration(change.broker_id, change.broker_epoch)?;
        match change.fenced {
            0 => {}
            -1 | 1 => broker.is_fenced = change.fenced == 1,
            _ => return Err(Contradiction::UnknownValue { field: "Fenced" }),
        }
        match change.in_controlled_shutdown {
            0 => {}
            1 => broker.is_stopping = true,
            _ => return Err(Contradiction::UnknownValue { field: "InControlledShutdown" }),
        }
        if !change.log_dirs.is_empty() {
            broker.directories.clone_from(&change.log_dirs);
        }
        broker.cordoned_directories = change.cordoned_log_dirs.clone().or(broker.cordoned_directories);
        self.register(broker);
        Ok(())
    }

    fn registration(&self, id: i32, epoch: i64) -> Result<Broker, Contradiction> {
        let broker = self.image.brokers.get(&id).ok_or(Contradiction::NoBroker { id })?;
        if broker.epoch != epoch {
            return Err(Contradiction::BrokerEpoch { id, epoch, registered: broker.epoch });
        }
        Ok((**broker).clone())
    }

    fn create_quorum_topic(&mut self, name: &str, id: Uuid) -> Result<(), Contradiction> {
        // Validate the name, because it becomes part of a file path.
        check_topic_name(name).or(Err(Contradiction::UnknownValue { field: "Name" }))?;
        self.create(name, id)?;
        self.adopt_settings(name, id);
        Ok(())
    }

    fn remove_quorum_topic(&mut self, id: Uuid) -> Result<(), Contradiction> {
        self.close_topic();
        let tiering = self.image.topic_by_id(id).map(|topic| topic.config.tiering);
        self.remove(id)?;
        if tiering.is_some_and(|tiering| tiering.is_requested || tiering.delete_on_disable) {
            let deleted = Arc::make_mut(&mut self.quorum().deleted_tiered_topics);
            deleted.push_back(id);
            if deleted.len() > DELETED_TIERED_TOPICS_MAX {
                deleted.pop_front();
            }
        }
        // Logs that outlive their topic are handled as strays at the next start, so the deletion need not be tracked.
        self.image.pending_deletions.remove(id);
        Ok(())
    }

    /// Controllers write a topic's partitions in hash table order, not by index.
    fn set_partition_in_any_order(&mut self, record: PartitionRecord) -> Result<(), Contradiction> {
        let mut id = PartitionId { topic: record.topic_id, index: record.partition_id };
        let count = self.open(id.topic)?.topic.partitions.len();
        if usize::try_from(id.index).is_ok_and(|place| place > count) {
            self.early.insert(id, record);
            return Ok(());
        }
        let mut next = Some(record);
        while let Some(record) = next {
            self.set_partition(&record)?;
            id.index += 1;
            next = self.early.remove(&id);
        }
        Ok(())
    }

    /// An empty name means all topics.
    fn clear_elr(&mut self, name: &str) -> Result<(), Contradiction> {
        self.close_topic();
        let topics = match name {
            "" => self.image.topics().collect(),
            _ => vec![
                self.image
                    .topic(name)
                    .ok_or_else(|| Contradiction::NoTopicNamed { name: name.to_owned() })?,
            ],
        };
        let partitions = topics.into_iter().flat_map(|topic| topic.partition_ids().zip(&topic.partitions));
        let affected: Vec<PartitionId> =
            partitions.filter(|(_, partition)| partition.placement.has_elr()).map(|(id, _)| id).collect();
        affected.into_iter().try_for_each(|id| {
            self.change_partition(&PartitionChangeRecord {
                eligible_leader_replicas: Some(Vec::new()),
                last_known_elr: Some(Vec::new()),
                ..PartitionChangeRecord::of(id.topic, id.index)
            })
        })
    }

    /// An ACL that is not understood is an error: leaving it out could open its resource to everybody.
    fn add_acl(&mut self, entry: &kraft::AccessControlEntryRecord) -> Result<(), Contradiction> {
        let unknown =
            Contradiction::UnknownValue { field: "ResourceType, PatternType, Operation or PermissionType" };
        let binding = acl_record::binding(&conversion::acl(entry)).ok_or(unknown)?;
        Arc::make_mut(&mut self.image.acls).insert(entry.id, binding);
        Ok(())
    }

    fn set_credential(
        &mut self,
        user: &str,
        mechanism: i8,
        credential: Option<Credential>,
    ) -> Result<(), Contradiction> {
        let mechanism =
            scram::mechanism_of_type(mechanism).ok_or(Contradiction::UnknownValue { field: "Mechanism" })?;
        self.image.users.set(&ConfigRecord {
            resource_type: ConfigRecord::USER,
            resource_name: user.to_owned(),
            name: mechanism.name().to_owned(),
            value: credential.as_ref().map(Credential::write),
        });
        Ok(())
    }
}
