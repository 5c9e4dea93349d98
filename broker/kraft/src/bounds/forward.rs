//! The limits of forwarding admin requests to the controller.

use std::time::Duration;

/// The most connections for forwarded requests, each with one request in flight. The controller responds to a
/// connection's requests in order, so a slow request must not share its connection.
pub(crate) const CONNECTIONS_MAX: usize = 8;

/// The most forwarded requests that are in flight or waiting for a connection. Further ones fail at once.
pub(crate) const REQUESTS_MAX: usize = 1024;

/// The limit on the total size of forwarded requests that are in flight or waiting for a connection.
pub(crate) const REQUEST_BYTES_MAX: usize = 32 << 20;

/// How long a request is retried while no active controller responds, as in Kafka.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// The longest time that a response is delayed until this broker's image includes the change.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(5);

/// How long a request that describes settings or ACLs waits for the latest changes.
pub(crate) const REFRESH_MAX: Duration = Duration::from_secs(1);

/// How long Metadata and FindCoordinator wait for the automatic creation of a topic, counted from the first request for it.
pub(crate) const CREATION_WAIT_MAX: Duration = Duration::from_secs(5);

/// The most durability keys of deleted topics that one request removes. A controller writes at most 10,000
/// records at once.
pub(crate) const STALE_KEYS_MAX: usize = 5000;
