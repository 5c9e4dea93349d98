//! The data of the status page, as JSON. The page computes rates and quantiles by comparing two samples.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use thalweg_config::{ConfigSource, Synonym, describe_broker};
use thalweg_engine_core::meter::BUCKET_BOUNDS;

use crate::cluster::Cluster;
use crate::findings::Reassignments;
use crate::refusals::Refusals;
use crate::view::View;
use crate::{balancer, certificates, etcd, health, lag, process, tiered, topics};

/// The response to `/status.json`.
pub(crate) fn write(view: &View<'_>) -> String {
    let traffic = view.all_traffic();
    let lags = lag::of_groups(view, view.topics_max());
    let reassignments =
        view.first_sample().map_or(Reassignments::Pending, |sample| sample.survey.reassignments.clone());
    // A starting broker's image says nothing about the cluster yet.
    let cluster = view.is_serving.then(|| Cluster::of(&view.image, &reassignments));
    let refusals = Refusals::of(view);
    // The first state with a problem is the page's headline. Only those of the first row fail a probe: a restart cures no other.
    let faults = [
        ("unhealthy", problems(view)),
        ("certificate expired", certificates::problems(view)),
        ("refusing writes", Vec::from_iter(refusals.problem(&view.image))),
        ("etcd failing", etcd::faults(view)),
        ("tiered storage failing", Vec::from_iter(tiered::problem(view))),
    ];
    let warnings = [
        ("cluster degraded", cluster.as_ref().map(Cluster::problems).unwrap_or_default()),
        ("balancer blocked", balancer::warnings(view)),
        ("etcd degraded", etcd::warnings(view)),
        ("object store not claimed", Vec::from_iter(tiered::unclaimed(view))),
    ];
    let states = || faults.iter().chain(&warnings).filter(|(_, problems)| !problems.is_empty());
    let shows_details = view.image.config.shows_details();
    let status = json!({
        "now": seconds(SystemTime::now()),
        "broker": broker(view),
        "healthy": faults.iter().all(|(_, problems)| problems.is_empty()),
        "state": states().next().map_or("healthy", |(state, _)| *state),
        "has_current_metadata": view.is_serving && view.source.shards.iter().all(|shard| shard.not_ready().is_none()),
        "complaints": Vec::from_iter(states().flat_map(|(_, problems)| problems)),
        "refused_writes": refusals.json(&view.image),
        "cluster": cluster.as_ref().map(Cluster::json),
        "traffic": {
            "records": traffic.appended_records,
            "appended": traffic.appended_bytes,
            "fetched": traffic.read_bytes,
        },
        "connections": view.sum(|sample| sample.connections as u64),
        "unsent": view.sum(|sample| sample.unsent_bytes as u64),
        "memory": process::resident_bytes().unwrap_or(0),
        "cache": { "misses": view.sum(|sample| sample.cache_hits_and_misses.1) },
        "bounds": BUCKET_BOUNDS.map(|bound| bound.as_secs_f64()),
        "requests": requests(view),
        "directories": directories(view),
        "shards": shards(view),
        "known": view.image.topics().count(),
        "topics": topics(view),
        "balancer": balancer::json(view),
        "load": balancer::load_json(view),
        "etcd": etcd::json(view),
        "tiered": tiered::json(view),
        "groups": groups(view, &lags.lags),
        "groups_without_offsets": groups_without_offsets(view),
        "unknown": lags.unknown,
        "group_topics": lags.pairs,
        "groups_left_out": view.sum(|sample| sample.groups.omitted as u64),
        "details": shows_details,
        "highest_lag": lags.highest,
        "settings": if shows_details { settings(view) } else { Vec::new() },
    });
    status.to_string()
}

fn seconds(time: SystemTime) -> f64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs_f64()
}

fn broker(view: &View<'_>) -> Value {
    json!({
        "id": view.image.broker.id,
        "cluster": view.image.broker.cluster_id,
        "version": env!("CARGO_PKG_VERSION"),
        "started": seconds(view.source.started),
        "driver": view.source.driver.as_ref().map(|driver| json!({ "name": driver.name(), "advice": driver.advice() })),
        "serving": view.is_serving,
        "controller": view.is_controller(),
    })
}

/// The problems that `/readyz` and `/healthz` report.
fn problems(view: &View<'_>) -> Vec<String> {
    view.source.not_ready().into_iter().chain(health::problems(view)).collect()
}

fn requests(view: &View<'_>) -> Vec<Value> {
    let requests = view.requests().into_iter();
    let entries = requests
        .map(|api| json!({ "name": api.name, "answered": api.latency.count(), "took": api.latency.buckets }));
    entries.collect()
}

fn directories(view: &View<'_>) -> Vec<Value> {
    let directories = view.directories().into_iter().map(|(path, directory)| {
        let (free, size) = directory.space.unwrap_or_default();
        let writes = directory.write_latency.buckets;
        json!({ "path": path.display().to_string(), "free": free, "size": size, "writes": writes, "slow": directory.is_slow })
    });
    directories.collect()
}

fn shards(view: &View<'_>) -> Vec<Value> {
    let shards = view.responses.iter().map(|response| {
        let stalls = response.sample.as_ref().map(|sample| sample.stalls).unwrap_or_default();
        json!({ "busy": stalls.busy.as_secs_f64(), "stalls": stalls.over_warn })
    });
    shards.collect()
}

fn topics(view: &View<'_>) -> Vec<Value> {
    let topics = topics::busiest(view, view.topics_max());
    let topics = topics.iter().map(|topic| {
        json!({
            "name": topic.topic.name,
            "partitions": topic.topic.partitions.len(),
            "appended": topic.traffic.appended_bytes,
            "fetched": topic.traffic.read_bytes,
            "size": topic.size_bytes,
        })
    });
    topics.collect()
}

fn groups(view: &View<'_>, lags: &[lag::Lag<'_>]) -> Vec<Value> {
    let known = view.samples().flat_map(|sample| &sample.groups.groups);
    let known: HashMap<&str, _> = known.map(|group| (&*group.group, group)).collect();
    let groups = lags.iter().filter_map(|lag| {
        let group = known.get(lag.group)?;
        Some(json!({
            "group": lag.group,
            "topic": lag.topic,
            "type": group.kind.name(),
            "state": group.state,
            "members": group.members,
            "lag": lag.records,
            "unknown": lag.unknown,
        }))
    });
    groups.collect()
}

/// Share groups, and groups that have not committed yet. Those with the most members are listed if there are too many.
fn groups_without_offsets(view: &View<'_>) -> Value {
    let samples = view.current_samples().filter(|_| view.has_current_roles());
    let mut groups: Vec<_> = samples.flat_map(|sample| &sample.groups.groups).collect();
    groups.retain(|group| group.offsets.is_empty());
    groups.sort_by_key(|group| (Reverse(group.members), &group.group));
    let listed = groups.iter().take(view.topics_max()).map(|group| {
        json!({ "group": group.group, "type": group.kind.name(), "state": group.state, "members": group.members })
    });
    json!({ "count": groups.len(), "listed": listed.collect::<Vec<_>>() })
}

/// The settings that differ from their defaults. Secrets and unknown settings are listed without their values.
fn settings(view: &View<'_>) -> Vec<Value> {
    let described = describe_broker(&view.image.config, view.image.broker.id).into_iter();
    let set = described.filter_map(|key| {
        let is_default =
            |synonym: &&Synonym| synonym.name == key.name && synonym.source == ConfigSource::Default;
        let otherwise = key.synonyms.iter().find(is_default);
        let otherwise = otherwise.and_then(|synonym| synonym.value.clone());
        let source = match key.source {
            ConfigSource::StaticBroker => None,
            ConfigSource::DynamicBroker => Some("dynamic, this broker"),
            ConfigSource::DynamicDefaultBroker => Some("dynamic, cluster default"),
            ConfigSource::Default
            | ConfigSource::Topic
            | ConfigSource::ClientMetrics
            | ConfigSource::Group
            | ConfigSource::DynamicBrokerLogger => return None,
        };
        let differs = key.sensitive || key.value != otherwise;
        differs.then(
            || json!({ "name": key.name, "value": key.value, "otherwise": otherwise, "source": source }),
        )
    });
    set.collect()
}
