//! The options of `kafka-console-consumer.sh` in Kafka 3.2.0, with its check order and messages, and their
//! spellings in Kafka 4.

use crate::failure::Failure;
use crate::options::{HELP, Opt, Parsed, Spec, VERSION, flag, integer, text};
use crate::record_client::Properties;

pub const SPEC: Spec = Spec { options: OPTIONS, abbreviations: false };

const OPTIONS: &[Opt] = &[
    text("topic", "topic", "The topic to read."),
    text(
        "include",
        "Java regex (String)",
        "A regular expression: every topic whose whole name matches is read.",
    ),
    text("whitelist", "Java regex (String)", "DEPRECATED: use --include, which takes precedence."),
    integer("partition", "partition", "Consume only this partition, from its end unless --offset is given."),
    text("offset", "consume offset", "The start position: an offset, earliest or latest.").or("latest"),
    text("consumer-property", "consumer_prop", "KEY=VALUE for the consumer."),
    text(
        "consumer.config",
        "config file",
        "A consumer properties file; --consumer-property takes precedence.",
    ),
    text(
        "formatter",
        "class",
        "The class name of the message formatter: kafka.tools.DefaultMessageFormatter, \
         kafka.tools.LoggingMessageFormatter, kafka.tools.NoOpMessageFormatter, \
         kafka.coordinator.group.GroupMetadataManager$OffsetsMessageFormatter or \
         $GroupMetadataMessageFormatter, \
         kafka.coordinator.transaction.TransactionLog$TransactionLogMessageFormatter. In Kafka 4's \
         org.apache.kafka.tools.consumer: the first three, and for JSON OffsetsMessageFormatter, \
         GroupMetadataMessageFormatter, TransactionLogMessageFormatter, ShareGroupMessageFormatter and group.share.ShareGroupStateMessageFormatter.",
    )
    .or("kafka.tools.DefaultMessageFormatter"),
    text(
        "property",
        "prop",
        "KEY=VALUE for the formatter: print.timestamp, print.key, print.offset, print.partition, print.headers, \
         print.value (true or false), key.separator, line.separator, headers.separator, null.literal, \
         key.deserializer, value.deserializer, headers.deserializer (a class of Kafka's).",
    ),
    text("command-property", "consumer_prop", "Kafka 4's name for --consumer-property."),
    text("command-config", "config file", "Kafka 4's name for --consumer.config."),
    text("formatter-property", "prop", "Kafka 4's name for --property."),
    text("formatter-config", "config file", "A properties file for the formatter; --property takes precedence."),
    flag("from-beginning", "Start at the earliest record if the group has no committed offset."),
    integer("max-messages", "num_messages", "Exit after this many records."),
    integer("timeout-ms", "timeout_ms", "Exit when no record arrives for this many milliseconds."),
    flag("skip-message-on-error", "Skip a record that cannot be formatted instead of exiting."),
    text("bootstrap-server", "server to connect to", "REQUIRED: HOST:PORT,..."),
    text("key-deserializer", "deserializer for key", "The same as --property key.deserializer."),
    text("value-deserializer", "deserializer for values", "The same as --property value.deserializer."),
    flag("enable-systest-events", "Print shutdown_complete on exit."),
    text("isolation-level", "", "read_committed or read_uncommitted.").or("read_uncommitted"),
    text("group", "consumer group id", "The consumer group to join."),
    HELP,
    VERSION,
];

/// The topics or the partition to consume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Topic(String),
    /// All topics whose whole name matches.
    Matching(String),
    Partition {
        topic: String,
        partition: i32,
        from: From,
    },
}

/// The start offset when consuming a single partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum From {
    Earliest,
    Latest,
    Offset(i64),
}

/// A validated command line.
#[derive(Debug)]
pub struct Settings {
    pub source: Source,
    pub consumer: Properties,
    pub formatter_class: String,
    pub formatter: Properties,
    pub records_max: Option<u64>,
    pub timeout_ms: Option<u64>,
    pub skip_on_error: bool,
    pub systest_events: bool,
}

impl Settings {
    /// # Errors
    /// If the command line is invalid, with Kafka's message. Most errors include the usage.
    pub fn of(options: &Parsed) -> Result<Settings, Failure> {
        let (mut file, given) = given_properties(options)?;
        let formatter = formatter_properties(options)?;
        let topic = options.value("topic")?;
        let pattern =
            if options.has("include") { options.value("include")? } else { options.value("whitelist")? };
        check_source(options, topic, pattern)?;
        let from = from(options)?;
        if options.value("bootstrap-server")?.is_none() {
            return Err(Failure::usage("Missing required argument \"[bootstrap-server]\""));
        }
        let group_given = resolve_group(options, &mut file, &given)?;
        let partition: Option<i32> = options.number("partition")?;
        if group_given && partition.is_some() {
            return Err(Failure::usage("Options group and partition cannot be specified together."));
        }
        let source = match (topic, partition, pattern) {
            (Some(topic), Some(partition), _) => {
                Source::Partition { topic: topic.to_owned(), partition, from }
            }
            (Some(topic), None, _) => Source::Topic(topic.to_owned()),
            (None, _, pattern) => Source::Matching(pattern.unwrap_or_default().to_owned()),
        };
        let consumer = consumer_properties(options, file, given)?;
        let (records_max, timeout_ms) = limits(options)?;
        Ok(Settings {
            source,
            consumer,
            formatter_class: options.value("formatter")?.unwrap_or_default().to_owned(),
            formatter,
            records_max,
            timeout_ms,
            skip_on_error: options.has("skip-message-on-error"),
            systest_events: options.has("enable-systest-events"),
        })
    }
}

/// `--max-messages` and `--timeout-ms`, where they set a limit.
pub fn limits(options: &Parsed) -> Result<(Option<u64>, Option<u64>), Failure> {
    let records_max = options.number::<i32>("max-messages")?.filter(|&max| max != -1);
    let timeout_ms = options.number::<i32>("timeout-ms")?.and_then(|ms| u64::try_from(ms).ok());
    Ok((records_max.map(|max| u64::try_from(max).unwrap_or(0)), timeout_ms))
}

fn given_properties(options: &Parsed) -> Result<(Properties, Properties), Failure> {
    let given = options.values(options.spelling("consumer-property", "command-property")?);
    let file = options.value(options.spelling("consumer.config", "command-config")?)?;
    Ok((Properties::of_file(file)?, Properties::of_arguments(given)))
}

fn formatter_properties(options: &Parsed) -> Result<Properties, Failure> {
    let given = options.values(options.spelling("property", "formatter-property")?);
    let mut properties = Properties::of_file(options.value("formatter-config")?)?;
    properties.extend(Properties::of_arguments(given));
    properties.extend(deserializers(options)?);
    Ok(properties)
}

/// `--key-deserializer` and `--value-deserializer` as properties of the formatter.
pub fn deserializers(options: &Parsed) -> Result<Properties, Failure> {
    let mut properties = Properties::new();
    for (option, key) in
        [("key-deserializer", "key.deserializer"), ("value-deserializer", "value.deserializer")]
    {
        if let Some(class) = options.value(option)?.filter(|class| !class.is_empty()) {
            properties.set(key, class);
        }
    }
    Ok(properties)
}

fn check_source(options: &Parsed, topic: Option<&str>, pattern: Option<&str>) -> Result<(), Failure> {
    if topic.is_some() == pattern.is_some() {
        let deprecated = match options.has("whitelist") {
            true => "--whitelist is DEPRECATED use --include instead; ignored if --include specified.",
            false => "()",
        };
        return Err(Failure::usage(format!("Exactly one of --include/--topic is required. {deprecated}")));
    }
    if !options.has("partition") {
        return match options.has("offset") {
            true => Err(Failure::usage("The partition is required when offset is specified.")),
            false => Ok(()),
        };
    }
    if topic.is_none() {
        return Err(Failure::usage("The topic is required when partition is specified."));
    }
    if options.has("from-beginning") && options.has("offset") {
        return Err(Failure::usage("Options from-beginning and offset cannot be specified together."));
    }
    Ok(())
}

fn from(options: &Parsed) -> Result<From, Failure> {
    if !options.has("offset") {
        return Ok(if options.has("from-beginning") { From::Earliest } else { From::Latest });
    }
    let text = options.value("offset")?.unwrap_or_default().to_lowercase();
    match text.as_str() {
        "earliest" => Ok(From::Earliest),
        "latest" => Ok(From::Latest),
        number => match number.parse::<i64>() {
            Ok(offset) if offset >= 0 => Ok(From::Offset(offset)),
            _ => Err(Failure::usage(format!(
                "The provided offset value '{text}' is incorrect. Valid values are 'earliest', 'latest', or a \
                 non-negative long."
            ))),
        },
    }
}

/// Sets the group id. If none was given, generates one and disables commits. Returns whether one was given.
fn resolve_group(options: &Parsed, file: &mut Properties, given: &Properties) -> Result<bool, Failure> {
    let Some(group) = given_group(options, file, given, "consumer.config")? else {
        file.set("group.id", format!("console-consumer-{}", number_below(100_000)));
        file.set_default("enable.auto.commit", "false");
        return Ok(false);
    };
    file.set("group.id", group);
    Ok(true)
}

/// The group of `--group`, of the file and of the properties, which must agree.
pub fn given_group(
    options: &Parsed,
    file: &Properties,
    given: &Properties,
    file_option: &str,
) -> Result<Option<String>, Failure> {
    let mut groups: Vec<&str> = Vec::new();
    for group in [options.value("group")?, file.get("group.id"), given.get("group.id")].into_iter().flatten()
    {
        if !groups.contains(&group) {
            groups.push(group);
        }
    }
    if groups.len() > 1 {
        return Err(Failure::usage(format!(
            "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
             '--{file_option}') do not match. Detected group ids: '{}'",
            groups.join("', '")
        )));
    }
    Ok(groups.pop().map(str::to_owned))
}

/// A pseudo-random number, good enough to keep generated group ids distinct.
pub fn number_below(bound: u128) -> u128 {
    uuid::Uuid::new_v4().as_u128() % bound
}

fn consumer_properties(options: &Parsed, file: Properties, given: Properties) -> Result<Properties, Failure> {
    let mut properties = file;
    properties.extend(given);
    match properties.get("auto.offset.reset") {
        Some(reset) if options.has("from-beginning") && reset != "earliest" => {
            return Err(Failure::message(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}', please remove one option"
            )));
        }
        Some(_) => {}
        None => {
            let reset = if options.has("from-beginning") { "earliest" } else { "latest" };
            properties.set("auto.offset.reset", reset);
        }
    }
    properties.set("bootstrap.servers", options.value("bootstrap-server")?.unwrap_or_default());
    properties.set_default("client.id", "console-consumer");
    if let Some(level) = options.value("isolation-level")? {
        if options.has("isolation-level") {
            properties.set("isolation.level", level);
        } else {
            properties.set_default("isolation.level", level);
        }
    }
    Ok(properties)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(line: &str) -> Result<Settings, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Settings::of(&Parsed::parse(&SPEC, &words).unwrap()).map_err(|failure| format!("{failure:?}"))
    }

    #[test]
    fn exactly_one_source_is_read() {
        let named = settings("--bootstrap-server a:1 --topic t").unwrap();
        assert_eq!(named.source, Source::Topic("t".into()));
        assert!(settings("--bootstrap-server a:1").unwrap_err().contains("Exactly one of --include/--topic"));
        assert!(
            settings("--bootstrap-server a:1 --topic t --include x").unwrap_err().contains("Exactly one")
        );
        let both = settings("--bootstrap-server a:1 --include x --whitelist y").unwrap();
        assert_eq!(both.source, Source::Matching("x".into()));
    }

    #[test]
    fn an_offset_requires_a_partition_and_a_partition_excludes_a_group() {
        let line = "--bootstrap-server a:1 --topic t --partition 3 --offset 7";
        let expected = Source::Partition { topic: "t".into(), partition: 3, from: From::Offset(7) };
        assert_eq!(settings(line).unwrap().source, expected);
        assert!(
            settings("--bootstrap-server a:1 --topic t --offset 7")
                .unwrap_err()
                .contains("partition is required")
        );
        assert!(settings(&format!("{line} --group g")).unwrap_err().contains("Options group and partition"));
        assert!(
            settings("--bootstrap-server a:1 --topic t --partition 3 --offset -7")
                .unwrap_err()
                .contains("'-7'")
        );
    }

    #[test]
    fn a_generated_group_commits_nothing_and_a_named_one_does() {
        let made_up = settings("--bootstrap-server a:1 --topic t").unwrap().consumer;
        assert!(made_up.get("group.id").unwrap().starts_with("console-consumer-"));
        assert_eq!(made_up.get("enable.auto.commit"), Some("false"));
        let named = settings("--bootstrap-server a:1 --topic t --group g").unwrap().consumer;
        assert_eq!((named.get("group.id"), named.get("enable.auto.commit")), (Some("g"), None));
        let differ = settings("--bootstrap-server a:1 --topic t --group g --consumer-property group.id=h");
        assert!(differ.unwrap_err().contains("Detected group ids: 'g', 'h'"));
    }

    #[test]
    fn from_beginning_and_a_reset_policy_must_agree() {
        let line = "--bootstrap-server a:1 --topic t --from-beginning --consumer-property auto.offset.reset";
        assert!(settings(&format!("{line}=latest")).unwrap_err().contains("Can't simultaneously specify"));
        assert!(settings(&format!("{line}=earliest")).is_ok());
    }
}
