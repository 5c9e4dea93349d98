//! Pauses retention and compaction while this broker has no session. Runs on the controller shard.
//!
//! The rest of the cluster may go on meanwhile, and an operator may raise a topic's retention. A replica that deleted by the old
//! one would rejoin the ISR without those records, and hide them as a leader.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_engine_core::log::LogOptions;
use thalweg_metadata::{MetadataDelta, log_options};
use thalweg_runtime::{Turns, first_of, on_all_shards};

use super::member::ClusterMember;
use super::settings;
use crate::bounds::{CONTROLLER_BACKOFF, PAUSED_COMPACTION_LAG_MS};
use crate::cluster::Cluster;

/// Runs for as long as the shard does. Call it once the broker is registered.
pub(super) async fn run(member: Rc<ClusterMember>, cluster: Rc<Cluster>) {
    loop {
        until_session(&member, &cluster, false).await;
        if member.replicas().is_ok_and(|it| it.membership().is_some_and(|it| it.is_stopping())) {
            return;
        }
        on_all_shards(&member, |there: Rc<ClusterMember>| async move { pause_here(&there).await }).await;
        tracing::info!(
            event = "retention_paused",
            "Retention and compaction wait until this broker has a session again"
        );
        until_session(&member, &cluster, true).await;
        while cluster.read_changed_settings().await.is_err() {
            member.io.sleep(CONTROLLER_BACKOFF).await;
        }
        settings::reload_changed(&member, &cluster).await;
        let configured = member.metadata.image().topics().map(|topic| topic.id).collect();
        settings::reconfigure(&member, &MetadataDelta { configured, ..MetadataDelta::default() }).await;
    }
}

/// Waits until the broker has a registration that cannot have expired, or until it has none.
async fn until_session(member: &ClusterMember, cluster: &Cluster, is_wanted: bool) {
    loop {
        let (changed, state, now) = (cluster.contact_changed(), cluster.connection_state(), member.io.now());
        if is_wanted == (state.broker_epoch.is_some() && !state.may_have_expired(now)) {
            return;
        }
        match state.expires.filter(|at| now < *at) {
            Some(at) => first_of(changed, member.io.sleep_until(at)).await,
            None => changed.await,
        }
    }
}

async fn pause_here(member: &ClusterMember) {
    let (image, mut turns) = (member.metadata.snapshot(), Turns::new(&member.io));
    for log in member.storage.logs() {
        let Some(topic) = image.topic_by_id(log.id().topic) else { continue };
        let paused = Arc::new(LogOptions {
            retention_ms: None,
            retention_bytes: None,
            min_compaction_lag_ms: PAUSED_COMPACTION_LAG_MS,
            ..LogOptions::clone(&topic.config.log)
        });
        let _is_as_durable_as_before =
            member.storage.set_options(log.id(), log_options(&topic.name, &paused)).await;
        turns.step().await;
    }
}
