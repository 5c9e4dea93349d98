//! The whole cluster, complete enough to plan on: every running broker has confirmed the assignments and reported its logs.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataRequest;
use thalweg_balance::message::{Command, Status};
use thalweg_balance::{Disk, Disks};

use super::view::{self, View};
use crate::admin::records::{self, LogDir};
use crate::admin::{TopicPartition, inquiry};
use crate::client::{Client, ClientError, Target};

#[derive(Debug, Default)]
pub struct Snapshot {
    pub view: View,
    /// The size of each partition's largest replica.
    pub sizes: BTreeMap<TopicPartition, u64>,
    /// The size of each replica that is being added, by partition and broker. The free space already lacks that part.
    pub copied: BTreeMap<(TopicPartition, i32), u64>,
    /// By running broker.
    pub disks: BTreeMap<i32, Disks>,
    /// The offline log directories, as broker id and path.
    pub offline_dirs: Vec<(i32, String)>,
    /// Whether the cluster has a record of its members in etcd or ZooKeeper.
    pub keeps_members: bool,
    /// The status of the controller's balancer, if that can carry out a plan.
    pub balancer: Option<Status>,
    /// What clients write and read, in bytes per second. Only such a controller knows it.
    pub traffic: BTreeMap<TopicPartition, u64>,
}

impl Snapshot {
    pub fn take(client: &mut Client) -> Result<Snapshot, ClientError> {
        view::retry(client, |client| {
            let mut snapshot = Snapshot { view: confirmed_view(client)?, ..Snapshot::default() };
            for broker in snapshot.view.brokers.keys().copied().collect::<Vec<_>>() {
                snapshot.add_logs(broker, &records::log_dirs(client, broker)?)?;
            }
            snapshot.check_visible(client)?;
            snapshot.keeps_members = super::retirement::keeps_members(client)?;
            if snapshot.keeps_members {
                snapshot.add_balancer(client)?;
            }
            Ok(snapshot)
        })
    }

    /// The plan takes the disks as the controller measures them, so that both agree.
    fn add_balancer(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let Some(mut status) =
            inquiry::command::<Status>(client, Command::Status)?.filter(|status| status.takes_orders)
        else {
            return Ok(());
        };
        for broker in &status.brokers {
            let known = self.disks.get_mut(&broker.id).into_iter().flat_map(|disks| &mut disks.0);
            for (known, measured) in known.zip(broker.disks.iter().flat_map(|disks| &disks.0)) {
                known.space = known.space.zip(measured.space).map(|((free, _), (_, total))| (free, total));
                known.device = measured.device;
            }
        }
        self.confirm_foreign_moves(client, &mut status)?;
        self.traffic = inquiry::command::<Vec<_>>(client, Command::Traffic)?.into_iter().flatten().collect();
        self.balancer = Some(status);
        Ok(())
    }

    /// The status may lack a move of the balancer that has just begun or ended, which would then pass for another tool's.
    fn confirm_foreign_moves(&mut self, client: &mut Client, status: &mut Status) -> Result<(), ClientError> {
        let is_foreign =
            |status: &Status, name: &TopicPartition| status.moves.iter().all(|one| one.name != *name);
        if !self.view.reassignments.keys().any(|name| is_foreign(status, name)) {
            return Ok(());
        }
        std::thread::sleep(view::POLL_INTERVAL);
        let later =
            inquiry::command::<Status>(client, Command::Status)?.into_iter().flat_map(|later| later.moves);
        status.moves.extend(Vec::from_iter(later.filter(|one| is_foreign(status, &one.name))));
        let running = view::list_reassignments(client)?;
        let has_ended =
            |name: &TopicPartition, _: &mut _| is_foreign(status, name) && !running.contains_key(name);
        for (name, ended) in self.view.reassignments.extract_if(.., has_ended) {
            self.view.partitions.entry(name).and_modify(|partition| partition.replicas = ended.target());
        }
        Ok(())
    }

    fn add_logs(&mut self, broker: i32, dirs: &[LogDir]) -> Result<(), ClientError> {
        // Before version 3, DescribeLogDirs reports missing authorization as an empty list.
        if dirs.is_empty() {
            return Err(ClientError::Unusable(format!(
                "Broker {broker} reports no log directories. This command needs the Describe permission on the cluster."
            )));
        }
        self.disks.insert(broker, disks_of(dirs));
        let offline = dirs.iter().filter(|dir| dir.error.is_some());
        self.offline_dirs.extend(offline.map(|dir| (broker, dir.path.clone())));
        for (topic_partition, bytes) in log_sizes(dirs) {
            // A broker that was down when its replica was removed still has the log.
            let is_stray =
                self.view.partitions.get(topic_partition).is_some_and(|one| !one.replicas.contains(&broker));
            if self.view.reassignments.get(topic_partition).is_some_and(|one| one.adding.contains(&broker)) {
                self.copied.insert((topic_partition.clone(), broker), bytes);
            }
            if !is_stray {
                let size = self.sizes.entry(topic_partition.clone()).or_default();
                *size = bytes.max(*size);
            }
        }
        Ok(())
    }

    /// Metadata silently omits the topics that the user may not describe, but the log directories show them.
    fn check_visible(&self, client: &mut Client) -> Result<(), ClientError> {
        let unlisted =
            self.sizes.keys().filter(|topic_partition| !self.view.partitions.contains_key(topic_partition));
        let names = Vec::from_iter(
            unlisted.map(|topic_partition| topic_partition.topic.clone()).collect::<BTreeSet<_>>(),
        );
        let metadata = client.describe_topics(Some(&names))?;
        let denied = ResponseError::TopicAuthorizationFailed.code();
        match metadata
            .topics
            .iter()
            .find(|topic| topic.error_code == denied)
            .and_then(|topic| topic.name.as_ref())
        {
            Some(name) => Err(ClientError::Unusable(format!(
                "Not authorized to describe topic {}. This command needs the Describe permission on all topics.",
                name.0
            ))),
            None => Ok(()),
        }
    }
}

pub fn disks_of(dirs: &[LogDir]) -> Disks {
    let disk = |dir: &LogDir| Disk {
        path: dir.path.clone(),
        space: dir.space,
        device: None,
        is_offline: dir.error.is_some(),
        is_cordoned: dir.is_cordoned,
        is_full: false,
    };
    Disks(dirs.iter().map(disk).collect())
}

/// The size of each log, except future replicas that are being moved to another directory.
pub fn log_sizes(dirs: &[LogDir]) -> impl Iterator<Item = (&TopicPartition, u64)> {
    let logs = dirs.iter().flat_map(|dir| &dir.replicas).filter(|log| !log.future);
    logs.map(|log| (&log.topic_partition, log.size.try_into().unwrap_or(0)))
}

/// During a reassignment, metadata lists the old and the new replicas. A plan that mistook those for the
/// assignment would raise the replication factor. So reassignments are listed before and after, and all
/// brokers must agree on the other partitions.
fn confirmed_view(client: &mut Client) -> Result<View, ClientError> {
    let mut view = View::fetch(client, None)?;
    let mut disputed = BTreeSet::new();
    for broker in view.brokers.keys().copied().collect::<Vec<_>>() {
        let all = |_| MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
        disputed.extend(merge(&mut view, View::of(&client.call(&Target::Broker(broker), all)?)?));
    }
    view.reassignments.extend(view::list_reassignments(client)?);
    match disputed.iter().find(|topic_partition| !view.reassignments.contains_key(topic_partition)) {
        Some(topic_partition) => {
            Err(view::unsettled(&format!("the brokers disagree on the replicas of {topic_partition}")))
        }
        None => Ok(view),
    }
}

/// Adds the partitions that only `other` has, and returns those for which it has different replicas.
fn merge(view: &mut View, other: View) -> Vec<TopicPartition> {
    let mut disputed = Vec::new();
    for (topic_partition, partition) in other.partitions {
        match view.partitions.get(&topic_partition) {
            Some(known) if known.replicas == partition.replicas => {}
            Some(_) => disputed.push(topic_partition),
            None => {
                view.partitions.insert(topic_partition, partition);
            }
        }
    }
    disputed
}

#[cfg(test)]
pub mod tests {
    use super::super::view::tests::view;
    use super::*;

    /// A directory on a disk of 100 GB.
    fn dir(free_gb: u64) -> LogDir {
        let space = Some((free_gb * 1_000_000_000, 100_000_000_000));
        LogDir { path: "/data".to_owned(), error: None, replicas: Vec::new(), space, is_cordoned: false }
    }

    pub fn disks(free_gb: u64) -> Disks {
        disks_of(&[dir(free_gb)])
    }

    #[test]
    fn merging_views_adds_missing_partitions_and_reports_conflicting_assignments() {
        let mut merged = view(&[1, 2], &[&[1], &[1, 2]]);
        assert_eq!(merge(&mut merged, view(&[1, 2], &[&[1], &[2], &[1]])), [TopicPartition::new("t", 1)]);
        assert_eq!(merged.partitions.len(), 3);
    }

    #[test]
    fn a_stray_log_does_not_count_and_a_broker_without_directories_is_refused() {
        let dirs = |size| {
            let log = records::Replica {
                topic_partition: TopicPartition::new("t", 0),
                size,
                lag: 0,
                future: false,
            };
            [LogDir { replicas: vec![log], ..dir(50) }]
        };
        let mut snapshot = Snapshot { view: view(&[1, 2, 3], &[&[1, 2]]), ..Snapshot::default() };
        for (broker, size) in [(1, 70), (2, 50), (3, 900)] {
            snapshot.add_logs(broker, &dirs(size)).unwrap();
        }
        assert_eq!(snapshot.sizes[&TopicPartition::new("t", 0)], 70);
        assert!(snapshot.add_logs(1, &[]).unwrap_err().to_string().contains("Describe permission"));
    }
}
