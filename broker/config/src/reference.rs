//! Generates `docs/configuration.md` from the key tables, and tests that the page is current.

use std::collections::BTreeMap;

use crate::broker::dynamic::is_per_broker;
use crate::keys::key::Limit;
use crate::keys::plugin_keys::PLUGIN_KEYS;
use crate::keys::topic_keys::{HIDDEN_TOPIC_KEYS, TOPIC_KEYS};
use crate::keys::{all_keys, group_keys, unsupported_keys};
use crate::{Check, KRAFT_KEYS, Key, broker_key, group_key, is_dynamic, is_store_key, topic_key};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
const REGENERATE: &str = "THALWEG_WRITE_DOCS=1 cargo test -p thalweg-config reference";

/// Settings that Apache Kafka does not have.
const OWN_KEYS: &[&str] = &[
    "broker.probe.timeout.ms",
    "cache.bytes",
    "cluster.controller.enable",
    "cluster.mode",
    "cold.read.bytes.per.second",
    "compression.validation.enable",
    "coordinator.memory.bytes",
    "durability",
    "dynamic.listener.config.enable",
    "idle.poll.us",
    "io.driver",
    "journal.bytes",
    "library.adoption.enable",
    "metrics.details.enable",
    "metrics.kafka.names.enable",
    "metrics.kafka.partitions.max",
    "metrics.listener",
    "metrics.topics.max",
    "num.journals",
    "num.shards",
    "producer.state.bytes",
    "socket.zero.copy.enable",
    "tls.kernel.enable",
    "write.behind.bytes",
];

/// The sections of broker settings in page order, each with the prefixes of its keys. The longest matching prefix wins.
#[rustfmt::skip]
const SECTIONS: &[(&str, &[&str])] = &[
    ("Broker identity", &["broker.", "node.id", "reserved.broker."]),
    ("Listeners and connections", &["advertised.", "connections.max.idle", "dynamic.listener.", "fetch.", "inter.broker.", "listener", "max.connection", "max.incremental.", "max.request.", "security.inter.", "socket."]),
    ("Threads and memory", &["cache.", "coordinator.", "idle.", "io.", "num.io.", "num.shards", "queued."]),
    ("Storage and durability", &["cold.", "cordoned.", "durability", "journal.", "library.", "log.dir", "log.flush.", "metadata.log.", "num.journals", "write.behind."]),
    ("Topic creation and defaults", &["auto.create.", "compression.", "default.replication.", "delete.topic.", "log.message.", "max.decompressed.", "message.", "num.partitions"]),
    ("Segments and retention", &["log.cleanup.", "log.index.", "log.preallocate", "log.retention.", "log.roll.", "log.segment."]),
    ("Tiered storage", &["follower.fetch.last.tiered.", "log.local.", "log.remote.", "remote."]),
    ("Compaction", &["log.cleaner."]),
    ("Consumer groups", &["group.", "offset"]),
    ("Share groups", &["errors.deadletterqueue.", "group.share.", "share."]),
    ("Producers and transactions", &["producer.", "transaction"]),
    ("Cluster and ZooKeeper", &["auto.leader.", "cluster.", "leader.imbalance.", "zookeeper."]),
    ("etcd", &["etcd."]),
    ("Replication", &["follower.", "leader.replication.", "min.insync.", "num.replica.fetchers", "replica.", "unclean."]),
    ("Balancer", &["balancer."]),
    ("Quotas", &["controller.quota.", "quota."]),
    ("Metrics", &["metrics."]),
    ("TLS", &["ssl.", "tls."]),
    ("SASL", &["connection.failed.", "connections.max.reauth", "sasl."]),
    ("OAuth", &["sasl.login.", "sasl.oauthbearer."]),
    ("Authorization", &["allow.everyone.", "authorizer.", "super."]),
    ("Delegation tokens", &["delegation."]),
    ("Stored passwords", &["password.encoder."]),
    ("ZooKeeper security", &["zookeeper.clientCnxnSocket", "zookeeper.set.acl", "zookeeper.ssl."]),
];

/// A key whose description starts with one of these is listed under "Restricted settings".
const RESTRICTIONS: &[&str] =
    &["Applies only to client assertions", "Client assertions", "Java classes", "Only ", "Revocation"];

const INTRODUCTION: &str = "\
A broker reads `server.properties` with Kafka's setting names and syntax, and `--override KEY=VALUE` takes precedence over the file.
An invalid value prevents startup. An unknown setting is ignored with a warning. A value outside the \"applied\" range causes a warning, and the nearest one applies.
Settings marked **Thalweg** do not exist in Apache Kafka.

The column \"dynamic\" says whether `kafka-configs.sh` can [change a setting at run time](operate.md#change-a-setting-at-run-time):

| dynamic | meaning |
|---|---|
| no | Edit `server.properties` and restart the broker. |
| cluster-wide | Set it for one broker (`--entity-name ID`) or for all (`--entity-default`). The broker's value wins, and both override the file. |
| per-broker | Set it for one broker. |
| per-listener | Set it for one broker, with the prefix `listener.name.NAME.` |

In the file, most TLS and SASL settings also take that prefix, with the listener's name in lower case, and then apply to that listener only.
Values can come from [config providers](security.md#secrets-outside-the-properties-file).
";

const KRAFT: &str = "\
These apply to a [broker under KRaft controllers](kraft.md). A standalone broker or one in a ZooKeeper cluster ignores them with a warning.
";

const STORE: &str = "\
These configure the store of [tiered storage](#tiered-storage) and its list of remote segments. They have the names of Aiven's plugin for Kafka.
Besides `remote.log.storage.system.enable=true`, a broker needs a bucket, its region and credentials, or `rsm.config.storage.root`.
They are validated only if tiered storage is enabled, and DescribeConfigs hides their values. For server-side encryption, set the bucket's default encryption.
";

const TOPICS: &str = "\
Set these with `kafka-topics.sh --create --config` or `kafka-configs.sh --entity-type topics`. All of them can change at run time.
A topic without its own value uses the broker setting in the column \"broker default\". An unknown topic setting is rejected.
";

const GROUPS: &str = "\
Set these with `kafka-configs.sh --entity-type groups --entity-name GROUP`, also before the group exists. They apply at once, and stay when the
group is deleted. Those that start with `consumer.` are for `group.protocol=consumer`; the members of a classic group choose their own timeouts.

A group without its own value uses the broker setting in the column \"broker default\". Its own value must lie within the broker's bounds, such as
`group.share.min.session.timeout.ms` and `group.share.max.session.timeout.ms`, and is clamped if those change later. A session timeout must be
greater than the heartbeat interval. An unknown group setting is rejected.
";

const RESTRICTED: &str = "\
Thalweg cannot load Java classes and lacks a few of Kafka's security features. It refuses to start rather than ignore a setting that asks for one.
";

const WITHOUT_EFFECT: &str = "\
These Kafka broker settings are validated and accepted, so an existing file works. The broker logs a warning for those that are set.
A broker in a ZooKeeper cluster does not start if `control.plane.listener.name` names a listener with TLS or SASL that the inter-broker listener lacks.
";

fn page() -> String {
    let (restricted, supported): (Vec<&Key>, Vec<&Key>) = all_keys()
        .filter(|key| unsupported_keys::find(key.name).is_none() && !is_kraft_key(key))
        .partition(|key| RESTRICTIONS.iter().any(|start| key.doc.starts_with(start)));
    let mut sections: Vec<(&str, String)> =
        SECTIONS.iter().map(|(title, _)| (*title, broker_table(title, &supported))).collect();
    let kraft = table(KRAFT_KEYS.iter().collect(), "dynamic", |key| update_mode(key.name).to_owned());
    sections.push(("KRaft cluster", format!("{KRAFT}\n{kraft}")));
    sections.push(("Object store", format!("{STORE}\n{}", store_tables())));
    sections.push(("Topic settings", format!("{TOPICS}\n{}", topic_table())));
    sections.push(("Group settings", format!("{GROUPS}\n{}", group_tables())));
    sections.push(("Restricted settings", format!("{RESTRICTED}\n{}", by_description(restricted))));
    let unsupported = by_description(unsupported_keys::all().filter(|key| !is_kraft_key(key)).collect());
    sections.push(("Settings without effect", format!("{WITHOUT_EFFECT}\n{unsupported}")));

    let mut page = format!(
        "# Configuration reference\n\n\
         <!-- Generated from broker/config/src/keys. Do not edit; run: {REGENERATE} -->\n\n{INTRODUCTION}\n"
    );
    for (title, _) in &sections {
        page += &format!("- [{title}](#{})\n", title.to_lowercase().replace(' ', "-"));
    }
    for (title, body) in &sections {
        page += &format!("\n## {title}\n\n{body}");
    }
    page
}

fn is_kraft_key(key: &Key) -> bool {
    KRAFT_KEYS.iter().any(|other| other.name == key.name)
}

fn section_of(name: &str) -> &'static str {
    let prefixes = SECTIONS.iter().flat_map(|(title, prefixes)| prefixes.iter().map(|start| (*title, start)));
    let best = prefixes.filter(|(_, start)| name.starts_with(**start)).max_by_key(|(_, start)| start.len());
    best.unwrap_or_else(|| panic!("{name} matches no section: add its prefix to SECTIONS")).0
}

fn broker_table(title: &str, keys: &[&Key]) -> String {
    let keys = keys.iter().copied().filter(|key| section_of(key.name) == title);
    table(keys.collect(), "dynamic", |key| update_mode(key.name).to_owned())
}

fn topic_table() -> String {
    table_with_synonyms(TOPIC_KEYS.iter().chain(HIDDEN_TOPIC_KEYS).collect())
}

fn store_tables() -> String {
    let (keys, without_effect) = PLUGIN_KEYS.iter().partition(|key| key.has_effect());
    format!("{}\n{}", table(keys, "dynamic", |_| "no".to_owned()), by_description(without_effect))
}

fn group_tables() -> String {
    let (without_effect, keys) = group_keys::all().partition(|key| !key.has_effect());
    format!("{}\n{}", table_with_synonyms(keys), by_description(without_effect))
}

fn table_with_synonyms(keys: Vec<&Key>) -> String {
    table(keys, "broker default", |key| key.synonym.map(|name| format!("`{name}`")).unwrap_or_default())
}

/// One row per key. `column` and `cell` give the fourth column.
fn table(mut keys: Vec<&Key>, column: &str, cell: impl Fn(&Key) -> String) -> String {
    keys.sort_by_key(|key| key.name);
    let mut table = format!("| setting | type | default | {column} | effect |\n|---|---|---|---|---|\n");
    for key in keys {
        let own = if OWN_KEYS.contains(&key.name) { " **Thalweg**" } else { "" };
        let (kind, default, effect) = (type_of(key), default_of(key), markdown(key.doc));
        table += &format!("| `{}`{own} | {kind} | {default} | {} | {effect} |\n", key.name, cell(key));
    }
    table
}

/// One row per distinct description, with all keys that share it.
fn by_description(mut keys: Vec<&Key>) -> String {
    keys.sort_by_key(|key| key.name);
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for key in keys {
        groups.entry(key.doc).or_default().push(format!("`{}`", key.name));
    }
    let row = |(doc, names): (&str, Vec<String>)| format!("| {} | {} |\n", names.join(", "), markdown(doc));
    let mut rows: Vec<String> = groups.into_iter().map(row).collect();
    rows.sort();
    format!("| settings | effect |\n|---|---|\n{}", rows.concat())
}

fn update_mode(name: &str) -> &'static str {
    if is_store_key(name) {
        "per-listener"
    } else if is_per_broker(name) {
        "per-broker"
    } else if is_dynamic(name) {
        "cluster-wide"
    } else {
        "no"
    }
}

fn type_of(key: &Key) -> String {
    let applied = match key.limit {
        Limit::None => return accepted_by(key),
        Limit::Numbers(i64::MIN, max) => format!("up to {max}"),
        Limit::Numbers(min, i64::MAX) => format!("from {min}"),
        Limit::Numbers(min, max) => format!("from {min} to {max}"),
        Limit::Fractions(min, max) => format!("from {min} to {max}"),
    };
    format!("{}; applied {applied}", accepted_by(key))
}

fn accepted_by(key: &Key) -> String {
    let kind = key.kind.name().to_lowercase();
    match key.check {
        Check::Any | Check::KafkaVersion | Check::ThrottledReplicas | Check::OffsetReset => kind,
        Check::Min(min) => format!("{kind}, at least {min}"),
        Check::Range(min, max) => format!("{kind}, {min} to {max}"),
        Check::MinusOneOrMin(min) => format!("{kind}, -1 or at least {min}"),
        Check::RangeOrMinusOne(min, max) => format!("{kind}, -1 or {min} to {max}"),
        Check::Fraction(f64::NEG_INFINITY, f64::INFINITY) => kind,
        Check::Fraction(min, max) => format!("{kind}, {min} to {max}"),
        Check::OneOf(words) | Check::OneOfAnyCase(words) => format!("one of `{}`", words.join("`, `")),
        Check::EachOneOf(words) => format!("list of `{}`", words.join("`, `")),
    }
}

fn default_of(key: &Key) -> String {
    match key.default {
        None => "unset".to_owned(),
        Some("") => "empty".to_owned(),
        // Spaces after the commas let a long list wrap.
        Some(value) if value.len() > 40 => format!("`{}`", value.replace(',', "`, `")),
        Some(value) => format!("`{value}`"),
    }
}

/// Formats setting names, class names, URLs and other literals of a description as code.
fn markdown(doc: &str) -> String {
    let format = |word: &str| {
        let text = word.trim_end_matches(['.', ',', ':', ';']);
        let name = text.split_once('=').map_or(text, |(name, _)| name);
        let is_key =
            text.contains(['.', '=']) && broker_key(name).or(topic_key(name)).or(group_key(name)).is_some();
        let is_literal = text.contains(['*', '_', '=', '/', ':']) || text.matches('.').count() > 1;
        if (is_key || is_literal) && !text.contains(['(', ')']) {
            format!("`{text}`{}", &word[text.len()..])
        } else {
            word.to_owned()
        }
    };
    doc.split(' ').map(format).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_page_matches_the_key_tables() {
    let expected = page();
    if std::env::var_os("THALWEG_WRITE_DOCS").is_some() {
        std::fs::write(PAGE, &expected).unwrap();
    }
    let is_current = std::fs::read_to_string(PAGE).is_ok_and(|actual| actual == expected);
    assert!(is_current, "docs/configuration.md differs from the key tables. Regenerate it: {REGENERATE}");
}

#[test]
fn the_page_lists_every_key() {
    let page = page();
    for key in all_keys()
        .chain(KRAFT_KEYS)
        .chain(TOPIC_KEYS)
        .chain(HIDDEN_TOPIC_KEYS)
        .chain(group_keys::all())
        .chain(PLUGIN_KEYS)
    {
        let quoted = format!("`{}`", key.name);
        let mut first_cells = page.lines().filter_map(|line| line.split('|').nth(1));
        assert!(first_cells.any(|cell| cell.contains(&quoted)), "{}", key.name);
    }
    assert!(OWN_KEYS.iter().all(|name| broker_key(name).is_some()));
}
