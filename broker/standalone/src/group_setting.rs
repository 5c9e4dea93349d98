//! How the metadata log stores the settings of groups, so that a rollback does not lose them.
//!
//! Versions without group settings skip a ConfigRecord of a group's resource type, and their next snapshot would drop it. They do
//! keep every setting of a user, and ignore those that are not credentials. So a group's setting is stored as one of a user with the
//! group's id, under a key that no credential has.

use std::borrow::Cow;

use thalweg_engine_core::format::metadata_record::{ConfigRecord, MetadataRecord};
use thalweg_metadata::GROUP_RESOURCE;

const KEY_PREFIX: &str = "group:";

/// The record to write for `record`.
pub(crate) fn stored(record: &MetadataRecord) -> Cow<'_, MetadataRecord> {
    match record {
        MetadataRecord::Config(config) if config.resource_type == GROUP_RESOURCE => {
            let name = format!("{KEY_PREFIX}{}", config.name);
            Cow::Owned(ConfigRecord { resource_type: ConfigRecord::USER, name, ..config.clone() }.into())
        }
        _ => Cow::Borrowed(record),
    }
}

/// The record to replay for one that was read.
pub(crate) fn restored(mut record: MetadataRecord) -> MetadataRecord {
    if let MetadataRecord::Config(config) = &mut record
        && config.resource_type == ConfigRecord::USER
        && let Some(name) = config.name.strip_prefix(KEY_PREFIX)
    {
        (config.resource_type, config.name) = (GROUP_RESOURCE, name.to_owned());
    }
    record
}

#[cfg(test)]
mod tests {
    use thalweg_metadata::{MetadataImage, snapshot, user_record};

    use super::*;

    #[test]
    fn an_older_version_keeps_group_settings_in_its_snapshot_as_user_settings() {
        let empty = || MetadataImage::sample(1, &[]);
        let credential = user_record("app", "SCRAM-SHA-256", Some("salt=".to_owned()));
        let image = empty()
            .with_group_settings("app", &[("share.isolation.level", "read_committed")])
            .after(&[credential]);
        let written: Vec<_> =
            snapshot::records(&image).iter().map(|record| stored(record).into_owned()).collect();
        let older = empty().after(&written);
        assert_eq!(older.configured_groups().len(), 0);
        let again = empty().after(&snapshot::records(&older).into_iter().map(restored).collect::<Vec<_>>());
        assert!(again.group_settings("app").share.read_committed);
        assert_eq!(again.user_settings("app"), image.user_settings("app"));
    }
}
