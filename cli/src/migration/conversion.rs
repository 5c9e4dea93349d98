//! Converts an export to KRaft records. Does no I/O, and is deterministic except for the random ids of ACLs.

use std::collections::BTreeMap;

use bytes::Bytes;
use thalweg_config::{PasswordEncoder, is_password, topic_key};
use thalweg_controller::tools::{Export, ExportedTopic, Settings};
use thalweg_messages::Float64;
use thalweg_messages::metadata::client_quota_record::EntityData;
use thalweg_messages::metadata::{
    AccessControlEntryRecord, ClientQuotaRecord, ConfigRecord, DelegationTokenRecord, PartitionRecord,
    ProducerIdsRecord, Record, TopicRecord, UserScramCredentialRecord,
};
use thalweg_metadata::acl::Binding;
use thalweg_metadata::durability_key;
use thalweg_metadata::quota::{Entity, Name, is_quota};
use thalweg_security::scram::{self, Credential};
use uuid::Uuid;

use crate::admin::str_bytes;
use crate::finding::{Finding, listed};
use crate::java;

/// The resource types of a ConfigRecord.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

const NO_BROKER: i32 = -1;

/// Topic keys that Kafka 4 has removed. Its controllers drop them.
const REMOVED: [&str; 2] = ["message.format.version", "message.downconversion.enable"];
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// The keys that replace [`TIMESTAMP_DIFFERENCE`] (KIP-937).
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];

/// The records, in an order in which a controller can replay them, and the findings for the operator.
#[derive(Default)]
pub(super) struct Conversion {
    pub records: Vec<Record>,
    pub findings: Vec<Finding>,
    /// For each dropped key, the topics that had it.
    dropped: BTreeMap<String, Vec<String>>,
}

impl Conversion {
    pub(super) fn of(export: &Export, passwords: &PasswordEncoder) -> Conversion {
        let mut conversion = Conversion::default();
        export.topics.iter().for_each(|topic| conversion.topic(topic));
        export.brokers.iter().for_each(|(id, settings)| conversion.broker(id, settings, passwords));
        for (id, settings) in &export.groups {
            settings.iter().for_each(|(key, value)| conversion.setting(GROUP, id, key, value));
        }
        export.clients.iter().for_each(|(entity, settings)| conversion.client(entity, settings));
        conversion.records.extend(export.acls.iter().map(acl));
        conversion.records.extend(export.tokens.iter().map(token));
        if export.next_producer_id > 0 {
            let next_producer_id = export.next_producer_id;
            conversion
                .records
                .push(ProducerIdsRecord { broker_id: NO_BROKER, broker_epoch: -1, next_producer_id }.into());
        }
        conversion.report_omissions();
        conversion
    }

    /// How many records there are of each kind.
    pub(super) fn summary(&self) -> String {
        let kinds =
            ["topics", "partitions", "settings", "ACLs", "SCRAM credentials", "quotas", "delegation tokens"];
        let count = |wanted| self.records.iter().filter(|record| kind(record) == Some(wanted)).count();
        java::join(kinds.map(|kind| format!("{kind}: {}", count(kind))), ", ")
    }

    fn report_omissions(&mut self) {
        for (key, topics) in &self.dropped {
            let topics = listed(topics);
            self.findings.push(Finding::Advice(format!(
                "{key} is not copied, because Kafka 4 has no such topic setting: {topics}"
            )));
        }
    }

    fn fault(&mut self, why: String) {
        self.findings.push(Finding::Fault(why));
    }

    fn topic(&mut self, topic: &ExportedTopic) {
        let name = &topic.name;
        self.records.push(TopicRecord { name: str_bytes(name), topic_id: topic.id }.into());
        for (partition_id, partition) in (0..).zip(&topic.partitions) {
            if partition.isr.is_empty() || partition.isr.iter().any(|id| !partition.replicas.contains(id)) {
                self.fault(format!("the ISR of {name}-{partition_id} is empty or names a broker without a replica. Elect a leader first"));
            }
            // No broker runs, so there is no leader, and the controller elects one from the ISR in a later epoch.
            let record = PartitionRecord {
                partition_id,
                topic_id: topic.id,
                replicas: partition.replicas.clone(),
                isr: partition.isr.clone(),
                leader: NO_BROKER,
                leader_epoch: partition.leader_epoch.saturating_add(1),
                partition_epoch: partition.partition_epoch.saturating_add(1),
                ..PartitionRecord::default()
            };
            self.records.push(record.into());
        }
        topic.settings.iter().for_each(|(key, value)| self.topic_setting(topic, key, value));
    }

    fn topic_setting(&mut self, topic: &ExportedTopic, key: &str, value: &str) {
        let Some(known) = topic_key(key).filter(|_| !REMOVED.contains(&key)) else {
            return self.dropped.entry(key.to_owned()).or_default().push(topic.name.clone());
        };
        if let Err(error) = known.parse(value) {
            return self.fault(format!("topic {}: {error}. Correct it with kafka-configs.sh", topic.name));
        }
        match key {
            "durability" => self.setting(BROKER, "", &durability_key::of(topic.id), value),
            TIMESTAMP_DIFFERENCE => {
                for limit in TIMESTAMP_LIMITS.into_iter().filter(|limit| !topic.settings.contains_key(*limit))
                {
                    self.setting(TOPIC, &topic.name, limit, value);
                }
            }
            _ => self.setting(TOPIC, &topic.name, key, value),
        }
    }

    /// ZooKeeper holds a broker's passwords encoded, and the metadata log holds them in plain text.
    fn broker(&mut self, id: &str, settings: &Settings, passwords: &PasswordEncoder) {
        for (key, value) in settings {
            match is_password(key).then(|| passwords.decode(value)) {
                None => self.setting(BROKER, id, key, value),
                Some(Ok(password)) => self.setting(BROKER, id, key, &password.0),
                Some(Err(error)) => self.fault(format!(
                    "{key} of broker {id} cannot be decoded: {error}. Give all brokers one password.encoder.secret, or move the \
                     setting to the broker's file"
                )),
            }
        }
    }

    fn setting(&mut self, resource_type: i8, resource: &str, key: &str, value: &str) {
        let (resource_name, name, value) = (str_bytes(resource), str_bytes(key), Some(str_bytes(value)));
        let record = Record::from(ConfigRecord { resource_type, resource_name, name, value });
        match record.write(&mut Vec::new()) {
            Ok(()) => self.records.push(record),
            Err(_) => self.fault(format!(
                "{key} of {resource} is longer than KRaft's limit of 32,767 bytes. Shorten or delete it"
            )),
        }
    }

    fn client(&mut self, entity: &Entity, settings: &Settings) {
        let part = |(kind, name): (&str, Option<&str>)| format!("{kind} {}", name.unwrap_or("<default>"));
        let shown = java::join(entity.parts().into_iter().map(part), ", ");
        for (key, value) in settings {
            let record = match (entity, scram::mechanism_of(key)) {
                (Entity::User(Name::Is(user)), Some(mechanism)) => {
                    credential(user, scram::type_of(mechanism), value)
                }
                _ if is_quota(key) => quota(entity, key, value),
                _ => {
                    self.findings.push(Finding::Advice(format!(
                        "{key} of {shown} is not copied: it is no quota or credential"
                    )));
                    continue;
                }
            };
            match record {
                Some(record) => self.records.push(record),
                None => self.fault(format!(
                    "{key} of {shown} is invalid. Set it again or delete it, with kafka-configs.sh"
                )),
            }
        }
    }
}

/// The plural name of a record's type. None for types that a migration does not write.
pub(super) fn kind(record: &Record) -> Option<&'static str> {
    Some(match record {
        Record::Topic(_) => "topics",
        Record::Partition(_) => "partitions",
        Record::Config(_) => "settings",
        Record::AccessControlEntry(_) => "ACLs",
        Record::UserScramCredential(_) => "SCRAM credentials",
        Record::ClientQuota(_) => "quotas",
        Record::DelegationToken(_) => "delegation tokens",
        Record::ProducerIds(_) => "producer id blocks",
        _ => return None,
    })
}

fn credential(user: &str, mechanism: i8, text: &str) -> Option<Record> {
    let credential = Credential::parse(text)?;
    let record = UserScramCredentialRecord {
        name: str_bytes(user),
        mechanism,
        salt: Bytes::copy_from_slice(&credential.salt),
        stored_key: Bytes::copy_from_slice(&credential.stored_key),
        server_key: Bytes::copy_from_slice(&credential.server_key),
        iterations: credential.iterations.try_into().ok()?,
    };
    Some(record.into())
}

fn quota(entity: &Entity, key: &str, text: &str) -> Option<Record> {
    let part = |(kind, name): (&str, Option<&str>)| EntityData {
        entity_type: str_bytes(kind),
        entity_name: name.map(str_bytes),
    };
    let entity = entity.parts().into_iter().map(part).collect();
    let value = text.trim().parse().ok().filter(|value: &f64| value.is_finite())?;
    Some(ClientQuotaRecord { entity, key: str_bytes(key), value: Float64(value), remove: false }.into())
}

fn acl(Binding { resource, entry }: &Binding) -> Record {
    AccessControlEntryRecord {
        id: Uuid::new_v4(),
        resource_type: resource.kind.code(),
        resource_name: str_bytes(&resource.name),
        pattern_type: resource.pattern.code(),
        principal: str_bytes(&entry.principal),
        host: str_bytes(&entry.host),
        operation: entry.operation.code(),
        permission_type: entry.permission.code(),
    }
    .into()
}

fn token(token: &thalweg_engine_core::format::metadata_record::DelegationTokenRecord) -> Record {
    DelegationTokenRecord {
        owner: str_bytes(&token.owner),
        requester: str_bytes(&token.requester),
        renewers: token.renewers.iter().map(|renewer| str_bytes(renewer)).collect(),
        issue_timestamp: token.issue_timestamp,
        max_timestamp: token.max_timestamp,
        expiration_timestamp: token.expiration_timestamp,
        token_id: str_bytes(&token.token_id),
    }
    .into()
}
