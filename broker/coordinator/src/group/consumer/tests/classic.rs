//! Classic members in a consumer group, and the conversions between the two kinds of group.

use bytes::Bytes;
use thalweg_config::MigrationPolicy;

use super::*;
use crate::bounds::SUBSCRIBED_TOPICS_MAX;
use crate::group::classic::{self, Join, Joined, Phase, Sync};
use crate::group::consumer::embedded::{decode_assignment, decode_subscription, encode_assignment};
use crate::group::record::{GroupMetadata, MemberMetadata};

impl Fixture {
    fn subscription(&self, owned: &[i32]) -> Bytes {
        subscription(3, &["t"], &owned.iter().map(|index| (self.t, *index)).collect(), &self.env.topics)
    }

    fn join(&mut self, join: Join) -> Joined {
        self.event(|group, cx, out| group.classic_join(&join, cx, out))
    }

    /// Rejoins a classic member, and returns its generation.
    #[track_caller]
    fn rejoin(&mut self, id: &str, owned: &[i32]) -> i32 {
        let joined = self.join(classic_join(id, self.subscription(owned)));
        assert_eq!(joined.error, None);
        joined.generation
    }

    fn sync(&mut self, id: &str, generation: i32) -> Result<Vec<i32>, GroupError> {
        let sync = Sync {
            member: who(id, generation),
            protocol_type: None,
            protocol: None,
            assignments: Vec::new(),
        };
        let synced = self.group.classic_sync(&sync, &self.env.cx());
        synced.error.map_or_else(|| Ok(self.indexes(&synced.assignment)), Err)
    }

    fn indexes(&self, assignment: &[u8]) -> Vec<i32> {
        decode_assignment(assignment, &self.env.topics).unwrap().into_iter().map(|(_, index)| index).collect()
    }

    fn classic_beat(&mut self, id: &str, generation: i32) -> Result<(), GroupError> {
        self.group.classic_heartbeat(&who(id, generation), &self.env.cx())
    }

    /// A classic group of generation 5 with the member `c`, which `owned` partitions when it joined.
    fn classic(&self, assigned: Option<&[i32]>, owned: &[i32]) -> ClassicState {
        let encode = |indexes: &[i32]| {
            encode_assignment(&[(self.t, indexes.to_vec())].into(), b"\0\0", &self.env.topics)
        };
        let member = MemberMetadata {
            member_id: own("c"),
            session_timeout_ms: 8_000,
            rebalance_timeout_ms: REBALANCE_MS,
            subscription: self.subscription(owned),
            assignment: assigned.map(encode).unwrap_or_default(),
            ..MemberMetadata::default()
        };
        let protocols = vec![vec![(own("sticky"), member.subscription.clone())]];
        let metadata = GroupMetadata {
            protocol_type: own("consumer"),
            generation: 5,
            members: vec![member],
            ..Default::default()
        };
        ClassicState { metadata, protocols }
    }

    /// Member `a` joins a classic group. Returns its epoch and how many partitions it gets.
    fn upgrade(&mut self, classic: &ClassicState) -> Result<(i32, usize), Refusal> {
        let (group, response) =
            self.event(|_, cx, out| ConsumerGroup::upgrade(classic, &join("a", &["t"]), cx, out))?;
        self.group = group;
        Ok((response.member_epoch, response.assignment.unwrap().iter().map(|(_, it)| it.len()).sum()))
    }

    /// A stable group at epoch 6, in which the classic member `c` owns the returned partitions and `a` the others.
    fn mixed() -> (Fixture, Vec<i32>) {
        let mut f = Fixture::new();
        assert_eq!(f.upgrade(&f.classic(Some(&[0, 1, 2, 3]), &[])), Ok((6, 0)));
        assert_eq!(f.written[..6], [-2, 5, 3, 7, 6, 8]);
        assert_eq!(
            (f.classic_beat("c", 5), f.sync("c", 5)),
            (Err(GroupError::Rebalance), Err(GroupError::Rebalance))
        );
        assert_eq!(f.rejoin("c", &[0, 1, 2, 3]), 5);
        let kept = f.sync("c", 5).unwrap();
        assert_eq!((f.classic_beat("c", 5), f.ok(beat("a", 6))), (Err(GroupError::Rebalance), (6, None)));
        assert_eq!((f.rejoin("c", &kept), f.sync("c", 6)), (6, Ok(kept.clone())));
        assert_eq!((f.classic_beat("c", 6), f.ok(beat("a", 6))), (Ok(()), (6, Some(others(&kept)))));
        (f, kept)
    }
}

#[test]
fn a_converted_group_is_stored_with_its_classic_members() {
    let (mut f, _) = Fixture::mixed();
    f.reload();
    let described = f.group.describe(&f.env.cx());
    let kinds: Vec<_> = described.members.iter().map(|it| (it.is_classic, it.rack_id.as_deref())).collect();
    assert_eq!((described.state, kinds), ("Stable", vec![(false, None), (true, Some("rack"))]));
}

#[test]
fn an_empty_classic_group_converts_under_any_policy() {
    let mut f = Fixture::new();
    f.env.settings.migration_policy = MigrationPolicy::Disabled;
    assert_eq!(f.upgrade(&ClassicState::default()), Ok((2, 4)));
    assert_eq!(f.written, [-2, 5, 3, 7, 6, 8]);
}

#[test]
fn a_refused_upgrade_names_its_reason_and_writes_nothing() {
    type Mutation = fn(&mut Settings, &mut GroupMetadata);
    let cases: [(Mutation, &str); 7] = [
        (|it, _| it.migration_policy = MigrationPolicy::Downgrade, "online upgrade is disabled."),
        (|_, it| it.protocol_type = own("connect"), "the group does not use the consumer embedded protocol."),
        (|it, _| it.members_max = 0, "the group size exceeds the consumer group maximum size."),
        (
            |_, it| it.members[0].assignment = Bytes::from_static(b"\0"),
            "the embedded consumer protocol is malformed.",
        ),
        (|_, it| it.members[0].subscription.truncate(9), "the embedded consumer protocol is malformed."),
        (
            |_, it| it.members[0].assignment = Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x01x"),
            "an unsupported custom",
        ),
        (|it, _| it.record_set_bytes_max = 200, "its records exceed max.message.bytes"),
    ];
    for (spoil, reason) in cases {
        let mut f = Fixture::new();
        let mut classic = f.classic(Some(&[0]), &[]);
        spoil(&mut f.env.settings, &mut classic.metadata);
        let Refusal { error, message } = f.upgrade(&classic).unwrap_err();
        let expected = format!("Cannot upgrade classic group g to consumer group because {reason}");
        assert!(error == GroupError::NotFound && message.unwrap().starts_with(&expected), "{reason}");
        assert_eq!(f.written, NOTHING);
    }
}

#[test]
fn a_conversion_between_join_and_sync_leaves_a_cooperative_member_its_partitions() {
    let (mut eager, mut cooperative) = (Fixture::new(), Fixture::new());
    assert_eq!(eager.upgrade(&eager.classic(None, &[])), Ok((6, 2)));
    assert_eq!(cooperative.upgrade(&cooperative.classic(None, &[0, 1, 2, 3])), Ok((6, 0)));
}

#[test]
fn a_conversion_waits_for_the_partitions_that_a_cooperative_member_is_revoking() {
    let mut f = Fixture::new();
    assert_eq!(f.upgrade(&f.classic(Some(&[0, 1]), &[0, 1, 2, 3])), Ok((6, 0)));
    f.rejoin("c", &[0, 1]);
    assert_eq!(f.ok(beat("a", 6)), (6, Some(vec![2, 3])));
}

#[test]
fn a_classic_member_gets_an_id_first_and_is_never_the_leader() {
    let mut f = Fixture::with_a();
    let first = f.join(classic_join("", f.subscription(&[])));
    assert_eq!(
        (first.error, first.member_id.len(), f.written.len()),
        (Some(GroupError::MemberIdRequired), 22, 0)
    );
    let joined = f.join(classic_join(&first.member_id, f.subscription(&[])));
    assert_eq!((joined.error, joined.generation, joined.protocol.as_deref()), (None, 3, Some("sticky")));
    assert!(joined.leader.is_empty() && joined.members.is_empty());
    assert_eq!(f.sync(&first.member_id, 3), Ok(vec![]));
    assert_eq!(f.classic_beat(&first.member_id, 3), Ok(()), "it waits until its partitions are free");
    f.ok(f.owning("a", 2, &[]));
    assert_eq!(f.classic_beat(&first.member_id, 3), Err(GroupError::Rebalance));
}

#[test]
fn a_join_with_other_protocols_or_against_the_policy_is_refused() {
    let (mut f, _) = Fixture::mixed();
    let valid = classic_join("d", f.subscription(&[]));
    let protocols = vec![(own("range"), f.subscription(&[]))];
    let invalid = [
        Join { protocol_type: own("connect"), ..valid.clone() },
        Join { protocols, ..valid.clone() },
        Join { protocols: Vec::new(), ..valid.clone() },
        classic_join("d", Bytes::from_static(b"\0\x01\0")),
    ];
    for join in invalid {
        assert_eq!((f.join(join).error, f.written.len()), (Some(GroupError::InconsistentProtocol), 0));
    }
    f.env.settings.migration_policy = MigrationPolicy::Disabled;
    assert_eq!(f.join(valid).error, Some(GroupError::InconsistentProtocol));
}

#[test]
fn classic_requests_need_a_classic_member_and_its_generation() {
    let (mut f, _) = Fixture::mixed();
    assert_eq!(
        (f.classic_beat("a", 6), f.sync("a", 6)),
        (Err(GroupError::UnknownMember), Err(GroupError::UnknownMember))
    );
    assert_eq!(f.classic_beat("c", 5), Err(GroupError::IllegalGeneration));
    let sync = Sync {
        member: who("c", 6),
        protocol_type: None,
        protocol: Some(own("range")),
        assignments: Vec::new(),
    };
    assert_eq!(f.group.classic_sync(&sync, &f.env.cx()).error, Some(GroupError::InconsistentProtocol));
    assert_eq!(f.commit(&who("c", 6), CommitKind::Plain { version: 2 }, &[0]), Ok(()));
    assert_eq!(
        f.commit(&who("c", 7), CommitKind::Plain { version: 9 }, &[0]),
        Err(GroupError::IllegalGeneration)
    );
}

#[test]
fn a_classic_member_must_rejoin_and_sync_within_its_rebalance_timeout() {
    for (rejoins, reason) in [(false, "did not rejoin"), (true, "sent no SyncGroup")] {
        let (mut f, kept) = Fixture::mixed();
        f.ok(join("b", &["t"]));
        assert_eq!(f.classic_beat("c", 6), Err(GroupError::Rebalance));
        let generation = if rejoins { f.rejoin("c", &kept) } else { 6 };
        f.pass_ms(5_999);
        assert_ne!(f.classic_beat("c", generation), Err(GroupError::UnknownMember));
        f.pass_ms(1);
        assert!(f.members() == ["a", "b"] && f.notices[0].contains(reason), "{:?}", f.notices);
    }
}

#[test]
fn the_group_becomes_a_classic_one_when_only_classic_members_remain() {
    let (mut f, kept) = Fixture::mixed();
    f.ok(beat("a", -1));
    assert_eq!(f.written, [-8, -8, -7, -7, -6, -5, -5, -4, -3, 2]);
    let Downgrade { state: ClassicState { metadata, .. }, rebalance } = f.group.take_downgrade().unwrap();
    assert_eq!((rebalance, metadata.generation, metadata.protocol.as_deref()), (true, 6, Some("sticky")));
    assert_eq!((metadata.members.len(), f.indexes(&metadata.members[0].assignment)), (1, kept));
}

#[test]
fn a_coordinator_that_loads_a_downgraded_group_still_rebalances_it() {
    let (mut f, _) = Fixture::mixed();
    f.ok(beat("a", -1));
    let mut loaded = classic::Group::loaded(CLASSIC_LIMITS, f.log.classic_group(), f.env.cx().clock);
    for _ in 0..2 {
        f.env.now = f.env.now.after(SESSION / 2);
        assert_eq!(loaded.heartbeat(f.env.cx().clock, &who("c", 6)), Ok(()));
        loaded.tick(f.env.cx().clock, &mut Vec::new());
    }
    assert_eq!((loaded.phase(), loaded.member_count()), (Phase::PreparingRebalance, 1));
}

#[test]
fn a_group_that_may_not_be_downgraded_keeps_serving_its_classic_members() {
    let cases: [fn(&mut Settings); 3] = [
        |it| it.migration_policy = MigrationPolicy::Upgrade,
        |it| it.classic_members_max = 0,
        |it| it.record_set_bytes_max = 500,
    ];
    for prevent in cases {
        let (mut f, kept) = Fixture::mixed();
        prevent(&mut f.env.settings);
        f.ok(beat("a", -1));
        assert!(f.group.take_downgrade().is_none());
        assert_eq!(f.classic_beat("c", 6), Err(GroupError::Rebalance));
        assert_eq!((f.rejoin("c", &kept), f.sync("c", 7)), (7, Ok(vec![0, 1, 2, 3])));
    }
}

#[test]
fn a_static_member_that_returns_as_a_classic_one_converts_the_group_without_a_rebalance() {
    let mut f = Fixture::new();
    f.ok(as_instance("i", join("a", &["t"])));
    let joined = f.join(Join { instance_id: Some(own("i")), ..classic_join("", f.subscription(&[])) });
    let Downgrade { state: ClassicState { metadata, .. }, rebalance } = f.group.take_downgrade().unwrap();
    assert_eq!((joined.generation, metadata.generation, rebalance), (2, 2, false));
    assert_eq!(
        (&metadata.members[0].member_id, f.indexes(&metadata.members[0].assignment)),
        (&joined.member_id, vec![0, 1, 2, 3])
    );
    assert!(f.log.consumer_group(&f.env.cx()).is_none() && f.log.classic_group() == Some(metadata));
}

#[test]
fn a_classic_static_member_is_replaced_without_having_left() {
    let mut f = Fixture::with_a();
    f.join(Join { instance_id: Some(own("i")), ..classic_join("", f.subscription(&[])) });
    assert_eq!(f.ok(as_instance("i", join("b", &["t"]))).0, 3);
    assert_eq!(f.members(), ["a", "b"]);
}

#[test]
fn every_version_of_a_subscription_is_read_and_every_truncation_is_refused() {
    let f = Fixture::new();
    for version in 0..=4 {
        let bytes = subscription(version, &["t", "u"], &[(f.t, 1), (f.t, 9)].into(), &f.env.topics);
        let read = decode_subscription(&bytes, &f.env.topics).unwrap();
        assert_eq!((read.topics, read.owned.len()), (names(&["t", "u"]), usize::from(version >= 1)));
        assert_eq!(
            encode_assignment(&Default::default(), &bytes, &f.env.topics)[..2],
            version.min(3).to_be_bytes()
        );
        for at in 0..bytes.len() {
            assert!(decode_subscription(&bytes[..at], &f.env.topics).is_none());
            for byte in [0x7f, 0xff] {
                let damaged = [&bytes[..at], &[byte], &bytes[at + 1..]].concat();
                assert!(decode_subscription(&damaged, &f.env.topics).is_none_or(|it| it.topics.len() <= 2));
            }
        }
    }
}

#[test]
fn a_classic_subscription_with_too_many_names_is_refused() {
    let mut f = Fixture::with_a();
    let errors = [SUBSCRIBED_TOPICS_MAX + 1, SUBSCRIBED_TOPICS_MAX].map(|count| {
        let count_bytes = u32::try_from(count).unwrap().to_be_bytes();
        let empty_names = [&[0, 0], &count_bytes[..], &vec![0; 2 * count], &[0xff; 4]].concat();
        f.join(classic_join("c", empty_names.into())).error
    });
    assert_eq!(errors, [Some(GroupError::InconsistentProtocol), None]);
}

#[test]
fn an_upgrade_that_cannot_fit_a_batch_is_refused_before_a_subscription_is_decoded() {
    let mut f = Fixture::new();
    let mut classic = f.classic(None, &[]);
    let malformed = Bytes::from(vec![0xff; f.env.settings.record_set_bytes_max + 1]);
    classic.metadata.members[0].subscription = malformed.clone();
    classic.protocols[0][0].1 = malformed;
    assert!(f.upgrade(&classic).unwrap_err().message.unwrap().contains("max.message.bytes"));
}

#[test]
fn a_classic_subscription_that_cannot_fit_a_batch_is_refused_before_it_is_decoded() {
    let mut f = Fixture::with_a();
    let malformed = Bytes::from(vec![0xff; f.env.settings.record_set_bytes_max + 1]);
    assert_eq!(f.join(classic_join("c", malformed)).error, Some(GroupError::Internal));
}
