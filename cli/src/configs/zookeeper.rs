//! `--zookeeper` and `--etcd-config`: SCRAM credentials, and the settings of brokers that are not running, directly in the store.
//!
//! It runs the broker's client on a reactor of its own, so nodes, notifications and ACLs are the broker's.

use std::fmt;
use std::io::Write;
use std::time::Duration;

use thalweg_config::{ClusterConfig, ConnectString, Properties};
use thalweg_controller::tools::{ConfigSession, ConfigSessionError, StoreAddress, plain, sanitized};
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::reactor::Io;

use super::changes::Changes;
use super::entity::{Entities, Kind};
use super::stored::{self, Edits};
use crate::bounds::ZOOKEEPER_MS_MAX;
use crate::failure::Failure;
use crate::java;
use crate::options::Parsed;

const DEFAULT: &str = "<default>";

/// A user or a broker, identified by the name of its znode.
struct Entity {
    kind: Kind,
    node: String,
}

enum Request {
    Alter(Entity, Edits),
    Describe(Entity),
    DescribeAll(Kind),
}

/// # Errors
/// If a check, a request or the output fails.
pub fn run(options: &Parsed, entities: &Entities, out: &mut dyn Write) -> Result<(), Failure> {
    let (address, config) = match options.value("etcd-config")? {
        Some(path) => etcd(path)?,
        None => zookeeper(options, out)?,
    };
    let store_name = address.kind().name;
    let request = request(options, entities, store_name, out)?;
    out.flush()?;
    // A few small requests gain nothing from io_uring, which containers often forbid.
    let io = Io::new(DriverChoice::Epoll.open().map_err(failure)?);
    let outcome = io.block_on(async {
        let session = ConfigSession::start(&io, &address, &config)?;
        let work = perform(&session, &address, &request, out);
        let Ok(outcome) = io.timeout(Duration::from_millis(ZOOKEEPER_MS_MAX), work).await else {
            let reason = session.last_failure().unwrap_or_else(|| "no response".to_owned());
            let at = options.value("zookeeper")?.map_or_else(|| address.to_string(), str::to_owned);
            return Err(failure(format!("Timed out waiting for {store_name} at {at}: {reason}")));
        };
        session.close().await;
        outcome
    });
    io.shutdown();
    outcome.map_err(failure)?
}

fn request(
    options: &Parsed,
    entities: &Entities,
    store_name: &str,
    out: &mut dyn Write,
) -> Result<Request, Failure> {
    let kind = entities.first();
    let entity = match &entities.names[..] {
        [] => return Ok(Request::DescribeAll(kind)),
        [name] => Entity::new(kind, name),
        _ => return Err(failure("Exactly one entity name must be specified for every entity type")),
    };
    if options.has("describe") {
        return Ok(Request::Describe(entity));
    }
    let changes = Changes::of(options, out)?;
    let edits = match (kind, entity.node == DEFAULT) {
        (Kind::User, true) if !changes.set.is_empty() => {
            return Err(failure(
                "The default user has no SCRAM credentials, and its quotas need --bootstrap-server.",
            ));
        }
        (Kind::User, _) => stored::of_user(&changes, store_name)?,
        (_, is_default) => stored::of_broker(&changes, is_default, store_name)?,
    };
    Ok(Request::Alter(entity, edits))
}

fn zookeeper(options: &Parsed, out: &mut dyn Write) -> Result<(StoreAddress, ClusterConfig), Failure> {
    writeln!(out, "Warning: --zookeeper is deprecated and will be removed in a future version of Kafka.")?;
    writeln!(out, "Use --bootstrap-server instead to specify a broker to connect to.")?;
    let servers = ConnectString::parse(options.value("zookeeper")?.unwrap_or_default()).map_err(failure)?;
    let read = |path: &str| java::properties(path).map_err(|error| failure(format!("{path}: {error}")));
    let file = options.value("zk-tls-config-file")?.map(read).transpose()?.unwrap_or_default();
    let settings = file.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let config = cluster_config(settings, &["zookeeper.ssl.", "zookeeper.clientCnxnSocket"])?;
    Ok((StoreAddress::ZooKeeper(servers), config))
}

fn etcd(path: &str) -> Result<(StoreAddress, ClusterConfig), Failure> {
    let config = cluster_config(Properties::load(path.as_ref()).map_err(failure)?.iter(), &["etcd."])?;
    let etcd = config.etcd.clone().ok_or_else(|| {
        failure(format!("{path} has no etcd.endpoints. Name a file with the brokers' etcd.* settings."))
    })?;
    Ok((StoreAddress::Etcd(Box::new(etcd)), config))
}

/// Resolves the settings that begin with one of `prefixes`. As in Kafka, their file may be a broker's `server.properties`, whose
/// other settings are ignored.
fn cluster_config<'a>(
    settings: impl Iterator<Item = (&'a str, &'a str)>,
    prefixes: &[&str],
) -> Result<ClusterConfig, Failure> {
    let counts =
        |key: &str| prefixes.iter().chain(&["config.providers"]).any(|prefix| key.starts_with(prefix));
    Ok(stored::broker_config(settings.filter(|(key, _)| counts(key)))?.cluster)
}

async fn perform(
    session: &ConfigSession,
    address: &StoreAddress,
    request: &Request,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    session.connected().await?;
    let mut new_chroot = None;
    if let StoreAddress::ZooKeeper(ConnectString { chroot, .. }) = address
        && !session.has_root().await?
    {
        if !matches!(request, Request::Alter(..)) {
            return Err(failure(format!("The chroot {chroot} does not exist in ZooKeeper.")));
        }
        new_chroot = Some(chroot);
    }
    match request {
        Request::Alter(entity, edits) => {
            alter(session, entity, edits).await?;
            if let Some(chroot) = new_chroot {
                tell!(
                    "WARN Created the chroot {chroot}. The brokers' zookeeper.connect must end in that path."
                );
            }
            Ok(writeln!(out, "Completed updating config for entity: {entity}.")?)
        }
        Request::Describe(entity) => {
            check_stopped(session, entity, "describe").await?;
            describe(session, entity, true, out).await
        }
        Request::DescribeAll(kind) => {
            check_stopped(session, &Entity::new(*kind, ""), "describe").await?;
            let mut nodes = session.entities(kind.plural()).await?;
            nodes.sort();
            for node in nodes {
                describe(session, &Entity { kind: *kind, node }, *kind == Kind::Broker, out).await?;
            }
            Ok(())
        }
    }
}

async fn alter(session: &ConfigSession, entity: &Entity, edits: &Edits) -> Result<(), Failure> {
    check_stopped(session, entity, "update").await?;
    let stored = session.settings(&entity.path()).await?;
    let absent = edits.iter().filter(|(key, value)| value.is_none() && !stored.contains_key(key));
    let absent: Vec<&str> = absent.map(|(key, _)| key.as_str()).collect();
    if !absent.is_empty() {
        return Err(failure(format!("Invalid config(s): {}", absent.join(","))));
    }
    Ok(session.edit(&entity.path(), edits).await?)
}

async fn describe(
    session: &ConfigSession,
    entity: &Entity,
    if_empty: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let mut settings = Vec::from_iter(session.settings(&entity.path()).await?);
    java::hash_map_order(&mut settings, |(key, _)| key);
    if if_empty || !settings.is_empty() {
        let settings = java::join(settings.iter().map(|(key, value)| format!("{key}={value}")), ",");
        writeln!(out, "Configs for {entity} are {settings}")?;
    }
    Ok(())
}

/// Fails if the broker is running, because a running broker must validate changes to its settings itself.
async fn check_stopped(session: &ConfigSession, entity: &Entity, action: &str) -> Result<(), Failure> {
    if entity.kind != Kind::Broker {
        return Ok(());
    }
    let running = session.running_brokers().await?;
    let state = match entity.node.parse::<i32>() {
        Ok(id) if running.contains(&id) => format!("broker {id} is running"),
        Err(_) if !running.is_empty() => format!("{} brokers are running", running.len()),
        _ => return Ok(()),
    };
    Err(failure(format!(
        "--bootstrap-server option must be specified to {action} brokers - {state}. Broker configuration operations using \
         {} are only supported if the affected broker(s) are not running.",
        session.store_name()
    )))
}

impl Entity {
    /// An empty name means the default entity.
    fn new(kind: Kind, name: &str) -> Entity {
        let node = match (kind, name.parse::<i32>()) {
            _ if name.is_empty() => DEFAULT.to_owned(),
            // Normalize the id: a broker reads the znode `1`, not `01`.
            (Kind::Broker, Ok(id)) => id.to_string(),
            _ => sanitized(name),
        };
        Entity { kind, node }
    }

    fn path(&self) -> String {
        format!("{}/{}", self.kind.plural(), self.node)
    }
}

impl fmt::Display for Entity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.kind == Kind::User { "user-principal" } else { self.kind.plural() };
        match self.node.as_str() {
            DEFAULT => write!(f, "default {kind}"),
            node => write!(f, "{kind} '{}'", plain(node).unwrap_or(node.into())),
        }
    }
}

fn failure(error: impl fmt::Display) -> Failure {
    Failure::message(error.to_string())
}

impl From<ConfigSessionError> for Failure {
    fn from(error: ConfigSessionError) -> Failure {
        failure(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entity_names_are_escaped_in_znode_paths() {
        let user = Entity::new(Kind::User, "CN=a/clients/b");
        assert_eq!(
            (user.path(), user.to_string()),
            ("users/CN%3Da%2Fclients%2Fb".into(), "user-principal 'CN=a/clients/b'".into())
        );
        assert_eq!(Entity::new(Kind::User, DEFAULT).path(), "users/%3Cdefault%3E");
        assert_eq!(Entity::new(Kind::Broker, "+01").path(), "brokers/1");
    }
}
