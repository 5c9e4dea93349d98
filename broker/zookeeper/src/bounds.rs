//! The limits and timeouts of the ZooKeeper client.

use std::time::Duration;

/// The largest request that ZooKeeper accepts, in bytes without the length prefix (`jute.maxbuffer`). A
/// longer one closes its connection.
pub const ZOOKEEPER_REQUEST_BYTES_MAX: usize = 0xf_ffff;

/// The largest ZooKeeper response, in bytes: enough for the names of a million topics.
pub(crate) const ZOOKEEPER_REPLY_BYTES_MAX: usize = 64 << 20;

/// The longest backoff between two rounds over ZooKeeper's servers.
pub(crate) const ZOOKEEPER_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The initial timeout for ZooKeeper's response to a session request. It doubles each time it expires, so a
/// slow server is still reached. ZooKeeper 3.6 neither responds on nor closes a connection that it accepts
/// during its startup.
pub(crate) const ZOOKEEPER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The interval between two log lines about an unreachable ZooKeeper.
pub(crate) const ZOOKEEPER_LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(10);
