//! Scans a request between controller and brokers before it is decoded, and rejects one that is too large for
//! this broker's memory.
//!
//! These requests grow with the cluster, so the limits of other requests do not fit them. Decoded and
//! applied, a partition takes many times the bytes that it has on the wire.

use thalweg_protocol::control::{
    AlterPartitionRequest, LeaderAndIsrRequest, Message, StopReplicaRequest, UpdateMetadataRequest,
};
use thalweg_protocol::wire::{Reader, WireError};

use crate::bounds::{
    BROKER_IDS_PER_PARTITION, CLUSTER_ADDRESS_BYTES_MAX, CLUSTER_ADDRESSES_MAX, REPLICAS_MAX,
    USUAL_NAME_BYTES_MAX,
};

/// Why a request is not decoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Excess {
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error(
        "the request has more than {limit} {what}, the limit for this broker's memory. If the controller sent it, \
         give the broker more memory"
    )]
    Memory { what: &'static str, limit: usize },
    #[error("the request has more than {limit} {what}")]
    Fixed { what: &'static str, limit: usize },
}

/// The remaining amount of one limit.
struct Allowance {
    left: usize,
    excess: Option<Excess>,
}

impl Allowance {
    fn of_memory(limit: usize, what: &'static str) -> Allowance {
        Allowance { left: limit, excess: Some(Excess::Memory { what, limit }) }
    }

    fn fixed(limit: usize, what: &'static str) -> Allowance {
        Allowance { left: limit, excess: Some(Excess::Fixed { what, limit }) }
    }

    fn take(&mut self, amount: usize) -> Result<usize, Excess> {
        if let Some(excess) = self.excess.take_if(|_| amount > self.left) {
            return Err(excess);
        }
        self.left = self.left.saturating_sub(amount);
        Ok(amount)
    }
}

struct Walk<'a> {
    reader: Reader<'a>,
    topics: Allowance,
    partitions: Allowance,
    /// A topic's name is copied for each of its partitions.
    name_bytes: Allowance,
    broker_ids: Allowance,
    addresses: Allowance,
    address_bytes: Allowance,
}

/// A field of a partition.
#[derive(Clone, Copy)]
enum Part {
    Bytes(usize),
    BrokerIds,
}

/// Checks the `body` of a request with this API key against the limits of a cluster with `partitions_max`.
///
/// # Errors
/// [`Excess`].
pub(super) fn check(key: i16, version: i16, body: &[u8], partitions_max: usize) -> Result<(), Excess> {
    use Part::{BrokerIds, Bytes};
    let for_each = |amount| partitions_max.saturating_mul(amount);
    let mut walk = Walk {
        reader: Reader::new(body, true),
        topics: Allowance::of_memory(partitions_max, "topics"),
        partitions: Allowance::of_memory(partitions_max, "partitions"),
        name_bytes: Allowance::of_memory(
            for_each(USUAL_NAME_BYTES_MAX),
            "bytes of topic names, counted per partition",
        ),
        broker_ids: Allowance::of_memory(for_each(BROKER_IDS_PER_PARTITION), "broker ids"),
        addresses: Allowance::fixed(CLUSTER_ADDRESSES_MAX, "brokers and listeners"),
        address_bytes: Allowance::fixed(CLUSTER_ADDRESS_BYTES_MAX, "bytes of hosts, listeners and racks"),
    };
    match key {
        LeaderAndIsrRequest::API_KEY => {
            let partition = [Bytes(16), BrokerIds, Bytes(4), BrokerIds, BrokerIds, BrokerIds, Bytes(2)];
            walk.topics(17, 16, &partition)?;
            walk.addresses(|walk| walk.skip(4).and_then(|()| walk.text()).and_then(|()| walk.skip(4)))
        }
        StopReplicaRequest::API_KEY => walk.topics(16, 0, &[Bytes(9)]),
        UpdateMetadataRequest::API_KEY => {
            walk.topics(16, 16, &[Bytes(16), BrokerIds, Bytes(4), BrokerIds, BrokerIds])?;
            walk.addresses(Walk::broker)
        }
        AlterPartitionRequest::API_KEY => {
            walk.topics(12, 0, &[Bytes(8), BrokerIds, Bytes(if version >= 1 { 5 } else { 4 })])
        }
        // ControlledShutdown has neither names nor lists.
        _ => Ok(()),
    }
}

impl Walk<'_> {
    /// Scans the fields before the topics, and the topics. Each topic has a name, an id of `id_bytes`, and partitions.
    fn topics(&mut self, head_bytes: usize, id_bytes: usize, partition: &[Part]) -> Result<(), Excess> {
        self.skip(head_bytes)?;
        for _ in 0..self.topics.take(self.reader.count()?)? {
            let name = self.reader.string()?;
            self.skip(id_bytes)?;
            let partitions = self.partitions.take(self.reader.count()?)?;
            self.name_bytes.take(name.len().saturating_mul(partitions.max(1)))?;
            for _ in 0..partitions {
                partition.iter().try_for_each(|part| self.part(*part))?;
                self.reader.skip_tags()?;
            }
            self.reader.skip_tags()?;
        }
        Ok(())
    }

    fn part(&mut self, part: Part) -> Result<(), Excess> {
        let bytes = match part {
            Part::Bytes(bytes) => bytes,
            Part::BrokerIds => match self.reader.count()? {
                count @ ..=REPLICAS_MAX => 4 * self.broker_ids.take(count)?,
                _ => return Err(Excess::Fixed { what: "replicas of a partition", limit: REPLICAS_MAX }),
            },
        };
        self.skip(bytes)
    }

    fn addresses(&mut self, element: impl Fn(&mut Self) -> Result<(), Excess>) -> Result<(), Excess> {
        for _ in 0..self.addresses.take(self.reader.count()?)? {
            element(self)?;
            self.reader.skip_tags()?;
        }
        Ok(())
    }

    /// Scans a broker: its id, its endpoints (port, host, listener and protocol), and its rack.
    fn broker(&mut self) -> Result<(), Excess> {
        self.skip(4)?;
        self.addresses(|walk| {
            walk.skip(4)?;
            walk.text()?;
            walk.text()?;
            walk.skip(2)
        })?;
        self.text()
    }

    fn text(&mut self) -> Result<(), Excess> {
        self.address_bytes.take(self.reader.nullable_string()?.map_or(0, str::len)).map(drop)
    }

    fn skip(&mut self, bytes: usize) -> Result<(), Excess> {
        Ok(self.reader.take(bytes).map(drop)?)
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use thalweg_protocol::control::{
        LeaderAndIsrPartition, LeaderAndIsrTopic, LiveLeader, PartitionAlteration, StopReplicaTopic,
        TopicAlteration, UpdateMetadataBroker, UpdateMetadataEndpoint, UpdateMetadataPartition,
        UpdateMetadataTopic,
    };

    use super::*;
    use thalweg_runtime::budget::MemoryBudget;

    /// The name of the limit that a request exceeds, if any.
    fn excess<M: Message>(request: &M, version: i16, partitions_max: usize) -> Option<&'static str> {
        let mut body = BytesMut::new();
        request.encode_version(&mut body, version).unwrap();
        check(M::API_KEY, version, &body, partitions_max).err().map(|excess| match excess {
            Excess::Memory { what, .. } | Excess::Fixed { what, .. } => what,
            Excess::Wire(error) => panic!("{error}"),
        })
    }

    /// The exceeded limits of LeaderAndIsr, UpdateMetadata, both versions of AlterPartition, and StopReplica,
    /// which has no replicas.
    fn excesses(
        [topics, name_bytes, partitions, replicas]: [usize; 4],
        max: usize,
    ) -> [Option<&'static str>; 5] {
        let (name, ids) = ("t".repeat(name_bytes), vec![1; replicas]);
        let role = LeaderAndIsrPartition { isr: ids.clone(), replicas: ids.clone(), ..Default::default() };
        let topic = LeaderAndIsrTopic {
            name: name.clone(),
            partitions: vec![role; partitions],
            ..Default::default()
        };
        let live_leaders = vec![LiveLeader { host: "host".to_owned(), ..Default::default() }; 2];
        let roles = LeaderAndIsrRequest { topics: vec![topic; topics], live_leaders, ..Default::default() };
        let state = UpdateMetadataPartition { isr: ids.clone(), replicas: ids.clone(), ..Default::default() };
        let topic = UpdateMetadataTopic {
            name: name.clone(),
            partitions: vec![state; partitions],
            ..Default::default()
        };
        let metadata = UpdateMetadataRequest { topics: vec![topic; topics], ..brokers(2, 4) };
        let change = PartitionAlteration { new_isr: ids, ..Default::default() };
        let topic = TopicAlteration { name: name.clone(), partitions: vec![change; partitions] };
        let changes = AlterPartitionRequest { topics: vec![topic; topics], ..Default::default() };
        let topic = StopReplicaTopic { name, partitions: vec![Default::default(); partitions] };
        let stops = StopReplicaRequest { topics: vec![topic; topics], ..Default::default() };
        [
            excess(&roles, 6, max),
            excess(&metadata, 7, max),
            excess(&changes, 0, max),
            excess(&changes, 1, max),
            excess(&stops, 3, max),
        ]
    }

    /// An UpdateMetadata request with `count` brokers of two listeners each.
    fn brokers(count: usize, host_bytes: usize) -> UpdateMetadataRequest {
        let endpoint = UpdateMetadataEndpoint { host: "h".repeat(host_bytes), ..Default::default() };
        let broker = UpdateMetadataBroker { id: 1, endpoints: vec![endpoint; 2], rack: Some("r".to_owned()) };
        UpdateMetadataRequest { live_brokers: vec![broker; count], ..Default::default() }
    }

    #[test]
    fn a_broker_with_the_minimum_memory_accepts_200_000_partitions() {
        let partitions_max = MemoryBudget::new(0, None).controller_partitions_max;
        assert_eq!(excesses([200, 249, 1000, 5], partitions_max), [None; 5]);
    }

    #[test]
    fn every_list_and_name_is_bounded() {
        assert_eq!(excesses([100, 249, 1, 5], 100), [None; 5]);
        assert_eq!(excesses([101, 1, 0, 0], 100), [Some("topics"); 5]);
        assert_eq!(excesses([3, 1, 34, 0], 100), [Some("partitions"); 5]);
        assert_eq!(excesses([1, 300, 100, 0], 100), [Some("bytes of topic names, counted per partition"); 5]);
        assert_eq!(excesses([2, 1, 50, 40], 100)[..4], [Some("broker ids"); 4]);
        assert_eq!(excesses([1, 1, 1, REPLICAS_MAX + 1], 1000)[..4], [Some("replicas of a partition"); 4]);
        assert_eq!(excess(&brokers(CLUSTER_ADDRESSES_MAX / 2, 1), 7, 100), Some("brokers and listeners"));
        assert_eq!(excess(&brokers(200, 30_000), 7, 100), Some("bytes of hosts, listeners and racks"));
    }
}
