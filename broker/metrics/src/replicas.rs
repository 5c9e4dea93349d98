//! Partition counts by this broker's role and by replication state, from the metadata image.

use thalweg_metadata::MetadataImage;

/// Partition counts for this broker.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Replicas {
    /// Partitions with a replica on this broker.
    pub here: usize,
    /// Partitions that this broker leads. The next two fields count those of them that are under-replicated,
    /// and below the minimum ISR.
    pub led: usize,
    pub under_replicated: usize,
    pub under_minimum: usize,
    /// Partitions in the cluster without a leader.
    pub offline: usize,
}

impl Replicas {
    pub(crate) fn of(image: &MetadataImage) -> Replicas {
        let mut found = Replicas::default();
        let me = image.broker.id;
        for topic in image.topics() {
            for partition in &topic.partitions {
                let minimum = usize::try_from(image.min_isr(topic, partition)).unwrap_or(1);
                let (replicas, in_sync) = (&partition.placement.replicas, partition.placement.isr.len());
                found.here += usize::from(replicas.contains(&me));
                found.offline += usize::from(!partition.has_leader());
                if partition.leader == me {
                    found.led += 1;
                    found.under_replicated += usize::from(in_sync < replicas.len());
                    found.under_minimum += usize::from(in_sync < minimum);
                }
            }
        }
        found
    }
}
