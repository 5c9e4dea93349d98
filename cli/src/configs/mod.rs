//! `kafka-configs.sh`: shows and changes the configuration of topics, groups, brokers and their loggers, and the
//! quotas of users, clients and addresses.
//!
//! [`options`] defines the command line, [`entity`] selects the entities, and [`changes`] parses the changes.
//! [`resource`] handles configs, [`quota`] quotas and [`scram`] credentials. [`zookeeper`] works without a
//! broker.

mod changes;
mod entity;
mod options;
mod quota;
mod resource;
mod scram;
mod stored;
mod zookeeper;

use std::io::Write;

use crate::failure::Failure;
use crate::options::Parsed;
use crate::session;
use crate::tool::Tool;

use entity::{Entities, Kind};

pub const TOOL: Tool = Tool {
    name: "configs",
    summary: "This tool helps to manipulate and describe entity config for a topic, client, user, broker or ip",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let entities = Entities::of(options)?;
    options::check(options, &entities)?;
    if options.has("zookeeper") || options.has("etcd-config") {
        return zookeeper::run(options, &entities, out);
    }
    // Like Kafka's tool, print the command line together with a broker's error.
    perform(options, &entities, out).map_err(|failure| match failure {
        Failure::Client(error) => {
            let words = without_passwords(&options.words);
            Failure::message(format!(
                "Error while executing config command with args '{words}'\n\
                 java.util.concurrent.ExecutionException: {}",
                error.described()
            ))
        }
        other => other,
    })
}

/// The command line with passwords redacted. The rest of the word after the first secret's key is dropped, since the end
/// of a password cannot be detected.
fn without_passwords(words: &[String]) -> String {
    const KEY_ENDS: [&str; 6] =
        ["password=", "passphrase=", "secret=", "secret.key=", "keystore.key=", "jaas.config="];
    let shown = words.iter().map(|word| {
        let secret = KEY_ENDS.iter().filter_map(|end| Some(word.find(end)? + end.len())).min();
        secret.map_or_else(|| word.clone(), |start| format!("{}...", &word[..start]))
    });
    shown.collect::<Vec<_>>().join(" ")
}

fn perform(options: &Parsed, entities: &Entities, out: &mut dyn Write) -> Result<(), Failure> {
    let mut client = session::connect_to_either(options, session::settings(options)?)?;
    if options.has("describe") {
        return match entities.first() {
            Kind::Topic | Kind::Group | Kind::ClientMetrics | Kind::Broker | Kind::BrokerLogger => {
                resource::describe(&mut client, entities, options.has("all"), out)
            }
            Kind::User | Kind::Client => {
                quota::describe(&mut client, entities, out)?;
                scram::describe(&mut client, entities, out)
            }
            Kind::Ip => quota::describe(&mut client, entities, out),
        };
    }
    if entities.kinds.len() != entities.names.len() {
        return Err(Failure::message("An entity name must be specified for every entity type"));
    }
    let changes = changes::Changes::of(options, out)?;
    match entities.first() {
        Kind::Topic | Kind::Group | Kind::ClientMetrics | Kind::Broker | Kind::BrokerLogger => {
            resource::alter(&mut client, entities, &changes)?
        }
        Kind::User | Kind::Client => {
            quota::check_names(entities, &changes)?;
            match changes.any(quota::is_quota) {
                true => quota::alter(&mut client, entities, &changes)?,
                false => scram::alter(&mut client, &entities.names[0], &changes)?,
            }
        }
        Kind::Ip => {
            quota::check_names(entities, &changes)?;
            quota::alter(&mut client, entities, &changes)?;
        }
    }
    let kind = entities.first();
    match entities.names[0].as_str() {
        "" => writeln!(out, "Completed updating default config for {} in the cluster.", kind.plural())?,
        name => writeln!(out, "Completed updating config for {} {name}.", kind.singular())?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_redacted_in_a_printed_command_line() {
        let words =
            ["--alter", "--add-config", "SCRAM-SHA-256=[iterations=20000,password=a],b]"].map(str::to_owned);
        assert_eq!(
            without_passwords(&words),
            "--alter --add-config SCRAM-SHA-256=[iterations=20000,password=..."
        );
        for key in ["listener.name.a.plain.sasl.jaas.config", "listener.name.a.ssl.keystore.key"] {
            assert_eq!(
                without_passwords(&[format!("a=1,{key}=hunter2 password=b")]),
                format!("a=1,{key}=...")
            );
        }
    }
}
