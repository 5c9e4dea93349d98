//! Support for the tests and the simulation: a group's environment, its log, and the encodings of classic clients.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::consumer_protocol_subscription::TopicPartition;
use kafka_protocol::messages::{ConsumerProtocolSubscription, TopicName};
use kafka_protocol::protocol::{Encodable, StrBytes};
use thalweg_config::MigrationPolicy;
use thalweg_engine_core::io::Monotonic;
use uuid::Uuid;

use super::member::by_topic;
use super::owned::Partition;
use super::{ConsumerGroup, Context, Heartbeat, Replay, Settings};
use crate::group::assignor::Assignor;
use crate::group::classic::{Join, Limits};
use crate::group::machine::{Clock, own};
use crate::group::record::{GroupMetadata, decode_group};
use crate::group::topics::{FakeTopics, Topics};
use crate::runtime::RecordSet;

pub(super) const SESSION: Duration = Duration::from_secs(10);
pub(super) const REBALANCE_MS: i32 = 6_000;
pub(super) const CLASSIC_LIMITS: Limits =
    Limits { members_max: 100, member_bytes_max: 1 << 20, initial_delay: Duration::ZERO };

/// The record type of a classic group.
const CLASSIC_TYPE: u8 = 2;

/// The environment of the group `g`: time, topics and settings.
pub(super) struct Environment {
    pub topics: FakeTopics,
    pub settings: Settings,
    pub now: Monotonic,
    pub room: usize,
}

impl Environment {
    pub(super) fn new() -> Environment {
        let settings = Settings {
            session_timeout: SESSION,
            heartbeat_interval: Duration::from_secs(1),
            assignment_interval: Duration::ZERO,
            regex_refresh_interval: Duration::from_secs(600),
            default_assignor: Assignor::Uniform,
            migration_policy: MigrationPolicy::Bidirectional,
            members_max: 10_000,
            classic_members_max: 10_000,
            member_bytes_max: 64 << 20,
            record_set_bytes_max: 1 << 20,
        };
        Environment {
            topics: FakeTopics::default(),
            settings,
            now: Monotonic(1_000_000_000),
            room: usize::MAX,
        }
    }

    pub(super) fn cx(&self) -> Context<'_> {
        let clock = Clock { now: self.now, wall_ms: i64::try_from(self.now.0 / 1_000_000).unwrap() };
        Context { name: "g", clock, topics: &self.topics, settings: self.settings, room: self.room }
    }
}

/// The group's records in the offsets topic, as keys and values.
#[derive(Default, Clone)]
pub(super) struct Log(pub Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl Log {
    pub(super) fn append(&mut self, records: &RecordSet) {
        self.0.extend(records.iter().map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec))));
    }

    /// The type of each record from `start` on, negative for a tombstone.
    pub(super) fn types(&self, start: usize) -> Vec<i16> {
        self.0[start..]
            .iter()
            .map(|(key, value)| i16::from(key[1]) * if value.is_some() { 1 } else { -1 })
            .collect()
    }

    /// Removes the records before `end` that a later one replaces, and those tombstones before it that have `expired`.
    pub(super) fn compact(&mut self, end: usize, mut expired: impl FnMut() -> bool) {
        let mut later = HashSet::new();
        let records = std::mem::take(&mut self.0).into_iter().enumerate().rev();
        let kept = records.filter(|(at, (key, value))| {
            let is_last = later.insert(key.clone());
            *at >= end || is_last && (value.is_some() || !expired())
        });
        self.0 = kept.map(|(_, record)| record).collect();
        self.0.reverse();
    }

    pub(super) fn consumer_group(&self, cx: &Context) -> Option<ConsumerGroup> {
        let mut replay = Replay::default();
        for (key, value) in self.0.iter().filter(|(key, _)| key[1] != CLASSIC_TYPE) {
            replay.apply(key, value.as_deref()).unwrap();
        }
        replay.finish(cx)
    }

    pub(super) fn classic_group(&self) -> Option<GroupMetadata> {
        let (_, value) = self.0.iter().rfind(|(key, _)| key[1] == CLASSIC_TYPE)?;
        value.as_deref().map(|value| decode_group(value).unwrap())
    }
}

/// Asserts that two groups are equal in all that is stored or derived from it.
pub(super) fn assert_same(live: &ConsumerGroup, loaded: &ConsumerGroup) {
    let epochs = |it: &ConsumerGroup| {
        (it.epoch, it.metadata_hash, it.assignment_epoch, it.assignment_ms, it.held_bytes())
    };
    assert_eq!(epochs(live), epochs(loaded), "the records differ from the live group");
    assert!(live.members.keys().eq(loaded.members.keys()), "the records differ from the live group");
    for (a, b) in live.members.values().zip(loaded.members.values()) {
        assert_eq!((&a.profile, &a.target, &a.current), (&b.profile, &b.target, &b.current));
    }
    assert_eq!(live.index, loaded.index);
    assert_eq!(live.subscriptions.names(), loaded.subscriptions.names());
    assert_eq!(live.subscriptions.resolved(), loaded.subscriptions.resolved());
}

pub(super) fn names(names: &[&str]) -> Vec<StrBytes> {
    names.iter().map(|name| own(name)).collect()
}

/// The topics that a regular expression of the form `prefix.*` matches.
pub(super) fn matching(regex: &str, candidates: &[&str], topics: &FakeTopics) -> Vec<StrBytes> {
    let matches = |name: &&&str| name.starts_with(regex.trim_end_matches(".*")) && topics.get(name).is_some();
    candidates.iter().filter(matches).map(|name| own(name)).collect()
}

/// A heartbeat in which nothing has changed.
pub(super) fn beat(id: &str, member_epoch: i32) -> Heartbeat {
    Heartbeat {
        version: 1,
        member_id: own(id),
        member_epoch,
        client_id: own("client"),
        client_host: own("/127.0.0.1"),
        rebalance_timeout_ms: -1,
        ..Heartbeat::default()
    }
}

pub(super) fn join(id: &str, topics: &[&str]) -> Heartbeat {
    Heartbeat {
        rebalance_timeout_ms: REBALANCE_MS,
        topics: Some(names(topics)),
        owned: Some(Vec::new()),
        ..beat(id, 0)
    }
}

/// A classic subscription, from an encoder that is independent of the group's decoder.
pub(super) fn subscription(
    version: i16,
    topics: &[&str],
    owned: &BTreeSet<Partition>,
    known: &FakeTopics,
) -> Bytes {
    let owned = by_topic(owned.iter().copied()).into_iter().filter_map(|(id, indexes)| {
        Some(
            TopicPartition::default().with_topic(TopicName(own(known.by_id(id)?.0))).with_partitions(indexes),
        )
    });
    // As with a sticky assignor, the user data changes whenever the client would want a rebalance.
    let subscription = ConsumerProtocolSubscription::default()
        .with_topics(names(topics))
        .with_user_data(Some(Bytes::from(known.version().to_string())))
        .with_owned_partitions(if version >= 1 { owned.collect() } else { Vec::new() })
        .with_rack_id((version >= 3).then(|| own("rack")));
    let mut bytes = BytesMut::from(&version.to_be_bytes()[..]);
    subscription.encode(&mut bytes, version.min(3)).unwrap();
    bytes.freeze()
}

pub(super) fn classic_join(id: &str, subscription: Bytes) -> Join {
    Join {
        member_id: own(id),
        instance_id: None,
        client_id: own("client"),
        client_host: own("/127.0.0.1"),
        session_timeout_ms: 8_000,
        rebalance_timeout_ms: REBALANCE_MS,
        protocol_type: own("consumer"),
        protocols: vec![(own("sticky"), subscription)],
        requires_member_id: true,
        can_skip_assignment: false,
        random_id: Uuid::from_u128(7),
    }
}
