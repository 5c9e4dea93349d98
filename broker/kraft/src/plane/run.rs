//! Runs a broker under KRaft controllers, from startup to controlled shutdown, on the controller shard.
//!
//! ```text
//! directories -> | register, heartbeats ...........................................................| -> controlled shutdown
//!                | follow the metadata log .........................................................|
//!                | own registration seen -> strays, roles -> directories -> listeners -> unfenced -> (serving)
//! ```
//!
//! The listeners open only after the image has this broker's registration, and so every earlier ACL and credential (KAFKA-13649).

use std::rc::Rc;

use thalweg_engine_core::reactor::Task;
use thalweg_lifecycle::{FatalError, Host, describe_logs};
use thalweg_metadata::Broker;
use thalweg_replication::ReplicaManager;
use thalweg_runtime::first_of;

use super::Parts;
use crate::bounds::lifecycle::SHUTDOWN_STEP_MAX;
use crate::member::Member;
use crate::{features, ignored_keys, observer, stray};

/// Serves until the stop request or a fatal error.
pub(super) async fn run(parts: &Rc<Parts>, host: &Rc<dyn Host>) -> Result<(), FatalError> {
    let (member, stop) = (&parts.member, &parts.member.context.stop);
    member.attach_host(host);
    announce(member);
    let replicas = member.replicas().ok_or_else(|| FatalError::new("the broker has no replica manager"))?;
    let Some(previous_epoch) = stop.unless_requested(parts.directories.open()).await.transpose()? else {
        return Ok(());
    };
    // Dropping these handles cancels the tasks.
    let _tasks = [
        spawn(parts, "heartbeats", async move |parts| parts.registration.run(previous_epoch).await),
        spawn(parts, "metadata log", async |parts| follow(parts).await),
    ];
    let serving = async {
        let error = serve(parts, &**host, &replicas).await;
        member.fail(error);
    };
    stop.unless_requested(first_of(member.failed(), serving)).await;
    let failure = member.take_failure();
    match &failure {
        Some(_) => host.stopping("fatal error"),
        None => host.stopping(stop.requested().await),
    }
    shut_down(parts, &replicas).await;
    failure.map_or(Ok(()), Err)
}

fn announce(member: &Member) {
    let controllers: Vec<String> = member.kraft.addresses().iter().map(ToString::to_string).collect();
    let (id, cluster) = (member.broker_id(), member.cluster_id());
    tracing::info!(
        "Starting as broker {id} of the KRaft cluster {cluster}, with the controllers at {}",
        controllers.join(",")
    );
    for warning in ignored_keys::warnings(&member.config.properties) {
        tracing::warn!(event = "config_warning", "{warning}");
    }
}

fn spawn(parts: &Rc<Parts>, name: &'static str, work: impl AsyncFnOnce(&Rc<Parts>) + 'static) -> Task<()> {
    let own = Rc::clone(parts);
    parts.io.spawn(name, async move { work(&own).await })
}

/// Publishes the images of the metadata log.
async fn follow(parts: &Parts) {
    let member = &parts.member;
    let error = observer::run(member, &parts.progress, async |image, delta| {
        parts.publisher.publish(image, delta).await
    })
    .await;
    // A record that this broker cannot read most likely belongs to a feature level that it does not support.
    match member.quorum.controller_versions().and_then(|versions| features::incompatibility(&versions)) {
        Some(why) => member.fail(FatalError::new(format!("{error}. {why}")).with_event(error.event())),
        None => member.fail(error),
    }
}

/// Starts the broker, and returns only on a fatal error.
async fn serve(parts: &Rc<Parts>, host: &dyn Host, replicas: &Rc<ReplicaManager>) -> FatalError {
    let epoch = await_registration(&parts.member, |_| true).await;
    parts.member.set_broker_epoch(epoch);
    parts.directories.registered(epoch).await;
    replicas.membership().inspect(|membership| membership.set_broker_epoch(epoch));
    let strays = parts.publisher.activate(host, replicas).await;
    let retry = async |parts: &Rc<Parts>| {
        stray::retry(&parts.member, async || parts.publisher.pause().await, strays).await
    };
    spawn(parts, "stray logs", retry).detach();
    let _assignments =
        spawn(parts, "directory assignments", async |parts| Rc::clone(&parts.directories).run().await);
    // This task outlives the function, because leaders keep changing their ISRs until the controlled shutdown is over.
    spawn(parts, "in-sync replicas", async |parts| alter_partitions(parts).await).detach();
    let disks = Rc::clone(replicas);
    let _disks = spawn(parts, "log directories", async move |parts| {
        let failure = disks.watch_disks().await;
        parts.member.fail(FatalError::new(format!(
            "all log directories have failed ({failure}). The broker has shut down so that other brokers lead its partitions. \
             Replace the disk, format it with kafka-storage.sh and restart with the same node.id: the other replicas fill it"
        )));
    });
    match open(parts, host).await {
        Ok(()) => std::future::pending().await,
        Err(error) => error,
    }
}

async fn alter_partitions(parts: &Parts) {
    let member = &parts.member;
    let Some(membership) = member.replicas().and_then(|replicas| replicas.membership().cloned()) else {
        return;
    };
    parts.alter_partitions.run(member, &membership, &parts.directories).await;
}

/// Opens the listeners and requests unfencing. Client requests wait until the image shows the broker as
/// unfenced, because Metadata responses would otherwise omit it.
async fn open(parts: &Parts, host: &dyn Host) -> Result<(), FatalError> {
    // Report the directories first: the controller does not elect a replica whose recorded directory is offline.
    parts.directories.reconcile().await;
    let partitions = describe_logs(&parts.member).await;
    host.hold_clients().await;
    parts.registration.prepared(host.open_listeners().await?);
    await_registration(&parts.member, |broker| !broker.is_fenced).await;
    host.admit_clients().await;
    host.started(&partitions);
    Ok(())
}

/// Waits for a published image in which this incarnation's registration `is_wanted`, and returns the broker epoch.
async fn await_registration(member: &Member, is_wanted: impl Fn(&Broker) -> bool) -> i64 {
    loop {
        let published = member.published();
        if let Some(broker) = member.registration(&member.metadata.image()).filter(|broker| is_wanted(broker))
        {
            return broker.epoch;
        }
        published.await;
    }
}

/// Runs the controlled shutdown. Images are applied until the end, so that this broker stops leading the
/// partitions that the controller has moved (KAFKA-13858).
async fn shut_down(parts: &Parts, replicas: &ReplicaManager) {
    replicas.membership().inspect(|membership| membership.begin_stopping());
    // Store the epoch even if startup has not got that far: the controller needs it to treat the next start as clean.
    if let Some(epoch) = parts.member.broker_epoch() {
        parts.directories.registered(epoch).await;
    }
    if parts.registration.shut_down().await {
        parts.progress.catch_up(&parts.io, SHUTDOWN_STEP_MAX).await;
    }
    let _paused = parts.io.timeout(SHUTDOWN_STEP_MAX, parts.publisher.pause()).await;
}
