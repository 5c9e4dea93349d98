//! Checks whether a broker would start, with the code that the server runs before recovery.

use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;

use thalweg_config::{BrokerConfig, Listener};
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_lifecycle::StopRequest;
use thalweg_metadata::MetadataImage;
use thalweg_startup::{Configuration, DryRun, dry_run, retention};

use super::Finding::{self, Advice, Fault, Good, Unknown};
use super::{certificates, etcd, stored_listeners};
use crate::backup::standalone::stopped_metadata;
use crate::bounds::DOCTOR_CLUSTER_WAIT;
use crate::finding::listed;
use crate::member_disks;

pub(super) fn refusal(error: impl std::fmt::Display) -> Finding {
    Fault(format!("the broker would not start: {error}"))
}

/// Without `asks_cluster`, the checks that wait for the cluster are left out.
pub(super) fn check(configuration: &Configuration, asks_cluster: bool) -> Vec<Finding> {
    let stop = StopRequest::default();
    if !asks_cluster {
        stop.request("an unusable metadata store");
    }
    let (done, is_done) = mpsc::channel::<()>();
    let deadline = stop.clone();
    let timer = thread::Builder::new().spawn(move || {
        if is_done.recv_timeout(DOCTOR_CLUSTER_WAIT) == Err(RecvTimeoutError::Timeout) {
            deadline.request("a timeout");
        }
    });
    if let Err(error) = timer {
        return vec![Unknown(format!(
            "the start was not checked, because no thread can be started: {error}"
        ))];
    }
    let outcome = dry_run(configuration, CONTROL_PLANES, &stop);
    drop(done);
    let config = &configuration.config;
    let runs_on_etcd =
        config.cluster.etcd_in_use().is_some() && outcome.as_ref().is_ok_and(|start| start.is_running);
    let has_asked_as_member = outcome.as_ref().is_ok_and(|start| start.is_member) && !stop.is_requested();
    let mut stored = outcome.as_ref().ok().and_then(|start| start.stored.clone());
    // A start reads the metadata of restored directories only after recovery, so the dry run has not seen it.
    let is_stopped_standalone = outcome.as_ref().is_ok_and(|start| !start.is_member && !start.is_running);
    let image = is_stopped_standalone.then(|| stopped_metadata(&config.log_dirs)).flatten();
    let settings = has_asked_as_member.then(|| stored_listeners::read(config));
    let applied = match settings.or_else(|| Some(Ok(image.as_ref()?.config.stored()))) {
        Some(Ok(settings)) => stored_listeners::apply(config, stored.insert(settings), has_asked_as_member),
        Some(Err(error)) => Err(Unknown(format!("the stored listener settings were not checked: {error}"))),
        None => Ok(None),
    };
    let unenforced =
        outcome.as_ref().ok().zip(image).and_then(|(start, image)| check_acls(start, config, &image));
    let mut findings = match outcome {
        Ok(_) if matches!(applied, Err(Fault(_))) || matches!(unenforced, Some(Fault(_))) => Vec::new(),
        Ok(start) => accepted(&start),
        Err(error) => vec![match configuration.origins.mentioned_in(&error.to_string()) {
            Some(variables) => refusal(format!("{error} (see {variables})")),
            None => refusal(error),
        }],
    };
    findings.extend(match applied {
        Ok(applied) => certificates::of_listeners(applied.as_ref().unwrap_or(config)),
        Err(finding) => vec![finding],
    });
    findings.extend(unenforced);
    if let Some(stored) = stored {
        let broker = config.broker_id.map_or("ID".to_owned(), |id| id.to_string());
        let config = config.with_stored_dynamic(stored, |_, _| {});
        findings.extend(retention::suspended(&config, broker).into_iter().map(Advice));
    }
    if has_asked_as_member {
        match member_disks::warnings(config) {
            Ok(warnings) => findings.extend(warnings.into_iter().map(Advice)),
            Err(error) => findings.push(Unknown(format!(
                "the log directories were not compared with the metadata store: {error}"
            ))),
        }
    }
    if asks_cluster && stop.is_requested() {
        findings.push(Advice(format!(
            "the cluster has not confirmed within {DOCTOR_CLUSTER_WAIT:?} that this broker may join, and the broker would wait \
             for that. Check that etcd, ZooKeeper or the controllers run, and that no other broker has this id"
        )));
    }
    findings.extend(
        config
            .metrics
            .listener
            .as_ref()
            .filter(|_| runs_on_etcd)
            .and_then(|at| etcd::check_running_broker(at, asks_cluster)),
    );
    findings.extend(configuration.warnings.iter().cloned().map(Advice));
    if !configuration.ignored_variables.is_empty() {
        findings.push(Advice(format!(
            "the variables {} are ignored. Add --from-env if the broker starts with it, as in the container image",
            listed(&configuration.ignored_variables)
        )));
    }
    findings
}

fn check_acls(start: &DryRun, config: &BrokerConfig, image: &MetadataImage) -> Option<Finding> {
    const OPEN: &str = "ACLs are stored, but authorizer.class.name is not set, so every client could do everything. Set it, or set it \
                        to an empty value if that is intended";
    let is_open = config.omits_authorizer() && image.acls().iter().next().is_some();
    is_open.then(|| if start.expects_authorizer { refusal(OPEN) } else { Advice(OPEN.to_owned()) })
}

fn accepted(start: &DryRun) -> Vec<Finding> {
    let listeners = match &start.listeners {
        Ok(listeners) => listeners,
        Err(error) => {
            return vec![Unknown(format!(
                "the broker starts only if its dynamic listener settings override this error: {error}"
            ))];
        }
    };
    let mut findings =
        Vec::from_iter(listeners.iter().filter_map(|one| check_address(one, start.is_running)));
    if !findings.iter().any(|finding| matches!(finding, Fault(_))) {
        let mode = if start.is_member { "a cluster member" } else { "a standalone broker" };
        let when = if start.is_running { ", once the running one has stopped" } else { "" };
        findings.push(Good(format!("the settings and log directories allow {mode} to start{when}")));
    }
    findings
}

/// An address that this machine lacks is a fault. Whether a port is free depends on the moment and on the user.
fn check_address(listener: &Listener, is_running: bool) -> Option<Finding> {
    let address = listener.address();
    let describe = |error| format!("listener {}: cannot listen on {address}: {error}", listener.name);
    if let Err(error) = TcpListener::bind(SocketAddr::new(address.ip(), 0)) {
        return Some(refusal(describe(error)));
    }
    if is_running {
        return None;
    }
    TcpListener::bind(address).err().map(|error| Advice(describe(error)))
}
