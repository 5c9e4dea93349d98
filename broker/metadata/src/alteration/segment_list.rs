//! The settings of `__remote_log_metadata` that no alteration may weaken.

use super::{AlterationError, ConfigEdit, EditKind};
use crate::image::MetadataImage;
use crate::internal_topic::REMOTE_LOG_METADATA_TOPIC;

const KEEP_ALL_RECORDS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

/// Refuses `edits` that would give the list of remote segments a retention or compaction. Thalweg would not apply them, but Kafka
/// brokers would, also after a later move back. `replaces`: the keys without an edit are unset.
///
/// # Errors
/// Also for the removal of such a setting, after which the defaults of a Kafka broker apply.
pub fn check_list_edits(
    topic: &str,
    image: &MetadataImage,
    edits: &[ConfigEdit],
    replaces: bool,
) -> Result<(), AlterationError> {
    let Some(list) = image.topic(topic).filter(|_| topic == REMOTE_LOG_METADATA_TOPIC) else { return Ok(()) };
    for (key, value) in KEEP_ALL_RECORDS {
        let stored = list.config.overrides.get(key).map(String::as_str);
        let edit = edits.iter().find(|edit| edit.name == key);
        let is_harmless = match edit.map(|edit| (edit.kind, edit.value.as_deref().map(str::trim))) {
            Some((EditKind::Set | EditKind::Append, new)) => new == Some(value) || new == stored,
            Some((EditKind::Subtract, removed)) => removed.is_none_or(|removed| !removed.contains(value)),
            Some((EditKind::Delete, _)) => stored.is_none(),
            None => !replaces || stored.is_none(),
        };
        if !is_harmless {
            return Err(AlterationError::Config(format!(
                "{topic} must keep {key}={value}, because remote segments are found only through its records. To limit a tiered \
                 topic's history, set the retention of that topic."
            )));
        }
    }
    Ok(())
}
