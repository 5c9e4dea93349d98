//! A share group whose members fetch, accept, release, reject and crash.
//!
//! No record is delivered again once its acceptance or rejection was acknowledged. After the faults, every record that must be
//! retained has been accepted or rejected, or may have used up its deliveries.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Task;

use super::eventually;
use super::producer::watch_leader;
use crate::check::RECOVERY_TIME_MAX;
use crate::client::{
    AcknowledgeType, Acknowledgements, Client, Identity, JOIN_EPOCH, Reply, Resource, ShareSession, Shared,
    Topic,
};
use crate::cluster::Cluster;
use crate::history::{Fate, Outcome, RecordId};

const GROUP: &str = "workers";
const MEMBERS: usize = 3;

/// The delivery state of one offset.
#[derive(Clone, Copy, Debug, Default)]
struct Delivery {
    count: usize,
    /// Whether a member has accepted or rejected the record, which the broker may have stored.
    may_be_finished: bool,
    /// When the broker confirmed the acceptance or rejection.
    finished: Option<Monotonic>,
}

/// The group's state as its members have observed it.
struct Group {
    cluster: Rc<Cluster>,
    topic: Topic,
    deliveries_max: usize,
    reads_committed: bool,
    deliveries: RefCell<BTreeMap<(i32, i64), Delivery>>,
    /// Fetches without a response, by partition. Each may have used up a delivery of any record.
    lost_fetches: RefCell<BTreeMap<i32, usize>>,
    joins: Cell<usize>,
    /// Once set, members do not crash, and accept every record.
    is_calm: Cell<bool>,
}

/// The running share group workload.
pub struct ShareGroup {
    group: Rc<Group>,
    members: Vec<Task<()>>,
}

impl ShareGroup {
    pub const ID: &str = GROUP;

    pub async fn start(cluster: &Rc<Cluster>, topic: &str) -> ShareGroup {
        let client = &mut Client::new(cluster);
        let (deliveries_max, reads_committed) =
            cluster.random(|prng| (prng.pick(&[5, 25, 25]), prng.chance(0.5)));
        configure(client, "share.auto.offset.reset", "earliest").await;
        configure(client, "share.delivery.count.limit", &deliveries_max.to_string()).await;
        if reads_committed {
            configure(client, "share.isolation.level", "read_committed").await;
        }
        let group = Rc::new(Group {
            cluster: Rc::clone(cluster),
            topic: eventually(client, "a topic's id", async |client| client.topic(topic).await).await,
            deliveries_max,
            reads_committed,
            deliveries: RefCell::default(),
            lost_fetches: RefCell::default(),
            joins: Cell::new(0),
            is_calm: Cell::new(false),
        });
        let members = (0..MEMBERS).map(|_| cluster.io.spawn("member", run(Rc::clone(&group)))).collect();
        ShareGroup { group, members }
    }

    /// One member that never crashes, so that no join or leave raises the group epoch.
    pub async fn start_stable(cluster: &Rc<Cluster>, topic: &str) -> ShareGroup {
        let mut started = ShareGroup::start(cluster, topic).await;
        started.group.is_calm.set(true);
        started.members.truncate(1);
        started
    }

    /// How many offsets were accepted or rejected with an acknowledgement.
    pub fn finished(&self) -> usize {
        self.group.deliveries.borrow().values().filter(|delivery| delivery.finished.is_some()).count()
    }

    /// Checks the group in a cluster whose faults are repaired, ends its members, and returns a summary.
    pub async fn finish(mut self) -> String {
        let group = &self.group;
        group.is_calm.set(true);
        let drains =
            group.cluster.within_ms(RECOVERY_TIME_MAX.as_millis() as u64, || group.outstanding().is_none());
        assert!(
            drains.await,
            "the share group has lost a record: {}",
            group.outstanding().unwrap_or_default()
        );
        self.members.clear();
        let deliveries: usize = group.deliveries.borrow().values().map(|delivery| delivery.count).sum();
        format!("{deliveries} shared deliveries with {} acknowledged as finished", self.finished())
    }
}

/// Sets a setting of the group, and waits until every broker has it.
async fn configure(client: &mut Client, key: &str, value: &str) {
    let group = Resource::Group(GROUP);
    eventually(client, "a group setting", async |client| client.alter_setting(1, group, key, value).await)
        .await;
    for broker in client.cluster.brokers() {
        let is_applied = async |client: &mut Client| {
            let found = client.setting(broker, group, key).await?;
            if found.as_deref() == Some(value) { Ok(()) } else { Err(ResponseError::InvalidConfig) }
        };
        eventually(client, "a group setting at every broker", is_applied).await;
    }
}

impl Group {
    /// The first record that still has to be delivered.
    fn outstanding(&self) -> Option<String> {
        let (history, deliveries) = (self.cluster.history.borrow(), self.deliveries.borrow());
        let is_visible = |record: RecordId| match history.fate(record) {
            Fate::InTransaction(number) if self.reads_committed => {
                history.transactions[number] == Outcome::Committed
            }
            _ => true,
        };
        (0..self.topic.partitions).find_map(|index| {
            let partition = self.topic.partition(index);
            let (promises, lost) =
                (&history.partitions[&partition], self.lost_fetches.borrow().get(&index).copied());
            let mut retained = promises
                .committed
                .range(promises.deletable_below..)
                .filter(|(_, record)| is_visible(**record));
            retained.find_map(|(offset, _)| {
                let delivery = deliveries.get(&(index, *offset)).copied().unwrap_or_default();
                let is_due =
                    !delivery.may_be_finished && delivery.count + lost.unwrap_or(0) < self.deliveries_max;
                is_due.then(|| {
                    format!(
                        "offset {offset} of {partition} has {delivery:?}, and the partition {:?}",
                        self.cluster.observer.state(&partition)
                    )
                })
            })
        })
    }

    /// Records a delivery. `asked` is when the fetch was sent, or `None` if the leader may have been
    /// replaced: a deposed leader may redeliver anything.
    fn deliver(&self, index: i32, (offset, record): (i64, Option<RecordId>), asked: Option<Monotonic>) {
        let (partition, mut deliveries) = (self.topic.partition(index), self.deliveries.borrow_mut());
        let delivery = deliveries.entry((index, offset)).or_default();
        assert!(
            delivery.finished.zip(asked).is_none_or(|(finished, asked)| asked < finished),
            "{partition}: offset {offset} is delivered again after its acknowledgement: {delivery:?}"
        );
        delivery.count += 1;
        let mut history = self.cluster.history.borrow_mut();
        let Some(record) = record else {
            let known = history.of(&partition).committed.get(&offset).copied();
            return assert!(
                known.is_none(),
                "{partition}: offset {offset} is acquired without its record {known:?}"
            );
        };
        history.commit(&partition, offset, record);
        if self.reads_committed {
            history.check_visible(&partition, offset, record);
        }
    }

    /// Applies `change` to the deliveries of one partition that `verdicts` accept or reject.
    fn update(&self, index: i32, verdicts: &Acknowledgements, change: impl Fn(&mut Delivery)) {
        let finishing = verdicts
            .get(&index)
            .into_iter()
            .flatten()
            .filter(|(_, verdict)| **verdict != AcknowledgeType::Release);
        finishing.for_each(|(offset, _)| {
            change(self.deliveries.borrow_mut().entry((index, *offset)).or_default())
        });
    }
}

/// Runs one member after the other. Each ends in a crash, which closes its connections.
async fn run(group: Rc<Group>) {
    loop {
        let id = format!("worker-{}", group.joins.replace(group.joins.get() + 1));
        let mut member = Member {
            group: &group,
            client: Client::new(&group.cluster),
            identity: Identity { group: GROUP, id, epoch: JOIN_EPOCH },
            coordinator: None,
            assigned: BTreeSet::new(),
            sessions: BTreeMap::new(),
        };
        while !member.fails_randomly(0.03) {
            if let Err(error) = member.heartbeat().await {
                member.recover(error);
            }
            member.poll().await;
            let pause_factor = if group.is_calm.get() { 1 } else { group.cluster.plan.pause_factor.min(5) };
            group.cluster.sleep_between_ms(0, 200 * pause_factor).await;
        }
    }
}

struct Member<'a> {
    group: &'a Group,
    client: Client,
    identity: Identity,
    /// The group coordinator. `None` after an error, so that the next heartbeat is a full one.
    coordinator: Option<i32>,
    assigned: BTreeSet<i32>,
    /// The share session with each broker, and the acknowledgements that have not been sent to it yet.
    sessions: BTreeMap<i32, (ShareSession, Acknowledgements)>,
}

impl Member<'_> {
    fn fails_randomly(&self, probability: f64) -> bool {
        !self.group.is_calm.get() && self.group.cluster.random(|prng| prng.chance(probability))
    }

    async fn heartbeat(&mut self) -> Reply<()> {
        let (broker, subscription) = match self.coordinator.take() {
            Some(broker) => (broker, None),
            None => (self.client.group_coordinator(GROUP).await?, Some(&self.group.topic)),
        };
        let (epoch, assigned) = self.client.share_heartbeat(broker, &self.identity, subscription).await?;
        (self.coordinator, self.identity.epoch) = (Some(broker), epoch);
        if let Some(assigned) = assigned {
            tracing::debug!("{:?} is assigned {assigned:?} by broker {broker}", self.identity);
            self.assigned = assigned;
        }
        Ok(())
    }

    fn recover(&mut self, error: ResponseError) {
        tracing::debug!("The heartbeat of {:?} fails with {error:?}", self.identity);
        if matches!(error, ResponseError::FencedMemberEpoch | ResponseError::UnknownMemberId) {
            self.identity.epoch = JOIN_EPOCH;
            self.assigned.clear();
        } else {
            assert!(
                error.is_retriable(),
                "the heartbeat of {:?} fails with {error:?}, which ends a consumer",
                self.identity
            );
        }
    }

    /// Fetches once from each broker that leads an assigned partition, or has a session.
    async fn poll(&mut self) {
        let mut wanted: BTreeMap<i32, BTreeSet<i32>> =
            self.sessions.keys().map(|broker| (*broker, BTreeSet::new())).collect();
        for index in self.assigned.clone() {
            if let Ok(leader) = self.client.leader(&self.group.topic.partition(index)).await {
                wanted.entry(leader.broker).or_default().insert(index);
            }
        }
        for (broker, partitions) in wanted {
            let (mut session, mut verdicts) = self.sessions.remove(&broker).unwrap_or_default();
            match self.visit(broker, &partitions, &mut session, &mut verdicts).await {
                Ok(()) => drop(self.sessions.insert(broker, (session, verdicts))),
                Err(error) => {
                    tracing::debug!(
                        "The share session of {} at broker {broker} ends with {error:?}",
                        self.identity.id
                    );
                    self.client.forget_leaders();
                }
            }
        }
    }

    /// Sends the acknowledgements in `verdicts` with a fetch, and sometimes the next ones in a separate
    /// ShareAcknowledge.
    async fn visit(
        &mut self,
        broker: i32,
        wanted: &BTreeSet<i32>,
        session: &mut ShareSession,
        verdicts: &mut Acknowledgements,
    ) -> Reply<()> {
        if !wanted.is_empty() {
            *verdicts = self.fetch(broker, wanted, session, verdicts).await?;
        }
        if !verdicts.is_empty() && (wanted.is_empty() || self.group.cluster.random(|prng| prng.chance(0.5))) {
            let verdicts = std::mem::take(verdicts);
            self.sending(&verdicts);
            let reply = self.client.share_acknowledge(
                broker,
                (&self.identity, &self.group.topic),
                session,
                &verdicts,
            );
            let response = reply.await?;
            self.acknowledged(&verdicts, &response);
        }
        Ok(())
    }

    /// Fetches, and returns the acknowledgements for the acquired records.
    async fn fetch(
        &mut self,
        broker: i32,
        wanted: &BTreeSet<i32>,
        session: &mut ShareSession,
        verdicts: &Acknowledgements,
    ) -> Reply<Acknowledgements> {
        let (group, topic) = (self.group, &self.group.topic);
        self.client.connect(broker).await?;
        let leads: Vec<_> = (0..topic.partitions)
            .map(|index| watch_leader(&group.cluster, broker, &topic.partition(index)))
            .collect();
        let asked = group.cluster.now();
        self.sending(verdicts);
        let reply = self.client.share_fetch(broker, (&self.identity, topic), session, wanted, verdicts).await;
        if matches!(reply, Err(ResponseError::NetworkException)) {
            wanted.iter().for_each(|index| *group.lost_fetches.borrow_mut().entry(*index).or_default() += 1);
        }
        let (response, mut next) = (reply?, Acknowledgements::new());
        for Shared { index, acquired, .. } in response.iter().filter(|shared| !shared.acquired.is_empty()) {
            tracing::debug!(
                "{} acquires {acquired:?} of partition {index} from broker {broker}",
                self.identity.id
            );
            for (offset, record) in acquired {
                group.deliver(*index, (*offset, *record), leads[*index as usize]().then_some(asked));
                next.entry(*index)
                    .or_default()
                    .insert(*offset, record.map_or(AcknowledgeType::Gap, |_| self.verdict()));
            }
        }
        self.acknowledged(verdicts, &response);
        // Occasionally simulate a stuck member, which lets its acquisition locks expire.
        next.retain(|_, _| !self.fails_randomly(0.03));
        Ok(next)
    }

    fn verdict(&self) -> AcknowledgeType {
        if self.fails_randomly(0.2) {
            AcknowledgeType::Release
        } else if self.fails_randomly(0.05) {
            AcknowledgeType::Reject
        } else {
            AcknowledgeType::Accept
        }
    }

    fn sending(&self, verdicts: &Acknowledgements) {
        verdicts.keys().for_each(|index| {
            self.group.update(*index, verdicts, |delivery| delivery.may_be_finished = true)
        });
    }

    fn acknowledged(&self, verdicts: &Acknowledgements, response: &[Shared]) {
        let now = self.group.cluster.now();
        for Shared { index, .. } in
            response.iter().filter(|shared| shared.is_acknowledged && verdicts.contains_key(&shared.index))
        {
            tracing::debug!(
                "{} has acknowledged {:?} of partition {index}",
                self.identity.id,
                verdicts[index]
            );
            self.group
                .update(*index, verdicts, |delivery| delivery.finished = delivery.finished.or(Some(now)));
        }
    }
}
