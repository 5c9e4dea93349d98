//! Asks every member of an etcd for its [`Health`], on connections of its own.
//!
//! Invariant: it changes no key and takes no lease, and needs no permission beyond the prefix. So it works with a full database.

use std::time::Duration;

use serde_json::Value;
use thalweg_config::EtcdConfig;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Io;
use thalweg_security::client::SettingError;

use crate::bounds::INSPECTION_TIMEOUT;
use crate::certificate::{self, Certificate};
use crate::endpoints::Endpoints;
use crate::error::Failure;
use crate::gateway::Gateway;
use crate::health::{Health, MemberHealth, Status};
use crate::key::Keys;
use crate::message::{self, KEYS_ONLY, Span};
use crate::names::Member;
use crate::{read, survey};

/// What a single look at an etcd finds beyond its [`Health`]. It takes too many requests to be repeated periodically.
#[derive(Debug, Default)]
pub struct Review {
    /// Why etcd would refuse this user's writes.
    pub write_refusal: Option<String>,
    /// How many members vote, if etcd tells.
    pub voters: Option<usize>,
    /// The ids of the learners.
    pub learners: Vec<u64>,
    /// Whether the prefix holds ACLs or the credentials of users.
    pub holds_secrets: bool,
    /// Whether the only endpoint leads to several etcd clusters.
    pub balances_over_strays: bool,
    pub certificates: Vec<Certificate>,
}

/// Inspects one etcd, any number of times.
pub struct Inspector {
    io: Io,
    /// Each endpoint by itself, with its name, so that one which cannot be resolved is reported.
    endpoints: Vec<(String, Endpoints)>,
    /// The key of the cluster id.
    key: Span,
    /// The revision of the last compaction, and when it was first seen.
    compacted: (i64, Monotonic),
    /// The members that have served a read in the last inspection, with their endpoints' indexes. Strays come last.
    usable: Vec<(usize, Member)>,
}

impl Inspector {
    /// # Errors
    /// If a key store cannot be read.
    pub fn new(io: &Io, config: &EtcdConfig) -> Result<Inspector, SettingError> {
        let mut endpoints = Vec::new();
        for (host, port) in &config.endpoints {
            let name = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
            let alone = EtcdConfig { endpoints: vec![(host.clone(), *port)], ..config.clone() };
            endpoints.push((name, Endpoints::new(io, &alone)?));
        }
        let key = Span::one(&Keys(&config.prefix).node("/cluster/id"));
        Ok(Inspector { io: io.clone(), endpoints, key, compacted: (0, io.now()), usable: Vec::new() })
    }

    pub async fn inspect(&mut self) -> Health {
        let mut health = Health::default();
        self.usable.clear();
        for at in 0..self.endpoints.len() {
            self.inspect_endpoint(at, &mut health).await;
        }
        health.members.sort_by(|one, other| one.name.cmp(&other.name));
        health.members.dedup_by(|one, other| one.name == other.name);
        let strays = Vec::from_iter(health.strays().filter_map(|member| Some(member.sighting?.address)));
        self.usable.sort_by_key(|(_, member)| strays.contains(&member.address));
        if let Some(mut gateway) = self.gateway()
            && let Ok(range) = read::range(&mut gateway, &self.key.with("")).await
        {
            let revision = range.header.revision;
            (health.revision, health.has_cluster) = (Some(revision), range.version() > 0);
            health.compacted_revision = self.compacted_revision(&mut gateway, revision).await.ok();
        }
        health.uncompacted_for = self.note_compaction(health.compacted_revision);
        health
    }

    /// Call this after an inspection.
    pub async fn review(&self) -> Review {
        let mut review = Review { write_refusal: self.write_refusal().await, ..Review::default() };
        for (at, (name, endpoint)) in self.endpoints.iter().enumerate() {
            review.certificates.extend(certificate::of_settings(&endpoint.config).filter(|_| at == 0));
            review.certificates.extend(certificate::of_member(name, endpoint).await);
        }
        let Some(mut gateway) = self.gateway() else { return review };
        if let Ok(list) = survey::members(&mut gateway).await {
            review.learners.extend(list.members.iter().filter(|one| one.is_learner).map(|one| one.id));
            review.voters = Some(list.members.len() - review.learners.len());
        }
        for span in Keys(&self.endpoints[0].1.config.prefix).secrets() {
            let request = span.with(&format!(r#"{KEYS_ONLY},"limit":"1""#));
            review.holds_secrets |=
                read::range(&mut gateway, &request).await.is_ok_and(|found| found.version() > 0);
        }
        if self.endpoints.len() == 1 {
            let sightings = survey::sample(&gateway).await;
            review.balances_over_strays = sightings.iter().any(|one| one.etcd_id != sightings[0].etcd_id);
        }
        review
    }

    /// etcd checks the permissions of a branch that it does not execute.
    async fn write_refusal(&self) -> Option<String> {
        let unused = Keys(&self.endpoints.first()?.1.config.prefix).session(0);
        let never = message::txn(&[Span::one(&unused).compare(Some(-1))], &[message::delete(&unused)], &[]);
        match self.gateway()?.call("kv/txn", &never).await {
            Err(Failure::Refused(why)) => Some(why),
            _ => None,
        }
    }

    fn gateway(&self) -> Option<Gateway<'_>> {
        let (at, member) = self.usable.first()?;
        Some(Gateway::new(&self.endpoints[*at].1, member, INSPECTION_TIMEOUT))
    }

    async fn inspect_endpoint(&mut self, at: usize, health: &mut Health) {
        let (name, endpoint) = &self.endpoints[at];
        // The session logs a store that cannot be read, once it needs it.
        let _previous_ones_stay = endpoint.reload_certificates().await;
        endpoint.names[0].refresh();
        let members = match endpoint.names[0].resolved(INSPECTION_TIMEOUT).await {
            Ok(members) => members,
            Err(failure) => return health.members.push(failed(name.clone(), &failure)),
        };
        let mut found = Vec::new();
        for member in &members {
            let gateway = &mut Gateway::new(endpoint, member, INSPECTION_TIMEOUT);
            let mut one = inspect_member(gateway, member.address.to_string()).await;
            if one.failure.is_none() {
                one.is_login_unused = endpoint.is_login_unused();
                self.usable.push((at, member.clone()));
            }
            found.push((member.address.is_ipv4(), one));
        }
        // A name such as localhost has an address in each IP family, and etcd may listen on only one.
        let family =
            found.iter().map(|(is_ipv4, one)| (one.failure.is_none(), *is_ipv4)).max().unwrap_or_default().1;
        found.retain(|(is_ipv4, _)| *is_ipv4 == family);
        // A restored etcd does not respond to an earlier token.
        if found.iter().all(|(_, one)| one.failure.is_some()) {
            endpoint.token.take();
        }
        if let [(_, only)] = &mut found[..] {
            only.name.clone_from(name);
        }
        health.members.extend(found.into_iter().map(|(_, one)| one));
    }

    /// etcd's status lacks this, so it is searched for: it is the oldest revision that can still be read.
    async fn compacted_revision(&self, gateway: &mut Gateway<'_>, newest: i64) -> Result<i64, Failure> {
        let (mut gone, mut kept, known) = (0, newest, self.compacted.0.max(1));
        while kept > gone + 1 {
            // It is usually unchanged, which two reads show.
            let guess = [known, known - 1].into_iter().find(|guess| (gone + 1..kept).contains(guess));
            let revision = guess.unwrap_or(gone.midpoint(kept));
            match read::range(gateway, &self.key.with(&format!(r#","revision":"{revision}""#))).await {
                Ok(_) => kept = revision,
                Err(failure) if failure.to_string().contains("has been compacted") => gone = revision,
                Err(failure) => return Err(failure),
            }
        }
        Ok(if gone == 0 { 0 } else { kept })
    }

    /// Returns for how long the compacted revision has not changed.
    fn note_compaction(&mut self, revision: Option<i64>) -> Duration {
        if let Some(revision) = revision.filter(|revision| *revision != self.compacted.0) {
            self.compacted = (revision, self.io.now());
        }
        self.io.now().since(self.compacted.1)
    }
}

async fn inspect_member(gateway: &mut Gateway<'_>, name: String) -> MemberHealth {
    // The status comes first, because a corrupt member serves no read.
    let status = match status(gateway).await {
        Ok(status) => status,
        Err(failure) => return failed(name, &failure),
    };
    match gateway.identify().await {
        Ok(sighting) => {
            let list = survey::members(gateway).await.ok();
            let peers = list.map(|list| list.members.iter().map(|member| member.id).collect());
            MemberHealth { name, status, sighting: Some(sighting), peers, ..MemberHealth::default() }
        }
        Err(failure) => MemberHealth { status, ..failed(name, &failure) },
    }
}

fn failed(name: String, failure: &Failure) -> MemberHealth {
    let failure = match failure {
        Failure::Unavailable(why) => {
            format!("{why}. Check the scheme, host and port in etcd.endpoints, and that etcd has a quorum")
        }
        other => other.to_string(),
    };
    MemberHealth { name, failure: Some(failure), ..MemberHealth::default() }
}

/// The status has no quota before etcd 3.6, and 3.6.9 gives it only to root. etcd's pages for monitoring fill these gaps.
async fn status(gateway: &mut Gateway<'_>) -> Result<Status, Failure> {
    let mut status = match gateway.call("maintenance/status", "{}").await {
        Err(Failure::Refused(_)) => {
            let alarms = match gateway.get("/health").await {
                Ok(_) => Some(Vec::new()),
                Err(reason) => Some(alarms_in(&reason.to_string())).filter(|alarms| !alarms.is_empty()),
            };
            Status { alarms, ..Status::default() }
        }
        body => decode_status(&message::decode(&body?)?),
    };
    if status.quota_bytes.is_none()
        && let Ok(metrics) = gateway.get("/metrics").await
    {
        status = with_metrics(status, &String::from_utf8_lossy(&metrics));
    }
    Ok(status)
}

fn alarms_in(text: &str) -> Vec<&'static str> {
    Health::ALARMS.into_iter().filter(|alarm| text.contains(alarm)).collect()
}

/// A size, which Prometheus's format may give with an exponent. A disabled quota is negative.
fn size(text: &str) -> Option<u64> {
    text.trim().parse::<f64>().ok().filter(|size| size.is_finite() && *size >= 1.0).map(|size| size as u64)
}

fn decode_status(json: &Value) -> Status {
    let [size_bytes, in_use_bytes, quota_bytes] =
        ["dbSize", "dbSizeInUse", "dbSizeQuota"].map(|name| size(json[name].as_str()?));
    let version = json["version"].as_str().map(str::to_owned);
    let alarms = version.is_some().then(|| alarms_in(&json["errors"].to_string()));
    Status { version, size_bytes, in_use_bytes, quota_bytes, alarms }
}

fn with_metrics(status: Status, metrics: &str) -> Status {
    let after = |start: &str| metrics.lines().find_map(|line| line.strip_prefix(start));
    let version = after("etcd_server_version{server_version=\"").and_then(|rest| rest.split('"').next());
    Status {
        version: status.version.or(version.map(str::to_owned)),
        size_bytes: status.size_bytes.or_else(|| size(after("etcd_mvcc_db_total_size_in_bytes ")?)),
        in_use_bytes: status
            .in_use_bytes
            .or_else(|| size(after("etcd_mvcc_db_total_size_in_use_in_bytes ")?)),
        quota_bytes: after("etcd_server_quota_backend_bytes ").and_then(size),
        alarms: status.alarms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_etcd_does_not_report_stays_unknown() {
        assert_eq!(with_metrics(decode_status(&serde_json::json!([1])), "<html>"), Status::default());
        let quota = |value| {
            with_metrics(Status::default(), &format!("etcd_server_quota_backend_bytes {value}\n")).quota_bytes
        };
        assert_eq!(["2.147483648e+09", "-1", "0", "+Inf"].map(quota), [Some(2 << 30), None, None, None]);
    }
}
