//! Asks the other replicas for the reports on their logs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use thalweg_engine_core::id::TopicPartition;
use thalweg_net::{Endpoint, Peer};
use thalweg_runtime::join_all;

use super::Doubt;
use crate::bounds::{LOG_RECOVERY_TIMEOUT, UNREGISTERED_PEER_TIMEOUT};
use crate::replica_manager::ReplicaManager;
use crate::report::{self, LogReport, Trust};

/// The responses of the brokers that have given one, each with whether the broker is registered.
pub(super) struct Reports(BTreeMap<i32, (bool, BTreeMap<TopicPartition, LogReport>)>);

impl Reports {
    /// The reports on one partition: those of registered brokers, and the others.
    pub(super) fn of(&self, doubt: &Doubt) -> (Vec<(i32, LogReport)>, Vec<LogReport>) {
        let (mut registered, mut unregistered) = (Vec::new(), Vec::new());
        for (broker, (is_registered, reports)) in &self.0 {
            let subject = (*broker, doubt.id.topic.as_u128());
            match reports.get(&doubt.name).filter(|report| report.subject.is_none_or(|it| it == subject)) {
                Some(report) if *is_registered => registered.push((*broker, report.clone())),
                Some(report) => unregistered.push(report.clone()),
                None => (),
            }
        }
        (registered, unregistered)
    }
}

pub(super) async fn ask_all(replicas: &ReplicaManager, doubts: &[Doubt]) -> Reports {
    let brokers = doubts.iter().flat_map(|doubt| &doubt.partition.replicas).copied();
    let brokers = BTreeSet::from_iter(brokers.filter(|broker| *broker != replicas.broker_id()));
    let ask = async |broker: i32| {
        let shared = || doubts.iter().filter(|doubt| doubt.partition.replicas.contains(&broker));
        let is_registered = endpoint(replicas, broker).is_some();
        let mut peer = match is_registered {
            true => connect(replicas, broker).await?,
            false if shared().any(|doubt| replicas.trust(doubt.id) == Trust::Unverified) => {
                connect_unregistered(replicas, broker).await?
            }
            false => return Err(not_registered()),
        };
        let names = Vec::from_iter(shared().map(|doubt| &doubt.name));
        Ok((broker, (is_registered, report::ask_any_broker(&mut peer, &names).await?)))
    };
    let responses = join_all(brokers.into_iter().map(&ask).collect()).await.into_iter();
    let log =
        |error: &io::Error| tracing::debug!("Failed to fetch the log offsets of another replica: {error}");
    Reports(responses.filter_map(|response| response.inspect_err(log).ok()).collect())
}

/// Those of `brokers` that have set a former log of the partition aside, or do not say.
pub(in crate::replica_manager) async fn with_former_logs(
    replicas: &ReplicaManager,
    name: &TopicPartition,
    brokers: Vec<i32>,
) -> Vec<i32> {
    let may_have = async |broker: i32| {
        let reports = async { report::ask_any_broker(&mut connect(replicas, broker).await?, &[name]).await };
        let report = reports.await.ok().and_then(|mut reports| reports.remove(name));
        report.is_none_or(|report| report.has_aside).then_some(broker)
    };
    join_all(brokers.into_iter().map(&may_have).collect()).await.into_iter().flatten().collect()
}

pub(super) async fn connect(replicas: &ReplicaManager, broker: i32) -> io::Result<Peer> {
    let endpoint = endpoint(replicas, broker).ok_or_else(not_registered)?;
    Peer::connect(&replicas.io, &replicas.connector, &endpoint, "log-recovery", LOG_RECOVERY_TIMEOUT).await
}

/// A broker that refuses an outdated metadata store has no session in it, and goes on serving.
async fn connect_unregistered(replicas: &ReplicaManager, broker: i32) -> io::Result<Peer> {
    let endpoint = replicas.control_plane.last_endpoint(broker).await.ok_or_else(not_registered)?;
    Peer::connect(&replicas.io, &replicas.connector, &endpoint, "log-recovery", UNREGISTERED_PEER_TIMEOUT)
        .await
}

fn endpoint(replicas: &ReplicaManager, broker: i32) -> Option<Endpoint> {
    replicas.metadata.image().endpoint(broker, replicas.config.inter_broker_listener).cloned()
}

fn not_registered() -> io::Error {
    io::Error::other("the broker is not registered")
}
