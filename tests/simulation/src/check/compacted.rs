//! Audits a compacted partition. Each replica compacts on its own, so they need to agree only on each key's latest record.

use std::collections::{BTreeMap, BTreeSet};

use super::audit::{check_visibility, common_range, read};
use crate::client::{Client, Isolation, Reply, table_of};
use crate::history::{Partition, RecordId, key_of};
use crate::workload::eventually;

/// The records that `read_committed` consumers get from one replica, by offset.
type Visible = BTreeMap<i64, RecordId>;

/// Checks that compaction has removed only aborted records and those that a later one replaces. `transactions` says whether each
/// transaction was visible in the partitions checked so far.
pub(super) async fn records(
    client: &mut Client,
    partition: &Partition,
    transactions: &mut BTreeMap<usize, bool>,
) {
    let all_replicas = async |client: &mut Client| read_replicas(client, partition).await;
    let (start, copies) =
        eventually(client, &format!("reading the replicas of {partition}"), all_replicas).await;
    let (history, latest) = (client.cluster.history.borrow(), latest_offsets(&copies[0].1));
    let promises = &history.partitions[partition];
    let committed = &promises.committed;
    for (broker, visible) in &copies {
        // A replica may have removed a record for a later one that was then lost (`docs/cluster.md`).
        let is_same = |(offset, record)| copies[0].1.get(offset).is_none_or(|other| other == record);
        assert!(
            latest_offsets(visible) == latest || promises.has_lost_records && visible.iter().all(is_same),
            "{partition}: brokers {broker} and {} differ in the latest records of their keys",
            copies[0].0
        );
        let mut seen = BTreeSet::new();
        for (offset, record) in visible {
            assert!(seen.insert(record), "{partition}: record {record} is duplicated at offset {offset}");
            assert!(
                committed.get(offset).is_none_or(|known| known == record),
                "{partition}: broker {broker} has record {record} at offset {offset}, in place of a committed one"
            );
            check_visibility(&history, partition, (*offset, *record), true, transactions);
        }
        let is_replaced =
            |offset, record| latest.get(&key_of(record)).is_some_and(|(latest, _)| *latest > offset);
        for (&offset, &record) in committed.range(start..) {
            if !visible.contains_key(&offset) && !is_replaced(offset, record) {
                check_visibility(&history, partition, (offset, record), false, transactions);
            }
        }
    }
}

/// Returns the log start offset, and each replica's records.
async fn read_replicas(client: &mut Client, partition: &Partition) -> Reply<(i64, Vec<(i32, Visible)>)> {
    let ((_, range), mut copies) = (common_range(client, partition).await?, Vec::new());
    let mut tables = BTreeMap::new();
    for broker in client.cluster.observer.replicas(partition) {
        let (visible, batches) = read(client, broker, partition, range, Isolation::Committed).await?;
        copies.push((broker, visible));
        tables.insert(broker, table_of(&batches));
    }
    assert!(
        BTreeSet::from_iter(tables.values()).len() == 1
            || client.cluster.history.borrow_mut().of(partition).has_lost_records,
        "{partition}: a deleted row is back on some replica: {tables:?}"
    );
    Ok((range.0, copies))
}

/// The latest record of each key, with its offset.
fn latest_offsets(visible: &Visible) -> BTreeMap<u64, (i64, RecordId)> {
    let mut latest = BTreeMap::new();
    latest.extend(visible.iter().map(|(offset, record)| (key_of(*record), (*offset, *record))));
    latest
}
