//! Converts the generated record types of KRaft controllers to the types that all control planes replay.

use thalweg_engine_core::format::metadata_record::{
    AccessControlEntryRecord, ClientQuotaRecord, ConfigRecord, DelegationTokenRecord, PartitionChangeRecord,
    PartitionRecord, QuotaEntity,
};
use thalweg_messages::StrBytes;
use thalweg_messages::metadata::{self as kraft, NO_LEADER_CHANGE};
use thalweg_net::Endpoint;
use thalweg_security::scram::Credential;

use crate::broker::Broker;

/// The value of the leader recovery state that means "no change".
const NO_RECOVERY_CHANGE: i8 = -1;

pub(super) fn broker(record: &kraft::RegisterBrokerRecord) -> Broker {
    let endpoints = record.end_points.iter();
    let endpoints = endpoints.map(|at| (text(&at.name), Endpoint { host: text(&at.host), port: at.port }));
    Broker {
        id: record.broker_id,
        epoch: record.broker_epoch,
        endpoints: endpoints.collect(),
        rack: record.rack.as_ref().map(text),
        is_fenced: record.fenced,
        incarnation_id: record.incarnation_id,
        is_stopping: record.in_controlled_shutdown,
        directories: record.log_dirs.clone(),
        cordoned_directories: record.cordoned_log_dirs.clone(),
    }
}

pub(super) fn partition(record: &kraft::PartitionRecord) -> PartitionRecord {
    let record = record.clone();
    PartitionRecord {
        partition_id: record.partition_id,
        topic_id: record.topic_id,
        replicas: record.replicas,
        isr: record.isr,
        removing_replicas: record.removing_replicas,
        adding_replicas: record.adding_replicas,
        leader: record.leader,
        leader_recovery_state: record.leader_recovery_state,
        leader_epoch: record.leader_epoch,
        partition_epoch: record.partition_epoch,
        directories: record.directories,
        eligible_leader_replicas: record.eligible_leader_replicas,
        last_known_elr: record.last_known_elr,
    }
}

pub(super) fn partition_change(record: &kraft::PartitionChangeRecord) -> PartitionChangeRecord {
    let record = record.clone();
    PartitionChangeRecord {
        partition_id: record.partition_id,
        topic_id: record.topic_id,
        isr: record.isr,
        leader: Some(record.leader).filter(|leader| *leader != NO_LEADER_CHANGE),
        replicas: record.replicas,
        removing_replicas: record.removing_replicas,
        adding_replicas: record.adding_replicas,
        leader_recovery_state: Some(record.leader_recovery_state)
            .filter(|state| *state != NO_RECOVERY_CHANGE),
        directories: record.directories,
        eligible_leader_replicas: record.eligible_leader_replicas,
        last_known_elr: record.last_known_elr,
    }
}

pub(super) fn config(record: &kraft::ConfigRecord) -> ConfigRecord {
    ConfigRecord {
        resource_type: record.resource_type,
        resource_name: text(&record.resource_name),
        name: text(&record.name),
        value: record.value.as_ref().map(text),
    }
}

pub(super) fn quota(record: &kraft::ClientQuotaRecord) -> ClientQuotaRecord {
    let entity = record.entity.iter().map(|part| QuotaEntity {
        entity_type: text(&part.entity_type),
        entity_name: part.entity_name.as_ref().map(text),
    });
    ClientQuotaRecord {
        entity: entity.collect(),
        key: text(&record.key),
        value: record.value.0,
        remove: record.remove,
    }
}

pub(super) fn acl(record: &kraft::AccessControlEntryRecord) -> AccessControlEntryRecord {
    AccessControlEntryRecord {
        id: record.id,
        resource_type: record.resource_type,
        resource_name: text(&record.resource_name),
        pattern_type: record.pattern_type,
        principal: text(&record.principal),
        host: text(&record.host),
        operation: record.operation,
        permission_type: record.permission_type,
    }
}

pub(super) fn credential(record: &kraft::UserScramCredentialRecord) -> Credential {
    Credential {
        salt: record.salt.to_vec(),
        stored_key: record.stored_key.to_vec(),
        server_key: record.server_key.to_vec(),
        iterations: record.iterations.cast_unsigned(),
    }
}

pub(super) fn token(record: &kraft::DelegationTokenRecord) -> DelegationTokenRecord {
    DelegationTokenRecord {
        owner: text(&record.owner),
        requester: text(&record.requester),
        renewers: record.renewers.iter().map(text).collect(),
        issue_timestamp: record.issue_timestamp,
        max_timestamp: record.max_timestamp,
        expiration_timestamp: record.expiration_timestamp,
        token_id: text(&record.token_id),
    }
}

fn text(bytes: &StrBytes) -> String {
    bytes.as_str().to_owned()
}
