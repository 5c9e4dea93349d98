use std::collections::BTreeMap;

use super::*;
use crate::keys::group_keys;
use crate::{BrokerConfig, ConfigSource, DynamicConfig, OffsetReset, broker_key, describe_group};

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn broker(file: Pairs<'_>) -> BrokerConfig {
    crate::resolve(file.iter().copied().collect(), 1).unwrap().0
}

fn map(pairs: Pairs<'_>) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn settings(file: Pairs<'_>, own: Pairs<'_>) -> GroupSettings {
    broker(file).groups.settings(&GroupOverrides::new(map(own)))
}

#[test]
fn a_group_without_settings_has_kafkas_defaults() {
    let GroupSettings { consumer, share, .. } = GroupSettings::default();
    let seconds = |times: [Duration; 3]| times.map(|time| time.as_secs());
    assert_eq!(
        seconds([consumer.session_timeout, consumer.heartbeat_interval, consumer.assignment_interval]),
        [45, 5, 1]
    );
    assert_eq!(seconds([share.session_timeout, share.heartbeat_interval, share.lock_duration]), [45, 5, 30]);
    assert_eq!((share.delivery_count_limit, share.record_locks_max), (5, 2000));
    assert_eq!(
        (share.offset_reset, share.read_committed, share.renew_enabled),
        (OffsetReset::Latest, false, true)
    );
    assert_eq!((share.dead_letter_topic, share.dead_letter_copies_record), (None, false));
}

#[test]
fn every_group_key_has_its_synonyms_default_and_takes_effect_unless_documented_otherwise() {
    for key in group_keys::all() {
        if let Some((synonym, default)) = key.synonym.zip(key.default) {
            assert_eq!(broker_key(synonym).unwrap().default, Some(default), "{}", key.name);
        }
        let others = ["true", "false", "earliest", "read_committed", "3000", "50000"];
        let has_effect =
            others.iter().any(|value| settings(&[], &[(key.name, value)]) != GroupSettings::default());
        assert_eq!(has_effect, !key.doc.starts_with("No effect"), "{}", key.name);
    }
}

#[test]
fn a_group_override_wins_and_is_clamped_to_the_current_bounds() {
    let file =
        [("group.share.max.record.lock.duration.ms", "40000"), ("group.share.delivery.count.limit", "3")];
    let own = [("share.record.lock.duration.ms", "60000"), ("consumer.session.timeout.ms", " 50000 ")];
    let GroupSettings { consumer, share, .. } = settings(&file, &own);
    assert_eq!((share.lock_duration.as_secs(), share.delivery_count_limit), (40, 3));
    assert_eq!((consumer.session_timeout.as_secs(), share.session_timeout.as_secs()), (50, 45));
}

#[test]
fn a_stored_setting_that_cannot_be_parsed_is_kept_without_effect() {
    let own = GroupOverrides::new(map(&[("share.delivery.count.limit", "many"), ("share.future", "1")]));
    assert_eq!((broker(&[]).groups.settings(&own), own.stored().len()), (GroupSettings::default(), 2));
}

#[test]
fn group_error_messages_match_kafka() {
    let wide = broker(&[("group.share.min.session.timeout.ms", "1000")]);
    for (name, value, message) in [
        ("nope", "1", "Unknown group config name: nope"),
        (
            "consumer.session.timeout.ms",
            "44999",
            "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.",
        ),
        (
            "share.delivery.count.limit",
            "11",
            "share.delivery.count.limit must be in the range 2 to 10 inclusive.",
        ),
        (
            "share.delivery.count.limit",
            "1",
            "Invalid value 1 for configuration share.delivery.count.limit: Value must be at least 2",
        ),
        (
            "share.session.timeout.ms",
            "5000",
            "share.session.timeout.ms must be greater than share.heartbeat.interval.ms",
        ),
        (
            "errors.deadletterqueue.topic.name",
            "__x",
            "errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'",
        ),
        (
            "share.auto.offset.reset",
            "none",
            "Invalid value none for configuration share.auto.offset.reset: Invalid value `none` for configuration \
             share.auto.offset.reset. The value must be either 'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'.",
        ),
    ] {
        assert_eq!(wide.check_group(&map(&[(name, value)])).unwrap_err().to_string(), message);
    }
    let valid = [("share.session.timeout.ms", "5001"), ("share.auto.offset.reset", "by_duration:PT1H")];
    assert_eq!(wide.check_group(&map(&valid)), Ok(()));
}

#[test]
fn a_bound_that_kafka_4_0_lacks_widens_to_the_configured_default_unless_it_is_set() {
    let (file, key) =
        ([("group.share.partition.max.record.locks", "9000")], "share.partition.max.record.locks");
    assert_eq!(settings(&file, &[]).share.record_locks_max, 9000);
    assert_eq!(settings(&file, &[(key, "8000")]).share.record_locks_max, 8000);
    assert_eq!(broker(&file).check_group(&map(&[(key, "9000")])), Ok(()));
    let refusal = broker(&file).check_group(&map(&[(key, "9001")])).unwrap_err();
    assert_eq!(refusal.to_string(), format!("{key} must be in the range 100 to 9000 inclusive."));
}

#[test]
fn conflicting_broker_settings_prevent_startup_and_are_both_named() {
    let cases: &[(Pairs<'_>, &str)] = &[
        (
            &[("group.consumer.session.timeout.ms", "6000")],
            "or equal to group.consumer.min.session.timeout.ms, but they are 6000 and 45000",
        ),
        (
            &[("group.share.heartbeat.interval.ms", "15001")],
            "less than or equal to group.share.max.heartbeat.interval.ms",
        ),
        (
            &[("group.consumer.min.assignment.interval.ms", "20000")],
            "group.consumer.max.assignment.interval.ms must be greater",
        ),
        (
            &[
                ("group.share.partition.max.record.locks", "5000"),
                ("group.share.max.partition.max.record.locks", "4000"),
            ],
            "group.share.max.partition.max.record.locks",
        ),
        (&[("group.share.max.share.sessions", "199")], "greater than or equal to group.share.max.size"),
        (
            &[("group.share.min.session.timeout.ms", "1"), ("group.share.session.timeout.ms", "5000")],
            "group.share.heartbeat.interval.ms must be less than group.share.session.timeout.ms",
        ),
        (&[("group.coordinator.rebalance.protocols", "consumer")], "Disabling the 'classic' protocol"),
        (&[("group.consumer.assignors", "unifrom")], "uniform, range"),
        (&[("group.consumer.assignors", "")], "uniform, range"),
        (&[("group.consumer.migration.policy", "up")], "bidirectional, upgrade, downgrade, disabled"),
    ];
    for (file, part) in cases {
        let message = crate::resolve(file.iter().copied().collect(), 1).unwrap_err().to_string();
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn a_kafka_4_file_is_accepted_with_warnings_for_keys_without_effect() {
    let file = [
        ("group.coordinator.rebalance.protocols", "classic,consumer,share"),
        (
            "group.consumer.assignors",
            "com.example.Mine, org.apache.kafka.coordinator.group.assignor.RangeAssignor",
        ),
        ("group.consumer.migration.policy", "UPGRADE"),
        ("group.coordinator.threads", "8"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ];
    let (config, warnings) = crate::resolve(file.into_iter().collect(), 1).unwrap();
    let consumer = config.groups.consumer;
    assert_eq!(
        (consumer.assignors, consumer.migration_policy),
        (vec![ConsumerAssignor::Range], MigrationPolicy::Upgrade)
    );
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(
        warnings[0].starts_with("group.coordinator.threads: no effect")
            && warnings[1].contains("com.example.Mine")
    );
    let only_custom = broker(&[("group.consumer.assignors", "com.example.Mine")]);
    assert_eq!(only_custom.groups.consumer.assignors, ConsumerGroupConfig::default().assignors);
}

#[test]
fn assignment_intervals_and_dead_letter_settings_are_dynamic_within_their_bounds() {
    let with = |cluster: Pairs<'_>| {
        broker(&[]).with_dynamic(DynamicConfig { cluster: map(cluster), ..Default::default() })
    };
    let groups = with(&[
        ("group.share.assignment.interval.ms", "0"),
        ("errors.deadletterqueue.topic.name.prefix", ""),
    ]);
    let share = groups.unwrap().groups.share;
    assert_eq!((share.membership.assignment_interval_ms.default, &*share.dead_letter_topic_prefix), (0, ""));
    assert!(with(&[("group.consumer.assignment.interval.ms", "15001")]).is_err());
    assert!(with(&[("group.consumer.session.timeout.ms", "50000")]).is_err());
}

#[test]
fn a_group_is_described_with_the_brokers_keys_as_synonyms() {
    let config = broker(&[("group.share.delivery.count.limit", "3")]);
    let own = GroupOverrides::new(map(&[("share.delivery.count.limit", "+4"), ("share.future", "secret")]));
    let described = describe_group(&config, &own);
    let shown = |name: &str| {
        let key = described.iter().find(|key| key.name == name).unwrap();
        let synonyms =
            key.synonyms.iter().map(|it| format!("{}={}", it.name, it.value.as_deref().unwrap_or("?")));
        (key.value.as_deref(), key.source, synonyms.collect::<Vec<_>>().join(" "))
    };
    let all =
        "share.delivery.count.limit=4 group.share.delivery.count.limit=3 group.share.delivery.count.limit=5";
    assert_eq!(shown("share.delivery.count.limit"), (Some("4"), ConfigSource::Group, all.to_owned()));
    let own_default = "share.auto.offset.reset=latest".to_owned();
    assert_eq!(shown("share.auto.offset.reset"), (Some("latest"), ConfigSource::Default, own_default));
    assert_eq!(shown("share.future"), (None, ConfigSource::Group, "share.future=?".to_owned()));
    assert!(described.iter().all(|key| !key.name.contains("offload")));
}
