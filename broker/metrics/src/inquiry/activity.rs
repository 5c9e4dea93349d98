//! Measures what this broker's clients, partitions and groups do during one window. Requests that arrive meanwhile share the result.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use thalweg_balance::TopicPartition;
use thalweg_balance::bounds::TOP_ROWS_MAX;
use thalweg_balance::message::{BrokerRow, ClientRow, GroupRow, Lag, Load, PartitionRow, Top};
use thalweg_coordinator::group::{self, Position};
use thalweg_metadata::MetadataImage;
use thalweg_runtime::{CONTROLLER_SHARD, detached_call_on, on_all_shards, run_blocking_if};

use super::{Inquiries, lag, load};
use crate::bounds::{ACTIVITY_WINDOW, ITEMS_INLINE_MAX};

/// The counters at one end of the window.
struct Reading {
    load: Load,
    groups: Vec<Position>,
}

impl Reading {
    async fn take(inquiries: &Rc<Inquiries>) -> Reading {
        let groups = on_all_shards(inquiries, async |there: Rc<Inquiries>| {
            group::positions(&there.broker.groups).await.groups
        })
        .await;
        Reading { load: load::report(inquiries).await, groups: groups.into_iter().flatten().collect() }
    }

    fn is_large(&self) -> bool {
        let offsets: usize = self.groups.iter().map(|group| group.offsets.len()).sum();
        offsets + self.load.logs.values().map(Vec::len).sum::<usize>() > ITEMS_INLINE_MAX
    }
}

/// The committed offsets of a group's row.
type Offsets = Vec<(TopicPartition, i64)>;

pub(super) async fn of_broker(inquiries: &Rc<Inquiries>) -> io::Result<Top> {
    let measure_once = async |there: Rc<Inquiries>| {
        let arrived = there.io.now();
        let _lock = there.measuring.acquire(1).await;
        if let Some((_, top)) = there.measured.borrow().as_ref().filter(|(ended, _)| *ended >= arrived) {
            return Ok(top.clone());
        }
        let top = measure(&there).await?;
        there.measured.replace(Some((there.io.now(), top.clone())));
        Ok(top)
    };
    detached_call_on(inquiries, CONTROLLER_SHARD, measure_once)
        .await
        .map_err(|_gone| io::Error::other("the broker is shutting down"))?
}

async fn measure(inquiries: &Rc<Inquiries>) -> io::Result<Top> {
    let (before, began) = (Reading::take(inquiries).await, inquiries.io.now());
    on_all_shards(inquiries, async |there: Rc<Inquiries>| there.clients.begin()).await;
    inquiries.io.sleep(ACTIVITY_WINDOW).await;
    let clients = on_all_shards(inquiries, async |there: Rc<Inquiries>| there.clients.end()).await;
    let window = inquiries.io.now().since(began);
    let (after, image) = (Reading::take(inquiries).await, inquiries.broker.metadata.snapshot());

    let is_large = after.is_large() || clients.iter().map(Vec::len).sum::<usize>() > ITEMS_INLINE_MAX;
    let compare = move || {
        let mut top = Top {
            clients: clients.into_iter().flatten().collect(),
            ..traffic(image.broker.id, &before.load, after.load, window)
        };
        // Ranking sums up each client's rows, and rates are rounded only once.
        top.rank(TOP_ROWS_MAX);
        top.clients.iter_mut().for_each(|row| per_second_of_client(row, window));
        let groups = groups(&image, &before.groups, &after.groups, window);
        let wanted = by_leader(&image, &groups);
        (top, groups, wanted)
    };
    let (mut top, groups, wanted) = run_blocking_if(is_large, "inquiry", compare).await?;
    let lags = lag::from_leaders(inquiries, wanted).await;
    run_blocking_if(is_large, "inquiry", move || {
        let with_lag = |(row, offsets): (GroupRow, Offsets)| GroupRow {
            lag: offsets.iter().try_fold(Lag::default(), |sum, offset| Some(sum.and(*lags.get(offset)?))),
            ..row
        };
        top.groups = groups.into_iter().map(with_lag).collect();
        top.rank(TOP_ROWS_MAX);
        top
    })
    .await
}

fn per_second(amount: u64, window: Duration) -> u64 {
    (amount as f64 / window.as_secs_f64()).round() as u64
}

fn per_second_of_client(row: &mut ClientRow, window: Duration) {
    for amount in [&mut row.requests, &mut row.request_bytes, &mut row.response_bytes] {
        *amount = per_second(*amount, window);
    }
}

fn traffic(broker: i32, before: &Load, after: Load, window: Duration) -> Top {
    let row = |(name, written, read)| PartitionRow {
        name,
        broker,
        produced_bytes: per_second(written, window),
        consumed_bytes: per_second(read, window),
    };
    let partitions = Vec::from_iter(after.traffic_since(before).map(row));
    let total = BrokerRow {
        id: broker,
        produced_bytes: partitions.iter().map(|row| row.produced_bytes).sum(),
        consumed_bytes: partitions.iter().map(|row| row.consumed_bytes).sum(),
        disks: after.disks,
    };
    Top { brokers: vec![total], partitions, ..Top::default() }
}

/// A row for each group and existing topic, without its lag.
fn groups(
    image: &MetadataImage,
    before: &[Position],
    after: &[Position],
    window: Duration,
) -> Vec<(GroupRow, Offsets)> {
    let earlier = before.iter().flat_map(|group| {
        group.offsets.iter().map(|(topic, index, offset)| ((&*group.group, &**topic, *index), *offset))
    });
    let earlier: HashMap<(&str, &str, i32), i64> = earlier.collect();
    let mut rows = Vec::new();
    for group in after {
        for offsets in group.offsets.chunk_by(|one, next| one.0 == next.0) {
            let Some(topic) = image.topic(&offsets[0].0) else { continue };
            // A negative offset means that none is committed.
            let offsets =
                offsets.iter().filter(|(_, index, offset)| *offset >= 0 && topic.state(*index).is_some());
            let gain = |(_, index, offset): &(_, i32, i64)| {
                u64::try_from(offset.saturating_sub(*earlier.get(&(&*group.group, &*topic.name, *index))?))
                    .ok()
            };
            let row = GroupRow {
                group: group.group.clone(),
                topic: topic.name.clone(),
                members: group.members,
                committed_records: per_second(
                    offsets.clone().filter_map(gain).fold(0, u64::saturating_add),
                    window,
                ),
                lag: None,
            };
            rows.push((
                row,
                offsets
                    .map(|(_, index, offset)| (TopicPartition::new(&topic.name, *index), *offset))
                    .collect(),
            ));
        }
    }
    rows
}

fn by_leader(image: &MetadataImage, groups: &[(GroupRow, Offsets)]) -> BTreeMap<i32, Offsets> {
    let mut wanted: BTreeMap<i32, BTreeSet<&(TopicPartition, i64)>> = BTreeMap::new();
    for offset @ (name, _) in groups.iter().flat_map(|(_, offsets)| offsets) {
        if let Some(state) = image
            .topic(&name.topic)
            .and_then(|topic| topic.state(name.partition))
            .filter(|state| state.has_leader())
        {
            wanted.entry(state.leader).or_default().insert(offset);
        }
    }
    wanted.into_iter().map(|(leader, offsets)| (leader, offsets.into_iter().cloned().collect())).collect()
}
