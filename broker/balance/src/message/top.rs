//! Who causes the load: of one broker, or summed over a cluster. Rates are per second, over a window of a few seconds.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Disks, TopicPartition};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Top {
    pub brokers: Vec<BrokerRow>,
    /// The brokers that are not counted, because they have not responded or do not know the request.
    pub missing_brokers: Vec<i32>,
    pub clients: Vec<ClientRow>,
    pub partitions: Vec<PartitionRow>,
    pub groups: Vec<GroupRow>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRow {
    pub id: i32,
    pub produced_bytes: u64,
    pub consumed_bytes: u64,
    pub disks: Disks,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRow {
    pub principal: String,
    /// None for the sum of the clients that did not fit in a broker's table.
    pub client_id: Option<String>,
    pub requests: u64,
    /// The bytes of its requests, and of their responses.
    pub request_bytes: u64,
    pub response_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRow {
    pub name: TopicPartition,
    pub broker: i32,
    pub produced_bytes: u64,
    pub consumed_bytes: u64,
}

/// One group on one topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRow {
    pub group: String,
    pub topic: String,
    pub members: usize,
    /// By how much its committed offsets advance.
    pub committed_records: u64,
    /// None if it is unknown for any partition.
    pub lag: Option<Lag>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    pub records: u64,
    /// The age of the oldest record that is not committed, by its timestamp. None if no such record was read.
    pub seconds: Option<u64>,
}

impl Lag {
    /// The lag over two partitions.
    pub fn and(self, other: Lag) -> Lag {
        Lag { records: self.records.saturating_add(other.records), seconds: self.seconds.max(other.seconds) }
    }
}

impl ClientRow {
    /// The client id under which all requests of other brokers are counted. It ranks last, because replication follows the clients' load.
    pub const BROKERS: &str = "(other brokers)";

    /// Bytes count, and so do requests, each as much as it costs a broker about.
    pub fn weight(&self) -> u64 {
        self.request_bytes
            .saturating_add(self.response_bytes)
            .saturating_add(self.requests.saturating_mul(1000))
    }

    pub fn add(&mut self, other: &ClientRow) {
        self.requests = self.requests.saturating_add(other.requests);
        self.request_bytes = self.request_bytes.saturating_add(other.request_bytes);
        self.response_bytes = self.response_bytes.saturating_add(other.response_bytes);
    }
}

impl Top {
    pub fn add(&mut self, other: Top) {
        self.brokers.extend(other.brokers);
        self.clients.extend(other.clients);
        self.partitions.extend(other.partitions);
        self.groups.extend(other.groups);
    }

    /// Sums the rows of each client, and keeps the first `rows` of each list: the busiest, and of the groups those furthest behind.
    pub fn rank(&mut self, rows: usize) {
        let mut clients: BTreeMap<_, ClientRow> = BTreeMap::new();
        for row in self.clients.drain(..) {
            clients
                .entry((row.principal.clone(), row.client_id.clone()))
                .and_modify(|sum| sum.add(&row))
                .or_insert(row);
        }
        self.clients = clients.into_values().collect();
        self.clients
            .sort_by_key(|row| (row.client_id.as_deref() == Some(ClientRow::BROKERS), Reverse(row.weight())));
        self.partitions.sort_by_key(|row| Reverse(row.produced_bytes.saturating_add(row.consumed_bytes)));
        // A group without members falls ever further behind, and must not hide those that run.
        self.groups.sort_by_key(|row| {
            let lag = row.lag.unwrap_or_default();
            Reverse((
                row.members > 0 || row.committed_records > 0,
                lag.seconds,
                row.committed_records,
                lag.records,
            ))
        });
        self.brokers.sort_by_key(|row| row.id);
        self.clients.truncate(rows);
        self.partitions.truncate(rows);
        self.groups.truncate(rows);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_summed_over_the_brokers_before_the_list_is_cut() {
        let client = |id: &str, request_bytes| ClientRow {
            client_id: Some(id.to_owned()),
            request_bytes,
            ..ClientRow::default()
        };
        let mut top = Top { clients: vec![client("a", 5), client("b", 7), client("a", 5)], ..Top::default() };
        top.clients.push(client(ClientRow::BROKERS, 20));
        top.rank(1);
        assert_eq!(top.clients, [client("a", 10)]);
    }
}
