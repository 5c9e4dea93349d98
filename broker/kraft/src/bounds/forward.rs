//! The limits of forwarding admin requests to the controller.

use std::time::Duration;

/// Connections that carry forwarded requests, one request each. The controller answers a connection's requests in order, so a
/// slow one must not share its connection.
pub(crate) const CONNECTIONS_MAX: usize = 8;

/// Requests that are with the controller or wait for a connection. Further ones fail at once.
pub(crate) const REQUESTS_MAX: usize = 1024;

/// The bytes of those requests.
pub(crate) const REQUEST_BYTES_MAX: usize = 32 << 20;

/// How long a request is repeated while no active controller responds, as in Kafka.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// How long a response is held until this broker's image has the change.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(5);

/// How long a request that describes settings or ACLs waits for the latest changes.
pub(crate) const REFRESH_MAX: Duration = Duration::from_secs(1);

/// How long Metadata and FindCoordinator wait for the automatic creation of a topic, counted from the first request for it.
pub(crate) const CREATION_WAIT_MAX: Duration = Duration::from_secs(5);

/// Durability keys of deleted topics that one request removes. A controller writes at most 10,000 records at once.
pub(crate) const STALE_KEYS_MAX: usize = 5000;
