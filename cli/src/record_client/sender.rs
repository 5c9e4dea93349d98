//! Sending records with the Java producer's rules on blocking and on their size.

use std::time::{Duration, Instant};

use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};

use super::exception::{self, Exception};
use super::log::{self, Level};
use super::partitioner::RoundRobin;
use super::property::Translated;
use super::{batch_limit, relay};
use crate::failure::Failure;

const LOGGER: &str = "org.apache.kafka.clients.producer.KafkaProducer";

/// How long one lookup of metadata may take.
const METADATA_ROUND: Duration = Duration::from_millis(500);

/// Name and value of a record's header.
pub type RecordHeader = (String, Option<Vec<u8>>);

/// A record to be sent; keys, values and headers are bytes, as they were read.
#[derive(Debug, Clone, Default)]
pub struct Outgoing {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<RecordHeader>,
    /// Milliseconds since the epoch; the current time if not set.
    pub timestamp: Option<i64>,
}

impl Outgoing {
    /// An upper bound of the record's size in a batch, as the Java client estimates it.
    fn size(&self) -> usize {
        const BATCH_OVERHEAD: usize = 61;
        const RECORD_OVERHEAD: usize = 21;
        let field =
            |bytes: &Option<Vec<u8>>| varint_bytes(bytes.as_ref().map_or(1, Vec::len)) + length(bytes);
        let headers: usize =
            self.headers.iter().map(|(key, value)| varint_bytes(key.len()) + key.len() + field(value)).sum();
        BATCH_OVERHEAD
            + RECORD_OVERHEAD
            + field(&self.key)
            + field(&self.value)
            + varint_bytes(self.headers.len())
            + headers
    }
}

fn length(bytes: &Option<Vec<u8>>) -> usize {
    bytes.as_ref().map_or(0, Vec::len)
}

/// The encoded size of a zigzag varint.
fn varint_bytes(value: usize) -> usize {
    let bits = usize::BITS - (value << 1).leading_zeros();
    bits.max(1).div_ceil(7) as usize
}

/// Sends to one topic: waits for metadata and for room in the buffer, each for `max.block.ms` at most.
///
/// It may replace its producer before the first record is queued, so the clones of its context must share their state.
pub struct Sender<C: ProducerContext + 'static> {
    pub producer: BaseProducer<C>,
    config: Translated,
    /// Why the topic's limit for batches is not known.
    limit_failure: Option<String>,
    topic: String,
    client_id: String,
    block: Duration,
    request_bytes_max: usize,
    /// When the topic's partitions were last looked up.
    known: Option<Instant>,
    metadata_age: Duration,
    round_robin: Option<RoundRobin>,
}

impl<C: ProducerContext + Clone + 'static> Sender<C> {
    /// # Errors
    /// If librdkafka rejects the configuration.
    pub fn new(config: &Translated, topic: &str, context: C) -> Result<Sender<C>, Failure> {
        let producer = config.producer(context)?;
        Ok(Sender {
            producer,
            config: config.clone(),
            limit_failure: None,
            topic: topic.to_owned(),
            client_id: config.given.get("client.id").unwrap_or("rdkafka").to_owned(),
            block: Duration::from_millis(u64::try_from(config.number("max.block.ms")).unwrap_or(0)),
            request_bytes_max: usize::try_from(config.number("max.request.size")).unwrap_or(0),
            known: None,
            metadata_age: Duration::from_millis(config.number("metadata.max.age.ms").unsigned_abs())
                .max(METADATA_ROUND),
            round_robin: RoundRobin::of(config),
        })
    }

    /// Queues the record. Its delivery is reported to the context later.
    ///
    /// # Errors
    /// The exception that the Java client would throw or pass to the callback immediately, together with the
    /// opaque value.
    pub fn send(
        &mut self,
        record: &Outgoing,
        opaque: C::DeliveryOpaque,
        stop: &mut dyn FnMut() -> bool,
    ) -> Result<(), (Exception, C::DeliveryOpaque)> {
        if let Err(exception) = self.await_metadata(stop) {
            return Err((exception, opaque));
        }
        let size = record.size();
        if size > self.request_bytes_max {
            return Err((exception::record_too_large(size, self.request_bytes_max), opaque));
        }
        let deadline = Instant::now() + self.block;
        let mut base: BaseRecord<'_, [u8], [u8], C::DeliveryOpaque> =
            BaseRecord::with_opaque_to(&self.topic, opaque);
        base.partition = self.round_robin.as_mut().and_then(RoundRobin::next);
        base.key = record.key.as_deref();
        base.payload = record.value.as_deref();
        base.timestamp = record.timestamp;
        base.headers = headers(record);
        loop {
            base = match self.producer.send(base) {
                Ok(()) => return Ok(()),
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), back)) => back,
                Err((error, back)) => return Err((exception::of(&error), back.delivery_opaque)),
            };
            if stop() {
                return Err((exception::interrupted("room in its buffer"), base.delivery_opaque));
            }
            if Instant::now() >= deadline {
                return Err((exception::buffer_exhausted(self.block.as_millis()), base.delivery_opaque));
            }
            self.producer.poll(Duration::from_millis(10));
        }
    }

    /// Blocks the first record until the topic's metadata is available. The Metadata request may auto-create the topic.
    /// Transactions must not be initialized before this has succeeded.
    ///
    /// # Errors
    /// The exception that the Java client would throw.
    pub fn await_metadata(&mut self, stop: &mut dyn FnMut() -> bool) -> Result<(), Exception> {
        if let Some(since) = self.known {
            self.refresh_partitions(since);
            return Ok(());
        }
        let deadline = Instant::now() + self.block;
        loop {
            // Wait in short rounds, so that Ctrl-C works while no broker responds.
            let round = deadline.saturating_duration_since(Instant::now()).min(METADATA_ROUND);
            if let Some(exception) = relay::refusal() {
                return Err(exception);
            }
            let response =
                self.producer.client().fetch_metadata(Some(&self.topic), round.max(Duration::from_millis(1)));
            let topic = response.as_ref().ok().and_then(|metadata| metadata.topics().first());
            let error = topic.and_then(|topic| topic.error()).map(RDKafkaErrorCode::from);
            match (topic, error) {
                (Some(topic), None) if !topic.partitions().is_empty() => {
                    self.known = Some(Instant::now());
                    self.round_robin.iter_mut().for_each(|round_robin| round_robin.update(topic));
                    return self.fit_batches();
                }
                (_, Some(RDKafkaErrorCode::InvalidTopic)) => {
                    return Err(Exception::new(
                        "org.apache.kafka.common.errors.InvalidTopicException",
                        format!("Invalid topics: [{}]", self.topic),
                    ));
                }
                (_, Some(RDKafkaErrorCode::TopicAuthorizationFailed)) => {
                    return Err(exception::of_code(RDKafkaErrorCode::TopicAuthorizationFailed));
                }
                (_, Some(code)) => self.warn_of_metadata(code),
                _ => {}
            }
            if stop() {
                return Err(exception::interrupted(&format!("the metadata of topic {}", self.topic)));
            }
            if Instant::now() >= deadline {
                return Err(exception::topic_unknown(&self.topic, self.block.as_millis()));
            }
            self.producer.poll(Duration::from_millis(100));
        }
    }

    /// Replaces the producer if its batches could exceed the topic's limit. It has no records yet.
    fn fit_batches(&mut self) -> Result<(), Exception> {
        let limit = batch_limit::look_up(&self.config, &self.topic).unwrap_or_else(|error| {
            self.limit_failure = Some(error.to_string());
            None
        });
        let sizes =
            ["batch.size", "message.max.bytes"].map(|name| self.config.applied(name).unwrap_or(i64::MAX));
        let Some(limit) = limit.filter(|limit| sizes.iter().all(|size| size > limit)) else { return Ok(()) };
        self.config.client.set("batch.size", limit.max(1).to_string());
        let producer = self.config.producer(C::clone(self.producer.context()));
        self.producer = producer
            .map_err(|failure| Exception::new("org.apache.kafka.common.KafkaException", failure.text()))?;
        Ok(())
    }

    /// The result of a tool that could not deliver `dropped` records, and was perhaps stopped by a signal with an exit code.
    ///
    /// # Errors
    /// If either has happened. The count is logged.
    pub fn outcome(&self, dropped: u64, signal: Option<u8>) -> Result<(), Failure> {
        if dropped > 0 {
            let advice = self.limit_failure.as_ref().map(|why| {
                format!(
                    " The topic's max.message.bytes could not be read ({why}). If records below that size were refused as too \
                     large, set batch.size to it, or allow DescribeConfigs on the topic."
                )
            });
            let (topic, advice) = (&self.topic, advice.unwrap_or_default());
            log::write(
                Level::Error,
                LOGGER,
                format!("Failed to deliver {dropped} record(s) to topic {topic}.{advice}"),
            );
        }
        signal.or((dropped > 0).then_some(1)).map_or(Ok(()), |code| Err(Failure::Reported(code)))
    }

    /// Refreshes the topic's partitions. If the lookup fails, the previous ones stay in use.
    fn refresh_partitions(&mut self, since: Instant) {
        let Some(round_robin) = self.round_robin.as_mut().filter(|_| since.elapsed() >= self.metadata_age)
        else {
            return;
        };
        if let Ok(metadata) = self.producer.client().fetch_metadata(Some(&self.topic), METADATA_ROUND)
            && let Some(topic) = metadata.topics().first().filter(|topic| !topic.partitions().is_empty())
        {
            round_robin.update(topic);
        }
        self.known = Some(Instant::now());
    }

    fn warn_of_metadata(&self, code: RDKafkaErrorCode) {
        let message = format!(
            "[Producer clientId={}] Error while fetching metadata : {{{}={}}}",
            self.client_id,
            self.topic,
            exception::code_name(code)
        );
        log::write(Level::Warn, "org.apache.kafka.clients.NetworkClient", message);
    }

    /// Waits until every record has been acknowledged or has failed. The delivery timeout bounds the wait.
    pub fn flush(&self, stop: &mut dyn FnMut() -> bool) {
        while self.producer.in_flight_count() > 0 {
            if self.producer.flush(Duration::from_millis(100)).is_ok() || stop() {
                return;
            }
        }
    }
}

fn headers(record: &Outgoing) -> Option<rdkafka::message::OwnedHeaders> {
    if record.headers.is_empty() {
        return None;
    }
    let empty = rdkafka::message::OwnedHeaders::new_with_capacity(record.headers.len());
    Some(record.headers.iter().fold(empty, |headers, (key, value)| {
        headers.insert(rdkafka::message::Header { key, value: value.as_ref() })
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_wait_is_not_reported_as_a_timeout() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut properties = crate::record_client::Properties::new();
        properties.set("bootstrap.servers", silent.local_addr().unwrap().to_string());
        let config = crate::record_client::producer::configure(properties).unwrap();
        let mut sender = Sender::new(&config, "t", rdkafka::producer::DefaultProducerContext).unwrap();
        let said = sender.await_metadata(&mut || true).unwrap_err().to_string();
        assert!(said.ends_with("stopped while it waited for the metadata of topic t."), "{said}");
    }

    #[test]
    fn record_size_estimates_match_java() {
        assert_eq!([0, 63, 64, 8191, 8192].map(varint_bytes), [1, 1, 2, 2, 3]);
    }
}
