//! A connection to one controller, with the API versions that it offers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use thalweg_net::{Endpoint, Peer};
use thalweg_runtime::run_blocking;

use super::error::ChannelError;
use crate::bounds::lifecycle::CONNECT_TIMEOUT_MIN;
use crate::quorum::Quorum;

/// The first ApiVersions version that lists features whose lowest level is 0. Kafka 3.9 and later support it.
const API_VERSIONS_VERSION: i16 = 4;

/// A request type, and the versions of it that the caller can send. All of them are flexible versions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Api {
    pub name: &'static str,
    pub key: i16,
    pub min: i16,
    pub max: i16,
}

impl Api {
    /// The highest version that both sides support.
    fn version(self, offered: &ApiVersionsResponse) -> Option<i16> {
        let offered = offered.api_keys.iter().find(|api| api.api_key == self.key)?;
        Some(self.max.min(offered.max_version))
            .filter(|version| *version >= self.min.max(offered.min_version))
    }
}

/// A connection to one controller. Drop it after an error.
pub(crate) struct Connection {
    peer: Peer,
    at: Endpoint,
    versions: Arc<ApiVersionsResponse>,
}

impl Connection {
    /// Connects, authenticates and fetches the API versions. `purpose` goes into the client id.
    pub(crate) async fn open(
        quorum: &Quorum,
        at: &Endpoint,
        purpose: &'static str,
    ) -> Result<Connection, ChannelError> {
        let opened = Connection::handshake(quorum, at, purpose).await;
        let (peer, versions) = opened.map_err(|error| ChannelError::at(at, &error))?;
        if !versions.api_keys.iter().any(|api| api.api_key == ApiKey::BrokerRegistration as i16) {
            return Err(ChannelError::NoController(at.clone()));
        }
        let versions = Arc::new(versions);
        quorum.set_controller_versions(&versions);
        Ok(Connection { peer, at: at.clone(), versions })
    }

    async fn handshake(
        quorum: &Quorum,
        at: &Endpoint,
        purpose: &str,
    ) -> io::Result<(Peer, ApiVersionsResponse)> {
        let access = &quorum.access;
        if access.connector.has_tls() {
            let connector = Arc::clone(&access.connector);
            run_blocking("key stores", move || connector.refresh()).await?;
        }
        let client_id = format!("broker-{}-{purpose}", access.broker_id).replace(' ', "-");
        let timeout = access.config.request_timeout.max(CONNECT_TIMEOUT_MIN);
        let mut peer = Peer::connect(&quorum.io, &access.connector, at, &client_id, timeout).await?;
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("thalweg"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let versions = peer.client_request(ApiKey::ApiVersions as i16, API_VERSIONS_VERSION, &request).await;
        Ok((peer, versions.map_err(with_likely_cause)?))
    }

    /// Sends one request, which `request` builds for the negotiated version.
    pub(crate) async fn call<R: Encodable, A: Decodable>(
        &mut self,
        api: Api,
        timeout: Duration,
        request: impl FnOnce(i16) -> R,
    ) -> Result<A, ChannelError> {
        let version = api.version(&self.versions).ok_or(ChannelError::Unsupported(api.name))?;
        self.peer.set_timeout(timeout);
        let response = self.peer.client_request(api.key, version, &request(version)).await;
        response.map_err(|error| ChannelError::at(&self.at, &error))
    }

    pub(crate) fn at(&self) -> &Endpoint {
        &self.at
    }

    /// The controller's ApiVersions response from when the connection was opened.
    pub(crate) fn versions(&self) -> &ApiVersionsResponse {
        &self.versions
    }
}

/// Adds the likely cause to the failure of a connection's first request.
fn with_likely_cause(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::InvalidData => io::Error::new(
            error.kind(),
            format!(
                "cannot read its response to ApiVersions ({error}). Check that it is a controller of Kafka 3.9 or later, and its \
                 protocol in listener.security.protocol.map"
            ),
        ),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::api_versions_response::ApiVersion;

    use super::*;

    #[test]
    fn the_highest_common_api_version_is_used_if_there_is_one() {
        let offered = ApiVersion::default().with_api_key(63).with_min_version(1).with_max_version(3);
        let offered = ApiVersionsResponse::default().with_api_keys(vec![offered]);
        let version = |key, min, max| Api { name: "", key, min, max }.version(&offered);
        assert_eq!((version(63, 0, 2), version(63, 2, 9)), (Some(2), Some(3)));
        assert_eq!([version(63, 0, 0), version(63, 4, 5), version(62, 0, 9)], [None; 3]);
    }
}
