//! `add-controller` and `remove-controller`, for a dynamic quorum (KIP-853).

use std::io::Write;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_raft_voter_request::Listener;

use crate::admin::{cluster, quorum, str_bytes};
use crate::client::{Client, ClientError};
use crate::controller_config::ControllerConfig;
use crate::failure::Failure;
use crate::options::Parsed;
use crate::{base64_id, java};

/// Formats an endpoint as `NAME://HOST:PORT`.
pub(super) fn endpoint(name: &str, host: &str, port: u16) -> String {
    if host.contains(':') { format!("{name}://[{host}]:{port}") } else { format!("{name}://{host}:{port}") }
}

pub(super) fn add(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    if !options.has("command-config") {
        return Err(Failure::message(
            "You must supply the configuration file of the controller you are adding when using add-controller.",
        ));
    }
    let config = ControllerConfig::new(client.settings().properties.clone())?;
    let no_id = || Failure::message(format!("No directory id found in {}", config.directory.display()));
    let directory_id = config.meta_properties()?.directory_id.ok_or_else(no_id)?;
    let listener = |(name, host, port): (String, String, u16)| {
        Listener::default().with_name(str_bytes(&name)).with_host(str_bytes(&host)).with_port(port)
    };
    let listeners: Vec<Listener> = config.endpoints()?.into_iter().map(listener).collect();
    if !options.has("dry-run") {
        quorum::add_voter(client, config.id, directory_id, &listeners)?;
    }
    Ok(writeln!(
        out,
        "{} controller {} with directory id {} and endpoints: {}",
        if options.has("dry-run") { "DRY RUN of adding" } else { "Added" },
        config.id,
        base64_id::text(directory_id),
        java::join(listeners.iter().map(|one| endpoint(&one.name, &one.host, one.port)), ", ")
    )?)
}

pub(super) fn remove(client: &mut Client, options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let id: i32 = options.number("controller-id")?.unwrap_or(-1);
    if id < 0 {
        return Err(Failure::message(format!("Invalid negative --controller-id: {id}")));
    }
    let directory_id = base64_id::parse(options.value("controller-directory-id")?.unwrap_or_default())
        .map_err(|error| {
            Failure::message(format!("Failed to parse --controller-directory-id: {}", error.text()))
        })?;
    let (is_dry_run, unregisters) = (options.has("dry-run"), options.has("unregister"));
    if !is_dry_run {
        quorum::remove_voter(client, id, directory_id).map_err(|error| match &error {
            ClientError::Refused(refusal)
                if unregisters
                    && matches!(
                        refusal.code,
                        ResponseError::UnsupportedVersion | ResponseError::VoterNotFound
                    ) =>
            {
                still_registered("remove KRaft voter", id, &error)
            }
            _ => error.into(),
        })?;
    }
    let [removed, unregistered] = if is_dry_run {
        ["DRY RUN of removing", "DRY RUN of unregistering"]
    } else {
        ["Removed", "Unregistered"]
    };
    writeln!(out, "{removed} KRaft controller {id} with directory id {}", base64_id::text(directory_id))?;
    if unregisters {
        if !is_dry_run {
            cluster::unregister_controller(client, id)
                .map_err(|error| still_registered("unregister controller", id, &error))?;
        }
        writeln!(out, "{unregistered} KRaft controller {id}")?;
    }
    Ok(())
}

fn still_registered(action: &str, id: i32, error: &ClientError) -> Failure {
    Failure::message(format!(
        "Failed to {action} {id}: {error}. To unregister the controller from the cluster, run `kafka-cluster.sh \
         unregister-controller --id {id}`."
    ))
}
