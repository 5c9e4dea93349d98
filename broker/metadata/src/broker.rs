//! The brokers of the cluster: this one's identity, and the registrations of all.

use std::collections::BTreeMap;

use thalweg_config::Protocol;
use thalweg_engine_core::format::metadata_record::{BrokerEndpoint, RegisterBrokerRecord};
use thalweg_net::Endpoint;
use uuid::Uuid;

use crate::directory;

/// A listener of a broker, with the address that clients are given for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedListener {
    pub listener: String,
    pub protocol: Protocol,
    pub host: String,
    pub port: u16,
}

/// This broker's identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerInfo {
    pub id: i32,
    pub cluster_id: String,
    pub rack: Option<String>,
}

impl BrokerInfo {
    /// The registration of this broker, which clients find under `endpoints`, by listener name.
    pub(crate) fn registration(&self, endpoints: Vec<(String, Endpoint)>) -> RegisterBrokerRecord {
        let end_point = |(name, Endpoint { host, port })| BrokerEndpoint {
            name,
            host,
            port,
            security_protocol: BrokerEndpoint::PLAINTEXT,
        };
        RegisterBrokerRecord {
            broker_id: self.id,
            is_migrating_zk_broker: false,
            incarnation_id: Uuid::nil(),
            broker_epoch: 0,
            end_points: endpoints.into_iter().map(end_point).collect(),
            features: Vec::new(),
            rack: self.rack.clone(),
            fenced: false,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
        }
    }
}

/// A registered broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broker {
    pub id: i32,
    /// The broker epoch. Each later registration has a higher one (KIP-380).
    pub epoch: i64,
    /// The advertised addresses, by listener name.
    pub endpoints: BTreeMap<String, Endpoint>,
    pub rack: Option<String>,
    /// A fenced broker leads no partition and is hidden from clients.
    pub is_fenced: bool,
    /// Identifies the process that registered. Nil without KRaft controllers.
    pub incarnation_id: Uuid,
    /// The broker is in a controlled shutdown, and may not join an ISR (KIP-841).
    pub is_stopping: bool,
    /// The ids of the broker's online log directories (KIP-858). Empty if it has reported none.
    pub directories: Vec<Uuid>,
    /// The log directories that accept no new partitions (KIP-1066). None until the broker has reported a list.
    pub cordoned_directories: Option<Vec<Uuid>>,
}

impl Broker {
    /// Whether a replica that is assigned to `directory` is online, as far as the directory is concerned.
    pub fn has_online_directory(&self, directory: Uuid) -> bool {
        match directory {
            directory::MIGRATING | directory::UNASSIGNED => true,
            directory::LOST => false,
            _ => self.directories.is_empty() || self.directories.contains(&directory),
        }
    }
}

impl From<&RegisterBrokerRecord> for Broker {
    fn from(record: &RegisterBrokerRecord) -> Broker {
        let endpoint = |point: &BrokerEndpoint| {
            (point.name.clone(), Endpoint { host: point.host.clone(), port: point.port })
        };
        Broker {
            id: record.broker_id,
            epoch: record.broker_epoch,
            endpoints: record.end_points.iter().map(endpoint).collect(),
            rack: record.rack.clone(),
            is_fenced: record.fenced,
            incarnation_id: record.incarnation_id,
            is_stopping: record.in_controlled_shutdown,
            directories: record.log_dirs.clone(),
            cordoned_directories: None,
        }
    }
}
