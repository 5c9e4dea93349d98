//! The share session with one broker: its connection, its epoch, and the acknowledgements that wait for a request.
//!
//! A session lives no longer than its connection. After a failure of either, the broker releases the records
//! that the session holds, so the queued acknowledgements are dropped and the next fetch opens a new session.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::BorrowedFd;
use std::time::Instant;

use kafka_protocol::error::ResponseError;
use thalweg_messages::{
    ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse, share_acknowledge_request as acknowledge,
    share_fetch_request as fetch,
};

use super::delivery::{Delivery, Range};
use super::{Config, Partition, warn};
use crate::admin::check_error;
use crate::client::{Address, ClientError, Connection, KafkaError};

const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;

type Acknowledgements = BTreeMap<Partition, Vec<Range>>;

pub struct Session {
    broker: Address,
    connection: Option<Connection>,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions that the broker has in this session.
    partitions: BTreeSet<Partition>,
    queued: Acknowledgements,
    in_flight: Option<InFlight>,
    /// Whether the last fetch has succeeded for all partitions.
    has_fetched: bool,
    /// No fetch is sent before this time.
    retry_at: Instant,
}

#[derive(Clone, Copy)]
struct InFlight {
    version: i16,
    correlation_id: i32,
    deadline: Instant,
}

impl Session {
    pub fn new(broker: Address) -> Session {
        Session {
            broker,
            connection: None,
            epoch: OPEN_EPOCH,
            partitions: BTreeSet::new(),
            queued: Acknowledgements::new(),
            in_flight: None,
            has_fetched: false,
            retry_at: Instant::now(),
        }
    }

    pub fn is_fetching(&self) -> bool {
        self.in_flight.is_some()
    }

    pub fn has_fetched(&self) -> bool {
        self.has_fetched
    }

    pub fn is_overdue(&self) -> bool {
        self.in_flight.is_some_and(|fetch| Instant::now() >= fetch.deadline)
    }

    /// The socket on which a response is expected.
    pub fn socket(&self) -> Option<BorrowedFd<'_>> {
        self.connection.as_ref().filter(|_| self.is_fetching()).map(Connection::as_fd)
    }

    pub fn acknowledge(&mut self, partition: Partition, ranges: Vec<Range>) {
        if !ranges.is_empty() {
            self.queued.entry(partition).or_default().extend(ranges);
        }
    }

    /// Sends a fetch with the queued acknowledgements, unless the session is backing off.
    pub fn fetch(&mut self, config: &Config, partitions: &[Partition]) -> Result<(), ClientError> {
        if Instant::now() < self.retry_at {
            return Ok(());
        }
        if self.connection.as_ref().is_some_and(|connection| !connection.is_authenticated()) {
            self.close(config)?;
        }
        let request = self.next_request(config, partitions);
        self.send(config, &request).inspect_err(|_| self.reset(config))
    }

    fn next_request(&mut self, config: &Config, partitions: &[Partition]) -> ShareFetchRequest {
        let wanted: BTreeSet<Partition> = partitions.iter().copied().collect();
        let mut named = std::mem::take(&mut self.queued);
        // Naming a partition adds it to the session, also if it is named only for its acknowledgements.
        self.partitions.extend(named.keys());
        let forgotten = self.partitions.difference(&wanted).copied().collect();
        for partition in &wanted {
            named.entry(*partition).or_default();
        }
        self.partitions = wanted;
        fetch_request(config, self.epoch, named, forgotten)
    }

    fn send(&mut self, config: &Config, request: &ShareFetchRequest) -> Result<(), ClientError> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(&self.broker, &config.settings)?,
        };
        let version = connection.version_of::<ShareFetchRequest>()?;
        if config.is_record_limit && version < 2 {
            let why = "share.acquire.mode=record_limit needs a broker with version 2 of ShareFetch.";
            return Err(ClientError::refused(ResponseError::UnsupportedVersion.code(), Some(why)));
        }
        connection.set_timeout(Some(config.fetch_timeout()))?;
        let correlation_id = connection.send(version, request)?;
        self.in_flight =
            Some(InFlight { version, correlation_id, deadline: Instant::now() + config.fetch_timeout() });
        self.connection = Some(connection);
        Ok(())
    }

    /// Reads the response to the fetch in flight, and adds its records to `deliveries`.
    ///
    /// # Errors
    /// The error of the session or of a partition. The records of the other partitions are still delivered.
    pub fn receive(&mut self, config: &Config, deliveries: &mut Vec<Delivery>) -> Result<(), ClientError> {
        let response = self.read_response().inspect_err(|_| self.reset(config))?;
        let mut outcome = Ok(());
        for topic in response.responses {
            for data in topic.partitions {
                let index = data.partition_index;
                report(config, index, data.acknowledge_error_code, data.acknowledge_error_message.as_deref());
                if let Err(error) = check_error(data.error_code, data.error_message.as_deref()) {
                    self.retry_at = Instant::now() + config.backoff();
                    outcome = Err(error);
                } else if !data.acquired_records.is_empty() {
                    deliveries.push(Delivery::new(
                        self.broker.clone(),
                        topic.topic_id,
                        data,
                        config.checks_crcs,
                    ));
                }
            }
        }
        self.has_fetched = outcome.is_ok();
        outcome
    }

    fn read_response(&mut self) -> Result<ShareFetchResponse, ClientError> {
        let (Some(fetch), Some(connection)) = (self.in_flight.take(), &mut self.connection) else {
            unreachable!("a response is read only while a fetch is in flight")
        };
        if Instant::now() >= fetch.deadline && !connection.is_readable() {
            return Err(ClientError::broken(&self.broker, io::ErrorKind::TimedOut.into()));
        }
        let response = connection.receive::<ShareFetchRequest>(fetch.version, fetch.correlation_id)?;
        check_error(response.error_code, response.error_message.as_deref())?;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        Ok(response)
    }

    /// Waits for the fetch in flight, sends the queued acknowledgements, and ends the session and its connection.
    /// The broker releases the records that were not acknowledged.
    pub fn close(&mut self, config: &Config) -> Result<(), ClientError> {
        if self.is_fetching() {
            // A partition error leaves the session open, and is irrelevant when closing.
            let received = self.receive(config, &mut Vec::new());
            if self.connection.is_none() {
                return received;
            }
        }
        let Session { connection, queued, .. } = std::mem::replace(self, Session::new(self.broker.clone()));
        let Some(mut connection) = connection else { return Ok(()) };
        let version = connection.version_of::<ShareAcknowledgeRequest>()?;
        let response = connection.call(version, &close_request(config, queued))?;
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            report(config, data.partition_index, data.error_code, data.error_message.as_deref());
        }
        check_error(response.error_code, response.error_message.as_deref())
    }

    fn reset(&mut self, config: &Config) {
        *self = Session { retry_at: Instant::now() + config.backoff(), ..Session::new(self.broker.clone()) };
    }
}

/// Logs a failed acknowledgement.
fn report(config: &Config, partition: i32, code: i16, message: Option<&str>) {
    if let Some(error) = KafkaError::of(code, message) {
        let why = error.described();
        warn(
            config,
            &format!(
                "Failed to acknowledge records of partition {partition}, so they may be delivered again: {why}"
            ),
        );
    }
}

/// Groups per-partition values by topic id.
fn by_topic<T>(
    partitions: impl Iterator<Item = (uuid::Uuid, T)>,
) -> impl Iterator<Item = (uuid::Uuid, Vec<T>)> {
    let mut topics: BTreeMap<uuid::Uuid, Vec<T>> = BTreeMap::new();
    for (topic_id, partition) in partitions {
        topics.entry(topic_id).or_default().push(partition);
    }
    topics.into_iter()
}

fn fetch_request(
    config: &Config,
    epoch: i32,
    named: Acknowledgements,
    forgotten: Vec<Partition>,
) -> ShareFetchRequest {
    let batch = |range: Range| fetch::AcknowledgementBatch {
        first_offset: range.first,
        last_offset: range.last,
        acknowledge_types: vec![range.kind as i8],
    };
    let partitions = named.into_iter().map(|((topic_id, partition_index), ranges)| {
        let acknowledgement_batches = ranges.into_iter().map(batch).collect();
        (topic_id, fetch::FetchPartition { partition_index, acknowledgement_batches })
    });
    ShareFetchRequest {
        group_id: Some(config.group.clone()),
        member_id: Some(config.member.clone()),
        share_session_epoch: epoch,
        max_wait_ms: config.fetch_wait_ms,
        min_bytes: config.fetch_bytes_min,
        max_bytes: config.fetch_bytes_max,
        max_records: config.records_max,
        batch_size: config.records_max,
        share_acquire_mode: i8::from(config.is_record_limit),
        is_renew_ack: false,
        topics: by_topic(partitions)
            .map(|(topic_id, partitions)| fetch::FetchTopic { topic_id, partitions })
            .collect(),
        forgotten_topics_data: by_topic(forgotten.into_iter())
            .map(|(topic_id, partitions)| fetch::ForgottenTopic { topic_id, partitions })
            .collect(),
    }
}

fn close_request(config: &Config, queued: Acknowledgements) -> ShareAcknowledgeRequest {
    let batch = |range: Range| acknowledge::AcknowledgementBatch {
        first_offset: range.first,
        last_offset: range.last,
        acknowledge_types: vec![range.kind as i8],
    };
    let partitions = queued.into_iter().map(|((topic_id, partition_index), ranges)| {
        let acknowledgement_batches = ranges.into_iter().map(batch).collect();
        (topic_id, acknowledge::AcknowledgePartition { partition_index, acknowledgement_batches })
    });
    ShareAcknowledgeRequest {
        group_id: Some(config.group.clone()),
        member_id: Some(config.member.clone()),
        share_session_epoch: CLOSE_EPOCH,
        is_renew_ack: false,
        topics: by_topic(partitions)
            .map(|(topic_id, partitions)| acknowledge::AcknowledgeTopic { topic_id, partitions })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::Acknowledgement;
    use super::*;
    use crate::record_client::Properties;

    #[test]
    fn a_revoked_partition_is_acknowledged_and_forgotten_in_one_request() {
        let properties = ["bootstrap.servers=127.0.0.1:1", "group.id=g"].map(str::to_owned);
        let config = Config::of(Properties::of_arguments(&properties)).unwrap();
        let (kept, revoked) = ((Uuid::max(), 0), (Uuid::max(), 1));
        let mut session = Session::new(Address { host: "broker".into(), port: 1 });
        assert!(session.next_request(&config, &[kept, revoked]).forgotten_topics_data.is_empty());

        session.acknowledge(revoked, vec![Range { first: 3, last: 4, kind: Acknowledgement::Accept }]);
        let request = session.next_request(&config, &[kept]);
        assert_eq!(request.forgotten_topics_data[0].partitions, [1]);
        let named = request.topics[0].partitions.iter();
        let named: Vec<_> =
            named.map(|one| (one.partition_index, one.acknowledgement_batches.len())).collect();
        assert_eq!(named, [(0, 0), (1, 1)]);

        let request = session.next_request(&config, &[kept]);
        assert!(request.forgotten_topics_data.is_empty() && request.topics[0].partitions.len() == 1);
    }
}
