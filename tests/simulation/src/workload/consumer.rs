//! Consumers: records from leaders and followers, the ends of logs, and committed offsets.

use std::collections::BTreeMap;
use std::rc::Rc;

use kafka_protocol::error::ResponseError;

use super::Workload;
use crate::check;
use crate::client::{Client, Isolation, Read, Reply, Route};
use crate::history::Partition;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

pub async fn run(workload: Rc<Workload>, isolation: Isolation) {
    let mut client = Client::new(&workload.cluster);
    let mut positions: BTreeMap<Partition, i64> = BTreeMap::new();
    while workload.continues_after_scaled(200).await {
        let partition = workload.any_partition();
        let _retried =
            poll(&mut client, partition, positions.entry(partition.clone()).or_default(), isolation).await;
    }
}

async fn poll(
    client: &mut Client,
    partition: &Partition,
    position: &mut i64,
    isolation: Isolation,
) -> Reply<()> {
    let cluster = Rc::clone(&client.cluster);
    let leader = client.leader(partition).await?;
    let route =
        if cluster.random(|prng| prng.chance(0.3)) { Route::to(cluster.any_broker()) } else { leader };
    let read = match fetch(client, route, partition, *position, isolation).await {
        Err(ResponseError::OffsetOutOfRange) => {
            *position = client.list_offset(leader, partition, EARLIEST, isolation).await?;
            return Ok(());
        }
        read => read?,
    };
    let mut history = cluster.history.borrow_mut();
    history.check_complete(partition, *position..read.next_offset, &read, isolation);
    for (offset, record) in read.records {
        history.commit(partition, offset, record);
        if isolation == Isolation::Committed {
            history.check_visible(partition, offset, record);
        }
    }
    let promises = history.of(partition);
    promises.high_watermark = promises.high_watermark.max(read.high_watermark);
    *position = if cluster.random(|prng| prng.chance(0.05)) { 0 } else { read.next_offset };
    // A consumer that keeps up would never read from the store.
    if cluster.plan.tiering.is_some() && cluster.random(|prng| prng.chance(0.6)) {
        *position = cluster.random(|prng| prng.below(read.high_watermark as u64)) as i64;
    }
    Ok(())
}

/// Sends one Fetch, and checks that an offset of the log is not out of range.
pub async fn fetch(
    client: &mut Client,
    route: Route,
    partition: &Partition,
    offset: i64,
    isolation: Isolation,
) -> Reply<Read> {
    let check_out_of_range = check::watch_range(&client.cluster, route.broker, partition, offset);
    let reply = client.fetch(route, partition, offset, isolation).await;
    if matches!(reply, Err(ResponseError::OffsetOutOfRange)) {
        check_out_of_range();
    }
    reply
}

/// Checks that neither the earliest nor the latest offset of a log decreases.
pub async fn watch_offsets(workload: Rc<Workload>) {
    let mut client = Client::new(&workload.cluster);
    while workload.continues_after_scaled(80).await {
        let _retried = check_offsets(&mut client, workload.any_partition()).await;
    }
}

async fn check_offsets(client: &mut Client, partition: &Partition) -> Reply<()> {
    let cluster = Rc::clone(&client.cluster);
    let isolation = cluster.random(|prng| prng.pick(&[Isolation::Uncommitted, Isolation::Committed]));
    let route = client.leader(partition).await?;
    let is_current =
        || cluster.observer.state(partition).is_some_and(|state| state.leader_epoch == route.epoch);
    let (seen, deleted_below) = {
        let mut history = cluster.history.borrow_mut();
        let promises = history.of(partition);
        // A deposed leader may be behind its successor, but not behind its predecessors.
        let listed =
            promises.latest[isolation as usize].range(..=route.epoch).map(|(_, offset)| *offset).max();
        let shown = if isolation == Isolation::Uncommitted { promises.high_watermark } else { 0 };
        ((listed.unwrap_or(0), shown), promises.deletions.log_start())
    };
    let latest = client.list_offset(route, partition, LATEST, isolation).await?;
    let least = if is_current() { seen.0.max(seen.1) } else { seen.0 };
    assert!(
        latest >= least || cluster.plan.loses_records,
        "{partition}: the latest offset ({isolation:?}) went back from {least} to {latest} at {route:?}"
    );
    {
        let mut history = cluster.history.borrow_mut();
        let promises = history.of(partition);
        // The last stable offset is at least the log start offset, which a deletion may have moved on this replica alone.
        if isolation == Isolation::Uncommitted || latest > promises.deletable_below {
            promises.latest[isolation as usize].insert(route.epoch, latest);
        }
    }
    if deleted_below > 0 {
        let earliest = client.list_offset(route, partition, EARLIEST, isolation).await?;
        let is_deleted = earliest >= deleted_below || !is_current();
        assert!(
            is_deleted,
            "{partition}: records below {deleted_below} were deleted, and {route:?} starts at {earliest}"
        );
    }
    Ok(())
}

pub async fn commit_offsets(workload: Rc<Workload>) {
    let mut client = Client::new(&workload.cluster);
    let mut number = 0;
    while workload.continues_after_scaled(300).await {
        number += 1;
        let (group, partition) = (format!("group-{number}"), workload.any_partition());
        if client.commit_offset(&group, partition, number).await.is_ok() {
            workload.cluster.history.borrow_mut().offsets.insert(group, (partition.clone(), number));
        }
    }
}
