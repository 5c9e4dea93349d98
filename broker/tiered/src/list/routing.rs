//! Finds the partition count by which the list's records are spread over its topic. It does no I/O.
//!
//! A KRaft controller lets partitions be added to the topic, and with the new count most listed segments would look absent. Kafka then
//! refuses to start, until its setting is raised too. Here the records decide: the count is the highest one that puts each of them
//! where it is. Later records follow that count, so all brokers find the same one, whenever they start.

use std::sync::{Mutex, PoisonError};

use thalweg_engine_core::id::PartitionId;
use thalweg_metadata::REMOTE_LOG_METADATA_TOPIC as TOPIC;
use uuid::Uuid;

use super::error::ListError;
use super::record::partition_for;

/// The list's topic, as the metadata has it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    pub topic: Uuid,
    pub partitions: i32,
}

/// The count that was last found, and for which topic.
#[derive(Default)]
pub(super) struct Routing(Mutex<Option<(Shape, Result<i32, ListError>)>>);

impl Routing {
    pub(super) fn count(&self, shape: Shape) -> Result<i32, ListError> {
        let found = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        found.filter(|(of, _)| *of == shape).map_or(Err(ListError::Loading), |(_, count)| count)
    }

    /// Finds the count unless it is known. `contents` has the loaded partitions of the topic, each with the partitions that it lists.
    pub(super) fn decide(&self, shape: Shape, configured: i32, contents: &[(i32, Vec<PartitionId>)]) {
        if self.count(shape) != Err(ListError::Loading) {
            return;
        }
        let (all, mut listed) = (shape.partitions, contents.iter().flat_map(|(_, ids)| ids));
        let fits = |count: &i32| {
            contents.iter().all(|(index, ids)| ids.iter().all(|id| partition_for(*id, *count) == *index))
        };
        let fitting = (1..=all).rev().find(fits);
        // One partition that is offline or unreadable does not stop the others if nothing suggests a change.
        let is_as_configured = all == configured && fitting == Some(all) && listed.next().is_some();
        if contents.len() < all as usize && !is_as_configured {
            return;
        }
        let count = fitting.or((all == configured).then_some(all)).ok_or(ListError::Repartitioned(all));
        match (fitting, &count) {
            (Some(count), _) if count != all => tracing::warn!(
                event = "remote_log_metadata_repartitioned",
                "Partitions were added to {TOPIC}. Of its {all}, only the first {count} are used, because its records were \
                 written with that count. Apache Kafka can no longer find the remote segments after its next start."
            ),
            (None, Ok(_)) => tracing::warn!(
                event = "remote_log_metadata_repartitioned",
                "The records of {TOPIC} were written with several partition counts. Remote segments that were listed before it \
                 had {all} partitions are neither served nor deleted."
            ),
            _ => (),
        }
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((shape, count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::list::sample::ORDERS;

    const SHAPE: Shape = Shape { topic: Uuid::from_u128(9), partitions: 8 };

    /// The count that is found if `loaded` partitions are read, and 40 partitions were listed with each of these counts.
    fn found(written_with: &[i32], configured: i32, loaded: i32) -> Result<i32, ListError> {
        let listed_in = |source| {
            let ids = (0..40).map(|index| PartitionId { index, ..ORDERS });
            ids.filter(|id| written_with.iter().any(|count| partition_for(*id, *count) == source)).collect()
        };
        let contents: Vec<_> = (0..loaded).map(|source| (source, listed_in(source))).collect();
        let routing = Routing::default();
        routing.decide(SHAPE, configured, &contents);
        assert_eq!(routing.count(Shape { partitions: 9, ..SHAPE }), Err(ListError::Loading));
        routing.count(SHAPE)
    }

    #[test]
    fn the_records_decide_the_count_whatever_the_setting_is() {
        for configured in [4, 8, 50] {
            let counts = [&[][..], &[8], &[4], &[1]].map(|written| found(written, configured, 8));
            assert_eq!(counts, [8, 8, 4, 1].map(Ok));
        }
    }

    #[test]
    fn records_of_several_counts_are_refused_until_the_setting_names_the_last() {
        assert_eq!([5, 8].map(|set| found(&[5, 8], set, 8)), [Err(ListError::Repartitioned(8)), Ok(8)]);
    }

    #[test]
    fn a_part_of_the_topic_is_enough_only_if_its_records_confirm_the_setting() {
        assert_eq!(found(&[8], 8, 7), Ok(8));
        for (written, configured, loaded) in [(8, 50, 7), (5, 8, 7), (5, 5, 7), (8, 8, 0)] {
            assert_eq!(found(&[written], configured, loaded), Err(ListError::Loading));
        }
    }
}
