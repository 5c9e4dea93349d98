//! Cluster settings: the mode, the connection to ZooKeeper or etcd, and the controller. Each control plane validates
//! their combination.

use std::time::Duration;

use thalweg_security::client::TlsOptions;
use thalweg_security::java_options::JavaOptions;

use crate::error::ConfigError;
use crate::etcd::EtcdConfig;
use crate::keys::value::InvalidValue;
use crate::properties::Properties;
use crate::reader::Reader;

/// The cluster mode, and the ZooKeeper, etcd and controller settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// `cluster.mode`: `auto`, or the name of a control plane.
    pub mode: String,
    /// `zookeeper.connect`, which is not parsed unless it is used.
    pub zookeeper_connect: Option<String>,
    /// `zookeeper.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `zookeeper.connection.timeout.ms`; None waits indefinitely.
    pub connection_timeout: Option<Duration>,
    /// `zookeeper.max.in.flight.requests`.
    pub in_flight_max: usize,
    /// `zookeeper.ssl.*`; None for plaintext.
    pub zookeeper_tls: Option<TlsOptions>,
    /// `zookeeper.set.acl`.
    pub sets_acls: bool,
    /// `etcd.*`; None without `etcd.endpoints`.
    pub etcd: Option<EtcdConfig>,
    /// `cluster.controller.enable`.
    pub is_controller_eligible: bool,
    pub controller: ControllerConfig,
}

impl ClusterConfig {
    /// Whether `zookeeper.connect` or `etcd.endpoints` is set.
    pub fn names_store(&self) -> bool {
        self.zookeeper_connect.is_some() || self.etcd.is_some()
    }

    /// The etcd that this broker joins. None also if `cluster.mode` rules it out.
    pub fn etcd_in_use(&self) -> Option<&EtcdConfig> {
        self.etcd.as_ref().filter(|_| matches!(self.mode.as_str(), "auto" | "etcd"))
    }
}

/// Settings that apply while this broker is the active controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ControllerConfig {
    /// `leader.imbalance.check.interval.seconds`; None with `auto.leader.rebalance.enable=false`.
    pub rebalance_interval: Option<Duration>,
    /// `leader.imbalance.per.broker.percentage`.
    pub imbalance_percent_max: usize,
    /// `delete.topic.enable`.
    pub deletes_topics: bool,
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<ClusterConfig, ConfigError> {
    let connection_timeout = reader.optional_number("zookeeper.connection.timeout.ms")?;
    Ok(ClusterConfig {
        mode: reader.text("cluster.mode")?.unwrap_or_default(),
        zookeeper_connect: reader.text("zookeeper.connect")?,
        session_timeout: Duration::from_millis(reader.unsigned("zookeeper.session.timeout.ms")?),
        connection_timeout: connection_timeout
            .and_then(|ms| u64::try_from(ms).ok())
            .map(Duration::from_millis),
        in_flight_max: reader.size("zookeeper.max.in.flight.requests")?,
        zookeeper_tls: crate::zookeeper_tls::resolve(reader, &JavaOptions::of_process())?,
        sets_acls: reader.flag("zookeeper.set.acl")?,
        etcd: crate::etcd::resolve(reader)?,
        is_controller_eligible: reader.flag("cluster.controller.enable")?,
        controller: controller(reader)?,
    })
}

fn controller(reader: &Reader<'_>) -> Result<ControllerConfig, ConfigError> {
    let interval = Duration::from_secs(reader.unsigned("leader.imbalance.check.interval.seconds")?);
    let percent = reader.int("leader.imbalance.per.broker.percentage")?;
    Ok(ControllerConfig {
        rebalance_interval: reader.flag("auto.leader.rebalance.enable")?.then_some(interval),
        // Kafka accepts a negative percentage, which acts like 0.
        imbalance_percent_max: usize::try_from(percent).unwrap_or(0),
        deletes_topics: reader.flag("delete.topic.enable")?,
    })
}

/// `broker.probe.timeout.ms`. Whoever has raised a session timeout wants a broker to be allowed that much more silence.
pub(crate) fn probe_timeout(reader: &Reader<'_>) -> Result<Duration, InvalidValue> {
    const KEY: &str = "broker.probe.timeout.ms";
    let (nothing, mut raised) = (Properties::default(), Duration::ZERO);
    for session in ["etcd.session.timeout.ms", "zookeeper.session.timeout.ms"] {
        raised = raised.max(reader.millis(session)?.saturating_sub(Reader::new(&nothing).millis(session)?));
    }
    Ok(reader.millis(KEY)? + if reader.is_set(KEY) { Duration::ZERO } else { raised })
}

#[cfg(test)]
mod tests {
    use crate::resolve;

    #[test]
    fn a_raised_session_timeout_raises_the_probe_timeout_unless_that_is_set() {
        let probe_ms = |lines: &[(&str, &str)]| {
            resolve(lines.iter().copied().collect(), 1).unwrap().0.probe_timeout.as_millis()
        };
        assert_eq!(probe_ms(&[]), 1_500);
        assert_eq!(probe_ms(&[("zookeeper.session.timeout.ms", "3000")]), 1_500);
        assert_eq!(
            probe_ms(&[("etcd.endpoints", "http://localhost:2379"), ("etcd.session.timeout.ms", "20000")]),
            15_500
        );
        assert_eq!(probe_ms(&[("zookeeper.session.timeout.ms", "18000")]), 13_500);
        assert_eq!(
            probe_ms(&[("zookeeper.session.timeout.ms", "18000"), ("broker.probe.timeout.ms", "1500")]),
            1_500
        );
    }

    /// Otherwise an isolated leader could shrink the ISR to itself before it is replaced, leaving no replica to elect.
    #[test]
    fn by_default_a_session_expires_long_before_a_follower_leaves_the_isr() {
        let config = resolve(std::iter::empty::<(&str, &str)>().collect(), 1).unwrap().0;
        assert!(config.cluster.session_timeout * 3 <= config.replica_lag_max);
    }
}
