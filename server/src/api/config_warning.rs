//! Warns about settings of a successful request that are stored but not applied as given, as startup does for
//! `server.properties`.

use thalweg_config::{BrokerConfig, group_key, topic_key};
use thalweg_metadata::{Alteration, ConfigResource, EditKind};

/// Logs the warning for a new topic's setting, if it needs one.
pub(super) fn log_of_topic(topic: &str, name: &str, value: &str) {
    if let Some(warning) = topic_key(name).and_then(|key| key.warning(value)) {
        tracing::warn!(topic, event = "config_warning", "{warning}");
    }
}

/// The warnings that `alteration` needs once it is stored. Names are escaped.
pub(super) fn of_alteration(config: &BrokerConfig, alteration: &Alteration) -> Vec<String> {
    let edits = alteration.edits.iter().filter(|edit| edit.kind != EditKind::Delete);
    let warnings = edits.filter_map(|edit| {
        let (name, value) = (edit.name.as_str(), edit.value.as_deref()?);
        match &alteration.resource {
            ConfigResource::Topic(topic) => {
                Some(format!("{} (topic {topic:?})", topic_key(name)?.warning(value)?))
            }
            ConfigResource::Group(group) => {
                Some(format!("{} (group {group:?})", group_key(name)?.warning(value)?))
            }
            ConfigResource::Broker | ConfigResource::Cluster => config.key(name)?.warning(value),
        }
    });
    warnings.collect()
}
