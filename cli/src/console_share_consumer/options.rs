//! The options of `kafka-console-share-consumer.sh`, checked in the order and with the messages of Kafka 4.4.0.

use std::io::Write;

use crate::console_consumer::formatter::Formatter;
use crate::console_consumer::options::{deserializers, given_group, limits};
use crate::failure::Failure;
use crate::options::{HELP, Opt, Parsed, Spec, VERSION, flag, integer, text};
use crate::record_client::Properties;
use crate::share_consumer::Acknowledgement;

pub const SPEC: Spec = Spec { options: OPTIONS, abbreviations: false };

const OPTIONS: &[Opt] = &[
    text("topic", "topic", "REQUIRED: the topic to read."),
    text("bootstrap-server", "server to connect to", "REQUIRED: HOST:PORT,..."),
    text("group", "share group id", "The share group to join. Default: console-share-consumer."),
    text("command-property", "consumer_prop", "KEY=VALUE for the consumer."),
    text("consumer-property", "consumer_prop", "DEPRECATED: use --command-property."),
    text("command-config", "config file", "A consumer properties file; --command-property takes precedence."),
    text("consumer-config", "config file", "DEPRECATED: use --command-config."),
    text("formatter", "class", "The class name of the message formatter, as for the console consumer.")
        .or("org.apache.kafka.tools.consumer.DefaultMessageFormatter"),
    text(
        "formatter-property",
        "prop",
        "KEY=VALUE for the formatter: print.timestamp, print.key, print.offset, print.delivery, print.partition, \
         print.headers, print.value (true or false), key.separator, line.separator, headers.separator, null.literal, \
         key.deserializer, value.deserializer, headers.deserializer (a class of Kafka's).",
    ),
    text("property", "prop", "DEPRECATED: use --formatter-property."),
    text(
        "formatter-config",
        "config file",
        "A properties file for the formatter; --formatter-property takes precedence.",
    ),
    text("key-deserializer", "deserializer for keys", "The same as --formatter-property key.deserializer."),
    text(
        "value-deserializer",
        "deserializer for values",
        "The same as --formatter-property value.deserializer.",
    ),
    integer("max-messages", "num_messages", "Exit after this many records."),
    integer("timeout-ms", "timeout_ms", "Exit when no record arrives for this many milliseconds."),
    flag("release", "Release each record for another delivery, instead of accepting it."),
    flag("reject", "Reject each record, instead of accepting it."),
    flag("reject-message-on-error", "Reject a record that cannot be formatted instead of exiting."),
    flag("enable-systest-events", "Print shutdown_complete on exit."),
    HELP,
    VERSION,
];

/// A valid command line.
pub struct Settings {
    pub topic: String,
    pub consumer: Properties,
    pub formatter: Formatter,
    pub acknowledgement: Acknowledgement,
    pub records_max: Option<u64>,
    pub timeout_ms: Option<u64>,
    pub reject_on_error: bool,
}

impl Settings {
    /// Like Kafka's tool, this prints its notices about deprecated options to `out`.
    ///
    /// # Errors
    /// Kafka's messages; most come with the usage.
    pub fn of(options: &Parsed, out: &mut dyn Write) -> Result<Settings, Failure> {
        let topic =
            options.value("topic")?.ok_or_else(|| Failure::usage("--topic is a required argument"))?;
        options.require(&["bootstrap-server"])?;
        let acknowledgement = match (options.has("reject"), options.has("release")) {
            (true, true) => {
                return Err(Failure::usage("At most one of --reject and --release may be specified."));
            }
            (true, false) => Acknowledgement::Reject,
            (false, true) => Acknowledgement::Release,
            (false, false) => Acknowledgement::Accept,
        };
        let (records_max, timeout_ms) = limits(options)?;
        Ok(Settings {
            topic: topic.to_owned(),
            consumer: consumer_properties(options, out)?,
            formatter: formatter(options, out)?,
            acknowledgement,
            records_max,
            timeout_ms,
            reject_on_error: options.has("reject-message-on-error"),
        })
    }
}

/// Which spelling of a renamed option was given.
fn spelling(
    options: &Parsed,
    old: &'static str,
    new: &'static str,
    out: &mut dyn Write,
) -> Result<&'static str, Failure> {
    let name = options.spelling(old, new)?;
    if options.has(old) {
        writeln!(
            out,
            "Option --{old} is deprecated and will be removed in a future version. Use --{new} instead."
        )?;
    }
    Ok(name)
}

fn consumer_properties(options: &Parsed, out: &mut dyn Write) -> Result<Properties, Failure> {
    let given = Properties::of_arguments(options.values(spelling(
        options,
        "consumer-property",
        "command-property",
        out,
    )?));
    let mut properties =
        Properties::of_file(options.value(spelling(options, "consumer-config", "command-config", out)?)?)?;
    let group = given_group(options, &properties, &given, "consumer-config")?;
    properties.extend(given);
    properties.set("group.id", group.as_deref().unwrap_or("console-share-consumer"));
    properties.set("bootstrap.servers", options.value("bootstrap-server")?.unwrap_or_default());
    properties.set_default("client.id", "console-share-consumer");
    Ok(properties)
}

fn formatter(options: &Parsed, out: &mut dyn Write) -> Result<Formatter, Failure> {
    let given = options.values(spelling(options, "property", "formatter-property", out)?);
    let mut properties = Properties::of_file(options.value("formatter-config")?)?;
    properties.extend(deserializers(options)?);
    properties.extend(Properties::of_arguments(given));
    Formatter::of_class(options.value("formatter")?.unwrap_or_default(), &properties)
        .map_err(|exception| Failure::message(exception.to_string()))
}
