use kafka_protocol::error::ResponseError;
use thalweg_engine_core::format::metadata_record::{ConfigRecord, MetadataRecord};
use thalweg_engine_core::log::Durability;

use super::*;
use crate::remote_log_metadata_spec;
use crate::{
    Alteration, ConfigEdit, ConfigResource, EditKind, Expansion, MetricNames, OFFSETS_TOPIC, TopicRef,
    TopicSpec, alteration, log_options, validate_creation, validate_deletion, validate_expansion,
};

type Pairs<'a> = &'a [(&'a str, &'a str)];

const LIST: &str = REMOTE_LOG_METADATA_TOPIC;
const ON: Pairs<'_> = &[("remote.log.storage.system.enable", "true"), ("rsm.config.storage.root", "/store")];
const UNAVAILABLE: Pairs<'_> = &[("remote.log.storage.system.enable", "true"), ("cluster.mode", "zookeeper")];
const TIERED: (&str, &str) = (ENABLE, "true");

fn spec(name: &str, settings: Pairs<'_>) -> TopicSpec {
    let configs =
        settings.iter().map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned()))).collect();
    TopicSpec { configs, ..TopicSpec::with_defaults(name.to_owned()) }
}

/// An image with topics whose settings were never validated, as another version may have stored them.
fn stored(file: Pairs<'_>, topics: &[(&str, Pairs<'_>)]) -> MetadataImage {
    let specs: Vec<_> = topics.iter().map(|(name, _)| spec(name, &[])).collect();
    let records = topics.iter().flat_map(|(topic, settings)| {
        settings.iter().map(|(name, value)| {
            MetadataRecord::from(ConfigRecord {
                resource_type: ConfigRecord::TOPIC,
                resource_name: (*topic).to_owned(),
                name: (*name).to_owned(),
                value: Some((*value).to_owned()),
            })
        })
    });
    MetadataImage::sample(1, file).with_topics(&specs).after(&records.collect::<Vec<_>>())
}

/// The message with which the creation is refused as INVALID_CONFIG, if it is refused.
fn creation(file: Pairs<'_>, name: &str, settings: Pairs<'_>) -> Option<String> {
    let image = MetadataImage::sample(1, file);
    let error = validate_creation(&spec(name, settings), &image, &MetricNames::default()).err()?;
    assert_eq!(error.code(), ResponseError::InvalidConfig);
    Some(error.to_string())
}

/// The image after the change, or the message with which it is refused as INVALID_CONFIG.
fn change(
    image: &MetadataImage,
    resource: ConfigResource,
    settings: Pairs<'_>,
    replaces: bool,
) -> Result<MetadataImage, String> {
    let edit = |(name, value): &(&str, &str)| ConfigEdit {
        name: (*name).to_owned(),
        kind: EditKind::Set,
        value: Some((*value).to_owned()),
    };
    let alteration = Alteration { resource, edits: settings.iter().map(edit).collect(), replaces };
    let records = alteration::plan(&alteration, image).map_err(|error| {
        assert_eq!(error.code(), ResponseError::InvalidConfig);
        error.to_string()
    })?;
    Ok(image.clone().after(&records))
}

fn topic_t() -> ConfigResource {
    ConfigResource::Topic("t".to_owned())
}

fn alter(image: &MetadataImage, settings: Pairs<'_>) -> Result<MetadataImage, String> {
    change(image, topic_t(), settings, false)
}

fn config(image: &MetadataImage, topic: &str) -> Arc<TopicConfig> {
    Arc::clone(&image.topic(topic).unwrap().config)
}

/// Asserts that `settings` are refused with `phrase` for a new tiered topic, for an existing one, and when one becomes tiered.
fn assert_refused(settings: Pairs<'_>, phrase: &str) {
    let all = [&[TIERED], settings].concat();
    let tiered = stored(ON, &[("t", &[TIERED])]);
    let refusals = [
        creation(ON, "t", &all),
        alter(&tiered, settings).err(),
        change(&tiered, topic_t(), &all, true).err(),
        alter(&stored(ON, &[("t", settings)]), &[TIERED]).err(),
    ];
    for refusal in refusals {
        assert!(
            refusal.as_ref().is_some_and(|message| message.contains(phrase)),
            "{settings:?}: {refusal:?}"
        );
    }
    assert_eq!(creation(ON, "t", settings), None, "the rule is only for tiered topics");
}

#[test]
fn a_tiered_topic_cannot_be_compacted() {
    for policy in ["compact", "compact,delete"] {
        assert_refused(&[("cleanup.policy", policy)], "only supports topics with cleanup.policy=delete");
    }
    assert_eq!(creation(ON, "t", &[TIERED, ("cleanup.policy", "")]), None);
}

#[test]
fn local_retention_cannot_exceed_a_finite_total() {
    for (total, local) in
        [("retention.ms", "local.retention.ms"), ("retention.bytes", "local.retention.bytes")]
    {
        assert_refused(
            &[(total, "1000"), (local, "1001")],
            &format!("must not be more than {total} property value: 1000"),
        );
        assert_refused(&[(total, "1000"), (local, "-1")], &format!("must not be -1 as {total}"));
        for valid in [
            [(total, "1000"), (local, "1000")],
            [(total, "-1"), (local, "-1")],
            [(total, "-1"), (local, "5")],
        ] {
            assert_eq!(creation(ON, "t", &[TIERED, valid[0], valid[1]]), None);
        }
    }
}

#[test]
fn a_copy_lag_cannot_exceed_a_finite_local_retention() {
    for unit in ["ms", "bytes"] {
        let [total, local, lag] =
            ["retention", "local.retention", "remote.copy.lag"].map(|key| format!("{key}.{unit}"));
        for limit in [&total, &local] {
            assert_refused(
                &[(limit, "1000"), (&lag, "1001")],
                &format!("must not exceed {local} (effective value: 1000)"),
            );
            assert_eq!(creation(ON, "t", &[TIERED, (limit, "1000"), (&lag, "1000")]), None);
        }
        assert_eq!(creation(ON, "t", &[TIERED, (&total, "-1"), (&lag, "9999999999")]), None);
    }
}

#[test]
fn without_copying_the_local_retention_must_be_the_total() {
    let frozen = ("remote.log.copy.disable", "true");
    for local in ["local.retention.ms", "local.retention.bytes"] {
        assert_refused(&[frozen, (local, "5")], "must be set to the identical value");
    }
    assert_eq!(
        creation(ON, "t", &[TIERED, frozen, ("retention.ms", "5"), ("local.retention.ms", "5")]),
        None
    );
}

#[test]
fn turning_it_off_needs_consent_to_delete_the_remote_records() {
    for file in [ON, &[]] {
        let image = stored(file, &[("t", &[TIERED])]);
        let refusal = Some(TieringError::KeepsRemoteData.to_string());
        assert_eq!(alter(&image, &[(ENABLE, "false")]).err(), refusal);
        assert_eq!(change(&image, topic_t(), &[("retention.ms", "5")], true).err(), refusal);
        let off = alter(&image, &[(ENABLE, "false"), (DELETE_ON_DISABLE, "true")]).unwrap();
        let tiering = config(&off, "t").tiering;
        assert!(!tiering.is_requested && tiering.delete_on_disable);
        assert!(alter(&off, &[("retention.ms", "5")]).is_ok());
    }
}

#[test]
fn without_a_store_a_new_setting_is_refused_with_the_reason_unless_it_is_the_default() {
    for file in [&[], UNAVAILABLE] {
        let image = stored(file, &[("t", &[])]);
        let reason = image.config.tiered.why_not().unwrap();
        for (key, other, default) in [
            (ENABLE, "TRUE", "FALSE"),
            ("local.retention.ms", "5", " -2"),
            ("local.retention.bytes", "5", "-2"),
            ("remote.copy.lag.ms", "5", "0"),
            ("remote.copy.lag.bytes", "5", "-1"),
            ("remote.log.copy.disable", "true", "false"),
            (DELETE_ON_DISABLE, "true", "false"),
        ] {
            for refusal in [creation(file, "t", &[(key, other)]), alter(&image, &[(key, other)]).err()] {
                assert!(
                    refusal.is_some_and(|message| message.contains(key) && message.contains(reason)),
                    "{key}"
                );
            }
            assert!(
                creation(file, "t", &[(key, default)]).is_none() && alter(&image, &[(key, default)]).is_ok(),
                "{key}"
            );
        }
    }
}

#[test]
fn without_a_store_a_topic_that_has_such_settings_keeps_running_and_can_be_altered() {
    let old = [TIERED, ("local.retention.ms", "1000")];
    let image = stored(&[], &[("t", &old), ("plain", &[(ENABLE, "false")])]);
    assert!(!config(&image, "t").tiering.enabled);
    assert_eq!(Vec::from_iter(ignored(&image.config, image.topics()).into_values()), [["t"]]);
    let altered = alter(&image, &[("retention.ms", "5")]).unwrap();
    assert_eq!(config(&altered, "t").log.retention_ms, Some(5));
    assert!(change(&image, topic_t(), &[old[0], old[1], ("segment.ms", "5")], true).is_ok());
    assert!(alter(&image, &[("local.retention.ms", "999")]).is_err());
    assert!(alter(&image, &[("cleanup.policy", "compact")]).is_err());
}

#[test]
fn a_stored_tiered_topic_that_compacts_is_not_tiered_until_its_policy_changes() {
    let image = stored(ON, &[("t", &[TIERED, ("cleanup.policy", "compact")]), ("good", &[TIERED])]);
    assert!(!config(&image, "t").tiering.enabled && config(&image, "good").tiering.enabled);
    assert_eq!(Vec::from_iter(ignored(&image.config, image.topics()).into_values()), [["t"]]);
    assert!(alter(&image, &[("segment.ms", "5")]).is_ok());
    assert!(config(&alter(&image, &[("cleanup.policy", "delete")]).unwrap(), "t").tiering.enabled);
}

#[test]
fn internal_topics_and_the_list_are_never_tiered() {
    for name in [OFFSETS_TOPIC, crate::SHARE_STATE_TOPIC, LIST] {
        assert_eq!(creation(ON, name, &[TIERED]), Some(TieringError::Exempt(ENABLE.to_owned()).to_string()));
        assert_eq!(creation(ON, name, &[(ENABLE, "false")]), None);
        assert!(!config(&stored(ON, &[(name, &[TIERED])]), name).tiering.enabled);
    }
}

#[test]
fn a_dynamic_default_reaches_tiered_topics_and_is_validated_like_their_settings() {
    let image = stored(ON, &[("t", &[TIERED])]);
    let set = |image: &MetadataImage, setting| change(image, ConfigResource::Cluster, &[setting], false);
    let short = set(&image, ("log.local.retention.ms", "1000")).unwrap();
    assert_eq!(config(&short, "t").tiering.local_retention_ms, Some(1000));
    for setting in
        [("log.retention.ms", "999"), ("log.local.retention.ms", "-1"), ("log.remote.copy.lag.ms", "1001")]
    {
        assert!(set(&short, setting).is_err(), "{setting:?}");
    }
    let compact = ("log.cleanup.policy", "compact");
    assert_eq!(set(&image, compact).err(), Some(TieringError::CompactingDefault("t".to_owned()).to_string()));
    assert!(set(&alter(&image, &[("cleanup.policy", "delete")]).unwrap(), compact).is_ok());
}

#[test]
fn a_broker_without_a_store_refuses_to_compact_what_others_have_tiered() {
    let compact =
        |image| change(&image, ConfigResource::Cluster, &[("log.cleanup.policy", "compact")], false).err();
    assert!(compact(stored(&[], &[("t", &[TIERED]), (LIST, &[])])).is_some());
    assert_eq!(compact(stored(&[], &[("t", &[TIERED])])), None);
}

#[test]
fn without_a_store_a_new_dynamic_setting_is_refused_and_a_stored_one_stays() {
    let name = "log.local.retention.ms".to_owned();
    let record = ConfigRecord {
        resource_type: ConfigRecord::BROKER,
        resource_name: String::new(),
        name,
        value: Some("5".into()),
    };
    let image = MetadataImage::sample(1, &[]).after(&[record.into()]);
    let is_accepted = |setting| change(&image, ConfigResource::Cluster, &[setting], false).is_ok();
    assert!(
        !is_accepted(("log.local.retention.ms", "6"))
            && !is_accepted(("remote.log.manager.copy.max.bytes.per.second", "6"))
    );
    assert!(is_accepted(("log.retention.ms", "1")) && is_accepted(("log.local.retention.ms", "-2")));
}

#[test]
fn no_default_of_the_broker_weakens_or_shortens_the_list() {
    let weak =
        [("durability", "memory"), ("log.cleanup.policy", "compact,delete"), ("log.retention.bytes", "1")];
    let bare = stored(&weak, &[(LIST, &[]), ("t", &[])]);
    let later = change(&bare, ConfigResource::Cluster, &[("log.retention.ms", "1")], false).unwrap();
    for image in [&bare, &later] {
        let log = log_options(LIST, &config(image, LIST).log);
        assert_eq!((log.compact, log.retention_ms, log.retention_bytes), (false, None, None));
        assert_eq!((log.durability, log.uses_reserve), (Durability::Disk, true));
        assert!(!config(image, LIST).log.compact, "Produce would refuse its records, which have no keys");
    }
    assert_eq!(config(&later, "t").log.retention_ms, Some(1));
    let own = config(&stored(&weak, &[(LIST, &[("retention.ms", "7")])]), LIST);
    assert_eq!((own.log.retention_ms, own.log.retention_bytes), (None, None));
}

#[test]
fn no_change_gives_the_list_a_retention_or_compaction() {
    let image = stored(ON, &[(LIST, &[("retention.ms", "7")])]);
    let is_accepted = |settings: Pairs<'_>, replaces| {
        change(&image, ConfigResource::Topic(LIST.to_owned()), settings, replaces).is_ok()
    };
    for setting in [("retention.ms", "8"), ("retention.bytes", "1"), ("cleanup.policy", "compact,delete")] {
        assert!(!is_accepted(&[setting], false), "{setting:?}");
    }
    let other = ("segment.ms", "60000");
    assert!(is_accepted(&[other], false) && !is_accepted(&[other], true));
    assert!(
        is_accepted(&[("retention.ms", "-1")], false) && is_accepted(&[other, ("retention.ms", "7")], true)
    );
    for (name, kind, value) in [
        ("retention.ms", EditKind::Delete, None),
        ("cleanup.policy", EditKind::Append, Some("compact")),
        ("cleanup.policy", EditKind::Subtract, Some("delete")),
    ] {
        let edit = ConfigEdit { name: name.to_owned(), kind, value: value.map(str::to_owned) };
        assert!(alteration::check_list_edits(LIST, &image, &[edit], false).is_err(), "{kind:?}");
    }
}

#[test]
fn the_list_is_an_ordinary_topic_with_one_replica_when_standalone_and_only_kafkas_keys() {
    let image = MetadataImage::sample(1, ON);
    let list = image.config.tiered.config().unwrap().list_topic;
    let image = image.with_topics(&[remote_log_metadata_spec(&list, false)]);
    let topic = image.topic(LIST).unwrap();
    assert_eq!(
        (topic.partitions.len(), topic.config.min_insync_replicas, topic.is_internal()),
        (50, 1, false)
    );
    let settings = [
        ("cleanup.policy", "delete"),
        ("min.insync.replicas", "2"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
    ];
    assert_eq!(
        remote_log_metadata_spec(&list, true),
        TopicSpec { partitions: 50, replication_factor: 3, ..spec(LIST, &settings) }
    );
}

#[test]
fn the_list_cannot_be_deleted_or_repartitioned_while_a_tiered_topic_exists() {
    for (file, value, is_allowed) in [(ON, "true", false), (&[], "true", false), (ON, "false", true)] {
        let image = stored(file, &[(LIST, &[]), ("t", &[(ENABLE, value)])]);
        let expected = (!is_allowed).then_some(ResponseError::InvalidRequest);
        for list in [TopicRef::Name(LIST.to_owned()), TopicRef::Id(image.topic(LIST).unwrap().id)] {
            let results = validate_deletion(&[list, TopicRef::Name("t".to_owned())], &image);
            assert_eq!(
                Vec::from_iter(results.iter().map(|one| one.as_ref().err().map(|error| error.code()))),
                [expected, None]
            );
        }
        let expansion = Expansion { topic: LIST.to_owned(), count: 2, assignments: None };
        assert_eq!(validate_expansion(&expansion, &image, 10).err().map(|error| error.code()), expected);
    }
}
