//! Tests of subscriptions by regular expression.

use super::*;

fn with_regex(regex: &str, request: Heartbeat) -> Heartbeat {
    Heartbeat { regex: Some(own(regex)), ..request }
}

impl Fixture {
    /// Resolves the group's regular expressions. Returns whether the group had requested that.
    pub(super) fn resolve(&mut self) -> bool {
        let Some(regexes) = self.group.take_regex_request() else { return false };
        let results =
            regexes.iter().map(|regex| (regex.clone(), matching(regex, &["t", "t2"], &self.env.topics)));
        let results = results.collect();
        self.event(|group, cx, out| group.resolve_regexes(results, cx, out));
        true
    }

    /// Member `a` is at epoch 2 and owns all of `t`, which `t.*` matches.
    pub(super) fn with_regex() -> Fixture {
        let mut f = Fixture::new();
        f.env.settings.session_timeout = Duration::from_secs(3_600);
        assert_eq!(f.ok(with_regex("t.*", join("a", &[]))), (1, Some(vec![])));
        assert!(f.resolve());
        assert_eq!(f.written, [16, 3]);
        assert_eq!(f.ok(beat("a", 1)), (2, Some(vec![0, 1, 2, 3])));
        f
    }
}

#[test]
fn a_resolved_expression_is_reused_for_the_next_member_and_deleted_with_the_last() {
    let mut f = Fixture::with_regex();
    assert_eq!(f.ok(with_regex("t.*", join("b", &[]))).0, 3);
    assert!(!f.resolve() && f.group.is_subscribed("t"));
    f.ok(beat("a", -1));
    assert_eq!(f.written, [-8, -7, -5, 3]);
    assert_eq!(f.ok(with_regex("", beat("b", 3))).0, 5);
    assert_eq!(f.written[..3], [5, -16, 3]);
    assert!(!f.group.is_subscribed("t"));
}

#[test]
fn a_new_topic_is_matched_at_most_every_ten_seconds() {
    let mut f = Fixture::with_regex();
    f.env.topics.set("t2", 1);
    f.pass_ms(10_000);
    f.ok(beat("a", 2));
    assert!(!f.resolve());
    f.pass_ms(1);
    f.ok(beat("a", 2));
    assert!(f.resolve());
    assert_eq!(f.ok(beat("a", 2)), (3, Some(vec![0, 1, 2, 3, 0])));
}

#[test]
fn the_periodic_refresh_writes_nothing_if_the_topics_are_the_same() {
    let mut f = Fixture::with_regex();
    f.pass_ms(600_000);
    f.ok(beat("a", 2));
    assert!(!f.resolve());
    f.pass_ms(1);
    f.ok(beat("a", 2));
    assert!(f.resolve() && f.written.is_empty());
}

#[test]
fn one_resolution_runs_at_a_time_and_a_failed_one_is_retried() {
    let mut f = Fixture::new();
    f.ok(with_regex("t.*", join("a", &[])));
    assert_eq!(f.group.take_regex_request(), Some(names(&["t.*"])));
    f.ok(beat("a", 1));
    assert!(!f.resolve());
    f.group.metadata_hash += 1;
    f.event(|group, cx, out| group.resolve_regexes(Vec::new(), cx, out));
    assert_eq!(f.written, NOTHING, "not even the epoch that an outdated hash would raise");
    f.ok(beat("a", 1));
    assert!(f.resolve());
}

#[test]
fn the_result_for_an_expression_that_nobody_uses_any_more_is_dropped() {
    let mut f = Fixture::new();
    f.ok(with_regex("t.*", join("a", &[])));
    f.ok(beat("a", -1));
    f.event(|group, cx, out| group.resolve_regexes(vec![(own("t.*"), names(&["t"]))], cx, out));
    assert_eq!(f.written, NOTHING);
}

/// The topics of the group stay the same, so only the target shows that a rebalance is needed.
#[test]
fn partitions_are_reassigned_when_their_owners_new_expression_matches_nothing() {
    let mut f = Fixture::with_regex();
    f.ok(join("b", &["t"]));
    f.ok(with_regex("nothing.*", f.owning("a", 2, &[])));
    f.ok(beat("a", 3));
    assert!(f.resolve());
    assert_eq!(f.ok(beat("b", 3)), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn an_invalid_expression_changes_nothing() {
    let request =
        Heartbeat { regex_error: Some("missing closing )".into()), ..with_regex("(", beat("a", 2)) };
    let message = "SubscribedTopicRegex `(` is not a valid regular expression: missing closing ).";
    assert_eq!(Fixture::with_a().refused(request), (GroupError::InvalidRegex, message.into()));
}

#[test]
fn a_result_that_exceeds_a_batch_is_an_error_for_its_subscriber_until_it_fits() {
    let mut f = Fixture::new();
    f.ok(with_regex("t.*", join("a", &[])));
    f.env.settings.record_set_bytes_max = 100;
    assert!(f.resolve() && f.written.is_empty() && f.notices[0].contains("max.message.bytes"));
    let (error, message) = f.refused(beat("a", 1));
    assert!(error == GroupError::Internal && message.contains("max.message.bytes") && !f.resolve());
    f.env.settings.record_set_bytes_max = 1 << 20;
    f.env.now = f.env.now.after(Duration::from_secs(11));
    f.ok(with_regex("t.*", join("a", &[])));
    assert!(f.resolve());
    assert_eq!(f.ok(beat("a", 1)), (2, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_subscriber_keeps_its_topics_if_a_later_result_exceeds_a_batch() {
    let mut f = Fixture::with_regex();
    f.env.topics.set("t2", 1);
    f.env.settings.record_set_bytes_max = 100;
    f.pass_ms(10_001);
    f.ok(beat("a", 2));
    assert!(f.resolve() && f.notices[0].contains("max.message.bytes"));
    assert_eq!(f.ok(beat("a", 2)), (2, None));
}
