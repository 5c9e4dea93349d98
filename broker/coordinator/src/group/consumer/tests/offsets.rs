//! Tests of who may commit and fetch offsets.

use super::*;

const PLAIN: CommitKind = CommitKind::Plain { version: 9 };
const STALE: Result<(), GroupError> = Err(GroupError::StaleMemberEpoch);

impl Fixture {
    pub(super) fn commit(
        &self,
        who: &Identity,
        kind: CommitKind,
        partitions: &[i32],
    ) -> Result<(), GroupError> {
        self.group.check_commit(who, kind, &mut partitions.iter().map(|index| (self.t, *index)))
    }
}

#[test]
fn the_current_epoch_may_commit_any_partition_and_a_newer_one_none() {
    let f = Fixture::with_a();
    for kind in [PLAIN, CommitKind::Transactional] {
        assert_eq!(f.commit(&who("a", 2), kind, &[0, 99]), Ok(()));
        assert_eq!(f.commit(&who("a", 3), kind, &[0]), STALE);
        assert_eq!(f.commit(&who("x", 2), kind, &[0]), Err(GroupError::UnknownMember));
    }
    assert_eq!(
        f.commit(&who("a", 2), CommitKind::Plain { version: 8 }, &[0]),
        Err(GroupError::UnsupportedVersion)
    );
}

#[test]
fn an_older_epoch_may_commit_the_partitions_that_the_member_has_owned_since_that_epoch() {
    let mut f = Fixture::with_a();
    f.env.topics.set("t", 5);
    f.ok(beat("a", 2));
    f.reload();
    assert_eq!(f.commit(&who("a", 2), PLAIN, &[0, 3]), Ok(()));
    assert_eq!(f.commit(&who("a", 2), PLAIN, &[0, 4]), STALE);
    assert_eq!(f.commit(&who("a", 1), CommitKind::Transactional, &[0]), STALE);
    f.ok(Heartbeat { topics: Some(vec![]), ..beat("a", 3) });
    assert_eq!(f.commit(&who("a", 2), PLAIN, &[0]), Ok(()), "it is still revoking the partition");
    f.ok(f.owning("a", 3, &[]));
    assert_eq!(f.commit(&who("a", 3), PLAIN, &[0]), STALE);
}

#[test]
fn a_returned_static_member_may_commit_its_partitions_with_any_older_epoch() {
    let mut f = Fixture::new();
    f.ok(as_instance("i", join("a", &["t"])));
    f.ok(as_instance("i", beat("a", -2)));
    f.ok(as_instance("i", join("a2", &["t"])));
    assert_eq!(f.commit(&who("a2", 0), PLAIN, &[0]), Ok(()));
}

#[test]
fn a_commit_without_a_member_needs_an_empty_group_or_a_transaction() {
    assert_eq!(Fixture::new().commit(&who("", -1), CommitKind::Plain { version: 2 }, &[0]), Ok(()));
    let f = Fixture::with_a();
    assert_eq!(f.commit(&who("", -1), PLAIN, &[0]), Err(GroupError::UnknownMember));
    assert_eq!(f.commit(&who("", -1), CommitKind::Transactional, &[0]), Ok(()));
}

#[test]
fn a_fetch_is_checked_only_if_it_names_a_member() {
    let group = Fixture::with_a().group;
    assert_eq!(group.check_fetch(None, -1), Ok(()));
    assert_eq!(group.check_fetch(Some("a"), 2), Ok(()));
    assert_eq!(group.check_fetch(Some("a"), 1), STALE);
    assert_eq!(group.check_fetch(Some(""), -1), Err(GroupError::UnknownMember));
    assert_eq!(group.check_fetch(None, 2), Err(GroupError::UnknownMember));
}

#[test]
fn a_topic_is_subscribed_while_any_member_names_it() {
    let mut f = Fixture::with_a();
    f.ok(join("b", &["t", "missing"]));
    assert!(f.group.is_subscribed("missing"));
    f.ok(beat("b", -1));
    assert!(f.group.is_subscribed("t") && !f.group.is_subscribed("missing"));
}
