//! `kafka-console-consumer.sh`: prints records as lines on stdout.
//!
//! ```text
//! librdkafka -> poll -> Formatter -> stdout, flushed periodically and whenever no record is available
//!                                         -> offsets stored, for the next auto commit
//! ```
//! An offset is stored, and so may be committed, only after its record has been flushed to stdout. At the
//! end, the stored offsets are committed if the group commits at all. Like Kafka's tool, it prints the record
//! count on stderr. It exits with 0, also after `--timeout-ms` or when stdout is closed; with 1 if the consumer fails, times
//! out while it [cannot read](crate::record_client::idle), or cannot write a record; and with 128 plus the signal number after Ctrl-C.

mod deserializer;
pub(crate) mod formatter;
pub(crate) mod options;

use std::io::{self, Write};
use std::time::{Duration, Instant};

use rdkafka::Offset;
use rdkafka::TopicPartitionList;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Message, Timestamp};
use thalweg_engine_core::format::names::check_topic_name;

use self::formatter::{FormatError, Formatter, Incoming, RecordTimestamp};
use self::options::{From, Settings, Source};
use crate::bounds::{CONSUMER_CLOSE_TIMEOUT, FAILED_CONSUMER_CLOSE_TIMEOUT};
use crate::failure::Failure;
use crate::options::Parsed;
use crate::record_client::beginning::Beginning;
use crate::record_client::consumer::{self, PollError};
use crate::record_client::idle::IdleTimeout;
use crate::record_client::log::{self, Level};
use crate::record_client::signal::Signals;
use crate::record_client::subscription::Subscription;
use crate::record_client::{exception, header};
use crate::tool::Tool;

pub use options::number_below;

pub const TOOL: Tool = Tool {
    name: "console-consumer",
    summary: "This tool reads data from Kafka topics and outputs it to standard output.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

const LOGGER: &str = "kafka.tools.ConsoleConsumer$";
pub(crate) const UNKNOWN_ERROR: &str = "Unknown error when running consumer: ";
pub(crate) const TERMINATING: &str = "Error processing message, terminating consumer process: ";
const UNREAD: &str = "Unable to write to standard out, closing consumer.";

/// The longest single wait for records. Signals are checked between waits.
pub(crate) const WAIT: Duration = Duration::from_millis(50);

/// The maximum number of records between two flushes of stdout.
const UNWRITTEN_MAX: usize = 500;

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let settings = Settings::of(options)?;
    let formatter = Formatter::of_class(&settings.formatter_class, &settings.formatter)
        .map_err(|exception| Failure::message(exception.to_string()).uncaught())?;
    let signals = Signals::watch()?;
    let config = consumer::configure(settings.consumer.clone()).map_err(|failure| {
        log::write_caught(Level::Error, LOGGER, UNKNOWN_ERROR, failure.text());
        Failure::Reported(1)
    })?;
    let consumer = config.consumer(Beginning::of(&config))?;
    let subscription = begin(&consumer, &settings, &config)?;
    let mut console = Console {
        client_id: config.given.get("client.id").unwrap_or_default().to_owned(),
        consumer,
        subscription,
        formatter,
        signals,
        timeout: settings.timeout_ms.map(Duration::from_millis).map(IdleTimeout::new),
        settings,
        records: 0,
        unwritten: 0,
        unprinted: TopicPartitionList::new(),
    };
    let outcome = console.process(out);
    console.finish(outcome, out)
}

/// Subscribes to the topics, or assigns the single partition.
fn begin(
    consumer: &BaseConsumer<Beginning>,
    settings: &Settings,
    config: &crate::record_client::property::Translated,
) -> Result<Subscription, Failure> {
    let failed = |error: KafkaError| {
        let message = format!("{}", exception::of(&error));
        log::write_caught(Level::Error, LOGGER, UNKNOWN_ERROR, message);
        Failure::Reported(1)
    };
    match &settings.source {
        Source::Topic(topic) => {
            consumer.subscribe(&[topic]).map_err(failed)?;
            Ok(Subscription::fixed(topic))
        }
        Source::Matching(pattern) => Subscription::matching(pattern, config),
        Source::Partition { topic, partition, from } => {
            let offset = match from {
                From::Earliest => Offset::Beginning,
                From::Latest => Offset::End,
                From::Offset(offset) => Offset::Offset(*offset),
            };
            let mut assignment = TopicPartitionList::new();
            assignment.add_partition_offset(topic, *partition, offset).map_err(failed)?;
            consumer.context().assign(consumer, assignment).map_err(failed)?;
            Ok(Subscription::fixed(topic))
        }
    }
}

struct Console {
    consumer: BaseConsumer<Beginning>,
    subscription: Subscription,
    formatter: Formatter,
    signals: Signals,
    timeout: Option<IdleTimeout>,
    settings: Settings,
    client_id: String,
    records: u64,
    /// The number of records since stdout was last flushed.
    unwritten: usize,
    /// The record that could not be formatted. The group continues with it.
    unprinted: TopicPartitionList,
}

/// Why consumption ended.
pub(crate) enum End {
    Enough,
    Signal(u8),
    /// No record has arrived for `--timeout-ms`, which has been printed on stderr.
    TimedOut,
    /// The consumer failed, and the error has been printed on stderr.
    Failed,
    /// A record could not be formatted, and skipping is not enabled.
    Broken(String),
    /// Writing to stdout failed: its reader has closed it, or the disk is full.
    Unread(io::Error),
}

impl Console {
    fn process(&mut self, out: &mut dyn Write) -> End {
        if let Source::Topic(topic) | Source::Partition { topic, .. } = &self.settings.source
            && check_topic_name(topic).is_err()
        {
            self.log_error(&consumer::invalid_topic(topic).to_string());
            return End::Failed;
        }
        let mut waiting_since = Instant::now();
        let mut pause = Duration::ZERO;
        while self.settings.records_max.is_none_or(|max| self.records < max) {
            if let Some(code) = self.signals.exit_code() {
                return End::Signal(code);
            }
            let end = match self.consumer.poll(pause) {
                Some(Ok(message)) => {
                    (waiting_since, pause) = (Instant::now(), Duration::ZERO);
                    self.records += 1;
                    let end = self.classify(write(&self.formatter, &message, out));
                    if end.is_some() {
                        let mut place = self.unprinted.add_partition(message.topic(), message.partition());
                        // This fails only for a negative offset.
                        drop(place.set_offset(Offset::Offset(message.offset())));
                    }
                    self.unwritten += 1;
                    if self.unwritten < UNWRITTEN_MAX { end } else { end.or_else(|| self.write_out(out)) }
                }
                Some(Err(error)) => self.handle_error(&error).or_else(|| self.check_timeout(waiting_since)),
                None if self.unwritten > 0 => self.write_out(out),
                None => {
                    pause = WAIT;
                    self.idle(waiting_since)
                }
            };
            if let Some(end) = end {
                return end;
            }
        }
        End::Enough
    }

    /// Runs when no record is available: settles the positions, refreshes the subscription and checks `--timeout-ms`.
    fn idle(&mut self, since: Instant) -> Option<End> {
        self.consumer.context().settle(&self.consumer);
        if let Err(error) = self.subscription.refresh(&self.consumer)
            && let Some(end) = self.handle_error(&error)
        {
            return Some(end);
        }
        self.check_timeout(since)
    }

    /// Ends consumption if no record has arrived for `--timeout-ms`.
    fn check_timeout(&mut self, since: Instant) -> Option<End> {
        let (why, end) =
            match self.timeout.as_mut()?.has_passed(&self.consumer, &mut self.subscription, since) {
                Ok(false) => return None,
                Ok(true) => (exception::timeout().to_string(), End::TimedOut),
                Err(why) => (why, End::Failed),
            };
        self.log_error(&why);
        Some(end)
    }

    /// Flushes stdout, and then stores the offsets of the flushed records for the next commit.
    fn write_out(&mut self, out: &mut dyn Write) -> Option<End> {
        if let Err(error) = out.flush() {
            return Some(End::Unread(error));
        }
        self.unwritten = 0;
        self.consumer.context().store_positions(&self.consumer, &self.unprinted);
        None
    }

    fn classify(&self, written: Result<(), FormatError>) -> Option<End> {
        match written {
            Ok(()) => None,
            Err(FormatError::Output(error)) => Some(End::Unread(error)),
            Err(error) if self.settings.skip_on_error => {
                let message = "Error processing message, skipping this message: ";
                log::write_caught(Level::Error, LOGGER, message, error);
                None
            }
            Err(error) => Some(End::Broken(error.to_string())),
        }
    }

    fn handle_error(&self, error: &KafkaError) -> Option<End> {
        if error.rdkafka_error_code() == Some(RDKafkaErrorCode::UnknownTopicOrPartition) {
            self.subscription.create(&self.consumer);
        }
        match consumer::classify(error, &self.client_id, self.subscription.name()) {
            PollError::Transient => None,
            PollError::Fatal(exception) => {
                self.log_error(&exception.to_string());
                Some(End::Failed)
            }
        }
    }

    fn log_error(&self, what: &str) {
        log::write_caught(Level::Error, LOGGER, TERMINATING, what);
    }

    /// Leaves the group, which commits the stored offsets, and prints the record count.
    fn finish(mut self, end: End, out: &mut dyn Write) -> Result<(), Failure> {
        let end = match end {
            End::Unread(_) => end,
            End::Enough | End::TimedOut => self.write_out(out).unwrap_or(end),
            End::Signal(_) | End::Failed | End::Broken(_) => {
                if self.write_out(out).is_some() {
                    tell!("{UNREAD}");
                }
                end
            }
        };
        let Console { consumer, records, settings, .. } = self;
        let timeout =
            if matches!(end, End::Failed) { FAILED_CONSUMER_CLOSE_TIMEOUT } else { CONSUMER_CLOSE_TIMEOUT };
        let is_closed = consumer::close(consumer, timeout);
        if !is_closed {
            tell!(
                "The consumer did not close within {timeout:?}. Its last offsets may not be committed, so records may be read again."
            );
        }
        let end = if !is_closed && matches!(end, End::Enough | End::TimedOut) { End::Failed } else { end };
        end.report(LOGGER, records, settings.systest_events, out)
    }
}

impl End {
    /// Prints the record count, and returns the tool's result.
    pub(crate) fn report(
        self,
        logger: &str,
        records: u64,
        systest_events: bool,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        if matches!(self, End::Unread(_)) {
            tell!("{UNREAD}");
        }
        tell!("Processed a total of {records} messages");
        if systest_events {
            writeln!(out, "shutdown_complete")?;
        }
        match self {
            End::Enough | End::TimedOut => Ok(()),
            End::Failed => Err(Failure::Reported(1)),
            End::Unread(error) => Err(Failure::Output(error)),
            End::Broken(why) => {
                log::write_caught(Level::Error, logger, UNKNOWN_ERROR, why);
                Err(Failure::Reported(1))
            }
            End::Signal(code) => Err(Failure::Reported(code)),
        }
    }
}

fn write(
    formatter: &Formatter,
    message: &BorrowedMessage<'_>,
    out: &mut dyn Write,
) -> Result<(), FormatError> {
    let headers = header::all(message);
    let headers: Vec<_> = headers.iter().map(|(name, value)| (&**name, *value)).collect();
    let timestamp = match message.timestamp() {
        Timestamp::NotAvailable => RecordTimestamp::None,
        Timestamp::CreateTime(at) => RecordTimestamp::Create(at),
        Timestamp::LogAppendTime(at) => RecordTimestamp::LogAppend(at),
    };
    let record = Incoming {
        partition: message.partition(),
        offset: message.offset(),
        delivery_count: None,
        timestamp,
        key: message.key(),
        value: message.payload(),
        headers: &headers,
    };
    formatter.write(&record, out)
}
