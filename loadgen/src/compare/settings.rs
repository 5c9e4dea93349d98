//! Says briefly how the effective settings of both sides differ.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::Value;

use crate::answer::{parameter, words};
use crate::stored::{Point, settings};
use crate::sweep::properties::counts_replicas;
use crate::sweep::store::PLAN_FILE;

/// One warning for the settings that were read back, with guarantees first, and one for the brokers' files.
pub fn warnings(pairs: &[(&Point, &Point)]) -> Vec<String> {
    let mut differing: BTreeMap<String, [BTreeSet<String>; 2]> = BTreeMap::new();
    for (a, b) in pairs {
        let sides = [(a, a.settings()), (b, b.settings())];
        for name in sides.iter().flat_map(|(_, all)| all.keys()) {
            let values = sides.each_ref().map(|(point, all)| all.get(name).cloned().or(absent(point, name)));
            let [Some(one), Some(other)] = values else { continue };
            if one != other {
                let [in_a, in_b] = differing.entry(name.clone()).or_default();
                in_a.extend(one);
                in_b.extend(other);
            }
        }
    }
    let mut differing = Vec::from_iter(differing);
    differing.sort_by_key(|(name, _)| !parameter::is_guarantee(name));
    let list = words::some_of(differing.into_iter().map(|(name, values)| {
        let [a, b] = values.map(|values| words::either(values.into_iter()));
        format!("{} is {a} in A and {b} in B", settings::key(&name))
    }));
    let warnings = [
        (!list.is_empty()).then(|| format!("the effective settings differ: {list}")),
        pairs.first().and_then(|(a, b)| file_warning(a, b)),
    ];
    warnings.into_iter().flatten().collect()
}

/// How the properties files differ that the sweeps wrote for their brokers. A sweep fits the replication settings
/// to its cluster, so the same `--server-config` can give different files. Older results have only a checksum.
fn file_warning(a: &Point, b: &Point) -> Option<String> {
    let [Some(in_a), Some(in_b)] = [a, b].map(|point| point.server["file_settings"].as_object()) else {
        let differ = properties_checksum(a)? != properties_checksum(b)?;
        return differ.then(|| "the brokers' --server-config settings differ".to_string());
    };
    let keys = BTreeSet::from_iter(in_a.keys().chain(in_b.keys()));
    let (replication, tuning): (Vec<_>, Vec<_>) =
        keys.into_iter().filter(|key| in_a.get(*key) != in_b.get(*key)).partition(|key| counts_replicas(key));
    let contrast = |key: &&String| {
        let [a, b] = [in_a, in_b].map(|all| all.get(*key).and_then(Value::as_str).unwrap_or("not set"));
        format!("{key} is {a} in A and {b} in B")
    };
    let list = Vec::from_iter(tuning.iter().chain(&replication).map(contrast)).join("; ");
    let note = if replication.is_empty() { "" } else { " (a sweep fits replication settings to --brokers)" };
    (!list.is_empty()).then(|| format!("the brokers' properties differ: {list}{note}"))
}

/// What it means that a point lacks a setting; `None` if it is unknown, or only shows that brokers have different keys.
fn absent(point: &Point, name: &str) -> Option<BTreeSet<String>> {
    let text = match name.split_once('.')? {
        ("server", _) if point.server["effective_settings"].is_object() => "not overridden",
        ("topic", _) if point.config["topic_settings"].is_object() && parameter::is_guarantee(name) => {
            "absent"
        }
        _ => return None,
    };
    Some([text.to_string()].into())
}

/// Identifies the properties of the broker that the point's sweep started.
fn properties_checksum(point: &Point) -> Option<String> {
    let plan: Value = serde_json::from_slice(&fs::read(point.origin.join(PLAN_FILE)).ok()?).ok()?;
    plan["identity"]["server_config_content"]
        .as_str()
        .filter(|_| point.server.is_object())
        .map(str::to_string)
}
