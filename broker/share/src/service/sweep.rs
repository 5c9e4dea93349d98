//! The periodic sweep of a shard's share partitions, which expires locks and evicts idle ones. It runs only
//! while the shard has any.

use std::rc::Rc;

use super::SharePartitions;
use super::partition::SharePartition;
use crate::bounds::{IDLE_MAX, SWEEP_INTERVAL, SWEEP_SLICE};

impl SharePartitions {
    pub(super) fn start_sweeping(self: &Rc<Self>) {
        if !self.is_sweeping.replace(true) {
            self.io.spawn("share partition sweep", Rc::clone(self).sweep()).detach();
        }
    }

    async fn sweep(self: Rc<Self>) {
        while !self.partitions.borrow().is_empty() {
            self.io.sleep(SWEEP_INTERVAL).await;
            // Closed share partitions are kept for one more interval, so that a fetch that a failed load has
            // woken can read the failure.
            let closed =
                |partition: &SharePartition| partition.closed.is_set() && partition.writers.members() == 0;
            self.partitions
                .borrow_mut()
                .retain(|_, partition| !(closed(partition) && partition.was_swept.replace(true)));
            let partitions: Vec<_> = self.partitions.borrow().values().cloned().collect();
            for slice in partitions.chunks(SWEEP_SLICE) {
                slice.iter().for_each(|partition| self.visit(partition));
                self.io.yield_now().await;
            }
        }
        self.is_sweeping.set(false);
    }

    /// Expires the locks of `partition`, and closes it if it is no longer needed.
    fn visit(self: &Rc<Self>, partition: &Rc<SharePartition>) {
        if !self.metadata.image().features().share_groups {
            return self.fence(partition);
        }
        if self.is_stopping.get() || !self.check_leadership(partition) {
            return;
        }
        let (now, (rules, _)) = (self.io.now(), self.rules(&partition.group));
        if let Some(update) = partition.if_active(|window| window.expire(now, &rules)).flatten() {
            let expired: i64 =
                update.batches.iter().map(|batch| batch.last_offset - batch.first_offset + 1).sum();
            self.counters.borrow_mut().lock_timeouts += expired.unsigned_abs();
            drop(self.store(partition, update));
        }
        // This also covers changes of the group's settings, which trigger no event.
        self.wake_next(partition);
        let is_idle = now.since(partition.last_fetched.get()) >= IDLE_MAX && !partition.has_waiters();
        if is_idle && partition.if_active(|window| window.has_locks()) == Some(false) {
            self.close(partition, None);
        }
    }
}
