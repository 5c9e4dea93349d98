//! Model clients that run during faults. Each records the guarantees that it receives in the
//! [`History`](crate::history::History).

pub mod admin;
pub mod consumer;
mod consumer_group;
mod probe;
pub mod producer;
mod share_group;
mod transaction;

use std::cell::Cell;
use std::rc::Rc;

use thalweg_engine_core::reactor::Task;

pub use admin::rebalance;
pub use consumer_group::ConsumerGroup;
pub use share_group::ShareGroup;

use crate::client::{Acks, Client, Isolation, Reply};
use crate::cluster::Cluster;
use crate::history::{Guarantees, Partition};

/// A topic with unlimited retention.
pub const KEPT: &str = "kept";
/// A topic with the brokers' short default retention.
const EXPIRING: &str = "expiring";
const COMPACTED: &str = "compacted";
const LARGE: &str = "large";

/// Small segments give the cleaner work, and tombstones and markers are gone within a broker's absence. DeleteRecords needs the policy
/// `delete` too.
pub const COMPACTED_SETTINGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact,delete"),
    ("retention.ms", "-1"),
    ("segment.bytes", "1000"),
    ("delete.retention.ms", "500"),
    ("min.cleanable.dirty.ratio", "0.1"),
];
pub const LARGE_SETTINGS: [(&str, &str); 2] = [("retention.ms", "-1"), ("segment.bytes", "400000")];

/// The topics and shared state of the model clients.
pub struct Workload {
    cluster: Rc<Cluster>,
    partitions: Vec<Partition>,
    /// The two thirds of the partitions that get regular writes. The others are written at the start, and
    /// rarely afterwards.
    busy: Vec<Partition>,
    /// The partition that gets large records.
    large: Option<Partition>,
    is_stopping: Cell<bool>,
}

impl Workload {
    /// Creates the topics, with a few records in each partition.
    pub async fn prepare(cluster: &Rc<Cluster>) -> Rc<Workload> {
        let assignments = |count| (0..count).map(|_| random_replicas(cluster)).collect::<Vec<_>>();
        let [kept, expiring] =
            [&[("retention.ms", "-1")], &[][..]].map(|own| cluster.plan.topic_settings(own));
        let mut partitions = create_topic(cluster, KEPT, &assignments(5), &kept).await;
        partitions.extend(create_topic(cluster, EXPIRING, &assignments(1), &expiring).await);
        cluster.history.borrow_mut().of(&partitions[5]).deletable_below = i64::MAX;
        if cluster.plan.has_compacted_topic {
            partitions.extend(create_topic(cluster, COMPACTED, &assignments(1), &COMPACTED_SETTINGS).await);
        }
        let (busy, mut large) = (partitions[2..].to_vec(), None);
        if cluster.plan.has_large_records {
            large = create_topic(cluster, LARGE, &assignments(1), &LARGE_SETTINGS).await.pop();
            partitions.extend(large.clone());
        }
        let mut client = Client::new(cluster);
        for partition in partitions.iter().cycle().take(3 * partitions.len()) {
            eventually(&mut client, "a first write", async |client| {
                producer::write(client, partition, Acks::All).await
            })
            .await;
        }
        let replicas = assignments(1);
        eventually(&mut client, "the creation of a topic", async |client| {
            client.create_topic(probe::NAME, &replicas, &[]).await
        })
        .await;
        wait_for_metadata(&mut client, probe::NAME).await;
        // These first requests create the internal topics.
        eventually(&mut client, "a first offset fetch", async |client| {
            client.committed_offset("g", &partitions[0]).await
        })
        .await;
        eventually(&mut client, "a first transactional id", async |client| {
            client.init_producer(Some("t")).await
        })
        .await;
        Rc::new(Workload {
            cluster: Rc::clone(cluster),
            partitions,
            busy,
            large,
            is_stopping: Cell::new(false),
        })
    }

    /// Starts the clients. Their tasks end some time after [`stop`](Self::stop).
    pub fn start(self: &Rc<Self>) -> Vec<Task<()>> {
        let (io, this) = (&self.cluster.io, || Rc::clone(self));
        let mut clients = vec![
            io.spawn("producer", producer::run_plain(this(), Acks::All)),
            io.spawn("producer", producer::run_plain(this(), Acks::All)),
            io.spawn("producer", producer::run_plain(this(), Acks::Leader)),
            io.spawn("producer", producer::run_idempotent(this())),
            io.spawn("producer", producer::run_keyed(this())),
            io.spawn("consumer", consumer::run(this(), Isolation::Uncommitted)),
            io.spawn("consumer", consumer::run(this(), Isolation::Committed)),
            io.spawn("consumer", consumer::watch_offsets(this())),
            io.spawn("consumer", consumer::commit_offsets(this())),
            io.spawn("admin", admin::delete_records(this())),
            io.spawn("admin", admin::alter_settings(this())),
            io.spawn("admin", admin::create_and_delete_topics(this())),
            io.spawn("admin", admin::move_partitions(this())),
            io.spawn("probe", probe::transactions(this())),
            io.spawn("probe", probe::classic_group(this())),
            io.spawn("probe", probe::descriptions(this())),
        ];
        if self.cluster.plan.has_balancer {
            clients.push(io.spawn("admin", admin::direct_balancer(this())));
        }
        if !self.cluster.plan.loses_records {
            clients.extend(["first", "second"].map(|id| io.spawn("producer", transaction::run(this(), id))));
        }
        let compacted = self.partitions.iter().find(|partition| partition.topic == COMPACTED).cloned();
        clients
            .extend(compacted.map(|partition| io.spawn("producer", producer::run_table(this(), partition))));
        clients
            .extend(self.large.clone().map(|large| io.spawn("producer", producer::run_large(this(), large))));
        clients
    }

    pub fn stop(&self) {
        self.is_stopping.set(true);
    }

    /// Sleeps for up to `pause_ms`. Returns false if the workload has ended.
    async fn continues_after(&self, pause_ms: u64) -> bool {
        self.cluster.sleep_between_ms(0, pause_ms).await;
        !self.is_stopping.get()
    }

    /// Like [`continues_after`](Self::goes_on), but scaled by the plan's pause factor, for producers and consumers.
    async fn continues_after_scaled(&self, pause_ms: u64) -> bool {
        self.continues_after(pause_ms * self.cluster.plan.pause_factor).await
    }

    fn any_partition(&self) -> &Partition {
        &self.partitions[self.cluster.random(|prng| prng.below(self.partitions.len() as u64)) as usize]
    }

    fn partition_to_write(&self) -> &Partition {
        if self.cluster.random(|prng| prng.chance(0.005)) {
            return self.any_partition();
        }
        &self.busy[self.cluster.random(|prng| prng.below(self.busy.len() as u64)) as usize]
    }
}

/// Creates a topic whose records are checked, and waits until every running broker knows it.
pub async fn create_topic(
    cluster: &Rc<Cluster>,
    name: &str,
    assignments: &[Vec<i32>],
    settings: &[(&str, &str)],
) -> Vec<Partition> {
    let mut client = Client::new(cluster);
    eventually(&mut client, "the creation of a topic", async |client| {
        client.create_topic(name, assignments, settings).await
    })
    .await;
    wait_for_metadata(&mut client, name).await;
    let partitions =
        (0..assignments.len() as i32).map(|partition| Partition { topic: name.to_owned(), partition });
    let mut history = cluster.history.borrow_mut();
    let is_compacted =
        settings.iter().any(|(key, value)| *key == "cleanup.policy" && value.contains("compact"));
    let promises = Guarantees { is_compacted, ..Guarantees::default() };
    history.partitions.extend(partitions.clone().map(|partition| (partition, promises.clone())));
    partitions.collect()
}

/// Waits until every running broker knows the topic.
pub async fn wait_for_metadata(client: &mut Client, topic: &str) {
    let cluster = Rc::clone(&client.cluster);
    for broker in cluster.brokers().filter(|id| cluster.is_running(*id)) {
        let is_known = async |client: &mut Client| {
            crate::client::check(client.metadata(broker, topic).await?.topics[0].error_code)
        };
        eventually(client, "the metadata of a new topic", is_known).await;
    }
}

/// Retries a request that must succeed in a cluster without faults.
pub async fn eventually<T>(
    client: &mut Client,
    what: &str,
    mut request: impl AsyncFnMut(&mut Client) -> Reply<T>,
) -> T {
    let deadline = client.cluster.now().after(crate::check::RECOVERY_TIME_MAX);
    loop {
        match request(client).await {
            Ok(reply) => return reply,
            Err(error) => assert!(client.cluster.now() < deadline, "{what} still fails with {error:?}"),
        }
        client.cluster.sleep_ms(100).await;
    }
}

fn random_replicas(cluster: &Cluster) -> Vec<i32> {
    let mut replicas: Vec<i32> = cluster.brokers().collect();
    cluster.random(|prng| prng.shuffle(&mut replicas));
    replicas.truncate(3);
    replicas
}
