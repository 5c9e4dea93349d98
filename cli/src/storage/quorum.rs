//! The controller quorum options of `format`. They determine how the metadata directory is described, and a
//! voter's directory id.

use thalweg_config::BrokerConfig;
use thalweg_engine_core::format::topic_id;
use uuid::Uuid;

use super::node::{Node, is_set};
use super::random_id;
use crate::failure::Failure;
use crate::options::Parsed;

const VOTERS: &str = "controller.quorum.voters";

/// The kind of the metadata directory, in Kafka's terms.
#[derive(Clone, Copy)]
pub(super) enum MetadataDirectory {
    Static,
    /// The directory of a node that is not among the initial controllers.
    Dynamic,
    /// The directory of an initial voter, with its directory id.
    Voter(Uuid),
}

impl MetadataDirectory {
    pub(super) fn of(options: &Parsed, config: &BrokerConfig) -> Result<MetadataDirectory, Failure> {
        let choices = ["standalone", "no-initial-controllers", "initial-controllers"];
        let given: Vec<&str> = choices.into_iter().filter(|name| options.has(name)).collect();
        let refusal = match (&given[..], Node::of(config)) {
            ([one, other, ..], _) => {
                format!("kafka-storage: error: argument --{other}: not allowed with argument --{one}")
            }
            ([], Node::Combined) if !is_set(config, VOTERS) => format!(
                "Because {VOTERS} is not set on this controller, you must specify one of the following: --standalone, \
                 --initial-controllers, or --no-initial-controllers."
            ),
            ([] | ["no-initial-controllers"], _) => return Ok(MetadataDirectory::Static),
            _ if is_set(config, VOTERS) => format!(
                "You cannot specify {VOTERS} and format the node with --initial-controllers or --standalone. Remove one of the two."
            ),
            (["standalone"], Node::Broker) => "You can only use --standalone on a controller.".to_owned(),
            (["standalone"], _) => return Ok(MetadataDirectory::Voter(random_id())),
            _ => return among(options.value("initial-controllers")?.unwrap_or_default(), config),
        };
        Err(Failure::message(refusal))
    }

    pub(super) fn description(self) -> &'static str {
        match self {
            MetadataDirectory::Static => "metadata",
            MetadataDirectory::Dynamic => "dynamic metadata",
            MetadataDirectory::Voter(_) => "dynamic metadata voter",
        }
    }
}

/// Looks this node up in `controllers`, a list of `ID@HOST:PORT:DIRECTORY_ID`. Only a broker may name other nodes.
fn among(controllers: &str, config: &BrokerConfig) -> Result<MetadataDirectory, Failure> {
    let voter = |text: &str| {
        let (id, address) = text.trim().split_once('@')?;
        Some((id.parse::<i32>().ok()?, topic_id::parse(address.rsplit_once(':')?.1).ok()?))
    };
    let voters: Vec<_> = controllers.split(',').map(voter).collect::<Option<_>>().ok_or_else(|| {
        Failure::message("--initial-controllers must be a comma-separated list of ID@HOST:PORT:DIRECTORY_ID.")
    })?;
    match (voters.iter().find(|(id, _)| Some(*id) == config.broker_id), Node::of(config)) {
        (None, Node::Broker) => Ok(MetadataDirectory::Dynamic),
        (Some((_, directory)), node) if voters.len() == 1 || node == Node::Broker => {
            Ok(MetadataDirectory::Voter(*directory))
        }
        _ => Err(Failure::message(
            "--initial-controllers must name only this node, since Thalweg cannot be a controller of a KRaft cluster. Run the \
             controllers with kafka-controller-start.sh, and set process.roles=broker here.",
        )),
    }
}
