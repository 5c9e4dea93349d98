//! Classifies a sweep's parameters: each is part of the workload, or a broker, topic or client setting.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use crate::units;

/// The topic settings that a sweep may advise, and the broker settings that are their defaults. Like [`HARMLESS_ON_BROKER`], they change
/// neither what is stored, for how long and how safely, nor what a client may send or gets to read.
const HARMLESS_ON_TOPIC: [(&str, &str); 3] = [
    ("index.interval.bytes", "log.index.interval.bytes"),
    ("preallocate", "log.preallocate"),
    ("segment.bytes", "log.segment.bytes"),
];
const HARMLESS_ON_BROKER: [&str; 18] = [
    "cache.bytes",
    "idle.poll.us",
    "io.driver",
    "journal.bytes",
    "num.io.threads",
    "num.journals",
    "num.network.threads",
    "num.replica.fetchers",
    "num.shards",
    "queued.max.requests",
    "replica.fetch.max.bytes",
    "replica.fetch.min.bytes",
    "replica.fetch.response.max.bytes",
    "replica.fetch.wait.max.ms",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
    "socket.zero.copy.enable",
    "tls.kernel.enable",
];
/// The Java producer's default of `max.request.size`, and its most requests in flight with idempotence, which is its default.
const REQUEST_BYTES_MAX: u64 = 1 << 20;
const IN_FLIGHT_MAX: u64 = 5;
/// Topic and broker settings that decide what an acknowledgement guarantees.
const GUARANTEES: [&str; 9] = [
    "default.replication.factor",
    "durability",
    "flush.messages",
    "flush.ms",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    "log.flush.scheduler.interval.ms",
    "min.insync.replicas",
    "unclean.leader.election.enable",
];

enum Setting<'a> {
    Broker(&'a str),
    Partitions,
    Topic(&'a str),
    Producer(&'a str),
    Consumer(&'a str),
}

fn setting(parameter: &str) -> Option<Setting<'_>> {
    Some(match (parameter, parameter.split_once('.')) {
        (_, Some(("server", key))) if HARMLESS_ON_BROKER.contains(&key) => Setting::Broker(key),
        (_, Some(("server", key))) if HARMLESS_ON_TOPIC.iter().any(|(_, default)| *default == key) => {
            Setting::Broker(key)
        }
        (_, Some(("topic", key))) if HARMLESS_ON_TOPIC.iter().any(|(name, _)| *name == key) => {
            Setting::Topic(key)
        }
        ("shards", _) => Setting::Broker("num.shards"),
        ("partitions", _) => Setting::Partitions,
        ("segment-bytes", _) => Setting::Topic("segment.bytes"),
        ("batch-bytes", _) => Setting::Producer("batch.size"),
        ("linger", _) => Setting::Producer("linger.ms"),
        ("in-flight", _) => Setting::Producer("max.in.flight.requests.per.connection"),
        ("max-request-bytes", _) => Setting::Producer("max.request.size"),
        ("buffer-bytes", _) => Setting::Producer("buffer.memory"),
        ("fetch-max-bytes", _) => Setting::Consumer("fetch.max.bytes"),
        ("partition-fetch-bytes", _) => Setting::Consumer("max.partition.fetch.bytes"),
        _ => return None,
    })
}

/// Whether a sweep may recommend a value. Whatever is not known to be harmless counts as workload, so that no guarantee is traded for
/// speed. So does the codec, whose cost here is that of the load generator.
pub fn is_setting(parameter: &str) -> bool {
    setting(parameter).is_some()
}

/// Whether advice for it replaces an effective value. A partition count is chosen for each new topic.
pub fn has_current_value(parameter: &str) -> bool {
    is_setting(parameter) && parameter != "partitions"
}

/// Why the workload of `config`, or a real client, cannot use a value.
pub fn obstacle(parameter: &str, value: &str, config: &Value) -> Option<String> {
    let (number, count) = (units::bytes(value).ok(), |key: &str| config[key].as_u64().unwrap_or(0));
    Some(match parameter {
        "partitions"
            if number? * count("topics").max(1) < count("consumers") && config["share_group"].is_null() =>
        {
            format!("it would leave some of the {} consumers idle", count("consumers"))
        }
        "in-flight" if number? > IN_FLIGHT_MAX => {
            format!("an idempotent producer, as Java's is by default, allows {IN_FLIGHT_MAX}")
        }
        "batch-bytes" if number? > REQUEST_BYTES_MAX => {
            "Java's producer and a broker take batches of at most 1MiB by default".into()
        }
        "batch-bytes"
            if config["compression"].as_str().is_some_and(|codec| codec != "none")
                && config["keyed"].is_null() =>
        {
            "Java's batch.size counts compressed bytes, which only --set sticky=true or keyed=true imitates"
                .into()
        }
        "max-request-bytes" | "buffer-bytes" if number? < REQUEST_BYTES_MAX => {
            "Java's producer would refuse records that it takes by default".into()
        }
        "linger" if units::duration(value).ok()?.subsec_micros() % 1000 != 0 => {
            "linger.ms takes whole milliseconds".into()
        }
        _ => return None,
    })
}

pub fn is_guarantee(parameter: &str) -> bool {
    let key = parameter.strip_prefix("topic.").or(parameter.strip_prefix("server.")).unwrap_or(parameter);
    GUARANTEES.contains(&key) || ["acks", "replication-factor", "idempotent"].contains(&key)
}

pub fn is_segment_size(parameter: &str) -> bool {
    matches!(parameter, "segment-bytes" | "topic.segment.bytes" | "server.log.segment.bytes")
}

/// Configuration lines for the user to copy, and where they belong.
#[derive(Debug, PartialEq, Serialize)]
pub struct Block {
    pub title: String,
    pub lines: Vec<String>,
}

pub fn blocks(varied: &BTreeMap<String, String>) -> Vec<Block> {
    let [mut broker, mut defaults, mut topic, mut producer, mut consumer] = [const { Vec::new() }; 5];
    for (parameter, value) in varied {
        match setting(parameter) {
            Some(Setting::Broker(key)) => broker.push(line(key, value)),
            // As a default of the broker, it would also apply to topics with other workloads.
            Some(Setting::Partitions) => topic.push(format!("--partitions {value}")),
            Some(Setting::Topic(key)) => {
                let default = HARMLESS_ON_TOPIC.iter().find(|(name, _)| *name == key);
                defaults.extend(default.map(|(_, default)| line(default, value)));
                topic.push(format!("--config {}", line(key, value)));
            }
            Some(Setting::Producer(key)) => producer.push(line(key, value)),
            Some(Setting::Consumer(key)) => consumer.push(line(key, value)),
            None => {}
        }
    }
    if !defaults.is_empty() {
        broker.push("# Defaults for topics".to_string());
        broker.append(&mut defaults);
    }
    let blocks = [
        ("server.properties", broker),
        (
            "One topic, with kafka-topics.sh --create",
            Vec::from_iter((!topic.is_empty()).then(|| topic.join(" "))),
        ),
        ("Producer configuration", producer),
        ("Consumer configuration", consumer),
    ];
    blocks
        .into_iter()
        .filter(|(_, lines)| !lines.is_empty())
        .map(|(title, lines)| Block { title: title.to_string(), lines })
        .collect()
}

/// A `key=value` line without units, which neither brokers nor clients accept.
fn line(key: &str, value: &str) -> String {
    let plain = match key {
        "batch.size" | "max.request.size" | "buffer.memory" => {
            units::bytes(value).map(|bytes| bytes.to_string())
        }
        "linger.ms" => units::duration(value).map(|time| time.as_millis().to_string()),
        _ => units::setting(key, value),
    };
    format!("{key}={}", plain.as_deref().unwrap_or(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_of_compressed_batches_is_advised_only_if_it_was_counted_as_in_java() {
        let is_advised = |compression: &str, keyed: Value| {
            obstacle(
                "batch-bytes",
                "64KiB",
                &serde_json::json!({ "compression": compression, "keyed": keyed }),
            )
            .is_none()
        };
        assert!(is_advised("none", Value::Null) && is_advised("zstd", serde_json::json!({})));
        assert!(!is_advised("zstd", Value::Null));
    }

    #[test]
    fn each_setting_is_listed_under_its_kafka_name_and_component() {
        let varied = "shards=2 partitions=16 segment-bytes=16MiB topic.own.key=x server.cache.bytes=1MB \
                      batch-bytes=64KiB linger=5ms fetch-max-bytes=1MiB record-size=1KiB topic.flush.ms=1s";
        let pairs = varied.split(' ').filter_map(|pair| pair.split_once('='));
        let found = blocks(&pairs.map(|(k, v)| (k.to_string(), v.to_string())).collect());
        let expected = [
            "cache.bytes=1000000|num.shards=2|# Defaults for topics|log.segment.bytes=16777216",
            "--partitions 16 --config segment.bytes=16777216",
            "batch.size=65536|linger.ms=5",
            "fetch.max.bytes=1048576",
        ];
        assert_eq!(found.iter().map(|block| block.lines.join("|")).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn broker_defaults_are_those_of_the_configuration_reference() {
        let reference = include_str!("../../../docs/configuration.md");
        for (key, default) in HARMLESS_ON_TOPIC {
            let (first, later) = (format!("| `{key}` |"), format!("| `{default}` |"));
            let is_row = |row: &str| row.strip_prefix(&first).is_some_and(|rest| rest.contains(&later));
            assert!(reference.lines().any(is_row), "{key}");
        }
        HARMLESS_ON_BROKER.iter().for_each(|key| assert!(reference.contains(&format!("`{key}`")), "{key}"));
    }

    #[test]
    fn only_what_is_known_to_be_harmless_is_advised() {
        let names = "server.default.replication.factor server.offsets.topic.replication.factor server.log.retention.ms topic.retention.bytes \
                     topic.cleanup.policy topic.segment.ms server.compression.validation.enable server.own.key compression";
        names.split(' ').for_each(|name| assert!(!is_setting(name), "{name}"));
    }
}
