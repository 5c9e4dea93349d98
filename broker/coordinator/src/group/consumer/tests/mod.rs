//! The rules of consumer groups, one per test. Expected epochs and messages are those of Kafka 4.4.0.

mod classic;
mod heartbeat;
mod limits;
mod offsets;
mod records;
mod regex;

use std::time::Duration;

use uuid::Uuid;

use super::testing::*;
use super::*;
use crate::group::classic::Identity;
use crate::group::error::{GroupError, Refusal};
use crate::group::machine::{Output, own};

/// The record types written by an event that changes nothing.
const NOTHING: [i16; 0] = [];

/// A group, and a topic `t` with four partitions.
struct Fixture {
    group: ConsumerGroup,
    env: Environment,
    t: Uuid,
    log: Log,
    /// The record types of the last event, negative for tombstones.
    written: Vec<i16>,
    notices: Vec<String>,
}

impl Fixture {
    fn new() -> Fixture {
        let mut env = Environment::new();
        let t = env.topics.set("t", 4);
        Fixture {
            group: ConsumerGroup::new(),
            env,
            t,
            log: Log::default(),
            written: Vec::new(),
            notices: Vec::new(),
        }
    }

    /// Member `a` is at epoch 2 and owns all of `t`.
    fn with_a() -> Fixture {
        let mut f = Fixture::new();
        assert_eq!(f.ok(join("a", &["t"])), (2, Some(vec![0, 1, 2, 3])));
        f
    }

    /// Member `b` has joined, and `a` has to revoke all but the returned partitions.
    fn revoking() -> (Fixture, Vec<i32>) {
        let mut f = Fixture::with_a();
        assert_eq!(f.ok(join("b", &["t"])), (3, Some(vec![])));
        let (epoch, kept) = f.ok(beat("a", 2));
        assert_eq!((epoch, kept.as_ref().map(Vec::len)), (2, Some(2)));
        (f, kept.unwrap())
    }

    fn event<R>(&mut self, event: impl FnOnce(&mut ConsumerGroup, &Context, &mut Output) -> R) -> R {
        let (mut out, start) = (Output::default(), self.log.0.len());
        let result = event(&mut self.group, &self.env.cx(), &mut out);
        self.log.append(&out.records);
        (self.written, self.notices) = (self.log.types(start), out.notices);
        result
    }

    fn send(&mut self, request: Heartbeat) -> Result<HeartbeatResponse, Refusal> {
        self.event(|group, cx, out| group.heartbeat(&request, cx, out))
    }

    /// Sends a heartbeat that must succeed. Returns the member epoch and the partition indexes of the response.
    #[track_caller]
    fn ok(&mut self, request: Heartbeat) -> (i32, Option<Vec<i32>>) {
        let response = self.send(request).unwrap();
        (
            response.member_epoch,
            response.assignment.map(|topics| topics.into_iter().flat_map(|(_, it)| it).collect()),
        )
    }

    /// Sends a heartbeat that must fail without writing anything, and returns the error.
    #[track_caller]
    fn refused(&mut self, request: Heartbeat) -> (GroupError, String) {
        let refusal = self.send(request).unwrap_err();
        assert_eq!(self.written, NOTHING);
        (refusal.error, refusal.message.unwrap_or_default())
    }

    /// A heartbeat that reports partitions of `t`.
    fn owning(&self, id: &str, epoch: i32, partitions: &[i32]) -> Heartbeat {
        let owned = if partitions.is_empty() { Vec::new() } else { vec![(self.t, partitions.to_vec())] };
        Heartbeat { owned: Some(owned), ..beat(id, epoch) }
    }

    fn pass_ms(&mut self, ms: u64) {
        self.env.now = self.env.now.after(Duration::from_millis(ms));
        self.event(|group, cx, out| group.tick(cx, out));
    }

    fn reload(&mut self) {
        let loaded = self.log.consumer_group(&self.env.cx()).unwrap();
        assert_same(&self.group, &loaded);
        self.group = loaded;
    }

    fn members(&self) -> Vec<&str> {
        self.group.members.keys().map(|id| id.as_str()).collect()
    }
}

fn as_instance(instance: &str, request: Heartbeat) -> Heartbeat {
    Heartbeat { instance_id: Some(own(instance)), ..request }
}

fn who(id: &str, generation: i32) -> Identity {
    Identity { member_id: own(id), instance_id: None, generation }
}

/// The partitions of `t` that are not in `some`.
fn others(some: &[i32]) -> Vec<i32> {
    (0..4).filter(|index| !some.contains(index)).collect()
}
