//! Clients of consumer groups, and access to the records that they cause.

use thalweg_engine_core::log::{AppendOptions, Isolation, Origin, ReadRequest};
use thalweg_metadata::TopicSpec;
use thalweg_protocol::batch::{BatchBuilder, BatchView};

use super::*;

pub(super) const TOPIC: &str = "orders";

/// Longer than a session of either protocol.
pub(super) const SESSION_OVER: Duration = Duration::from_secs(50);

/// Longer than `group.consumer.assignment.interval.ms`.
const ASSIGNMENT_DUE: Duration = Duration::from_millis(1100);

/// A record's key and value.
pub(super) type Record = (Vec<u8>, Option<Vec<u8>>);

pub(super) fn key_type((key, _): &Record) -> u8 {
    key[1]
}

/// A member of a consumer group that accepts every assignment at once.
#[derive(Clone)]
pub(super) struct Consumer {
    pub group: &'static str,
    pub id: &'static str,
    pub epoch: i32,
    pub owned: Vec<(Uuid, Vec<i32>)>,
    /// The subscription's regular expression. With None, the member subscribes to [`TOPIC`].
    pub regex: Option<&'static str>,
}

impl Consumer {
    pub(super) fn new(group: &'static str, id: &'static str) -> Consumer {
        Consumer { group, id, epoch: 0, owned: Vec::new(), regex: None }
    }

    pub(super) fn joined(rig: &Rig, group: &'static str, id: &'static str) -> Consumer {
        let mut consumer = Consumer::new(group, id);
        consumer.beat(rig).unwrap();
        consumer
    }

    pub(super) fn request(&self) -> Heartbeat {
        Heartbeat {
            version: 1,
            member_id: text(self.id),
            member_epoch: self.epoch,
            rebalance_timeout_ms: 60_000,
            topics: self.regex.is_none().then(|| vec![text(TOPIC)]),
            regex: self.regex.map(text),
            owned: Some(self.owned.clone()),
            ..Heartbeat::default()
        }
    }

    pub(super) fn beat(&mut self, rig: &Rig) -> Result<(), Refusal> {
        self.beat_with(rig, None)
    }

    pub(super) fn beat_with(&mut self, rig: &Rig, filter: TopicFilter) -> Result<(), Refusal> {
        let (group, request) = (text(self.group), self.request());
        let response =
            rig.run(async |shard| consumer_heartbeat(&shard.groups, group, request, filter).await)?;
        self.epoch = response.member_epoch;
        self.owned = response.assignment.unwrap_or(self.owned.clone());
        Ok(())
    }

    pub(super) fn leave(mut self, rig: &Rig) {
        self.epoch = -1;
        self.beat(rig).unwrap();
    }

    pub(super) fn partitions(&self) -> Vec<i32> {
        self.owned.iter().flat_map(|(_, partitions)| partitions.clone()).collect()
    }

    pub(super) fn identity(&self) -> Identity {
        Identity { member_id: text(self.id), instance_id: None, generation: self.epoch }
    }
}

pub(super) fn nobody() -> Identity {
    Identity { generation: -1, ..Identity::default() }
}

impl Rig {
    /// A broker with these settings and its groups loaded. [`TOPIC`] has four partitions.
    pub(super) fn with_topic(world: &SimWorld, settings: &[(&'static str, &'static str)]) -> Rig {
        let rig = Rig::with_settings(world, MemoryBudget::new(u64::MAX, None), settings);
        if rig.shard.metadata.image().topic(TOPIC).is_none() {
            rig.create_topic(TOPIC, 4);
        }
        rig.run(async |shard| shard.groups.start());
        rig.wait(Duration::from_secs(1));
        rig
    }

    pub(super) fn create_topic(&self, name: &str, partitions: i32) {
        let spec = TopicSpec { partitions, ..TopicSpec::with_defaults(name.to_owned()) };
        self.run(async |shard| shard.control_plane.auto_create_topics(vec![spec]).await.remove(0)).unwrap();
    }

    pub(super) fn wait(&self, time: Duration) {
        self.runner.run_for(time).unwrap();
    }

    /// Lets all members send heartbeats until a rebalance is over.
    pub(super) fn settle(&self, members: &mut [&mut Consumer]) {
        for _ in 0..4 {
            self.wait(ASSIGNMENT_DUE);
            members.iter_mut().for_each(|member| member.beat(self).unwrap());
        }
    }

    pub(super) fn commit_as(
        &self,
        group: &'static str,
        member: Identity,
        index: i32,
    ) -> Result<(), GroupError> {
        let offset = CommittedOffset { commit_ms: self.runner.io(0).wall_clock_ms(), ..committed("") };
        self.run(async move |shard| {
            commit(&shard.groups, text(group), member, vec![(text(TOPIC), index, offset)], 9).await
        })
    }

    pub(super) fn describe(&self, group: &'static str) -> Result<DescribedConsumerGroup, Refusal> {
        self.run(async |shard| describe_consumer_groups(&shard.groups, vec![text(group)]).await.remove(0))
    }

    /// The kind and the state under which a group is listed.
    pub(super) fn listed(&self, group: &str) -> Option<(Kind, &'static str)> {
        let all = self.run(async |shard| list(&shard.groups).await.unwrap().0);
        all.into_iter().find(|listed| &*listed.group == group).map(|listed| (listed.kind, listed.state))
    }

    /// All records of a group, in log order.
    pub(super) fn records(&self, group: &'static str) -> Vec<Record> {
        let log = testing::log_of(&self.shard.groups, group).unwrap();
        let mut records = self.run(async move |_| {
            let (mut records, mut offset) = (Vec::new(), log.log_start().get());
            while offset < log.committed().get() {
                let request = ReadRequest { offset, max_bytes: 1, at_least_one: true, once: true };
                let slice = log.read_isolated(request, Isolation::Replica).await.unwrap();
                let bytes = slice.bytes.concat();
                for record in BatchView::parse(&bytes).unwrap().records().unwrap().map(Result::unwrap) {
                    records.push((record.key.unwrap().to_vec(), record.value.map(<[u8]>::to_vec)));
                }
                offset = slice.next_offset;
            }
            records
        });
        records
            .retain(|(key, _)| usize::from(key[3]) == group.len() && key[4..].starts_with(group.as_bytes()));
        records
    }

    /// Appends records directly to the log, bypassing the coordinator, which loads them at the next start.
    pub(super) fn append(&self, group: &str, records: &[Record]) {
        let (log, mut batch) = (testing::log_of(&self.shard.groups, group).unwrap(), BatchBuilder::new());
        records.iter().for_each(|(key, value)| batch.push(0, Some(key), value.as_deref(), &[]));
        self.run(async move |_| {
            log.append_with(Origin::Producer(None), batch.build().into(), &AppendOptions::DEFAULT)
                .await
                .unwrap()
        });
    }
}
