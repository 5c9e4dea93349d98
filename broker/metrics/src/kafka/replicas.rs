//! `ReplicaManager`, `Partition` and `Log`: the state of this broker's replicas, as a whole and one by one.
//!
//! Only a partition's leader counts it as under-replicated or at or below its minimum, so sums over a cluster count it once.

use std::cmp::Reverse;

use thalweg_replication::{LeaderStatus, ReplicaStatus, ReplicationTotals};

use super::samples;
use crate::exposition::{Exposition, Kind};
use crate::sample::ReplicaSample;
use crate::view::View;

/// A local replica of a partition that is in the metadata.
struct Replica<'a> {
    topic: &'a str,
    sample: &'a ReplicaSample,
    min_isr: usize,
}

impl Replica<'_> {
    fn leader(&self) -> Option<LeaderStatus> {
        if let ReplicaStatus::Leader(status) = self.sample.status { Some(status) } else { None }
    }

    fn is_under_replicated(&self) -> bool {
        self.leader().is_some_and(|leader| leader.isr_size < leader.replication_factor)
    }

    fn is_under_min_isr(&self) -> bool {
        self.leader().is_some_and(|leader| leader.isr_size < self.min_isr)
    }

    fn is_at_min_isr(&self) -> bool {
        self.leader().is_some_and(|leader| leader.isr_size == self.min_isr)
    }
}

pub(super) fn write(out: &mut Exposition, view: &View<'_>) {
    let known = samples(view).flat_map(|sample| &sample.replicas).filter_map(|sample| {
        let topic = view.image.topic_by_id(sample.id.topic)?;
        let partition = topic.state(sample.id.index)?;
        let factor = match sample.status {
            ReplicaStatus::Leader(leader) => leader.replication_factor,
            _ => partition.placement.replicas.len(),
        };
        let min_isr = view.image.min_isr_with_factor(topic, partition, factor);
        Some(Replica { topic: &topic.name, sample, min_isr: usize::try_from(min_isr).unwrap_or(1) })
    });
    let mut replicas: Vec<Replica<'_>> = known.collect();
    counts(out, view, &replicas);
    replication(out, view, &replicas);
    replicas.retain(|replica| replica.sample.status != ReplicaStatus::Offline);
    partitions(out, replicas, view.kafka_partitions_max());
}

fn counts(out: &mut Exposition, view: &View<'_>, replicas: &[Replica<'_>]) {
    let count =
        |matches: fn(&Replica<'_>) -> bool| replicas.iter().filter(|replica| matches(replica)).count();
    let missing: usize = samples(view).map(|sample| sample.missing_logs).sum();
    for (name, help, value) in [
        (
            "kafka_server_replicamanager_partitioncount",
            "Replicas on this broker.",
            count(|replica| replica.sample.status != ReplicaStatus::Unassigned) + missing,
        ),
        (
            "kafka_server_replicamanager_offlinereplicacount",
            "Offline replicas on this broker.",
            count(|replica| replica.sample.status == ReplicaStatus::Offline) + missing,
        ),
        (
            "kafka_server_replicamanager_leadercount",
            "Partitions that this broker leads.",
            count(|replica| replica.leader().is_some()),
        ),
        (
            "kafka_server_replicamanager_underreplicatedpartitions",
            "Partitions led here whose ISR is smaller than their replication factor.",
            count(|replica| replica.is_under_replicated()),
        ),
        (
            "kafka_server_replicamanager_underminisrpartitioncount",
            "Partitions led here whose ISR is below min.insync.replicas.",
            count(|replica| replica.is_under_min_isr()),
        ),
        (
            "kafka_server_replicamanager_atminisrpartitioncount",
            "Partitions led here whose ISR is at min.insync.replicas.",
            count(|replica| replica.is_at_min_isr()),
        ),
        (
            "kafka_server_replicamanager_reassigningpartitions",
            "Partitions led here that are being reassigned.",
            count(|replica| replica.leader().is_some_and(|leader| leader.is_reassigning)),
        ),
        (
            "kafka_log_logmanager_offlinelogdirectorycount",
            "Log directories that have failed.",
            view.directories().values().filter(|directory| directory.failure.is_some()).count(),
        ),
    ] {
        out.gauge(name, help, value);
    }
}

fn replication(out: &mut Exposition, view: &View<'_>, replicas: &[Replica<'_>]) {
    let mut totals = ReplicationTotals::default();
    samples(view).for_each(|sample| totals += sample.replication);
    for (name, help, value) in [
        (
            "kafka_server_replicamanager_isrexpands_total",
            "ISR expansions by this leader.",
            totals.isr_expands,
        ),
        ("kafka_server_replicamanager_isrshrinks_total", "ISR shrinks by this leader.", totals.isr_shrinks),
        (
            "kafka_server_replicamanager_failedisrupdates_total",
            "ISR changes that the controller has not accepted.",
            totals.failed_isr_updates,
        ),
        (
            "kafka_server_brokertopicmetrics_replicationbytesin_total",
            "Record bytes fetched from leaders.",
            totals.fetched_bytes,
        ),
    ] {
        out.counter(name, help, value);
    }
    let lags = replicas.iter().map(|replica| match replica.sample.status {
        ReplicaStatus::Follower { lag } => lag,
        _ => 0,
    });
    out.family(
        Kind::Gauge,
        "kafka_server_replicafetchermanager_maxlag",
        "The highest lag of a follower here, in records.",
    )
    .sample(&[("clientId", "Replica")], lags.max().unwrap_or(0));
}

/// A gauge with the labels `topic` and `partition`.
struct PartitionGauge {
    name: &'static str,
    help: &'static str,
    /// Whether the gauge can be summed. If so, the partitions beyond the limit share one series without labels.
    is_additive: bool,
    value: fn(&Replica<'_>) -> i128,
}

const PARTITION_GAUGES: [PartitionGauge; 10] = [
    PartitionGauge {
        name: "kafka_log_log_size",
        help: "Size of the log, in bytes.",
        is_additive: true,
        value: |replica| replica.sample.size_bytes.into(),
    },
    PartitionGauge {
        name: "kafka_log_log_numlogsegments",
        help: "Segments of the log.",
        is_additive: true,
        value: |replica| replica.sample.segments as i128,
    },
    PartitionGauge {
        name: "kafka_log_log_logstartoffset",
        help: "The log start offset.",
        is_additive: false,
        value: |replica| replica.sample.start_offset.into(),
    },
    PartitionGauge {
        name: "kafka_log_log_logendoffset",
        help: "The log end offset.",
        is_additive: false,
        value: |replica| replica.sample.end_offset.into(),
    },
    PartitionGauge {
        name: "kafka_cluster_partition_underreplicated",
        help: "1 on the leader of an under-replicated partition.",
        is_additive: true,
        value: |replica| replica.is_under_replicated().into(),
    },
    PartitionGauge {
        name: "kafka_cluster_partition_underminisr",
        help: "1 on the leader if the ISR is below min.insync.replicas.",
        is_additive: true,
        value: |replica| replica.is_under_min_isr().into(),
    },
    PartitionGauge {
        name: "kafka_cluster_partition_atminisr",
        help: "1 on the leader if the ISR is at min.insync.replicas.",
        is_additive: true,
        value: |replica| replica.is_at_min_isr().into(),
    },
    PartitionGauge {
        name: "kafka_cluster_partition_replicascount",
        help: "The replication factor, on the leader.",
        is_additive: true,
        value: |replica| replica.leader().map_or(0, |leader| leader.replication_factor as i128),
    },
    PartitionGauge {
        name: "kafka_cluster_partition_insyncreplicascount",
        help: "The size of the ISR, on the leader.",
        is_additive: true,
        value: |replica| replica.leader().map_or(0, |leader| leader.isr_size as i128),
    },
    PartitionGauge {
        name: "kafka_cluster_partition_laststableoffsetlag",
        help: "Offsets between the last stable offset and the high watermark.",
        is_additive: true,
        value: |replica| replica.sample.unstable.into(),
    },
];

/// Writes the per-partition series for at most `max` partitions: first those that lack replicas, then the largest.
fn partitions(out: &mut Exposition, mut replicas: Vec<Replica<'_>>, max: usize) {
    replicas.sort_unstable_by_key(|replica| {
        let urgency = (replica.is_under_min_isr(), replica.is_under_replicated(), replica.sample.size_bytes);
        (Reverse(urgency), replica.sample.id)
    });
    let others = replicas.split_off(max.min(replicas.len()));
    replicas.sort_unstable_by_key(|replica| (replica.topic, replica.sample.id.index));
    let indexes: Vec<String> = replicas.iter().map(|replica| replica.sample.id.index.to_string()).collect();
    for PartitionGauge { name, help, is_additive, value } in PARTITION_GAUGES {
        let mut family = out.family(Kind::Gauge, name, help);
        for (replica, index) in replicas.iter().zip(&indexes) {
            family.sample(&[("topic", replica.topic), ("partition", index)], value(replica));
        }
        if is_additive && !others.is_empty() {
            family.sample(&[], others.iter().map(value).sum::<i128>());
        }
    }
}
