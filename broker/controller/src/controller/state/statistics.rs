//! The controller's metrics, as Kafka 3.2.0's `ControllerContext` counts them.

use thalweg_metadata::ControllerStatistics;

use super::{Change, Partition, State};

impl State {
    /// The controller's metrics. A controller that is still loading the topics reports no topics, rather than
    /// a part of them.
    pub(crate) fn statistics(&self) -> ControllerStatistics {
        let mut statistics = ControllerStatistics {
            is_active: true,
            live_brokers: self.brokers.len(),
            unclean_elections: self.unclean_elections,
            ..ControllerStatistics::default()
        };
        for topic in self.topics.values().filter(|_| self.is_loaded) {
            statistics.topics += 1;
            for partition in topic.partitions.values().filter(|partition| partition.has_state()) {
                statistics.partitions += 1;
                if topic.deletion.is_none() {
                    statistics.offline_partitions += usize::from(self.is_offline(partition));
                    statistics.imbalanced_partitions += usize::from(is_imbalanced(partition));
                }
            }
        }
        statistics
    }

    fn is_offline(&self, partition: &Partition) -> bool {
        partition.leadership.as_ref().is_none_or(|now| !partition.is_live(now.leader, &self.brokers))
    }

    /// Counts `change` if it is an unclean election. Call it before the change is applied. An election is
    /// unclean if it begins a recovery (KIP-704), or if it takes its leader from outside the ISR while an
    /// earlier recovery is not over.
    pub(super) fn count_unclean_election(&mut self, Change { name, new, .. }: &Change) {
        let before = self.partition(name).and_then(|partition| partition.leadership.as_ref());
        let is_unclean = new.recovery != 0
            && new.leader >= 0
            && before.is_some_and(|before| before.recovery == 0 || !before.isr.contains(&new.leader));
        self.unclean_elections += u64::from(is_unclean);
    }
}

/// Whether the preferred replica is not the leader. One that a reassignment is adding counts only once it is in sync.
fn is_imbalanced(partition: &Partition) -> bool {
    let (Some(now), Some(preferred)) = (&partition.leadership, partition.assigned.replicas.first()) else {
        return false;
    };
    now.leader != *preferred
        && (!partition.assigned.adding.contains(preferred) || now.isr.contains(preferred))
}
