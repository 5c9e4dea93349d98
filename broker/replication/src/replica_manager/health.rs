//! Watches this broker's disks and probes the other brokers, on the controller shard. Every shard then acts on the [`Verdict`].
//!
//! A probe is an ApiVersions request from [`PROBE_SOFTWARE`], which any broker answers without its disks or other shards. Thalweg adds its
//! health report, as JSON in a tagged field. The metadata store is not involved, so a lasting condition causes no writes there.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::reactor::Task;
use thalweg_engine_core::reactor::sync::{Notified, Notify};
use thalweg_engine_core::volume::Volume;
use thalweg_net::Peer;
use thalweg_runtime::{Turns, on_all_shards};

use super::{ReplicaManager, isr};
use crate::bounds::{
    HEALTH_TICK, IDLE_DISK_TICK, LARGE_PROBE_BYTES, PROBE_INTERVAL, PROBE_RETRY, PROBES_PER_LARGE_ONE,
    SILENT_PEER_PROBE_INTERVAL,
};
use crate::disk_pace::DiskPace;
use crate::membership::Membership;
use crate::report::PEER_TAG;
use crate::suspicion::{HealthReport, Illness, Suspicion, Verdict};

/// The client software name in a probe.
pub const PROBE_SOFTWARE: &str = "thalweg-probe";

const API_VERSIONS: (i16, i16) = (18, 3);

/// What the probes of one broker share.
struct Evidence {
    suspicion: RefCell<Suspicion>,
    /// A probe has brought news, which should not wait for the next tick.
    arrived: Notify,
    /// Another broker has become unreachable, so the others' opinions are wanted now.
    wanted: Notify,
}

impl ReplicaManager {
    /// The report for a probe of another broker, which is large if that is. None on a standalone broker, and while probes are off.
    pub fn health_report(&self, probe_bytes: usize) -> Option<Bytes> {
        let mut report = Vec::from(self.membership.as_ref()?.health_report()?);
        report.resize(report.len().max(probe_bytes.min(LARGE_PROBE_BYTES)), b' ');
        Some(report.into())
    }

    /// What this shard has last been told about the cluster's health.
    pub fn verdict(&self) -> Verdict {
        self.verdict.borrow().clone()
    }

    /// Whether the probes between this broker and `broker` fail.
    pub fn is_cut_from(&self, broker: i32) -> bool {
        self.verdict.borrow().cut.contains(&broker)
    }

    pub(super) fn is_demoted_for_disk(&self) -> bool {
        self.verdict.borrow().demoted.get(&self.broker_id()) == Some(&Illness::SlowDisk)
    }

    /// Resolves when the [`verdict`](Self::verdict) has changed since this call.
    pub fn verdict_changed(&self) -> Notified {
        self.verdict_changes.notified()
    }
}

/// Runs as long as the controller shard does.
pub(super) async fn watch(replicas: Rc<ReplicaManager>) {
    let (io, volumes) = (&replicas.io, replicas.storage.volumes());
    let mut disks = Vec::from_iter(volumes.iter().map(|_| DiskPace::default()));
    let suspicion = RefCell::new(Suspicion::new(replicas.config.probe_timeout));
    let evidence = Rc::new(Evidence { suspicion, arrived: Notify::new(), wanted: Notify::new() });
    let (mut probes, mut next_tick) = (BTreeMap::new(), io.now());
    loop {
        let (arrived, now) = (evidence.arrived.notified(), io.now());
        if now >= next_tick {
            disks.iter_mut().zip(volumes).for_each(|(pace, volume)| watch_disk(pace, volume));
            let commit_time = disks.iter().map(DiskPace::commit_time).max().unwrap_or_default();
            evidence.suspicion.borrow_mut().tick(disks.iter().any(DiskPace::is_slow), commit_time);
            let is_idle = !replicas.replicates() && disks.iter().all(DiskPace::is_idle);
            next_tick = now.after(if is_idle { IDLE_DISK_TICK } else { HEALTH_TICK });
        }
        if let Some(membership) = replicas.membership() {
            judge(&replicas, membership, &evidence, &mut probes).await;
        }
        let _elapsed = io.timeout(next_tick.since(io.now()), arrived).await;
    }
}

fn watch_disk(pace: &mut DiskPace, volume: &Volume) {
    let (pulse, dir) = (volume.disk_space.delays().pulse(), volume.dir().display());
    let was_slow = pace.is_slow();
    let has_space = || volume.disk_space.check().is_ok() && volume.failure().is_none();
    pace.tick(pulse.counts(), pace.commit_time().is_zero() || has_space());
    pulse.set_slow(pace.is_slow());
    match (was_slow, pace.is_slow()) {
        (false, true) => tracing::warn!(
            event = "disk_slow",
            "The disk of log directory {dir} is slow or hangs: a commit takes {:.1?} or more, and producers wait. Check the volume, its \
             limits, and what else uses it.",
            pace.commit_time()
        ),
        (true, false) => {
            tracing::info!(event = "disk_recovered", "The disk of log directory {dir} is no longer slow.")
        }
        _ => (),
    }
}

/// Probes the live brokers, and passes a new verdict on.
async fn judge(
    replicas: &Rc<ReplicaManager>,
    membership: &Membership,
    evidence: &Rc<Evidence>,
    probes: &mut BTreeMap<i32, Task<()>>,
) {
    let (image, mut verdict) = (replicas.metadata.snapshot(), Verdict::default());
    if !replicas.config.probe_timeout.is_zero() && !replicas.connector.is_pending() {
        let live = BTreeSet::from_iter(
            image.brokers().keys().copied().filter(|id| image.live_broker(*id).is_some()),
        );
        probes.retain(|id, _| live.contains(id));
        for &id in live.iter().filter(|id| **id != image.broker.id) {
            let start = || replicas.io.spawn("probe", probe(Rc::clone(replicas), Rc::clone(evidence), id));
            probes.entry(id).or_insert_with(start);
        }
        let suspicion = &mut *evidence.suspicion.borrow_mut();
        suspicion.set_brokers(image.broker.id, live);
        verdict = suspicion
            .verdict(image.controller().filter(|_| !membership.follows_metadata_log()), replicas.io.now());
        membership.set_health_report(suspicion.report());
    }
    let before = replicas.verdict();
    if verdict.cut != before.cut {
        evidence.wanted.notify_all();
    }
    let was_outdated = membership.is_outdated();
    membership.set_verdict(&verdict);
    log_changes(&before, &verdict, image.broker.id);
    if membership.is_outdated() && !was_outdated {
        tracing::warn!(
            event = "leadership_lost",
            "This broker has no session, and the cluster has gone on without it. Until it has registered again, it refuses the requests \
             that another broker may serve by now, and all that depend on ACLs or credentials."
        );
    }
    // A leader that is cut off may find itself replaced at any time, and then has to release its waiting requests.
    if verdict != before || membership.may_be_replaced() {
        on_all_shards(replicas, move |there| apply(there, verdict.clone())).await;
    }
}

async fn apply(replicas: Rc<ReplicaManager>, verdict: Verdict) {
    let before = replicas.verdict.replace(verdict);
    before.cut.difference(&replicas.verdict.borrow().cut).for_each(|id| replicas.fetchers.reconnect(*id));
    if before != *replicas.verdict.borrow() {
        replicas.verdict_changes.notify_all();
    }
    let mut turns = Turns::new(&replicas.io);
    for replica in replicas.table.leaders() {
        turns.step().await;
        isr::on_leader_state_change(&replicas, &replica);
    }
}

fn log_changes(before: &Verdict, now: &Verdict, own: i32) {
    for id in now.avoided.difference(&before.avoided) {
        let why = match now.demoted.get(id) {
            Some(Illness::SlowDisk) => "has a disk that is much slower than the others",
            Some(Illness::Unreachable) => "does not respond to the other brokers",
            Some(Illness::Unlinked) => "and another broker do not reach each other",
            Some(Illness::Probation) => "has failed a short while ago",
            None => "and this broker do not reach each other",
        };
        tracing::warn!(
            event = "broker_avoided",
            "Broker {id} {why}. Shrinking ISR of the partitions that this broker leads, as far as min.insync.replicas allows."
        );
    }
    for id in before.avoided.difference(&now.avoided) {
        tracing::info!("Broker {id} is no longer kept out of the ISR.");
    }
    if now.demoted.get(&own) == Some(&Illness::SlowDisk) && !before.demoted.contains_key(&own) {
        tracing::warn!(
            event = "broker_demoted",
            "This broker's disk is much slower than those of the other brokers, so they take over its partitions. It rejoins the ISR \
             once the disk has been healthy for a while."
        );
    }
    match (before.is_isolated, now.is_isolated) {
        (false, true) => tracing::warn!(
            event = "broker_isolated",
            "This broker and the brokers {:?} do not reach each other, so they may have taken over its partitions. It refuses requests \
             for those until that changes. Check that they run, and the network between the brokers.",
            now.cut
        ),
        (true, false) => tracing::info!("This broker is no longer isolated."),
        _ => (),
    }
}

/// Probes one broker until the task is dropped. A request outlasts the silence that counts, so a broker that is only slow keeps its
/// connection.
async fn probe(replicas: Rc<ReplicaManager>, evidence: Rc<Evidence>, broker: i32) {
    let (mut connection, mut last, mut failures) = (None, None, 0_u32);
    // A broker that is starting has no report yet, and Kafka never has one.
    let mut without_report = Duration::ZERO;
    for number in (0..PROBES_PER_LARGE_ONE).cycle() {
        let is_large = last.is_some() && (number == 0 || connection.is_none());
        let response = exchange(&replicas, &mut connection, broker, is_large).await;
        let (is_news, pause) = match response {
            Ok(report) => {
                let mut suspicion = evidence.suspicion.borrow_mut();
                let opinion = report.as_ref().map(|report| (report.unreachable.clone(), report.is_impaired));
                // Until it agrees that a broker is unreachable, its next report is what a failover waits for.
                let is_awaited =
                    opinion.as_ref().is_some_and(|(its, _)| !suspicion.report().unreachable.is_subset(its));
                let next = (without_report + PROBE_RETRY).min(SILENT_PEER_PROBE_INTERVAL);
                without_report = if report.is_some() { Duration::ZERO } else { next };
                let pause = without_report.max(if is_awaited { PROBE_RETRY } else { PROBE_INTERVAL });
                suspicion.note_response(broker, report);
                let has_changed = std::mem::replace(&mut last, opinion) != last;
                (std::mem::take(&mut failures) > 0 || has_changed, pause)
            }
            Err(error) => {
                let mut suspicion = evidence.suspicion.borrow_mut();
                (connection, failures) = (None, failures.saturating_add(1));
                match error.kind() {
                    ErrorKind::ConnectionRefused => suspicion.note_refusal(broker),
                    // It runs. The failed login has been logged.
                    ErrorKind::PermissionDenied => suspicion.note_response(broker, None),
                    _ => (),
                }
                let is_denied = error.kind() == ErrorKind::PermissionDenied;
                (
                    true,
                    if is_denied {
                        SILENT_PEER_PROBE_INTERVAL
                    } else {
                        PROBE_INTERVAL.min(PROBE_RETRY * (failures - 1).min(4))
                    },
                )
            }
        };
        if is_news {
            evidence.arrived.notify_all();
        }
        let _elapsed = replicas.io.timeout(pause, evidence.wanted.notified()).await;
    }
}

async fn exchange(
    replicas: &ReplicaManager,
    connection: &mut Option<Peer>,
    broker: i32,
    is_large: bool,
) -> io::Result<Option<HealthReport>> {
    let peer = match connection {
        Some(peer) => peer,
        None => {
            let endpoint =
                replicas.metadata.image().endpoint(broker, replicas.config.inter_broker_listener).cloned();
            let endpoint = endpoint.ok_or(ErrorKind::AddrNotAvailable)?;
            let (name, timeout) =
                (format!("broker-{}-probe", replicas.broker_id()), 2 * replicas.config.probe_timeout);
            connection
                .insert(Peer::connect(&replicas.io, &replicas.connector, &endpoint, &name, timeout).await?)
        }
    };
    let padding = Bytes::from_static(if is_large { &[0; LARGE_PROBE_BYTES] } else { &[] });
    let request = ApiVersionsRequest::default()
        .with_unknown_tagged_field(PEER_TAG, padding)
        .with_client_software_name(StrBytes::from_static_str(PROBE_SOFTWARE))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let response: ApiVersionsResponse = peer.client_request(API_VERSIONS.0, API_VERSIONS.1, &request).await?;
    let report =
        response.unknown_tagged_fields.get(&PEER_TAG).and_then(|json| serde_json::from_slice(json).ok());
    Ok(report.filter(|report: &HealthReport| report.broker == broker))
}
