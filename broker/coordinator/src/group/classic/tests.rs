//! Tests of a classic group's behaviour, event by event, against that of Kafka 3.2.0.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::id::ShardId;
use thalweg_engine_core::io::Monotonic;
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

struct Fixture {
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

impl Fixture {
    fn new() -> Fixture {
        Fixture::with_size(100)
    }

    fn with_size(members_max: usize) -> Fixture {
        let limits =
            Limits { members_max, member_bytes_max: 1 << 20, initial_delay: Duration::from_millis(DELAY_MS) };
        let group = Group::new(limits);
        Fixture {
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
            random_id: Uuid::from_u128(u128::from(self.next) + 1),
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

    fn response(&mut self, ticket: u64) -> Joined {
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
        let mut members: Vec<_> = tickets.into_iter().map(|ticket| self.response(ticket)).collect();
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
    let mut fixture = Fixture::new();
    let first = fixture.join(Join { requires_member_id: true, ..fixture.request("") });
    let response = fixture.response(first);
    assert_eq!(response.error, Some(GroupError::MemberIdRequired));
    assert!(response.member_id.starts_with("c-"));
    let again = fixture.join(fixture.request(&response.member_id));
    assert_eq!(fixture.group.phase(), Phase::PreparingRebalance);
    fixture.pass(DELAY_MS - 1);
    assert!(fixture.joined.is_empty(), "the initial delay is waited for");
    fixture.pass(1);
    let joined = fixture.response(again);
    assert_eq!((joined.error, joined.generation, joined.members.len()), (None, 1, 1));
    assert_eq!(joined.leader, joined.member_id);
    assert_eq!(fixture.group.phase(), Phase::CompletingRebalance);
}

#[test]
fn new_members_extend_the_initial_delay_up_to_the_rebalance_timeout() {
    let mut fixture = Fixture::new();
    fixture.join(Join { rebalance_timeout_ms: 7_000, ..fixture.request("") });
    for _ in 0..2 {
        fixture.pass(DELAY_MS - 1);
        fixture.join(Join { rebalance_timeout_ms: 7_000, ..fixture.request("") });
        fixture.pass(1);
        assert!(fixture.joined.is_empty());
    }
    fixture.pass(1_000);
    assert_eq!(fixture.joined.len(), 3, "3 s + 3 s + what was left of 7 s");
}

#[test]
fn an_assignment_is_sent_only_after_it_is_stored() {
    let mut fixture = Fixture::new();
    let ticket = fixture.join(fixture.request(""));
    fixture.pass(DELAY_MS);
    let leader = fixture.response(ticket);
    let sync = fixture.sync(&leader, &[(&leader.member_id, "all")]);
    assert!(fixture.synced.is_empty(), "told before it is stored");
    let record = fixture.stored(Ok(()));
    assert_eq!((record.generation, &record.members[0].assignment[..]), (1, &b"all"[..]));
    assert_eq!(fixture.got(sync).assignment, "all");
    assert_eq!(fixture.group.phase(), Phase::Stable);
}

#[test]
fn an_assignment_that_cannot_be_stored_fails_the_sync_and_triggers_a_rebalance() {
    let mut fixture = Fixture::new();
    let ticket = fixture.join(fixture.request(""));
    fixture.pass(DELAY_MS);
    let leader = fixture.response(ticket);
    let sync = fixture.sync(&leader, &[(&leader.member_id, "all")]);
    fixture.stored(Err(StoreError::Storage));
    assert_eq!(fixture.got(sync).error, Some(GroupError::NotCoordinator));
    assert_eq!(fixture.group.phase(), Phase::PreparingRebalance);
}

#[test]
fn a_new_member_makes_the_others_rejoin() {
    let mut fixture = Fixture::new();
    let members = fixture.stable(2);
    let third = fixture.join(fixture.request(""));
    assert_eq!(fixture.group.heartbeat(fixture.clock(), &identity(&members[0])), Err(GroupError::Rebalance));
    let first = fixture.join(fixture.request(&members[0].member_id));
    assert!(fixture.joined.is_empty());
    let second = fixture.join(fixture.request(&members[1].member_id));
    let response: Vec<_> = [first, second, third].map(|ticket| fixture.response(ticket)).into();
    assert!(
        response.iter().all(|response| response.generation == 2 && response.leader == members[0].member_id)
    );
    assert_eq!(response.iter().map(|response| response.members.len()).collect::<Vec<_>>(), [3, 0, 0]);
}

#[test]
fn only_a_member_without_heartbeats_is_removed_after_the_session_timeout() {
    let mut fixture = Fixture::new();
    let members = fixture.stable(2);
    for _ in 0..3 {
        fixture.pass(4_000);
        let _response = fixture.group.heartbeat(fixture.clock(), &identity(&members[0]));
    }
    assert_eq!(fixture.group.phase(), Phase::PreparingRebalance);
    assert_eq!(
        fixture.group.heartbeat(fixture.clock(), &identity(&members[1])),
        Err(GroupError::UnknownMember)
    );
    assert_eq!(fixture.lost, [(members[1].member_id.clone(), Timeout::Heartbeat)]);
    let again = fixture.join(fixture.request(&members[0].member_id));
    assert_eq!(fixture.response(again).members.len(), 1);
}

#[test]
fn a_member_that_does_not_rejoin_within_the_rebalance_timeout_is_removed() {
    let mut fixture = Fixture::new();
    let members = fixture.stable(2);
    let again = fixture.join(fixture.request(&members[0].member_id));
    for _ in 0..6 {
        fixture.pass(9_999);
        let _response = fixture.group.heartbeat(fixture.clock(), &identity(&members[1]));
    }
    assert!(fixture.joined.is_empty());
    fixture.pass(6);
    assert_eq!(fixture.response(again).members.len(), 1);
    assert_eq!(fixture.lost, [(members[1].member_id.clone(), Timeout::Join)]);
}

#[test]
fn a_member_that_never_sends_sync_group_is_removed() {
    let mut fixture = Fixture::new();
    let ticket = fixture.join(fixture.request(""));
    fixture.pass(DELAY_MS);
    let leader = fixture.response(ticket);
    for _ in 0..7 {
        fixture.pass(9_000);
        let _response = fixture.group.heartbeat(fixture.clock(), &identity(&leader));
    }
    assert_eq!(fixture.group.phase(), Phase::Empty);
    assert_eq!(fixture.lost, [(leader.member_id, Timeout::Sync)]);
}

#[test]
fn a_static_member_rejoins_without_a_rebalance() {
    let mut fixture = Fixture::new();
    let request =
        |fixture: &Fixture, member: &str| Join { instance_id: Some(text("i")), ..fixture.request(member) };
    let ticket = fixture.join(request(&fixture, ""));
    fixture.pass(DELAY_MS);
    let old = fixture.response(ticket);
    let who = Identity { instance_id: Some(text("i")), ..identity(&old) };
    let sync = Sync {
        member: who.clone(),
        protocol_type: None,
        protocol: None,
        assignments: vec![(old.member_id.clone(), Bytes::from_static(b"all"))],
    };
    let mut out = Vec::new();
    fixture.group.sync(fixture.clock(), Ticket { shard: ShardId(0), number: 99 }, sync, &mut out);
    fixture.take(out);
    fixture.stored(Ok(()));
    let back = fixture.join(Join { can_skip_assignment: true, ..request(&fixture, "") });
    assert!(fixture.joined.is_empty(), "told before it is stored");
    let record = fixture.stored(Ok(()));
    let new = fixture.response(back);
    assert_eq!((new.error, new.generation, new.skip_assignment), (None, old.generation, true));
    assert_ne!(new.member_id, old.member_id);
    assert_eq!(
        (&record.members[0].member_id, &record.members[0].assignment[..]),
        (&new.member_id, &b"all"[..])
    );
    assert_eq!(fixture.group.heartbeat(fixture.clock(), &who), Err(GroupError::FencedInstance));
    assert_eq!(fixture.group.phase(), Phase::Stable);
}

#[test]
fn a_full_group_rejects_new_members() {
    let mut fixture = Fixture::with_size(2);
    fixture.stable(2);
    let third = fixture.join(fixture.request(""));
    assert_eq!(fixture.response(third).error, Some(GroupError::Full));
    assert_eq!(fixture.group.phase(), Phase::Stable);
}

#[test]
fn a_join_with_incompatible_protocols_is_rejected() {
    let mut fixture = Fixture::new();
    fixture.stable(1);
    let other = fixture.join(Join { protocol_type: text("connect"), ..fixture.request("") });
    assert_eq!(fixture.response(other).error, Some(GroupError::InconsistentProtocol));
    let other = fixture.join(Join { protocols: vec![(text("sticky"), Bytes::new())], ..fixture.request("") });
    assert_eq!(fixture.response(other).error, Some(GroupError::InconsistentProtocol));
    let empty = Fixture::new().group.supports(&text("consumer"), &[]);
    assert!(!empty, "a member without a protocol");
}

/// Regression: every join was rejected with INCONSISTENT_GROUP_PROTOCOL until the join phase ended, because a
/// protocol that no member had counted as unsupported. A pending member id keeps the group in that phase
/// after the last member has left.
#[test]
fn a_group_with_only_a_pending_member_id_left_accepts_a_join() {
    let mut fixture = Fixture::new();
    let members = fixture.stable(2);
    let asking = fixture.join(Join { requires_member_id: true, ..fixture.request("") });
    let id = fixture.response(asking).member_id;
    for member in &members {
        fixture.leave(member);
    }
    assert_eq!((fixture.group.phase(), fixture.group.members.len()), (Phase::PreparingRebalance, 0));
    let range = fixture.join(fixture.request(&id));
    let response = fixture.response(range);
    assert_eq!((response.error, response.generation, response.members.len()), (None, 2, 1));
}

/// The same regression as above, when the members of a new group leave before the initial delay is over.
#[test]
fn a_group_that_became_empty_during_its_initial_delay_accepts_a_join() {
    let mut fixture = Fixture::new();
    let asking = fixture.join(Join { requires_member_id: true, ..fixture.request("") });
    let id = fixture.response(asking).member_id;
    let first = fixture.join(fixture.request(&id));
    fixture.leave(&Joined::refused(id, GroupError::UnknownMember));
    assert_eq!(fixture.response(first).error, Some(GroupError::UnknownMember));
    assert_eq!((fixture.group.phase(), fixture.group.members.len()), (Phase::PreparingRebalance, 0));
    let other = Join { protocols: vec![(text("sticky"), Bytes::new())], ..fixture.request("") };
    let second = fixture.join(other);
    fixture.pass(DELAY_MS);
    fixture.pass(DELAY_MS);
    let response = fixture.response(second);
    assert_eq!((response.error, response.generation, response.members.len()), (None, 1, 1));
}

#[test]
fn only_members_may_commit_to_a_non_empty_group() {
    let mut fixture = Fixture::new();
    let nobody = Identity { generation: -1, ..Identity::default() };
    assert_eq!(fixture.group.check_commit(fixture.clock(), &nobody), Ok(()));
    let members = fixture.stable(1);
    assert_eq!(fixture.group.check_commit(fixture.clock(), &nobody), Err(GroupError::UnknownMember));
    assert_eq!(fixture.group.check_commit(fixture.clock(), &identity(&members[0])), Ok(()));
    let old = Identity { generation: 0, ..identity(&members[0]) };
    assert_eq!(fixture.group.check_commit(fixture.clock(), &old), Err(GroupError::IllegalGeneration));
    let again = fixture.join(fixture.request(&members[0].member_id));
    let now = fixture.response(again);
    assert_eq!(fixture.group.check_commit(fixture.clock(), &identity(&now)), Err(GroupError::Rebalance));
}

#[test]
fn the_empty_group_is_stored_when_the_last_member_leaves() {
    let mut fixture = Fixture::new();
    let members = fixture.stable(1);
    let mut out = Vec::new();
    assert_eq!(fixture.group.leave(fixture.clock(), &identity(&members[0]), &mut out), Ok(()));
    fixture.take(out);
    assert_eq!(fixture.group.phase(), Phase::Empty);
    let record = fixture.stored(Ok(()));
    assert_eq!((record.generation, record.members.len()), (2, 0));
}

#[test]
fn a_loaded_group_is_stable_and_its_members_start_new_sessions() {
    let mut fixture = Fixture::new();
    let members = fixture.stable(2);
    let record = fixture.group.metadata(None);
    let limits = Limits { members_max: 10, member_bytes_max: 1 << 20, initial_delay: Duration::ZERO };
    fixture.group = Group::loaded(limits, Some(record), fixture.clock());
    assert_eq!((fixture.group.phase(), fixture.group.generation()), (Phase::Stable, 1));
    assert_eq!(fixture.group.heartbeat(fixture.clock(), &identity(&members[1])), Ok(()));
    assert!(fixture.group.is_subscribed("t") && !fixture.group.is_subscribed("u"));
    fixture.pass(10_000 + bounds::GROUP_TICK_MS);
    assert_eq!(fixture.group.phase(), Phase::Empty);
}

fn committed(commit_ms: i64) -> CommittedOffset {
    CommittedOffset {
        offset: 1,
        leader_epoch: -1,
        metadata: StrBytes::new(),
        commit_ms,
        expire_ms: None,
        topic_id: uuid::Uuid::nil(),
    }
}

#[test]
fn offsets_expire_as_in_kip_211() {
    let (mut fixture, mut offsets) = (Fixture::new(), Offsets::default());
    offsets.load("t", 0, committed(1_000));
    assert_eq!(fixture.group.expired_offsets(&offsets, 1_999, 1_000), []);
    assert_eq!(
        fixture.group.expired_offsets(&offsets, 2_000, 1_000),
        [(text("t"), 0)],
        "nobody manages this group"
    );
    let members = fixture.stable(1);
    offsets.load("u", 0, committed(1_000));
    assert_eq!(
        fixture.group.expired_offsets(&offsets, 1 << 40, 1_000),
        [(text("u"), 0)],
        "t is subscribed to"
    );
    let mut out = Vec::new();
    fixture.group.leave(fixture.clock(), &identity(&members[0]), &mut out).unwrap();
    let empty_since = fixture.clock().wall_ms;
    assert_eq!(fixture.group.expired_offsets(&offsets, empty_since + 999, 1_000), []);
    assert_eq!(fixture.group.expired_offsets(&offsets, empty_since + 1_000, 1_000).len(), 2);
    offsets.begin("t", 0);
    assert_eq!(fixture.group.expired_offsets(&offsets, 1 << 40, 1_000).len(), 1, "one is being committed");
}

#[test]
fn a_group_with_members_allows_offset_deletion_only_for_unsubscribed_topics() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.group.check_offset_delete("t"), Ok(()));
    let members = fixture.stable(1);
    assert_eq!(fixture.group.check_offset_delete("t"), Err(GroupError::Subscribed));
    assert_eq!(fixture.group.check_offset_delete("u"), Ok(()));
    assert_eq!(fixture.group.begin_deletion(fixture.clock()), Err(GroupError::NonEmpty));
    let mut out = Vec::new();
    fixture.group.leave(fixture.clock(), &identity(&members[0]), &mut out).unwrap();
    assert_eq!(fixture.group.begin_deletion(fixture.clock()), Ok(()));
    assert_eq!(fixture.group.begin_deletion(fixture.clock()), Err(GroupError::NotFound));
    let late = fixture.join(fixture.request(""));
    assert_eq!(fixture.response(late).error, Some(GroupError::NotAvailable));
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
impl Fixture {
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
        let mut members: Vec<_> = tickets.map(|ticket| self.response(ticket)).collect();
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
    let mut fixture = Fixture::new();
    fixture.stable_with_static(false);
    let back = fixture.join(fixture.static_request());
    fixture.pass(11_000);
    fixture.stored(Ok(()));
    assert_eq!(fixture.response(back).error, None);
    fixture.pass(9_000);
    assert_eq!(fixture.group.phase(), Phase::Stable);
    fixture.pass(2_000);
    assert_eq!(fixture.group.phase(), Phase::Empty);
}

/// Regression: the member's JoinGroup request never got a response.
#[test]
fn a_static_member_that_is_removed_while_it_rejoins_gets_an_error_response() {
    let mut fixture = Fixture::new();
    let members = fixture.stable_with_static(true);
    let leader = members.iter().find(|member| !member.member_id.starts_with("i-")).unwrap();
    let back = fixture.join(fixture.static_request());
    for _ in 0..8 {
        fixture.pass(9_000);
        let _response = fixture.group.heartbeat(fixture.clock(), &identity(leader));
    }
    assert_eq!(
        fixture.response(back).error,
        Some(GroupError::UnknownMember),
        "it never asked for its assignment"
    );
    fixture.stored(Ok(()));
    assert!(fixture.joined.is_empty());
}

/// Regression: the failed write restored the member's old id, which the client no longer used.
#[test]
fn a_failed_static_member_write_changes_nothing_once_a_rebalance_has_responded() {
    let mut fixture = Fixture::new();
    fixture.stable_with_static(false);
    let back = fixture.join(fixture.static_request());
    let other = fixture.join(fixture.request(""));
    let (back, other) = (fixture.response(back), fixture.response(other));
    assert_eq!((back.error, back.generation, other.generation), (None, 2, 2));
    fixture.stored(Err(StoreError::Storage));
    let who = Identity { instance_id: Some(text("i")), ..identity(&back) };
    assert_eq!(fixture.group.heartbeat(fixture.clock(), &who), Ok(()));
}

#[test]
fn a_loaded_group_that_is_too_large_rebalances_and_rejects_the_last_members_to_rejoin() {
    let mut fixture = Fixture::new();
    let members = fixture.stable(3);
    let limits = Limits { members_max: 2, ..fixture.group.limits };
    fixture.group = Group::loaded(limits, Some(fixture.group.metadata(None)), fixture.clock());
    assert_eq!(fixture.group.phase(), Phase::PreparingRebalance);
    assert_eq!(fixture.group.check_commit(fixture.clock(), &identity(&members[2])), Ok(()));
    let tickets: Vec<_> =
        members.iter().map(|member| fixture.join(fixture.request(&member.member_id))).collect();
    let response: Vec<_> = tickets.into_iter().map(|ticket| fixture.response(ticket)).collect();
    assert_eq!((response[2].error, response[2].member_id.as_str()), (Some(GroupError::Full), ""));
    assert_eq!((response[0].generation, response[0].members.len(), response[1].error), (2, 2, None));
}

#[test]
fn the_metadata_of_a_rejoining_member_counts_against_the_memory_limit() {
    let mut fixture = Fixture::new();
    let members = fixture.stable(2);
    let bringing = |fixture: &Fixture, member: &Joined, bytes: usize| Join {
        protocols: vec![(text("range"), Bytes::from(vec![0; bytes]))],
        ..fixture.request(&member.member_id)
    };
    let first = fixture.join(bringing(&fixture, &members[0], 1_000_000));
    assert!(fixture.joined.is_empty());
    let second = fixture.join(bringing(&fixture, &members[1], 1_000_000));
    assert_eq!(fixture.response(second).error, Some(GroupError::Full));
    assert_eq!(fixture.response(first).members.len(), 1);
    let again = fixture.join(bringing(&fixture, &members[0], 1_000_001));
    assert_eq!(fixture.response(again).error, None);
}

#[test]
fn pending_member_ids_count_against_the_memory_limit() {
    let mut fixture = Fixture::new();
    let asking = |fixture: &Fixture| Join {
        client_id: StrBytes::from_string("c".repeat(16 << 10)),
        requires_member_id: true,
        ..fixture.request("")
    };
    let asked: Vec<_> = (0..100).map(|_| fixture.join(asking(&fixture))).collect();
    let response = asked.into_iter().map(|ticket| fixture.response(ticket).error);
    let given = response.filter(|error| *error == Some(GroupError::MemberIdRequired)).count();
    assert!((50..64).contains(&given), "{given} ids of 16 KiB in 1 MiB");
    fixture.pass(10_000 + bounds::GROUP_TICK_MS);
    let ticket = fixture.join(asking(&fixture));
    assert_eq!(fixture.response(ticket).error, Some(GroupError::MemberIdRequired), "they are forgotten");
}

/// Each deadline makes the group scan all pending ids and members, so deadlines must be coalesced.
#[test]
fn pending_member_ids_expire_in_batches() {
    let mut fixture = Fixture::new();
    for _ in 0..1000 {
        fixture.pass(1);
        let ticket = fixture.join(Join { requires_member_id: true, ..fixture.request("") });
        fixture.response(ticket);
    }
    let mut ticks = 0;
    while let Some(due) = fixture.group.due() {
        fixture.now = fixture.now.max(due);
        fixture.pass(0);
        ticks += 1;
    }
    assert!(fixture.group.is_idle());
    assert!(ticks <= 11, "{ticks} looks for a second's worth of ids");
}

#[test]
fn empty_protocols_count_against_the_memory_limit() {
    let mut fixture = Fixture::new();
    let ticket =
        fixture.join(Join { protocols: vec![(text(""), Bytes::new()); 10_000], ..fixture.request("") });
    assert_eq!(fixture.response(ticket).error, Some(GroupError::Full));
}

#[test]
fn assignments_count_toward_the_members_memory() {
    let mut fixture = Fixture::new();
    let ticket = fixture.join(fixture.request(""));
    fixture.pass(DELAY_MS);
    fixture.pass(DELAY_MS);
    let (member, before) = (fixture.response(ticket), fixture.group.held_bytes());
    fixture.sync(&member, &[(&member.member_id, "mine")]);
    fixture.stored(Ok(()));
    assert_eq!(fixture.group.held_bytes(), before + "mine".len());
}
