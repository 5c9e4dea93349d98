//! Partition counts by this broker's role and by replication state, from the metadata image.

use std::collections::{BTreeSet, HashMap};

use thalweg_balance::Racks;

use crate::view::View;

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
    /// Replicas on this broker outside the ISR.
    pub out_of_sync: usize,
    /// Partitions that this broker leads whose replicas could span more racks.
    pub narrow: usize,
    /// The brokers that have replicas and are not live.
    pub brokers_down: BTreeSet<i32>,
}

impl Replicas {
    /// As in Kafka, a replica that a reassignment is adding does not count towards the replication factor. Only the leader's shard
    /// knows of it, because UpdateMetadata does not mark it.
    pub(crate) fn of(view: &View<'_>) -> Replicas {
        let (image, sampled) = (&view.image, view.samples().flat_map(|sample| &sample.partitions));
        let moving: HashMap<_, _> =
            sampled.filter_map(|one| Some(((one.id.topic, one.id.index), one.factor_during_move?))).collect();
        let mut found = Replicas::default();
        let live = image.brokers().keys().filter_map(|id| image.live_broker(*id));
        let (me, racks) =
            (image.broker.id, Racks::new(live.map(|broker| (broker.id, broker.rack.as_deref(), true))));
        for topic in image.topics() {
            for (index, partition) in (0..).zip(&topic.partitions) {
                let (replicas, in_sync) = (&partition.placement.replicas, partition.placement.isr.len());
                found.here += usize::from(replicas.contains(&me));
                found.offline += usize::from(!partition.has_leader());
                found.out_of_sync +=
                    usize::from(replicas.contains(&me) && !partition.placement.isr.contains(&me));
                found.brokers_down.extend(replicas.iter().filter(|id| image.live_broker(**id).is_none()));
                if partition.leader == me {
                    found.narrow +=
                        usize::from(!moving.contains_key(&(topic.id, index)) && racks.is_narrow(replicas));
                    found.led += 1;
                    let factor = moving.get(&(topic.id, index)).copied().unwrap_or(replicas.len());
                    let minimum =
                        usize::try_from(image.min_isr_with_factor(topic, partition, factor)).unwrap_or(1);
                    found.under_replicated += usize::from(in_sync < factor);
                    found.under_minimum += usize::from(in_sync < minimum);
                }
            }
        }
        found
    }
}
