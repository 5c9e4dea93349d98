//! Tries what a broker loads at its start, with the new file. The old file no longer starts when a broker would find out.

use std::net::TcpListener;

use thalweg_config::{BrokerConfig, ControllerListener, StoredListeners};
use thalweg_controller::tools::Export;
use thalweg_net::Connector;
use thalweg_startup::Setup;
use thalweg_tiered::service::SharedTier;

use super::admission;
use super::continuity::effective;
use super::place::{self, Place};
use crate::finding::Finding::{self, Advice, Fault};

/// The broker of the two files.
pub(super) struct Broker<'a> {
    pub from: &'a BrokerConfig,
    pub to: &'a BrokerConfig,
    pub id: Option<i32>,
    /// Whether it is the only one. Then its files are on this machine, and no other broker can stand in for it.
    pub is_only: bool,
}

pub(super) fn check(export: &Export, broker: &Broker<'_>, target: &Place) -> Vec<Finding> {
    let Broker { to, id, is_only, .. } = *broker;
    let severity = if is_only && !target.may_run_kafka(to) { Fault } else { Advice };
    let refusal = |error: String| severity(format!("Thalweg would not start with the new file: {error}"));
    let mut findings = Vec::from_iter(other_errors(broker).into_iter().map(refusal));
    if is_only && matches!(target, Place::Store(_)) && !to.cluster.is_controller_eligible {
        findings.push(Fault(
            "the cluster would have no controller. Remove cluster.controller.enable=false from the new file"
                .to_owned(),
        ));
    }
    let stored = match to.applies_stored_listeners && !matches!(target, Place::Kraft(_)) {
        true => StoredListeners::of(to, &effective(export, to, id).stored()),
        false => StoredListeners::default(),
    };
    let resolved = stored.resolve(to);
    match (Setup::build(to, stored, !matches!(target, Place::Standalone), None), resolved) {
        (Err(error), _) => findings.push(refusal(error.to_string())),
        (Ok(setup), Ok(config)) if !matches!(target, Place::Standalone) => {
            findings.extend(admission::check(export, &config, &setup, target));
        }
        _ => {}
    }
    findings
}

/// The errors that do not depend on the metadata.
fn other_errors(Broker { from, to, .. }: &Broker<'_>) -> Vec<String> {
    let mut errors =
        Vec::from_iter(to.io_driver.select().err().map(|error| error.with_alternative().to_string()));
    errors.extend(to.tiered.config().and_then(|store| SharedTier::open(store).err()));
    if place::is_only_broker(to) {
        let connector = ControllerListener::resolve(&to.properties)
            .map_err(Into::into)
            .and_then(Connector::to_controllers);
        errors.extend(connector.err().map(|error| error.to_string()));
    }
    // The tool may run in another container than the broker, which has shown that it has its old addresses.
    for listener in
        to.listeners.iter().filter(|new| from.listeners.iter().all(|old| old.bind.ip() != new.bind.ip()))
    {
        let error = TcpListener::bind((listener.bind.ip(), 0)).err();
        errors.extend(
            error.map(|error| {
                format!("listener {} cannot listen on {}: {error}", listener.name, listener.bind)
            }),
        );
    }
    errors
}
