//! The Java producer's configuration on librdkafka.

use rdkafka::config::ClientConfig;

use super::key::{COMMON, Key, Kind, Meaning, Table, key};
use super::partitioner;
use super::property::{self, Properties, Translated};
use crate::client::unused::{self, Unused};
use crate::failure::Failure;

/// The keys of the Java producer.
pub const TABLE: Table = Table {
    class: "org.apache.kafka.clients.producer.ProducerConfig",
    keys: &[COMMON, OWN],
    unused: &[unused::COMMON, UNUSED],
};

const UNUSED: Unused = &[
    ("buffer.memory.allocation.strategy", &["full", "incremental"]),
    ("client.rack", &[""]),
    ("metadata.max.idle.ms", &["300000"]),
    ("partitioner.adaptive.partitioning.enable", &["true", "false"]),
    ("partitioner.availability.timeout.ms", &["0"]),
    ("partitioner.rack.aware", &["false"]),
    ("transaction.two.phase.commit.enable", &["false"]),
];

/// The highest `compression.level` of librdkafka.
const COMPRESSION_LEVEL_MAX: i64 = 12;

/// The maximum number of records in librdkafka's queue. It applies in addition to `buffer.memory`, since each
/// record has a memory overhead.
const QUEUED_RECORDS_MAX: &str = "500000";

/// The default of `transaction.timeout.ms`, in either client.
const TRANSACTION_MS: i64 = 60_000;

const OWN: &[Key] = &[
    key("acks", Kind::OneOf(&["all", "-1", "0", "1"]), Meaning::As(&["acks"])).or("all"),
    key("retries", Kind::Int { min: 0 }, Meaning::As(&["retries"])).or("2147483647"),
    key("batch.size", Kind::Int { min: 0 }, Meaning::Clamped(&[("batch.size", 1, i32::MAX as i64)]))
        .or("16384"),
    key("linger.ms", Kind::Long { min: 0 }, Meaning::Clamped(&[("linger.ms", 0, 900_000)])).or("0"),
    key("buffer.memory", Kind::Long { min: 0 }, Meaning::Rewritten(buffer_memory)).or("33554432"),
    key("compression.type", Kind::Text, Meaning::As(&["compression.type"])).or("none"),
    key("compression.gzip.level", Kind::Int { min: -1 }, Meaning::Tool),
    key("compression.lz4.level", Kind::Int { min: 1 }, Meaning::Tool),
    key("compression.zstd.level", Kind::Int { min: -131_072 }, Meaning::Tool),
    // librdkafka treats 0 as no timeout, so the minimum is 1.
    key(
        "delivery.timeout.ms",
        Kind::Int { min: 0 },
        Meaning::Clamped(&[("delivery.timeout.ms", 1, i32::MAX as i64)]),
    )
    .or("120000"),
    key(
        "request.timeout.ms",
        Kind::Int { min: 0 },
        Meaning::Clamped(&[("request.timeout.ms", 1, 900_000), ("socket.timeout.ms", 10, 300_000)]),
    )
    .or("30000"),
    key("max.block.ms", Kind::Long { min: 0 }, Meaning::Tool).or("60000"),
    // The tool checks the exact size before it sends a record. librdkafka's minimum is 1000.
    key(
        "max.request.size",
        Kind::Int { min: 0 },
        Meaning::Clamped(&[("message.max.bytes", 1000, 1_000_000_000)]),
    )
    .or("1048576"),
    key(
        "max.in.flight.requests.per.connection",
        Kind::Int { min: 1 },
        Meaning::Clamped(&[("max.in.flight.requests.per.connection", 1, 1_000_000)]),
    )
    .or("5"),
    key("enable.idempotence", Kind::Boolean, Meaning::Tool).or("true"),
    key("transactional.id", Kind::Text, Meaning::As(&["transactional.id"])),
    key(
        "transaction.timeout.ms",
        Kind::Int { min: i32::MIN as i64 },
        // librdkafka adds 100 to this value in 32-bit arithmetic.
        Meaning::Clamped(&[("transaction.timeout.ms", 1000, i32::MAX as i64 - 100)]),
    ),
    key("partitioner.ignore.keys", Kind::Boolean, Meaning::Rewritten(partitioner::ignore_keys)).or("false"),
    key("partitioner.class", Kind::Text, Meaning::Rewritten(partitioner::of_class)),
    key("key.serializer", Kind::Text, Meaning::Tool),
    key("value.serializer", Kind::Text, Meaning::Tool),
];

fn buffer_memory(value: &str, config: &mut ClientConfig) -> Result<(), String> {
    let bytes: u64 = value.parse().unwrap_or(0);
    let kilobytes = bytes.div_ceil(1024).clamp(1, i32::MAX as u64);
    config.set("queue.buffering.max.kbytes", kilobytes.to_string());
    Ok(())
}

/// The producer's configuration, checked as the Java client does.
///
/// # Errors
/// If it is invalid, with the Java client's message.
pub fn configure(properties: Properties) -> Result<Translated, Failure> {
    translate(properties).inspect(Translated::warn)
}

pub(super) fn translate(properties: Properties) -> Result<Translated, Failure> {
    let mut translated = properties.translate(&TABLE)?;
    apply_compression(&mut translated)?;
    translated.check_servers("producer")?;
    translated.secure("producer")?;
    let idempotent = idempotence(&translated).map_err(Failure::message)?;
    translated
        .client
        .set("enable.idempotence", idempotent.to_string())
        .set("queue.buffering.max.messages", QUEUED_RECORDS_MAX)
        .set("enable.metrics.push", "false");
    translated.cap_intervals();
    fit_timeouts(&mut translated);
    Ok(translated)
}

/// The level of another codec has no effect, as in Java. Java's default level stands for the library's own.
fn apply_compression(config: &mut Translated) -> Result<(), Failure> {
    let (name, java_default, max) = match config.text("compression.type") {
        "none" | "snappy" => return Ok(()),
        "gzip" => ("compression.gzip.level", -1, 9),
        "lz4" => ("compression.lz4.level", 9, COMPRESSION_LEVEL_MAX),
        "zstd" => ("compression.zstd.level", 3, COMPRESSION_LEVEL_MAX),
        codec => {
            let cause = format!("java.lang.IllegalArgumentException: Unknown compression name: {codec}");
            return Err(property::construction_failure("producer", &cause));
        }
    };
    let Some(level) =
        config.given.get(name).map(|_| config.number(name)).filter(|level| *level != java_default)
    else {
        return Ok(());
    };
    let applied = level.clamp(1, max);
    config.warnings.extend((applied != level).then(|| unused::adjusted(name, level, applied)));
    config.client.set("compression.level", applied.to_string());
    Ok(())
}

/// Like [`configure`], for a tool that does not use transactions.
///
/// # Errors
/// As [`configure`], and if a transactional id is set, since such a producer cannot write outside of a transaction.
pub fn configure_plain(properties: Properties) -> Result<Translated, Failure> {
    translate(properties).and_then(without_transactions).inspect(Translated::warn)
}

pub(super) fn without_transactions(config: Translated) -> Result<Translated, Failure> {
    match config.given.get("transactional.id") {
        None => Ok(config),
        Some(id) => Err(Failure::message(property::refusal(
            "transactional.id",
            id,
            "this tool does not use transactions; remove it",
        ))),
    }
}

/// As in Java, the default delivery timeout covers `linger.ms` and a request. librdkafka also refuses to wait longer
/// than the transaction may take, and to linger until the delivery times out.
fn fit_timeouts(config: &mut Translated) {
    let applied = |config: &Translated, name| config.applied(name).unwrap_or(0);
    if config.given.get("delivery.timeout.ms").is_none() {
        let needed = applied(config, "linger.ms") + applied(config, "request.timeout.ms");
        config
            .client
            .set("delivery.timeout.ms", needed.max(config.number("delivery.timeout.ms")).to_string());
    }
    if config.given.get("transactional.id").is_some() {
        let transaction = config.applied("transaction.timeout.ms").unwrap_or(TRANSACTION_MS);
        config.cap("delivery.timeout.ms", transaction);
        config.cap("socket.timeout.ms", transaction);
    }
    let delivery = applied(config, "delivery.timeout.ms");
    if applied(config, "linger.ms") >= delivery {
        config.cap("linger.ms", delivery / 2);
    }
}

/// Whether idempotence is enabled. It is on by default, and off if another setting conflicts with it. A
/// conflict is an error if it was enabled explicitly.
fn idempotence(config: &Translated) -> Result<bool, String> {
    if !config.is("enable.idempotence") {
        return match config.given.get("transactional.id") {
            None => Ok(false),
            Some(_) => Err(misconfigured("Cannot set a transactional.id without also enabling idempotence.")),
        };
    }
    let conflict = if config.number("retries") == 0 {
        "Must set retries to non-zero when using the idempotent producer."
    } else if !["all", "-1"].contains(&config.text("acks")) {
        "Must set acks to all in order to use the idempotent producer. Otherwise we cannot guarantee idempotence."
    } else if config.number("max.in.flight.requests.per.connection") > 5 {
        "Must set max.in.flight.requests.per.connection to at most 5 to use the idempotent producer."
    } else {
        return Ok(true);
    };
    let asked_for =
        ["enable.idempotence", "transactional.id"].iter().any(|key| config.given.get(key).is_some());
    if asked_for { Err(misconfigured(conflict)) } else { Ok(false) }
}

fn misconfigured(why: &str) -> String {
    format!("org.apache.kafka.common.config.ConfigException: {why}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(pairs: &[&str]) -> Result<Translated, String> {
        let arguments: Vec<String> = pairs.iter().map(|&pair| pair.to_owned()).collect();
        configure(Properties::of_arguments(&arguments)).map_err(|failure| format!("{failure:?}"))
    }

    #[test]
    fn conflicting_settings_disable_idempotence_unless_it_is_explicit() {
        let idempotent = |pairs: &[&str]| {
            configured(pairs).map(|config| config.client.get("enable.idempotence").map(str::to_owned))
        };
        assert_eq!(idempotent(&[]).unwrap().as_deref(), Some("true"));
        for conflict in ["acks=1", "retries=0", "max.in.flight.requests.per.connection=6"] {
            assert_eq!(idempotent(&[conflict]).unwrap().as_deref(), Some("false"), "{conflict}");
            assert!(idempotent(&[conflict, "enable.idempotence=true"]).unwrap_err().contains("Must set"));
        }
    }

    /// librdkafka validates its timeouts against each other when it creates a client, and would reject the
    /// defaults with some transaction timeouts.
    #[test]
    fn a_transactional_producer_can_be_created_with_any_transaction_timeout() {
        for more in [&[][..], &["transaction.timeout.ms=1"], &["transaction.timeout.ms=900000"]] {
            let pairs = [&["bootstrap.servers=localhost:1", "transactional.id=t"], more].concat();
            let pairs: Vec<String> = pairs.into_iter().map(str::to_owned).collect();
            let config = configure(Properties::of_arguments(&pairs)).unwrap();
            assert!(config.producer(rdkafka::producer::DefaultProducerContext).is_ok(), "{more:?}");
        }
    }

    #[test]
    fn a_transactional_id_is_rejected_by_tools_without_transactions() {
        let plain = |pairs: &[&str]| {
            let pairs: Vec<String> = pairs.iter().map(|&pair| pair.to_owned()).collect();
            configure_plain(Properties::of_arguments(&pairs)).map_err(|failure| failure.text())
        };
        assert!(plain(&["bootstrap.servers=localhost:1"]).is_ok());
        let refused = plain(&["bootstrap.servers=localhost:1", "transactional.id=t"]);
        assert!(refused.err().is_some_and(|why| why.contains("transactional.id=t")));
    }

    #[test]
    fn compression_and_partitioner_are_named_when_unknown() {
        assert!(
            configured(&["compression.type=lzma"]).unwrap_err().contains("Unknown compression name: lzma")
        );
        assert!(configured(&["partitioner.class=a.B"]).unwrap_err().contains("partitioner.class=a.B"));
    }

    #[test]
    fn the_default_delivery_timeout_covers_a_long_linger() {
        let config = configured(&["linger.ms=200000"]).unwrap();
        assert_eq!(
            ["linger.ms", "delivery.timeout.ms"].map(|name| config.applied(name)),
            [Some(200_000), Some(230_000)]
        );
    }

    #[test]
    fn only_the_level_of_the_chosen_codec_applies_within_librdkafkas_range() {
        let level = |codec: &str| {
            let config =
                configured(&[codec, "compression.zstd.level=22", "compression.gzip.level=4"]).unwrap();
            (config.applied("compression.level"), config.warnings.len())
        };
        assert_eq!(level("compression.type=zstd"), (Some(12), 1));
        assert_eq!(level("compression.type=gzip"), (Some(4), 0));
        assert_eq!(level("compression.type=lz4"), (None, 0));
    }
}
