//! A consumer of one topic in a share group (KIP-932), on the tools' own blocking client: librdkafka has none.
//!
//! ```text
//! Membership: heartbeats -> assigned partitions -> Metadata -> one Session per leader
//! Session:    ShareFetch, with the acknowledgements of the last one -> Delivery -> the caller -> acknowledgements
//! ```
//! One thread does everything. Each leader has one fetch in flight, so an idle broker does not delay the others.
//! Heartbeats are sent from [`ShareConsumer::poll`]: a caller that stalls for a session timeout rejoins afterwards.
//! Delivery is at least once. A record whose acknowledgement is lost with its connection is delivered again.

mod config;
mod delivery;
mod membership;
mod session;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use uuid::Uuid;

pub use self::config::{Config, TABLE};
pub use self::delivery::{Acknowledgement, Delivery};
use self::membership::Membership;
use self::session::Session;
use crate::admin::topic_name;
use crate::client::{Address, Client, ClientError, KafkaError, Target};
use crate::record_client::log::{self, Level};

const LOGGER: &str = "org.apache.kafka.clients.consumer.KafkaShareConsumer";

/// The minimum backoff before a failed request is retried, regardless of `retry.backoff.ms`.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

/// How often a failure that repeats is logged.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A topic id and a partition index.
type Partition = (Uuid, i32);

/// A member of a share group.
pub struct ShareConsumer {
    config: Config,
    topic: String,
    /// The client for coordinator and metadata requests. It does not retry.
    client: Client,
    membership: Membership,
    /// The assigned partitions of each leader.
    leaders: BTreeMap<Address, Vec<Partition>>,
    metadata_due: Instant,
    /// Whether the last lookup has shown that the topic does not exist.
    is_topic_missing: bool,
    sessions: BTreeMap<Address, Session>,
    /// The warnings that were logged within [`WARNING_INTERVAL`], and when.
    warned: BTreeMap<String, Instant>,
}

impl ShareConsumer {
    /// Connects on the first [`ShareConsumer::poll`].
    ///
    /// # Errors
    /// When no bootstrap server can be resolved.
    pub fn new(config: Config, topic: &str) -> Result<ShareConsumer, ClientError> {
        let mut client = Client::new(&config.bootstrap, config.settings.clone())?;
        client.set_api_timeout(Duration::ZERO);
        Ok(ShareConsumer {
            config,
            topic: topic.to_owned(),
            client,
            membership: Membership::new(),
            leaders: BTreeMap::new(),
            metadata_due: Instant::now(),
            is_topic_missing: false,
            sessions: BTreeMap::new(),
            warned: BTreeMap::new(),
        })
    }

    /// Sends what is due, and waits up to `wait` for records. Each delivery must be passed to
    /// [`ShareConsumer::acknowledge`] before the next call.
    ///
    /// # Errors
    /// An error that a retry cannot fix, such as a missing permission or a broker without share groups.
    pub fn poll(&mut self, wait: Duration) -> Result<Vec<Delivery>, ClientError> {
        let maintained = self.heartbeat();
        self.tolerate(maintained)?;
        let refreshed = self.refresh_leaders();
        self.tolerate(refreshed)?;
        self.send_fetches()?;
        let mut deliveries = Vec::new();
        for leader in self.await_responses(wait) {
            let Some(session) = self.sessions.get_mut(&leader) else { continue };
            let received = session.receive(&self.config, &mut deliveries);
            self.tolerate_from_leader(received)?;
        }
        Ok(deliveries)
    }

    /// Whether a poll without records means that there are none: the last fetch of each assigned partition has succeeded, or the
    /// topic does not exist. A share group assigns at least one partition to every member.
    pub fn is_reading(&self) -> bool {
        let has_fetched = |leader| self.sessions.get(leader).is_some_and(Session::has_fetched);
        self.is_topic_missing
            || !self.leaders.is_empty() && self.knows_all_leaders() && self.leaders.keys().all(has_fetched)
    }

    fn knows_all_leaders(&self) -> bool {
        self.leaders.values().map(Vec::len).sum::<usize>() == self.membership.assignment().len()
    }

    /// Queues the acknowledgements of a delivery for the next request to its leader.
    pub fn acknowledge(&mut self, delivery: Delivery) {
        if let Some(session) = self.sessions.get_mut(&delivery.leader) {
            session.acknowledge(delivery.partition, delivery.into_acknowledgements());
        }
    }

    /// Sends the queued acknowledgements, releases all other records, and leaves the group. Failures are logged.
    pub fn close(mut self) {
        for (leader, mut session) in std::mem::take(&mut self.sessions) {
            if let Err(error) = session.close(&self.config) {
                warn(&self.config, &format!("Failed to close the share session with {leader}: {error}"));
            }
        }
        if let Err(error) = self.membership.leave(&mut self.client, &self.config) {
            warn(&self.config, &format!("Failed to leave the share group: {error}"));
        }
    }

    fn heartbeat(&mut self) -> Result<(), ClientError> {
        if self.membership.heartbeat(&mut self.client, &self.config, &self.topic)? {
            self.metadata_due = Instant::now();
        }
        Ok(())
    }

    /// Looks up the leaders of the assigned partitions, if that is due. The lookup also creates a missing topic.
    fn refresh_leaders(&mut self) -> Result<(), ClientError> {
        if Instant::now() < self.metadata_due {
            return Ok(());
        }
        self.metadata_due = Instant::now() + self.config.backoff();
        let request = MetadataRequest::default()
            .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(topic_name(&self.topic)))]))
            .with_allow_auto_topic_creation(self.config.creates_topics);
        self.is_topic_missing = false;
        let metadata = self.client.call(&Target::Any, |_| request.clone())?;
        self.leaders.clear();
        let Some(topic) = metadata.topics.first() else { return Ok(()) };
        if let Some(error) = KafkaError::of(topic.error_code, None) {
            self.is_topic_missing = error.code == ResponseError::UnknownTopicOrPartition;
            return Err(ClientError::Refused(about_topic(error, &self.topic)));
        }
        for partition in &topic.partitions {
            let id = (topic.topic_id, partition.partition_index);
            let leader = metadata.brokers.iter().find(|broker| broker.node_id == partition.leader_id);
            if let Some(leader) = leader.filter(|_| self.membership.assignment().contains(&id)) {
                self.leaders.entry(Address::of_broker(&leader.host, leader.port)?).or_default().push(id);
            }
        }
        if self.knows_all_leaders() {
            self.metadata_due = Instant::now() + self.config.metadata_age.max(self.config.backoff());
        }
        Ok(())
    }

    /// Starts a fetch at every idle leader, and closes the sessions with brokers that no longer lead anything.
    fn send_fetches(&mut self) -> Result<(), ClientError> {
        for leader in self.leaders.keys() {
            self.sessions.entry(leader.clone()).or_insert_with(|| Session::new(leader.clone()));
        }
        let mut outcomes = Vec::new();
        self.sessions.retain(|leader, session| {
            let partitions = self.leaders.get(leader);
            if session.is_fetching() {
                return true;
            }
            outcomes.push(match partitions {
                Some(partitions) => session.fetch(&self.config, partitions),
                None => session.close(&self.config),
            });
            partitions.is_some()
        });
        outcomes.into_iter().try_for_each(|outcome| self.tolerate_from_leader(outcome))
    }

    /// The leaders whose responses have begun to arrive, or are overdue.
    fn await_responses(&self, wait: Duration) -> Vec<Address> {
        let fetching: Vec<_> = self
            .sessions
            .iter()
            .filter_map(|(leader, session)| Some((leader, session, session.socket()?)))
            .collect();
        let mut sockets: Vec<PollFd<'_>> =
            fetching.iter().map(|(_, _, socket)| PollFd::new(*socket, PollFlags::POLLIN)).collect();
        if poll(&mut sockets, PollTimeout::try_from(wait).unwrap_or(PollTimeout::MAX)).is_err() {
            return Vec::new();
        }
        let is_ready = |socket: &PollFd<'_>| socket.any().unwrap_or(true);
        let ready = fetching
            .iter()
            .zip(&sockets)
            .filter(|((_, session, _), socket)| is_ready(socket) || session.is_overdue());
        ready.map(|((leader, ..), _)| (*leader).clone()).collect()
    }

    /// As [`ShareConsumer::tolerate`]. After any failure, the broker may no longer be the leader.
    fn tolerate_from_leader(&mut self, outcome: Result<(), ClientError>) -> Result<(), ClientError> {
        if outcome.is_err() {
            self.metadata_due = Instant::now();
        }
        self.tolerate(outcome)
    }

    /// Logs and ignores a retriable error, and returns any other.
    fn tolerate(&mut self, outcome: Result<(), ClientError>) -> Result<(), ClientError> {
        let Err(error) = outcome else { return Ok(()) };
        let is_transient = match &error {
            // The client has already warned that it cannot connect.
            ClientError::TimedOut(_) => return Ok(()),
            ClientError::Refused(refusal) => refusal.code.is_retriable(),
            other => other.is_retriable(),
        };
        if !is_transient {
            return Err(error);
        }
        let warning = format!("{}. Retrying.", error.to_string().trim_end_matches('.'));
        self.warned.retain(|_, logged| logged.elapsed() < WARNING_INTERVAL);
        if !is_routine(&error) && !self.warned.contains_key(&warning) {
            warn(&self.config, &warning);
            self.warned.insert(warning, Instant::now());
        }
        Ok(())
    }
}

/// Whether an error only says that a coordinator or a leader is starting or has moved.
fn is_routine(error: &ClientError) -> bool {
    use ResponseError as E;
    let routine = [
        E::CoordinatorNotAvailable,
        E::CoordinatorLoadInProgress,
        E::NotCoordinator,
        E::NotLeaderOrFollower,
        E::FencedLeaderEpoch,
    ];
    matches!(error, ClientError::Refused(refusal) if routine.contains(&refusal.code))
}

/// Names the topic in a metadata error.
fn about_topic(error: KafkaError, topic: &str) -> KafkaError {
    let message = match error.code {
        ResponseError::TopicAuthorizationFailed => format!("Not authorized to access topics: [{topic}]"),
        ResponseError::InvalidTopicException => format!("Invalid topics: [{topic}]"),
        _ => format!("Error while fetching metadata for topic {topic}: {}", error.message),
    };
    KafkaError { message, ..error }
}

fn warn(config: &Config, message: &str) {
    let client = &config.settings.client_id;
    log::write(
        Level::Warn,
        LOGGER,
        format!("[ShareConsumer clientId={client}, groupId={}] {message}", config.group.as_str()),
    );
}
