//! Tests of what a run does to topics, and of what it records about them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use thalweg_loadgen::fake_broker::Script;
use thalweg_loadgen::measured::{Code, Measured};
use thalweg_loadgen::run;
use thalweg_loadgen::wire::error;

use super::{broker, measure, options};

const BRIEF: &str = "--rate 100/s --warmup 0s --duration 100ms";

/// A broker on which every topic exists already, with three replicas and segments of 1 MiB.
fn with_existing_topics() -> Script {
    let topic_settings = Some(vec![("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0.5")]);
    Script {
        partitions: 2,
        replicas: 3,
        creation_error: error::TOPIC_ALREADY_EXISTS,
        topic_settings,
        ..Script::default()
    }
}

#[test]
fn a_topic_that_the_run_did_not_create_is_never_deleted() {
    for (creation_error, create) in [
        (error::TOPIC_ALREADY_EXISTS, "--create-topics"),
        (error::REQUEST_TIMED_OUT, "--create-topics"),
        (0, ""),
    ] {
        let broker = broker(Script { creation_error, ..with_existing_topics() });
        let m = measure(&broker, &format!("--topic orders {create} --delete-topics {BRIEF}"));
        assert_eq!(broker.deleted(), 0);
        assert!(
            m.warnings().iter().any(|w| w.contains("topic orders was not deleted")),
            "{:?}",
            m.warnings()
        );
    }
}

#[test]
fn a_topic_that_others_have_written_to_is_not_deleted() {
    let broker = broker(Script { partitions: 1, foreign_records: 1, ..Script::default() });
    let m = measure(&broker, &format!("--create-topics --delete-topics {BRIEF}"));
    assert_eq!(broker.deleted(), 0);
    assert!(m.warnings().iter().any(|w| w.contains("other producers use it too")), "{:?}", m.warnings());
}

#[test]
fn the_load_waits_for_the_followers_of_a_new_topic() {
    let began = SystemTime::now();
    let script = Script { creation_error: error::NONE, ..with_existing_topics() };
    let m = measure(&broker(script), &format!("--create-topics {BRIEF}"));
    assert!(m.started >= began + Duration::from_millis(1500));
}

#[test]
fn consumers_that_read_everything_in_the_warm_up_say_so() {
    let broker = broker(Script { partitions: 1, store: true, ..Script::default() });
    let mut m = measure(&broker, "--producers 0 --consumers 1 --from earliest --warmup 0s --duration 100ms");
    let is_said = |m: &Measured| m.warnings().iter().any(|w| w.contains("outside the measured window"));
    assert!(!is_said(&m));
    m.stats.consumed_records = 7;
    assert!(is_said(&m));
}

#[test]
fn consumers_alone_measure_the_size_of_the_values_that_they_read() {
    let broker = broker(Script { partitions: 1, store: true, ..Script::default() });
    let written = measure(&broker, &format!("--record-size 20..300 {BRIEF}"));
    let read = measure(&broker, "--producers 0 --consumers 1 --from earliest --warmup 0s --duration 2s");
    assert_eq!(read.stats.window_consumed_records, written.stats.acked_records);
    assert!((20.0..=300.0).contains(&read.value_bytes()), "{}", read.value_bytes());
}

#[test]
fn a_window_that_meets_only_the_small_values_of_its_source_says_so() {
    let m = measure(
        &broker(Script { partitions: 1, ..Script::default() }),
        "--record-size 100:1000000+100MiB:1 --rate 100/s --warmup 0s --duration 1s",
    );
    assert!(m.warnings().iter().any(|w| w.contains("100 bytes instead of 205")), "{:?}", m.warnings());
}

#[test]
fn an_existing_topic_with_other_settings_is_refused_before_any_load() {
    let broker = broker(with_existing_topics());
    for (line, has) in [
        ("--create-topics --topic-config segment.bytes=1GiB", "segment.bytes=1048576"),
        ("--topic-config segment.bytes=1GiB", "segment.bytes=1048576"),
        ("--topic-config retention.ms=1h", "no retention.ms"),
        ("--create-topics --replication-factor 1", "replication factor 3"),
    ] {
        let refused = run::measure(&options(&broker, line), &Arc::default(), None).unwrap_err().to_string();
        assert!(refused.contains(&format!("already exists with {has}")), "{refused}");
    }
    assert_eq!(broker.produced(), 0);
}

#[test]
fn a_result_has_the_settings_that_the_broker_reports() {
    let named = "--topic-config segment.bytes=1MiB --topic-config min.cleanable.dirty.ratio=0.50";
    let m = measure(&broker(with_existing_topics()), &format!("--create-topics {named} {BRIEF}"));
    assert_eq!((m.target.partitions, m.target.replication_factor), (2, 3));
    assert_eq!(Vec::from_iter(m.target.named_settings.iter().map(|(_, value)| value)), ["1048576", "0.5"]);
    assert!(m.doubts().iter().any(|doubt| doubt.code == Some(Code::SegmentNotFilled)));
}

#[test]
fn settings_that_can_be_neither_applied_nor_read_are_not_recorded() {
    let script = Script { topic_settings: None, ..with_existing_topics() };
    let m = measure(&broker(script), &format!("--create-topics --topic-config segment.bytes=1GiB {BRIEF}"));
    assert!(m.target.named_settings.is_empty());
    assert!(m.warnings().iter().any(|w| w.contains("--topic-config was not applied")), "{:?}", m.warnings());
}

#[test]
fn a_segment_counts_as_filled_once_each_partition_has_got_its_size() {
    let mut m =
        measure(&broker(with_existing_topics()), &format!("--topic-config segment.bytes=1MiB {BRIEF}"));
    for (bytes, rolled) in [((2 << 20) - 2, false), (2 << 20, true)] {
        m.stats.acked_bytes = bytes;
        assert_eq!(m.segments().unwrap().rolled, rolled);
        assert_eq!(m.doubts().iter().any(|doubt| doubt.code == Some(Code::SegmentNotFilled)), !rolled);
    }
}

#[test]
fn a_segment_is_not_filled_if_the_broker_compresses_or_rolls_by_time_first() {
    for (setting, option, obstacle) in [
        (("compression.type", "zstd"), "", Some("use --compression zstd")),
        (("compression.type", "zstd"), "--compression zstd", None),
        (("compression.type", "producer"), "--compression lz4", None),
        (("segment.ms", "20"), "", Some("segment.ms=20 rolls")),
        (("segment.ms", "30"), "", None),
    ] {
        let topic_settings = Some(vec![("segment.bytes", "1048576"), setting]);
        let line = format!("--topic-config segment.bytes=1MiB {option} {BRIEF}");
        let mut m = measure(&broker(Script { topic_settings, ..with_existing_topics() }), &line);
        // Each of the two partitions fills a segment in 25 ms.
        m.stats.acked_bytes = 8 << 20;
        assert_eq!(m.segments().unwrap().rolled, obstacle.is_none(), "{setting:?} {option}");
        assert!(
            obstacle.is_none_or(|text| m.warnings().iter().any(|w| w.contains(text))),
            "{:?}",
            m.warnings()
        );
    }
}

#[test]
fn a_result_has_the_durability_that_a_flush_limit_implies() {
    let topic_settings = Some(vec![("durability", "os"), ("flush.messages", "10000")]);
    let m = measure(&broker(Script { topic_settings, ..with_existing_topics() }), BRIEF);
    assert_eq!(m.target.setting("durability"), Some("disk"));
    let about = Vec::from_iter(m.warnings().into_iter().filter(|w| w.contains("durability")));
    assert!(about.len() == 1 && about[0].contains("flush.messages=10000"), "{about:?}");
}

#[test]
fn a_failure_after_a_measurement_does_not_discard_it() {
    let script =
        Script { partitions: 1, deletion_error: error::TOPIC_AUTHORIZATION_FAILED, ..Script::default() };
    let m = measure(&broker(script), &format!("--create-topics --delete-topics {BRIEF}"));
    assert!(m.stats.acked_records > 0 && m.has_leftovers() && !m.has_failed());
}

#[test]
fn replicas_that_are_not_in_sync_are_mentioned_once() {
    let m = measure(&broker(Script { lagging_replicas: 1, ..with_existing_topics() }), BRIEF);
    assert_eq!(
        m.warnings().iter().filter(|w| w.contains("2 of 2 partitions were under-replicated")).count(),
        1
    );
}
