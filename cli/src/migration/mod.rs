//! `thalweg migrate-to-kraft`: gives the metadata of a ZooKeeper cluster or a standalone broker to KRaft controllers that have not started yet.
//!
//! ```text
//! ZooKeeper  -> Export -> conversion -> records -> bootstrap     --execute: into the controller's directory
//! standalone -/                                 -> verification  --verify: compared with the running controller's log
//! ```
//!
//! The first active controller writes its bootstrap records to the metadata log in one transaction, as it does the users of
//! `kafka-storage.sh format --add-scram`. So any controller from 3.9 on will do, without the migration mode that only Kafka 3 has (KIP-866).
//!
//! Invariants: ZooKeeper and the brokers' directories are never written. Nothing is written while a broker runs, after a fault, or
//! into the directory of a controller that has run. No secret is printed.

mod bootstrap;
mod conversion;
mod readiness;
mod standalone;
#[cfg(test)]
mod tests;
mod verification;
pub mod zookeeper_settings;

use std::io::Write;
use std::time::Duration;

use thalweg_config::{BrokerConfig, ConnectString, resolve_file};
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::reactor::Io;
use thalweg_zookeeper::tools::{ConfigSession, Export, StoreAddress};

use self::bootstrap::Bootstrap;
use self::conversion::Conversion;
use crate::bounds::{EXPORT_MS_MAX, ZOOKEEPER_MS_MAX};
use crate::client::Client;
use crate::controller_config::ControllerConfig;
use crate::failure::Failure;
use crate::finding::{self, Finding};
use crate::options::{HELP, Parsed, Spec, VERSION, flag, text};
use crate::tool::Tool;
use crate::{backup, broker_config, java, session};

pub const TOOL: Tool = Tool {
    name: "migrate-to-kraft",
    summary: "Copies the metadata of a ZooKeeper cluster or a standalone broker to new KRaft controllers. Without --execute or --verify, it only checks.",
    on_nothing: None,
    spec: &SPEC,
    run,
};

const SPEC: Spec = Spec {
    options: &[
        text("config", "FILE", "REQUIRED: the properties file with which a broker has run so far."),
        broker_config::FROM_ENV,
        broker_config::OVERRIDE,
        text("controller-config", "FILE", "The properties file of the new controller on this machine."),
        flag(
            "execute",
            "Write the metadata into the controller's formatted directory. All brokers must be stopped.",
        ),
        flag(
            "verify",
            "Compare the running controllers' metadata with the original, before the brokers start.",
        ),
        text("bootstrap-controller", "HOST:PORT", "With --verify: the controllers, comma-separated."),
        text(
            "command-config",
            "FILE",
            "With --verify: a client properties file for the controllers' listener.",
        ),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    options.exclude("verify", &["execute", "controller-config"])?;
    options.exclude("controller-config", &["bootstrap-controller", "command-config"])?;
    options.require(&[
        "config",
        if options.has("verify") { "bootstrap-controller" } else { "controller-config" },
    ])?;
    broker_config::report_ignored_variables(options);
    let broker = broker_settings(options)?;
    let (export, conversion) = convert(&broker)?;
    if options.has("verify") {
        verify(options, &export, &conversion, out)
    } else {
        prepare(options, &broker, &export, &conversion, out)
    }
}

fn convert(broker: &BrokerConfig) -> Result<(Export, Conversion), Failure> {
    if !backup::standalone::is_in(&broker.log_dirs) || broker.cluster.mode == "zookeeper" {
        let export = export(broker)?;
        let conversion = Conversion::of(&export, &broker.password_encoder);
        return Ok((export, conversion));
    }
    let stored = backup::standalone::read(&broker.log_dirs)?;
    let (mut export, mut findings) = standalone::export(&stored, broker);
    findings.extend(standalone::adapt_to_kraft(&mut export, &stored, broker));
    let mut conversion = Conversion::of(&export, &broker.password_encoder);
    conversion.findings.extend(findings);
    conversion.is_standalone = true;
    Ok((export, conversion))
}

/// Runs the checks, and writes the bootstrap records if `--execute` is given.
fn prepare(
    options: &Parsed,
    broker: &BrokerConfig,
    export: &Export,
    conversion: &Conversion,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let file = options.value("controller-config")?.unwrap_or_default();
    let controller = ControllerConfig::new(java::properties(file).map_err(|error| about(file, error))?)?;
    let bootstrap = Bootstrap::read(&controller, &export.cluster_id);
    // An outstanding step is only advice in a dry run, and a fault with `--execute`.
    let pending = if options.has("execute") { Finding::Fault } else { Finding::Advice };
    let mut findings =
        vec![Finding::Good(format!("cluster {} has {}", export.cluster_id, conversion.summary()))];
    findings.extend(conversion.findings.iter().cloned());
    findings.extend(readiness::of_settings(export, broker, &controller));
    findings.extend(readiness::running_brokers(export).map(pending));
    match &bootstrap {
        Ok(Some(bootstrap)) => findings.extend(readiness::of_features(export, bootstrap)),
        Ok(None) => findings.push(pending(format!(
            "{} is not formatted. Run: CLUSTER_ID={} kafka-controller-start.sh -format {file}",
            controller.directory.display(),
            export.cluster_id
        ))),
        Err(why) => findings.push(Finding::Fault(why.clone())),
    }
    finding::report(&findings, out)?;
    let (true, Ok(Some(bootstrap))) = (options.has("execute"), bootstrap) else {
        return Ok(writeln!(
            out,
            "Nothing was changed. Once the brokers are stopped, run this command with --execute."
        )?);
    };
    bootstrap.write(&conversion.records).map_err(Failure::message)?;
    Ok(writeln!(
        out,
        "Wrote {} records to {}.\nRun this command for every other initial controller. Then start the controllers, and run --verify.\n\
         {} is unchanged: until a broker starts under KRaft, you can go back by starting the brokers as before.",
        conversion.records.len(),
        bootstrap.path.display(),
        conversion.source()
    )?)
}

fn verify(
    options: &Parsed,
    export: &Export,
    conversion: &Conversion,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let controllers = options.value("bootstrap-controller")?.unwrap_or_default();
    let mut client = Client::for_controllers(controllers, session::settings(options)?)?;
    let mut findings = verification::compare(&mut client, &export.cluster_id, conversion)?;
    findings.extend(conversion.findings.iter().filter(|one| matches!(one, Finding::Fault(_))).cloned());
    findings.extend(readiness::running_brokers(export).map(Finding::Fault));
    finding::report(&findings, out)?;
    let next = match conversion.is_standalone {
        true => {
            "Move __cluster_metadata-0 out of the broker's log.dirs, and start it with process.roles=broker."
        }
        false => {
            "Start all brokers with process.roles=broker. From then on, they cannot return to ZooKeeper."
        }
    };
    Ok(writeln!(out, "{next}")?)
}

fn about(subject: &str, error: impl std::fmt::Display) -> Failure {
    Failure::message(format!("{subject}: {error}"))
}

/// No control plane checks the settings, since the file may be half-way between two of them.
fn broker_settings(options: &Parsed) -> Result<BrokerConfig, Failure> {
    let sources = broker_config::required_sources(options)?;
    let (properties, _) = sources.properties().map_err(|error| Failure::message(error.to_string()))?;
    Ok(resolve_file(properties, 1).map_err(|error| about(&sources.name(), error))?.0)
}

fn export(broker: &BrokerConfig) -> Result<Export, Failure> {
    let Some(address) = &broker.cluster.zookeeper_connect else {
        return Err(Failure::message(
            "--config has no zookeeper.connect, and its log.dirs are not those of a standalone broker. Name the file with which a broker has run so far.",
        ));
    };
    let failed = |error: &dyn std::fmt::Display| about(&format!("ZooKeeper at {address}"), error);
    let servers = ConnectString::parse(address).map_err(|error| failed(&error))?;
    let io = Io::new(DriverChoice::Epoll.open().map_err(|error| failed(&error))?);
    let outcome = io.block_on(async {
        let session = ConfigSession::start(&io, &StoreAddress::ZooKeeper(servers), &broker.cluster)?;
        let late =
            |_| failed(&format!("timed out: {}", session.last_failure().as_deref().unwrap_or("no response")));
        let timeout = broker.cluster.connection_timeout.unwrap_or(Duration::from_millis(ZOOKEEPER_MS_MAX));
        io.timeout(timeout, session.connected()).await.map_err(late)??;
        let export =
            io.timeout(Duration::from_millis(EXPORT_MS_MAX), session.export()).await.map_err(late)?;
        session.close().await;
        export?.ok_or_else(|| failed(&"it holds no cluster (/cluster/id is missing). Check the chroot path"))
    });
    io.shutdown();
    outcome.map_err(|error| failed(&error))?
}
