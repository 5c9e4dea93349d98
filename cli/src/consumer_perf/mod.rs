//! `kafka-consumer-perf-test.sh`: reads records as fast as they come, and reports rates.
//!
//! Records are consumed in batches of `max.poll.records`, as in the Java consumer. Like Kafka's tool, it
//! counts whole batches, so it may read more than `--messages`.

mod options;
mod report;

use std::io::Write;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::KafkaError;

use self::report::{Progress, Reporter};
use crate::bounds::{CONSUMER_CLOSE_TIMEOUT, FAILED_CONSUMER_CLOSE_TIMEOUT};
use crate::failure::Failure;
use crate::options::Parsed;
use crate::record_client::consumer::{self, PollBatch, PollError};
use crate::record_client::log::{self, Level};
use crate::record_client::metrics::{self, Metrics, Side};
use crate::record_client::signal::Signals;
use crate::record_client::subscription::Subscription;
use crate::record_client::{idle, property};
use crate::tool::Tool;

pub const TOOL: Tool = Tool {
    name: "consumer-perf-test",
    summary: "This tool helps in performance test for the full zookeeper consumer",
    on_nothing: Some("Missing required option(s) [bootstrap-server]"),
    spec: &options::SPEC,
    run,
};

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    if options.has("threads") || options.has("num-fetch-threads") {
        writeln!(
            out,
            "WARNING: option [threads] and [num-fetch-threads] have been deprecated and will be ignored by the test"
        )?;
    }
    let count = options::count_option(options)?;
    if options.has("include") && options.has("topic") {
        return Err(Failure::usage("Exactly one of the following arguments is required: [topic], [include]"));
    }
    options.require(&[if options.has("include") { "include" } else { "topic" }, count])?;
    for option in [count, "threads", "num-fetch-threads", "timeout"] {
        options.checked(option)?;
    }
    let properties = options::properties(options)?;
    let reporter = Reporter::new(options).map_err(Failure::uncaught)?;
    reporter.header(out)?;
    let mut config = consumer::configure(properties).map_err(Failure::uncaught)?;
    // Records are only counted, so their offsets may be committed as soon as they are fetched.
    config.client.set("enable.auto.offset.store", "true");
    if options.has("print-metrics") {
        config.client.set("statistics.interval.ms", metrics::INTERVAL_MS);
    }
    let signals = Signals::watch()?;
    let context = Watch { joining: Mutex::new(Joining::new()), metrics: Metrics::default() };
    let consumer = config.consumer(context)?;
    let client_id = config.given.get("client.id").unwrap_or_default();
    let mut test = Test::new(options, consumer, &config, signals, reporter, client_id)?;
    let outcome = test.run(out);
    if outcome.is_ok() && options.has("print-metrics") {
        let metrics = &test.consumer.context().metrics;
        metrics.renew(|wait| drop(test.consumer.poll(wait)));
        metrics.print(Side::Consumer, client_id, out)?;
    }
    let signal = test.signals.exit_code();
    let timeout = if outcome.is_ok() { CONSUMER_CLOSE_TIMEOUT } else { FAILED_CONSUMER_CLOSE_TIMEOUT };
    consumer::close(test.consumer, timeout);
    outcome?;
    signal.map_or(Ok(()), |code| Err(Failure::Reported(code)))
}

/// The time spent in rebalances, each measured from the revocation of partitions to the next assignment.
#[derive(Debug)]
struct Joining {
    since: Instant,
    total: Duration,
    round: Duration,
}

impl Joining {
    fn new() -> Joining {
        Joining { since: Instant::now(), total: Duration::ZERO, round: Duration::ZERO }
    }
}

struct Watch {
    joining: Mutex<Joining>,
    metrics: Metrics,
}

impl Watch {
    fn joining(&self) -> std::sync::MutexGuard<'_, Joining> {
        self.joining.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientContext for Watch {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        log::forward(level, facility, message);
    }

    fn error(&self, _: KafkaError, _: &str) {}

    fn stats(&self, statistics: rdkafka::Statistics) {
        self.metrics.keep(statistics);
    }
}

impl ConsumerContext for Watch {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let mut joining = self.joining();
        match rebalance {
            Rebalance::Assign(_) => {
                let took = joining.since.elapsed();
                joining.total += took;
                joining.round += took;
            }
            Rebalance::Revoke(_) => joining.since = Instant::now(),
            Rebalance::Error(_) => {}
        }
    }
}

struct Test<'a> {
    consumer: BaseConsumer<Watch>,
    poll_batch: PollBatch,
    signals: Signals,
    reporter: Reporter,
    client_id: &'a str,
    subscription: Subscription,
    records_wanted: u64,
    timeout: Duration,
}

impl<'a> Test<'a> {
    fn new(
        options: &Parsed,
        consumer: BaseConsumer<Watch>,
        config: &property::Translated,
        signals: Signals,
        reporter: Reporter,
        client_id: &'a str,
    ) -> Result<Test<'a>, Failure> {
        let timeout = options.number::<i64>("timeout")?.unwrap_or(10_000);
        let subscription = match options.value("include")? {
            Some(pattern) => Subscription::matching(pattern, config)?,
            None => {
                let topic = options.value("topic")?.unwrap_or_default();
                consumer.subscribe(&[topic]).map_err(|error| property::refused(&error))?;
                Subscription::fixed(topic)
            }
        };
        Ok(Test {
            consumer,
            poll_batch: PollBatch::of(config),
            signals,
            reporter,
            client_id,
            subscription,
            records_wanted: options
                .number::<i64>(options::count_option(options)?)?
                .and_then(|count| u64::try_from(count).ok())
                .unwrap_or(0),
            timeout: Duration::from_millis(u64::try_from(timeout).unwrap_or(0)),
        })
    }

    fn run(&mut self, out: &mut dyn Write) -> Result<(), Failure> {
        let begun = jiff::ZonedDateTime::now();
        let started = Instant::now();
        *self.consumer.context().joining() = Joining::new();
        let read = self.consume(out)?;
        let elapsed = started.elapsed();
        if read.records < self.records_wanted {
            if self.signals.exit_code().is_none() {
                idle::probe(&self.consumer, &mut self.subscription).map_err(Failure::message)?;
            }
            writeln!(
                out,
                "WARNING: Exiting before consuming the expected number of messages: timeout ({} ms) exceeded. You can \
                 use the --timeout option to increase the timeout.",
                self.timeout.as_millis()
            )?;
        }
        let joined = self.consumer.context().joining().total;
        self.reporter.total(&begun, elapsed, joined, read, out)
    }

    fn consume(&mut self, out: &mut dyn Write) -> Result<Progress, Failure> {
        let (mut read, mut reported) = (Progress::default(), Progress::default());
        let (mut last_report, mut last_record) = (Instant::now(), Instant::now());
        while read.records < self.records_wanted
            && last_record.elapsed() <= self.timeout
            && self.signals.exit_code().is_none()
        {
            self.subscription.refresh(&self.consumer).map_err(|error| property::refused(&error))?;
            let mut sizes = Vec::new();
            let fault = self.poll_batch.take(&self.consumer, Duration::from_millis(100), |message| {
                sizes.push(consumer::payload_bytes(&message));
            });
            if let Some(error) = fault
                && let PollError::Fatal(exception) =
                    consumer::classify(&error, self.client_id, self.subscription.name())
            {
                log::write(Level::Error, "kafka.tools.ConsumerPerformance$", &exception);
                return Err(Failure::message(exception.to_string()));
            }
            let now = Instant::now();
            if !sizes.is_empty() {
                last_record = now;
            }
            for size in sizes {
                read.records += 1;
                read.bytes += size;
                if now - last_report >= self.reporter.interval {
                    let joined = std::mem::take(&mut self.consumer.context().joining().round);
                    self.reporter.progress(read, reported, now - last_report, joined, out)?;
                    (last_report, reported) = (now, read);
                }
            }
        }
        Ok(read)
    }
}
