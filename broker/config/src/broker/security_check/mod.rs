//! Security settings fail closed: one that cannot be enforced, or that is set under a name that is never
//! read, prevents startup.
//!
//! A setting for a feature that is not in use, such as a listener that does not exist, restricts nothing in
//! Kafka either and gets a warning, unless it leaves a listener without a login.
//! [`security`](crate::listener::security) interprets the values.

use thalweg_security::java_options::JavaOptions;
use thalweg_security::{Mechanism, Protocol, builtin};

use crate::error::{ConfigError, refuse};
use crate::keys::listener_keys::base_key;
use crate::keys::value::{InvalidValue, items, trim};
use crate::listener::controller_listener;
use crate::listener::security::{OfListener, conflict};
use crate::reader::Reader;
use crate::{BrokerConfig, Key, Listener, Properties, broker_key, secrets, split_prefix};

const LISTENER: &str = "listener.name.";

/// The narrowest scope at which a key can be set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Broker,
    Listener,
    Mechanism,
}

/// The scope of a security key; None for any other key.
fn scope(key: &str) -> Option<Scope> {
    const STARTS: &[(&str, Scope)] = &[
        ("sasl.mechanism.", Scope::Broker),
        ("sasl.enabled.mechanisms", Scope::Listener),
        ("sasl.server.max.receive.size", Scope::Listener),
        ("sasl.", Scope::Mechanism),
        ("connections.max.reauth.ms", Scope::Mechanism),
        ("ssl.", Scope::Listener),
        ("principal.builder.class", Scope::Listener),
        ("security.providers", Scope::Listener),
        ("allow.everyone.if.no.acl.found", Scope::Broker),
        ("alter.config.policy.", Scope::Broker),
        ("authorizer.", Scope::Broker),
        ("client.quota.callback.", Scope::Broker),
        ("connection.failed.authentication.", Scope::Broker),
        ("create.topic.policy.", Scope::Broker),
        ("delegation.token.", Scope::Broker),
        ("password.encoder.", Scope::Broker),
        ("security.", Scope::Broker),
        ("super.users", Scope::Broker),
        ("zookeeper.clientCnxnSocket", Scope::Broker),
        ("zookeeper.set.acl", Scope::Broker),
        ("zookeeper.ssl.", Scope::Broker),
    ];
    STARTS.iter().find(|(start, _)| key.starts_with(start)).map(|(_, scope)| *scope)
}

/// A security key with a listener prefix, matched case-insensitively.
struct Prefixed<'a> {
    name: &'a str,
    value: &'a str,
    mechanism: Option<Mechanism>,
    key: &'static Key,
    scope: Scope,
}

fn prefixed<'a>(properties: &'a Properties, listener: &str) -> impl Iterator<Item = Prefixed<'a>> {
    let prefix = format!("{LISTENER}{listener}.");
    properties.iter().filter_map(move |(name, value)| {
        let (start, own) = name.split_at_checked(prefix.len())?;
        start.eq_ignore_ascii_case(&prefix).then_some(())?;
        let (first, rest) = own.split_once('.')?;
        let mechanism = Mechanism::ALL.into_iter().find(|one| one.name().eq_ignore_ascii_case(first));
        let key = broker_key(if mechanism.is_some() { rest } else { own })?;
        Some(Prefixed { name, value, mechanism, key, scope: scope(key.name)? })
    })
}

/// Checks what does not depend on the listeners.
pub(crate) fn check_broker(properties: &Properties) -> Result<(), ConfigError> {
    properties.iter().try_for_each(|(name, value)| {
        check_no_secret(name, value)?;
        check_builtin(name, name, value)
    })
}

/// Refuses a secret in a value that is not treated as one, such as a path, which later errors would quote.
fn check_no_secret(name: &str, value: &str) -> Result<(), ConfigError> {
    let is_shown = broker_key(name).or_else(|| base_key(name)).is_some_and(|key| !key.is_sensitive());
    secrets::misplaced(value).filter(|_| is_shown).map_or(Ok(()), |fix| refuse(name, "[hidden]", fix))
}

fn check_builtin(name: &str, key: &str, value: &str) -> Result<(), ConfigError> {
    builtin::check(key, value).map_err(|why| conflict(format!("{name}={}: {why}", trim(value))))
}

/// Checks the keys with the prefix of `listener`, whether its protocol uses them or not.
pub(crate) fn check_listener(properties: &Properties, listener: &str) -> Result<(), ConfigError> {
    let own = format!("{LISTENER}{}.", listener.to_lowercase());
    for Prefixed { name, value, mechanism, key, scope } in prefixed(properties, listener) {
        key.parse(value).map_err(|error| InvalidValue { key: name.to_owned(), ..error })?;
        check_builtin(name, key.name, value)?;
        // The names under which the key takes effect, the most specific first.
        let of_mechanism = mechanism.filter(|_| scope == Scope::Mechanism);
        let read = [
            of_mechanism.map(|mechanism| format!("{own}{}.{}", mechanism.name().to_lowercase(), key.name)),
            (scope >= Scope::Listener).then(|| format!("{own}{}", key.name)),
            Some(key.name.to_owned()),
        ];
        let read: Vec<String> = read.into_iter().flatten().collect();
        let effective = read.iter().find_map(|name| properties.get(name)).or(key.default);
        if effective.map_or("", trim) != trim(value) {
            return Err(conflict(format!(
                "{name} is not a valid setting name, and Kafka ignores it. Rename it to {}, or remove it",
                read[0]
            )));
        }
    }
    Ok(())
}

/// Refuses a listener's `ssl.client.auth=required` that has no effect, where clients would then get in without any login.
pub(crate) fn check_client_auth(properties: &Properties, listeners: &[Listener]) -> Result<(), ConfigError> {
    const KEY: &str = "ssl.client.auth";
    let key_of = |listener: &Listener| format!("{LISTENER}{}.{KEY}", listener.name.to_lowercase());
    let is_unset = |one: &&Listener| properties.get(&key_of(one)).or(properties.get(KEY)).is_none();
    let open = listeners.iter().filter(|listener| listener.protocol == Protocol::Ssl).find(is_unset);
    for (name, _) in properties.iter().filter(|(_, value)| trim(value) == "required") {
        let Some((own, KEY)) = split_prefix(name) else { continue };
        let fix = match (listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(own)), open) {
            (Some(named), _) if named.protocol == Protocol::Plaintext => {
                format!(
                    "listener {} does not use TLS. Change its protocol to SSL, or remove the setting",
                    named.name
                )
            }
            (None, Some(open)) if !is_declared(properties, own) => format!(
                "no such listener is opened, and listener {} accepts clients without a certificate. Add {}=required, or =none",
                open.name,
                key_of(open)
            ),
            _ => continue,
        };
        return Err(conflict(format!("{}=required has no effect: {fix}", name.escape_debug())));
    }
    Ok(())
}

/// Whether the settings give this name to a listener that may be opened elsewhere or later. A protocol's name does not count,
/// because many files list all of those.
fn is_declared(properties: &Properties, listener: &str) -> bool {
    let entries =
        ["listener.security.protocol.map", controller_listener::KEY].map(|key| properties.list(key));
    entries.iter().flatten().any(|entry| {
        let (name, protocol) = entry.split_once(':').unwrap_or((entry, ""));
        name.eq_ignore_ascii_case(listener) && !name.eq_ignore_ascii_case(protocol)
    })
}

/// A warning for each valid security setting that has less effect than it appears to.
pub(crate) fn warnings(config: &BrokerConfig) -> Vec<String> {
    let properties = &config.properties;
    let is_of = |name: &str, listener: &str| {
        name.to_lowercase().starts_with(&format!("{LISTENER}{}.", listener.to_lowercase()))
    };
    // If the control plane reads `controller.listener.names`, the controller listener's settings are in use.
    let has_controllers = config.control_plane_key(controller_listener::KEY).is_some();
    let controller = controller_listener::first_name(properties).filter(|_| has_controllers);
    let in_use = || config.listeners.iter().map(|listener| &listener.name).chain(&controller);
    let orphans = properties
        .iter()
        .map(|(name, _)| name)
        .filter(|name| name.starts_with(LISTENER) && !in_use().any(|listener| is_of(name, listener)));
    let orphans =
        orphans.map(|name| format!("{}: no effect: no such listener is opened", name.escape_debug()));
    let of_listeners = config.listeners.iter().flat_map(|listener| listener_warnings(properties, listener));
    let has_tls = config.listeners.iter().any(|listener| listener.tls.is_some());
    let policy = (has_tls && JavaOptions::of_process().property("java.security.properties").is_some()).then(|| {
        "-Djava.security.properties in KAFKA_OPTS: no effect. Restrict TLS with ssl.enabled.protocols and ssl.cipher.suites".to_owned()
    });
    let closed = controller_listener::warning(properties).filter(|_| !has_controllers);
    orphans.chain(policy).chain(of_listeners).chain(closed).collect()
}

fn listener_warnings(properties: &Properties, listener: &Listener) -> Vec<String> {
    let reader = Reader::new(properties);
    let (name, of) = (&listener.name, OfListener::new(&reader, &listener.name));
    let mut lines = Vec::new();
    let asks = |value: Option<&str>| value.is_some_and(|value| trim(value) != "none");
    let own = of.own("ssl.client.auth");
    if listener.tls.is_none() && asks(own) {
        lines.push(format!("{}ssl.client.auth: no effect: listener {name} does not use TLS", of.prefix));
    }
    if listener.protocol == Protocol::SaslSsl && own.is_none() && asks(reader.raw("ssl.client.auth")) {
        lines.push(format!(
            "ssl.client.auth: no effect on the SASL_SSL listener {name}, as in Kafka. Set {}ssl.client.auth",
            of.prefix
        ));
    }
    let suites = listener.tls.as_ref().map(|tls| tls.cipher_suites.unsupported()).unwrap_or_default();
    if !suites.is_empty() {
        lines.push(format!(
            "ssl.cipher.suites: listener {name} does not offer {}: not supported",
            suites.join(", ")
        ));
    }
    let Some(sasl) = &listener.sasl else { return lines };
    let mut mechanisms = items(&of.text("sasl.enabled.mechanisms").ok().flatten().unwrap_or_default());
    mechanisms.retain(|mechanism| Mechanism::parse(mechanism).is_none());
    if !mechanisms.is_empty() {
        let mechanisms = mechanisms.join(", ");
        lines.push(format!(
            "sasl.enabled.mechanisms: listener {name} does not offer {mechanisms}: not supported"
        ));
    }
    lines.extend(sasl.mechanisms.iter().filter_map(|mechanism| of.overruled_login_module(name, *mechanism)));
    lines
}

#[cfg(test)]
mod tests;
