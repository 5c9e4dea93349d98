//! `thalweg migrate-to-kraft`: the steps of `thalweg migrate` towards KRaft, without the new broker's file and without the commit.
//! It never writes to the source.

use std::io::Write;

use super::place::{self, Place};
use super::plan::Plan;
use super::{kraft, readiness};
use crate::backup::standalone;
use crate::broker_config;
use crate::failure::Failure;
use crate::finding::{self, Finding};
use crate::options::{HELP, Parsed, Spec, VERSION, flag, text};
use crate::tool::Tool;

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
    let mut broker = place::settings(&broker_config::required_sources(options)?)?;
    // No node is created, so the setting must not demand a login.
    broker.cluster.sets_acls = false;
    let is_standalone = standalone::is_in(&broker.log_dirs) && broker.cluster.mode != "zookeeper";
    let stored = is_standalone.then(|| standalone::read(&broker.log_dirs)).transpose()?;
    let source = if is_standalone { Some(Place::Standalone) } else { Place::store(&broker)? };
    let source = source.ok_or_else(|| Failure::message(
        "--config has no zookeeper.connect, and its log.dirs are not those of a standalone broker. Name the file with which a broker has run so far.",
    ))?;
    let mut plan = Plan::read(&source, &broker, stored)?;
    plan.adapt(&broker, &broker, &Place::Kraft(None));
    let is_due = options.has("execute") || options.has("verify");
    let pending = if is_due { Finding::Fault } else { Finding::Advice };
    plan.findings.extend(readiness::running_brokers(&plan.export).map(pending));
    let next = if let Some(controller) = place::controller(options)? {
        match kraft::stage(&mut plan, &broker, &controller, is_due, out)? {
            true => {
                "Run this command for every other initial controller. Then start the controllers, and run --verify.\n\
                 The source is unchanged: until a broker starts under KRaft, you can go back by starting the brokers as before."
            }
            false => "Nothing was changed. Once the brokers are stopped, run this command with --execute.",
        }
    } else {
        finding::report(&kraft::verify(&plan, &broker, options, Finding::Advice)?, out)?;
        match is_standalone {
            true => {
                "Move __cluster_metadata-0 out of the broker's log.dirs, and start it with process.roles=broker."
            }
            false => {
                "Start all brokers with process.roles=broker. From then on, they cannot return to ZooKeeper.\n\
                 If __cluster_metadata-0 is a regular file in a broker's log.dirs, delete it first."
            }
        }
    };
    Ok(writeln!(out, "{next}")?)
}
