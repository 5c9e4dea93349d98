//! The variables from which Bitnami's start scripts get a node's id and quorum. A node that ignored them
//! would run standalone.
//!
//! The broker runs no commands. The container image's start script runs the usual ones, and removes their variables.

use super::{Environment, VariableError, is_known, name, refuse};
use crate::Properties;
use crate::keys::value::{items, trim};

const INITIAL_CONTROLLERS: &str = "KAFKA_INITIAL_CONTROLLERS";

/// If `variable` holds a command that prints a setting, returns the variable for that setting.
pub(super) fn setting_of_command(variable: &str) -> Option<&str> {
    let setting = match variable.strip_suffix("_COMMAND")? {
        "BROKER_ID" => "KAFKA_BROKER_ID",
        other => other,
    };
    name::key(setting).is_some_and(|key| is_known(&key)).then_some(setting)
}

pub(super) fn check_commands(environment: &Environment) -> Result<(), VariableError> {
    for (variable, _) in environment.variables.iter().filter(|(_, command)| !command.is_empty()) {
        if let Some(setting) = setting_of_command(variable) {
            return refuse(
                variable,
                format!(
                    "the broker runs no commands. Remove it, and set {setting} to what the command prints"
                ),
            );
        }
    }
    Ok(())
}

/// Checks the initial voters of a dynamic quorum, given as `ID@HOST:PORT:DIRECTORY_ID`. They only matter to a
/// node with the controller role.
pub(super) fn check_initial_controllers(
    environment: &Environment,
    all: &Properties,
) -> Result<(), VariableError> {
    let is_standalone = all.get("cluster.mode").map(trim) == Some("standalone");
    if is_standalone || all.list("process.roles") == ["broker"] {
        return Ok(());
    }
    let own = all.get("node.id").or(all.get("broker.id")).map(trim);
    let is_own = |voter: &String| voter.split_once('@').map(|(id, _)| trim(id)) == own && own.is_some();
    if items(environment.text(INITIAL_CONTROLLERS)?).iter().all(is_own) {
        return Ok(());
    }
    refuse(
        INITIAL_CONTROLLERS,
        "this quorum has other nodes, and Thalweg cannot be a KRaft controller. Run Kafka's controllers as nodes of their own, and \
         set process.roles=broker here",
    )
}
