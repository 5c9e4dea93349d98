//! `controller.listener.names`: the listeners of a KRaft controller are not opened. Kafka serves no records there, so they are often
//! PLAINTEXT beside secured listeners for clients.

use crate::Properties;
use crate::error::ConfigError;
use crate::keys::value::items;

pub(crate) const KEY: &str = "controller.listener.names";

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
                "{key}={list} has only listeners that are in {KEY}, which are not opened. Add one for clients"
            ))),
        }
    };
    let advertised = advertised.map(|list| without("advertised.listeners", list));
    Ok((without("listeners", listeners)?, advertised.transpose()?))
}

/// Names the listeners that are not opened.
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
    fn a_controller_listener_cannot_stand_in_for_another() {
        assert!(open(&[("listeners", "CONTROLLER://:9093")]).unwrap_err().contains(KEY));
        let map = ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT");
        assert!(open(&[map, ("inter.broker.listener.name", "CONTROLLER")]).is_err());
    }
}
