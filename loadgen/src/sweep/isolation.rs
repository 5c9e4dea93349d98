//! Which settings and environment variables a sweep's own brokers may get.
//!
//! A user tunes a copy of production's `server.properties`. Its tuning keys are the point of the sweep. Its
//! other keys would make the broker join production's cluster, advertise its addresses, write to its
//! directories or object store, or demand credentials. Those keys are *reserved*: they never reach the broker.
//! Nor do the unknown keys of that file, whose values may be secrets.

use std::collections::BTreeMap;
use std::path::Path;

use thalweg_security::placeholder;

use super::{Settings, tuning};

/// A key is reserved if it begins with one of these.
const RESERVED_PREFIXES: [&str; 33] = [
    // Identity and cluster membership.
    "broker.id",
    "node.id",
    "reserved.broker.",
    "cluster.",
    "process.roles",
    "controller.quorum.",
    "zookeeper.",
    "etcd.",
    // Addresses.
    "advertised.",
    "listener.",
    "inter.broker.listener.",
    "control.plane.",
    "controller.listener.",
    "host.name",
    "max.connections.per.ip.overrides",
    // Security, which needs credentials, files and other servers.
    "ssl.",
    "sasl.",
    "security.",
    "authorizer.",
    "allow.everyone.",
    "super.users",
    "delegation.token.",
    "password.encoder.",
    "config.providers",
    // Tiered storage.
    "remote.log.",
    "log.remote.",
    "rsm.",
    "rlmm.",
    // Plug-ins that report to other systems.
    "confluent.",
    "cruise.control.",
    "metric.reporters",
    "kafka.metrics.reporters",
    // Each measurement deletes its topics.
    "delete.topic.enable",
];

/// A key is also reserved if it ends with one of these words. That covers the keys of unknown plug-ins.
const RESERVED_ENDINGS: &str = "dir dirs directory path root file location url uri endpoint endpoints \
    listener listeners address host port connect servers class classes class.name password secret jaas.config";

/// Keys that match the rules above, but only tune the broker.
const TUNING_KEYS: [&str; 2] = ["etcd.session.timeout.ms", "replica.selector.class"];

/// All connections of a sweep come from one address, so this limit would apply to all of its clients together.
const PER_ADDRESS_LIMIT: &str = "max.connections.per.ip";

/// Variables that give a broker, or its start script, credentials, agents, ports or a cluster.
const RESERVED_VARIABLES: [&str; 9] = [
    "CLUSTER_ID",
    "JMX_PORT",
    "KAFKA_DEBUG",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_KRAFT_CLUSTER_ID",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "NOTIFY_SOCKET",
];

pub fn is_reserved(key: &str) -> bool {
    let ends_with = |word| key.strip_suffix(word).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    !TUNING_KEYS.contains(&key)
        && (RESERVED_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
            || RESERVED_ENDINGS.split(' ').any(ends_with))
}

/// Whether a variable is withheld from brokers and etcd. Container images turn `KAFKA_LOG_DIRS` and the like
/// into settings, and etcd reads its flags from `ETCD_*`.
pub fn is_reserved_variable(name: &str) -> bool {
    let key = name.strip_prefix("KAFKA_CFG_").or_else(|| name.strip_prefix("KAFKA_"));
    RESERVED_VARIABLES.contains(&name)
        || ["ETCD_", "AWS_"].iter().any(|prefix| name.starts_with(prefix))
        || key.is_some_and(|key| is_reserved(&key.to_lowercase().replace('_', ".")))
}

/// Refuses a setting from the command line or a scenario that would end the isolation.
pub fn check(key: &str, value: &str) -> Result<(), String> {
    if !is_well_formed(key) || value.contains(char::is_control) {
        return Err(format!("`{}` is not a valid broker setting", format!("{key}={value}").escape_debug()));
    }
    if !is_reserved(key) && tuning::suggests_secret(key) {
        return Err(format!(
            "server.{key} may be a secret, and a sweep stores its brokers' settings in its results. Remove it, \
             or start the broker yourself and use --bootstrap-server"
        ));
    }
    if !is_reserved(key) || (key, value) == ("metrics.listener", "") {
        return Ok(());
    }
    let fix = match key {
        "log.dir" | "log.dirs" => "Remove it; --data sets the directory",
        "zookeeper.connect" => "Remove it; --server-zookeeper names a ZooKeeper for Kafka",
        _ => "Remove it, or start the broker yourself and use --bootstrap-server",
    };
    Err(format!(
        "server.{key} has no effect, because a sweep isolates its brokers: it chooses their addresses, \
         directories, cluster and security. {fix}"
    ))
}

/// A broker trims keys, so a key with other characters could turn into a reserved one.
fn is_well_formed(key: &str) -> bool {
    !key.is_empty() && key.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
}

fn is_unknown(key: &str) -> bool {
    !is_reserved(key) && !tuning::is_documented(key)
}

/// The settings of `--server-config`, split by whether the sweep's brokers get them.
#[derive(Debug, Clone, Default)]
pub struct ServerFile {
    /// The tuning keys, with the placeholders of config providers resolved.
    pub kept: Settings,
    /// The keys that are reserved or unknown.
    pub withheld: Vec<String>,
    /// The number of other lines. Each may be the rest of a line with a secret, so nothing names them.
    pub stray_lines: usize,
}

impl ServerFile {
    pub fn read(path: &Path) -> Result<Self, String> {
        let bytes = std::fs::read(path).map_err(|e| e.to_string());
        bytes
            .and_then(|bytes| Self::parse(&bytes))
            .map_err(|e| format!("--server-config {}: {e}", path.display()))
    }

    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let properties = thalweg_properties::decode(bytes).map_err(|e| e.to_string())?;
        let all: Settings = properties.into_iter().map(|it| (it.key, it.value.trim().to_string())).collect();
        let is_kept = |key: &str| tuning::is_tuning(key) && key != PER_ADDRESS_LIMIT;
        let (mut kept, others): (Settings, Settings) = all.into_iter().partition(|(key, _)| is_kept(key));
        if kept.values().any(|value| value.contains("${")) {
            kept.extend(others.clone().into_iter().filter(|(key, _)| placeholder::is_key(key)));
            placeholder::resolve(&mut kept).map_err(|e| e.to_string())?;
            kept.retain(|key, _| !placeholder::is_key(key));
        }
        let is_setting = |(key, value): &(String, String)| {
            is_well_formed(key) && (is_reserved(key) || key.contains('.') && !value.is_empty())
        };
        let (withheld, stray): (Settings, Settings) = others.into_iter().partition(is_setting);
        Ok(Self { kept, withheld: withheld.into_keys().collect(), stray_lines: stray.len() })
    }

    /// Names the keys that are withheld only because the configuration reference lacks them, as it does a typo.
    pub fn unknown_names(&self) -> String {
        Vec::from_iter(self.withheld.iter().map(String::as_str).filter(|key| is_unknown(key))).join(", ")
    }

    /// Names the keys that are withheld on purpose. Several with the same first word appear as `ssl.*`.
    pub fn withheld_names(&self) -> String {
        let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for key in self.withheld.iter().filter(|key| !is_unknown(key)) {
            groups.entry(key.split('.').next().unwrap_or(key)).or_default().push(key);
        }
        let name = |(word, keys): (&str, Vec<&str>)| {
            let unknown = self.withheld.iter().filter(|key| is_unknown(key));
            let is_whole = !self.kept.keys().chain(unknown).any(|key| key.split('.').next() == Some(word));
            if keys.len() > 1 && is_whole { format!("{word}.*") } else { keys.join(", ") }
        };
        let stray = (self.stray_lines > 0).then(|| super::counted(self.stray_lines, "unrecognized line"));
        groups.into_iter().map(name).chain(stray).collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys whose name or description mentions an address or a file, although they name none.
    const HARMLESS: &str = "group.consumer.assignors group.coordinator.rebalance.protocols \
        replica.selector.class server.max.startup.time.ms";

    /// The reference is generated from the broker's tables, so a new key of the broker appears in it.
    #[test]
    fn every_broker_key_that_looks_like_an_address_or_a_path_is_classified() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md");
        let reference = std::fs::read_to_string(path).unwrap();
        let (broker, rest) = reference.split_once("\n## Topic settings").unwrap();
        let (_, other) = rest.split_once("\n## Restricted settings").unwrap();
        let signs = ["host", "url", "address", "director", "path", "file", "endpoint", "server", "class"];
        let mut suspects = Vec::new();
        for row in broker.lines().chain(other.lines()).filter(|line| line.starts_with("| `")) {
            let cells: Vec<&str> = row.split(" | ").collect();
            let is_text =
                cells.len() == 2 || ["string", "list", "password"].iter().any(|it| cells[1].starts_with(it));
            for key in cells[0].split('`').skip(1).step_by(2).filter(|_| is_text) {
                let text = if cells.len() == 2 { key.to_string() } else { row.to_lowercase() };
                suspects.extend(signs.iter().any(|sign| text.contains(sign)).then_some(key));
            }
        }
        assert!(suspects.contains(&"metrics.listener") && suspects.contains(&"log.dirs"), "{suspects:?}");
        suspects.retain(|key| !is_reserved(key));
        let harmless: Vec<&str> = HARMLESS.split_whitespace().collect();
        assert_eq!(suspects, harmless, "reserve each new key, or list it as harmless");
    }

    #[test]
    fn no_spelling_of_a_reserved_key_reaches_the_broker() {
        let text = "advertised.\\\n  listeners=A://h:1\nzookeeper.connect:h:2\n  etcd\\u002eendpoints h:3\n\
                    log.dirs\\ =/data\nmy.plugin.url=h\nssl.key.password=${vault:secret}\nssl.protocol=TLS\n\
                    num.shards : 2\nlog.segment.bytes=10\\\n  24\n";
        let file = ServerFile::parse(text.as_bytes()).unwrap();
        let kept = [("log.segment.bytes", "1024"), ("num.shards", "2")];
        assert_eq!(file.kept, kept.map(|(key, value)| (key.to_string(), value.to_string())).into());
        assert_eq!(
            file.withheld_names(),
            "advertised.listeners, etcd.endpoints, my.plugin.url, ssl.*, zookeeper.connect, 1 unrecognized line"
        );
    }

    #[test]
    fn a_mistyped_key_is_named_apart_from_those_withheld_on_purpose() {
        let text =
            "log.dirs=/d\nnum.shard=1\nmax.connections.per.ip=9\nssl.keystore.password=p\nnum.shards=2\n";
        let file = ServerFile::parse(text.as_bytes()).unwrap();
        assert_eq!(file.unknown_names(), "num.shard");
        assert_eq!(file.withheld_names(), "log.dirs, max.connections.per.ip, ssl.keystore.password");
    }

    #[test]
    fn a_tuning_key_gets_its_value_from_a_config_provider() {
        let directory = tempfile::tempdir().unwrap();
        let values = directory.path().join("values");
        std::fs::write(&values, "shards=3\n").unwrap();
        let text = format!(
            "config.providers=file\n\
             config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
             num.shards=${{file:{}:shards}}\n",
            values.display()
        );
        let kept = ServerFile::parse(text.as_bytes()).unwrap().kept;
        assert_eq!(kept, [("num.shards".to_string(), "3".to_string())].into());
    }

    #[test]
    fn an_explicit_setting_that_may_be_a_secret_is_refused_without_its_value() {
        for key in ["my.plugin.token", "ldap.security.credentials", "my.apiKey"] {
            assert!(!check(key, "hunter2").unwrap_err().contains("hunter2"), "{key}");
        }
        assert_eq!(check("my.plugin.threads", "2"), Ok(()));
    }

    #[test]
    fn an_explicit_reserved_setting_is_refused() {
        for key in
            ["listeners", " listeners", "etcd.endpoints", "metrics.listener", "rsm.config.storage.root"]
        {
            assert!(check(key, "x").is_err(), "{key}");
        }
        for (key, value) in
            [("metrics.listener", ""), ("log.dir.failure.timeout.ms", "5"), ("durability", "os")]
        {
            assert_eq!(check(key, value), Ok(()));
        }
    }

    #[test]
    fn variables_with_reserved_settings_are_withheld_and_tuning_variables_are_not() {
        let withheld =
            ["KAFKA_ADVERTISED_LISTENERS", "KAFKA_CFG_LOG_DIRS", "ETCD_INITIAL_CLUSTER", "JMX_PORT"];
        assert!(withheld.into_iter().all(is_reserved_variable));
        assert!(!["KAFKA_HEAP_OPTS", "PATH", "RUST_LOG"].into_iter().any(is_reserved_variable));
    }
}
