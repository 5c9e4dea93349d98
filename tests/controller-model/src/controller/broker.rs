//! Registration, heartbeats, fencing and controlled shutdown (Kafka's `ClusterControlManager` and `BrokerHeartbeatManager`).

use std::time::Duration;

use kafka_protocol::error::ResponseError::{self, *};
use kafka_protocol::messages::{
    BrokerRegistrationRequest, BrokerRegistrationResponse, UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use thalweg_messages::metadata::register_broker_record::{BrokerEndpoint, BrokerFeature};
use thalweg_messages::metadata::{
    BrokerRegistrationChangeRecord, Record, RegisterBrokerRecord, UnregisterBrokerRecord,
};
use thalweg_messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use uuid::Uuid;

use super::partition::Event;
use super::{Controller, Records, has_duplicates, without};
use crate::settings::{CLUSTER_ID, METADATA_VERSION};
use crate::state::{NO_LEADER, Partition, is_reserved};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Fenced,
    Unfenced,
    ControlledShutdown,
    ShutdownNow,
}

impl Controller {
    pub fn register(
        &mut self,
        request: &BrokerRegistrationRequest,
        out: &mut Records,
    ) -> Result<BrokerRegistrationResponse, ResponseError> {
        let id = request.broker_id.0;
        let is_missed = self.misses_restart_of == Some(id);
        self.check_identity(request, is_missed)?;
        self.check_directories(id, &request.log_dirs)?;
        self.check_features(request)?;
        let mut record = registration(request, self.next_offset);
        match self.state.brokers.get(&id) {
            Some(same) if same.incarnation_id == request.incarnation_id => {
                (record.broker_epoch, record.fenced) = (same.broker_epoch, same.fenced);
                record.in_controlled_shutdown = same.in_controlled_shutdown;
            }
            _ if is_missed => self.misses_restart_of = None,
            before
                if self.state.has_elr()
                    && before.is_none_or(|before| before.broker_epoch != request.previous_broker_epoch) =>
            {
                self.update_partitions(Event::Crashed(id), |partition| partition.isr.contains(&id), out);
                self.update_partitions(Event::Crashed(id), |partition| partition.elr.contains(&id), out);
            }
            _ => self.leave_isrs(id, out),
        }
        let response = BrokerRegistrationResponse::default().with_broker_epoch(record.broker_epoch);
        out.push(record.into());
        Ok(response)
    }

    fn check_identity(
        &self,
        request: &BrokerRegistrationRequest,
        is_missed: bool,
    ) -> Result<(), ResponseError> {
        if request.cluster_id.as_str() != CLUSTER_ID {
            return Err(InconsistentClusterId);
        }
        let is_rival = |known: &RegisterBrokerRecord| {
            known.incarnation_id != request.incarnation_id
                && self.sessions.is_alive(known.broker_id, known.broker_epoch, self.now)
        };
        if !is_missed && self.state.brokers.get(&request.broker_id.0).is_some_and(is_rival) {
            return Err(DuplicateBrokerRegistration);
        }
        if request.is_migrating_zk_broker { Err(BrokerIdNotRegistered) } else { Ok(()) }
    }

    fn check_directories(&self, broker: i32, directories: &[Uuid]) -> Result<(), ResponseError> {
        let others = || self.state.brokers.values().filter(|other| other.broker_id != broker);
        let is_taken = |id: &Uuid| is_reserved(*id) || others().any(|other| other.log_dirs.contains(id));
        let is_invalid =
            directories.is_empty() || has_duplicates(directories) || directories.iter().any(is_taken);
        if is_invalid { Err(InvalidRegistration) } else { Ok(()) }
    }

    /// A feature that the broker or the cluster does not list counts as level 0.
    fn check_features(&self, request: &BrokerRegistrationRequest) -> Result<(), ResponseError> {
        let is_named = |name: &str| request.features.iter().any(|feature| feature.name.as_str() == name);
        for feature in &request.features {
            let level = self.state.features.get(feature.name.as_str()).unwrap_or(&0);
            if !(feature.min_supported_version..=feature.max_supported_version).contains(level) {
                return Err(UnsupportedVersion);
            }
        }
        if !is_named(METADATA_VERSION) {
            return Err(InvalidRegistration);
        }
        if self.state.features.keys().all(|name| is_named(name)) { Ok(()) } else { Err(UnsupportedVersion) }
    }

    pub fn unregister(
        &mut self,
        request: &UnregisterBrokerRequest,
        out: &mut Records,
    ) -> Result<UnregisterBrokerResponse, ResponseError> {
        let broker_id = request.broker_id.0;
        let broker_epoch = self.state.brokers.get(&broker_id).ok_or(BrokerIdNotRegistered)?.broker_epoch;
        self.leave_isrs(broker_id, out);
        self.update_partitions(Event::Leaves(broker_id), |partition| partition.elr.contains(&broker_id), out);
        out.push(UnregisterBrokerRecord { broker_id, broker_epoch }.into());
        Ok(UnregisterBrokerResponse::default())
    }

    pub fn heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
        out: &mut Records,
    ) -> Result<BrokerHeartbeatResponse, ResponseError> {
        let id = request.broker_id;
        self.sessions.contact(id, request.broker_epoch, self.now);
        self.check_epoch(id, request.broker_epoch)?;
        // Simulates the loss of the heartbeat with which a restarted broker ends its former session.
        if request.want_shut_down && self.misses_restart_of == Some(id) {
            return Err(StaleBrokerEpoch);
        }
        let is_caught_up = request.current_metadata_offset >= self.registration_offsets[&id];
        let next = self.next_phase(request, is_caught_up);
        if next != self.phase(id) {
            self.enter(id, next, out);
        }
        let is_fenced = matches!(next, Phase::Fenced | Phase::ShutdownNow);
        self.sessions.report(id, request.current_metadata_offset, is_fenced);
        self.take_offline(id, &request.offline_log_dirs, out);
        if next == Phase::ControlledShutdown {
            self.sessions.begin_shutdown(id, self.next_offset + out.len() as i64 - 1);
        }
        let should_shut_down = next == Phase::ShutdownNow;
        Ok(BrokerHeartbeatResponse { is_caught_up, is_fenced, should_shut_down, ..Default::default() })
    }

    fn phase(&self, broker: i32) -> Phase {
        match (self.sessions.is_shutting_down(broker), self.state.brokers[&broker].fenced) {
            (true, _) => Phase::ControlledShutdown,
            (false, true) => Phase::Fenced,
            (false, false) => Phase::Unfenced,
        }
    }

    fn next_phase(&self, request: &BrokerHeartbeatRequest, is_caught_up: bool) -> Phase {
        let id = request.broker_id;
        let leads =
            self.state.topics.values().flat_map(|topic| &topic.partitions).any(|found| found.leader == id);
        match self.phase(id) {
            Phase::ControlledShutdown if leads || !self.sessions.all_know_of_shutdown(id, &self.state) => {
                Phase::ControlledShutdown
            }
            Phase::Unfenced if request.want_shut_down && !request.want_fence && leads => {
                Phase::ControlledShutdown
            }
            Phase::ControlledShutdown => Phase::ShutdownNow,
            _ if request.want_shut_down => Phase::ShutdownNow,
            Phase::Fenced if !is_caught_up => Phase::Fenced,
            _ if request.want_fence => Phase::Fenced,
            _ => Phase::Unfenced,
        }
    }

    fn enter(&self, broker: i32, phase: Phase, out: &mut Records) {
        let change = self.registration_change(broker);
        match phase {
            Phase::Fenced | Phase::ShutdownNow => {
                self.leave_isrs(broker, out);
                out.push(BrokerRegistrationChangeRecord { fenced: 1, ..change }.into());
            }
            Phase::Unfenced => {
                out.push(BrokerRegistrationChangeRecord { fenced: -1, ..change }.into());
                self.update_partitions(Event::Joins(broker), |partition| partition.leader == NO_LEADER, out);
            }
            Phase::ControlledShutdown => {
                if !self.state.brokers[&broker].in_controlled_shutdown {
                    out.push(BrokerRegistrationChangeRecord { in_controlled_shutdown: 1, ..change }.into());
                }
                self.leave_isrs(broker, out);
            }
        }
    }

    /// Only the replicas that are assigned to a failed directory are affected.
    fn take_offline(&self, broker: i32, failed: &[Uuid], out: &mut Records) {
        let (lost, log_dirs): (Vec<Uuid>, _) =
            self.state.brokers[&broker].log_dirs.iter().partition(|id| failed.contains(id));
        for directory in &lost {
            self.update_partitions(
                Event::Leaves(broker),
                |partition| partition.directories.contains(directory),
                out,
            );
        }
        if !lost.is_empty() {
            out.push(BrokerRegistrationChangeRecord { log_dirs, ..self.registration_change(broker) }.into());
        }
    }

    /// Fences a broker whose session has expired; `None` if there is none. Kafka writes the record even if
    /// the broker is already fenced.
    pub fn expire_one_session(&mut self, now: Duration) -> Option<Records> {
        let (broker, epoch) = self.sessions.take_expired(now)?;
        let counts = self.check_epoch(broker, epoch).is_ok() && self.misses_restart_of != Some(broker);
        Some(if counts { self.end_session(broker) } else { Records::new() })
    }

    pub fn end_session(&mut self, broker: i32) -> Records {
        let mut records = Records::new();
        self.sessions.end(broker);
        if self.state.brokers.contains_key(&broker) {
            self.enter(broker, Phase::Fenced, &mut records);
        }
        records
    }

    fn registration_change(&self, broker_id: i32) -> BrokerRegistrationChangeRecord {
        let broker_epoch = self.state.brokers[&broker_id].broker_epoch;
        BrokerRegistrationChangeRecord { broker_id, broker_epoch, ..Default::default() }
    }

    fn leave_isrs(&self, broker: i32, out: &mut Records) {
        self.update_partitions(Event::Leaves(broker), |partition| partition.isr.contains(&broker), out);
    }

    fn update_partitions(&self, event: Event, is_affected: impl Fn(&Partition) -> bool, out: &mut Records) {
        for (name, topic) in &self.state.topics {
            let affected = (0..).zip(&topic.partitions).filter(|(_, partition)| is_affected(partition));
            out.extend(affected.filter_map(|(index, _)| self.update_partition(name, index, event)));
        }
    }

    pub(super) fn update_partition(&self, topic: &str, index: i32, event: Event) -> Option<Record> {
        let mut change = self.change(topic, index);
        if let Event::Leaves(broker) | Event::Crashed(broker) = event {
            change.target.isr = without(&change.target.isr, &[broker]);
        }
        change.event = Some(event);
        change.build().map(Record::from)
    }
}

fn registration(request: &BrokerRegistrationRequest, broker_epoch: i64) -> RegisterBrokerRecord {
    let end_points = request.listeners.iter().map(|listener| BrokerEndpoint {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
    });
    let features = request.features.iter().map(|feature| BrokerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
    });
    RegisterBrokerRecord {
        broker_id: request.broker_id.0,
        incarnation_id: request.incarnation_id,
        broker_epoch,
        end_points: end_points.collect(),
        features: features.collect(),
        rack: request.rack.clone(),
        log_dirs: request.log_dirs.clone(),
        ..Default::default()
    }
}
