//! Checks a broker's etcd, and changes nothing in it.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use thalweg_config::EtcdConfig;
use thalweg_engine_core::io::DriverChoice;
use thalweg_etcd::{Health, Inspector, MemberHealth, Review};
use thalweg_lifecycle::{FatalError, with_reactor};

use super::Finding::{self, Advice, Fault, Good, Unknown};
use super::certificates::check_expiry;
use super::size;
use crate::bounds::{DOCTOR_CLUSTER_WAIT, DOCTOR_INSPECTION_WAIT, DOCTOR_METRICS_BYTES_MAX};

/// The findings, and whether no member can be used.
pub(super) fn check(config: &EtcdConfig) -> (Vec<Finding>, bool) {
    let (health, review) = match inspect(config) {
        Ok(inspected) => inspected,
        Err(error) => return (vec![Unknown(format!("etcd was not checked: {error}"))], false),
    };
    let mut findings = Vec::from_iter(health.faults().into_iter().map(Fault));
    findings.extend(
        review.write_refusal.iter().map(|why| Fault(format!("etcd would refuse the broker's writes: {why}"))),
    );
    findings.extend(health.warnings().into_iter().map(Advice));
    let renewal = "Renew it in the same file, which is read again for the next connection. If the brokers are locked out, renew it \
        for all of them at once, because the first one that returns takes over every partition";
    findings.extend(review.certificates.iter().map(|certificate| check_expiry(certificate, renewal)));
    if health.is_up() && health.minority().is_none() {
        findings.extend(check_members(&review));
        findings.extend(check_access(config, &health, &review));
        let usable = health.members.iter().filter(|member| member.failure.is_none());
        findings.extend(usable.flat_map(|member| [check_version(member), check_database(member)]));
        findings.extend([check_compaction(&health), check_prefix(&health, &config.prefix)]);
    }
    (findings, !health.is_up() || health.minority().is_some())
}

fn inspect(config: &EtcdConfig) -> Result<(Health, Review), FatalError> {
    with_reactor(DriverChoice::Epoll, async |io| {
        let mut inspector = Inspector::new(io, config).map_err(FatalError::new)?;
        Ok((inspector.inspect().await, inspector.review().await))
    })
}

fn check_members(review: &Review) -> Vec<Finding> {
    let mut findings = Vec::from_iter(review.voters.map(|voters| match voters {
        1 => Advice(
            "etcd has a single member. While it is down no partition fails over and no broker starts, and the metadata is lost \
             with its disk. Add two members as in docs/etcd.md, and take snapshots"
                .to_owned(),
        ),
        2 => Advice("etcd has two voting members, and stops if either fails. Add a third as in docs/etcd.md".to_owned()),
        _ => Good(format!("etcd has {voters} voting members")),
    }));
    findings.extend(review.learners.iter().map(|id| {
        Advice(format!(
            "etcd's member {id:x} is a learner, which does not count for the quorum. Once it has caught up, run etcdctl member \
             promote {id:x}"
        ))
    }));
    findings.extend(review.balances_over_strays.then(|| {
        Fault(
            "the address in etcd.endpoints leads to members of different etcd clusters. Ask each with etcdctl member list, stop \
             the stray one, and replace it as in docs/etcd.md"
                .to_owned(),
        )
    }));
    findings
}

/// A client certificate does not count as a login, because nothing shows whether etcd requires it.
fn check_access(config: &EtcdConfig, health: &Health, review: &Review) -> Vec<Finding> {
    let is_login_unused = health.members.iter().any(|member| member.is_login_unused);
    let has_login = config.login.is_some() && !is_login_unused;
    let has_certificate = config.tls.as_ref().is_some_and(|tls| tls.keystore.is_some());
    let mut advice = Vec::new();
    if review.holds_secrets && !has_login {
        let who = if has_certificate { "has a client certificate that it accepts" } else { "reaches it" };
        advice.push(format!(
            "etcd holds ACLs or the credentials of users, and requires no login, so anyone who {who} can change them. Introduce \
             a login as in docs/etcd.md"
        ));
    }
    if config.tls.is_none() && (review.holds_secrets || config.login.is_some()) {
        advice.push(
            "the connection to etcd has no TLS, so passwords, ACLs and the credentials of users can be read on the network. Give \
             etcd https client URLs as in docs/etcd.md"
                .to_owned(),
        );
    }
    if is_login_unused && review.certificates.iter().any(|one| one.names_a_user) {
        advice.push(
            "the certificate in etcd.ssl.keystore.location has a common name, which etcd's gateway refuses once authentication \
             is enabled. Issue one without it before you run etcdctl auth enable"
                .to_owned(),
        );
    }
    advice.into_iter().map(Advice).collect()
}

/// The first release of each series in which a member serves no stale read after a pause (etcd#20418).
const STALE_READ_FIXES: [[u32; 3]; 3] = [[3, 4, 42], [3, 5, 28], [3, 6, 9]];

fn check_version(MemberHealth { name, status, .. }: &MemberHealth) -> Finding {
    let version = status.version.as_deref().unwrap_or_default();
    let numbers: Vec<u32> = version.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    let found = format!("etcd at {name} has version {version}");
    match numbers.first_chunk() {
        None => Unknown(format!("etcd at {name} does not report its version. It must be 3.4 or newer")),
        Some(numbers) if *numbers < [3, 4, 0] => Fault(format!("{found}. Upgrade it to 3.4 or newer")),
        Some(numbers) => {
            match STALE_READ_FIXES.iter().find(|fix| fix[..2] == numbers[..2] && numbers < fix) {
                Some([major, minor, patch]) => Advice(format!(
                    "{found}. Upgrade it to {major}.{minor}.{patch} or newer: before that a member may serve a stale read after a pause"
                )),
                None => Good(found),
            }
        }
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

/// Asks the running broker at its `metrics.listener`, because only it knows what etcd held before a restore, and it has the settings
/// of its start. `is_usable` is whether those in the file work.
pub(super) fn check_running_broker((host, port): &(String, u16), is_usable: bool) -> Option<Finding> {
    let get = |path: &str| {
        let mut stream = TcpStream::connect((if host.is_empty() { "localhost" } else { host }, *port))?;
        stream.set_read_timeout(Some(DOCTOR_CLUSTER_WAIT))?;
        stream.write_all(
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes(),
        )?;
        io::read_to_string(stream.take(DOCTOR_METRICS_BYTES_MAX))
    };
    let scrape = || get("/metrics");
    // The broker's last inspection may be from before etcd has returned.
    let (mut scraped, began) = (scrape(), Instant::now());
    while is_usable && scraped.as_deref().is_ok_and(is_locked_out) && began.elapsed() < DOCTOR_INSPECTION_WAIT
    {
        std::thread::sleep(Duration::from_millis(500));
        scraped = scrape();
    }
    match scraped {
        Ok(metrics) => check_metrics(&metrics, is_usable).or_else(|| check_readiness(&get("/readyz").ok()?)),
        Err(error) => Some(Advice(format!(
            "cannot ask the running broker at metrics.listener whether it accepts its etcd: {error}. See its log"
        ))),
    }
}

/// Only advice, because a broker that is starting is not ready either.
fn check_readiness(response: &str) -> Option<Finding> {
    let (head, reason) = response.split_once("\r\n\r\n")?;
    let reason = reason.lines().next().unwrap_or_default().replace(char::is_control, " ");
    head.starts_with("HTTP/1.1 503")
        .then(|| Advice(format!("the running broker is not ready: {reason}. Its log has the details")))
}

fn is_locked_out(metrics: &str) -> bool {
    let members = Vec::from_iter(metrics.lines().filter(|line| line.starts_with("thalweg_etcd_up{")));
    !members.is_empty() && members.iter().all(|line| line.ends_with(" 0"))
}

fn check_metrics(metrics: &str, is_usable: bool) -> Option<Finding> {
    if metrics.contains("\nthalweg_etcd_refused 1\n") {
        let fault = "the running broker refuses its etcd, which was restored or lacks its cluster. Its log names the fix";
        return Some(Fault(fault.to_owned()));
    }
    (is_usable && is_locked_out(metrics)).then(|| {
        Fault(
            "the running broker can use no member of etcd, although these settings work. It keeps the login and the endpoints of \
             its start. If its password was changed in etcd, set the old one again there and in this file, which lets all brokers \
             back in at once. Then change it as in docs/etcd.md. Otherwise its log says why"
                .to_owned(),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_release_without_the_fix_of_stale_reads_gets_advice() {
        let is_good = |version: &str| {
            let mut member = MemberHealth::default();
            member.status.version = Some(version.to_owned());
            matches!(check_version(&member), Good(_))
        };
        assert_eq!(["3.4.42", "3.5.28", "3.6.9", "3.7.0-rc.1"].map(is_good), [true; 4]);
        assert_eq!(["3.3.99", "3.4.41", "3.5.27", "3.6.8"].map(is_good), [false; 4]);
    }

    #[test]
    fn a_running_broker_that_is_not_ready_is_reported_with_its_reason() {
        let found = check_readiness("HTTP/1.1 503 Service Unavailable\r\nA: b\r\n\r\nno controller\n");
        assert!(matches!(found, Some(Advice(text)) if text.contains("not ready: no controller.")));
        assert!(check_readiness("HTTP/1.1 200 OK\r\n\r\nok\n").is_none());
    }

    #[test]
    fn a_running_broker_is_locked_out_only_if_it_can_use_no_member() {
        let is_fault = |values: &[u8]| {
            let lines = values.iter().map(|up| format!("thalweg_etcd_up{{member=\"a\"}} {up}\n"));
            check_metrics(&String::from_iter(lines), true).is_some()
        };
        assert_eq!([&[][..], &[0, 1], &[0, 0]].map(is_fault), [false, false, true]);
    }
}
