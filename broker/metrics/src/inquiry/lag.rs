//! The lag of committed offsets in records and in seconds. Only a partition's leader knows both: the seconds are the age of the batch at the offset.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use thalweg_balance::TopicPartition;
use thalweg_balance::message::{Lag, Request};
use thalweg_engine_core::id::PartitionId;
use thalweg_engine_core::log::{Isolation, Log, ReadRequest};
use thalweg_engine_core::unit::Offset;
use thalweg_net::BrokerDirectory;
use thalweg_protocol::batch::BatchView;
use thalweg_runtime::{Turns, join_all, scatter};

use super::Inquiries;
use crate::bounds::{INQUIRY_TIMEOUT, LAG_DISK_READS_MAX, LAGS_PER_REQUEST};

type Committed = (TopicPartition, i64);

/// Asks each leader about its offsets. What is not known in time is left out.
pub(super) async fn from_leaders(
    inquiries: &Rc<Inquiries>,
    wanted: BTreeMap<i32, Vec<Committed>>,
) -> HashMap<Committed, Lag> {
    let deadline = inquiries.io.now().after(INQUIRY_TIMEOUT);
    let ask = async |leader: i32, offsets: Vec<Committed>| {
        let mut known = Vec::new();
        for some in offsets.chunks(LAGS_PER_REQUEST) {
            let left = deadline.since(inquiries.io.now());
            let lags = match leader == inquiries.local_id() {
                true => inquiries.io.timeout(left, at_leader(inquiries, some.to_vec())).await.ok(),
                false => inquiries.ask(leader, &Request::Lags(some.to_vec()), left).await.ok().flatten(),
            };
            let Some(lags) = lags else { break };
            known.extend(some.iter().zip(lags).filter_map(|(offset, lag)| Some((offset.clone(), lag?))));
        }
        known
    };
    let (mut lags, mut turns) = (HashMap::new(), Turns::new(&inquiries.io));
    for (offset, lag) in join_all(wanted.into_iter().map(|(leader, offsets)| ask(leader, offsets)).collect())
        .await
        .into_iter()
        .flatten()
    {
        lags.insert(offset, lag);
        turns.step().await;
    }
    lags
}

pub(super) async fn at_leader(inquiries: &Rc<Inquiries>, offsets: Vec<Committed>) -> Vec<Option<Lag>> {
    let image = inquiries.broker.metadata.snapshot();
    let route = |(name, offset): &Committed| {
        let id = image.partition(&name.topic, name.partition);
        (id.map_or(inquiries.id, |id| inquiries.owning_shard(id)), id.map(|id| (id, *offset)))
    };
    scatter(inquiries, offsets.iter().take(LAGS_PER_REQUEST).map(route).collect(), on_shard)
        .await
        .into_iter()
        .map(Option::flatten)
        .collect()
}

async fn on_shard(there: Rc<Inquiries>, offsets: Vec<Option<(PartitionId, i64)>>) -> Vec<Option<Lag>> {
    let led = |asked: Option<(PartitionId, i64)>| {
        let (id, offset) = asked.filter(|(id, _)| {
            there.broker.replicas.is_leader(*id) && !there.broker.replicas.is_catching_up(*id)
        })?;
        let log = there.storage.log(id)?;
        let records =
            u64::try_from(log.high_watermark().get().saturating_sub(offset.max(log.log_start().get())))
                .unwrap_or(0);
        Some((log, offset, records))
    };
    let mut found = Vec::from_iter(offsets.into_iter().map(led).enumerate());
    let (mut lags, mut disk_reads, mut turns) = (vec![None; found.len()], 0, Turns::new(&there.io));
    // Few are read from the disk, so those furthest behind come first.
    found.sort_by_key(|(_, found)| Reverse(found.as_ref().map(|(_, _, records)| *records)));
    for (index, (log, offset, records)) in
        found.into_iter().filter_map(|(index, found)| Some((index, found?)))
    {
        let offset = Offset::new(offset).max(log.local_start());
        let is_on_disk = records > 0 && log.readable_bytes(offset, Isolation::Replica).is_none();
        disk_reads += usize::from(is_on_disk);
        lags[index] = Some(match records {
            0 => Lag { records, seconds: Some(0) },
            _ if is_on_disk && disk_reads > LAG_DISK_READS_MAX => Lag { records, seconds: None },
            _ => with_age(&log, offset, records, there.io.wall_clock_ms())
                .await
                .unwrap_or(Lag { records, seconds: None }),
        });
        turns.step().await;
    }
    lags
}

async fn with_age(log: &Rc<Log>, offset: Offset, records: u64, now_ms: i64) -> Option<Lag> {
    // A replica's read does not count as traffic.
    let request = ReadRequest { offset: offset.get(), max_bytes: 1, at_least_one: true, once: true };
    let slice = log.read_isolated(request, Isolation::Replica).await.ok()?;
    let batch = BatchView::parse(slice.bytes.first()?).ok()?;
    // Not every consumer commits past the marker that ends a transaction.
    if batch.is_control() && records == 1 {
        return Some(Lag { records: 0, seconds: Some(0) });
    }
    let age_ms = u64::try_from(now_ms.saturating_sub(batch.max_timestamp())).unwrap_or(0);
    Some(Lag { records, seconds: (batch.max_timestamp() >= 0).then_some(age_ms / 1000) })
}
