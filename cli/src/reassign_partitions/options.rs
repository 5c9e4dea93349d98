//! The options of `kafka-reassign-partitions.sh`, and which action takes which.

use crate::failure::Failure;
use crate::java;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, long, text};

pub const SPEC: Spec = Spec {
    options: &[
        flag("generate", "Propose a plan that spreads topics over brokers. Nothing is changed."),
        flag("execute", "Start the reassignments of a plan."),
        flag("verify", "Show the progress of a plan, and remove the throttles once no reassignment is running."),
        flag("cancel", "Cancel the running reassignments of a plan, and remove the throttles."),
        flag("list", "List the running reassignments."),
        text(
            "bootstrap-server",
            "Server(s) to use for bootstrapping",
            "REQUIRED: the brokers to connect to, as a comma-separated list of HOST:PORT.",
        ),
        text(
            "bootstrap-controller",
            "bootstrap controller to connect to",
            "KRaft controllers to connect to instead, for --list and for --cancel --preserve-throttles.",
        ),
        text("command-config", "Admin client property file", "A client properties file."),
        text(
            PLAN,
            "manual assignment json file path",
            "The plan, such as {\"version\": 1, \"partitions\": [{\"topic\": \"foo\", \"partition\": 1, \"replicas\": \
             [1, 2], \"log_dirs\": [\"any\", \"/disk2\"]}]}. The first replica is the preferred leader, and log_dirs is \
             optional.",
        ),
        text(
            "topics-to-move-json-file",
            "topics to reassign json file path",
            "The topics for --generate, such as {\"version\": 1, \"topics\": [{\"topic\": \"foo\"}]}.",
        ),
        text("broker-list", "brokerlist", "The brokers for --generate, as a comma-separated list of ids."),
        flag("disable-rack-aware", "Ignore racks in --generate."),
        long(
            "throttle",
            "throttle",
            "Limit moves between brokers to this many bytes per second and broker. To change the limit, execute the plan \
             again with --additional.",
        )
        .or("-1"),
        long(
            "replica-alter-log-dirs-throttle",
            "replicaAlterLogDirsThrottle",
            "Limit moves between log directories to this many bytes per second and broker.",
        )
        .or("-1"),
        long("timeout", "timeout", "Milliseconds to wait for moves between log directories to begin.").or("10000"),
        flag("additional", "Execute the plan although other reassignments are running."),
        flag("disallow-replication-factor-change", "Reject partitions whose number of replicas would change."),
        flag("preserve-throttles", "Do not remove the throttles."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

const PLAN: &str = "reassignment-json-file";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Generate,
    Execute,
    Verify,
    Cancel,
    List,
}

/// An action's option, the options that it requires, and the others that it permits.
type Rule = (Action, &'static str, &'static [&'static str], &'static [&'static str]);

const RULES: [Rule; 5] = [
    (Action::Generate, "generate", &["topics-to-move-json-file", "broker-list"], &["disable-rack-aware"]),
    (
        Action::Execute,
        "execute",
        &[PLAN],
        &[
            "additional",
            "throttle",
            "replica-alter-log-dirs-throttle",
            "timeout",
            "disallow-replication-factor-change",
        ],
    ),
    (Action::Verify, "verify", &[PLAN], &["preserve-throttles"]),
    (Action::Cancel, "cancel", &[PLAN], &["preserve-throttles", "timeout", "bootstrap-controller"]),
    (Action::List, "list", &[], &["bootstrap-controller"]),
];

/// The one action of a command line.
///
/// # Errors
/// If an option is missing or does not belong to that action.
pub fn action(options: &Parsed) -> Result<Action, Failure> {
    let given: Vec<Rule> = RULES.into_iter().filter(|(_, name, ..)| options.has(name)).collect();
    let [(action, name, required, permitted)] = given[..] else {
        let names = java::join(RULES.iter().map(|(_, name, ..)| format!("--{name}")), ", ");
        return Err(Failure::usage(format!("Command must include exactly one action: {names}")));
    };
    check_connection(options, action)?;
    options.require(required)?;
    let allowed = [&[name, "bootstrap-server", "command-config"], required, permitted].concat();
    match options.order().iter().find(|option| !allowed.contains(option)) {
        Some(option) => {
            Err(Failure::usage(format!("Option \"[{option}]\" can't be used with action \"[{name}]\"")))
        }
        None => Ok(action),
    }
}

fn check_connection(options: &Parsed, action: Action) -> Result<(), Failure> {
    let refusal = match (options.has("bootstrap-server"), options.has("bootstrap-controller")) {
        (false, false) => "Please specify --bootstrap-server",
        (true, true) => "Please don't specify both --bootstrap-server and --bootstrap-controller",
        (false, true) if action == Action::Cancel && !options.has("preserve-throttles") => {
            "--cancel with --bootstrap-controller needs --preserve-throttles. Remove the throttles afterwards with --verify."
        }
        _ => return Ok(()),
    };
    Err(Failure::usage(refusal))
}
