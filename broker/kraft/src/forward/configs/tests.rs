use thalweg_runtime::bounds::STEPS_PER_TURN_MAX;
use thalweg_runtime::testing::{FakeLoop, at_once};

use super::super::durability::tests::{ORDERS, cluster_setting, image};
use super::*;

fn edits(settings: &[(&str, Option<&str>)]) -> Vec<ConfigEdit> {
    settings.iter().map(|(name, value)| edit((*name).to_owned(), value.map(str::to_owned))).collect()
}

fn planned(
    resource: ConfigResource,
    settings: &[(&str, Option<&str>)],
    replaces: bool,
) -> Result<Plan, AlterationError> {
    let image = image("disk").after_quorum(&[cluster_setting("log.retention.ms", Some("5"))]);
    plan(Alteration { resource, edits: edits(settings), replaces }, &image)
}

fn orders() -> ConfigResource {
    ConfigResource::Topic("orders".to_owned())
}

#[test]
fn durability_is_not_forwarded_but_the_controller_still_authorizes_the_topic() {
    let plan = planned(orders(), &[("durability", Some(" memory"))], false).unwrap();
    assert_eq!(
        plan.change,
        Change { kind: TOPIC, name: "orders".to_owned(), edits: vec![], replaces: false }
    );
    assert_eq!(plan.durability, Some((ORDERS, Some("memory".to_owned()))));
    assert_eq!(planned(orders(), &[("durability", None)], false).unwrap().durability, Some((ORDERS, None)));
}

#[test]
fn an_invalid_durability_or_an_unknown_topic_is_refused_before_anything_is_sent() {
    let invalid = planned(orders(), &[("durability", Some("tape"))], false).unwrap_err();
    assert_eq!(invalid.code(), ResponseError::InvalidConfig);
    let unknown = planned(ConfigResource::Topic("u".to_owned()), &[("durability", Some("os"))], false);
    assert_eq!(unknown.unwrap_err().code(), ResponseError::UnknownTopicOrPartition);
}

#[test]
fn an_unknown_topic_key_is_left_to_the_controller_to_validate() {
    let settings = [("internal.segment.bytes", Some("1024"))];
    assert_eq!(planned(orders(), &settings, false).unwrap().change.edits, edits(&settings));
}

#[test]
fn replacing_a_topics_settings_keeps_a_durability_that_is_not_named() {
    assert_eq!(planned(orders(), &[("retention.ms", Some("1"))], true).unwrap().durability, None);
}

#[test]
fn replacing_the_clusters_settings_keeps_the_durability_of_topics() {
    let change = planned(ConfigResource::Cluster, &[("log.roll.ms", Some("9"))], true).unwrap().change;
    assert_eq!(
        (change.edits, change.replaces),
        (edits(&[("log.roll.ms", Some("9")), ("log.retention.ms", None)]), false)
    );
}

/// The controller stores any value for any broker key without validation.
#[test]
fn broker_settings_are_validated_before_they_are_forwarded() {
    for resource in [ConfigResource::Broker, ConfigResource::Cluster] {
        assert!(planned(resource.clone(), &[("log.retention.ms", Some("x"))], false).is_err());
        assert!(planned(resource.clone(), &[("log.dirs", Some("/x"))], false).is_err());
        assert!(planned(resource, &[("log.retention.ms", Some("7"))], false).is_ok());
    }
}

#[test]
fn a_durability_key_that_is_set_directly_must_be_able_to_take_effect() {
    let key = durability_key::of(ORDERS);
    let is_valid = |resource, key: &str, value| planned(resource, &[(key, Some(value))], false).is_ok();
    assert!(is_valid(ConfigResource::Cluster, &key, "os"));
    assert!(!is_valid(ConfigResource::Cluster, &key, "tape"));
    assert!(!is_valid(ConfigResource::Broker, &key, "os"));
    assert!(!is_valid(ConfigResource::Cluster, "thalweg.topic.durability.orders", "os"));
}

#[test]
fn a_broker_that_cannot_tier_forwards_no_new_setting_of_tiered_storage() {
    let refusal = |resource, setting| planned(resource, &[setting], false).err().map(|error| error.code());
    let invalid = Some(ResponseError::InvalidConfig);
    assert_eq!(refusal(orders(), ("remote.storage.enable", Some("true"))), invalid);
    assert_eq!(refusal(ConfigResource::Cluster, ("log.local.retention.ms", Some("1"))), invalid);
    assert_eq!(refusal(orders(), ("remote.storage.enable", Some("false"))), None);
    assert_eq!(refusal(orders(), ("local.retention.ms", None)), None);
}

#[test]
fn the_outcomes_of_many_resources_are_indexed_in_turns() {
    let (fake, count) = (FakeLoop::default(), 2 * STEPS_PER_TURN_MAX);
    let outcomes = (0..count).map(|number| ((TOPIC, number.to_string()), Ok(())));
    assert_eq!((at_once(by_resource(&fake, outcomes)).len(), fake.pauses.get()), (count, 2));
}
