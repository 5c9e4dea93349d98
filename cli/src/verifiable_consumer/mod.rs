//! `kafka-verifiable-consumer.sh`: consumes in a group, and prints a line of JSON for every rebalance, batch
//! of records and commit. It commits only records that it has reported, and exits with 1 if the consumer fails.

mod options;

use std::io::Write;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::client::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{Offset, TopicPartitionList};
use serde::Serialize;

use crate::failure::Failure;
use crate::options::Parsed;
use crate::record_client::beginning::Beginning;
use crate::record_client::consumer::{self, PollBatch, PollError};
use crate::record_client::exception::{self, Exception};
use crate::record_client::log::{self, Level};
use crate::record_client::signal::Signals;
use crate::record_client::{Properties, group_protocol};
use crate::tool::Tool;
use crate::verifiable_producer::{bare_line, line};

pub use options::PROGRAM;

pub const TOOL: Tool = Tool {
    name: "verifiable-consumer",
    summary: "This tool consumes messages from a specific topic and emits consumer events (e.g. group rebalances, received messages, and offsets committed) as JSON objects to STDOUT.",
    on_nothing: None,
    spec: &options::SPEC,
    run,
};

const LOGGER: &str = "org.apache.kafka.tools.VerifiableConsumer";

#[derive(Serialize)]
struct Partition {
    topic: String,
    partition: i32,
}

#[derive(Serialize)]
struct Partitions {
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct Record {
    key: Option<String>,
    value: Option<String>,
    topic: String,
    partition: i32,
    offset: i64,
}

#[derive(Serialize)]
struct Consumed {
    count: usize,
    partitions: Vec<PartitionSummary>,
}

#[derive(Serialize)]
struct PartitionSummary {
    topic: String,
    partition: i32,
    count: usize,
    #[serde(rename = "minOffset")]
    min_offset: i64,
    #[serde(rename = "maxOffset")]
    max_offset: i64,
}

#[derive(Serialize)]
struct Committed {
    offsets: Vec<CommittedOffset>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    success: bool,
}

#[derive(Serialize)]
struct CommittedOffset {
    topic: String,
    partition: i32,
    offset: i64,
}

fn run(options: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    let config = consumer::configure(properties(options)?).map_err(Failure::uncaught)?;
    let signals = Signals::watch()?;
    let consumer =
        config.consumer(Rebalances { lines: Mutex::default(), beginning: Beginning::of(&config) })?;
    let verifiable = Verifiable {
        poll_batch: PollBatch::of(&config),
        client_id: config.given.get("client.id").unwrap_or_default().to_owned(),
        consumer,
        signals,
        topic: options.value("topic")?.unwrap_or_default().to_owned(),
        left: options.number::<i64>("max-messages")?.and_then(|max| usize::try_from(max).ok()),
        close_timeout: Duration::from_millis(
            options.number::<i64>("close-timeout")?.unwrap_or(0).max(0).unsigned_abs(),
        ),
        verbose: options.has("verbose"),
        commits: !options.has("enable-autocommit"),
    };
    verifiable.run(out)
}

/// The consumer's properties. Options override the file.
fn properties(options: &Parsed) -> Result<Properties, Failure> {
    let mut properties = Properties::of_file(PROGRAM.config_file(options, "consumer.config")?)?;
    let servers = match options.value("bootstrap-server")? {
        Some(servers) => servers,
        None => options.value("broker-list")?.unwrap_or_default(),
    };
    properties.set("bootstrap.servers", servers);
    properties.set("enable.auto.commit", options.has("enable-autocommit").to_string());
    for (key, option) in [
        ("group.id", "group-id"),
        ("group.instance.id", "group-instance-id"),
        ("auto.offset.reset", "reset-policy"),
        ("group.protocol", "group-protocol"),
    ] {
        if let Some(value) = options.value(option)? {
            properties.set(key, value);
        }
    }
    set_protocol_properties(options, &mut properties)?;
    let client_id = format!("consumer-{}-1", properties.get("group.id").unwrap_or_default());
    properties.set_default("client.id", client_id);
    Ok(properties)
}

/// Each group protocol has its own option for the assignor. Only the classic one has a default session timeout.
fn set_protocol_properties(options: &Parsed, properties: &mut Properties) -> Result<(), Failure> {
    let is_classic = !properties.get("group.protocol").is_some_and(group_protocol::is_consumer);
    for (applies, key, option) in [
        (is_classic, "partition.assignment.strategy", "assignment-strategy"),
        (!is_classic, "group.remote.assignor", "group-remote-assignor"),
        (is_classic || options.has("session-timeout"), "session.timeout.ms", "session-timeout"),
    ] {
        if let Some(value) = options.value(option)?.filter(|_| applies) {
            properties.set(key, value);
        }
    }
    Ok(())
}

struct Rebalances {
    /// The JSON lines of rebalance events, queued until the main loop prints them.
    lines: Mutex<Vec<String>>,
    beginning: Beginning,
}

impl ClientContext for Rebalances {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        self.beginning.log(level, facility, message);
    }

    fn error(&self, _: KafkaError, _: &str) {}
}

impl ConsumerContext for Rebalances {
    fn rebalance(&self, consumer: &BaseConsumer<Self>, event: RDKafkaRespErr, list: &mut TopicPartitionList) {
        match event {
            RDKafkaRespErr::RD_KAFKA_RESP_ERR__ASSIGN_PARTITIONS => self.note("partitions_assigned", list),
            RDKafkaRespErr::RD_KAFKA_RESP_ERR__REVOKE_PARTITIONS => self.note("partitions_revoked", list),
            _ => {}
        }
        self.beginning.follow(consumer, event, list);
    }
}

impl Rebalances {
    fn note(&self, name: &'static str, list: &TopicPartitionList) {
        let partition = |element: &rdkafka::topic_partition_list::TopicPartitionListElem<'_>| Partition {
            topic: element.topic().to_owned(),
            partition: element.partition(),
        };
        let partitions = list.elements().iter().map(partition).collect();
        self.lines.lock().unwrap_or_else(PoisonError::into_inner).push(line(name, Partitions { partitions }));
    }
}

struct Verifiable {
    consumer: BaseConsumer<Rebalances>,
    poll_batch: PollBatch,
    signals: Signals,
    client_id: String,
    topic: String,
    /// The number of records left to consume; None for no limit.
    left: Option<usize>,
    close_timeout: Duration,
    verbose: bool,
    commits: bool,
}

impl Verifiable {
    fn run(mut self, out: &mut dyn Write) -> Result<(), Failure> {
        writeln!(out, "{}", bare_line("startup_complete"))?;
        out.flush()?;
        let failed = match self.consumer.subscribe(&[&self.topic]) {
            Ok(()) => self.consume(out)?,
            Err(error) => Some(exception::of(&error)),
        };
        if let Some(exception) = &failed {
            log::write_caught(
                Level::Error,
                LOGGER,
                "Error during processing, terminating consumer process: ",
                exception,
            );
        }
        // Leaving the group revokes the partitions, and that event is printed first.
        self.consumer.unsubscribe();
        let began = Instant::now();
        while began.elapsed() < self.close_timeout
            && self.consumer.assignment().is_ok_and(|assignment| assignment.count() > 0)
        {
            drop(self.consumer.poll(Duration::from_millis(10)));
        }
        self.print_events(out)?;
        let Verifiable { consumer, mut signals, close_timeout, .. } = self;
        consumer::close(consumer, close_timeout.saturating_sub(began.elapsed()));
        writeln!(out, "{}", bare_line("shutdown_complete"))?;
        signals.exit_code().or(failed.map(|_| 1)).map_or(Ok(()), |code| Err(Failure::Reported(code)))
    }

    fn consume(&mut self, out: &mut dyn Write) -> Result<Option<Exception>, Failure> {
        while self.left != Some(0) && self.signals.exit_code().is_none() {
            let mut records = Vec::new();
            let text = |bytes: Option<&[u8]>| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
            let fault = self.poll_batch.take(&self.consumer, Duration::from_millis(50), |message| {
                records.push(Record {
                    key: text(message.key()),
                    value: text(message.payload()),
                    topic: message.topic().to_owned(),
                    partition: message.partition(),
                    offset: message.offset(),
                });
            });
            self.print_events(out)?;
            if !records.is_empty() {
                self.receive(records, out)?;
            } else if fault.is_none() {
                self.consumer.context().beginning.settle(&self.consumer);
            }
            if let Some(error) = fault
                && let PollError::Fatal(exception) = consumer::classify(&error, &self.client_id, &self.topic)
            {
                return Ok(Some(exception));
            }
        }
        Ok(None)
    }

    /// Reports one batch of records, and commits it.
    fn receive(&mut self, records: Vec<Record>, out: &mut dyn Write) -> Result<(), Failure> {
        let count = records.len();
        let mut partitions: Vec<PartitionSummary> = Vec::new();
        let mut unreported = TopicPartitionList::new();
        for record in records {
            if self.left == Some(0) {
                if unreported.find_partition(&record.topic, record.partition).is_none() {
                    let added = unreported.add_partition_offset(
                        &record.topic,
                        record.partition,
                        Offset::Offset(record.offset),
                    );
                    added.map_err(|error| Failure::message(exception::of(&error).to_string()))?;
                }
                continue;
            }
            self.left = self.left.map(|left| left - 1);
            let known = partitions.iter_mut().find(|known| known.partition == record.partition);
            match known {
                Some(known) => (known.count, known.max_offset) = (known.count + 1, record.offset),
                None => partitions.push(PartitionSummary {
                    topic: record.topic.clone(),
                    partition: record.partition,
                    count: 1,
                    min_offset: record.offset,
                    max_offset: record.offset,
                }),
            }
            if self.verbose {
                writeln!(out, "{}", line("record_data", record))?;
            }
        }
        let offsets: Vec<CommittedOffset> = partitions
            .iter()
            .map(|summary| CommittedOffset {
                topic: summary.topic.clone(),
                partition: summary.partition,
                offset: summary.max_offset + 1,
            })
            .collect();
        writeln!(out, "{}", line("records_consumed", Consumed { count, partitions }))?;
        if self.commits {
            let error = self.commit(&offsets).err().map(|error| exception::of(&error).message);
            let success = error.is_none();
            writeln!(out, "{}", line("offsets_committed", Committed { offsets, error, success }))?;
        }
        out.flush()?;
        self.consumer.context().beginning.store_positions(&self.consumer, &unreported);
        Ok(())
    }

    fn commit(&self, offsets: &[CommittedOffset]) -> Result<(), KafkaError> {
        let mut list = TopicPartitionList::new();
        for committed in offsets {
            list.add_partition_offset(
                &committed.topic,
                committed.partition,
                Offset::Offset(committed.offset),
            )?;
        }
        self.consumer.commit(&list, CommitMode::Sync)
    }

    fn print_events(&mut self, out: &mut dyn Write) -> Result<(), Failure> {
        let lines = std::mem::take(
            &mut *self.consumer.context().lines.lock().unwrap_or_else(PoisonError::into_inner),
        );
        if lines.is_empty() {
            return Ok(());
        }
        for line in lines {
            writeln!(out, "{line}")?;
        }
        Ok(out.flush()?)
    }
}
