//! `group.protocol`: the classic protocol, or the consumer protocol of KIP-848.

use std::time::Duration;

use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;

use super::property::{Translated, config_exception};
use crate::client::{Client, ClientError, Target};
use crate::failure::Failure;

/// The keys whose values the coordinator chooses under the consumer protocol.
const CLASSIC_KEYS: &[&str] =
    &["partition.assignment.strategy", "heartbeat.interval.ms", "session.timeout.ms"];
const CONSUMER_KEYS: &[&str] = &["group.remote.assignor"];

/// How long the check of the cluster waits for a broker.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

pub fn is_consumer(protocol: &str) -> bool {
    protocol.eq_ignore_ascii_case("consumer")
}

/// Selects the protocol, and removes the defaults of the other one, which librdkafka would reject.
///
/// # Errors
/// For an unknown protocol or a key of the other protocol, with the Java client's message.
pub fn apply(config: &mut Translated) -> Result<(), Failure> {
    let protocol = config.text("group.protocol").to_owned();
    let foreign = match protocol.to_ascii_lowercase().as_str() {
        "classic" => CONSUMER_KEYS,
        "consumer" => CLASSIC_KEYS,
        _ => {
            return Err(config_exception(&format!(
                "Invalid value {protocol} for configuration group.protocol: String must be one of (case insensitive): \
                 CLASSIC, CONSUMER"
            )));
        }
    };
    let is_set = |key: &&str| config.given.get(key).is_some_and(|value| !value.trim().is_empty());
    let set: Vec<&str> = foreign.iter().copied().filter(is_set).collect();
    if !set.is_empty() {
        let (keys, protocol) = (set.join(", "), protocol.to_ascii_uppercase());
        return Err(config_exception(&format!("{keys} cannot be set when group.protocol={protocol}")));
    }
    for key in foreign {
        config.client.remove(key);
    }
    config.client.set("group.protocol", protocol.to_ascii_lowercase());
    Ok(())
}

/// Fails if the consumer protocol is selected and the cluster lacks it, since librdkafka would silently wait
/// forever. A cluster that does not respond passes this check, because the consumer reports that itself.
///
/// # Errors
/// The Java client's message for an unsupported protocol.
pub fn check_cluster(config: &Translated) -> Result<(), Failure> {
    let servers = config.given.get("bootstrap.servers");
    let Some(servers) = servers.filter(|_| is_consumer(config.text("group.protocol"))) else { return Ok(()) };
    let mut settings = config.client_settings();
    (settings.api_timeout, settings.connect_timeout, settings.request_timeout) =
        (Duration::ZERO, CHECK_TIMEOUT, CHECK_TIMEOUT);
    match Client::new(servers, settings)?.version_of::<ConsumerGroupHeartbeatRequest>(&Target::Any) {
        Err(ClientError::Unsupported { .. }) => Err(Failure::message(
            "org.apache.kafka.common.errors.UnsupportedVersionException: The cluster does not support the new CONSUMER \
             group protocol. Set group.protocol=classic on the consumer configs to revert to the CLASSIC protocol \
             until the cluster is upgraded.",
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::record_client::{Properties, consumer};

    fn configured(pairs: &[&str]) -> Result<rdkafka::ClientConfig, String> {
        let pairs: Vec<String> = pairs.iter().map(|&pair| pair.to_owned()).collect();
        consumer::configure(Properties::of_arguments(&pairs))
            .map(|config| config.client)
            .map_err(|failure| failure.text())
    }

    #[test]
    fn the_consumer_protocol_drops_the_classic_defaults() {
        let config = configured(&["group.protocol=CONSUMER", "group.remote.assignor=range"]).unwrap();
        assert_eq!(config.get("group.protocol"), Some("consumer"));
        assert_eq!(config.get("group.remote.assignor"), Some("range"));
        assert!(super::CLASSIC_KEYS.iter().all(|key| config.get(key).is_none()));
    }

    #[test]
    fn keys_of_the_other_protocol_are_rejected() {
        let error = configured(&["group.protocol=consumer", "session.timeout.ms=10000"]).unwrap_err();
        assert!(error.ends_with("session.timeout.ms cannot be set when group.protocol=CONSUMER"));
        assert!(
            configured(&["group.remote.assignor=range"]).unwrap_err().ends_with("group.protocol=CLASSIC")
        );
        assert!(configured(&["group.protocol=share"]).unwrap_err().contains("Invalid value share"));
    }
}
