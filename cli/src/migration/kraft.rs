//! The reader and the writer of KRaft controllers.
//!
//! The first active controller writes its bootstrap records to the metadata log in one transaction, as it does the users of
//! `kafka-storage.sh format --add-scram`. So any controller from 3.9 on will do, without the migration mode that only Kafka 3 has (KIP-866).

use std::io::Write;

use thalweg_config::BrokerConfig;
use thalweg_metadata::{METADATA_LOG, MetadataImage};

use super::bootstrap::Bootstrap;
use super::conversion::Conversion;
use super::place::Controller;
use super::plan::Plan;
use super::{about, readiness, verification};
use crate::backup::handover;
use crate::backup::standalone::StoredBroker;
use crate::client::Client;
use crate::controller_config::ControllerConfig;
use crate::failure::Failure;
use crate::finding::{self, Finding};
use crate::options::Parsed;
use crate::session;

/// The metadata of the stopped controller of this broker.
pub(super) fn read(controller: Option<&Controller>, broker: &StoredBroker) -> Result<MetadataImage, Failure> {
    let Some(Controller { config, file }) = controller else {
        return Err(Failure::usage(
            "Stop the broker's controller, and name its file with --controller-config.",
        ));
    };
    let log = config.directory.join(METADATA_LOG);
    if config.get("controller.quorum.voters").is_some_and(|voters| voters.contains(',')) {
        return Err(about(
            file,
            "controller.quorum.voters names several controllers, and only a single one can be read",
        ));
    }
    if config.meta_properties()?.cluster_id.as_ref() != Some(&broker.cluster_id) || handover::is_retired(&log)
    {
        return Err(about(
            file,
            "the controller is retired, or of another cluster. Name the files that were used last",
        ));
    }
    thalweg_kraft::offline::replay(&log, &broker.image).map_err(|why| about(log.display(), why))
}

/// Reports the plan, and writes the controller's bootstrap records if it `executes`. Returns whether it has.
pub(super) fn stage(
    plan: &mut Plan,
    broker: &BrokerConfig,
    Controller { config, file }: &Controller,
    executes: bool,
    out: &mut dyn Write,
) -> Result<bool, Failure> {
    let Plan { export, findings, .. } = plan;
    let (conversion, id) = (Conversion::of(export, &broker.password_encoder), &export.cluster_id);
    let is_shared = |dir: &std::path::PathBuf| {
        dir.canonicalize().is_ok_and(|dir| config.directory.canonicalize().ok() == Some(dir))
    };
    let bootstrap = match plan.broker.is_some() && broker.log_dirs.iter().any(is_shared) {
        true => Err(format!(
            "the controller needs a new directory outside the broker's log.dirs. Set metadata.log.dir in {file}"
        )),
        false => Bootstrap::read(config, id),
    };
    findings.extend(conversion.findings);
    findings.extend(readiness::of_settings(export, broker, config));
    // An outstanding step is only advice in a dry run.
    let pending = if executes { Finding::Fault } else { Finding::Advice };
    match &bootstrap {
        Ok(Some(bootstrap)) => findings.extend(readiness::of_features(export, bootstrap)),
        Ok(None) => findings.push(pending(format_advice(config, file, id))),
        Err(why) => findings.push(Finding::Fault(why.clone())),
    }
    finding::report(findings, out)?;
    let (true, Ok(Some(bootstrap))) = (executes, bootstrap) else { return Ok(false) };
    bootstrap.write(&conversion.records).map_err(Failure::message)?;
    writeln!(out, "Wrote {} records to {}.", conversion.records.len(), bootstrap.path.display())?;
    Ok(true)
}

/// How to format the controller of `file`.
pub(super) fn format_advice(config: &ControllerConfig, file: &str, id: &str) -> String {
    let command = match config.is_combined() {
        true => {
            format!("Kafka's kafka-storage.sh format --ignore-formatted --cluster-id {id} --config {file}")
        }
        false => format!("CLUSTER_ID={id} kafka-controller-start.sh -format {file}"),
    };
    let directory = config.directory.display();
    match config.has_static_quorum() {
        true => format!("{directory} is not formatted. Run: {command}"),
        // A second controller with --standalone would found a second quorum.
        false => format!(
            "{directory} is not formatted. Format only this controller, and add any others after the migration. Run: {command} --standalone"
        ),
    }
}

/// Compares the running controllers with the plan, and adds the plan's faults.
pub(super) fn verify(plan: &Plan, broker: &BrokerConfig, options: &Parsed) -> Result<Vec<Finding>, Failure> {
    let conversion = Conversion::of(&plan.export, &broker.password_encoder);
    let controllers = options.value("bootstrap-controller")?.unwrap_or_default();
    let mut client = Client::for_controllers(controllers, session::settings(options)?)?;
    let mut findings = verification::compare(&mut client, &plan.export.cluster_id, &conversion)?;
    let others = plan.findings.iter().chain(&conversion.findings);
    findings.extend(others.filter(|one| matches!(one, Finding::Fault(_))).cloned());
    Ok(findings)
}
