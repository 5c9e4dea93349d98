//! The settings with which the broker will run: the new file, its variables and overrides, and `--to-override`.
//!
//! The variables and `--override` are those of the old broker, so they may name the old store. Where the new file or
//! `--to-override` names another, that wins, and the operator is told what to change before the start.

use std::collections::BTreeMap;

use thalweg_config::{BrokerConfig, Properties};
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_startup::{Configuration, Sources};

use super::about;
use crate::failure::Failure;
use crate::finding::Finding::{self, Advice};
use crate::java;

const MODE: &str = "cluster.mode";

/// Each `cluster.mode` with the key that selects it, and the prefixes of its other keys.
const STORES: [(&str, &str, &[&str]); 3] = [
    ("etcd", "etcd.endpoints", &["etcd."]),
    ("zookeeper", "zookeeper.connect", &["zookeeper."]),
    ("kraft", "process.roles", &["process.roles", "controller.listener.names", "controller.quorum."]),
];

/// `changes` are the values of `--to-override`. The findings name the variables and overrides that the new broker must not keep.
pub(super) fn load(
    from: &Sources,
    to: &Sources,
    changes: &[String],
) -> Result<(BrokerConfig, Vec<Finding>), Failure> {
    let mut keys =
        to.overrides.iter().chain(changes).filter_map(|change| Some(change.split_once('=')?.0.trim()));
    if let Some(name) = keys.find_map(|key| key.strip_prefix("KAFKA_")) {
        return Err(Failure::message(format!(
            "KAFKA_{name} is the name of a variable. An override takes the name of its setting, such as {}.",
            name.to_lowercase().replace('_', ".")
        )));
    }
    let read = |sources: &Sources| sources.properties().map_err(|error| about(sources.name(), error));
    let only_file = |sources: &Sources| Sources { from_env: false, overrides: Vec::new(), ..sources.clone() };
    let (old_file, new_file) = (read(&only_file(from))?.0, read(&only_file(to))?.0);
    let mut own: Properties = new_file
        .iter()
        .filter(|(key, value)| store_of(key).is_some() && old_file.get(key) != Some(value))
        .collect();
    changes
        .iter()
        .try_for_each(|change| own.apply_override(change))
        .map_err(|error| about("--to-override", error))?;
    let mut changed = to.clone();
    changed.overrides.extend(own.iter().map(|(key, value)| format!("{key}={value}")));
    let ((unchanged, origins), merged) = (read(to)?, read(&changed)?.0);
    let properties = without_old_store(&merged, &own, &new_file);
    if properties == unchanged {
        return Ok((
            Configuration::load(to, CONTROL_PLANES).map_err(|error| about("--to", error))?.config,
            Vec::new(),
        ));
    }
    // Values are left out, because they may be secrets.
    let mut steps = BTreeMap::new();
    for (key, _) in
        unchanged.iter().chain(properties.iter()).filter(|(key, _)| unchanged.get(key) != properties.get(key))
    {
        let verb = if properties.get(key) == new_file.get(key) { "remove" } else { "set" };
        steps.insert(key, format!("{verb} {}", origins.mentioned_in(key).unwrap_or_else(|| key.to_owned())));
    }
    let advice = Advice(format!(
        "before the broker's next start, change its variables or --override as this plan assumes: {}",
        java::join(steps.into_values(), ", ")
    ));
    let Configuration { config, mut warnings, .. } =
        Configuration::of_properties(properties, CONTROL_PLANES).map_err(|error| about("--to", error))?;
    // A misspelt override would otherwise go unnoticed, and the old value would still apply.
    warnings.retain(|warning| own.iter().any(|(key, _)| warning.contains(key)));
    Ok((config, [advice].into_iter().chain(warnings.into_iter().map(Advice)).collect()))
}

/// The store that a key belongs to. `cluster.mode` stands for itself.
fn store_of(key: &str) -> Option<&'static str> {
    let store = STORES.iter().find(|(.., prefixes)| prefixes.iter().any(|prefix| key.starts_with(prefix)));
    store.map(|(name, ..)| *name).or((key == MODE).then_some(MODE))
}

/// If `own` names a store, takes back what variables and overrides say about other stores.
fn without_old_store(merged: &Properties, own: &Properties, file: &Properties) -> Properties {
    let selected =
        STORES.iter().find(|(_, key, _)| own.get(key).is_some_and(|value| !value.trim().is_empty()));
    let mode = own.get(MODE).map(str::trim).filter(|mode| *mode != "auto");
    let Some(target) = mode.or(selected.map(|(name, ..)| *name)) else { return merged.clone() };
    let is_outdated = |key: &str, value: &str| match store_of(key).filter(|_| own.get(key).is_none()) {
        None => false,
        Some(MODE) => value.trim() != target,
        // A standalone broker needs them to tell the controller's listener from its own.
        Some("kraft") if target == "standalone" => false,
        Some(store) => store != target,
    };
    let current = |(key, value)| Some((key, if is_outdated(key, value) { file.get(key)? } else { value }));
    merged.iter().filter_map(current).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The new broker's store settings and the advice, for a broker that runs with `overrides` and an empty file.
    fn loaded(overrides: &str, file: &str, changes: &str) -> (String, String) {
        let home = tempfile::tempdir().unwrap();
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        let sources = |name: &str, content: &str| {
            std::fs::write(home.path().join(name), content.replace(' ', "\n")).unwrap();
            Sources { file: Some(home.path().join(name)), from_env: false, overrides: words(overrides) }
        };
        let (config, advice) = load(&sources("old", ""), &sources("new", file), &words(changes)).unwrap();
        (
            java::join(config.properties.iter().map(|(key, value)| format!("{key}={value}")), " "),
            format!("{advice:?}"),
        )
    }

    #[test]
    fn the_store_of_the_new_file_wins_over_what_the_old_broker_was_started_with() {
        const ZOOKEEPER: &str = "cluster.mode=zookeeper num.partitions=2 zookeeper.connect=z:1";
        const ETCD: &str = "etcd.endpoints=e:1 etcd.prefix=/a";
        for (overrides, new, expected, advice) in [
            (ZOOKEEPER, "etcd.endpoints=e:1", "etcd.endpoints=e:1 num.partitions=2", "remove cluster.mode"),
            (ZOOKEEPER, "zookeeper.connect=z:1/b", format!("{ZOOKEEPER}/b").as_str(), " zookeeper.connect"),
            (ETCD, "etcd.prefix=/b", "etcd.endpoints=e:1 etcd.prefix=/b", " etcd.prefix"),
            (ETCD, "cluster.mode=standalone", "cluster.mode=standalone", "remove etcd.endpoints"),
        ] {
            for (settings, said) in [loaded(overrides, new, ""), loaded(overrides, "", new)] {
                assert!(settings == expected && said.contains(advice), "{new}: {settings}; {said}");
            }
        }
    }

    /// It was ignored, so the plan stored the old, shorter retention.
    #[test]
    fn the_name_of_a_variable_is_refused_as_an_override() {
        let sources = Sources { file: None, from_env: false, overrides: Vec::new() };
        let refusal = load(&sources, &sources, &["KAFKA_LOG_RETENTION_HOURS=8760".to_owned()]).err().unwrap();
        assert!(refusal.text().contains("log.retention.hours"));
    }

    #[test]
    fn a_misspelt_override_is_reported() {
        let sources = Sources { file: None, from_env: false, overrides: Vec::new() };
        let findings = |change: &str| load(&sources, &sources, &[change.to_owned()]).ok().unwrap().1;
        assert_eq!(findings("log.retention.hours=8760").len(), 1);
        assert!(
            matches!(&findings("log.retention.hour=8760")[..], [_, Advice(text)] if text.contains("log.retention.hour"))
        );
    }

    #[test]
    fn other_overrides_win_over_the_new_file_but_not_over_a_change() {
        assert_eq!(
            loaded("num.partitions=2", "num.partitions=3", ""),
            ("num.partitions=2".into(), "[]".into())
        );
        assert_eq!(loaded("num.partitions=2", "", "num.partitions=3").0, "num.partitions=3");
    }
}
