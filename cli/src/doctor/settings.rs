//! Validates a running broker's settings with Thalweg's configuration code, as startup would.
//!
//! DescribeConfigs hides passwords, login modules and the values of keys that Kafka does not define. The
//! first two get dummy values, and the findings list all of them as unchecked.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use thalweg_config::{ConfigError, Mechanism, is_password};
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_lifecycle::configure;

use crate::admin::configs::{Entry, Source};
use crate::finding::{Finding, listed};
use crate::java;

type Settings = BTreeMap<String, String>;

const JAAS: &str = "sasl.jaas.config";
/// The only inter-broker protocol version that Thalweg supports in ZooKeeper mode.
const ZOOKEEPER_PROTOCOL: &str = "3.2";

/// Checks one broker's settings. `entries` must include their synonyms.
pub(super) fn check(entries: &[Entry]) -> Vec<Finding> {
    let value =
        |name: &str| entries.iter().find(|entry| entry.name == name).and_then(|entry| entry.value.as_deref());
    // Only Thalweg has a value for this key. Kafka hides that of a key which it does not know.
    if value("journal.bytes").is_some() {
        return vec![Finding::Good("Thalweg is already running".to_owned())];
    }
    let (mut settings, hidden) = explicit(entries);
    let mut findings = Vec::new();
    if value("process.roles").is_none_or(str::is_empty) {
        findings.push(check_protocol(value("inter.broker.protocol.version").unwrap_or("unknown")));
    } else if list(&settings, "process.roles").contains(&"controller") {
        findings.push(Finding::Fault(
            "the node is also a controller, which Thalweg cannot be. Split it first: see \"Split a combined node\" in docs/migrate.md".to_owned(),
        ));
        remove_controller(&mut settings);
    }
    remove_host_names(&mut settings);
    add_stand_ins(&mut settings, &hidden);
    findings.extend(validate(settings));
    if !hidden.is_empty() {
        findings.push(Finding::Advice(format!(
            "Kafka hides these settings, so only the first start checks them: {}",
            listed(&hidden)
        )));
    }
    findings
}

fn check_protocol(version: &str) -> Finding {
    if version.split(['.', '-']).take(2).eq(ZOOKEEPER_PROTOCOL.split('.')) {
        return Finding::Good(format!(
            "Thalweg can join this ZooKeeper cluster: inter.broker.protocol.version is {version}"
        ));
    }
    Finding::Fault(format!(
        "inter.broker.protocol.version is {version}, and Thalweg joins a ZooKeeper cluster only at {ZOOKEEPER_PROTOCOL}. Raise a lower \
         version; from a higher one, migrate the cluster to KRaft with Kafka 3.9 first"
    ))
}

/// The settings that are set explicitly, in the file or dynamically, and the names of those whose values are hidden.
fn explicit(entries: &[Entry]) -> (Settings, Vec<&str>) {
    let (mut settings, mut hidden) = (Settings::new(), Vec::new());
    for entry in entries {
        let own =
            entry.synonyms.iter().find(|(source, name, _)| *name == entry.name && *source != Source::DEFAULT);
        match own {
            Some((_, name, Some(value))) => drop(settings.insert(name.clone(), value.clone())),
            Some(_) => hidden.push(entry.name.as_str()),
            None => {}
        }
    }
    // The providers have already supplied the values, and their own settings are hidden.
    settings.retain(|name, _| !name.starts_with("config.providers"));
    hidden.sort_unstable();
    (settings, hidden)
}

fn list<'a>(settings: &'a Settings, key: &str) -> Vec<&'a str> {
    settings
        .get(key)
        .into_iter()
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .collect()
}

fn listener_name(listener: &str) -> String {
    listener.split("://").next().unwrap_or_default().to_lowercase()
}

/// Reduces the settings of a combined node to those that its broker keeps once the controller is split off.
fn remove_controller(settings: &mut Settings) {
    let names: Vec<String> =
        list(settings, "controller.listener.names").into_iter().map(listener_name).collect();
    for key in ["listeners", "advertised.listeners"] {
        let mut listeners = list(settings, key);
        listeners.retain(|listener| !names.contains(&listener_name(listener)));
        let listeners = listeners.join(",");
        settings.entry(key.to_owned()).and_modify(|value| *value = listeners);
    }
    settings.insert("process.roles".to_owned(), "broker".to_owned());
}

/// Removes host names, which validation would look up and which may resolve only on the broker's own machine.
fn remove_host_names(settings: &mut Settings) {
    let local = |listener: &str| {
        let (name, address) = listener.split_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        let is_name = !host.is_empty() && host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
        is_name.then(|| format!("{name}://{}:{port}", Ipv4Addr::LOCALHOST))
    };
    let listeners =
        list(settings, "listeners").into_iter().map(|one| local(one).unwrap_or_else(|| one.to_owned()));
    let listeners = java::join(listeners, ",");
    settings.entry("listeners".to_owned()).and_modify(|value| *value = listeners);
    settings.remove("max.connections.per.ip.overrides");
}

/// Adds dummy passwords and login modules. Every listener gets login modules, since they may be in a JAAS
/// file, which DescribeConfigs does not show.
fn add_stand_ins(settings: &mut Settings, hidden: &[&str]) {
    let secrets = hidden.iter().filter(|name| is_password(name) && !name.ends_with(JAAS));
    settings.extend(secrets.map(|name| ((*name).to_owned(), "hidden".to_owned())));
    let listeners =
        ["listeners", "controller.listener.names"].into_iter().flat_map(|key| list(settings, key));
    for listener in listeners.map(listener_name).collect::<Vec<_>>() {
        for mechanism in Mechanism::ALL {
            let key = format!("listener.name.{listener}.{}.{JAAS}", mechanism.name().to_lowercase());
            settings.insert(key, login_module(mechanism));
        }
    }
}

fn login_module(mechanism: Mechanism) -> String {
    let (class, options) = match mechanism.name() {
        "PLAIN" => ("plain.PlainLoginModule", r#"username="u" password="p" user_u="p""#),
        "OAUTHBEARER" => (
            "oauthbearer.OAuthBearerLoginModule",
            r#"unsecuredLoginStringClaim_sub="u" clientId="u" clientSecret="p""#,
        ),
        _ => ("scram.ScramLoginModule", r#"username="u" password="p""#),
    };
    format!("org.apache.kafka.common.security.{class} required {options};")
}

/// Collects all errors. Validation stops at the first one, so the setting that caused it is removed and
/// validation is repeated.
fn validate(mut settings: Settings) -> Vec<Finding> {
    let mut findings = Vec::new();
    loop {
        let properties = settings.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let error = match configure(CONTROL_PLANES, properties, 1) {
            Ok((_, warnings)) => {
                if findings.is_empty() {
                    findings.push(Finding::Good("Thalweg accepts the settings".to_owned()));
                }
                findings
                    .extend(warnings.into_iter().filter(|line| !line.contains(JAAS)).map(Finding::Advice));
                return findings;
            }
            Err(error) => error,
        };
        findings.push(Finding::Fault(format!("Thalweg would not start: {error}")));
        let Some(key) = culprit(&error, &settings) else { return findings };
        settings.remove(&key);
    }
}

/// The setting whose removal causes no further error: a plug-in, or a single invalid value.
fn culprit(error: &ConfigError, settings: &Settings) -> Option<String> {
    let message = error.to_string();
    let is_named = |key: &&String| match error {
        ConfigError::Value(invalid) => invalid.key == **key,
        _ => message.starts_with(&format!("{key}=")) && (key.contains("class") || key.ends_with("providers")),
    };
    settings.keys().find(is_named).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: &str = "process.roles=broker node.id=1 controller.quorum.voters=9@c:1 controller.listener.names=C \
                          listeners=PLAINTEXT://b:2 listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT";

    /// The faults of a broker with these settings. A setting without a value counts as hidden.
    fn faults(text: &str) -> Vec<String> {
        let entry = |setting: &str| {
            let (name, value) = setting
                .split_once('=')
                .map_or((setting, None), |(name, value)| (name, Some(value.to_owned())));
            let synonyms = vec![(Source(4), name.to_owned(), value.clone())];
            Entry { name: name.to_owned(), sensitive: value.is_none(), value, source: Source(4), synonyms }
        };
        let findings = check(&text.split_whitespace().map(entry).collect::<Vec<_>>());
        findings
            .into_iter()
            .filter_map(|one| if let Finding::Fault(text) = one { Some(text) } else { None })
            .collect()
    }

    #[test]
    fn a_running_thalweg_is_not_checked_as_a_kafka_broker() {
        assert_eq!(
            faults("journal.bytes=1073741824 etcd.endpoints=e:1 etcd.username=root etcd.password"),
            [""; 0]
        );
    }

    #[test]
    fn every_plug_in_is_reported() {
        assert_eq!(faults(BROKER), [""; 0]);
        let found =
            faults(&format!("{BROKER} authorizer.class.name=a.Ranger principal.builder.class=a.Builder"));
        assert!(
            found.len() == 2 && found.concat().contains("a.Ranger") && found.concat().contains("a.Builder"),
            "{found:?}"
        );
    }

    #[test]
    fn hidden_secrets_are_not_a_fault_but_kerberos_is() {
        let secured = |mechanism: &str| {
            faults(&format!(
                "{BROKER} listeners=S://b:2 listener.security.protocol.map=C:SASL_SSL,S:SASL_SSL inter.broker.listener.name=S \
                 ssl.keystore.location=/absent.p12 ssl.keystore.password ssl.key.password super.users sasl.enabled.mechanisms={mechanism} \
                 sasl.mechanism.inter.broker.protocol={mechanism} sasl.mechanism.controller.protocol={mechanism} \
                 sasl.oauthbearer.jwks.endpoint.url=file:///keys sasl.oauthbearer.expected.issuer=us sasl.oauthbearer.expected.audience=kafka"
            ))
        };
        for mechanism in ["PLAIN", "SCRAM-SHA-512", "OAUTHBEARER"] {
            assert_eq!(secured(mechanism), [""; 0], "{mechanism}");
        }
        assert!(secured("GSSAPI").concat().contains("GSSAPI"));
    }

    #[test]
    fn a_combined_node_has_one_fault_and_is_otherwise_validated_as_a_broker() {
        let found = faults(&format!(
            "{BROKER} process.roles=broker,controller node.id=9 listeners=PLAINTEXT://b:2,C://c:1"
        ));
        assert!(found.len() == 1 && found[0].contains("Split"), "{found:?}");
    }

    #[test]
    fn a_zookeeper_cluster_needs_protocol_3_2() {
        let count = |version| {
            faults(&format!("broker.id=1 zookeeper.connect=z:2181 inter.broker.protocol.version={version}"))
                .len()
        };
        assert_eq!(["3.2-IV0", "3.2", "3.2.3", "2.8-IV1", "3.9-IV0"].map(count), [0, 0, 0, 1, 1]);
    }
}
