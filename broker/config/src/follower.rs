//! Replica fetcher settings: sizes and timeouts.

use std::time::Duration;

use crate::error::ConfigError;
use crate::reader::Reader;

/// The settings of the replica fetchers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowerConfig {
    /// `num.replica.fetchers`.
    pub fetchers: u16,
    /// `replica.fetch.response.max.bytes`: the limit for all partitions together. The first batch is returned
    /// even if it is larger.
    pub response_bytes_max: i32,
    /// `replica.fetch.max.bytes`: the limit per partition.
    pub partition_bytes_max: i32,
    /// `replica.fetch.min.bytes`.
    pub bytes_min: i32,
    /// `replica.fetch.wait.max.ms`: how long the leader may wait for new records.
    pub wait_max: Duration,
    /// `replica.socket.timeout.ms`: the request timeout.
    pub request_timeout: Duration,
    /// `replica.fetch.backoff.ms`: the delay before a failed fetch is retried.
    pub backoff: Duration,
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<FollowerConfig, ConfigError> {
    let millis = |name| reader.unsigned(name).map(Duration::from_millis);
    let config = FollowerConfig {
        fetchers: u16::try_from(reader.number("num.replica.fetchers")?.max(1)).unwrap_or(u16::MAX),
        response_bytes_max: reader.int("replica.fetch.response.max.bytes")?,
        partition_bytes_max: reader.int("replica.fetch.max.bytes")?,
        bytes_min: reader.int("replica.fetch.min.bytes")?,
        wait_max: millis("replica.fetch.wait.max.ms")?,
        request_timeout: millis("replica.socket.timeout.ms")?,
        backoff: millis("replica.fetch.backoff.ms")?,
    };
    for limit in ["replica.socket.timeout.ms", "replica.lag.time.max.ms"] {
        if config.wait_max > millis(limit)? {
            return Err(ConfigError::Conflict(format!(
                "replica.fetch.wait.max.ms must not exceed {limit}: otherwise an idle leader or its follower would appear to have failed"
            )));
        }
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve;

    #[test]
    fn the_fetch_wait_must_not_exceed_the_socket_timeout() {
        let resolved = |ms: &str| resolve([("replica.fetch.wait.max.ms", ms)].into_iter().collect(), 1);
        assert_eq!(resolved("30000").unwrap().0.follower.wait_max, Duration::from_secs(30));
        let refusal = resolved("30001").unwrap_err().to_string();
        assert!(refusal.contains("replica.socket.timeout.ms"), "{refusal}");
    }
}
