//! Listeners: the address that each one binds, and the address that it advertises to clients.
//!
//! Rules and error messages follow Apache Kafka 3.2.0 (`KafkaConfig.validateValues`, `EndPoint`). Host names
//! are resolved once, here; no socket is bound.

pub(crate) mod bearer;
pub(crate) mod controller_listener;
pub(crate) mod login_module;
pub(crate) mod own_address;
pub(crate) mod principal;
pub(crate) mod security;
pub(crate) mod token_renewal;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::path::Path;

use thalweg_security::Mechanism;
pub use thalweg_security::Protocol;

use crate::keys::value::items;
use crate::listener::security::{SaslSettings, TlsSettings};

/// One listener of this broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The listener name in upper case, as Kafka normalises it.
    pub name: String,
    /// The address to bind. With port 0, the OS chooses a port.
    pub bind: SocketAddr,
    /// The advertised host (None: the canonical host name) and port (0: the bound one). None if `advertised.listeners` omits this
    /// listener.
    pub advertised: Option<(Option<String>, u16)>,
    pub protocol: Protocol,
    /// The TLS settings, if the protocol uses TLS.
    pub tls: Option<TlsSettings>,
    /// The SASL settings, if the protocol uses SASL.
    pub sasl: Option<SaslSettings>,
}

impl Listener {
    /// The address to bind.
    pub fn address(&self) -> SocketAddr {
        self.bind
    }
}

/// `NAME://HOST:PORT`
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    name: String,
    pub host: Option<String>,
    pub port: u16,
}

/// The `KEY` of `listener.name.NAME.KEY` or `listener.name.NAME.MECHANISM.KEY`, if it can be set per listener.
pub(crate) fn unprefixed_key(name: &str) -> Option<&str> {
    let (_, own) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let (first, rest) = own.split_once('.')?;
    let is_mechanism = Mechanism::ALL.iter().any(|mechanism| mechanism.name().eq_ignore_ascii_case(first));
    let key = if is_mechanism { rest } else { own };
    let is_listeners = ["ssl.", "sasl.", "principal.builder.class", "security.providers"]
        .iter()
        .any(|start| key.starts_with(start))
        || ["connections.max.reauth.ms", "max.connection.creation.rate", "max.connections"].contains(&key);
    is_listeners.then_some(key)
}

/// The raw values of the settings that define the listeners.
pub(crate) struct Settings<'a> {
    pub listeners: &'a str,
    pub advertised: Option<&'a str>,
    pub protocol_map: &'a str,
    pub inter_broker_name: Option<&'a str>,
    pub inter_broker_protocol: Option<&'a str>,
}

/// Returns the listeners, and the index of the inter-broker listener.
///
/// # Errors
/// A message that names the key, its value and what is allowed.
pub(crate) fn resolve(settings: &Settings<'_>) -> Result<(Vec<Listener>, usize), String> {
    let protocols = protocol_map(settings.protocol_map)?;
    let bound = addresses("listeners", settings.listeners)?;
    require_distinct("listeners", settings.listeners, &bound)?;
    require_distinct_ports(settings.listeners, &bound)?;
    let spoken: Vec<Protocol> =
        bound.iter().map(|address| protocol_of(address, &protocols)).collect::<Result<_, _>>()?;
    let advertised = match settings.advertised {
        Some(text) => addresses("advertised.listeners", text)?,
        None => bound.clone(),
    };
    require_advertisable(settings, &bound, &advertised)?;
    let inter_broker = inter_broker(settings, &protocols, &bound, &advertised)?;
    let advertised_as = |name: &str| advertised.iter().find(|address| address.name == name);
    let listener = |(address, protocol): (&Address, Protocol)| {
        Ok(Listener {
            protocol,
            tls: None,
            sasl: None,
            bind: bind_address(address).map_err(|why| format!("listeners={}: {why}", settings.listeners))?,
            name: address.name.clone(),
            advertised: advertised_as(&address.name).map(|address| (address.host.clone(), address.port)),
        })
    };
    let listeners = bound.iter().zip(spoken).map(listener).collect::<Result<_, String>>()?;
    Ok((listeners, inter_broker))
}

/// An empty host binds `[::]`, which accepts IPv4 too, or `0.0.0.0` if the kernel has no IPv6.
pub(crate) fn bind_address(address: &Address) -> Result<SocketAddr, String> {
    let Some(host) = &address.host else {
        let ipv6 = Path::new("/proc/net/if_inet6").exists();
        let any =
            if ipv6 { IpAddr::from(Ipv6Addr::UNSPECIFIED) } else { IpAddr::from(Ipv4Addr::UNSPECIFIED) };
        return Ok(SocketAddr::new(any, address.port));
    };
    let mut resolved = (host.as_str(), address.port)
        .to_socket_addrs()
        .map_err(|error| format!("{host} does not resolve: {error}"))?;
    resolved.next().ok_or_else(|| format!("{host} resolves to no address"))
}

pub(crate) fn addresses(key: &str, text: &str) -> Result<Vec<Address>, String> {
    let items = items(text);
    if items.is_empty() {
        return Err(format!("{key} is empty: at least one NAME://HOST:PORT is needed"));
    }
    items.iter().map(|item| address(item).map_err(|why| format!("{key}={text}: {why}"))).collect()
}

fn address(text: &str) -> Result<Address, String> {
    let unreadable = || format!("Unable to parse {text} to a broker endpoint (NAME://HOST:PORT)");
    let (name, rest) = text.split_once("://").ok_or_else(unreadable)?;
    let (host, port) = rest.rsplit_once(':').ok_or_else(unreadable)?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let known = |c: char| c.is_ascii_alphanumeric() || "-%._:".contains(c);
    if name.is_empty() || !host.chars().all(known) {
        return Err(unreadable());
    }
    let port = port.parse().map_err(|error| format!("{}: port: {error}", unreadable()))?;
    let host = (!host.is_empty()).then(|| host.to_owned());
    Ok(Address { name: name.to_uppercase(), host, port })
}

fn protocol_map(text: &str) -> Result<BTreeMap<String, String>, String> {
    let pair = |item: String| match item.rsplit_once(':') {
        Some((name, protocol)) => Ok((name.to_uppercase(), protocol.to_uppercase())),
        None => Err(format!("listener.security.protocol.map={text}: '{item}' is not NAME:PROTOCOL")),
    };
    items(text).into_iter().map(pair).collect()
}

fn require_distinct(key: &str, text: &str, listed: &[Address]) -> Result<(), String> {
    let repeated =
        |(at, address): (usize, &Address)| listed[..at].iter().any(|other| other.name == address.name);
    match listed.iter().enumerate().any(repeated) {
        true => Err(format!("Each listener must have a different name, {key}: {text}")),
        false => Ok(()),
    }
}

/// An IPv4 and an IPv6 address may share a port (KIP-797).
fn require_distinct_ports(text: &str, listed: &[Address]) -> Result<(), String> {
    let is_ipv4 = |address: &Address| address.host.as_ref()?.parse().ok().map(|ip: IpAddr| ip.is_ipv4());
    let collide = |one: &Address, other: &Address| {
        one.port == other.port && is_ipv4(one).zip(is_ipv4(other)).is_none_or(|(one, other)| one == other)
    };
    let repeated = |(at, address): (usize, &Address)| {
        address.port != 0 && listed[..at].iter().any(|other| collide(address, other))
    };
    match listed.iter().enumerate().any(repeated) {
        true => Err(format!("Each listener must have a different port, listeners: {text}")),
        false => Ok(()),
    }
}

fn protocol_of(address: &Address, protocols: &BTreeMap<String, String>) -> Result<Protocol, String> {
    let name = &address.name;
    let Some(protocol) = protocols.get(name) else {
        return Err(format!(
            "No security protocol defined for listener {name}: add {name}:PLAINTEXT to listener.security.protocol.map"
        ));
    };
    Protocol::parse(protocol).ok_or_else(|| {
        format!(
            "listener.security.protocol.map: {protocol} of listener {name} is not a security protocol (PLAINTEXT, SSL, SASL_PLAINTEXT, \
             SASL_SSL)"
        )
    })
}

fn require_advertisable(
    settings: &Settings<'_>,
    bound: &[Address],
    advertised: &[Address],
) -> Result<(), String> {
    let text = settings.advertised.unwrap_or(settings.listeners);
    require_distinct("advertised.listeners", text, advertised)?;
    if advertised.iter().any(|address| address.host.as_deref() == Some("0.0.0.0")) {
        return Err(format!(
            "advertised.listeners cannot use the nonroutable meta-address 0.0.0.0 (it is {text}). Use a routable IP \
             address, or leave the host empty to advertise the canonical host name"
        ));
    }
    match advertised.iter().find(|address| bound.iter().all(|other| other.name != address.name)) {
        Some(unknown) => Err(format!(
            "advertised.listeners listener names must be equal to or a subset of the ones defined in listeners: {} is \
             not in {}",
            unknown.name, settings.listeners
        )),
        None => Ok(()),
    }
}

fn inter_broker(
    settings: &Settings<'_>,
    protocols: &BTreeMap<String, String>,
    bound: &[Address],
    advertised: &[Address],
) -> Result<usize, String> {
    let names = || advertised.iter().map(|address| address.name.as_str()).collect::<Vec<_>>().join(",");
    let name = match (settings.inter_broker_name, settings.inter_broker_protocol) {
        (Some(_), Some(_)) => {
            return Err(
                "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set."
                    .to_owned(),
            );
        }
        (Some(name), None) => name.to_uppercase(),
        (None, protocol) => protocol.unwrap_or("PLAINTEXT").to_uppercase(),
    };
    if settings.inter_broker_name.is_some() && !protocols.contains_key(&name) {
        return Err(format!(
            "inter.broker.listener.name={name}: listener.security.protocol.map has no such listener"
        ));
    }
    let is_advertised = advertised.iter().any(|address| address.name == name);
    match bound.iter().position(|address| is_advertised && address.name == name) {
        Some(index) => Ok(index),
        None => Err(format!(
            "inter.broker.listener.name must be a listener name defined in advertised.listeners. It is {name}; the \
             valid options based on currently configured listeners are {}",
            names()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";

    fn settings<'a>(listeners: &'a str, advertised: Option<&'a str>, protocol_map: &'a str) -> Settings<'a> {
        Settings { listeners, advertised, protocol_map, inter_broker_name: None, inter_broker_protocol: None }
    }

    fn refusal(listeners: &str, advertised: Option<&str>, map: &str) -> String {
        resolve(&settings(listeners, advertised, map)).unwrap_err()
    }

    #[test]
    fn the_default_listens_everywhere_and_advertises_the_host_name() {
        let (listeners, inter_broker) = resolve(&settings("PLAINTEXT://:9092", None, MAP)).unwrap();
        assert_eq!(inter_broker, 0);
        assert_eq!(listeners.len(), 1);
        assert_eq!(listeners[0].advertised, Some((None, 9092)));
        assert!(listeners[0].bind.ip().is_unspecified());
        assert_eq!(listeners[0].bind.port(), 9092);
    }

    #[test]
    fn several_listeners_keep_their_own_advertised_addresses() {
        let map = "INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT";
        let asked = Settings {
            inter_broker_name: Some("internal"),
            ..settings(
                "EXTERNAL://0.0.0.0:9093, internal://[::1]:9092",
                Some("INTERNAL://10.0.0.1:9092,EXTERNAL://broker.example:19093"),
                map,
            )
        };
        let (listeners, inter_broker) = resolve(&asked).unwrap();
        assert_eq!(inter_broker, 1);
        assert_eq!(listeners[0].bind.to_string(), "0.0.0.0:9093");
        assert_eq!(listeners[0].advertised, Some((Some("broker.example".to_owned()), 19093)));
        assert_eq!(listeners[1].bind.to_string(), "[::1]:9092");
    }

    #[test]
    fn an_ipv4_and_an_ipv6_listener_may_share_a_port() {
        let map = "PLAINTEXT:PLAINTEXT,B:PLAINTEXT";
        assert!(resolve(&settings("PLAINTEXT://127.0.0.1:1,B://[::1]:1", None, map)).is_ok());
        for other in ["127.0.0.2", "localhost", ""] {
            let listeners = format!("PLAINTEXT://127.0.0.1:1,B://{other}:1");
            assert!(refusal(&listeners, None, map).contains("different port"), "{other}");
        }
    }

    #[test]
    fn lists_may_end_in_a_comma() {
        let asked = settings("PLAINTEXT://:1, ", Some("PLAINTEXT://a:1,"), "PLAINTEXT:PLAINTEXT,");
        assert_eq!(resolve(&asked).unwrap().0.len(), 1);
    }

    #[test]
    fn what_kafka_refuses_is_refused() {
        assert!(refusal("PLAINTEXT:9092", None, MAP).contains("Unable to parse PLAINTEXT:9092"));
        assert!(refusal("PLAINTEXT://a:99999", None, MAP).contains("Unable to parse"));
        assert!(refusal("PLAINTEXT://a:-1", None, MAP).contains("Unable to parse"));
        assert!(refusal("", None, MAP).contains("is empty"));
        assert!(refusal("FOO://:9092", None, MAP).contains("No security protocol defined for listener FOO"));
        assert!(refusal("PLAINTEXT://:1,PLAINTEXT://:2", None, MAP).contains("different name"));
        assert!(refusal("A://:1,B://:1", None, "A:PLAINTEXT,B:PLAINTEXT").contains("different port"));
        assert!(refusal("PLAINTEXT://0.0.0.0:1", None, MAP).contains("nonroutable"));
        assert!(refusal("PLAINTEXT://no.such.host.invalid:1", None, MAP).contains("does not resolve"));
        assert!(refusal("PLAINTEXT://:1", Some("OTHER://a:1"), MAP).contains("subset"));
        assert!(refusal("A://:1", None, "A:PLAINTEXT").contains("valid options"));
    }

    #[test]
    fn every_protocol_of_kafka_is_known() {
        for protocol in Protocol::ALL {
            let text = format!("{}://:9092", protocol.name());
            let asked =
                Settings { inter_broker_protocol: Some(protocol.name()), ..settings(&text, None, MAP) };
            assert_eq!(resolve(&asked).unwrap().0[0].protocol, protocol);
        }
        assert_eq!(Protocol::ALL.map(Protocol::number), [0, 1, 2, 3]);
        assert!(refusal("A://:1", None, "A:QUIC").contains("not a security protocol"));
    }
}
