//! Checks a broker's etcd, and changes nothing in it.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use thalweg_config::EtcdConfig;
use thalweg_engine_core::io::DriverChoice;
use thalweg_etcd::{Health, Inspector, MemberHealth};
use thalweg_lifecycle::{FatalError, with_reactor};

use super::Finding::{self, Advice, Fault, Good, Unknown};
use super::size;
use crate::bounds::{DOCTOR_CLUSTER_WAIT, DOCTOR_METRICS_BYTES_MAX};

/// The findings, and whether no member can be used.
pub(super) fn check(config: &EtcdConfig) -> (Vec<Finding>, bool) {
    let (health, write_refusal) = match inspect(config) {
        Ok(inspected) => inspected,
        Err(error) => return (vec![Unknown(format!("etcd was not checked: {error}"))], false),
    };
    let mut findings = Vec::from_iter(health.faults().into_iter().map(Fault));
    findings.extend(write_refusal.map(|why| Fault(format!("etcd would refuse the broker's writes: {why}"))));
    findings.extend(health.warnings().into_iter().map(Advice));
    if health.is_up() {
        let usable = health.members.iter().filter(|member| member.failure.is_none());
        findings.extend(usable.flat_map(|member| [check_version(member), check_database(member)]));
        findings.extend([check_compaction(&health), check_prefix(&health, &config.prefix)]);
    }
    (findings, !health.is_up())
}

fn inspect(config: &EtcdConfig) -> Result<(Health, Option<String>), FatalError> {
    with_reactor(DriverChoice::Epoll, async |io| {
        let mut inspector = Inspector::new(io, config).map_err(FatalError::new)?;
        Ok((inspector.inspect().await, inspector.write_refusal().await))
    })
}

fn check_version(MemberHealth { name, status, .. }: &MemberHealth) -> Finding {
    let version = status.version.as_deref().unwrap_or_default();
    let numbers: Vec<u32> = version.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    let found = format!("etcd at {name} has version {version}");
    match numbers.first_chunk() {
        None => Unknown(format!("etcd at {name} does not report its version. It must be 3.4 or newer")),
        Some(numbers) if *numbers < [3, 4, 0] => Fault(format!("{found}. Upgrade it to 3.4 or newer")),
        Some(numbers) if *numbers < [3, 6, 9] => Advice(format!(
            "{found}. Upgrade it to 3.7 or newer: before 3.6.9 a member may serve a stale read after a pause"
        )),
        Some(_) => Good(found),
    }
}

fn check_database(MemberHealth { name, status, .. }: &MemberHealth) -> Finding {
    let Some((bytes, alarms)) = status.size_bytes.zip(status.alarms.as_ref()) else {
        return Unknown(format!(
            "etcd at {name} does not report its size or its alarms. Run etcdctl endpoint status as etcd's root user"
        ));
    };
    let found = format!("etcd at {name} has a database of {}", size(bytes));
    match status.quota_bytes.map(size) {
        Some(quota) if alarms.is_empty() => Good(format!("{found}, a quota of {quota}, and no alarm")),
        Some(quota) => Advice(format!("{found}, and a quota of {quota} (--quota-backend-bytes)")),
        None => {
            Advice(format!("{found}, and reports no quota. Compare that size with its --quota-backend-bytes"))
        }
    }
}

fn check_compaction(health: &Health) -> Finding {
    match health.history() {
        None => Unknown("etcd has not responded to the reads that find its last compaction".to_owned()),
        Some(history) if health.compacted_revision == Some(0) => Advice(format!(
            "{history}. Check that it runs with --auto-compaction-retention=1h, which first compacts after an hour"
        )),
        Some(history) => Good(history),
    }
}

fn check_prefix(health: &Health, prefix: &str) -> Finding {
    match health.has_cluster {
        true => Good(format!("etcd holds a cluster at etcd.prefix={prefix}")),
        false => Advice(format!(
            "etcd holds no cluster at etcd.prefix={prefix}, so a new broker would create one. To join a cluster, use the \
             etcd.endpoints and etcd.prefix of its brokers"
        )),
    }
}

/// Asks the running broker at its `metrics.listener`, because only it knows what etcd held before a restore.
pub(super) fn check_running_broker((host, port): &(String, u16)) -> Option<Finding> {
    let scrape = || {
        let mut stream = TcpStream::connect((if host.is_empty() { "localhost" } else { host }, *port))?;
        stream.set_read_timeout(Some(DOCTOR_CLUSTER_WAIT))?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        io::read_to_string(stream.take(DOCTOR_METRICS_BYTES_MAX))
    };
    match scrape() {
        Ok(metrics) => metrics.contains("\nthalweg_etcd_refused 1\n").then(|| {
            Fault("the running broker refuses its etcd, which was restored or lacks its cluster. Its log names the fix".to_owned())
        }),
        Err(error) => Some(Advice(format!(
            "cannot ask the running broker at metrics.listener whether it accepts its etcd: {error}. See its log"
        ))),
    }
}
