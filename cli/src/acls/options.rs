//! The options of `kafka-acls.sh`, and which of them exclude each other.

use crate::failure::Failure;
use crate::options::{HELP, Parsed, Spec, VERSION, flag, text};
use crate::session::BOOTSTRAP_CONTROLLER;

pub const SPEC: Spec = Spec {
    options: &[
        text(
            "bootstrap-server",
            "server to connect to",
            "The brokers to connect to, as a comma-separated list of HOST:PORT.",
        ),
        BOOTSTRAP_CONTROLLER.newer(),
        text("command-config", "command-config", "A client properties file.").optional(),
        flag("add", "Add ACLs."),
        flag("remove", "Remove the given ACLs, or all ACLs of a resource."),
        flag("list", "List the ACLs of the given resources, or of all resources."),
        text("topic", "topic", "A topic, or * for all topics. This and the following options may be repeated."),
        text("group", "group", "A consumer group."),
        flag("cluster", "The cluster resource."),
        text("transactional-id", "transactional-id", "A transactional id."),
        text("delegation-token", "delegation-token", "A delegation token."),
        text("user-principal", "user-principal", "A user, as the owner of delegation tokens.").newer(),
        text(
            "resource-pattern-type",
            "type",
            "How resource names are matched: literal or prefixed; with --list and --remove also any or match.",
        )
        .or("literal"),
        text("allow-principal", "allow-principal", "The principal to allow: User:NAME, or User:* for all users."),
        text("deny-principal", "deny-principal", "The principal to deny. Deny takes precedence over allow."),
        text("allow-host", "allow-host", "The host from which access is allowed (default: *)."),
        text("deny-host", "deny-host", "The host from which access is denied (default: *)."),
        text(
            "operation",
            "operation",
            "The operation: Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, \
             AlterConfigs, IdempotentWrite, CreateTokens, DescribeTokens, TwoPhaseCommit or All.",
        )
        .or("All"),
        flag("producer", "Shorthand for the ACLs that a producer needs on a topic."),
        flag("consumer", "Shorthand for the ACLs that a consumer needs on a topic and a group."),
        flag("idempotent", "With --producer: include IdempotentWrite, which older idempotent producers need."),
        text("principal", "principal", "With --list: show only the ACLs of these principals.").optional(),
        flag("force", "Remove ACLs without asking for confirmation."),
        text("authorizer", "authorizer", "Not supported: use --bootstrap-server."),
        text("authorizer-properties", "authorizer-properties", "Not supported: use --bootstrap-server."),
        text("zk-tls-config-file", "Authorizer ZooKeeper TLS configuration", "Not supported: use --bootstrap-server."),
        HELP,
        VERSION,
    ],
    abbreviations: true,
};

/// Rejects invalid combinations of options, with the messages of Kafka's tool.
///
/// # Errors
/// The first invalid combination.
pub fn check(options: &Parsed) -> Result<(), Failure> {
    if ["authorizer", "authorizer-properties", "zk-tls-config-file"].into_iter().any(|name| options.has(name))
    {
        return Err(Failure::usage(
            "--authorizer, --authorizer-properties and --zk-tls-config-file are not supported. Use --bootstrap-server HOST:PORT to \
             manage ACLs through a broker.",
        ));
    }
    if !options.has("bootstrap-controller") {
        options.require(&["bootstrap-server"])?;
    }
    if ["add", "remove", "list"].into_iter().filter(|action| options.has(action)).count() != 1 {
        return Err(Failure::usage("Command must include exactly one action: --list, --add, --remove. "));
    }
    let whom = ["producer", "consumer", "allow-host", "allow-principal", "deny-host", "deny-principal"];
    options.exclude("list", &whom)?;
    for role in ["producer", "consumer"] {
        options.exclude(role, &["operation", "deny-principal", "deny-host"])?;
    }
    let has = |name| options.has(name);
    let wrong = if has("principal") && !has("list") {
        "The --principal option is only available if --list is set"
    } else if has("producer") && !has("topic") {
        "With --producer you must specify a --topic"
    } else if has("idempotent") && !has("producer") {
        "The --idempotent option is only available if --producer is set"
    } else if has("consumer")
        && (!has("topic") || !has("group") || !has("producer") && (has("cluster") || has("transactional-id")))
    {
        "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option should be specified."
    } else {
        return Ok(());
    };
    Err(Failure::usage(wrong))
}
