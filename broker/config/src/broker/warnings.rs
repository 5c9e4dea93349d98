//! The warnings about a valid configuration, most of them about keys that have no effect.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_engine_core::format::java_properties::looks_like_setting;
use thalweg_security::placeholder;

use super::resolve::RACK_AWARE;
use super::{misplaced, security_check, tiered};
use crate::keys::{broker_keys, limit, unsupported_keys};
use crate::{BrokerConfig, group, listener, suspicious_values};

impl BrokerConfig {
    /// The warnings for the operator, one per line.
    pub fn warnings(&self) -> Vec<String> {
        let of_security =
            if self.listener_error.is_none() { security_check::warnings(self) } else { Vec::new() };
        warnings(self).iter().chain(&of_security).map(|line| self.properties.redact(line)).collect()
    }
}

/// One line per reason, naming the keys that were set but have no effect.
fn warnings(config: &BrokerConfig) -> Vec<String> {
    let properties = &config.properties;
    let is_read_elsewhere = |name: &str| {
        placeholder::is_key(name)
            || config.control_plane_key(name).is_some()
            || tiered::warnings::covers(config, name)
    };
    let (mut lines, mut stray) = (Vec::new(), Vec::new());
    let mut unsupported: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, text) in properties.iter().filter(|(name, _)| !is_read_elsewhere(name)) {
        let key = listener::unprefixed_key(name).unwrap_or(name);
        match (broker_keys::find(key), unsupported_keys::find(key)) {
            (Some(key), _) => lines.extend(key.limit_warning(text)),
            (None, Some(key)) => drop(unsupported.entry(key.doc).or_default().insert(name)),
            (None, None) if !looks_like_setting(name, text) => stray.push(properties.stray_line(name)),
            (None, None) => lines.push(
                misplaced::advice(name)
                    .unwrap_or_else(|| format!("{}: unknown key, ignored", name.escape_debug())),
            ),
        }
    }
    lines.extend(stray_warning(&stray));
    let named = |(effect, names): (&str, BTreeSet<&str>)| {
        limit::no_effect(&names.into_iter().collect::<Vec<_>>().join(", "), effect)
    };
    lines.extend(unsupported.into_iter().map(named));
    lines.extend(tiered::warnings::lines(config));
    lines.extend(suspicious_values::warnings(properties));
    lines.extend(group::consumer::warnings(properties));
    let selector = properties
        .get("replica.selector.class")
        .map(str::trim)
        .filter(|class| !["", RACK_AWARE].contains(class));
    lines.extend(selector.map(|class| {
        format!("replica.selector.class: no effect: consumers read from the leader. {class} is not supported; use {RACK_AWARE}")
    }));
    lines
}

/// The warning about text that is no setting, given the line of each piece that is in the file. It quotes none of it.
fn stray_warning(stray: &[Option<usize>]) -> Option<String> {
    let numbers: BTreeSet<&usize> = stray.iter().flatten().collect();
    let place = match Vec::from_iter(numbers.into_iter().map(usize::to_string)).as_slice() {
        [] => "the configuration".to_owned(),
        [one] => format!("line {one} of the file"),
        several => format!("lines {} of the file", several.join(", ")),
    };
    (!stray.is_empty()).then(|| {
        format!(
            "Ignoring text in {place} that is not a setting. It is not shown, since it may be a secret. A value of several \
             lines, such as a PEM key, needs a backslash at the end of each line but the last"
        )
    })
}
