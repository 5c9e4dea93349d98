//! Turns a snapshot into the moves to make, or into an error that names the fix. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_balance::Disks;
use thalweg_balance::bounds::RELIEF_MARGIN_PERCENT;
use thalweg_balance::planner::{self, Broker, Cluster, Excess, Goals, Move, Partition, Reason, Room};

use super::options::Options;
use super::report::list;
use super::snapshot::Snapshot;
use super::view::View;
use crate::admin::TopicPartition;
use crate::failure::Failure;

#[derive(Debug)]
pub struct Proposal {
    /// The cluster once the reassignments in progress have completed.
    pub cluster: Cluster,
    pub moves: Vec<Move>,
    /// The moves that an interrupted run has left in progress.
    pub resumed: Vec<Move>,
    /// Reassignments by other tools or the controller that take replicas off a leaving broker, or that `replicate` depends on.
    pub awaited: Vec<Move>,
    /// The number of reassignments by other tools.
    pub foreign: usize,
    pub disks: BTreeMap<i32, Disks>,
    /// What the plan leaves undone, because brokers are full or cordoned.
    pub shortfall: Option<String>,
}

impl Proposal {
    /// `own` are the reassignments in progress that an earlier run has started.
    pub fn new(snapshot: &Snapshot, options: &Options, own: &[TopicPartition]) -> Result<Proposal, Failure> {
        let (view, leaving) = (&snapshot.view, &options.leaving);
        let cluster = Cluster {
            brokers: brokers(snapshot, options, options.fill_percent),
            partitions: partitions(snapshot, leaving, own),
        };
        check_healthy(snapshot, &cluster, leaving)?;
        check_replication_factors(&cluster, options.shrinks)?;
        if options.rack_aware {
            check_racks(&cluster)?;
        }
        let goals = Goals::all(options.tolerance_percent);
        let moves = match options.factor {
            Some(factor) if factor > view.brokers.len() => return Err(too_few_brokers(view, factor)),
            Some(factor) => planner::raise(&cluster, factor, goals),
            None if options.shrinks => planner::shrink(&cluster, goals),
            None => relief(snapshot, options, &cluster).unwrap_or_else(|| planner::plan(&cluster, goals)),
        };
        check_redirections(view, &moves)?;
        let (mut resumed, mut awaited): (Vec<_>, Vec<_>) =
            in_progress(snapshot).partition(|one| own.contains(&one.topic_partition));
        check_not_arriving(&awaited, leaving)?;
        let foreign = awaited.len();
        resumed.retain(|one| moves.iter().all(|planned| planned.topic_partition != one.topic_partition));
        awaited.retain(|one| {
            includes(&one.from, leaving) || options.factor.is_some_and(|factor| one.from.len() < factor)
        });
        let (disks, shortfall) = (snapshot.disks.clone(), shortfall(&cluster, &moves, options));
        Ok(Proposal { cluster, moves, resumed, awaited, foreign, disks, shortfall })
    }

    /// Also tracks the reassignments that an earlier run may have started. They are never redirected, since
    /// they may be another tool's.
    pub fn resuming(mut self, snapshot: &Snapshot, presumed: &[TopicPartition]) -> Proposal {
        for one in in_progress(snapshot).filter(|one| presumed.contains(&one.topic_partition)) {
            self.awaited.retain(|awaited| awaited.topic_partition != one.topic_partition);
            self.foreign -= 1;
            self.resumed.push(one);
        }
        self
    }

    /// The moves after which a partition spans fewer racks, although enough remain. Their brokers lack room.
    pub fn narrowing_moves(&self) -> impl Iterator<Item = &Move> {
        let racks = self.cluster.racks();
        self.moves
            .iter()
            .filter(move |one| racks.is_narrow(&one.to) && racks.span(&one.to) < racks.span(&one.from))
    }

    pub fn has_work(&self) -> bool {
        !(self.moves.is_empty() && self.resumed.is_empty() && self.awaited.is_empty())
    }
}

fn includes(replicas: &[i32], brokers: &BTreeSet<i32>) -> bool {
    replicas.iter().any(|id| brokers.contains(id))
}

/// For a rebalance: the moves off disks that are beyond the limit, if there are any. They come before all others.
fn relief(snapshot: &Snapshot, options: &Options, cluster: &Cluster) -> Option<Vec<Move>> {
    let (limit, relieved) =
        (options.disk_limit_percent, options.disk_limit_percent.saturating_sub(RELIEF_MARGIN_PERCENT));
    let beyond = snapshot
        .disks
        .iter()
        .filter(|(_, disks)| options.leaving.is_empty() && disks.excess_bytes(limit) > 0);
    let excess = |(id, disks): (&i32, &Disks)| Excess {
        broker: *id,
        bytes: disks.excess_bytes(relieved),
        candidates: (0..cluster.partitions.len()).collect(),
        is_critical: true,
    };
    let excesses = Some(Vec::from_iter(beyond.map(excess))).filter(|excesses| !excesses.is_empty())?;
    let cluster =
        Cluster { brokers: brokers(snapshot, options, relieved), partitions: cluster.partitions.clone() };
    Some(planner::relieve(&cluster, &excesses)).filter(|moves| !moves.is_empty())
}

fn brokers(snapshot: &Snapshot, options: &Options, limit_percent: u32) -> Vec<Broker> {
    let (view, arriving) = (&snapshot.view, Vec::from_iter(in_progress(snapshot)));
    let ids: BTreeSet<i32> = view.brokers.keys().chain(&options.leaving).copied().collect();
    let broker = |id| {
        let room = snapshot.disks.get(&id).map_or(Room::UNLIMITED, |disks| disks.room(limit_percent));
        let arriving = arriving.iter().filter(|one| one.added().any(|added| added == id));
        let missing = |one: &Move| {
            one.bytes
                .saturating_sub(snapshot.copied.get(&(one.topic_partition.clone(), id)).copied().unwrap_or(0))
        };
        Broker {
            id,
            rack: view.brokers.get(&id).cloned().flatten().filter(|_| options.rack_aware),
            leaving: options.leaving.contains(&id),
            room: room.after(arriving.map(missing).sum()),
        }
    };
    ids.into_iter().map(broker).collect()
}

/// Names the partitions that stay on a leaving broker, lack replicas, or lack a rack, although they could be moved.
fn shortfall(cluster: &Cluster, moves: &[Move], options: &Options) -> Option<String> {
    let targets: BTreeMap<_, _> = moves.iter().map(|one| (&one.topic_partition, &one.to)).collect();
    let racks = cluster.racks();
    let falls_short = |replicas: &[i32]| match options.factor {
        Some(factor) => replicas.len() < factor,
        None if !options.leaving.is_empty() => includes(replicas, &options.leaving),
        None => racks.is_narrow(replicas),
    };
    let is_relief = moves.iter().any(|one| one.reason == Reason::Relief);
    let left = cluster.partitions.iter().filter(|one| {
        !is_relief
            && !one.pinned
            && falls_short(targets.get(&one.topic_partition).copied().unwrap_or(&one.replicas))
    });
    let left: Vec<_> = left.map(|one| &one.topic_partition).collect();
    let place =
        if options.factor.is_none() && options.leaving.is_empty() { " in an unused rack" } else { "" };
    (!left.is_empty()).then(|| {
        format!(
            "No broker{place} has room for a replica of {}: each is cordoned, or its disk would be more than {} % full. Free some \
             space, add a broker or a disk, or raise --disk-limit, and run the command again.",
            list(left),
            options.fill_percent
        )
    })
}

/// The planner's partitions. One is pinned if it has no leader to copy from, or is being reassigned. Only
/// this tool's own move to a broker that is now leaving gets a new target.
fn partitions(snapshot: &Snapshot, leaving: &BTreeSet<i32>, own: &[TopicPartition]) -> Vec<Partition> {
    let view = &snapshot.view;
    let partitions = view.partitions.iter().map(|(topic_partition, partition)| {
        let replicas = view.target(topic_partition).unwrap_or_default();
        let is_redirected = own.contains(topic_partition) && includes(&replicas, leaving);
        let pinned = partition.leader.is_none()
            || (view.reassignments.contains_key(topic_partition) && !is_redirected);
        Partition {
            topic_partition: topic_partition.clone(),
            replicas,
            bytes: snapshot.sizes.get(topic_partition).copied().unwrap_or(0),
            traffic: snapshot.traffic.get(topic_partition).copied().unwrap_or(0),
            pinned,
        }
    });
    partitions.collect()
}

/// The reassignments in progress, except those of offline partitions, which cannot complete.
fn in_progress(snapshot: &Snapshot) -> impl Iterator<Item = Move> {
    let has_leader = |topic_partition: &TopicPartition| {
        snapshot.view.partitions.get(topic_partition).is_some_and(|one| one.leader.is_some())
    };
    snapshot.view.reassignments.iter().filter(move |(topic_partition, _)| has_leader(topic_partition)).map(
        |(topic_partition, running)| Move {
            topic_partition: topic_partition.clone(),
            from: running.original(),
            to: running.target(),
            bytes: snapshot.sizes.get(topic_partition).copied().unwrap_or(0),
            reason: Reason::Unknown,
        },
    )
}

/// The leaving brokers that are neither running nor assigned any replica. Each is an empty member that is down, or a typo.
pub fn absent(view: &View, leaving: &BTreeSet<i32>) -> Vec<i32> {
    let is_assigned = |id: &i32| view.partitions.values().any(|partition| partition.replicas.contains(id));
    leaving.iter().copied().filter(|id| !view.is_live(*id) && !is_assigned(id)).collect()
}

/// Rejects an [`absent`] broker.
pub fn check_known(snapshot: &Snapshot, leaving: &BTreeSet<i32>) -> Result<(), Failure> {
    absent(&snapshot.view, leaving).first().map_or(Ok(()), |id| Err(unknown_broker(&snapshot.view, *id)))
}

pub fn unknown_broker(view: &View, id: i32) -> Failure {
    Failure::message(format!(
        "Broker {id} is not running and holds no replicas, so there is nothing to decommission. \
         Check the id: the running brokers are {}.",
        list(view.brokers.keys())
    ))
}

/// Fails if any partition has, or is about to get, a replica on a leaving broker.
pub fn check_empty(snapshot: &Snapshot, leaving: &BTreeSet<i32>) -> Result<(), Failure> {
    let view = &snapshot.view;
    let is_arriving = |topic_partition| {
        view.reassignments.get(topic_partition).is_some_and(|one| includes(&one.replicas, leaving))
    };
    let held = view
        .partitions
        .iter()
        .filter(|(topic_partition, one)| includes(&one.replicas, leaving) || is_arriving(*topic_partition));
    let (offline, online): (Vec<_>, Vec<_>) = held.partition(|(_, partition)| partition.leader.is_none());
    let (topic_partitions, advice) = match (offline.is_empty(), online.is_empty()) {
        (true, true) => return Ok(()),
        (true, false) => (online, "These partitions are new or have been reassigned. Run the command again"),
        (false, _) => (
            offline,
            "These partitions are offline, so there is no leader to copy from. Start a broker that has their data, and run the \
             command again. To give up their records, delete their topics, or run an unclean leader election. That needs a replica \
             on a running broker, which kafka-reassign-partitions.sh can add",
        ),
    };
    let (brokers, topic_partitions) =
        (list(leaving), list(topic_partitions.iter().map(|(topic_partition, _)| topic_partition)));
    Err(Failure::message(format!(
        "The decommission of broker {brokers} is not complete: it still holds {topic_partitions}. {advice}."
    )))
}

fn too_few_brokers(view: &View, factor: usize) -> Failure {
    let fix = match view.brokers.len() {
        1 => "Start more brokers. A standalone broker first has to become a cluster member, with thalweg migrate".to_owned(),
        running => format!("Start more brokers, or add --replication-factor {running}"),
    };
    Failure::message(format!(
        "{factor} replicas need {factor} brokers, and the only running ones are: {}. {fix}.",
        list(view.brokers.keys())
    ))
}

/// Fails unless every partition has at least `factor` replicas, not counting those that a reassignment adds or removes.
pub fn check_replicated(view: &View, factor: usize) -> Result<(), Failure> {
    let short = view.partitions.iter().filter(|(name, partition)| match view.reassignments.get(name) {
        Some(running) => running.original().len().min(running.target().len()) < factor,
        None => partition.replicas.len() < factor,
    });
    match Vec::from_iter(short.map(|(name, _)| name)) {
        short if short.is_empty() => Ok(()),
        short => Err(Failure::message(format!(
            "These partitions have fewer than {factor} replicas, because they are new or another tool is reassigning them: {}. \
             Run the command again once that has ended.",
            list(short)
        ))),
    }
}

/// Rejects an unhealthy cluster: a reassignment completes only when all its replicas are in sync, and a plan
/// without a broker's load would be wrong.
fn check_healthy(snapshot: &Snapshot, cluster: &Cluster, leaving: &BTreeSet<i32>) -> Result<(), Failure> {
    let assigned = cluster.partitions.iter().flat_map(|partition| &partition.replicas);
    if let Some(id) = assigned.into_iter().find(|id| !snapshot.view.is_live(**id) && !leaving.contains(id)) {
        let all: Vec<String> = leaving.iter().chain([id]).map(i32::to_string).collect();
        return Err(Failure::message(format!(
            "Broker {id} holds replicas but is not running. Start it, or move its replicas with: thalweg decommission {}",
            all.join(" ")
        )));
    }
    if let Some((id, path)) = snapshot.offline_dirs.iter().find(|(id, _)| !leaving.contains(id)) {
        return Err(Failure::message(format!(
            "Log directory {path} of broker {id} is offline. Replace the disk or decommission that broker first."
        )));
    }
    let mut offline = snapshot.view.partitions.iter().filter(|(_, one)| one.leader.is_none()).peekable();
    if leaving.is_empty() && offline.peek().is_some() {
        let topic_partitions = list(offline.map(|(topic_partition, _)| topic_partition));
        return Err(Failure::message(format!(
            "These partitions are offline: {topic_partitions}. Run the command again once they have leaders."
        )));
    }
    Ok(())
}

fn check_replication_factors(cluster: &Cluster, may_lower: bool) -> Result<(), Failure> {
    let remaining = cluster.brokers.iter().filter(|broker| !broker.leaving).count();
    let too_wide = cluster.partitions.iter().filter(|partition| partition.replicas.len() > remaining);
    let topics: BTreeSet<&str> = too_wide.map(|partition| partition.topic_partition.topic.as_str()).collect();
    if remaining == 0 {
        return Err(Failure::message("No broker would remain. Add a broker first."));
    }
    if topics.is_empty() || may_lower {
        return Ok(());
    }
    Err(Failure::message(format!(
        "These topics have more replicas than the brokers that would remain ({remaining}): {}. Add a broker first, or add \
         --shrink, which lowers their replication factor.",
        list(topics)
    )))
}

/// Rejects a mix of brokers with and without a rack, since a broker without one may be in any rack.
fn check_racks(cluster: &Cluster) -> Result<(), Failure> {
    let staying = cluster.brokers.iter().filter(|broker| !broker.leaving);
    let (with, without): (Vec<&Broker>, Vec<&Broker>) = staying.partition(|broker| broker.rack.is_some());
    if with.is_empty() || without.is_empty() {
        return Ok(());
    }
    Err(Failure::message(format!(
        "Not all brokers have rack information. Set broker.rack on broker {}, or add --disable-rack-aware.",
        list(without.iter().map(|broker| broker.id))
    )))
}

fn check_redirections(view: &View, moves: &[Move]) -> Result<(), Failure> {
    match moves
        .iter()
        .find_map(|one| Some((&one.topic_partition, view.endangered_replica(&one.topic_partition, &one.to)?)))
    {
        Some((topic_partition, id)) => Err(Failure::message(format!(
            "A new target for {topic_partition} would delete its in-sync replica on broker {id} while other replicas are out of sync. \
             Let its move complete first: start the brokers that are down, or decommission them without broker {id}."
        ))),
        None => Ok(()),
    }
}

fn check_not_arriving(foreign: &[Move], leaving: &BTreeSet<i32>) -> Result<(), Failure> {
    match foreign.iter().find(|one| includes(&one.to, leaving)) {
        Some(Move { topic_partition, to, .. }) => Err(Failure::message(format!(
            "Another tool is reassigning {topic_partition} to brokers {}, or the controller is adding replicas to an internal topic. Wait \
             for that and repeat this command, or cancel it with kafka-reassign-partitions.sh.",
            list(to)
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::options::tests::options;
    use super::super::view::tests::{moving, view};
    use super::*;

    fn snapshot(view: View) -> Snapshot {
        Snapshot { view, ..Snapshot::default() }
    }

    fn refusal(snapshot: &Snapshot, line: &str) -> String {
        Proposal::new(snapshot, &options(line), &[]).unwrap_err().text()
    }

    #[test]
    fn a_dead_broker_stops_a_rebalance_but_can_be_decommissioned() {
        let snapshot = snapshot(view(&[1, 2, 4], &[&[3, 1, 2]]));
        assert!(refusal(&snapshot, "").ends_with("thalweg decommission 3"));
        assert!(refusal(&snapshot, "4").ends_with("thalweg decommission 4 3"));
        assert_eq!(
            Proposal::new(&snapshot, &options("3"), &[]).unwrap().moves[0].added().collect::<Vec<_>>(),
            [4]
        );
    }

    /// Partitions of 6 GB, and the free gigabytes of the brokers' disks of 100 GB.
    fn with_disks(view: View, free_gb: &[(i32, u64)]) -> Snapshot {
        let sizes = view.partitions.keys().map(|name| (name.clone(), 6_000_000_000)).collect();
        let disks = free_gb.iter().map(|(id, free)| (*id, super::super::snapshot::tests::disks(*free)));
        Snapshot { sizes, disks: disks.collect(), ..snapshot(view) }
    }

    #[test]
    fn a_decommission_moves_what_fits_and_names_the_rest() {
        let snapshot = with_disks(view(&[1, 2], &[&[1, 3], &[1, 3]]), &[(1, 50), (2, 20)]);
        let proposal = Proposal::new(&snapshot, &options("3"), &[]).unwrap();
        assert_eq!(proposal.moves.len(), 1);
        let refusal = proposal.shortfall.unwrap();
        assert!(refusal.starts_with("No broker has room for a replica of t-") && refusal.contains("90 %"));
        let raised = Proposal::new(&snapshot, &options("3 --disk-limit 95"), &[]).unwrap();
        assert!(raised.moves.len() == 2 && raised.shortfall.is_none());
    }

    #[test]
    fn a_copy_in_progress_takes_its_room() {
        let has_moves = |free| {
            let mut view = view(&[1, 2, 4], &[&[1, 2, 4], &[1, 4, 3]]);
            let running = crate::admin::reassignments::Reassignment {
                replicas: vec![1, 2, 4],
                adding: vec![2],
                removing: vec![4],
            };
            view.reassignments.insert(TopicPartition::new("t", 0), running);
            !Proposal::new(&with_disks(view, &[(2, free)]), &options("3"), &[]).unwrap().moves.is_empty()
        };
        assert!(has_moves(23) && !has_moves(20));
    }

    #[test]
    fn a_rebalance_first_relieves_a_disk_that_is_beyond_the_limit() {
        let snapshot = with_disks(view(&[1, 2], &[&[1], &[1], &[2], &[2]]), &[(1, 9), (2, 50)]);
        let moves = Proposal::new(&snapshot, &options(""), &[]).unwrap().moves;
        assert_eq!(
            Vec::from_iter(moves.iter().map(|one| (&one.to[..], one.reason))),
            [(&[2][..], Reason::Relief)]
        );
    }

    #[test]
    fn a_rebalance_that_cannot_restore_a_rack_says_so() {
        let mut snapshot = with_disks(view(&[1, 2, 3], &[&[1, 2]]), &[(3, 5)]);
        snapshot.view.brokers =
            [(1, "a"), (2, "a"), (3, "b")].map(|(id, rack)| (id, Some(rack.to_owned()))).into();
        let refusal = Proposal::new(&snapshot, &options(""), &[]).unwrap().shortfall.unwrap();
        assert!(
            refusal.starts_with("No broker in an unused rack has room for a replica of t-0:"),
            "{refusal}"
        );
    }

    #[test]
    fn a_decommission_gives_up_a_rack_only_for_lack_of_room_and_says_so() {
        for (free, narrowing) in [(50, 0), (5, 1)] {
            let mut snapshot = with_disks(view(&[1, 2, 3], &[&[1, 4]]), &[(3, free)]);
            snapshot.view.brokers =
                [(1, "a"), (2, "a"), (3, "b")].map(|(id, rack)| (id, Some(rack.to_owned()))).into();
            let proposal = Proposal::new(&snapshot, &options("4"), &[]).unwrap();
            assert_eq!((proposal.moves.len(), proposal.narrowing_moves().count()), (1, narrowing));
        }
    }

    #[test]
    fn a_mistyped_broker_id_is_refused_with_the_running_ones() {
        let snapshot = snapshot(view(&[1, 2], &[&[3, 1]]));
        assert!(check_known(&snapshot, &[2, 3].into()).is_ok());
        assert!(check_known(&snapshot, &[33].into()).unwrap_err().text().ends_with("brokers are 1, 2."));
    }

    #[test]
    fn the_replication_factor_must_fit_the_remaining_brokers() {
        let snapshot = snapshot(view(&[1, 2, 3, 4], &[&[1, 2, 3]]));
        assert!(Proposal::new(&snapshot, &options("3"), &[]).is_ok());
        assert!(refusal(&snapshot, "3 4").contains("remain (2): t. Add a broker first"));
        assert!(refusal(&snapshot, "1 2 3 4").starts_with("No broker would remain"));
    }

    #[test]
    fn a_broker_without_a_rack_among_others_is_refused_unless_racks_are_ignored_or_it_leaves() {
        let mut snapshot = snapshot(view(&[1, 2], &[&[1]]));
        snapshot.view.brokers.insert(1, Some("a".to_owned()));
        assert!(refusal(&snapshot, "").contains("Set broker.rack on broker 2"));
        assert!(Proposal::new(&snapshot, &options("--disable-rack-aware"), &[]).is_ok());
        assert!(Proposal::new(&snapshot, &options("2"), &[]).is_ok());
    }

    #[test]
    fn an_offline_partition_stays_and_the_decommission_is_not_complete() {
        let snapshot = snapshot(view(&[1, 2], &[&[3], &[3, 1]]));
        let moves = Proposal::new(&snapshot, &options("3"), &[]).unwrap().moves;
        assert_eq!(moves.iter().map(|one| one.topic_partition.partition).collect::<Vec<_>>(), [1]);
        assert!(
            check_empty(&snapshot, &[3].into())
                .unwrap_err()
                .text()
                .contains("holds t-0. These partitions are offline")
        );
    }

    #[test]
    fn an_offline_partition_or_directory_stops_a_rebalance() {
        let mut snapshot = snapshot(view(&[1, 2], &[&[1]]));
        snapshot.view.partitions.values_mut().for_each(|partition| partition.leader = None);
        assert!(refusal(&snapshot, "").contains("offline: t-0"));
        snapshot.offline_dirs.push((1, "/data".to_owned()));
        assert!(refusal(&snapshot, "").starts_with("Log directory /data of broker 1 is offline"));
    }

    #[test]
    fn a_broker_whose_replica_is_still_being_moved_is_not_empty() {
        let snapshot = snapshot(moving(view(&[1, 2, 3, 4], &[&[1, 3, 2]]), 2, 3));
        assert!(check_empty(&snapshot, &[2].into()).is_err());
        assert!(check_empty(&snapshot, &[4].into()).is_ok());
    }

    #[test]
    fn another_tools_reassignment_is_never_changed() {
        let snapshot = snapshot(moving(view(&[1, 2, 3, 4], &[&[1, 3, 2]]), 2, 3));
        assert!(!Proposal::new(&snapshot, &options(""), &[]).unwrap().has_work());
        let proposal = Proposal::new(&snapshot, &options("2"), &[]).unwrap();
        assert_eq!((proposal.moves.len(), proposal.awaited.len()), (0, 1));
        assert!(refusal(&snapshot, "3").starts_with("Another tool is reassigning t-0"));
    }

    #[test]
    fn an_own_move_is_resumed_or_redirected_if_its_destination_has_died() {
        let own = [TopicPartition::new("t", 0)];
        let running = snapshot(moving(view(&[1, 2, 3], &[&[1, 3, 2]]), 2, 3));
        let proposal = Proposal::new(&running, &options(""), &own).unwrap();
        assert_eq!((proposal.moves.len(), &proposal.resumed[0].to), (0, &vec![1, 3]));
        let died = snapshot(moving(view(&[1, 2], &[&[1, 3, 2]]), 2, 3));
        let proposal = Proposal::new(&died, &options("3"), &own).unwrap();
        assert_eq!((&proposal.moves[0].to, proposal.resumed.len()), (&vec![1, 2], 0));
    }

    #[test]
    fn a_move_is_not_redirected_away_from_an_in_sync_replica_that_is_needed() {
        let own = [TopicPartition::new("t", 0)];
        let snapshot = snapshot(moving(view(&[3, 4, 5, 6], &[&[4, 2, 3, 1]]), 1, 4));
        let refusal = Proposal::new(&snapshot, &options("1 2 4"), &own).unwrap_err().text();
        assert!(refusal.contains("in-sync replica on broker 4"), "{refusal}");
        assert!(Proposal::new(&snapshot, &options("1 2"), &own).unwrap().moves[0].to.contains(&4));
    }

    #[test]
    fn a_move_that_an_earlier_run_may_have_started_is_tracked_once() {
        let snapshot = snapshot(moving(view(&[1, 2, 3], &[&[1, 3, 2]]), 2, 3));
        let proposal = Proposal::new(&snapshot, &options("2"), &[])
            .unwrap()
            .resuming(&snapshot, &[TopicPartition::new("t", 0)]);
        assert_eq!((proposal.resumed.len(), proposal.awaited.len(), proposal.foreign), (1, 0, 0));
    }
}
