//! `controller.listener.names`: the listeners of a KRaft controller are not opened. Kafka serves no records there, so they are often
//! PLAINTEXT beside secured listeners for clients. The first name also selects the security of a broker's connections to controllers.

use thalweg_security::client::{Credentials, TlsOptions};
use thalweg_security::{Mechanism, Protocol};

use crate::error::ConfigError;
use crate::keys::value::{items, trim};
use crate::listener::security::{OfListener, client_mechanism, conflict};
use crate::listener::token_renewal::TokenRenewal;
use crate::reader::Reader;
use crate::{Properties, listener};

pub(crate) const KEY: &str = "controller.listener.names";
const MAP: &str = "listener.security.protocol.map";
const MECHANISM: &str = "sasl.mechanism.controller.protocol";

/// How a broker connects to KRaft controllers.
pub struct ControllerListener {
    /// The listener name in upper case.
    pub name: String,
    /// The TLS settings, if the protocol uses TLS. The keystore is optional.
    pub tls: Option<TlsOptions>,
    /// The SASL credentials, if the protocol uses SASL.
    pub credentials: Option<Credentials>,
    /// The token refresh settings, if the mechanism is OAUTHBEARER.
    pub token_renewal: Option<TokenRenewal>,
}

impl ControllerListener {
    pub(crate) fn read(properties: &Properties) -> Result<ControllerListener, ConfigError> {
        let name = first_name(properties).ok_or_else(|| {
            conflict(format!(
                "{KEY} must contain at least one value when running KRaft with just the broker role. Set it to the name of the \
                 controllers' listener, such as CONTROLLER"
            ))
        })?;
        let reader = Reader::new(properties);
        let (protocol, own) = (protocol(&reader, &name)?, OfListener::new(&reader, &name));
        let tls = protocol.has_tls().then(|| own.tls_options(&name)).transpose()?;
        let asked = properties.get(MECHANISM).map_or("GSSAPI", trim);
        let mechanism = protocol.has_sasl().then(|| client_mechanism(MECHANISM, asked, &name, "controller"));
        let mechanism = mechanism.transpose()?;
        let credentials =
            mechanism.map(|one| own.client_credentials(&name, one, "controller")).transpose()?;
        let token_renewal = (mechanism == Some(Mechanism::OAuthBearer)).then(|| own.token_renewal());
        Ok(ControllerListener { tls, credentials, token_renewal: token_renewal.transpose()?, name })
    }
}

pub(crate) fn first_name(properties: &Properties) -> Option<String> {
    properties.list(KEY).first().map(|name| name.to_uppercase())
}

/// As in Kafka, a name without an entry is PLAINTEXT only if there is no map and no listener is named after a secure protocol.
fn protocol(reader: &Reader<'_>, name: &str) -> Result<Protocol, ConfigError> {
    let is_secure = |item: &String| {
        let name = item.split_once("://").map_or(&**item, |(name, _)| name).to_uppercase();
        Protocol::parse(&name).is_some_and(|protocol| protocol.has_tls() || protocol.has_sasl())
    };
    let has_secure = |key| reader.properties.list(key).iter().any(is_secure);
    if !reader.is_set(MAP) && !has_secure(KEY) && !has_secure("listeners") {
        return Ok(Protocol::Plaintext);
    }
    let protocols = listener::protocol_map(&reader.text(MAP)?.unwrap_or_default()).map_err(conflict)?;
    let Some(protocol) = protocols.get(name) else {
        return Err(conflict(format!(
            "Controller listener with name {name} defined in {KEY} not found in {MAP}. Add {name}:PROTOCOL with the protocol \
             that the controllers use"
        )));
    };
    Protocol::parse(protocol).ok_or_else(|| {
        conflict(format!(
            "{MAP}: {protocol} of listener {name} is not a security protocol (PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL)"
        ))
    })
}

fn is_controllers(properties: &Properties, address: &str) -> bool {
    let name = address.split_once("://").map_or(address, |(name, _)| name);
    items(properties.get(KEY).unwrap_or_default()).iter().any(|listed| listed.eq_ignore_ascii_case(name))
}

/// The values of `listeners` and `advertised.listeners` without the controller's.
pub(crate) fn exclude(
    properties: &Properties,
    listeners: &str,
    advertised: Option<&str>,
) -> Result<(String, Option<String>), ConfigError> {
    let without = |key: &str, list: &str| {
        let (dropped, kept): (Vec<_>, Vec<_>) =
            items(list).into_iter().partition(|address| is_controllers(properties, address));
        match (dropped.is_empty(), kept.is_empty()) {
            (true, _) => Ok(list.to_owned()),
            (false, false) => Ok(kept.join(",")),
            (false, true) => Err(ConfigError::Listeners(format!(
                "{key}={list} has only listeners that are in {KEY}, which are not opened. Add one for clients. If this is a \
                 controller's file, start it with kafka-controller-start.sh"
            ))),
        }
    };
    let advertised = advertised.map(|list| without("advertised.listeners", list));
    Ok((without("listeners", listeners)?, advertised.transpose()?))
}

/// A warning that names the listeners that are not opened.
pub(crate) fn warning(properties: &Properties) -> Option<String> {
    let mut closed = items(properties.get("listeners")?);
    closed.retain(|address| is_controllers(properties, address));
    (!closed.is_empty())
        .then(|| format!("{KEY}: {} is not opened, since there is no KRaft controller", closed.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve;

    /// The names of the open listeners, and the warnings.
    fn open(settings: &[(&str, &str)]) -> Result<(Vec<String>, Vec<String>), String> {
        let kraft = [("listeners", "CONTROLLER://:9093,PLAINTEXT://:9092"), (KEY, "controller,")];
        let (config, warnings) =
            resolve(kraft.iter().chain(settings).copied().collect(), 1).map_err(|error| error.to_string())?;
        Ok((config.listeners.into_iter().map(|listener| listener.name).collect(), warnings))
    }

    fn towards_controllers(settings: &[(&str, &str)]) -> Result<ControllerListener, String> {
        let properties: Properties = [(KEY, "controller,other")].iter().chain(settings).copied().collect();
        ControllerListener::resolve(&properties).map_err(|error| error.to_string())
    }

    fn refusal(settings: &[(&str, &str)]) -> String {
        towards_controllers(settings).err().unwrap()
    }

    #[test]
    fn controllers_are_plaintext_by_default_only_without_a_map_and_secure_listeners() {
        let plain = towards_controllers(&[]).unwrap();
        assert!(plain.name == "CONTROLLER" && plain.tls.is_none() && plain.credentials.is_none());
        for setting in [(MAP, "PLAINTEXT:PLAINTEXT"), ("listeners", "ssl://:9092"), (KEY, "controller,SSL")] {
            assert!(
                refusal(&[setting]).contains("CONTROLLER defined in controller.listener.names not found")
            );
        }
        assert!(refusal(&[(MAP, "CONTROLLER:TLS")]).contains("not a security protocol"));
        assert!(refusal(&[(KEY, "")]).contains("at least one value"));
    }

    #[test]
    fn tls_towards_controllers_needs_no_keystore_and_prefers_the_listeners_settings() {
        let own = ("listener.name.controller.ssl.truststore.location", "/own");
        let settings = [(MAP, "CONTROLLER:SSL"), ("ssl.truststore.location", "/all"), own];
        let tls = towards_controllers(&settings).unwrap().tls.unwrap();
        assert!(tls.keystore.is_none() && tls.checks_names);
        assert_eq!(tls.truststore.unwrap().source, crate::StoreSource::File("/own".into()));
    }

    #[test]
    fn sasl_towards_controllers_needs_a_supported_mechanism_and_a_password() {
        let (map, plain) = ((MAP, "CONTROLLER:SASL_PLAINTEXT"), (MECHANISM, "PLAIN"));
        assert!(refusal(&[map]).starts_with("sasl.mechanism.controller.protocol=GSSAPI"));
        assert!(refusal(&[map, plain]).contains("listener.name.controller.plain.sasl.jaas.config"));
        let module =
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=a password=b;";
        let login = ("listener.name.controller.plain.sasl.jaas.config", module);
        assert!(towards_controllers(&[map, plain, login]).unwrap().credentials.is_some());
    }

    #[test]
    fn an_unenforceable_security_setting_of_the_controller_listener_is_rejected() {
        let class = ("listener.name.controller.ssl.engine.factory.class", "com.example.Factory");
        assert!(refusal(&[(MAP, "CONTROLLER:SSL"), class]).contains("com.example.Factory"));
        let misspelled = ("listener.name.CONTROLLER.ssl.enabled.protocols", "TLSv1.3");
        assert!(refusal(&[(MAP, "CONTROLLER:SSL"), misspelled]).contains("Rename it"));
    }

    #[test]
    fn a_controller_listener_is_not_opened() {
        let advertised = ("advertised.listeners", "PLAINTEXT://a:9092,CONTROLLER://a:9093");
        for settings in [&[][..], &[advertised]] {
            let (names, warnings) = open(settings).unwrap();
            assert_eq!(names, ["PLAINTEXT"]);
            assert!(matches!(&warnings[..], [one] if one.contains("CONTROLLER://:9093")), "{warnings:?}");
        }
    }

    #[test]
    fn a_controller_listener_cannot_replace_a_broker_listener() {
        assert!(open(&[("listeners", "CONTROLLER://:9093")]).unwrap_err().contains(KEY));
        let map = ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT");
        assert!(open(&[map, ("inter.broker.listener.name", "CONTROLLER")]).is_err());
    }
}
