//! A topic's effective settings. The metadata crate tests which changes are refused.

use super::*;

fn tiering(settings: Pairs<'_>) -> TopicTiering {
    let settings = [&[("remote.storage.enable", "true")], settings].concat();
    file(&[DIRECTORY]).topic_defaults.with_overrides(settings).unwrap().tiering
}

fn local(settings: Pairs<'_>) -> (Option<u64>, Option<u64>) {
    let tiering = tiering(settings);
    (tiering.local_retention_ms, tiering.local_retention_bytes)
}

#[test]
fn local_retention_defaults_to_the_total_and_never_exceeds_it() {
    assert_eq!(local(&[]), (Some(604_800_000), None));
    assert_eq!(local(&[("retention.ms", "-1"), ("retention.bytes", "9")]), (None, Some(9)));
    assert_eq!(local(&[("local.retention.ms", "0"), ("local.retention.bytes", "5")]), (Some(0), Some(5)));
    assert_eq!(
        local(&[("retention.ms", "3"), ("local.retention.ms", "4"), ("local.retention.bytes", "-1")]),
        (Some(3), None)
    );
}

#[test]
fn with_copying_disabled_the_total_retention_applies_to_the_disk() {
    let frozen = [("remote.log.copy.disable", "true"), ("retention.ms", "9"), ("local.retention.ms", "1")];
    assert_eq!(local(&frozen), (Some(9), None));
    assert_eq!(local(&[&frozen[..], &[("cleanup.policy", "")]].concat()), (None, None));
}

#[test]
fn with_an_empty_cleanup_policy_uploaded_segments_still_leave_the_disk() {
    let settings = [("cleanup.policy", ""), ("local.retention.ms", "5")];
    assert!(tiering(&settings).enabled);
    assert_eq!(local(&settings), (Some(5), None));
}

#[test]
fn a_copy_lag_of_minus_one_is_the_local_retention() {
    let lags = |settings| {
        let tiering = tiering(settings);
        (tiering.copy_lag_ms, tiering.copy_lag_bytes)
    };
    assert_eq!(lags(&[]), (Some(0), None));
    assert_eq!(
        lags(&[("remote.copy.lag.ms", "-1"), ("local.retention.ms", "7"), ("retention.bytes", "8")]),
        (Some(7), Some(8))
    );
    assert_eq!(
        lags(&[("remote.copy.lag.ms", "-1"), ("retention.ms", "-1"), ("remote.copy.lag.bytes", "2")]),
        (None, Some(2))
    );
}

#[test]
fn a_topic_is_tiered_only_on_request_and_if_it_is_not_compacted() {
    assert!(tiering(&[]).enabled);
    assert!(!tiering(&[("remote.storage.enable", "false")]).enabled);
    assert!(!tiering(&[("cleanup.policy", "compact,delete")]).enabled);
}
