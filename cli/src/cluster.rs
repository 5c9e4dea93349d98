//! `kafka-cluster.sh`: the cluster's id and endpoints, and the removal of a node's KRaft registration.

use std::io::{self, Write};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeClusterRequest;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;

use crate::admin::cluster;
use crate::client::{Client, ClientError, Target};
use crate::failure::Failure;
use crate::options::argparse::{Outcome, Program};
use crate::options::commands::{Command, Commands};
use crate::options::{Opt, Parsed, Spec, flag, integer, text};
use crate::session;
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "cluster",
    summary: "The Kafka cluster tool.",
    on_nothing: None,
    spec: &Spec { options: &[SERVER, CONTROLLER, COMMAND_CONFIG, CONFIG, ID, FENCED], abbreviations: true },
    run,
};

pub const COMMANDS: Commands = Commands {
    program: &Program { name: "kafka-cluster", ..Program::PLAIN },
    spec: &Spec { options: &[], abbreviations: true },
    commands: &[
        Command {
            name: "cluster-id",
            summary: "Print the cluster's id.",
            program: Program { name: "kafka-cluster cluster-id", ..Program::PLAIN },
            spec: Spec { options: &[SERVER, CONTROLLER, COMMAND_CONFIG, CONFIG], abbreviations: true },
        },
        Command {
            name: "unregister",
            summary: "Remove a broker's registration from a KRaft cluster.",
            program: Program { name: "kafka-cluster unregister", required: &["id"], ..Program::PLAIN },
            spec: Spec { options: &[SERVER, CONTROLLER, COMMAND_CONFIG, CONFIG, ID], abbreviations: true },
        },
        Command {
            name: "unregister-controller",
            summary: "Remove a controller's registration from a KRaft cluster.",
            program: Program {
                name: "kafka-cluster unregister-controller",
                required: &["id"],
                ..Program::PLAIN
            },
            spec: Spec { options: &[SERVER, CONTROLLER, COMMAND_CONFIG, CONFIG, ID], abbreviations: true },
        },
        Command {
            name: "list-endpoints",
            summary: "List the brokers, or the controllers of a KRaft cluster.",
            program: Program { name: "kafka-cluster list-endpoints", ..Program::PLAIN },
            spec: Spec {
                options: &[SERVER, CONTROLLER, COMMAND_CONFIG, CONFIG, FENCED],
                abbreviations: true,
            },
        },
    ],
};

const SERVER: Opt = text("bootstrap-server", "HOST:PORT", "(-b) The brokers to connect to, comma-separated.");
const CONTROLLER: Opt =
    text("bootstrap-controller", "HOST:PORT", "(-C) KRaft controllers to connect to instead.");
const COMMAND_CONFIG: Opt = text("command-config", "FILE", "(-c) A client properties file.");
const CONFIG: Opt = text("config", "FILE", "The older name of --command-config.");
const ID: Opt = integer("id", "ID", "(-i) The node's id.");
const FENCED: Opt = flag("include-fenced-brokers", "Also list the fenced brokers of a KRaft cluster.");

const SHORT_NAMES: [(&str, Opt); 4] =
    [("-b", SERVER), ("-C", CONTROLLER), ("-c", COMMAND_CONFIG), ("-i", ID)];

/// The first version of DescribeCluster that can list fenced brokers (KIP-1073).
const FENCED_VERSION: i16 = 2;

/// Parses the command line.
///
/// # Errors
/// If it is invalid, with argparse4j's message.
pub fn parse(words: &[String]) -> Result<Outcome, Failure> {
    COMMANDS.parse_with_short_names(TOOL.spec, TOOL.summary, &SHORT_NAMES, words)
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let mut client = connect(options)?;
    match options.rest.first().map(String::as_str) {
        Some("cluster-id") => {
            Ok(writeln!(out, "Cluster ID: {}", client.describe_cluster(false)?.cluster_id)?)
        }
        Some("unregister") => unregister(&mut client, options.number("id")?.unwrap_or(-1), out),
        Some("unregister-controller") => {
            let id = options.number("id")?.unwrap_or(-1);
            cluster::unregister_controller(&mut client, id)?;
            Ok(writeln!(out, "Controller {id} is no longer registered.")?)
        }
        Some("list-endpoints") => list_endpoints(&mut client, options, out),
        other => unreachable!("the parser has accepted the command {other:?}"),
    }
}

fn connect(options: &Parsed) -> Result<Client, Failure> {
    let settings = session::settings_or(options, "config")?;
    let in_file = settings.properties.get("bootstrap.servers").cloned();
    match (options.value("bootstrap-server")?, options.value("bootstrap-controller")?) {
        (Some(_), Some(_)) => {
            Err(Failure::message("Please don't specify both --bootstrap-server and --bootstrap-controller"))
        }
        (None, Some(controllers)) => Ok(Client::for_controllers(controllers, settings)?),
        (brokers, None) => match brokers.or(in_file.as_deref()) {
            Some(brokers) => Ok(Client::new(brokers, settings)?),
            None => Err(Failure::message("Please specify --bootstrap-server.")),
        },
    }
}

fn unregister(client: &mut Client, id: i32, out: &mut dyn Write) -> Result<(), Failure> {
    const UNSUPPORTED: &str = "The target cluster does not support the broker unregistration API.";
    match cluster::unregister(client, id) {
        Ok(()) => writeln!(out, "Broker {id} is no longer registered.")?,
        Err(ClientError::Unsupported { .. }) => writeln!(out, "{UNSUPPORTED}")?,
        Err(ClientError::Refused(error)) if error.code == ResponseError::UnsupportedVersion => {
            writeln!(out, "{UNSUPPORTED}")?
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

fn list_endpoints(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let (are_controllers, include_fenced) =
        (options.has("bootstrap-controller"), options.has("include-fenced-brokers"));
    if include_fenced && are_controllers {
        return Err(Failure::message(
            "The option --include-fenced-brokers is only supported with --bootstrap-server option",
        ));
    }
    if include_fenced && client.version_of::<DescribeClusterRequest>(&Target::Any)? < FENCED_VERSION {
        return Err(Failure::message(
            "The broker does not support --include-fenced-brokers, which needs Kafka 4.0 or newer.",
        ));
    }
    let mut nodes = client.describe_cluster(include_fenced)?.brokers;
    nodes.sort_by_key(|node| node.broker_id);
    Ok(table(&nodes, are_controllers, out)?)
}

/// Prints the nodes with the columns of Kafka 4. Controllers have no state column.
fn table(nodes: &[DescribeClusterBroker], are_controllers: bool, out: &mut dyn Write) -> io::Result<()> {
    let hosts = nodes.iter().map(|node| node.host.len()).max().unwrap_or(0);
    let racks = nodes.iter().filter_map(|node| Some(node.rack.as_ref()?.len())).max().unwrap_or(10);
    let mut row = |[id, host, port, rack, state, kind]: [&str; 6]| {
        let state = if are_controllers { String::new() } else { format!("{state:<10} ") };
        writeln!(out, "{id:<10} {host:<hosts$} {port:<10} {rack:<racks$} {state}{kind:<15}")
    };
    row(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"])?;
    let kind = if are_controllers { "controller" } else { "broker" };
    for node in nodes {
        let (id, port, rack) = (node.broker_id.0.to_string(), node.port.to_string(), node.rack.as_deref());
        let state = if node.is_fenced { "fenced" } else { "unfenced" };
        row([&id, &node.host, &port, rack.unwrap_or("null"), state, kind])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_have_short_names() {
        let words = ["unregister", "-b", "h:1", "-c=file", "-i7"].map(str::to_owned);
        let Ok(Outcome::Parsed(parsed)) = parse(&words) else { panic!("the command line was rejected") };
        let values = ["bootstrap-server", "command-config", "id"].map(|name| parsed.value(name).unwrap());
        assert_eq!(values, [Some("h:1"), Some("file"), Some("7")]);
    }
}
