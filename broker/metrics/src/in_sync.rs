//! The check behind `/readyz/in-sync`: whether this broker has caught up since its start.
//!
//! Invariant: once it has, it stays so. A fault elsewhere in the cluster therefore makes no further broker unready.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use thalweg_metadata::MetadataImage;

use crate::findings::Reassignments;
use crate::view::View;

/// Why a broker that is ready has not caught up, if it has not.
pub(crate) fn obstacle(view: &View<'_>) -> Option<String> {
    let has_caught_up = &view.source.shards.first()?.has_caught_up;
    if has_caught_up.load(Ordering::Relaxed) {
        return None;
    }
    let reassignments = view.first_sample().map(|sample| sample.survey.reassignments.clone());
    match count_behind(&view.image, &reassignments.unwrap_or_default()) {
        0 => {
            has_caught_up.store(true, Ordering::Relaxed);
            None
        }
        behind => {
            view.source.demand_reassignments();
            let records = lag_records(view);
            Some(format!(
                "this broker is catching up: {behind} of its replicas are not in sync, and lack at least {records} records"
            ))
        }
    }
}

/// The records that this broker's followers know they lack.
pub(crate) fn lag_records(view: &View<'_>) -> u64 {
    view.sum(|sample| sample.partitions.iter().map(|partition| partition.lag).sum())
}

/// This broker's replicas that are out of sync or offline. One that a reassignment adds protects nothing yet, so it does not count.
fn count_behind(image: &MetadataImage, reassignments: &Reassignments) -> usize {
    let me = image.broker.id;
    let moving = if let Reassignments::Known(moving) = reassignments { moving.as_slice() } else { &[] };
    let added = moving.iter().filter(|one| one.adding.contains(&me));
    let added: HashSet<(&str, i32)> = added.map(|one| (one.partition.0.as_str(), one.partition.1)).collect();
    let partitions =
        image.topics().flat_map(|topic| (0..).zip(&topic.partitions).map(move |one| (topic, one)));
    let behind = partitions.filter(|(topic, (index, partition))| {
        let placement = &partition.placement;
        let is_in_sync = placement.isr.contains(&me) && !image.offline_replicas(partition).any(|id| id == me);
        placement.replicas.contains(&me)
            && !is_in_sync
            && !placement.adding.contains(&me)
            && !added.contains(&(&topic.name, *index))
    });
    behind.count()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use thalweg_metadata::Reassignment;

    use super::*;

    #[test]
    fn only_own_replicas_count_and_none_that_is_being_added() {
        let mut image = MetadataImage::sample_cluster();
        assert_eq!(count_behind(&image, &Reassignments::Pending), 0, "broker 3 is down");
        image.broker.id = 3;
        assert_eq!(count_behind(&image, &Reassignments::Pending), 4);
        let added = Reassignment {
            partition: ("t".to_owned(), 1),
            replicas: vec![1, 2, 3],
            adding: vec![3],
            removing: vec![],
        };
        assert_eq!(count_behind(&image, &Reassignments::Known(Arc::new(vec![added]))), 3);
    }
}
