//! Classifies a sweep's parameters: each is part of the workload, or a broker, topic or client setting.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::units;

/// Topic settings, and the broker settings that are their defaults.
const BROKER_DEFAULTS: [(&str, &str); 20] = [
    ("cleanup.policy", "log.cleanup.policy"),
    ("compression.gzip.level", "compression.gzip.level"),
    ("compression.lz4.level", "compression.lz4.level"),
    ("compression.type", "compression.type"),
    ("compression.zstd.level", "compression.zstd.level"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("file.delete.delay.ms", "log.segment.delete.delay.ms"),
    ("index.interval.bytes", "log.index.interval.bytes"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("max.message.bytes", "message.max.bytes"),
    ("message.timestamp.type", "log.message.timestamp.type"),
    ("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("preallocate", "log.preallocate"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
    ("segment.bytes", "log.segment.bytes"),
    ("segment.index.bytes", "log.index.size.max.bytes"),
    ("segment.jitter.ms", "log.roll.jitter.ms"),
    ("segment.ms", "log.roll.ms"),
];
/// Topic and broker settings that decide what an acknowledgement guarantees.
const GUARANTEES: [&str; 8] = [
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
        (_, Some((_, key))) if GUARANTEES.contains(&key) => return None,
        (_, Some(("server", key))) => Setting::Broker(key),
        (_, Some(("topic", key))) => Setting::Topic(key),
        ("shards", _) => Setting::Broker("num.shards"),
        ("partitions", _) => Setting::Partitions,
        ("segment-bytes", _) => Setting::Topic("segment.bytes"),
        ("batch-bytes", _) => Setting::Producer("batch.size"),
        ("linger", _) => Setting::Producer("linger.ms"),
        ("in-flight", _) => Setting::Producer("max.in.flight.requests.per.connection"),
        ("compression", _) => Setting::Producer("compression.type"),
        ("max-request-bytes", _) => Setting::Producer("max.request.size"),
        ("buffer-bytes", _) => Setting::Producer("buffer.memory"),
        ("fetch-max-bytes", _) => Setting::Consumer("fetch.max.bytes"),
        ("partition-fetch-bytes", _) => Setting::Consumer("max.partition.fetch.bytes"),
        _ => return None,
    })
}

/// Whether a sweep may recommend a value. It never trades a guarantee such as `acks` or `durability` for speed, so those
/// count as workload.
pub fn is_setting(parameter: &str) -> bool {
    setting(parameter).is_some()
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
            Some(Setting::Partitions) => {
                defaults.push(line("num.partitions", value));
                topic.push(format!("--partitions {value}"));
            }
            Some(Setting::Topic(key)) => {
                let default = BROKER_DEFAULTS.iter().find(|(name, _)| *name == key);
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
        "linger.ms" => units::duration(value).map(|time| time.as_micros().div_ceil(1000).to_string()),
        _ => units::setting(key, value),
    };
    format!("{key}={}", plain.as_deref().unwrap_or(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_is_listed_under_its_kafka_name_and_component() {
        let varied = "shards=2 partitions=16 segment-bytes=16MiB topic.own.key=x server.cache.bytes=1MB \
                      batch-bytes=64KiB linger=5ms fetch-max-bytes=1MiB record-size=1KiB topic.flush.ms=1s";
        let pairs = varied.split(' ').filter_map(|pair| pair.split_once('='));
        let found = blocks(&pairs.map(|(k, v)| (k.to_string(), v.to_string())).collect());
        let expected = [
            "cache.bytes=1000000|num.shards=2|# Defaults for topics|num.partitions=16|log.segment.bytes=16777216",
            "--partitions 16 --config segment.bytes=16777216 --config own.key=x",
            "batch.size=65536|linger.ms=5",
            "fetch.max.bytes=1048576",
        ];
        assert_eq!(found.iter().map(|block| block.lines.join("|")).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn broker_defaults_are_those_of_the_configuration_reference() {
        let reference = include_str!("../../../docs/configuration.md");
        for (key, default) in BROKER_DEFAULTS {
            let (first, later) = (format!("| `{key}` |"), format!("| `{default}` |"));
            let is_row = |row: &str| row.strip_prefix(&first).is_some_and(|rest| rest.contains(&later));
            assert!(reference.lines().any(is_row), "{key}");
        }
    }
}
