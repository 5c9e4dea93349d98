//! A consumer group (KIP-848) whose members join, leave, crash, lose responses, revoke and commit.
//!
//! A partition never has two owners, no acknowledged commit is lost, and the group converges after the faults.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use thalweg_engine_core::io::Monotonic;
use thalweg_engine_core::reactor::Task;

use super::eventually;
use super::producer::watch_leader;
use crate::check::RECOVERY_TIME_MAX;
use crate::client::{Client, Identity, JOIN_EPOCH, LEAVE_EPOCH, Reply, Topic};
use crate::cluster::Cluster;
use crate::history::Partition;

const GROUP: &str = "members";
const MEMBERS: usize = 3;

/// The partition of `__consumer_offsets` that has [`GROUP`].
const COORDINATOR_PARTITION: i32 = 1;

/// The value of `group.consumer.session.timeout.ms`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);

/// The partitions that a member may be consuming.
#[derive(Debug, Default)]
struct Claim {
    epoch: i32,
    partitions: BTreeSet<i32>,
    /// The partitions that no delayed request of this member can release.
    exclusive: BTreeSet<i32>,
    /// When the member's session may expire. After that, it owns nothing until its next heartbeat succeeds.
    until: Option<Monotonic>,
}

/// An OffsetCommit request. It commits its own index in the list of its partition's commits as the offset.
struct Commit {
    sent: Monotonic,
    acknowledged: Option<Monotonic>,
}

/// The group's state as its members have observed it.
struct Group {
    cluster: Rc<Cluster>,
    topic: Topic,
    claims: RefCell<[Claim; MEMBERS]>,
    commits: RefCell<BTreeMap<i32, Vec<Commit>>>,
    joins: Cell<usize>,
    /// Once set, members do not leave, crash or lose responses.
    is_calm: Cell<bool>,
}

/// The running consumer group workload.
pub struct ConsumerGroup {
    group: Rc<Group>,
    members: Vec<Task<()>>,
}

impl ConsumerGroup {
    pub const ID: &str = GROUP;

    pub async fn start(cluster: &Rc<Cluster>, topic: &str) -> ConsumerGroup {
        let topic =
            eventually(&mut Client::new(cluster), "a topic's id", async |client| client.topic(topic).await)
                .await;
        let group = Rc::new(Group {
            cluster: Rc::clone(cluster),
            topic,
            claims: RefCell::default(),
            commits: RefCell::default(),
            joins: Cell::new(0),
            is_calm: Cell::new(false),
        });
        let members =
            (0..MEMBERS).map(|slot| cluster.io.spawn("member", run(Rc::clone(&group), slot))).collect();
        ConsumerGroup { group, members }
    }

    /// Checks the group in a cluster whose faults are repaired, ends its members, and returns a summary.
    pub async fn finish(self) -> String {
        let ConsumerGroup { group, members } = self;
        group.is_calm.set(true);
        let converges =
            group.cluster.within_ms(RECOVERY_TIME_MAX.as_millis() as u64, || group.has_converged());
        assert!(converges.await, "the consumer group does not converge: {:?}", group.claims.borrow());
        drop(members);
        let mut client = Client::new(&group.cluster);
        for index in 0..group.topic.partitions {
            eventually(&mut client, "the consumer group's offset fetch", async |client| {
                group.check_offset(client, index).await
            })
            .await;
        }
        let commits =
            group.commits.borrow().values().flatten().filter(|commit| commit.acknowledged.is_some()).count();
        format!("{} group members with {commits} commits", group.joins.get())
    }
}

impl Group {
    /// Returns a function that checks whether `broker` has been the coordinator since this call. As in Kafka,
    /// a replaced coordinator still serves requests that change nothing.
    fn watch_coordinator(&self, broker: i32) -> impl Fn() -> bool + use<> {
        let partition =
            Partition { topic: "__consumer_offsets".to_owned(), partition: COORDINATOR_PARTITION };
        watch_leader(&self.cluster, broker, &partition)
    }

    fn is_live(&self, claim: &Claim) -> bool {
        claim.until.is_some_and(|until| self.cluster.now() < until)
    }

    fn claim(&self, slot: usize, claim: Claim) {
        let mut claims = self.claims.borrow_mut();
        claims[slot] = Claim::default();
        for other in claims.iter().filter(|other| self.is_live(other) && self.is_live(&claim)) {
            assert!(
                other.exclusive.is_disjoint(&claim.exclusive),
                "a partition has two owners: {other:?} and {claim:?}"
            );
        }
        claims[slot] = claim;
    }

    fn has_converged(&self) -> bool {
        let claims = self.claims.borrow();
        let share = self.topic.partitions as usize / MEMBERS;
        let is_settled = |claim: &Claim| {
            self.is_live(claim)
                && claim.epoch == claims[0].epoch
                && (share..=share + 1).contains(&claim.partitions.len())
        };
        let mut owned: Vec<i32> = claims.iter().flat_map(|claim| &claim.partitions).copied().collect();
        owned.sort_unstable();
        claims.iter().all(is_settled) && owned.into_iter().eq(0..self.topic.partitions)
    }

    /// Checks that the fetched offset was not superseded by a commit that was acknowledged before the fetch.
    async fn check_offset(&self, client: &mut Client, index: i32) -> Reply<()> {
        let (partition, broker) = (self.topic.partition(index), client.group_coordinator(GROUP).await?);
        let (asked, is_current) = (self.cluster.now(), self.watch_coordinator(broker));
        let found = client.committed_offset_at(broker, GROUP, &partition).await?;
        if !is_current() {
            return Err(ResponseError::NotCoordinator);
        }
        let commits = self.commits.borrow();
        let commits = commits.get(&index).map_or(&[][..], Vec::as_slice);
        let stored_by =
            usize::try_from(found).map_or(Some(Monotonic(0)), |found| commits[found].acknowledged);
        let replaces = |later: &Commit| {
            stored_by.is_some_and(|stored| stored < later.sent)
                && later.acknowledged.is_some_and(|at| at < asked)
        };
        let lost = commits.iter().rposition(replaces);
        assert!(lost.is_none(), "{partition}: the consumer group committed offset {lost:?}, and has {found}");
        Ok(())
    }
}

/// Runs one member after the other.
async fn run(group: Rc<Group>, slot: usize) {
    loop {
        group.cluster.sleep_between_ms(0, 1_500).await;
        let id = format!("member-{}", group.joins.replace(group.joins.get() + 1));
        let mut member = Member {
            group: &group,
            slot,
            client: Client::new(&group.cluster),
            identity: Identity { group: GROUP, id, epoch: JOIN_EPOCH },
            coordinator: None,
            assigned: BTreeSet::new(),
            owned: BTreeSet::new(),
            reported: None,
            disowned: BTreeSet::new(),
            session_until: None,
        };
        member.consume().await;
        member.end().await;
    }
}

struct Member<'a> {
    group: &'a Group,
    slot: usize,
    client: Client,
    identity: Identity,
    coordinator: Option<i32>,
    assigned: BTreeSet<i32>,
    /// The partitions that are assigned to the member, and those that it has not revoked yet.
    owned: BTreeSet<i32>,
    /// The owned partitions last sent to the coordinator. `None` after an error, so that the next heartbeat
    /// is a full one.
    reported: Option<BTreeSet<i32>>,
    /// Partitions that are missing from a request that may still arrive. The protocol cannot distinguish that
    /// from a revocation.
    disowned: BTreeSet<i32>,
    session_until: Option<Monotonic>,
}

impl Member<'_> {
    fn chance(&self, probability: f64) -> bool {
        self.group.cluster.random(|prng| prng.chance(probability))
    }

    fn fails_randomly(&self, probability: f64) -> bool {
        !self.group.is_calm.get() && self.chance(probability)
    }

    async fn consume(&mut self) {
        while !self.fails_randomly(0.03) {
            let before = self.owned.clone();
            if let Err(error) = self.heartbeat().await {
                self.recover(error);
            }
            self.publish();
            for index in &self.owned - &before {
                let _retried = self.group.check_offset(&mut self.client, index).await;
            }
            let revokes = self.owned != self.assigned && self.chance(0.5);
            if revokes || self.chance(0.3) {
                self.commit().await;
            }
            if revokes {
                self.owned.clone_from(&self.assigned);
                self.publish();
            }
            let pause_ms = if self.fails_randomly(0.01) { 5_000 } else { 500 };
            self.group.cluster.sleep_between_ms(0, pause_ms).await;
        }
    }

    /// Leaves the group, or crashes.
    async fn end(mut self) {
        self.group.claim(self.slot, Claim::default());
        if let Some(broker) = self.coordinator.filter(|_| self.chance(0.6)) {
            self.identity.epoch = LEAVE_EPOCH;
            let _session_expires = self.client.consumer_heartbeat(broker, &self.identity, None, None).await;
        }
    }

    async fn heartbeat(&mut self) -> Reply<()> {
        let (group, topic) = (self.group, &self.group.topic);
        let broker = match self.coordinator {
            Some(broker) => broker,
            None => self.client.group_coordinator(GROUP).await?,
        };
        self.client.connect(broker).await?;
        let (sent, is_current) = (group.cluster.now(), group.watch_coordinator(broker));
        let subscription = self.reported.is_none().then_some(topic);
        let owned = (self.reported.as_ref() != Some(&self.owned)).then_some((topic.id, &self.owned));
        let reply = self.client.consumer_heartbeat(broker, &self.identity, subscription, owned).await;
        if reply == Err(ResponseError::NetworkException)
            && owned.is_some()
            && group.cluster.plan.delays_requests()
        {
            self.disowned.extend((0..topic.partitions).filter(|index| !self.owned.contains(index)));
        }
        let (epoch, assigned) =
            if self.fails_randomly(0.05) { Err(ResponseError::NetworkException) } else { reply }?;
        (self.coordinator, self.identity.epoch, self.reported) =
            (Some(broker), epoch, Some(self.owned.clone()));
        if is_current() {
            self.session_until = Some(sent.after(SESSION_TIMEOUT));
        }
        if let Some(assigned) = assigned {
            tracing::debug!("{:?} is assigned {assigned:?} by broker {broker}", self.identity);
            self.owned.extend(&assigned);
            self.assigned = assigned;
        }
        Ok(())
    }

    fn recover(&mut self, error: ResponseError) {
        tracing::debug!("The heartbeat of {:?} fails with {error:?}", self.identity);
        (self.coordinator, self.reported) = (None, None);
        if matches!(error, ResponseError::FencedMemberEpoch | ResponseError::UnknownMemberId) {
            (self.identity.epoch, self.session_until) = (JOIN_EPOCH, None);
            self.owned.clear();
            self.assigned.clear();
        } else {
            assert!(
                error.is_retriable(),
                "the heartbeat of {:?} fails with {error:?}, which ends a consumer",
                self.identity
            );
        }
    }

    fn publish(&self) {
        let epoch = self.identity.epoch;
        let (partitions, exclusive) = (self.owned.clone(), &self.owned - &self.disowned);
        self.group.claim(self.slot, Claim { epoch, partitions, exclusive, until: self.session_until });
    }

    async fn commit(&mut self) {
        let (group, owned) = (self.group, Vec::from_iter(self.owned.iter().copied()));
        let Some(broker) = self.coordinator.filter(|_| !owned.is_empty()) else { return };
        let index = group.cluster.random(|prng| prng.pick(&owned));
        let offset = {
            let mut commits = group.commits.borrow_mut();
            let commits = commits.entry(index).or_default();
            commits.push(Commit { sent: group.cluster.now(), acknowledged: None });
            commits.len() - 1
        };
        let (member, partition) = (Some(&self.identity), group.topic.partition(index));
        if self.client.commit_offset_at(broker, GROUP, member, &partition, offset as i64).await.is_ok() {
            group.commits.borrow_mut().entry(index).or_default()[offset].acknowledged =
                Some(group.cluster.now());
        }
    }
}
