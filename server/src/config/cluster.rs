//! What is configured of the cluster: whether there is one, and where its ZooKeeper is.

use std::time::Duration;

use thalweg_security::Secret;
use thalweg_security::client::{TlsOptions, checks_names};
use thalweg_security::keystore::{Store, StoreKind, StoreSource};

use super::resolve::{ConfigError, Reader};
use super::value::split_list;
use crate::zookeeper::ConnectString;

/// `cluster.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterMode {
    /// What directories and `zookeeper.connect` say.
    Auto,
    Alone,
    ZooKeeper,
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    pub mode: ClusterMode,
    /// `zookeeper.connect`.
    pub zookeeper: Option<ConnectString>,
    /// `zookeeper.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `zookeeper.connection.timeout.ms`; None waits for ever.
    pub connection_timeout: Option<Duration>,
    /// `zookeeper.max.in.flight.requests`.
    pub in_flight_max: usize,
    /// `zookeeper.ssl.*`; None speaks plainly.
    pub zookeeper_tls: Option<TlsOptions>,
    /// `zookeeper.set.acl`.
    pub protects_nodes: bool,
    /// `cluster.controller.enable`.
    pub may_control: bool,
    pub controller: ControllerConfig,
}

/// What this broker does while it is the active controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ControllerConfig {
    /// `leader.imbalance.check.interval.seconds`; None with `auto.leader.rebalance.enable=false`.
    pub rebalance_interval: Option<Duration>,
    /// `leader.imbalance.per.broker.percentage`.
    pub imbalance_percent_max: usize,
    /// `delete.topic.enable`.
    pub deletes_topics: bool,
}

pub(super) fn resolve(reader: &Reader<'_>) -> Result<ClusterConfig, ConfigError> {
    let mode = match reader.text("cluster.mode")?.as_deref() {
        Some("alone") => ClusterMode::Alone,
        Some("zookeeper") => ClusterMode::ZooKeeper,
        _ => ClusterMode::Auto,
    };
    let zookeeper = match (mode, reader.text("zookeeper.connect")?) {
        (ClusterMode::ZooKeeper, None) => {
            let what = "cluster.mode=zookeeper needs zookeeper.connect=HOST:PORT of the cluster's ZooKeeper";
            return Err(ConfigError::Conflict(what.to_owned()));
        }
        // What is not used need not be right.
        (ClusterMode::Alone, _) | (_, None) => None,
        (_, Some(text)) => {
            Some(ConnectString::parse(&text).map_err(|wrong| ConfigError::Conflict(wrong.to_string()))?)
        }
    };
    let connection_timeout = reader.optional_number("zookeeper.connection.timeout.ms")?;
    Ok(ClusterConfig {
        mode,
        zookeeper,
        session_timeout: Duration::from_millis(reader.unsigned("zookeeper.session.timeout.ms")?),
        connection_timeout: connection_timeout
            .and_then(|ms| u64::try_from(ms).ok())
            .map(Duration::from_millis),
        in_flight_max: reader.size("zookeeper.max.in.flight.requests")?,
        zookeeper_tls: zookeeper_tls(reader)?,
        protects_nodes: reader.flag("zookeeper.set.acl")?,
        may_control: reader.flag("cluster.controller.enable")?,
        controller: controller(reader)?,
    })
}

fn controller(reader: &Reader<'_>) -> Result<ControllerConfig, ConfigError> {
    let interval = Duration::from_secs(reader.unsigned("leader.imbalance.check.interval.seconds")?);
    let percent = reader.int("leader.imbalance.per.broker.percentage")?;
    Ok(ControllerConfig {
        rebalance_interval: reader.flag("auto.leader.rebalance.enable")?.then_some(interval),
        // Kafka takes a negative value, which tolerates as little as 0.
        imbalance_percent_max: usize::try_from(percent).unwrap_or(0),
        deletes_topics: reader.flag("delete.topic.enable")?,
    })
}

/// What of Java's speaks TLS with ZooKeeper; Kafka wants it named.
const NETTY: &str = "org.apache.zookeeper.ClientCnxnSocketNetty";

fn zookeeper_tls(reader: &Reader<'_>) -> Result<Option<TlsOptions>, ConfigError> {
    if !reader.flag("zookeeper.ssl.client.enable")? {
        return Ok(None);
    }
    if let Some(other) = reader.text("zookeeper.clientCnxnSocket")?.filter(|class| class != NETTY) {
        return Err(ConfigError::Conflict(format!(
            "zookeeper.clientCnxnSocket={other} does not speak TLS, which zookeeper.ssl.client.enable asks for: set {NETTY}"
        )));
    }
    const VERSIONS: &str = "zookeeper.ssl.enabled.protocols";
    let enabled = reader.text(VERSIONS)?.map(|text| split_list(&text));
    let speaks =
        |version: &str| enabled.as_ref().is_none_or(|enabled| enabled.iter().any(|one| one == version));
    let versions = (speaks("TLSv1.2"), speaks("TLSv1.3"));
    if versions == (false, false) {
        return Err(ConfigError::Conflict(format!("{VERSIONS}: TLSv1.2 and TLSv1.3 are there")));
    }
    let names = reader.raw("zookeeper.ssl.endpoint.identification.algorithm");
    let checks_names =
        checks_names(names).map_err(|error| ConfigError::Conflict(format!("zookeeper.{error}")))?;
    let (keystore, truststore) = (store(reader, "keystore")?, store(reader, "truststore")?);
    Ok(Some(TlsOptions { keystore, truststore, versions, checks_names }))
}

/// `zookeeper.ssl.NAME.location` with all that belongs to it.
fn store(reader: &Reader<'_>, name: &str) -> Result<Option<Store>, ConfigError> {
    let text = |what: &str| reader.text(&format!("zookeeper.ssl.{name}.{what}"));
    let Some(path) = text("location")? else { return Ok(None) };
    // Without a type the end of the name says it.
    let kind = match text("type")?.unwrap_or_default().to_uppercase().as_str() {
        "PEM" => StoreKind::Pem,
        "" if path.ends_with(".pem") => StoreKind::Pem,
        "" | "JKS" | "PKCS12" => StoreKind::Java,
        other => {
            let key = format!("zookeeper.ssl.{name}.type");
            return Err(ConfigError::Conflict(format!("{key}={other}: a store is PEM, JKS or PKCS12")));
        }
    };
    let password = text("password")?.map(Secret);
    Ok(Some(Store { kind, source: StoreSource::File(path.into()), key_password: password.clone(), password }))
}

#[cfg(test)]
mod tests {
    use super::super::resolve;

    #[test]
    fn zookeeper_is_spoken_with_as_its_settings_say() {
        let of = |settings: &[(&str, &str)]| {
            resolve(settings.iter().copied().collect(), 1).map(|(config, _)| config.cluster.zookeeper_tls)
        };
        let enabled = ("zookeeper.ssl.client.enable", "true");
        let trust = ("zookeeper.ssl.truststore.location", "/trust.pem");
        assert_eq!(of(&[trust]).unwrap(), None);
        let tls =
            of(&[enabled, trust, ("zookeeper.ssl.endpoint.identification.algorithm", "")]).unwrap().unwrap();
        assert!(!tls.checks_names && tls.keystore.is_none() && tls.versions == (true, true));
        assert_eq!(tls.truststore.unwrap().kind, super::StoreKind::Pem);
        for (key, value) in [
            ("zookeeper.clientCnxnSocket", "org.apache.zookeeper.ClientCnxnSocketNIO"),
            ("zookeeper.ssl.enabled.protocols", "TLSv1"),
            ("zookeeper.ssl.endpoint.identification.algorithm", "http"),
        ] {
            let error = of(&[enabled, (key, value)]).unwrap_err().to_string();
            assert!(error.contains(key), "{error}");
        }
    }
}
