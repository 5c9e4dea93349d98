//! The options of `kafka-configs.sh`, and which of them exclude each other.

use std::net::ToSocketAddrs;

use super::entity::{Entities, Kind};
use crate::failure::Failure;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, text};
use crate::session::BOOTSTRAP_CONTROLLER;

pub const SPEC: Spec = Spec {
    options: &[
        text(
            "zookeeper",
            "urls",
            "HOST:PORT,...[/CHROOT] of ZooKeeper, instead of --bootstrap-server. Only for SCRAM credentials, and for the settings of brokers that are not running.",
        ),
        text(
            "zk-tls-config-file",
            "ZooKeeper TLS configuration",
            "A properties file with the zookeeper.ssl.* settings for --zookeeper. Other keys are ignored.",
        ),
        text(
            "etcd-config",
            "server.properties",
            "A properties file with a broker's etcd.* settings, instead of --bootstrap-server. It does for etcd what --zookeeper does. Other keys are ignored.",
        ),
        text(
            "bootstrap-server",
            "server to connect to",
            "The brokers to connect to, as a comma-separated list of HOST:PORT.",
        ),
        BOOTSTRAP_CONTROLLER,
        text("command-config", "command config property file", "A client properties file."),
        flag("alter", "Change the configuration."),
        flag("describe", "Show the configuration."),
        flag("all", "Also show defaults and server.properties, not only dynamic settings."),
        text(
            "entity-type",
            "entity type",
            "The entity type: topics, clients, users, brokers, broker-loggers, ips, groups or client-metrics.",
        ),
        text(
            "entity-name",
            "entity name",
            "The entity name: a topic, client.id, user, broker id, IP address or group id.",
        ),
        flag(
            "entity-default",
            "The default entity, which applies to all entities without their own setting.",
        ),
        text(
            "add-config",
            "k1=v1,k2=[v1,v2,v2],k3=v3",
            "Settings to add, as KEY=VALUE,... Put square brackets around a value that contains commas.",
        ),
        text("add-config-file", "file", "File with properties to set. Use it, or /dev/stdin, for passwords."),
        text("delete-config", "k1,k2", "Settings to remove."),
        flag("force", "Accepted for compatibility: this tool never prompts."),
        text("topic", "topic", "A topic: short for --entity-type topics --entity-name."),
        text("client", "client", "A client.id."),
        flag("client-defaults", "The default for all clients."),
        text("user", "user", "A user."),
        flag("user-defaults", "The default for all users."),
        text("broker", "broker id", "A broker."),
        flag("broker-defaults", "The default for all brokers."),
        text("broker-logger", "broker id", "The loggers of a broker."),
        text("ip", "address", "An IP address."),
        flag("ip-defaults", "The default for all IP addresses."),
        text("group", "group id", "A consumer group or share group."),
        text("client-metrics", "name", "A subscription to client metrics."),
        HELP,
        VERSION,
    ],
    abbreviations: false,
};

/// Rejects invalid combinations of options.
///
/// # Errors
/// If the check fails, with the message of Kafka's tool.
pub fn check(options: &Parsed, entities: &Entities) -> Result<(), Failure> {
    check_connection(options)?;
    let (named, defaulted) =
        (entities.names.iter().any(|name| !name.is_empty()), entities.names.iter().any(String::is_empty));
    if named {
        check_names(entities)?;
    }
    if options.has("describe") && entities.has(Kind::BrokerLogger) && !named {
        return Err(Failure::message(format!(
            "an entity name must be specified with --describe of {}",
            entities.kinds_text()
        )));
    }
    if options.has("describe")
        && (entities.has(Kind::Group) || entities.has(Kind::ClientMetrics))
        && defaulted
    {
        let kinds = entities.kinds_text();
        return Err(Failure::message(format!(
            "--entity-default must not be specified with --describe of {kinds}"
        )));
    }
    if options.has("alter") {
        check_alter(options, entities, named, defaulted)?;
    }
    Ok(())
}

/// Checks that exactly one action is given. This runs before all other checks.
///
/// # Errors
/// If the check fails, with the message of Kafka's tool.
pub fn check_action(options: &Parsed) -> Result<(), Failure> {
    if options.has("alter") == options.has("describe") {
        return Err(Failure::usage("Command must include exactly one action: --describe, --alter"));
    }
    Ok(options.exclude("describe", &["alter", "add-config", "delete-config"])?)
}

fn check_connection(options: &Parsed) -> Result<(), Failure> {
    let has_cluster = options.has("bootstrap-server") || options.has("bootstrap-controller");
    options.exclude(
        "etcd-config",
        &["bootstrap-server", "bootstrap-controller", "command-config", "zookeeper", "zk-tls-config-file"],
    )?;
    let refusal = match (has_cluster, options.has("zookeeper") || options.has("etcd-config")) {
        (false, false) => "One of the required --bootstrap-server or --zookeeper arguments must be specified",
        (true, true) => "Only one of --bootstrap-server or --zookeeper must be specified",
        (false, true) if options.has("all") => "--bootstrap-server must be specified for --all",
        (true, false) if options.has("zk-tls-config-file") => {
            "--bootstrap-server doesn't support --zk-tls-config-file option. If you intend the command to communicate \
             directly with ZooKeeper, please use the option --zookeeper instead of --bootstrap-server. Otherwise, remove \
             the --zk-tls-config-file option."
        }
        _ => return Ok(()),
    };
    Err(Failure::message(refusal))
}

fn check_names(entities: &Entities) -> Result<(), Failure> {
    let kind = entities.first().plural();
    for name in entities.names.iter().filter(|name| !name.is_empty()) {
        if (entities.has(Kind::Broker) || entities.has(Kind::BrokerLogger)) && name.parse::<i32>().is_err() {
            return Err(Failure::message(format!(
                "The entity name for {kind} must be a valid integer broker id, but it is: {name}"
            )));
        }
        if entities.has(Kind::Ip) && (name.as_str(), 0).to_socket_addrs().is_err() {
            return Err(Failure::message(format!(
                "The entity name for {kind} must be a valid IP or resolvable host, but it is: {name}"
            )));
        }
    }
    Ok(())
}

fn check_alter(options: &Parsed, entities: &Entities, named: bool, defaulted: bool) -> Result<(), Failure> {
    let may_default =
        [Kind::User, Kind::Client, Kind::Broker, Kind::Ip].into_iter().any(|kind| entities.has(kind));
    if may_default && !named && !defaulted {
        return Err(Failure::message(
            "an entity-name or default entity must be specified with --alter of users, clients, brokers or ips",
        ));
    }
    if !may_default && !named {
        let kinds = entities.kinds_text();
        // Groups are new in Kafka 4, which capitalizes the message.
        let article = if entities.has(Kind::Group) { "An" } else { "an" };
        return Err(Failure::message(format!(
            "{article} entity name must be specified with --alter of {kinds}"
        )));
    }
    match (options.has("add-config"), options.has("add-config-file"), options.has("delete-config")) {
        (true, true, _) => {
            Err(Failure::message("Only one of --add-config or --add-config-file must be specified"))
        }
        (false, false, false) => Err(Failure::message(
            "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter",
        )),
        _ => Ok(()),
    }
}
