//! `kafka-producer-perf-test.sh`: produces records as fast as possible or at a fixed rate, and reports
//! throughput and latency.
//!
//! Latency is measured from the send call to the acknowledgement, including time queued in the client. A record that
//! fails does not count: its error goes to stderr, and the tool exits with 1.

mod options;
mod payload;
mod statistics;

use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::KafkaError;
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{NoCustomPartitioner, Producer, ProducerContext};

use self::payload::{JavaRandom, Keys, Payload};
use self::statistics::Phases;
use crate::failure::Failure;
use crate::options::Parsed;
use crate::record_client::exception::{self, Exception};
use crate::record_client::metrics::{self, Metrics, Side};
use crate::record_client::producer;
use crate::record_client::property::Translated;
use crate::record_client::sender::{Outgoing, Sender};
use crate::record_client::signal::Signals;
use crate::record_client::throttle::Throttle;
use crate::record_client::{Properties, log};
use crate::tool::Tool;

pub use options::PROGRAM;

pub const TOOL: Tool = Tool {
    name: "producer-perf-test",
    summary: "This tool is used to verify the producer performance.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

/// The defaults if only one of the two options is given: Kafka 4's transaction duration, and Kafka 3.2.0's
/// transactional id.
const TRANSACTION_MS: u64 = 3000;
const TRANSACTIONAL_ID: &str = "performance-producer-default-transactional-id";

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    check_sources(options)?;
    let interval = options
        .number::<i64>("reporting-interval")?
        .and_then(|ms| u64::try_from(ms).ok())
        .filter(|&ms| ms > 0);
    let interval =
        interval.ok_or_else(|| PROGRAM.error("--reporting-interval should be greater than zero."))?;
    let payload = match options.value("payload-file")? {
        Some(path) => Payload::of_file(path, options.value("payload-delimiter")?.unwrap_or_default(), out)?,
        None if options.has("payload-monotonic") => Payload::Monotonic,
        None => Payload::Letters(options.number::<usize>("record-size")?.unwrap_or(0)),
    };
    let records: u64 = options.number("num-records")?.unwrap_or(0);
    if records == 0 {
        return Err(Failure::message("java.lang.ArithmeticException: / by zero").uncaught());
    }
    let (warmup, keys) = (warmup(options, records)?, keys(options)?);
    let mut properties = properties(options)?;
    let transaction = enable_transactions(options, &mut properties)?;
    let configured = match transaction {
        Some(_) => producer::configure(properties),
        None => producer::configure_plain(properties),
    };
    let mut config = configured.map_err(Failure::uncaught)?;
    if options.has("print-metrics") {
        config.client.set("statistics.interval.ms", metrics::INTERVAL_MS);
    }
    let signals = Signals::watch()?;
    let statistics = Phases::new(records, warmup, Duration::from_millis(interval));
    let context = Deliveries {
        statistics: Arc::new(Mutex::new(statistics)),
        metrics: Arc::default(),
        dropped: Arc::default(),
    };
    let sender = Sender::new(&config, options.value("topic")?.unwrap_or_default(), context)?;
    let throttle = Throttle::new(options.number("throughput")?.unwrap_or(-1.0));
    let random = JavaRandom::new(options.number::<i64>("random-seed")?.unwrap_or(0).cast_unsigned());
    if warmup > 0 {
        writeln!(
            out,
            "Warmup first {warmup} records. Steady state results will print after the complete test summary."
        )?;
    }
    let mut test = Test { sender, payload, keys, random, throttle, signals, records, transaction };
    test.run(out)?;
    if options.has("print-metrics") {
        test.print_metrics(&config, out)?;
    }
    test.sender
        .outcome(test.sender.producer.context().dropped.load(Ordering::Relaxed), test.signals.exit_code())
}

/// Checks that producer properties are given, and that only one spelling of each option is used.
fn check_sources(options: &Parsed) -> Result<(), Failure> {
    let sources =
        ["bootstrap-server", "command-property", "producer-props", "command-config", "producer.config"];
    if !sources.into_iter().any(|name| options.has(name)) {
        return Err(PROGRAM.error("Either --producer-props or --producer.config must be specified."));
    }
    for (new, old) in [("command-property", "producer-props"), ("command-config", "producer.config")] {
        if options.has(new) && options.has(old) {
            return Err(PROGRAM.error(&format!("--{new} and --{old} cannot be specified together.")));
        }
    }
    Ok(())
}

fn warmup(options: &Parsed, records: u64) -> Result<u64, Failure> {
    let warmup = options.number::<i64>("warmup-records")?.unwrap_or(0).max(0).unsigned_abs();
    if warmup >= records {
        return Err(PROGRAM.error(
            "The value for --warmup-records must be strictly fewer than the number of records in the test, --num-records.",
        ));
    }
    Ok(warmup)
}

fn keys(options: &Parsed) -> Result<Keys, Failure> {
    let refusal = match (options.value("key-distribution")?, options.number::<i32>("record-key-range")?) {
        (_, Some(..=0)) => "--record-key-range should be greater than zero.",
        (Some("range"), Some(bound)) => return Ok(Keys::Sequential(bound)),
        (Some("random"), Some(bound)) => return Ok(Keys::Random(bound)),
        (Some("range" | "random"), None) => {
            "--record-key-range is required when --key-distribution is 'range' or 'random'."
        }
        (_, Some(_)) => {
            "--key-distribution must be 'range' or 'random' when --record-key-range is specified."
        }
        (_, None) => return Ok(Keys::None),
    };
    Err(PROGRAM.error(refusal))
}

/// As in Kafka 4, either a transactional id or a duration enables transactions. Returns the duration.
fn enable_transactions(options: &Parsed, properties: &mut Properties) -> Result<Option<Duration>, Failure> {
    let id = options.value("transactional-id")?.or(properties.get("transactional.id")).map(str::to_owned);
    let duration_ms =
        options.number::<u64>("transaction-duration-ms")?.or(id.as_ref().map(|_| TRANSACTION_MS));
    let Some(duration_ms) = duration_ms.filter(|&ms| ms > 0) else { return Ok(None) };
    properties.set("transactional.id", id.as_deref().unwrap_or(TRANSACTIONAL_ID));
    Ok(Some(Duration::from_millis(duration_ms)))
}

fn properties(options: &Parsed) -> Result<Properties, Failure> {
    let mut properties = Properties::of_file(PROGRAM.config_file(options, "producer.config")?)?;
    for pair in options.values(options.spelling("command-property", "producer-props")?) {
        let pieces: Vec<&str> = pair.trim_end_matches('=').split('=').collect();
        match pieces.as_slice() {
            [key, value] => properties.set(key, *value),
            _ => {
                return Err(Failure::message(format!(
                    "java.lang.IllegalArgumentException: Invalid property: {pair}"
                ))
                .uncaught());
            }
        }
    }
    if let Some(servers) = options.value("bootstrap-server")? {
        properties.set("bootstrap.servers", servers);
    }
    properties.set_default("client.id", "perf-producer-client");
    properties.set_default("bootstrap.servers", "");
    Ok(properties)
}

/// A record in flight.
struct Sent {
    iteration: u64,
    at: Instant,
    bytes: u64,
}

#[derive(Clone)]
struct Deliveries {
    statistics: Arc<Mutex<Phases>>,
    metrics: Arc<Metrics>,
    dropped: Arc<AtomicU64>,
}

impl Deliveries {
    fn report_dropped(&self, exception: &Exception) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
        tell!("{exception}");
    }
}

impl ClientContext for Deliveries {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        log::forward(level, facility, message);
    }

    fn error(&self, _: KafkaError, _: &str) {}

    fn stats(&self, statistics: rdkafka::Statistics) {
        self.metrics.keep(statistics);
    }
}

impl ProducerContext<NoCustomPartitioner> for Deliveries {
    type DeliveryOpaque = Box<Sent>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<Sent>) {
        if let Err((error, _)) = result {
            return self.report_dropped(&exception::of(error));
        }
        let mut statistics = self.statistics.lock().unwrap_or_else(PoisonError::into_inner);
        statistics.record(sent.iteration, sent.at.elapsed(), sent.bytes);
    }
}

struct Test {
    sender: Sender<Deliveries>,
    payload: Payload,
    keys: Keys,
    random: JavaRandom,
    throttle: Throttle,
    signals: Signals,
    records: u64,
    transaction: Option<Duration>,
}

impl Test {
    fn run(&mut self, out: &mut dyn Write) -> Result<(), Failure> {
        if self.transaction.is_some() {
            let found = self.sender.await_metadata(&mut || self.signals.exit_code().is_some());
            found.map_err(|exception| Failure::message(exception.to_string()))?;
            self.transact(|sender| sender.producer.init_transactions(Duration::from_secs(60)))?;
        }
        let mut open: Option<Instant> = None;
        for iteration in 0..self.records {
            if self.signals.exit_code().is_some() {
                break;
            }
            if self.transaction.is_some() && open.is_none() {
                self.transact(|sender| sender.producer.begin_transaction())?;
                open = Some(Instant::now());
            }
            self.send(iteration);
            if open.zip(self.transaction).is_some_and(|(since, length)| since.elapsed() >= length) {
                self.commit()?;
                open = None;
            }
            self.pause(iteration);
            self.report(out)?;
        }
        if open.is_some() {
            self.commit()?;
        }
        self.sender.flush(&mut || false);
        self.report(out)?;
        let total = self.statistics().totals().join("\n");
        Ok(writeln!(out, "{total}")?)
    }

    fn send(&mut self, iteration: u64) {
        let value = self.payload.next(iteration, &mut self.random);
        let key = self.keys.next(iteration, &mut self.random);
        self.statistics().sending(iteration);
        let sent = Box::new(Sent { iteration, at: Instant::now(), bytes: value.len() as u64 });
        let record = Outgoing { key, value: Some(value), ..Outgoing::default() };
        let signals = &mut self.signals;
        if let Err((exception, _)) = self.sender.send(&record, sent, &mut || signals.exit_code().is_some()) {
            self.sender.producer.context().report_dropped(&exception);
        }
        self.sender.producer.poll(Duration::ZERO);
    }

    /// Sleeps as long as the target rate requires. It polls for acknowledgements meanwhile, so that latencies
    /// stay accurate.
    fn pause(&mut self, iteration: u64) {
        for step in self.throttle.pause(iteration) {
            if self.signals.exit_code().is_some() {
                return;
            }
            self.sender.producer.poll(step);
        }
    }

    fn commit(&mut self) -> Result<(), Failure> {
        self.sender.flush(&mut || false);
        self.transact(|sender| sender.producer.commit_transaction(Duration::from_secs(60)))
    }

    fn transact(
        &mut self,
        step: impl FnOnce(&Sender<Deliveries>) -> Result<(), KafkaError>,
    ) -> Result<(), Failure> {
        step(&self.sender).map_err(|error| Failure::message(exception::of(&error).to_string()))
    }

    fn statistics(&self) -> std::sync::MutexGuard<'_, Phases> {
        self.sender.producer.context().statistics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report(&mut self, out: &mut dyn Write) -> Result<(), Failure> {
        let reports = self.statistics().reports();
        if reports.is_empty() {
            return Ok(());
        }
        for report in reports {
            writeln!(out, "{report}")?;
        }
        Ok(out.flush()?)
    }

    fn print_metrics(&self, config: &Translated, out: &mut dyn Write) -> Result<(), Failure> {
        let metrics = &self.sender.producer.context().metrics;
        metrics.renew(|wait| self.sender.producer.poll(wait));
        Ok(metrics.print(Side::Producer, config.given.get("client.id").unwrap_or_default(), out)?)
    }
}
