//! Settings of the HTTP server for metrics and the status page.

use crate::error::ConfigError;
use crate::keys::value::{InvalidValue, Value};
use crate::reader::Reader;
use crate::{ClientCertificate, Listener, Protocol};

/// The settings of the metrics server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricsConfig {
    /// `metrics.listener`: host and port, all interfaces for an empty host. None disables the server.
    pub listener: Option<(String, u16)>,
    /// `metrics.topics.max`.
    pub topics_max: usize,
    /// `metrics.kafka.names.enable`.
    pub has_kafka_names: bool,
    /// `metrics.kafka.partitions.max`.
    pub kafka_partitions_max: usize,
    /// `metrics.details.enable`; None if it is not set.
    has_details: Option<bool>,
}

impl MetricsConfig {
    /// By default, details are shown only if a client without a login can get them from a listener too.
    pub(crate) fn shows_details(&self, listeners: &[Listener], has_authorizer: bool) -> bool {
        self.has_details.unwrap_or_else(|| !has_authorizer && listeners.iter().any(needs_no_login))
    }
}

fn needs_no_login(listener: &Listener) -> bool {
    match listener.protocol {
        Protocol::Plaintext => true,
        Protocol::Ssl => {
            listener.tls.as_ref().is_some_and(|tls| tls.client_certificate != ClientCertificate::Required)
        }
        Protocol::SaslPlaintext | Protocol::SaslSsl => false,
    }
}

pub(crate) fn resolve(reader: &Reader<'_>) -> Result<MetricsConfig, ConfigError> {
    const KEY: &str = "metrics.listener";
    let text = reader.text(KEY)?;
    let listener = text.map(|text| {
        let (key, allowed) = (
            KEY.to_owned(),
            "Expected HOST:PORT, or an empty value to disable the metrics server".to_owned(),
        );
        parse(&text).ok_or(InvalidValue { key, value: text, allowed })
    });
    Ok(MetricsConfig {
        listener: listener.transpose()?,
        topics_max: reader.size("metrics.topics.max")?,
        has_kafka_names: reader.flag("metrics.kafka.names.enable")?,
        kafka_partitions_max: reader.size("metrics.kafka.partitions.max")?,
        has_details: reader.value("metrics.details.enable")?.map(|value| value == Value::Boolean(true)),
    })
}

fn parse(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host = bare.or_else(|| (!host.contains(':')).then_some(host))?;
    Some((host.to_owned(), port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_a_host_and_a_port() {
        let parsed = |text| parse(text).map(|(host, port)| format!("{host} {port}"));
        assert_eq!(parsed("127.0.0.1:9405").as_deref(), Some("127.0.0.1 9405"));
        assert_eq!(parsed(" [::1]:0 ").as_deref(), Some("::1 0"));
        assert_eq!(parsed(":9405").as_deref(), Some(" 9405"));
        for wrong in ["9405", "localhost", "::1:9405", "localhost:", "localhost:70000", "http://localhost:1"]
        {
            assert_eq!(parsed(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn details_are_shown_by_default_only_where_anybody_can_ask_a_listener_for_them() {
        let shows = |settings: &str| {
            let settings = settings.split_whitespace().filter_map(|setting| setting.split_once('='));
            crate::resolve(settings.collect(), 1).unwrap().0.shows_details()
        };
        let acls = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
        let tls = "listeners=SSL://127.0.0.1:1 inter.broker.listener.name=SSL ssl.keystore.location=/a ssl.truststore.location=/b";
        let sasl = "listeners=SASL_PLAINTEXT://127.0.0.1:1 inter.broker.listener.name=SASL_PLAINTEXT \
                    sasl.enabled.mechanisms=SCRAM-SHA-256";
        assert!(shows("") && shows(tls) && shows(&format!("{acls} metrics.details.enable=true")));
        for closed in [acls, sasl, &format!("{tls} ssl.client.auth=required"), "metrics.details.enable=false"]
        {
            assert!(!shows(closed), "{closed}");
        }
    }
}
