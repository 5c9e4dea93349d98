//! The settings of a broker under KRaft controllers.

use std::time::Duration;

use thalweg_config::{BrokerConfig, ConfigError, ControllerListener, InvalidValue, KRAFT_KEYS, Key, Value};
use thalweg_net::Endpoint;

pub(crate) const KEYS: &[Key] = KRAFT_KEYS;

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";

/// See [`KEYS`] for the meaning of each setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KraftConfig {
    /// The controllers of a static quorum, by node id. Either this or `bootstrap` is non-empty.
    pub voters: Vec<(i32, Endpoint)>,
    pub bootstrap: Vec<Endpoint>,
    /// The first of `controller.listener.names`, in upper case.
    pub listener: String,
    pub heartbeat_interval: Duration,
    pub session_timeout: Duration,
    pub registration_timeout: Duration,
    pub dir_failure_timeout: Duration,
    pub request_timeout: Duration,
    pub fetch_timeout: Duration,
    pub retry_backoff: Duration,
}

impl KraftConfig {
    /// Parses the settings, without reading key stores or resolving host names.
    ///
    /// # Errors
    /// If no controllers are configured, or their listener's security settings are not supported.
    pub(crate) fn resolve(config: &BrokerConfig) -> Result<KraftConfig, ConfigError> {
        let voters = voters(config)?;
        let bootstrap = list(config, BOOTSTRAP, "HOST:PORT", endpoint)?;
        if voters.is_empty() && bootstrap.is_empty() {
            return Err(ConfigError::Conflict(format!(
                "If using process.roles, either {BOOTSTRAP} must contain the set of bootstrap controllers or {VOTERS} must \
                 contain a parseable set of controllers"
            )));
        }
        let millis = |name| millis(config, name);
        Ok(KraftConfig {
            voters,
            bootstrap,
            listener: ControllerListener::resolve(&config.properties)?.name,
            heartbeat_interval: millis("broker.heartbeat.interval.ms")?,
            session_timeout: millis("broker.session.timeout.ms")?,
            registration_timeout: millis("initial.broker.registration.timeout.ms")?,
            dir_failure_timeout: millis("log.dir.failure.timeout.ms")?,
            request_timeout: millis("controller.quorum.request.timeout.ms")?,
            fetch_timeout: millis("controller.quorum.fetch.timeout.ms")?,
            retry_backoff: millis("controller.quorum.retry.backoff.ms")?,
        })
    }

    /// The configured controller addresses, without duplicates.
    pub(crate) fn addresses(&self) -> Vec<Endpoint> {
        distinct(self.bootstrap.iter().chain(self.voters.iter().map(|(_, at)| at)))
    }
}

pub(crate) fn distinct<'a>(addresses: impl Iterator<Item = &'a Endpoint>) -> Vec<Endpoint> {
    addresses.fold(Vec::new(), |mut all, at| {
        if !all.contains(at) {
            all.push(at.clone());
        }
        all
    })
}

fn millis(config: &BrokerConfig, name: &str) -> Result<Duration, InvalidValue> {
    let key = KEYS.iter().find(|key| key.name == name);
    match key.map(|key| config.value(key)).transpose()?.flatten() {
        Some(Value::Number(ms)) => Ok(Duration::from_millis(ms.unsigned_abs())),
        other => unreachable!("{name} is a number with a default, not {other:?}"),
    }
}

fn voters(config: &BrokerConfig) -> Result<Vec<(i32, Endpoint)>, InvalidValue> {
    let voters = list(config, VOTERS, "ID@HOST:PORT", |item| {
        let (id, address) = item.split_once('@')?;
        Some((id.trim().parse().ok().filter(|id| *id >= 0)?, endpoint(address)?))
    })?;
    let is_repeated = |index: &usize| voters[..*index].iter().any(|(id, _)| *id == voters[*index].0);
    match (0..voters.len()).find(is_repeated) {
        Some(index) => Err(invalid(config, VOTERS, format!("Node id {} is listed twice", voters[index].0))),
        None => Ok(voters),
    }
}

fn list<T>(
    config: &BrokerConfig,
    key: &str,
    form: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, InvalidValue> {
    let refusal =
        |item: &str| invalid(config, key, format!("Each entry must be {form}, but one is {item:?}"));
    let items = config.properties.list(key);
    let items = items.iter().filter(|item| !item.is_empty());
    items.map(|item| parse(item).ok_or_else(|| refusal(item))).collect()
}

fn invalid(config: &BrokerConfig, key: &str, allowed: String) -> InvalidValue {
    let value = config.properties.get(key).unwrap_or_default().to_owned();
    InvalidValue { key: key.to_owned(), value, allowed }
}

/// Parses `HOST:PORT`. Like Kafka, it accepts a listener name in front and brackets around the host.
fn endpoint(text: &str) -> Option<Endpoint> {
    let text = text.trim();
    let (host, port) = text.split_once("://").map_or(text, |(_, rest)| rest).rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let is_host = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-%._:".contains(c));
    let port = port.parse().ok().filter(|port| *port != 0)?;
    is_host.then(|| Endpoint { host: host.to_owned(), port })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn resolved(settings: &[(&str, &str)]) -> Result<KraftConfig, String> {
        let base = [("controller.listener.names", "controller"), (VOTERS, "1@a:9093")];
        let config = thalweg_config::resolve(base.iter().chain(settings).copied().collect(), 1).unwrap().0;
        KraftConfig::resolve(&config).map_err(|error| error.to_string())
    }

    fn addresses(settings: &[(&str, &str)]) -> Vec<String> {
        resolved(settings).unwrap().addresses().iter().map(Endpoint::to_string).collect()
    }

    #[test]
    fn the_defaults_are_kafkas() {
        let config = resolved(&[]).unwrap();
        let KraftConfig { heartbeat_interval, session_timeout, registration_timeout, .. } = config;
        assert_eq!(
            [heartbeat_interval, session_timeout, registration_timeout].map(|time| time.as_secs()),
            [2, 9, 60]
        );
        assert_eq!((config.dir_failure_timeout.as_secs(), config.retry_backoff.as_millis()), (30, 20));
        assert_eq!(config.listener, "CONTROLLER");
    }

    #[test]
    fn static_and_dynamic_quorums_are_parsed_in_their_common_spellings() {
        assert_eq!(addresses(&[(VOTERS, " 1@a:1 , 2@[::1]:2,")]), ["a:1", "[::1]:2"]);
        assert_eq!(addresses(&[(VOTERS, ""), (BOOTSTRAP, "CONTROLLER://b:3, c:4")]), ["b:3", "c:4"]);
        assert_eq!(addresses(&[(BOOTSTRAP, "b:3,a:9093")]), ["b:3", "a:9093"]);
    }

    #[test]
    fn a_missing_or_malformed_quorum_is_refused_with_the_expected_form() {
        assert!(resolved(&[(VOTERS, "")]).unwrap_err().contains(BOOTSTRAP));
        for voters in ["a:9093", "1@a", "x@a:1", "-1@a:1", "1@:1", "1@a:0", "1@a:65536", "1@a:1 2@b:2"] {
            assert!(resolved(&[(VOTERS, voters)]).unwrap_err().contains("ID@HOST:PORT"), "{voters}");
        }
        assert!(resolved(&[(VOTERS, "1@a:1,1@b:2")]).unwrap_err().contains("listed twice"));
        assert!(resolved(&[(BOOTSTRAP, "1@a:1")]).unwrap_err().contains("must be HOST:PORT"));
        assert!(resolved(&[("broker.heartbeat.interval.ms", "0")]).is_err());
    }
}
