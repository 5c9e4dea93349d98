//! A pool of connections to other brokers.
//!
//! A connection carries one request at a time, so the pool opens several per broker on demand.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, DescribeClusterRequest, DescribeClusterResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::reactor::sync::Semaphore;

use crate::bounds::{POOL_REQUESTS_PER_BROKER, POOL_TIMEOUT};
use crate::connector::Connector;
use crate::endpoint::Endpoint;
use crate::peer::Peer;

/// Supplies what a pool needs to open connections. It is consulted for each new connection, because broker
/// addresses change.
pub trait BrokerDirectory {
    fn io(&self) -> &Io;

    fn connector(&self) -> &Arc<Connector>;

    /// The id of this broker.
    fn local_id(&self) -> i32;

    /// The inter-broker endpoint of `broker`, if it is alive.
    fn endpoint(&self, broker: i32) -> Option<Endpoint>;
}

impl<D: BrokerDirectory> BrokerDirectory for Rc<D> {
    fn io(&self) -> &Io {
        D::io(self)
    }

    fn connector(&self) -> &Arc<Connector> {
        D::connector(self)
    }

    fn local_id(&self) -> i32 {
        D::local_id(self)
    }

    fn endpoint(&self, broker: i32) -> Option<Endpoint> {
        D::endpoint(self, broker)
    }
}

/// There is one pool per shard and purpose, so that slow requests of one kind do not delay the others.
#[derive(Default)]
pub struct PeerPool(RefCell<HashMap<i32, Rc<BrokerConnections>>>);

struct BrokerConnections {
    permits: Semaphore,
    idle: RefCell<Vec<Peer>>,
    /// The API key that was last looked up, and its highest version on that broker.
    latest: Cell<Option<(i16, i16)>>,
}

impl PeerPool {
    /// Sends a request of the client protocol to `broker`, in a flexible version. If a connection breaks, it may be sent twice.
    ///
    /// # Errors
    /// If the broker is not alive or does not respond in time.
    pub async fn request<A: Decodable>(
        &self,
        directory: &impl BrokerDirectory,
        broker: i32,
        (api_key, version): (i16, i16),
        request: &impl Encodable,
    ) -> io::Result<A> {
        let connections = self.connections(broker);
        let _permit = connections.permits.acquire(1).await;
        loop {
            let idle = connections.idle.borrow_mut().pop();
            let was_idle = idle.is_some();
            let mut peer = match idle {
                Some(peer) => peer,
                None => connect(directory, broker).await?,
            };
            match peer.client_request(api_key, version, request).await {
                Ok(response) => {
                    connections.idle.borrow_mut().push(peer);
                    return Ok(response);
                }
                // The peer closed the connection while it was idle, or has restarted.
                Err(error) if was_idle && error.kind() != io::ErrorKind::TimedOut => {
                    connections.latest.set(None)
                }
                Err(error) => {
                    connections.latest.set(None);
                    return Err(error);
                }
            }
        }
    }

    /// Like [`request`](Self::request), but never sends twice. It uses a connection of its own, since an idle one may be broken.
    ///
    /// # Errors
    /// The same as for [`request`](Self::request), and also if the connection breaks.
    pub async fn request_once<A: Decodable>(
        &self,
        directory: &impl BrokerDirectory,
        broker: i32,
        (api_key, version): (i16, i16),
        request: &impl Encodable,
    ) -> io::Result<A> {
        let _permit = self.connections(broker).permits.acquire(1).await;
        connect(directory, broker).await?.client_request(api_key, version, request).await
    }

    /// Sends one of Thalweg's own requests in [`INQUIRY_TAG`], and returns the response. None from a broker that does not know them.
    ///
    /// # Errors
    /// The same as for [`request`](Self::request), and the broker's refusal.
    pub async fn inquire(
        &self,
        directory: &impl BrokerDirectory,
        broker: i32,
        json: Vec<u8>,
    ) -> io::Result<Option<Bytes>> {
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(INQUIRY_TAG, json.into());
        let mut response: DescribeClusterResponse =
            self.request(directory, broker, DESCRIBE_CLUSTER, &request).await?;
        match response.error_code {
            0 => Ok(response.unknown_tagged_fields.remove(&INQUIRY_TAG)),
            _ => Err(io::Error::other(response.error_message.unwrap_or_default().to_string())),
        }
    }

    /// The highest version of an API that `broker` supports; -1 if it supports none.
    ///
    /// # Errors
    /// The same as for [`request`](Self::request).
    pub async fn latest_version(
        &self,
        directory: &impl BrokerDirectory,
        broker: i32,
        api_key: i16,
    ) -> io::Result<i16> {
        let connections = self.connections(broker);
        if let Some((_, latest)) = connections.latest.get().filter(|(key, _)| *key == api_key) {
            return Ok(latest);
        }
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("thalweg"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let response: ApiVersionsResponse = self.request(directory, broker, API_VERSIONS, &request).await?;
        let known = response.api_keys.iter().find(|known| known.api_key == api_key);
        let latest = known.map_or(-1, |known| known.max_version);
        connections.latest.set(Some((api_key, latest)));
        Ok(latest)
    }

    fn connections(&self, broker: i32) -> Rc<BrokerConnections> {
        let new = || {
            let permits = Semaphore::new(POOL_REQUESTS_PER_BROKER);
            Rc::new(BrokerConnections { permits, idle: RefCell::default(), latest: Cell::new(None) })
        };
        Rc::clone(self.0.borrow_mut().entry(broker).or_insert_with(new))
    }
}

/// The tagged field of DescribeCluster that carries the messages of `thalweg-balance`. Kafka numbers its own from 0.
pub const INQUIRY_TAG: i32 = 10_117;

const API_VERSIONS: (i16, i16) = (18, 3);
const DESCRIBE_CLUSTER: (i16, i16) = (60, 0);

async fn connect(directory: &impl BrokerDirectory, broker: i32) -> io::Result<Peer> {
    let at = directory.endpoint(broker);
    let at = at.ok_or_else(|| io::Error::other(format!("broker {broker} is not registered as alive")))?;
    let client_id = format!("broker-{}", directory.local_id());
    Peer::connect(directory.io(), directory.connector(), &at, &client_id, POOL_TIMEOUT).await
}
