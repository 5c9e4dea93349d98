//! Prefetches the logs of a request in groups; see `log::prefetch`.

use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::prefetch::Depth;
use thalweg_engine_journal::bounds::PREFETCHED_LOGS;
use thalweg_engine_log::log::Upcoming;

use super::Storage;

impl Storage {
    /// Yields the `items` of a request in order, with their logs already on the way into the CPU cache.
    pub fn prefetching<T>(
        &self,
        items: Vec<T>,
        describe: impl Fn(&T) -> (PartitionId, Upcoming<'_>),
    ) -> impl Iterator<Item = T> {
        let mut items = items.into_iter();
        (0..items.len()).map(move |done| {
            if done % PREFETCHED_LOGS == 0 {
                self.prefetch(&mut items.as_slice().iter().take(PREFETCHED_LOGS).map(&describe));
            }
            let Some(item) = items.next() else { unreachable!("there are as many items as were counted") };
            item
        })
    }

    fn prefetch(&self, group: &mut dyn Iterator<Item = (PartitionId, Upcoming<'_>)>) {
        let (table, mut logs) = (self.logs.borrow(), [None; PREFETCHED_LOGS]);
        let found = group.filter_map(|(id, upcoming)| Some((table.get(id)?, upcoming)));
        logs.iter_mut().zip(found).for_each(|(slot, log)| *slot = Some(log));
        for depth in Depth::ALL {
            logs.iter().map_while(|log| *log).for_each(|(log, upcoming)| log.prefetch(depth, upcoming));
        }
    }
}
