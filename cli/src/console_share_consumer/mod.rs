//! `kafka-console-share-consumer.sh`: prints the records that it acquires in a share group, and acknowledges them.
//!
//! A record is acknowledged only after stdout has been flushed. At the end the tool sends its last
//! acknowledgements, releases what it has not printed, and leaves the group. The exit codes are those of the
//! [console consumer](crate::console_consumer).

mod options;

use std::io::Write;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use self::options::Settings;
use crate::bounds::CONSUMER_JOIN_WAIT;
use crate::console_consumer::formatter::{FormatError, Incoming};
use crate::console_consumer::{End, TERMINATING, UNKNOWN_ERROR, WAIT};
use crate::failure::Failure;
use crate::options::Parsed;
use crate::record_client::exception;
use crate::record_client::log::{self, Level};
use crate::record_client::signal::Signals;
use crate::share_consumer::{Acknowledgement, Config, Delivery, ShareConsumer};
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "console-share-consumer",
    summary: "This tool helps to read data from Kafka topics using share groups and outputs it to standard output.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

const LOGGER: &str = "org.apache.kafka.tools.consumer.ConsoleShareConsumer";
const NOT_READING: &str = "The consumer has no partitions, or cannot fetch from their leaders, so records may be unread. Check \
                           --bootstrap-server, the security settings, and the broker's log.";

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let settings = Settings::of(options, out)?;
    out.flush()?;
    let consumer = Config::of(settings.consumer.clone())
        .and_then(|config| Ok(ShareConsumer::new(config, &settings.topic)?));
    let consumer = consumer.map_err(|failure| {
        log::write_caught(Level::Error, LOGGER, UNKNOWN_ERROR, failure.text());
        Failure::Reported(1)
    })?;
    let mut console = Console { consumer, signals: Signals::watch()?, settings, records: 0 };
    let end = console.process(out);
    console.consumer.close();
    end.report(LOGGER, console.records, options.has("enable-systest-events"), out)
}

struct Console {
    consumer: ShareConsumer,
    signals: Signals,
    settings: Settings,
    records: u64,
}

impl Console {
    fn process(&mut self, out: &mut dyn Write) -> End {
        let timeout = self.settings.timeout_ms.map(Duration::from_millis);
        let mut last_record = Instant::now();
        while !self.has_enough() {
            if let Some(code) = self.signals.exit_code() {
                return End::Signal(code);
            }
            let deliveries = match self.consumer.poll(WAIT) {
                Ok(deliveries) => deliveries,
                Err(error) => return failed(&error.described()),
            };
            let records_before = self.records;
            if let Some(end) = deliveries.into_iter().find_map(|delivery| self.deliver(delivery, out)) {
                return end;
            }
            if self.records > records_before {
                last_record = Instant::now();
            } else if timeout.is_some_and(|timeout| last_record.elapsed() > timeout) {
                if self.consumer.is_reading() {
                    log::write_caught(Level::Error, LOGGER, TERMINATING, exception::timeout());
                    return End::TimedOut;
                }
                if last_record.elapsed() > CONSUMER_JOIN_WAIT {
                    return failed(NOT_READING);
                }
            }
        }
        End::Enough
    }

    fn has_enough(&self) -> bool {
        self.settings.records_max.is_some_and(|max| self.records >= max)
    }

    /// Prints the records of one partition, and queues their acknowledgements.
    fn deliver(&mut self, mut delivery: Delivery, out: &mut dyn Write) -> Option<End> {
        let mut end = None;
        let visited = delivery.visit(&mut |record| self.print(record, out).map_break(|why| end = Some(why)));
        if matches!(end, Some(End::Unread(_))) {
            return end;
        }
        if let Err(error) = out.flush() {
            return Some(End::Unread(error));
        }
        self.consumer.acknowledge(delivery);
        end.or_else(|| Some(failed(&visited.err()?)))
    }

    fn print(&mut self, record: &Incoming<'_>, out: &mut dyn Write) -> ControlFlow<End, Acknowledgement> {
        if self.has_enough() {
            return ControlFlow::Break(End::Enough);
        }
        self.records += 1;
        match self.settings.formatter.write(record, out) {
            Ok(()) => ControlFlow::Continue(self.settings.acknowledgement),
            Err(FormatError::Output(error)) => ControlFlow::Break(End::Unread(error)),
            Err(error) if self.settings.reject_on_error => {
                log::write_caught(
                    Level::Error,
                    LOGGER,
                    "Error processing message, rejecting this message: ",
                    error,
                );
                ControlFlow::Continue(Acknowledgement::Reject)
            }
            Err(error) => ControlFlow::Break(End::Broken(error.to_string())),
        }
    }
}

fn failed(why: &str) -> End {
    log::write_caught(Level::Error, LOGGER, TERMINATING, why);
    End::Failed
}
