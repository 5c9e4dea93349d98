//! The health of a cluster member's etcd, for `/metrics` and the status page.
//!
//! A thread of its own inspects etcd, so no scrape waits for it, and a broker whose start waits for etcd shows why.

use std::sync::{Arc, Weak};
use std::{io, thread};

use serde_json::{Value, json};
use thalweg_config::EtcdConfig;
use thalweg_engine_core::io::DriverChoice;
use thalweg_etcd::{Health, Inspector, MemberHealth};
use thalweg_lifecycle::{FatalError, with_reactor};

use crate::bounds::ETCD_INSPECTION_INTERVAL;
use crate::exposition::{Exposition, Kind};
use crate::shard::ShardMetrics;
use crate::view::{Source, View};

/// Starts the thread if the broker uses etcd. It ends within an interval after the broker.
pub(crate) fn monitor(source: &Source) -> io::Result<()> {
    let config = source.metadata.snapshot().config.cluster.etcd_in_use().cloned();
    let Some((config, shard)) = config.zip(source.shards.first().map(Arc::downgrade)) else { return Ok(()) };
    let run = move || {
        if let Err(error) = inspect_periodically(&config, &shard) {
            tracing::warn!(event = "etcd_not_monitored", "Continuing without the metrics of etcd: {error}");
        }
    };
    thread::Builder::new().name("metrics-etcd".to_owned()).spawn(run).map(drop)
}

fn inspect_periodically(config: &EtcdConfig, shard: &Weak<ShardMetrics>) -> Result<(), FatalError> {
    with_reactor(DriverChoice::Epoll, async |io| {
        let mut inspector = Inspector::new(io, config).map_err(FatalError::new)?;
        while let Some(shard) = shard.upgrade() {
            shard.set_etcd(inspector.inspect().await);
            io.sleep(ETCD_INSPECTION_INTERVAL).await;
        }
        Ok(())
    })
}

fn health(view: &View<'_>) -> Option<Arc<Health>> {
    view.source.shards.first()?.etcd()
}

fn refusal<'a>(view: &'a View<'_>) -> Option<&'a str> {
    view.samples().find_map(|sample| sample.etcd_refusal.as_deref())
}

pub(crate) fn write(out: &mut Exposition, view: &View<'_>) {
    let Some(health) = health(view) else { return };
    let mut by_member = |name, help, of: fn(&MemberHealth) -> Option<u64>| {
        let mut family = out.family(Kind::Gauge, name, help);
        for member in &health.members {
            of(member).into_iter().for_each(|value| family.sample(&[("member", &member.name)], value));
        }
    };
    by_member("thalweg_etcd_up", "1 if the etcd member serves this broker's reads.", |one| {
        Some(one.failure.is_none().into())
    });
    by_member("thalweg_etcd_database_bytes", "Size of etcd's database file.", |one| one.status.size_bytes);
    by_member("thalweg_etcd_quota_bytes", "Size at which etcd refuses writes.", |one| one.status.quota_bytes);
    let mut family = out.family(Kind::Gauge, "thalweg_etcd_alarm", "1 if etcd has raised this alarm.");
    for alarm in Health::ALARMS {
        if let Some(is_raised) = health.has_alarm(alarm) {
            family.sample(&[("alarm", alarm)], u8::from(is_raised));
        }
    }
    let mut family = out.family(
        Kind::Gauge,
        "thalweg_etcd_compacted_revision",
        "Revision of etcd's last compaction, or 0.",
    );
    if let Some(revision) = health.compacted_revision {
        family.sample(&[], revision);
    }
    let help = "1 if this broker refuses an etcd that was restored, or lacks its cluster.";
    out.gauge("thalweg_etcd_refused", help, u8::from(refusal(view).is_some()));
}

pub(crate) fn faults(view: &View<'_>) -> Vec<String> {
    let refusal = refusal(view).map(|why| format!("this broker refuses its etcd: {why}"));
    refusal.into_iter().chain(health(view).into_iter().flat_map(|health| health.faults())).collect()
}

pub(crate) fn warnings(view: &View<'_>) -> Vec<String> {
    health(view).map(|health| health.warnings()).unwrap_or_default()
}

pub(crate) fn json(view: &View<'_>) -> Option<Value> {
    let health = health(view)?;
    let members = health.members.iter().map(|MemberHealth { name, failure, status, .. }| {
        json!({
            "name": name,
            "up": failure.is_none(),
            "version": status.version,
            "size": status.size_bytes,
            "in_use": status.in_use_bytes,
            "quota": status.quota_bytes,
        })
    });
    Some(json!({ "members": Vec::from_iter(members), "history": health.history() }))
}
