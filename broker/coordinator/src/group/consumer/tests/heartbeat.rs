//! Tests of joining, reconciling, leaving, fencing and timeouts.

use thalweg_config::ConsumerAssignor;

use super::*;

#[test]
fn invalid_requests_get_kafkas_messages() {
    let assignors = [ConsumerAssignor::Range, ConsumerAssignor::Uniform];
    let valid = || join("a", &["t"]);
    let cases = [
        (join(" ", &["t"]), "MemberId can't be empty."),
        (Heartbeat { version: 0, ..beat("", 1) }, "MemberId can't be empty."),
        (as_instance("", valid()), "InstanceId can't be empty."),
        (Heartbeat { rack_id: Some(own("\t")), ..valid() }, "RackId can't be empty."),
        (
            Heartbeat { rebalance_timeout_ms: -1, ..valid() },
            "RebalanceTimeoutMs must be provided in first request.",
        ),
        (Heartbeat { owned: None, ..valid() }, "TopicPartitions must be empty when (re-)joining."),
        (
            Heartbeat { topics: None, ..valid() },
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
        ),
        (beat("a", -2), "InstanceId can't be null."),
        (beat("a", -3), "MemberEpoch is invalid."),
    ];
    for (request, message) in cases {
        assert_eq!(
            request.validate("g", &assignors),
            Err(GroupError::InvalidRequest.with(message.to_owned()))
        );
    }
    assert_eq!(valid().validate("", &assignors).unwrap_err().message.unwrap(), "GroupId can't be empty.");
    assert_eq!(Heartbeat { version: 0, ..join("", &[]) }.validate("g", &assignors), Ok(()));
    let message = "ServerAssignor x is not supported. Supported assignors: uniform, range.".to_owned();
    let unknown = Heartbeat { assignor: Some(own("x")), ..valid() };
    assert_eq!(unknown.validate("g", &assignors), Err(GroupError::UnsupportedAssignor.with(message)));
}

#[test]
fn the_first_member_with_a_topic_gets_epoch_2_and_all_partitions() {
    let mut f = Fixture::new();
    let assignment = Some(vec![(f.t, vec![0, 1, 2, 3])]);
    let expected =
        HeartbeatResponse { member_id: own("a"), member_epoch: 2, heartbeat_interval_ms: 1000, assignment };
    assert_eq!(f.send(join("a", &["t"])), Ok(expected));
    assert_eq!((f.group.state_name(), &f.written[..]), ("Stable", &[5, 3, 7, 6, 8][..]));
}

#[test]
fn a_member_without_topics_does_not_raise_the_epoch() {
    let mut f = Fixture::new();
    assert_eq!(f.ok(join("a", &[])), (1, Some(vec![])));
    assert_eq!(f.written, [5, 8]);
    f.reload();
    assert_eq!(f.ok(beat("a", 1)), (1, None));
}

#[test]
fn in_version_0_the_coordinator_generates_the_member_id() {
    let request = Heartbeat { version: 0, random_id: Uuid::max(), ..join("", &["t"]) };
    assert_eq!(Fixture::new().send(request).unwrap().member_id.as_str(), "_____________________w");
}

#[test]
fn a_partition_moves_only_after_its_owner_has_revoked_it() {
    let (mut f, kept) = Fixture::revoking();
    assert_eq!(f.ok(beat("a", 2)), (2, None));
    assert_eq!(f.ok(f.owning("a", 2, &[0, 1, 2, 3])), (2, None));
    assert_eq!(f.ok(beat("b", 3)), (3, None));
    let described = f.group.describe(&f.env.cx());
    let a = &described.members[0];
    assert_eq!(
        (described.state, a.assignment[0].partitions.len(), &a.target[0].partitions),
        ("Reconciling", 4, &kept)
    );
    assert_eq!(f.ok(f.owning("a", 2, &kept)), (3, None));
    assert_eq!(f.ok(beat("b", 3)), (3, Some(others(&kept))));
    assert_eq!(f.group.state_name(), "Stable");
}

#[test]
fn a_member_can_get_back_a_partition_that_it_has_just_revoked_at_once() {
    let (mut f, kept) = Fixture::revoking();
    f.ok(beat("b", -1));
    assert_eq!(f.ok(f.owning("a", 2, &kept)), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_heartbeat_that_changes_nothing_writes_nothing() {
    let mut f = Fixture::with_a();
    f.env.topics.set("unrelated", 1);
    assert_eq!((f.ok(beat("a", 2)), f.written.len()), ((2, None), 0));
    let full = Heartbeat { member_epoch: 2, ..join("a", &["t", "t"]) };
    assert_eq!((f.ok(full), f.written.len()), ((2, Some(vec![0, 1, 2, 3])), 0));
    f.reload();
    assert_eq!((f.ok(beat("a", 2)), f.written.len()), ((2, None), 0));
}

#[test]
fn a_new_rack_is_stored_without_a_new_epoch() {
    let mut f = Fixture::with_a();
    assert_eq!(f.ok(Heartbeat { rack_id: Some(own("r")), ..beat("a", 2) }), (2, None));
    assert_eq!(f.written, [5]);
}

#[test]
fn another_epoch_is_fenced_unless_only_the_last_response_was_lost() {
    let (mut f, kept) = Fixture::revoking();
    f.ok(f.owning("a", 2, &kept));
    let fenced = |relation: &str, epoch: i32| {
        let message = format!(
            "The consumer group member has a {relation} member epoch ({epoch}) than the one known by the group \
             coordinator (3). The member must abandon all its partitions and rejoin."
        );
        (GroupError::FencedMemberEpoch, message)
    };
    assert_eq!(f.refused(beat("a", 4)), fenced("greater", 4));
    assert_eq!(f.refused(f.owning("a", 1, &kept)), fenced("smaller", 1));
    assert_eq!(f.refused(beat("a", 2)), fenced("smaller", 2));
    assert_eq!(f.refused(f.owning("a", 2, &[0, 1, 2, 3])), fenced("smaller", 2));
    assert_eq!(f.ok(f.owning("a", 2, &kept)), (3, None));
}

#[test]
fn an_unknown_member_may_only_join() {
    let mut f = Fixture::with_a();
    let unknown = (GroupError::UnknownMember, "Member x is not a member of group g.".to_owned());
    assert_eq!(f.refused(beat("x", 2)), unknown);
    assert_eq!(f.refused(beat("x", -1)), unknown);
}

#[test]
fn a_known_member_that_joins_again_keeps_its_partitions() {
    let mut f = Fixture::with_a();
    assert_eq!((f.ok(join("a", &["t"])), f.written.len()), ((2, Some(vec![0, 1, 2, 3])), 0));
}

#[test]
fn the_last_member_leaves_an_empty_group_whose_next_assignment_need_not_wait() {
    let mut f = Fixture::with_a();
    f.env.settings.assignment_interval = Duration::from_secs(1);
    let left = HeartbeatResponse {
        member_id: own("a"),
        member_epoch: -1,
        heartbeat_interval_ms: 0,
        assignment: None,
    };
    assert_eq!(f.send(beat("a", -1)), Ok(left));
    assert_eq!(f.written, [-8, -7, -5, 3, 6]);
    assert_eq!((f.group.state_name(), f.group.held_bytes(), f.group.due()), ("Empty", 0, None));
    assert_eq!(f.ok(join("b", &["t"])), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn the_target_is_computed_at_most_once_per_assignment_interval() {
    let mut f = Fixture::with_a();
    f.env.settings.assignment_interval = Duration::from_secs(1);
    assert_eq!(f.ok(join("b", &["t"])), (2, Some(vec![])));
    f.pass_ms(999);
    assert_eq!((f.ok(beat("b", 2)), f.group.state_name()), ((2, None), "Assigning"));
    f.pass_ms(1);
    assert_eq!((f.ok(beat("b", 2)), f.group.state_name()), ((3, None), "Reconciling"));
}

#[test]
fn a_timestamp_from_a_clock_that_is_ahead_does_not_delay_the_target() {
    let mut f = Fixture::with_a();
    f.env.settings.assignment_interval = Duration::from_secs(1);
    f.env.now.0 /= 2;
    assert_eq!(f.ok(join("b", &["t"])).0, 3);
}

#[test]
fn an_unsubscribed_topic_is_revoked_without_waiting_for_the_target() {
    let mut f = Fixture::with_a();
    f.env.settings.assignment_interval = Duration::from_secs(1);
    assert_eq!(f.ok(Heartbeat { topics: Some(vec![]), ..beat("a", 2) }), (2, Some(vec![])));
    assert_eq!(f.written, [5, 3, 8]);
}

#[test]
fn a_topic_that_grows_is_deleted_or_is_created_raises_the_epoch() {
    let mut f = Fixture::with_a();
    f.env.topics.set("t", 5);
    assert_eq!(f.ok(beat("a", 2)), (3, Some(vec![0, 1, 2, 3, 4])));
    f.env.topics.remove("t");
    assert_eq!(f.ok(beat("a", 3)), (3, Some(vec![])));
    assert_eq!(f.ok(f.owning("a", 3, &[])), (4, None));
    let new = f.env.topics.set("t", 1);
    assert_eq!(f.send(beat("a", 4)).unwrap().assignment, Some(vec![(new, vec![0])]));
}

#[test]
fn the_assignor_that_most_members_name_is_used() {
    let mut f = Fixture::with_a();
    let naming = |name: &str, request| Heartbeat { assignor: Some(own(name)), ..request };
    assert_eq!(f.ok(naming("uniform", beat("a", 2))).0, 2);
    assert_eq!(f.ok(naming("range", beat("a", 2))).0, 3);
    assert_eq!(f.group.describe(&f.env.cx()).assignor.as_str(), "range");
    f.ok(naming("uniform", join("b", &["t"])));
    f.ok(naming("uniform", join("c", &["t"])));
    assert_eq!(f.group.describe(&f.env.cx()).assignor.as_str(), "uniform");
}

/// In Kafka each heartbeat of the member that loses the tie raises the epoch.
#[test]
fn a_tie_between_assignors_goes_to_the_default_without_further_epoch_bumps() {
    let mut f = Fixture::new();
    f.ok(Heartbeat { assignor: Some(own("range")), ..join("a", &["missing"]) });
    f.ok(Heartbeat { assignor: Some(own("uniform")), ..join("b", &["missing"]) });
    assert_eq!([f.ok(beat("a", 2)).0, f.ok(beat("b", 3)).0, f.ok(beat("a", 3)).0], [3; 3]);
    assert_eq!(f.group.describe(&f.env.cx()).assignor.as_str(), "uniform");
}

/// Kafka may treat such a group as having equal subscriptions, and then assigns no partitions at all.
#[test]
fn a_member_without_topics_does_not_empty_the_next_target() {
    let mut f = Fixture::with_a();
    f.ok(join("b", &["t"]));
    f.ok(beat("b", -1));
    assert_eq!(f.ok(join("c", &[])), (4, Some(vec![])));
    assert_eq!(f.ok(f.owning("a", 2, &[0, 1, 2, 3])), (4, None));
}

#[test]
fn a_silent_member_is_removed_when_its_session_ends() {
    let mut f = Fixture::with_a();
    f.pass_ms(9_999);
    f.ok(beat("a", 2));
    assert_eq!(f.group.due(), Some(f.env.now.after(SESSION)));
    f.pass_ms(9_999);
    assert_eq!(f.members(), ["a"]);
    f.pass_ms(1);
    assert_eq!(f.notices, ["Removed member a: it sent no heartbeat within the session timeout."]);
    assert_eq!((f.group.state_name(), f.group.epoch()), ("Empty", 3));
}

#[test]
fn a_member_that_does_not_revoke_is_removed_despite_its_heartbeats() {
    let (mut f, _) = Fixture::revoking();
    f.pass_ms(5_999);
    f.ok(beat("a", 2));
    f.pass_ms(1);
    assert_eq!(f.members(), ["b"]);
    assert_eq!(f.ok(beat("b", 3)), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn revoking_in_time_cancels_the_rebalance_timeout() {
    let (mut f, kept) = Fixture::revoking();
    f.ok(f.owning("a", 2, &kept));
    f.pass_ms(9_000);
    assert_eq!(f.members(), ["a", "b"]);
}

#[test]
fn a_static_member_returns_to_its_partitions_without_a_new_epoch() {
    let mut f = Fixture::new();
    f.ok(as_instance("i", join("a", &["t"])));
    assert_eq!((f.ok(as_instance("i", beat("a", -2))), &f.written[..]), ((-2, None), &[8][..]));
    f.env.settings.members_max = 1;
    assert_eq!(f.ok(as_instance("i", join("a2", &["t"]))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!((f.members(), &f.written[..6]), (vec!["a2"], &[-8, -7, -5, 5, 7, 8][..]));
    f.reload();
}

#[test]
fn a_static_member_that_stays_away_loses_its_partitions_when_its_session_ends() {
    let mut f = Fixture::new();
    f.ok(as_instance("i", join("a", &["t"])));
    f.ok(as_instance("i", beat("a", -2)));
    f.pass_ms(5_000);
    assert_eq!(f.ok(join("b", &["t"])), (3, Some(vec![])));
    f.pass_ms(5_000);
    assert_eq!(f.ok(beat("b", 3)), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn an_instance_id_has_one_holder() {
    let mut f = Fixture::new();
    f.ok(as_instance("i", join("a", &["t"])));
    let unreleased = "Static member b with instance id i cannot join the group because the instance id is owned by a member.";
    assert_eq!(
        f.refused(as_instance("i", join("b", &["t"]))),
        (GroupError::UnreleasedInstance, unreleased.into())
    );
    for epoch in [2, -1, -2] {
        let fenced = "Static member b with instance id i was fenced by member a.";
        assert_eq!(
            f.refused(as_instance("i", beat("b", epoch))),
            (GroupError::FencedInstance, fenced.into())
        );
        let unknown = "Instance id j is unknown.";
        assert_eq!(
            f.refused(as_instance("j", beat("a", epoch))),
            (GroupError::UnknownMember, unknown.into())
        );
    }
}

#[test]
fn a_static_member_that_returns_under_another_members_id_leaves_no_partition_unassigned() {
    let mut f = Fixture::with_a();
    f.ok(as_instance("i", join("b", &["t"])));
    f.ok(as_instance("i", beat("b", -2)));
    assert_eq!(f.ok(as_instance("i", join("a", &["t"]))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn an_administrator_removes_several_members_with_one_epoch() {
    let mut f = Fixture::with_a();
    f.ok(as_instance("i", join("b", &["t"])));
    f.ok(join("c", &["t"]));
    let instance = |id: &str, instance: &str| Identity { instance_id: Some(own(instance)), ..who(id, -1) };
    let members =
        [who("a", -1), who("a", -1), instance("", "i"), instance("c", "i"), instance("", "j"), who("x", -1)];
    let unknown = Err(GroupError::UnknownMember);
    let results = f.event(|group, cx, out| group.leave(&members, cx, out));
    assert_eq!(results, [Ok(()), Ok(()), Ok(()), Err(GroupError::FencedInstance), unknown, unknown]);
    assert_eq!((f.members(), f.group.epoch()), (vec!["c"], 5));
    f.event(|group, cx, out| group.leave(&[who("x", -1)], cx, out));
    assert_eq!(f.written, NOTHING);
}
