//! Tests of the rules of share group membership.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_engine_core::io::Monotonic;
use thalweg_messages::record::prefix;
use uuid::Uuid;

use super::heartbeat::{Heartbeat, HeartbeatResponse};
use super::initialization::{Failures, Initialization, StartOffsets};
use super::record::Replay;
use super::state::{Context, Settings, ShareGroup};
use crate::bounds::share::MEMBER_TOPICS_MAX;
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::{Clock, Output, own};
use crate::group::topics::FakeTopics;

pub(super) type Record = (Vec<u8>, Option<Vec<u8>>);

/// The group `g` with its environment.
pub(super) struct Fixture {
    pub group: ShareGroup,
    pub topics: FakeTopics,
    pub settings: Settings,
    pub log: Vec<Record>,
    clock: Clock,
    room: usize,
}

impl Fixture {
    pub(super) fn new() -> Fixture {
        let settings = Settings {
            members_max: 200,
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(5),
            assignment_interval: Duration::ZERO,
            initialize_retry_interval: Duration::from_secs(30),
            value_bytes_max: 1 << 20,
        };
        let clock = Clock { now: Monotonic::default(), wall_ms: 1_000_000 };
        Fixture {
            group: ShareGroup::new(),
            topics: FakeTopics::default(),
            settings,
            log: Vec::new(),
            clock,
            room: usize::MAX,
        }
    }

    /// Member `a` has all partitions of topic `t`, at epoch 3.
    fn stable(partitions: i32) -> (Fixture, Uuid) {
        let mut fixture = Fixture::new();
        let topic = fixture.topics.set("t", partitions);
        fixture.join("a", &["t"]);
        fixture.initialize();
        fixture.beat("a");
        fixture.log.clear();
        (fixture, topic)
    }

    pub(super) fn apply<R>(
        &mut self,
        event: impl FnOnce(&mut ShareGroup, &Context<'_>, &mut Output) -> R,
    ) -> R {
        let context = Context {
            name: "g",
            clock: self.clock,
            topics: &self.topics,
            settings: self.settings,
            room: self.room,
        };
        let mut out = Output::default();
        let result = event(&mut self.group, &context, &mut out);
        self.log.extend(out.records.iter().map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))));
        result
    }

    pub(super) fn send(
        &mut self,
        member: &str,
        epoch: i32,
        topics: Option<&[&str]>,
    ) -> Result<HeartbeatResponse, Refusal> {
        let request = request(member, epoch, topics);
        request.validate("g")?;
        self.apply(|group, context, out| group.heartbeat(&request, context, out))
    }

    fn join(&mut self, member: &str, topics: &[&str]) -> HeartbeatResponse {
        self.send(member, 0, Some(topics)).expect("joined")
    }

    pub(super) fn beat(&mut self, member: &str) -> HeartbeatResponse {
        let epoch = self.group.members[&own(member)].current.epoch;
        self.send(member, epoch, None).expect("a member")
    }

    pub(super) fn begin(&mut self) -> Initialization {
        self.apply(ShareGroup::begin_initialization)
    }

    pub(super) fn complete(&mut self, begun: &Initialization, failures: &Failures) {
        self.apply(|group, context, out| group.complete_initialization(begun, failures, context, out));
    }

    pub(super) fn initialize(&mut self) -> Initialization {
        let begun = self.begin();
        self.complete(&begun, &Failures::new());
        begun
    }

    pub(super) fn advance(&mut self, ms: u32) {
        self.clock.now = self.clock.now.after(Duration::from_millis(ms.into()));
        self.clock.wall_ms += i64::from(ms);
        self.apply(ShareGroup::tick);
    }

    pub(super) fn replay(&mut self, log: &[Record]) -> Option<ShareGroup> {
        let mut replay = Replay::default();
        log.iter().for_each(|(key, value)| replay.apply(key, value.as_deref()).expect("a valid record"));
        self.apply(|_, context, _| replay.finish(context))
    }

    fn reload(&mut self) {
        self.group = self.replay(&self.log.clone()).expect("the group exists");
    }

    /// The types of the records since the last call, negative for a tombstone.
    fn written(&mut self) -> Vec<i16> {
        let signed =
            |(key, value): Record| prefix(&key).expect("a type") * if value.is_some() { 1 } else { -1 };
        self.log.drain(..).map(signed).collect()
    }

    fn lacks_state(&mut self) -> bool {
        self.apply(|group, context, _| group.lacks_state(context))
    }

    fn delete_offsets(&mut self, topic: &str) -> Result<Vec<Result<Uuid, String>>, Refusal> {
        let candidates =
            self.apply(|group, context, out| group.begin_offset_deletion(vec![own(topic)], context, out))?;
        Ok(candidates
            .into_iter()
            .map(|(_, topic)| topic.map(|topic| topic.id).map_err(|error| error.to_string()))
            .collect())
    }
}

fn request(member: &str, member_epoch: i32, topics: Option<&[&str]>) -> Heartbeat {
    let topics = topics.map(|topics| topics.iter().map(|topic| own(topic)).collect());
    Heartbeat { member_id: own(member), member_epoch, topics, ..Heartbeat::default() }
}

fn offsets(topic: Uuid, offsets: &[(i32, i64)]) -> StartOffsets {
    BTreeMap::from([(topic, offsets.iter().copied().collect())])
}

type Assigned = Vec<(Uuid, Vec<i32>)>;

fn epoch_and_assignment(response: HeartbeatResponse) -> (i32, Option<Assigned>) {
    (response.member_epoch, response.assignment)
}

fn error(result: Result<HeartbeatResponse, Refusal>) -> Option<GroupError> {
    result.err().map(|refusal| refusal.error)
}

#[test]
fn partitions_are_assigned_only_once_their_state_exists() {
    let mut fixture = Fixture::new();
    let topic = fixture.topics.set("t", 2);
    assert_eq!(epoch_and_assignment(fixture.join("a", &["t"])), (2, Some(Vec::new())));
    let begun = fixture.begin();
    assert_eq!(begun, Initialization { state_epoch: 2, offsets: offsets(topic, &[(0, -1), (1, -1)]) });
    assert_eq!(fixture.written(), [10, 11, 13, 12, 14, 15]);
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (2, None));

    fixture.complete(&begun, &Failures::new());
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (3, Some(vec![(topic, vec![0, 1])])));
    assert_eq!(fixture.written(), [15, 11, 13, 12, 14]);
}

#[test]
fn a_heartbeat_that_changes_nothing_writes_nothing() {
    let (mut fixture, topic) = Fixture::stable(1);
    fixture.topics.set("unrelated", 1);
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (3, None));
    let full = fixture.send("a", 3, Some(&["t", "t"])).expect("a member");
    assert_eq!(epoch_and_assignment(full), (3, Some(vec![(topic, vec![0])])));
    assert_eq!(
        epoch_and_assignment(fixture.join("a", &["t"])),
        (3, Some(vec![(topic, vec![0])])),
        "a rejoin keeps the partitions"
    );
    assert!(!fixture.lacks_state());
    assert_eq!(fixture.log, []);
}

#[test]
fn invalid_requests_get_kafkas_messages() {
    let many = vec!["t"; MEMBER_TOPICS_MAX + 1];
    let cases = [
        (request(" ", 1, None), "g", "MemberId can't be empty."),
        (request("a", 1, None), "", "GroupId can't be empty."),
        (
            Heartbeat { rack_id: Some(StrBytes::new()), ..request("a", 1, None) },
            "g",
            "RackId can't be empty.",
        ),
        (request("a", 0, Some(&[])), "g", "SubscribedTopicNames must be set in first request."),
        (request("a", -2, None), "g", "MemberEpoch is invalid."),
        (request("a", 0, Some(&many)), "g", "A member cannot subscribe to more than 10000 topics."),
    ];
    for (request, group, message) in cases {
        assert_eq!(request.validate(group), Err(GroupError::InvalidRequest.with(message.to_owned())));
    }
}

#[test]
fn only_the_current_and_the_previous_member_epoch_are_accepted() {
    let (mut fixture, _) = Fixture::stable(1);
    let fenced = Some(GroupError::FencedMemberEpoch);
    assert_eq!([1, 2, 3, 4].map(|epoch| error(fixture.send("a", epoch, None))), [fenced, None, None, fenced]);
    assert_eq!(
        [3, -1].map(|epoch| error(fixture.send("b", epoch, None))),
        [Some(GroupError::UnknownMember); 2]
    );
}

#[test]
fn a_full_group_refuses_only_new_members() {
    let (mut fixture, _) = Fixture::stable(1);
    fixture.settings.members_max = 1;
    assert_eq!(error(fixture.send("b", 0, Some(&["t"]))), Some(GroupError::Full));
    assert_eq!(error(fixture.send("a", 0, Some(&["t"]))), None);
}

#[test]
fn a_subscription_that_does_not_fit_changes_nothing() {
    let (mut fixture, _) = Fixture::stable(1);
    fixture.room = 0;
    assert_eq!(error(fixture.send("b", 0, Some(&["t"]))), Some(GroupError::NotAvailable));
    assert_eq!(error(fixture.send("a", 3, None)), None, "known members go on");
    (fixture.room, fixture.settings.value_bytes_max) = (usize::MAX, 100);
    assert_eq!(error(fixture.send("b", 0, Some(&[&"t".repeat(100)]))), Some(GroupError::InvalidRequest));
    assert_eq!((fixture.group.member_count(), fixture.written()), (1, Vec::new()));
}

#[test]
fn members_share_a_partition_without_waiting_for_each_other() {
    let (mut fixture, topic) = Fixture::stable(1);
    assert_eq!(epoch_and_assignment(fixture.join("b", &["t"])), (4, Some(vec![(topic, vec![0])])));
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (4, None));
}

#[test]
fn a_target_is_computed_at_most_once_per_interval() {
    let (mut fixture, topic) = Fixture::stable(1);
    fixture.settings.assignment_interval = Duration::from_secs(1);
    fixture.advance(999);
    assert_eq!(epoch_and_assignment(fixture.join("b", &["t"])), (3, Some(Vec::new())));
    fixture.advance(1);
    assert_eq!(epoch_and_assignment(fixture.beat("b")), (4, Some(vec![(topic, vec![0])])));
    fixture.clock.wall_ms -= 60_000;
    assert_eq!(fixture.join("c", &["t"]).member_epoch, 5, "a clock that is set back does not hold it up");
}

#[test]
fn an_unsubscribed_topic_is_taken_away_before_the_next_target() {
    let (mut fixture, _) = Fixture::stable(1);
    fixture.settings.assignment_interval = Duration::from_secs(1);
    assert_eq!(
        epoch_and_assignment(fixture.send("a", 3, Some(&[])).expect("a member")),
        (3, Some(Vec::new()))
    );
}

#[test]
fn the_last_member_leaves_an_empty_group_whose_target_is_current() {
    let (mut fixture, _) = Fixture::stable(1);
    assert_eq!(epoch_and_assignment(fixture.send("a", -1, None).expect("left")), (-1, None));
    assert_eq!(fixture.written(), [-14, -13, -10, 11, 12]);
    let described = fixture.apply(|group, context, _| group.describe(context));
    assert_eq!((described.state, described.group_epoch, described.assignment_epoch), ("Empty", 4, 4));
}

#[test]
fn a_silent_member_is_removed_and_its_partitions_go_to_the_others() {
    let (mut fixture, topic) = Fixture::stable(2);
    fixture.join("b", &["t"]);
    fixture.advance(44_999);
    fixture.beat("b");
    assert_eq!(fixture.group.member_count(), 2);
    fixture.advance(1);
    assert_eq!(epoch_and_assignment(fixture.beat("b")), (5, Some(vec![(topic, vec![0, 1])])));
}

#[test]
fn added_partitions_start_at_zero_and_old_ones_are_not_initialized_again() {
    let (mut fixture, topic) = Fixture::stable(1);
    fixture.topics.set("t", 2);
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (4, None));
    assert_eq!(fixture.initialize().offsets, offsets(topic, &[(1, 0)]));
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (5, Some(vec![(topic, vec![0, 1])])));
}

#[test]
fn a_recreated_topic_is_initialized_even_if_the_old_one_is_still_recorded() {
    let (mut fixture, _) = Fixture::stable(1);
    fixture.topics.remove("t");
    let topic = fixture.topics.set("t", 1);
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (4, Some(Vec::new())));
    assert_eq!(fixture.initialize().offsets, offsets(topic, &[(0, -1)]));
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (5, Some(vec![(topic, vec![0])])));
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (5, None));
}

#[test]
fn a_failed_initialization_is_retried_at_once_with_the_same_start_and_a_higher_epoch() {
    let mut fixture = Fixture::new();
    let topic = fixture.topics.set("t", 2);
    fixture.join("a", &["t"]);
    let begun = fixture.begin();
    assert!(!fixture.lacks_state());
    fixture.complete(&begun, &Failures::from([((topic, 1), ResponseError::NotCoordinator.into())]));
    assert_eq!(epoch_and_assignment(fixture.beat("a")), (2, None));
    assert_eq!(fixture.begin(), Initialization { state_epoch: begun.state_epoch + 1, ..begun });
}

/// The higher epoch fences the replaced coordinator's request, which would discard the acknowledgements made since.
#[test]
fn after_a_failover_an_initialization_is_retried_after_the_retry_interval() {
    let mut fixture = Fixture::new();
    fixture.topics.set("t", 1);
    fixture.join("a", &["t"]);
    let begun = fixture.begin();
    fixture.reload();
    fixture.advance(29_999);
    assert!(fixture.group.is_initializing() && !fixture.lacks_state());
    fixture.advance(1);
    assert_eq!(fixture.begin(), Initialization { state_epoch: begun.state_epoch + 1, ..begun });
}

#[test]
fn topics_that_exceed_the_record_size_limit_get_no_state() {
    let mut fixture = Fixture::new();
    let (small, _) = (fixture.topics.set("small", 1), fixture.topics.set("large", 100));
    fixture.settings.value_bytes_max = 100;
    fixture.join("a", &["large", "small"]);
    assert_eq!(fixture.initialize().offsets, offsets(small, &[(0, -1)]));
}

#[test]
fn offsets_change_only_in_an_empty_group() {
    let (mut fixture, topic) = Fixture::stable(1);
    let alter = |fixture: &mut Fixture| {
        fixture.apply(|group, context, out| group.begin_alteration(offsets(topic, &[(0, 7)]), context, out))
    };
    let non_empty = Some(GroupError::NonEmpty.into());
    assert_eq!(alter(&mut fixture).err(), non_empty);
    assert_eq!(fixture.delete_offsets("t").err(), non_empty);
    assert_eq!(fixture.apply(ShareGroup::begin_group_deletion).err(), non_empty);
    fixture.send("a", -1, None).expect("left");
    assert_eq!(alter(&mut fixture).map(|begun| begun.state_epoch), Ok(4), "it fences the leaders of epoch 2");
}

#[test]
fn altered_offsets_create_the_group_and_survive_the_first_join() {
    let mut fixture = Fixture::new();
    let topic = fixture.topics.set("t", 1);
    let begun =
        fixture.apply(|group, context, out| group.begin_alteration(offsets(topic, &[(0, 7)]), context, out));
    fixture.complete(&begun.expect("empty"), &Failures::new());
    fixture.reload();
    assert_eq!(epoch_and_assignment(fixture.join("a", &["t"])), (2, Some(vec![(topic, vec![0])])));
    assert!(!fixture.lacks_state());
}

#[test]
fn an_altered_offset_that_the_first_join_will_replace_is_reported_as_failed() {
    let mut fixture = Fixture::new();
    let (topic, other) = (fixture.topics.set("t", 2), fixture.topics.set("other", 1));
    let mut wanted = offsets(topic, &[(0, 7), (1, 7)]);
    wanted.extend(offsets(other, &[(0, 7)]));
    let begun =
        fixture.apply(|group, context, out| group.begin_alteration(wanted, context, out)).expect("empty");
    let failures = Failures::from([((topic, 1), ResponseError::CoordinatorNotAvailable.into())]);
    let failures = begun.failures_by_topic(failures);
    assert_eq!(Vec::from_iter(failures.keys().copied()), [(topic, 0), (topic, 1)]);
    fixture.complete(&begun, &failures);
    fixture.join("a", &["t", "other"]);
    assert_eq!(fixture.initialize().offsets, offsets(topic, &[(0, -1), (1, -1)]));
}

#[test]
fn while_share_groups_are_disabled_members_expire_with_tombstones_only() {
    let (mut fixture, topic) = Fixture::stable(1);
    fixture.apply(ShareGroup::tick_disabled);
    assert_eq!((fixture.group.state_name(), fixture.log.len()), ("Stable", 0));
    fixture.clock.now = fixture.clock.now.after(fixture.settings.session_timeout);
    fixture.apply(ShareGroup::tick_disabled);
    let values = Vec::from_iter(fixture.log.iter().map(|(_, value)| value.clone()));
    assert_eq!((fixture.group.state_name(), values), ("Empty", vec![None; 3]));
    assert_eq!(epoch_and_assignment(fixture.join("b", &["t"])), (4, Some(vec![(topic, vec![0])])));
}

#[test]
fn an_interrupted_deletion_can_be_retried_and_a_new_member_initializes_again() {
    let (mut fixture, topic) = Fixture::stable(1);
    fixture.topics.set("other", 1);
    fixture.send("a", -1, None).expect("left");
    assert_eq!(
        fixture.delete_offsets("other"),
        Ok(vec![Err("There is no offset information to delete.".to_owned())])
    );
    assert_eq!(fixture.delete_offsets("t"), Ok(vec![Ok(topic)]));
    fixture.reload();
    assert_eq!(fixture.delete_offsets("t"), Ok(vec![Ok(topic)]));
    assert_eq!(fixture.apply(ShareGroup::begin_group_deletion).map(|topics| topics.len()), Ok(1));
    assert_eq!(fixture.join("a", &["t"]).assignment, Some(Vec::new()));
    assert_eq!(fixture.initialize().offsets, offsets(topic, &[(0, -1)]));
}

#[test]
fn a_topic_that_is_deleted_during_its_initialization_is_not_recorded_again() {
    let mut fixture = Fixture::new();
    let topic = fixture.topics.set("t", 1);
    fixture.join("a", &["t"]);
    let begun = fixture.begin();
    fixture.apply(|group, context, out| group.forget_topics(&[topic], context, out));
    fixture.complete(&begun, &Failures::new());
    assert_eq!(fixture.group.state_partitions, Some(super::state_partitions::StatePartitions::default()));
}

#[test]
fn the_tombstones_of_a_group_are_in_kafkas_order_and_leave_nothing() {
    let mut fixture = Fixture::new();
    fixture.topics.set("t", 1);
    fixture.join("a", &["t"]);
    fixture.initialize();
    fixture.apply(|group, _, out| group.tombstones("g", out));
    assert!(fixture.replay(&fixture.log.clone()).is_none());
    assert!(fixture.written().ends_with(&[-14, -13, -10, -12, -15, -11]));
}
