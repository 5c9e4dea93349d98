//! The cluster client: tracks the brokers, and routes each request to the right one.

use std::collections::HashMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, FindCoordinatorRequest, MetadataRequest,
    MetadataResponse, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};

use super::{Address, ClientError, Connection, Settings, resolvable_bootstrap};

/// The endpoint types of DescribeCluster.
const BROKER_ENDPOINT: i8 = 1;
const CONTROLLER_ENDPOINT: i8 = 2;

/// A broker, as the cluster's metadata lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub id: i32,
    pub address: Address,
    pub rack: Option<String>,
}

/// The node that a request must be sent to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// Any broker, preferably one that is already connected.
    Any,
    Controller,
    Broker(i32),
    /// The coordinator of a consumer group.
    Group(String),
    /// The coordinator of a transactional id.
    Transaction(String),
}

/// The key type of FindCoordinator, with its wire code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum CoordinatorType {
    Group = 0,
    Transaction = 1,
}

/// A client of one cluster.
#[derive(Debug)]
pub struct Client {
    bootstrap: Vec<Address>,
    settings: Settings,
    /// Whether the nodes are KRaft controllers rather than brokers.
    is_for_controllers: bool,
    nodes: Vec<Node>,
    controller: Option<i32>,
    coordinators: HashMap<(CoordinatorType, String), i32>,
    connections: HashMap<Address, Connection>,
    /// The addresses whose connections have failed, the latest last.
    failed: Vec<Address>,
    warned: Vec<Address>,
}

impl Client {
    /// Resolves the bootstrap addresses. The client connects on the first request.
    ///
    /// # Errors
    /// If an address is invalid, or no host resolves.
    pub fn new(bootstrap: &str, settings: Settings) -> Result<Client, ClientError> {
        let bootstrap =
            resolvable_bootstrap(bootstrap, settings.resolve_timeout).map_err(ClientError::Bootstrap)?;
        Ok(Client {
            bootstrap,
            settings,
            is_for_controllers: false,
            nodes: Vec::new(),
            controller: None,
            coordinators: HashMap::new(),
            connections: HashMap::new(),
            failed: Vec::new(),
            warned: Vec::new(),
        })
    }

    /// A client of the controllers of a KRaft cluster (KIP-919), which serve only a few admin requests.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn for_controllers(bootstrap: &str, settings: Settings) -> Result<Client, ClientError> {
        Ok(Client { is_for_controllers: true, ..Client::new(bootstrap, settings)? })
    }

    pub fn is_for_controllers(&self) -> bool {
        self.is_for_controllers
    }

    /// The target for requests that change metadata. Every broker forwards them, but a standby controller does not.
    pub fn writer(&self) -> Target {
        if self.is_for_controllers { Target::Controller } else { Target::Any }
    }

    /// The version in which a request would be sent to `target`.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub fn version_of<R: Request>(&mut self, target: &Target) -> Result<i16, ClientError> {
        self.retry(|client| client.connection(target)?.version_of::<R>())
    }

    /// The cluster id, and the brokers or the controllers, depending on which this client is for.
    ///
    /// # Errors
    /// If the request times out, or a broker's address was given for a controller's or vice versa.
    pub fn describe_cluster(&mut self, include_fenced: bool) -> Result<DescribeClusterResponse, ClientError> {
        self.retry(|client| client.describe_cluster_once(include_fenced))
    }

    fn describe_cluster_once(
        &mut self,
        include_fenced: bool,
    ) -> Result<DescribeClusterResponse, ClientError> {
        if self.is_for_controllers && self.any()?.version_of::<DescribeClusterRequest>()? < 1 {
            let why = "--bootstrap-controller needs a KRaft controller of Kafka 3.7 or newer: use --bootstrap-server";
            return Err(ClientError::Unusable(why.to_owned()));
        }
        let request = DescribeClusterRequest::default()
            .with_endpoint_type(if self.is_for_controllers { CONTROLLER_ENDPOINT } else { BROKER_ENDPOINT })
            .with_include_fenced_brokers(include_fenced);
        let response = self.call_once(&Target::Any, &|_| request.clone())?;
        match response.error_code {
            0 => Ok(response),
            code => Err(ClientError::refused(code, response.error_message.as_deref())),
        }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sets the time limit of later operations, including all their retries.
    pub fn set_api_timeout(&mut self, timeout: Duration) {
        self.settings.api_timeout = timeout;
    }

    /// Sends a request to `target` and returns the response. The caller checks its error codes. `build`
    /// creates the request for the negotiated version. After a lost connection, the request is retried until
    /// `default.api.timeout.ms` expires.
    ///
    /// # Errors
    /// If the request times out, or the broker does not support it.
    pub fn call<R: Request>(
        &mut self,
        target: &Target,
        build: impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        self.retry(|client| client.call_once(target, &build))
    }

    /// Like [`Client::call`], with `check` to convert an error code in the response into an error that
    /// [`Client::retry`] can handle.
    ///
    /// # Errors
    /// As [`Client::call`], and the error from `check` once it is not retriable or the timeout has expired.
    pub fn call_checked<R: Request>(
        &mut self,
        target: &Target,
        build: impl Fn(i16) -> R,
        check: impl Fn(&R::Response) -> Result<(), ClientError>,
    ) -> Result<R::Response, ClientError> {
        self.retry(|client| {
            let response = client.call_once(target, &build)?;
            check(&response)?;
            Ok(response)
        })
    }

    /// Retries an operation until it succeeds, fails with a non-retriable error, or `default.api.timeout.ms` expires.
    ///
    /// # Errors
    /// The last error, or [`ClientError::TimedOut`] if no broker could be reached at all.
    pub fn retry<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Client) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let deadline = Instant::now() + self.settings.api_timeout;
        loop {
            let error = match attempt(self) {
                Err(error) if error.is_retriable() => error,
                settled => return settled,
            };
            self.forget(&error);
            if Instant::now() + self.settings.retry_backoff >= deadline {
                return Err(timeout_error(error));
            }
            sleep(self.settings.retry_backoff);
        }
    }

    fn call_once<R: Request>(
        &mut self,
        target: &Target,
        build: &impl Fn(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let connection = self.connection(target)?;
        let version = connection.version_of::<R>()?;
        let was_protocol_confirmed = connection.is_protocol_confirmed();
        let answered = connection.call(version, &build(version));
        if let Err(error @ ClientError::Broken { address, .. }) = &answered
            && !was_protocol_confirmed
        {
            self.warn(address, error);
        }
        answered
    }

    /// A connection to `target`.
    ///
    /// # Errors
    /// If the target cannot be found or reached right now.
    pub fn connection(&mut self, target: &Target) -> Result<&mut Connection, ClientError> {
        let address = match target {
            Target::Any => return self.any(),
            Target::Controller => {
                self.learn_cluster()?;
                match self.controller {
                    Some(id) => self.address_of(id)?,
                    None => return self.any(),
                }
            }
            Target::Broker(id) => {
                self.learn_cluster()?;
                self.address_of(*id)?
            }
            Target::Group(group) => self.coordinator_of(CoordinatorType::Group, group)?,
            Target::Transaction(id) => self.coordinator_of(CoordinatorType::Transaction, id)?,
        };
        self.connected(&address)
    }

    /// A connection to the first reachable broker, preferring existing connections.
    fn any(&mut self) -> Result<&mut Connection, ClientError> {
        if let Some(address) = self.connections.keys().next().cloned() {
            return self.connected(&address);
        }
        let known = self.nodes.iter().map(|node| node.address.clone());
        let mut candidates: Vec<Address> = self.bootstrap.iter().cloned().chain(known).collect();
        // A broker that is not ready accepts connections, and closes them after a while without a response.
        candidates.sort_by_key(|address| self.failed.iter().position(|failed| failed == address));
        let mut last = ClientError::Bootstrap("no bootstrap server is configured".to_owned());
        for address in candidates {
            match self.connected(&address) {
                Ok(_) => return self.connected(&address),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn connected(&mut self, address: &Address) -> Result<&mut Connection, ClientError> {
        let is_usable = self.connections.get(address).is_some_and(Connection::is_authenticated);
        if !is_usable {
            match Connection::open(address, &self.settings) {
                Ok(connection) => {
                    self.connections.insert(address.clone(), connection);
                }
                Err(error) => {
                    self.warn(address, &error);
                    return Err(error);
                }
            }
        }
        match self.connections.get_mut(address) {
            Some(connection) => Ok(connection),
            None => unreachable!("it was inserted above"),
        }
    }

    /// Warns once per address, so that the user knows why the tool is waiting.
    fn warn(&mut self, address: &Address, error: &ClientError) {
        // Authentication errors are not retried, and the tool reports them itself.
        let is_reported = matches!(error, ClientError::Unauthenticated(_));
        if !is_reported && !self.warned.contains(address) {
            self.warned.push(address.clone());
            tell!("WARN {error}");
        }
    }

    /// Invalidates the cached connections and metadata that `error` shows to be stale.
    fn forget(&mut self, error: &ClientError) {
        match error {
            ClientError::Broken { address, .. } | ClientError::Unreachable { address, .. } => {
                self.connections.remove(address);
                self.failed.retain(|earlier| earlier != address);
                self.failed.push(address.clone());
                self.controller = None;
                self.nodes.clear();
                self.coordinators.clear();
            }
            ClientError::Refused(refused) => match refused.code {
                // A KRaft controller that has lost the quorum leadership returns NOT_LEADER_OR_FOLLOWER instead.
                ResponseError::NotController => self.nodes.clear(),
                ResponseError::NotLeaderOrFollower if self.is_for_controllers => self.nodes.clear(),
                ResponseError::NotCoordinator | ResponseError::CoordinatorNotAvailable => {
                    self.coordinators.clear();
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn learn_cluster(&mut self) -> Result<(), ClientError> {
        match (self.nodes.is_empty(), self.is_for_controllers) {
            (false, _) => Ok(()),
            (true, false) => self.describe_topics_once(Some(&[])).map(drop),
            (true, true) => self.learn_controllers(),
        }
    }

    fn learn_controllers(&mut self) -> Result<(), ClientError> {
        let described = self.describe_cluster_once(false)?;
        for node in &described.brokers {
            self.nodes.push(Node {
                id: node.broker_id.0,
                address: Address::of_broker(&node.host, node.port)?,
                rack: None,
            });
        }
        self.controller = Some(described.controller_id.0).filter(|id| *id >= 0);
        Ok(())
    }

    fn address_of(&self, id: i32) -> Result<Address, ClientError> {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.map(|node| node.address.clone()).ok_or_else(unassigned)
    }

    fn coordinator_of(&mut self, kind: CoordinatorType, name: &str) -> Result<Address, ClientError> {
        self.learn_cluster()?;
        let coordinated = (kind, name.to_owned());
        if let Some(id) = self.coordinators.get(&coordinated) {
            let id = *id;
            return self.address_of(id);
        }
        let key = StrBytes::from_string(name.to_owned());
        let asked = FindCoordinatorRequest::default().with_key_type(kind as i8);
        let found = self.call_once::<FindCoordinatorRequest>(&Target::Any, &|version| match version {
            4.. => asked.clone().with_coordinator_keys(vec![key.clone()]),
            _ => asked.clone().with_key(key.clone()),
        })?;
        // Up to version 3 the response has one coordinator, and from version 4 a list.
        let (code, message, id, host, port) = match found.coordinators.into_iter().next() {
            Some(one) => (one.error_code, one.error_message, one.node_id, one.host, one.port),
            None => (found.error_code, found.error_message, found.node_id, found.host, found.port),
        };
        if code != 0 {
            return Err(ClientError::refused(code, message.as_deref().filter(|text| *text != "NONE")));
        }
        let address = Address::of_broker(&host, port)?;
        if self.nodes.iter().all(|node| node.id != id.0) {
            self.nodes.push(Node { id: id.0, address: address.clone(), rack: None });
        }
        self.coordinators.insert(coordinated, id.0);
        Ok(address)
    }

    /// The live brokers.
    ///
    /// # Errors
    /// If the request times out.
    pub fn nodes(&mut self) -> Result<&[Node], ClientError> {
        self.retry(Client::learn_cluster)?;
        Ok(&self.nodes)
    }

    /// The coordinator of a group, as a node of the cluster.
    ///
    /// # Errors
    /// If no coordinator is found before the timeout.
    pub fn coordinator(&mut self, group: &str) -> Result<Node, ClientError> {
        self.coordinating(CoordinatorType::Group, group)
    }

    /// The coordinator of a transactional id, as a node of the cluster.
    ///
    /// # Errors
    /// If no coordinator is found before the timeout.
    pub fn transaction_coordinator(&mut self, id: &str) -> Result<Node, ClientError> {
        self.coordinating(CoordinatorType::Transaction, id)
    }

    fn coordinating(&mut self, kind: CoordinatorType, name: &str) -> Result<Node, ClientError> {
        self.retry(|client| client.coordinator_of(kind, name))?;
        let id = self.coordinators.get(&(kind, name.to_owned())).copied();
        let node = self.nodes.iter().find(|node| Some(node.id) == id).cloned();
        node.ok_or_else(unassigned)
    }

    /// The metadata of these topics, or of all. Never auto-creates a topic. The caller checks the errors of
    /// individual topics.
    ///
    /// # Errors
    /// If the request times out.
    pub fn describe_topics(&mut self, names: Option<&[String]>) -> Result<MetadataResponse, ClientError> {
        self.retry(|client| client.describe_topics_once(names))
    }

    fn describe_topics_once(&mut self, names: Option<&[String]>) -> Result<MetadataResponse, ClientError> {
        let topics = names.map(|names| names.iter().map(|name| topic(name)).collect::<Vec<_>>());
        let request =
            |_| MetadataRequest::default().with_topics(topics.clone()).with_allow_auto_topic_creation(false);
        let response = self.call_once(&Target::Any, &request)?;
        // A Kafka broker that has just started reports no brokers and no topics, without an error.
        if response.brokers.is_empty() {
            let why = "The broker has not received the cluster's metadata yet.";
            return Err(ClientError::refused(ResponseError::LeaderNotAvailable.code(), Some(why)));
        }
        self.remember(&response)?;
        Ok(response)
    }

    fn remember(&mut self, response: &MetadataResponse) -> Result<(), ClientError> {
        let mut nodes = Vec::with_capacity(response.brokers.len());
        for broker in &response.brokers {
            nodes.push(Node {
                id: broker.node_id.0,
                address: Address::of_broker(&broker.host, broker.port)?,
                rack: broker.rack.as_ref().map(|rack| rack.to_string()),
            });
        }
        self.nodes = nodes;
        self.controller = Some(response.controller_id.0).filter(|id| *id >= 0);
        Ok(())
    }
}

fn topic(name: &str) -> MetadataRequestTopic {
    MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_string(name.to_owned()))))
}

/// The error of Kafka's admin client when no broker is available.
fn unassigned() -> ClientError {
    ClientError::TimedOut("Timed out waiting for a node assignment.".to_owned())
}

/// The error to report after a timeout, as Kafka's admin client would report it.
fn timeout_error(last: ClientError) -> ClientError {
    match last {
        ClientError::Unreachable { .. } => unassigned(),
        other => other,
    }
}
