//! Whether a cluster member would admit its own requests: the TLS handshake, the login and the ACLs of the inter-broker listener.
//!
//! A standalone broker sends no such request, so its operator has never tried them. No connection to a broker is opened.

use std::net::{IpAddr, ToSocketAddrs};
use std::num::NonZeroU32;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};
use thalweg_config::{BrokerConfig, Mechanism, SaslSettings, TlsSettings, TokenRules, broker_credentials};
use thalweg_controller::tools::Export;
use thalweg_metadata::acl::{Acls, CLUSTER, Operation, Requester, ResourceKind, Verdict};
use thalweg_metadata::quota::{Entity, Name};
use thalweg_security::client::{Credentials, TlsOptions, TokenSource};
use thalweg_security::scram::{self, Credential};
use thalweg_startup::{ListenerSecurity, Setup};
use uuid::Uuid;

use super::place::Place;
use crate::finding::Finding::{self, Advice, Fault};
use crate::java;

const ANONYMOUS: &str = "User:ANONYMOUS";

/// The number of flights per side after which a TLS handshake has either succeeded or failed.
const FLIGHTS_MAX: usize = 8;

/// `config` is the new file with its stored listener settings, from which `setup` was built.
pub(super) fn check(export: &Export, config: &BrokerConfig, setup: &Setup, target: &Place) -> Vec<Finding> {
    let listener = &*setup.listeners[setup.inter_broker];
    let name = &listener.settings.name;
    let host =
        listener.settings.advertised.as_ref().and_then(|(host, _)| host.as_deref()).unwrap_or_default();
    let addresses = Vec::from_iter((host, 0).to_socket_addrs().into_iter().flatten().map(|found| found.ip()));
    let mut findings = Vec::new();
    if addresses.is_empty() {
        findings.push(Advice(format!(
            "listener {name} advertises {host}, which does not resolve here. Brokers must reach each other and themselves by that name"
        )));
    } else if !target.is_single() && addresses.iter().all(IpAddr::is_loopback) {
        findings.push(Advice(format!(
            "listener {name} advertises {host}, which brokers on other machines cannot reach. For those, set advertised.listeners"
        )));
    }
    let refusal =
        principal(export, config, listener, host).and_then(|who| authorize(export, config, &who, &addresses));
    // The controller of etcd and ZooKeeper is a broker, and reaches itself through this listener.
    let (severity, consequence): (fn(String) -> Finding, _) = match target {
        Place::Store(_) => (Fault, "the broker would serve no client"),
        _ => (Advice, "replication and transactions would fail"),
    };
    findings.extend(refusal.err().map(|why| {
        severity(format!(
            "{consequence}, because listener {name} would refuse the broker's own requests: {why}"
        ))
    }));
    if broker_credentials(config).is_ok_and(|login| login.is_some_and(|login| login.tokens.is_some())) {
        findings.push(Advice(format!(
            "only the principal of the broker's OAUTHBEARER token was checked. Try that login with a client on listener {name}"
        )));
    }
    findings
}

/// Whom the listener takes the broker for, or why it refuses the connection.
fn principal(
    export: &Export,
    config: &BrokerConfig,
    listener: &ListenerSecurity,
    host: &str,
) -> Result<String, String> {
    let tls = listener.settings.tls.as_ref().zip(listener.tls.as_ref());
    let subject = tls.map(|(settings, acceptor)| handshake(settings, acceptor.config(), host)).transpose();
    let subject = subject.map_err(|error| {
        format!("the TLS handshake fails ({error}). The truststore must trust the broker's certificate, which must name {host}")
    })?;
    let login = broker_credentials(config).map_err(|error| error.to_string())?;
    match (login.zip(listener.settings.sasl.as_ref()), subject.flatten().zip(tls)) {
        (Some((login, sasl)), _) => log_in(export, &login, sasl),
        (None, Some((subject, (settings, _)))) => match settings.principals.apply(&subject) {
            Some(user) => Ok(format!("User:{user}")),
            None => {
                Err(format!("no rule of ssl.principal.mapping.rules matches {subject}. Add one, or DEFAULT"))
            }
        },
        (None, None) => Ok(ANONYMOUS.to_owned()),
    }
}

/// Connects the broker to itself in memory. Returns the subject of the client's certificate, if the listener asks for one.
fn handshake(
    settings: &TlsSettings,
    server: Arc<ServerConfig>,
    host: &str,
) -> Result<Option<String>, Box<dyn std::error::Error>> {
    let TlsSettings { keystore, truststore, versions, cipher_suites, checks_names, .. } = settings.clone();
    let client = TlsOptions { keystore: Some(keystore), truststore, versions, cipher_suites, checks_names }
        .config()?;
    let client = ClientConnection::new(Arc::new(client), ServerName::try_from(host.to_owned())?)?;
    let (mut client, mut server) =
        (Connection::from(client), Connection::from(ServerConnection::new(server)?));
    for _ in 0..FLIGHTS_MAX {
        deliver(&mut client, &mut server)?;
        deliver(&mut server, &mut client)?;
        if !client.is_handshaking() && !server.is_handshaking() {
            let certificate = server.peer_certificates().and_then(|chain| chain.first());
            return Ok(certificate.and_then(|der| thalweg_net::certificate_subject(der)));
        }
    }
    Err("it does not complete".into())
}

fn deliver(from: &mut Connection, to: &mut Connection) -> Result<(), Box<dyn std::error::Error>> {
    let mut flight = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut flight)?;
    }
    let mut rest = &flight[..];
    while !rest.is_empty() && to.read_tls(&mut rest)? > 0 {
        to.process_new_packets()?;
    }
    Ok(())
}

fn log_in(export: &Export, login: &Credentials, sasl: &SaslSettings) -> Result<String, String> {
    let Credentials { mechanism, user, password, .. } = login;
    if let Some((source, rules)) = login.tokens.as_ref().zip(sasl.tokens.as_ref()) {
        return token_principal(source, rules);
    }
    if login.is_delegated {
        let token = export.tokens.iter().find(|token| token.token_id == *user);
        return token
            .map(|token| token.owner.clone())
            .ok_or_else(|| format!("the delegation token {user} does not exist"));
    }
    if *mechanism != Mechanism::Plain {
        check_scram(export, login)?;
    } else if sasl.plain_users.get(user) != Some(password) {
        return Err(format!(
            "the PLAIN login module needs user_{user}=\"...\" with the password that the broker logs in with"
        ));
    }
    Ok(format!("User:{user}"))
}

fn check_scram(
    export: &Export,
    Credentials { mechanism, user, password, .. }: &Credentials,
) -> Result<(), String> {
    let (entity, name) = (Entity::User(Name::Is(user.clone())), mechanism.name());
    let stored =
        export.clients.iter().filter(|(other, _)| *other == entity).find_map(|(_, own)| own.get(name));
    let fix = format!(
        "While the broker runs with its old file, run `kafka-configs.sh --alter --user {user} --add-config-file FILE` \
         with the line {name}=[password=...] in FILE"
    );
    let Some(stored) = stored.and_then(|text| Credential::parse(text)) else {
        return Err(format!("the user {user} has no {name} credential. {fix}"));
    };
    let derived = NonZeroU32::new(stored.iterations).map(|iterations| {
        let salted = scram::salted_password(*mechanism, password.0.as_bytes(), &stored.salt, iterations);
        Credential::new(*mechanism, stored.salt.clone(), &salted, stored.iterations)
    });
    match derived == Some(stored) {
        true => Ok(()),
        false => Err(format!(
            "the user {user} has another {name} password than the new file. Correct the file, or the user. {fix}"
        )),
    }
}

fn token_principal(source: &TokenSource, rules: &TokenRules) -> Result<String, String> {
    let token = source.token().map_err(|why| format!("the broker gets no OAUTHBEARER token: {why}"))?;
    let claim = match rules {
        TokenRules::Unsecured(rules) => &rules.principal,
        TokenRules::Signed(rules) => &rules.principal,
    };
    let claims =
        token.0.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).ok());
    let claims: Option<serde_json::Value> = claims.and_then(|json| serde_json::from_slice(&json).ok());
    let user = claims.as_ref().and_then(|claims| claims.get(claim)?.as_str());
    user.map(|user| format!("User:{}", user.trim()))
        .ok_or_else(|| format!("the broker's OAUTHBEARER token has no claim {claim}"))
}

/// Checks the permission that all requests between brokers need. `addresses` are the broker's, if they are known.
fn authorize(
    export: &Export,
    config: &BrokerConfig,
    principal: &str,
    addresses: &[IpAddr],
) -> Result<(), String> {
    let Some(authorizer) = config.authorizer.as_ref().filter(|it| !it.super_users.contains(principal)) else {
        return Ok(());
    };
    let of_cluster = || export.acls.iter().filter(|binding| binding.resource.kind == ResourceKind::Cluster);
    let mut acls = Acls::default();
    (1..).zip(of_cluster()).for_each(|(id, binding)| acls.insert(Uuid::from_u128(id), binding.clone()));
    let is_allowed = |host: String| {
        let who = Requester::new(principal.to_owned(), host);
        match acls.authorize(&who, Operation::ClusterAction, ResourceKind::Cluster, CLUSTER) {
            Verdict::NoAcl => authorizer.allows_without_acl,
            verdict => verdict == Verdict::Allowed,
        }
    };
    let mut hosts = Vec::from_iter(addresses.iter().map(as_in_java));
    if hosts.is_empty() {
        // The broker may have any address that an ACL names, or another.
        let named = of_cluster().filter_map(|binding| binding.entry.host.split('/').next());
        hosts.extend(named.chain([""]).map(str::to_owned));
    }
    if hosts.into_iter().any(is_allowed) {
        return Ok(());
    }
    let fix = match principal {
        ANONYMOUS => "Give the brokers a login on this listener, and add its principal to super.users",
        _ => "Add it to super.users in the new file",
    };
    Err(format!("the ACLs do not allow {principal} the operation ClusterAction on the cluster. {fix}"))
}

/// The spelling of an address in an ACL.
fn as_in_java(address: &IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => java::join(address.segments().map(|part| format!("{part:x}")), ":"),
    }
}
