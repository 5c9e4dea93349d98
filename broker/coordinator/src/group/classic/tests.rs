//! Tests of a classic group's behaviour, event by event, against that of Kafka 3.2.0.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine::id::ShardId;
use thalweg_engine::io::Monotonic;
use uuid::Uuid;

use super::action::Timeout;
use super::*;
use crate::bounds;
use crate::group::{GroupError, record};
use crate::offset::{CommittedOffset, Offsets};
use crate::runtime::StoreError;

const DELAY_MS: u64 = 3_000;
const SESSION_MS: i32 = 10_000;
const REBALANCE_MS: i32 = 60_000;

struct Room {
    group: Group,
    now: Monotonic,
    next: u64,
    stores: Vec<(StoreId, record::GroupMetadata)>,
    joined: Vec<(u64, Joined)>,
    synced: Vec<(u64, Synced)>,
    lost: Vec<(StrBytes, Timeout)>,
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

impl Room {
    fn new() -> Room {
        Room::with_size(100)
    }

    fn with_size(members_max: usize) -> Room {
        let limits =
            Limits { members_max, member_bytes_max: 1 << 20, initial_delay: Duration::from_millis(DELAY_MS) };
        let group = Group::new(limits);
        Room {
            group,
            now: Monotonic(1),
            next: 0,
            stores: vec![],
            joined: vec![],
            synced: vec![],
            lost: vec![],
        }
    }

    fn clock(&self) -> Clock {
        Clock { now: self.now, wall_ms: i64::try_from(self.now.0 / 1_000_000).unwrap() }
    }

    fn take(&mut self, out: Vec<Action>) {
        for action in out {
            match action {
                Action::RespondToJoin(ticket, joined) => self.joined.push((ticket.number, joined)),
                Action::RespondToSync(ticket, synced) => self.synced.push((ticket.number, synced)),
                Action::Store(id, record) => self.stores.push((id, record)),
                Action::TimedOut(member, silence) => self.lost.push((member, silence)),
            }
        }
    }

    fn ticket(&mut self) -> Ticket {
        self.next += 1;
        Ticket { shard: ShardId(0), number: self.next }
    }

    fn request(&self, member: &str) -> Join {
        Join {
            member_id: text(member),
            instance_id: None,
            client_id: text("c"),
            client_host: text("/h"),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            protocol_type: text("consumer"),
            protocols: vec![(text("range"), Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t"))],
            requires_member_id: false,
            can_skip_assignment: false,
            fresh: Uuid::from_u128(u128::from(self.next) + 1),
        }
    }

    /// Sends a JoinGroup request, and returns the number of its ticket.
    fn join(&mut self, request: Join) -> u64 {
        let (ticket, mut out) = (self.ticket(), Vec::new());
        self.group.join(self.clock(), ticket, request, &mut out);
        self.take(out);
        ticket.number
    }

    fn sync(&mut self, who: &Joined, assignments: &[(&StrBytes, &'static str)]) -> u64 {
        let (ticket, mut out) = (self.ticket(), Vec::new());
        let assignments =
            assignments.iter().map(|(id, bytes)| ((*id).clone(), Bytes::from_static(bytes.as_bytes())));
        let sync = Sync {
            member: identity(who),
            protocol_type: None,
            protocol: None,
            assignments: assignments.collect(),
        };
        self.group.sync(self.clock(), ticket, sync, &mut out);
        self.take(out);
        ticket.number
    }

    fn leave(&mut self, who: &Joined) {
        let mut out = Vec::new();
        self.group.leave(self.clock(), &identity(who), &mut out).unwrap();
        self.take(out);
    }

    fn pass(&mut self, ms: u64) {
        self.now = self.now.after(Duration::from_millis(ms));
        let mut out = Vec::new();
        self.group.tick(self.clock(), &mut out);
        self.take(out);
    }

    fn stored(&mut self, result: Result<(), StoreError>) -> record::GroupMetadata {
        let (id, record) = self.stores.remove(0);
        let mut out = Vec::new();
        self.group.stored(self.clock(), id, result, &mut out);
        self.take(out);
        record
    }

    fn told(&mut self, ticket: u64) -> Joined {
        let at = self.joined.iter().position(|(number, _)| *number == ticket).expect("no answer to the join");
        self.joined.remove(at).1
    }

    fn got(&mut self, ticket: u64) -> Synced {
        let at = self.synced.iter().position(|(number, _)| *number == ticket).expect("no answer to the sync");
        self.synced.remove(at).1
    }

    /// Builds a stable group of `count` members, and returns their JoinGroup responses, the leader's first.
    fn stable(&mut self, count: usize) -> Vec<Joined> {
        let tickets: Vec<_> = (0..count).map(|_| self.join(self.request(""))).collect();
        self.pass(DELAY_MS);
        self.pass(DELAY_MS);
        let mut members: Vec<_> = tickets.into_iter().map(|ticket| self.told(ticket)).collect();
        members.sort_by_key(|member| member.member_id != member.leader);
        let ids: Vec<_> = members.iter().map(|member| (&member.member_id, "mine")).collect();
        let mine: Vec<_> = members.iter().map(|member| self.sync(member, &ids)).collect();
        self.stored(Ok(()));
        for ticket in mine {
            assert_eq!(self.got(ticket).assignment, "mine");
        }
        members
    }
}

fn identity(who: &Joined) -> Identity {
    Identity { member_id: who.member_id.clone(), instance_id: None, generation: who.generation }
}

#[test]
fn a_dynamic_member_first_gets_its_id_and_then_waits_for_other_members() {
    let mut room = Room::new();
    let first = room.join(Join { requires_member_id: true, ..room.request("") });
    let told = room.told(first);
    assert_eq!(told.error, Some(GroupError::MemberIdRequired));
    assert!(told.member_id.starts_with("c-"));
    let again = room.join(room.request(&told.member_id));
    assert_eq!(room.group.phase(), Phase::PreparingRebalance);
    room.pass(DELAY_MS - 1);
    assert!(room.joined.is_empty(), "the initial delay is waited for");
    room.pass(1);
    let joined = room.told(again);
    assert_eq!((joined.error, joined.generation, joined.members.len()), (None, 1, 1));
    assert_eq!(joined.leader, joined.member_id);
    assert_eq!(room.group.phase(), Phase::CompletingRebalance);
}

#[test]
fn new_members_extend_the_initial_delay_up_to_the_rebalance_timeout() {
    let mut room = Room::new();
    room.join(Join { rebalance_timeout_ms: 7_000, ..room.request("") });
    for _ in 0..2 {
        room.pass(DELAY_MS - 1);
        room.join(Join { rebalance_timeout_ms: 7_000, ..room.request("") });
        room.pass(1);
        assert!(room.joined.is_empty());
    }
    room.pass(1_000);
    assert_eq!(room.joined.len(), 3, "3 s + 3 s + what was left of 7 s");
}

#[test]
fn an_assignment_is_sent_only_after_it_is_stored() {
    let mut room = Room::new();
    let ticket = room.join(room.request(""));
    room.pass(DELAY_MS);
    let leader = room.told(ticket);
    let sync = room.sync(&leader, &[(&leader.member_id, "all")]);
    assert!(room.synced.is_empty(), "told before it is stored");
    let record = room.stored(Ok(()));
    assert_eq!((record.generation, &record.members[0].assignment[..]), (1, &b"all"[..]));
    assert_eq!(room.got(sync).assignment, "all");
    assert_eq!(room.group.phase(), Phase::Stable);
}

#[test]
fn an_assignment_that_cannot_be_stored_fails_the_sync_and_triggers_a_rebalance() {
    let mut room = Room::new();
    let ticket = room.join(room.request(""));
    room.pass(DELAY_MS);
    let leader = room.told(ticket);
    let sync = room.sync(&leader, &[(&leader.member_id, "all")]);
    room.stored(Err(StoreError::Storage));
    assert_eq!(room.got(sync).error, Some(GroupError::NotCoordinator));
    assert_eq!(room.group.phase(), Phase::PreparingRebalance);
}

#[test]
fn a_new_member_makes_the_others_rejoin() {
    let mut room = Room::new();
    let members = room.stable(2);
    let third = room.join(room.request(""));
    assert_eq!(room.group.heartbeat(room.clock(), &identity(&members[0])), Err(GroupError::Rebalance));
    let first = room.join(room.request(&members[0].member_id));
    assert!(room.joined.is_empty());
    let second = room.join(room.request(&members[1].member_id));
    let told: Vec<_> = [first, second, third].map(|ticket| room.told(ticket)).into();
    assert!(told.iter().all(|told| told.generation == 2 && told.leader == members[0].member_id));
    assert_eq!(told.iter().map(|told| told.members.len()).collect::<Vec<_>>(), [3, 0, 0]);
}

#[test]
fn only_a_member_without_heartbeats_is_removed_after_the_session_timeout() {
    let mut room = Room::new();
    let members = room.stable(2);
    for _ in 0..3 {
        room.pass(4_000);
        let _told = room.group.heartbeat(room.clock(), &identity(&members[0]));
    }
    assert_eq!(room.group.phase(), Phase::PreparingRebalance);
    assert_eq!(room.group.heartbeat(room.clock(), &identity(&members[1])), Err(GroupError::UnknownMember));
    assert_eq!(room.lost, [(members[1].member_id.clone(), Timeout::Heartbeat)]);
    let again = room.join(room.request(&members[0].member_id));
    assert_eq!(room.told(again).members.len(), 1);
}

#[test]
fn a_member_that_does_not_rejoin_within_the_rebalance_timeout_is_removed() {
    let mut room = Room::new();
    let members = room.stable(2);
    let again = room.join(room.request(&members[0].member_id));
    for _ in 0..6 {
        room.pass(9_999);
        let _told = room.group.heartbeat(room.clock(), &identity(&members[1]));
    }
    assert!(room.joined.is_empty());
    room.pass(6);
    assert_eq!(room.told(again).members.len(), 1);
    assert_eq!(room.lost, [(members[1].member_id.clone(), Timeout::Join)]);
}

#[test]
fn a_member_that_never_sends_sync_group_is_removed() {
    let mut room = Room::new();
    let ticket = room.join(room.request(""));
    room.pass(DELAY_MS);
    let leader = room.told(ticket);
    for _ in 0..7 {
        room.pass(9_000);
        let _told = room.group.heartbeat(room.clock(), &identity(&leader));
    }
    assert_eq!(room.group.phase(), Phase::Empty);
    assert_eq!(room.lost, [(leader.member_id, Timeout::Sync)]);
}

#[test]
fn a_static_member_rejoins_without_a_rebalance() {
    let mut room = Room::new();
    let request = |room: &Room, member: &str| Join { instance_id: Some(text("i")), ..room.request(member) };
    let ticket = room.join(request(&room, ""));
    room.pass(DELAY_MS);
    let old = room.told(ticket);
    let who = Identity { instance_id: Some(text("i")), ..identity(&old) };
    let sync = Sync {
        member: who.clone(),
        protocol_type: None,
        protocol: None,
        assignments: vec![(old.member_id.clone(), Bytes::from_static(b"all"))],
    };
    let mut out = Vec::new();
    room.group.sync(room.clock(), Ticket { shard: ShardId(0), number: 99 }, sync, &mut out);
    room.take(out);
    room.stored(Ok(()));
    let back = room.join(Join { can_skip_assignment: true, ..request(&room, "") });
    assert!(room.joined.is_empty(), "told before it is stored");
    let record = room.stored(Ok(()));
    let new = room.told(back);
    assert_eq!((new.error, new.generation, new.skip_assignment), (None, old.generation, true));
    assert_ne!(new.member_id, old.member_id);
    assert_eq!(
        (&record.members[0].member_id, &record.members[0].assignment[..]),
        (&new.member_id, &b"all"[..])
    );
    assert_eq!(room.group.heartbeat(room.clock(), &who), Err(GroupError::FencedInstance));
    assert_eq!(room.group.phase(), Phase::Stable);
}

#[test]
fn a_full_group_rejects_new_members() {
    let mut room = Room::with_size(2);
    room.stable(2);
    let third = room.join(room.request(""));
    assert_eq!(room.told(third).error, Some(GroupError::Full));
    assert_eq!(room.group.phase(), Phase::Stable);
}

#[test]
fn a_join_with_incompatible_protocols_is_rejected() {
    let mut room = Room::new();
    room.stable(1);
    let other = room.join(Join { protocol_type: text("connect"), ..room.request("") });
    assert_eq!(room.told(other).error, Some(GroupError::InconsistentProtocol));
    let other = room.join(Join { protocols: vec![(text("sticky"), Bytes::new())], ..room.request("") });
    assert_eq!(room.told(other).error, Some(GroupError::InconsistentProtocol));
    let empty = Room::new().group.supports(&text("consumer"), &[]);
    assert!(!empty, "a member without a protocol");
}

/// Regression: every join was rejected with INCONSISTENT_GROUP_PROTOCOL until the join phase ended, because a
/// protocol that no member had counted as unsupported. A pending member id keeps the group in that phase
/// after the last member has left.
#[test]
fn a_group_with_only_a_pending_member_id_left_accepts_a_join() {
    let mut room = Room::new();
    let members = room.stable(2);
    let asking = room.join(Join { requires_member_id: true, ..room.request("") });
    let id = room.told(asking).member_id;
    for member in &members {
        room.leave(member);
    }
    assert_eq!((room.group.phase(), room.group.members.len()), (Phase::PreparingRebalance, 0));
    let range = room.join(room.request(&id));
    let told = room.told(range);
    assert_eq!((told.error, told.generation, told.members.len()), (None, 2, 1));
}

/// The same regression as above, when the members of a new group leave before the initial delay is over.
#[test]
fn a_group_that_became_empty_during_its_initial_delay_accepts_a_join() {
    let mut room = Room::new();
    let asking = room.join(Join { requires_member_id: true, ..room.request("") });
    let id = room.told(asking).member_id;
    let first = room.join(room.request(&id));
    room.leave(&Joined::refused(id, GroupError::UnknownMember));
    assert_eq!(room.told(first).error, Some(GroupError::UnknownMember));
    assert_eq!((room.group.phase(), room.group.members.len()), (Phase::PreparingRebalance, 0));
    let other = Join { protocols: vec![(text("sticky"), Bytes::new())], ..room.request("") };
    let second = room.join(other);
    room.pass(DELAY_MS);
    room.pass(DELAY_MS);
    let told = room.told(second);
    assert_eq!((told.error, told.generation, told.members.len()), (None, 1, 1));
}

#[test]
fn only_members_may_commit_to_a_non_empty_group() {
    let mut room = Room::new();
    let nobody = Identity { generation: -1, ..Identity::default() };
    assert_eq!(room.group.check_commit(room.clock(), &nobody), Ok(()));
    let members = room.stable(1);
    assert_eq!(room.group.check_commit(room.clock(), &nobody), Err(GroupError::UnknownMember));
    assert_eq!(room.group.check_commit(room.clock(), &identity(&members[0])), Ok(()));
    let old = Identity { generation: 0, ..identity(&members[0]) };
    assert_eq!(room.group.check_commit(room.clock(), &old), Err(GroupError::IllegalGeneration));
    let again = room.join(room.request(&members[0].member_id));
    let now = room.told(again);
    assert_eq!(room.group.check_commit(room.clock(), &identity(&now)), Err(GroupError::Rebalance));
}

#[test]
fn the_empty_group_is_stored_when_the_last_member_leaves() {
    let mut room = Room::new();
    let members = room.stable(1);
    let mut out = Vec::new();
    assert_eq!(room.group.leave(room.clock(), &identity(&members[0]), &mut out), Ok(()));
    room.take(out);
    assert_eq!(room.group.phase(), Phase::Empty);
    let record = room.stored(Ok(()));
    assert_eq!((record.generation, record.members.len()), (2, 0));
}

#[test]
fn a_loaded_group_is_stable_and_its_members_start_new_sessions() {
    let mut room = Room::new();
    let members = room.stable(2);
    let record = room.group.metadata(None);
    let limits = Limits { members_max: 10, member_bytes_max: 1 << 20, initial_delay: Duration::ZERO };
    room.group = Group::loaded(limits, Some(record), room.clock());
    assert_eq!((room.group.phase(), room.group.generation()), (Phase::Stable, 1));
    assert_eq!(room.group.heartbeat(room.clock(), &identity(&members[1])), Ok(()));
    assert!(room.group.is_subscribed("t") && !room.group.is_subscribed("u"));
    room.pass(10_000 + bounds::GROUP_TICK_MS);
    assert_eq!(room.group.phase(), Phase::Empty);
}

fn committed(commit_ms: i64) -> CommittedOffset {
    CommittedOffset { offset: 1, leader_epoch: -1, metadata: StrBytes::new(), commit_ms, expire_ms: None }
}

#[test]
fn offsets_expire_as_in_kip_211() {
    let (mut room, mut offsets) = (Room::new(), Offsets::default());
    offsets.load("t", 0, committed(1_000));
    assert_eq!(room.group.expired_offsets(&offsets, 1_999, 1_000), []);
    assert_eq!(
        room.group.expired_offsets(&offsets, 2_000, 1_000),
        [(text("t"), 0)],
        "nobody manages this group"
    );
    let members = room.stable(1);
    offsets.load("u", 0, committed(1_000));
    assert_eq!(room.group.expired_offsets(&offsets, 1 << 40, 1_000), [(text("u"), 0)], "t is subscribed to");
    let mut out = Vec::new();
    room.group.leave(room.clock(), &identity(&members[0]), &mut out).unwrap();
    let empty_since = room.clock().wall_ms;
    assert_eq!(room.group.expired_offsets(&offsets, empty_since + 999, 1_000), []);
    assert_eq!(room.group.expired_offsets(&offsets, empty_since + 1_000, 1_000).len(), 2);
    offsets.begin("t", 0);
    assert_eq!(room.group.expired_offsets(&offsets, 1 << 40, 1_000).len(), 1, "one is being committed");
}

#[test]
fn a_group_with_members_allows_offset_deletion_only_for_unsubscribed_topics() {
    let mut room = Room::new();
    assert_eq!(room.group.check_offset_delete("t"), Ok(()));
    let members = room.stable(1);
    assert_eq!(room.group.check_offset_delete("t"), Err(GroupError::Subscribed));
    assert_eq!(room.group.check_offset_delete("u"), Ok(()));
    assert_eq!(room.group.begin_deletion(room.clock()), Err(GroupError::NonEmpty));
    let mut out = Vec::new();
    room.group.leave(room.clock(), &identity(&members[0]), &mut out).unwrap();
    assert_eq!(room.group.begin_deletion(room.clock()), Ok(()));
    assert_eq!(room.group.begin_deletion(room.clock()), Err(GroupError::NotFound));
    let late = room.join(room.request(""));
    assert_eq!(room.told(late).error, Some(GroupError::NotAvailable));
}

#[test]
fn a_commit_in_flight_restores_a_removed_offset() {
    let mut offsets = Offsets::default();
    offsets.begin("t", 0);
    offsets.remove("t", 0);
    assert_eq!((offsets.len(), offsets.get("t", 0)), (1, None));
    offsets.complete("t", 0, Some((committed(5), 0)));
    assert_eq!(offsets.get("t", 0).map(|offset| offset.commit_ms), Some(5));
    offsets.begin("u", 0);
    offsets.complete("u", 0, None);
    assert_eq!(offsets.len(), 1, "what could not be stored leaves nothing behind");
}

/// Support for the tests below, in which a static member rejoins under a new member id.
impl Room {
    fn static_request(&self) -> Join {
        Join { instance_id: Some(text("i")), ..self.request("") }
    }

    /// Builds a stable group with a static member and, if `with_leader`, a dynamic member as the leader.
    fn stable_with_static(&mut self, with_leader: bool) -> Vec<Joined> {
        let leader = with_leader.then(|| self.join(self.request("")));
        let stays = self.join(self.static_request());
        self.pass(DELAY_MS);
        self.pass(DELAY_MS);
        let tickets = leader.into_iter().chain([stays]);
        let mut members: Vec<_> = tickets.map(|ticket| self.told(ticket)).collect();
        members.sort_by_key(|member| member.member_id != member.leader);
        let mine = self.sync(&members[0], &[]);
        self.stored(Ok(()));
        assert_eq!(self.got(mine).error, None);
        members
    }
}

/// Regression: the member's session expired while its record was being written, which is ignored for a
/// waiting member. The response did not start a new session, so the member was never removed.
#[test]
fn a_rejoined_static_member_starts_a_new_session() {
    let mut room = Room::new();
    room.stable_with_static(false);
    let back = room.join(room.static_request());
    room.pass(11_000);
    room.stored(Ok(()));
    assert_eq!(room.told(back).error, None);
    room.pass(9_000);
    assert_eq!(room.group.phase(), Phase::Stable);
    room.pass(2_000);
    assert_eq!(room.group.phase(), Phase::Empty);
}

/// Regression: the member's JoinGroup request never got a response.
#[test]
fn a_static_member_that_is_removed_while_it_rejoins_gets_an_error_response() {
    let mut room = Room::new();
    let members = room.stable_with_static(true);
    let leader = members.iter().find(|member| !member.member_id.starts_with("i-")).unwrap();
    let back = room.join(room.static_request());
    for _ in 0..8 {
        room.pass(9_000);
        let _told = room.group.heartbeat(room.clock(), &identity(leader));
    }
    assert_eq!(room.told(back).error, Some(GroupError::UnknownMember), "it never asked for its assignment");
    room.stored(Ok(()));
    assert!(room.joined.is_empty());
}

/// Regression: the failed write restored the member's old id, which the client no longer used.
#[test]
fn a_failed_static_member_write_changes_nothing_once_a_rebalance_has_responded() {
    let mut room = Room::new();
    room.stable_with_static(false);
    let back = room.join(room.static_request());
    let other = room.join(room.request(""));
    let (back, other) = (room.told(back), room.told(other));
    assert_eq!((back.error, back.generation, other.generation), (None, 2, 2));
    room.stored(Err(StoreError::Storage));
    let who = Identity { instance_id: Some(text("i")), ..identity(&back) };
    assert_eq!(room.group.heartbeat(room.clock(), &who), Ok(()));
}

#[test]
fn a_loaded_group_that_is_too_large_rebalances_and_rejects_the_last_members_to_rejoin() {
    let mut room = Room::new();
    let members = room.stable(3);
    let limits = Limits { members_max: 2, ..room.group.limits };
    room.group = Group::loaded(limits, Some(room.group.metadata(None)), room.clock());
    assert_eq!(room.group.phase(), Phase::PreparingRebalance);
    assert_eq!(room.group.check_commit(room.clock(), &identity(&members[2])), Ok(()));
    let tickets: Vec<_> = members.iter().map(|member| room.join(room.request(&member.member_id))).collect();
    let told: Vec<_> = tickets.into_iter().map(|ticket| room.told(ticket)).collect();
    assert_eq!((told[2].error, told[2].member_id.as_str()), (Some(GroupError::Full), ""));
    assert_eq!((told[0].generation, told[0].members.len(), told[1].error), (2, 2, None));
}

#[test]
fn the_metadata_of_a_rejoining_member_counts_against_the_memory_limit() {
    let mut room = Room::new();
    let members = room.stable(2);
    let bringing = |room: &Room, member: &Joined, bytes: usize| Join {
        protocols: vec![(text("range"), Bytes::from(vec![0; bytes]))],
        ..room.request(&member.member_id)
    };
    let first = room.join(bringing(&room, &members[0], 1_000_000));
    assert!(room.joined.is_empty());
    let second = room.join(bringing(&room, &members[1], 1_000_000));
    assert_eq!(room.told(second).error, Some(GroupError::Full));
    assert_eq!(room.told(first).members.len(), 1);
    let again = room.join(bringing(&room, &members[0], 1_000_001));
    assert_eq!(room.told(again).error, None);
}

#[test]
fn pending_member_ids_count_against_the_memory_limit() {
    let mut room = Room::new();
    let asking = |room: &Room| Join {
        client_id: StrBytes::from_string("c".repeat(16 << 10)),
        requires_member_id: true,
        ..room.request("")
    };
    let asked: Vec<_> = (0..100).map(|_| room.join(asking(&room))).collect();
    let told = asked.into_iter().map(|ticket| room.told(ticket).error);
    let given = told.filter(|error| *error == Some(GroupError::MemberIdRequired)).count();
    assert!((50..64).contains(&given), "{given} ids of 16 KiB in 1 MiB");
    room.pass(10_000 + bounds::GROUP_TICK_MS);
    let ticket = room.join(asking(&room));
    assert_eq!(room.told(ticket).error, Some(GroupError::MemberIdRequired), "they are forgotten");
}

/// Each deadline makes the group scan all pending ids and members, so deadlines must be coalesced.
#[test]
fn pending_member_ids_expire_in_batches() {
    let mut room = Room::new();
    for _ in 0..1000 {
        room.pass(1);
        let ticket = room.join(Join { requires_member_id: true, ..room.request("") });
        room.told(ticket);
    }
    let mut ticks = 0;
    while let Some(due) = room.group.due() {
        room.now = room.now.max(due);
        room.pass(0);
        ticks += 1;
    }
    assert!(room.group.is_idle());
    assert!(ticks <= 11, "{ticks} looks for a second's worth of ids");
}

#[test]
fn empty_protocols_count_against_the_memory_limit() {
    let mut room = Room::new();
    let ticket = room.join(Join { protocols: vec![(text(""), Bytes::new()); 10_000], ..room.request("") });
    assert_eq!(room.told(ticket).error, Some(GroupError::Full));
}

#[test]
fn assignments_count_toward_the_members_memory() {
    let mut room = Room::new();
    let ticket = room.join(room.request(""));
    room.pass(DELAY_MS);
    room.pass(DELAY_MS);
    let (member, before) = (room.told(ticket), room.group.held_bytes());
    room.sync(&member, &[(&member.member_id, "mine")]);
    room.stored(Ok(()));
    assert_eq!(room.group.held_bytes(), before + "mine".len());
}
