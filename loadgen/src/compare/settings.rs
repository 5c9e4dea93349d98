//! Says briefly how the effective settings of both sides differ.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::Value;

use crate::answer::{parameter, words};
use crate::stored::{Point, settings};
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
    let files = pairs.first().and_then(|(a, b)| properties_checksum(a).zip(properties_checksum(b)));
    let warnings = [
        (!list.is_empty()).then(|| format!("the effective settings differ: {list}")),
        files.filter(|(a, b)| a != b).map(|_| "the brokers' --server-config settings differ".to_string()),
    ];
    warnings.into_iter().flatten().collect()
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
