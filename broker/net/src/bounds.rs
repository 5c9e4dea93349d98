//! Bounds of connections, their buffers and their log lines.

use std::time::Duration;

use thalweg_config::bounds::REPLICA_FETCH_BYTES_MAX;

/// The initial receive buffer of a connection, which is also what an idle connection keeps.
pub const RECEIVE_BYTES_MIN: usize = 4 << 10;

/// The most bytes that the peer may send during a TLS handshake.
pub(crate) const HANDSHAKE_BYTES_MAX: usize = 128 << 10;

/// Bytes that are decrypted in one step. A TLS record holds at most 16 KiB.
pub(crate) const TLS_RECEIVE_BYTES: usize = 64 << 10;

/// Bytes that are encrypted for one send. A saturated shard completes one receive or send per connection in each turn of
/// its event loop, so a consumer keeps up with several producers only if this is a multiple of a receive.
pub(crate) const TLS_SEND_BYTES: usize = 8 * TLS_RECEIVE_BYTES;

/// Bytes that are encrypted into one buffer of a send. Each buffer is freed when the socket has taken it.
pub(crate) const TLS_SEND_BUFFER_BYTES: usize = 64 << 10;

/// The largest response of another broker before this broker has authenticated.
pub(crate) const LOGIN_BYTES_MAX: usize = 64 << 10;

/// The largest response of another broker. It fits a full fetch whose first batch exceeds the fetch's limit.
pub(crate) const PEER_FRAME_BYTES_MAX: usize = 128 << 20;

const _: () = assert!((REPLICA_FETCH_BYTES_MAX as usize) < PEER_FRAME_BYTES_MAX);

/// The largest receive buffer that a connection to another broker keeps between responses.
pub(crate) const PEER_BUFFER_BYTES_MAX: usize = 16 << 20;

/// The receive buffer is freed after a response that is smaller than it by this factor.
pub(crate) const PEER_BUFFER_SHRINK_RATIO: usize = 256;

/// Concurrent requests of one pool to one broker. Each takes a connection.
pub(crate) const POOL_REQUESTS_PER_BROKER: usize = 8;

/// The timeout of a pooled connection, for connecting and for each request.
pub(crate) const POOL_TIMEOUT: Duration = Duration::from_secs(10);

/// The most JWKS keys that are tried for a token, and the minimum interval between reloads that clients can trigger.
pub(crate) const TOKEN_KEYS_MAX: usize = 64;
pub(crate) const TOKEN_KEYS_RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// The minimum time between two refreshes of this broker's OAUTHBEARER token, however soon it expires.
pub(crate) const TOKEN_REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);
pub use thalweg_runtime::bounds::LOG_REPEAT_INTERVAL;
