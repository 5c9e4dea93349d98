//! Validates a change of a group's settings, with the error codes and messages of Kafka 4.4.0.

use std::collections::BTreeMap;

use thalweg_config::group_key;
use thalweg_engine_core::format::metadata_record::MetadataRecord;

use super::{Alteration, AlterationError, edited, records, untouched};
use crate::bounds::{CONFIGURED_GROUPS_MAX, GROUP_CONFIG_TEXT_BYTES_MAX};
use crate::groups::GROUP_RESOURCE;
use crate::image::MetadataImage;

pub(super) fn plan(
    group: &str,
    alteration: &Alteration,
    image: &MetadataImage,
) -> Result<Vec<MetadataRecord>, AlterationError> {
    let set = image.stored_group_settings(group);
    let wanted = edited(&set, alteration)?;
    // A stored setting that this version cannot parse must not fail the edits of other keys.
    let mut foreign = untouched(&set, alteration);
    foreign.retain(|name, text| group_key(name).is_none_or(|key| key.parse(text).is_err()));
    let mut checked = wanted.clone();
    checked.retain(|name, _| !foreign.contains_key(name));
    check_bounds(group, &checked, image)?;
    image.config.check_group(&checked).map_err(|error| AlterationError::Config(error.to_string()))?;
    Ok(records(GROUP_RESOURCE, group, &set, &wanted))
}

fn check_bounds(
    group: &str,
    settings: &BTreeMap<String, String>,
    image: &MetadataImage,
) -> Result<(), AlterationError> {
    let is_long = |text: &str| text.len() > GROUP_CONFIG_TEXT_BYTES_MAX;
    let is_new = image.group_overrides(group).is_none();
    let message = if is_long(group) {
        format!(
            "A group with settings of its own can have an id of at most {GROUP_CONFIG_TEXT_BYTES_MAX} bytes"
        )
    } else if let Some((name, _)) = settings.iter().find(|(_, value)| is_long(value)) {
        format!("The value of {name:.60} is longer than {GROUP_CONFIG_TEXT_BYTES_MAX} bytes")
    } else if is_new && !settings.is_empty() && image.configured_groups().len() >= CONFIGURED_GROUPS_MAX {
        format!(
            "At most {CONFIGURED_GROUPS_MAX} groups can have settings of their own. Delete the settings of groups that are no \
             longer used."
        )
    } else {
        return Ok(());
    };
    Err(AlterationError::Config(message))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::error::ResponseError;
    use thalweg_config::OffsetReset;

    use super::*;
    use crate::alteration::{ConfigEdit, EditKind};
    use crate::{ConfigResource, alteration, groups, snapshot};

    const RESET: &str = "share.auto.offset.reset";

    fn altered(
        image: &MetadataImage,
        group: &str,
        (name, kind, value): (&str, EditKind, &str),
        replaces: bool,
    ) -> Result<MetadataImage, String> {
        let edits = vec![ConfigEdit { name: name.to_owned(), kind, value: Some(value.to_owned()) }];
        let alteration = Alteration { resource: ConfigResource::Group(group.to_owned()), edits, replaces };
        let records = alteration::plan(&alteration, image).map_err(|error| {
            assert_eq!(error.code(), ResponseError::InvalidConfig);
            error.to_string()
        })?;
        Ok(image.clone().after(&records))
    }

    #[test]
    fn a_setting_applies_to_its_group_only_survives_a_snapshot_and_can_be_deleted() {
        let empty = MetadataImage::sample(1, &[]);
        let image = altered(&empty, "g", (RESET, EditKind::Set, "earliest"), false).unwrap();
        let image = empty.after(&snapshot::records(&image));
        let resets = ["g", "h"].map(|group| image.group_settings(group).share.offset_reset);
        assert_eq!(resets, [OffsetReset::Earliest, OffsetReset::Latest]);
        assert!(image.configured_groups().eq(["g"]));
        let image = altered(&image, "g", (RESET, EditKind::Delete, ""), false).unwrap();
        assert_eq!(image.configured_groups().len(), 0);
    }

    #[test]
    fn a_setting_of_another_version_stays_until_all_settings_are_replaced() {
        let image = MetadataImage::sample(1, &[]).with_group_settings("g", &[("share.future", "1")]);
        let stored = |replaces| {
            let image = altered(&image, "g", (RESET, EditKind::Set, "earliest"), replaces).unwrap();
            image.stored_group_settings("g").into_keys().collect::<Vec<_>>()
        };
        assert_eq!(stored(false), [RESET, "share.future"]);
        assert_eq!(stored(true), [RESET]);
    }

    #[test]
    fn errors_match_kafka() {
        let refusal = |edit| altered(&MetadataImage::sample(1, &[]), "g", edit, false).unwrap_err();
        assert_eq!(refusal(("nope", EditKind::Set, "1")), "Unknown group config name: nope");
        assert_eq!(
            refusal((RESET, EditKind::Append, "x")),
            "Can't APPEND to key share.auto.offset.reset because its type is not LIST."
        );
    }

    #[test]
    fn ids_values_and_the_number_of_groups_are_bounded() {
        let (long, set) = ("x".repeat(GROUP_CONFIG_TEXT_BYTES_MAX + 1), (RESET, EditKind::Set, "earliest"));
        let group = |index| groups::record(&format!("g{index}"), RESET, Some("latest".to_owned()));
        let full =
            MetadataImage::sample(1, &[]).after(&(0..CONFIGURED_GROUPS_MAX).map(group).collect::<Vec<_>>());
        assert!(altered(&full, &long, set, false).unwrap_err().contains("an id of at most"));
        let topic = ("errors.deadletterqueue.topic.name", EditKind::Set, long.as_str());
        assert!(altered(&full, "g0", topic, false).unwrap_err().contains("is longer than"));
        assert!(altered(&full, "new", set, false).unwrap_err().starts_with("At most"));
        assert!(altered(&full, "g0", set, false).is_ok());
    }
}
