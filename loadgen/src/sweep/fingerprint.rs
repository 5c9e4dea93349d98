//! What a running cluster says about itself. Its address stays the same when a user tunes and restarts it, or
//! replaces it, and results from before and after that must not be pooled.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Settings, review, tuning};
use crate::cluster::{Cluster, ClusterError};
use crate::wire;
use crate::wire::request::Resource;
use crate::wire::response::{Broker, Described};

/// Keys that affect the figures and hold no secret, although a sweep's own brokers never get them.
const RESERVED_KEYS_COMPARED: [&str; 4] =
    ["authorizer.class.name", "log.dir", "log.dirs", "remote.log.storage.system.enable"];
/// A message names at most this many differences.
const DIFFERENCES_SHOWN: usize = 8;

/// A part that could not be read is `None`, and is not compared.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Fingerprint {
    id: Option<String>,
    brokers: usize,
    /// Where the brokers differ, a value lists those of all.
    broker_settings: Option<Settings>,
    /// The settings of a new topic. They follow from the brokers', and are read only in place of those.
    topic_defaults: Option<Settings>,
}

impl Fingerprint {
    /// Fails only if the cluster cannot be reached. It changes nothing on the cluster.
    pub fn read(cluster: &mut Cluster<'_>) -> Result<Self, ClusterError> {
        cluster.check_versions(&[wire::METADATA])?;
        let metadata = cluster.metadata(&[])?;
        let can_describe = cluster.check_versions(&[wire::DESCRIBE_CONFIGS]).is_ok();
        Ok(Self {
            id: metadata.cluster_id,
            brokers: metadata.brokers.len(),
            broker_settings: can_describe.then(|| broker_settings(cluster, &metadata.brokers)).flatten(),
            topic_defaults: None,
        })
    }

    /// Falls back to a temporary topic if the user may not describe the brokers.
    pub fn or_topic_defaults(self, cluster: &mut Cluster<'_>) -> Self {
        if self.broker_settings.is_some() || cluster.check_versions(&[wire::DESCRIBE_CONFIGS]).is_err() {
            return self;
        }
        let described = review::describe_new_topic(cluster, &Settings::new(), 0).ok();
        let is_plain = |key: &str| !tuning::suggests_secret(key);
        Self { topic_defaults: described.map(|all| values(all, is_plain).collect()), ..self }
    }

    /// Names what has changed since `earlier`; `None` if nothing has.
    pub fn changes_since(&self, earlier: &Self) -> Option<String> {
        let change =
            |name: &str, old: &str, new: &str| (old != new).then(|| format!("{name} was {old} and is {new}"));
        let ids = earlier.id.as_ref().zip(self.id.as_ref());
        let mut changes = Vec::from_iter(ids.and_then(|(old, new)| change("the cluster id", old, new)));
        changes.extend(change(
            "the number of brokers",
            &earlier.brokers.to_string(),
            &self.brokers.to_string(),
        ));
        let parts = [
            (&earlier.broker_settings, &self.broker_settings),
            (&earlier.topic_defaults, &self.topic_defaults),
        ];
        for (old, new) in parts.into_iter().filter_map(|(old, new)| old.as_ref().zip(new.as_ref())) {
            for key in BTreeSet::from_iter(old.keys().chain(new.keys())) {
                let [old, new] = [old, new].map(|settings| settings.get(key).map_or("unset", String::as_str));
                changes.extend(change(key, old, new));
            }
        }
        if changes.len() > DIFFERENCES_SHOWN {
            let more = changes.split_off(DIFFERENCES_SHOWN).len();
            changes.push(format!("and {more} more"));
        }
        (!changes.is_empty()).then(|| changes.join(", "))
    }
}

/// `None` unless every broker describes itself.
fn broker_settings(cluster: &mut Cluster<'_>, brokers: &[Broker]) -> Option<Settings> {
    let is_compared = |key: &str| tuning::is_tuning(key) || RESERVED_KEYS_COMPARED.contains(&key);
    let mut all: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for broker in brokers {
        let address = cluster.resolve(&format!("{}:{}", broker.host, broker.port)).ok()?[0];
        let described = cluster.describe_configs_at(address, Resource::Broker, &broker.node.to_string());
        for (key, value) in values(described.ok()?, is_compared) {
            all.entry(key).or_default().insert(value);
        }
    }
    let joined = all.into_iter().map(|(key, values)| (key, Vec::from_iter(values).join(" or ")));
    Some(joined.collect()).filter(|settings: &Settings| !settings.is_empty())
}

fn values(all: Vec<Described>, is_kept: impl Fn(&str) -> bool) -> impl Iterator<Item = (String, String)> {
    all.into_iter().filter(move |it| is_kept(&it.name)).filter_map(|it| Some((it.name, it.value?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parts_that_were_read_both_times_are_compared() {
        let of = |id: Option<&str>, brokers, shards: Option<&str>| Fingerprint {
            id: id.map(str::to_string),
            brokers,
            broker_settings: shards.map(|shards| [("num.shards".to_string(), shards.to_string())].into()),
            topic_defaults: None,
        };
        let first = of(Some("a"), 1, Some("1"));
        assert_eq!(of(None, 1, None).changes_since(&first), None);
        assert_eq!(
            of(Some("b"), 3, Some("2")).changes_since(&first).unwrap(),
            "the cluster id was a and is b, the number of brokers was 1 and is 3, num.shards was 1 and is 2"
        );
    }
}
