//! Groups of different kinds under one name: conversions, refusals, and kinds that are disabled.

use bytes::BufMut;
use thalweg_coordinator::group::share;
use thalweg_metadata::{Alteration, ConfigEdit, ConfigResource, EditKind};

use super::durability::compacted;
use super::member::{Consumer, SESSION_OVER, TOPIC, key_type, nobody};
use super::*;

const CLASSIC_ONLY: [(&str, &str); 2] =
    [("group.coordinator.rebalance.protocols", "classic"), ("group.share.enable", "false")];

/// Version 0 of the embedded consumer protocol: a subscription to [`TOPIC`], or with `partitions` an assignment of it.
fn embedded(partitions: Option<&[i32]>) -> Bytes {
    let mut bytes = vec![0, 0, 0, 0, 0, 1, 0, TOPIC.len() as u8];
    bytes.put_slice(TOPIC.as_bytes());
    if let Some(partitions) = partitions {
        bytes.put_i32(partitions.len() as i32);
        partitions.iter().for_each(|partition| bytes.put_i32(*partition));
    }
    bytes.put_i32(-1);
    bytes.into()
}

fn classic_request(member_id: StrBytes, fresh: u128) -> Join {
    let protocols = vec![(text("range"), embedded(None))];
    Join {
        member_id,
        protocols,
        session_timeout_ms: 45_000,
        random_id: Uuid::from_u128(fresh),
        ..join_request()
    }
}

impl Rig {
    fn join_classic(&self, member_id: StrBytes) -> Joined {
        self.run(async |shard| {
            join(&shard.groups, text("g"), classic_request(member_id, 1), &Latch::new()).await
        })
    }

    /// Joins and syncs. A leader assigns all partitions to itself. Returns the member and its assignment.
    fn rebalance_classic(&self, member_id: StrBytes) -> (Identity, Bytes) {
        let Joined { error, member_id, generation, protocol_type, protocol, .. } =
            self.join_classic(member_id);
        assert_eq!(error, None);
        let assignments = vec![(member_id.clone(), embedded(Some(&[0, 1, 2, 3])))];
        let member = Identity { member_id, instance_id: None, generation };
        let request = Sync { member: member.clone(), protocol_type, protocol, assignments };
        let synced = self.run(async |shard| sync(&shard.groups, text("g"), request, &Latch::new()).await);
        assert_eq!(synced.error, None);
        (member, synced.assignment)
    }

    fn beat_classic(&self, member: &Identity) -> Result<(), GroupError> {
        let member = member.clone();
        self.run(async |shard| heartbeat(&shard.groups, text("g"), member).await)
    }

    fn join_share(&self, group: &'static str) -> Result<(), Refusal> {
        let (client_id, client_host) = Default::default();
        let topics = Some(vec![text(TOPIC)]);
        let request = share::Heartbeat {
            member_id: text("s"),
            member_epoch: 0,
            rack_id: None,
            topics,
            client_id,
            client_host,
        };
        self.run(async |shard| share::heartbeat(&shard.groups, text(group), request).await.map(drop))
    }
}

#[test]
fn a_live_group_is_upgraded_and_downgraded_with_its_members_and_offsets_across_restarts() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::with_topic(&world, &[]);
    let (old, _) = rig.rebalance_classic(StrBytes::new());
    rig.commit_as("g", old.clone(), 0).unwrap();
    let mut new = Consumer::joined(&rig, "g", "new");
    assert!(new.partitions().is_empty(), "the classic member still has them all");
    rig.stop();

    let rig = Rig::with_topic(&world, &[]);
    assert_eq!(rig.beat_classic(&old), Err(GroupError::Rebalance));
    let (old, assignment) = rig.rebalance_classic(old.member_id);
    rig.settle(&mut [&mut new]);
    let rest = Vec::from_iter((0..4).filter(|partition| !new.partitions().contains(partition)));
    assert_eq!((rest.len(), assignment), (2, embedded(Some(&rest))));
    assert_eq!((rig.beat_classic(&old), rig.commit_as("g", old.clone(), 1)), (Ok(()), Ok(())));

    new.leave(&rig);
    assert_eq!(rig.listed("g"), Some((Kind::Classic, "PreparingRebalance")));
    let (old, assignment) = rig.rebalance_classic(old.member_id);
    assert_eq!(assignment, embedded(Some(&[0, 1, 2, 3])));
    rig.stop();

    let rig = Rig::with_topic(&world, &[]);
    assert_eq!((rig.listed("g"), rig.beat_classic(&old)), (Some((Kind::Classic, "Stable")), Ok(())));
    assert_eq!(rig.fetch("g").unwrap().len(), 2);
}

#[test]
fn an_upgrade_tells_a_waiting_join_to_rejoin() {
    let rig = Rig::with_topic(&SimWorld::new(SimOptions::new(1)), &[]);
    rig.rebalance_classic(StrBytes::new());
    let (shard, second) = (Rc::clone(&rig.shard), classic_request(StrBytes::new(), 2));
    let waits = rig
        .runner
        .io(0)
        .spawn("join", async move { join(&shard.groups, text("g"), second, &Latch::new()).await });
    rig.wait(Duration::from_millis(100));
    Consumer::joined(&rig, "g", "new");
    assert_eq!(rig.run(async |_| waits.await).error, Some(GroupError::Rebalance));
}

#[test]
fn without_migration_only_an_empty_group_changes_its_kind() {
    let rig = Rig::with_topic(
        &SimWorld::new(SimOptions::new(1)),
        &[("group.consumer.migration.policy", "disabled")],
    );
    let (old, _) = rig.rebalance_classic(StrBytes::new());
    rig.commit_as("g", old.clone(), 0).unwrap();
    assert_eq!(Consumer::new("g", "new").beat(&rig).unwrap_err().error, GroupError::NotFound);
    assert_eq!(rig.beat_classic(&old), Ok(()));
    rig.wait(SESSION_OVER);
    let new = Consumer::joined(&rig, "g", "new");
    assert_eq!(rig.join_classic(StrBytes::new()).error, Some(GroupError::InconsistentProtocol));
    new.leave(&rig);
    assert_eq!(rig.join_classic(old.member_id).error, Some(GroupError::UnknownMember));
    assert_eq!(rig.listed("g"), Some((Kind::Consumer, "Empty")));
    rig.rebalance_classic(StrBytes::new());
    assert_eq!((rig.listed("g"), rig.fetch("g").unwrap().len()), (Some((Kind::Classic, "Stable")), 1));
}

#[test]
fn a_share_group_and_a_consumer_group_cannot_have_one_name() {
    let rig = Rig::with_topic(&SimWorld::new(SimOptions::new(1)), &[]);
    rig.join_share("g").unwrap();
    let other_kind = GroupError::NotFound.with("Group g is not a consumer group.");
    assert_eq!(
        (Consumer::new("g", "a").beat(&rig), rig.describe("g")),
        (Err(other_kind.clone()), Err(other_kind))
    );
    assert_eq!(rig.join_classic(StrBytes::new()).error, Some(GroupError::InconsistentProtocol));
    assert_eq!(rig.commit_as("g", nobody(), 0), Err(GroupError::NotFound));
    Consumer::joined(&rig, "c", "a");
    assert_eq!(rig.join_share("c"), Err(GroupError::NotFound.with("Group c is not a share group.")));
    let delete_group = || rig.run(async |shard| delete(&shard.groups, vec![text("g")]).await.remove(0));
    assert_eq!(delete_group(), Err(GroupError::NonEmpty));
    rig.wait(SESSION_OVER);
    assert_eq!((delete_group(), Consumer::new("g", "a").beat(&rig)), (Ok(()), Ok(())));
}

/// A broker that has loaded the group `g` with one offset and with streams records of these key types.
fn with_streams_group(world: &SimWorld, key_types: &[u8]) -> Rig {
    let rig = Rig::with_topic(world, &[]);
    rig.commit_as("g", nobody(), 0).unwrap();
    let record = |key_type: &u8| {
        let member: &[u8] = if [19, 21, 22].contains(key_type) { b"\0\x01m" } else { b"" };
        ([&[0, *key_type, 0, 1, b'g'], member].concat(), Some(b"\0\0streams".to_vec()))
    };
    rig.append("g", &Vec::from_iter(key_types.iter().map(record)));
    rig.stop();
    Rig::with_topic(world, &[])
}

#[test]
fn a_streams_group_with_members_is_not_joined_deleted_or_reset() {
    let rig = with_streams_group(&SimWorld::new(SimOptions::new(1)), &WITH_MEMBER);
    let written = rig.records("g");
    assert_eq!(rig.join_classic(StrBytes::new()).error, Some(GroupError::InconsistentProtocol));
    assert_eq!(rig.commit_as("g", nobody(), 0), Err(GroupError::UnknownMember));
    let deleted = rig.run(async |shard| {
        let offsets =
            delete_offsets(&shard.groups, text("g"), vec![(text(TOPIC), 0)], Default::default()).await;
        (offsets, delete(&shard.groups, vec![text("g")]).await, positions(&shard.groups).await.unsupported)
    });
    assert_eq!(deleted, (Err(GroupError::NonEmpty), vec![Err(GroupError::NonEmpty)], 1));
    assert_eq!((rig.records("g"), rig.fetch("g").unwrap().len()), (written, 1));
}

const WITH_MEMBER: [u8; 6] = [19, 23, 17, 21, 20, 22];

/// The key type of each record of `g` from `from` on, and whether it has a value.
fn written_since(rig: &Rig, from: usize) -> Vec<(u8, bool)> {
    rig.records("g")[from..].iter().map(|record| (key_type(record), record.1.is_some())).collect()
}

fn delete_g(rig: &Rig) -> Result<(), GroupError> {
    rig.run(async |shard| delete(&shard.groups, vec![text("g")]).await.remove(0))
}

/// A streams member cannot send heartbeats to this broker. If it never expired, the application could not
/// return to the classic protocol.
#[test]
fn a_classic_member_takes_over_a_streams_group_whose_members_have_expired() {
    let rig = with_streams_group(&SimWorld::new(SimOptions::new(1)), &WITH_MEMBER);
    let before = rig.records("g").len();
    rig.wait(Duration::from_secs(40));
    assert_eq!(rig.join_classic(StrBytes::new()).error, Some(GroupError::InconsistentProtocol));
    rig.wait(Duration::from_secs(6));
    assert_eq!(written_since(&rig, before), [], "Kafka may still take the group back");
    rig.rebalance_classic(StrBytes::new());
    let tombstones = [22, 21, 19, 20, 17, 23].map(|key_type| (key_type, false));
    assert_eq!(written_since(&rig, before)[..7], [&tombstones[..], &[(2, true)]].concat());
    assert_eq!(rig.records("g")[before].0, b"\0\x16\0\x01g\0\x01m");
    assert_eq!(rig.fetch("g").unwrap().len(), 1);
}

#[test]
fn a_streams_group_whose_members_have_expired_can_be_reset_and_deleted() {
    let rig = with_streams_group(&SimWorld::new(SimOptions::new(1)), &WITH_MEMBER);
    assert_eq!(delete_g(&rig), Err(GroupError::NonEmpty));
    rig.wait(SESSION_OVER);
    assert_eq!((rig.commit_as("g", nobody(), 0), delete_g(&rig)), (Ok(()), Ok(())));
    assert_eq!((compacted(rig.records("g"), "g"), delete_g(&rig)), (Vec::new(), Err(GroupError::NotFound)));
}

#[test]
fn a_streams_groups_own_session_timeout_applies() {
    let rig = with_streams_group(&SimWorld::new(SimOptions::new(1)), &WITH_MEMBER);
    rig.run(async |shard| {
        let (name, value) = ("streams.session.timeout.ms".to_owned(), Some("60000".to_owned()));
        let edits = vec![ConfigEdit { name, kind: EditKind::Set, value }];
        let alteration =
            Alteration { resource: ConfigResource::Group("g".to_owned()), edits, replaces: false };
        shard.control_plane.alter_configs(vec![alteration], false).await.remove(0).unwrap();
    });
    rig.wait(Duration::from_secs(55));
    assert_eq!(delete_g(&rig), Err(GroupError::NonEmpty));
    rig.wait(Duration::from_secs(6));
    assert_eq!(delete_g(&rig), Ok(()));
}

#[test]
fn records_of_a_newer_kafka_keep_their_group_and_those_that_kafka_has_retired_do_not() {
    for (key_types, deleted) in [([17, 99], Err(GroupError::NonEmpty)), ([17, 18], Ok(())), ([9, 9], Ok(()))]
    {
        let rig = with_streams_group(&SimWorld::new(SimOptions::new(1)), &key_types);
        rig.wait(SESSION_OVER);
        assert_eq!(delete_g(&rig), deleted);
    }
}

/// Kafka fails to load the partition if the tombstone of type 17 precedes that of type 20, or if either follows the classic record.
#[test]
fn a_classic_join_removes_an_empty_streams_group_first_and_in_kafkas_order() {
    let rig = with_streams_group(&SimWorld::new(SimOptions::new(1)), &[23, 17, 20]);
    let before = rig.records("g").len();
    rig.rebalance_classic(StrBytes::new());
    assert_eq!(written_since(&rig, before)[..4], [(20, false), (17, false), (23, false), (2, true)]);
    assert_eq!(rig.run(async |shard| positions(&shard.groups).await.unsupported), 0);
    assert_eq!(rig.fetch("g").unwrap().len(), 1);
}

#[test]
fn a_disabled_kind_writes_only_tombstones_and_its_consumers_can_return_to_the_classic_protocol() {
    let world = SimWorld::new(SimOptions::new(1));
    let rig = Rig::with_topic(&world, &[]);
    let mut member = Consumer::joined(&rig, "g", "a");
    rig.commit_as("g", member.identity(), 0).unwrap();
    rig.join_share("s").unwrap();
    rig.wait(Duration::from_secs(5));
    let (written, shared) = (rig.records("g").len(), rig.records("s").len());
    rig.stop();

    let rig = Rig::with_topic(&world, &CLASSIC_ONLY);
    let disabled = Err(GroupError::UnsupportedVersion.into());
    assert_eq!(
        [member.beat(&rig), Consumer::new("new", "a").beat(&rig), rig.join_share("s")],
        [(); 3].map(|()| disabled.clone())
    );
    assert_eq!(rig.join_classic(StrBytes::new()).error, Some(GroupError::NotAvailable));
    rig.wait(SESSION_OVER);
    rig.rebalance_classic(StrBytes::new());
    assert!(rig.records("g")[written..].iter().all(|record| key_type(record) == 2 || record.1.is_none()));
    let removed = rig.records("s").split_off(shared);
    assert!(!removed.is_empty() && removed.iter().all(|(_, value)| value.is_none()));
    assert_eq!((rig.records("new"), rig.fetch("g").unwrap().len()), (Vec::new(), 1));
}

/// Another member may still be consuming, so its partitions must not be reassigned.
#[test]
fn a_deadline_that_passes_while_the_feature_is_off_does_not_end_the_sessions_of_other_members() {
    let rig = Rig::with_topic(&SimWorld::new(SimOptions::new(1)), &[]);
    let [mut alive, _silent] = ["a", "b"].map(|id| Consumer::joined(&rig, "g", id));
    rig.wait(Duration::from_secs(40));
    alive.beat(&rig).unwrap();
    rig.run(async |shard| shard.metadata.allow_features(false));
    rig.wait(Duration::from_secs(10));
    assert_eq!(rig.join_classic(StrBytes::new()).error, Some(GroupError::NotAvailable));
    rig.run(async |shard| shard.metadata.allow_features(true));
    (0..3).for_each(|_| rig.settle(&mut [&mut alive]));
    assert_eq!((alive.partitions(), rig.describe("g").unwrap().members.len()), (vec![0, 1, 2, 3], 1));
}
