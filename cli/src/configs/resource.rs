//! Describes and alters the configs of topics, groups, brokers and broker loggers.

use std::collections::HashSet;
use std::io::Write;

use super::changes::Changes;
use super::entity::{Entities, Kind};
use crate::admin::configs::{self, Change, Entry, Resource, Source};
use crate::admin::{groups, topics};
use crate::client::Client;
use crate::failure::Failure;
use crate::java;

pub fn describe(
    client: &mut Client,
    entities: &Entities,
    all: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let kind = entities.first();
    let names = match entities.names.first() {
        Some(name) if kind == Kind::Group && !all && is_unknown_group(client, name)? => {
            return Ok(writeln!(out, "The group '{name}' doesn't exist and doesn't have dynamic config.")?);
        }
        Some(name)
            if kind == Kind::ClientMetrics && !all && !configs::client_metrics(client)?.contains(name) =>
        {
            return Ok(writeln!(
                out,
                "The client-metric '{name}' doesn't exist and doesn't have dynamic config."
            )?);
        }
        Some(name) => vec![name.clone()],
        None => every(client, kind)?,
    };
    for name in names {
        match (name.as_str(), all) {
            ("", _) => writeln!(out, "Default configs for {} in the cluster are:", kind.plural())?,
            (name, true) => writeln!(out, "All configs for {} {name} are:", kind.singular())?,
            (name, false) => writeln!(out, "Dynamic configs for {} {name} are:", kind.singular())?,
        }
        for entry in own(client, kind, &name, true, all)? {
            print(&entry, out)?;
        }
    }
    Ok(())
}

fn print(entry: &Entry, out: &mut dyn Write) -> Result<(), Failure> {
    let or_null = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let synonym = |(source, name, value): &(Source, String, Option<String>)| {
        format!("{}:{name}={}", source.name(), or_null(value))
    };
    let synonyms: Vec<String> = entry.synonyms.iter().map(synonym).collect();
    let (name, value, sensitive) = (&entry.name, or_null(&entry.value), entry.sensitive);
    writeln!(out, "  {name}={value} sensitive={sensitive} synonyms={{{}}}", synonyms.join(", "))?;
    Ok(())
}

fn every(client: &mut Client, kind: Kind) -> Result<Vec<String>, Failure> {
    if kind == Kind::Topic {
        return Ok(topics::names(client)?.into_iter().map(|(name, _)| name).collect());
    }
    if kind == Kind::Group {
        return every_group(client);
    }
    if kind == Kind::ClientMetrics {
        return Ok(configs::client_metrics(client)?);
    }
    let mut names: Vec<String> = client.nodes()?.iter().map(|node| node.id.to_string()).collect();
    names.push(String::new());
    Ok(names)
}

/// The groups that exist, then those that only have settings.
fn every_group(client: &mut Client) -> Result<Vec<String>, Failure> {
    let mut names: Vec<String> = groups::list_all(client, &[])?.into_iter().map(|group| group.id).collect();
    java::hash_map_order(&mut names, |name| name);
    names.extend(configs::configured_groups(client)?.unwrap_or_default());
    let mut seen = HashSet::new();
    names.retain(|name| seen.insert(name.clone()));
    Ok(names)
}

/// Whether a group is known to have neither state nor settings.
fn is_unknown_group(client: &mut Client, name: &str) -> Result<bool, Failure> {
    let is_unconfigured =
        configs::configured_groups(client)?.is_some_and(|names| names.iter().all(|other| other != name));
    Ok(is_unconfigured && groups::list_all(client, &[])?.iter().all(|group| group.id != name))
}

/// The config entries of one resource: all of them, or only its own overrides.
fn own(
    client: &mut Client,
    kind: Kind,
    name: &str,
    synonyms: bool,
    all: bool,
) -> Result<Vec<Entry>, Failure> {
    let (resource, source) = resource(kind, name)?;
    if let Resource::Broker(Some(id)) | Resource::BrokerLogger(id) = resource
        && client.is_for_controllers()
        && client.nodes()?.iter().all(|node| node.id != id)
    {
        return Err(Failure::message(format!(
            "Node {id} is not a controller. For a broker, use --bootstrap-server."
        )));
    }
    let mut entries = configs::describe(client, &resource, synonyms)?;
    match kind {
        Kind::Group | Kind::ClientMetrics => entries.sort_by(|a, b| a.name.cmp(&b.name)),
        _ => java::hash_map_order(&mut entries, |entry| &entry.name),
    }
    entries.retain(|entry| all || source.is_none_or(|source| entry.source == source));
    Ok(entries)
}

fn resource(kind: Kind, name: &str) -> Result<(Resource, Option<Source>), Failure> {
    let id = || {
        name.parse().ok().ok_or_else(|| {
            let kind = kind.plural();
            Failure::message(format!(
                "The entity name for {kind} must be a valid integer broker id, found: {name}"
            ))
        })
    };
    Ok(match kind {
        Kind::Topic => (Resource::Topic(name.to_owned()), Some(Source::TOPIC)),
        Kind::Group => (Resource::Group(name.to_owned()), Some(Source::GROUP)),
        Kind::ClientMetrics => (Resource::ClientMetrics(name.to_owned()), Some(Source::CLIENT_METRICS)),
        Kind::Broker if name.is_empty() => (Resource::Broker(None), Some(Source::DYNAMIC_DEFAULT_BROKER)),
        Kind::Broker => (Resource::Broker(Some(id()?)), Some(Source::DYNAMIC_BROKER)),
        _ => (Resource::BrokerLogger(id()?), None),
    })
}

/// Alters only the named keys. This also holds for brokers, where Kafka's tool sends all keys again.
pub fn alter(client: &mut Client, entities: &Entities, changes: &Changes) -> Result<(), Failure> {
    let (kind, name) = (entities.first(), &entities.names[0]);
    // Controllers cannot describe a broker, and a group or subscription need not exist yet.
    if kind == Kind::BrokerLogger
        || matches!(kind, Kind::Topic | Kind::Broker) && !client.is_for_controllers()
    {
        check_keys(client, kind, name, changes)?;
    }
    let set = changes.set.iter().map(|(key, value)| Change::Set(key.clone(), value.clone()));
    let deleted = changes.deleted.iter().map(|key| Change::Delete(key.clone()));
    let all: Vec<Change> = set.chain(deleted).collect();
    Ok(configs::alter(client, &resource(kind, name)?.0, &all)?)
}

/// Rejects a logger that does not exist. As in Kafka 4, deleting a key that is not set is not an error.
fn check_keys(client: &mut Client, kind: Kind, name: &str, changes: &Changes) -> Result<(), Failure> {
    let entries = own(client, kind, name, false, false)?;
    let known = |key: &String| entries.iter().any(|entry| entry.name == *key);
    let unset = changes.deleted.iter().filter(|key| !known(key));
    if kind != Kind::BrokerLogger {
        unset.for_each(|key| tell!("WARN {key} is not set, so deleting it changes nothing."));
        return Ok(());
    }
    match java::join(unset.chain(changes.set.keys().filter(|key| !known(key))), ",").as_str() {
        "" => Ok(()),
        invalid => Err(Failure::message(format!("Invalid broker logger(s): {invalid}"))),
    }
}
