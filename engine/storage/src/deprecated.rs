//! The released names of renamed methods.

use std::rc::Rc;

use crate::id::{PartitionId, TopicPartition};
use crate::storage::{CleanStop, Storage};

#[doc(hidden)]
impl Storage {
    #[deprecated(since = "0.2.0", note = "renamed to `start_maintenance`")]
    pub fn maintain(self: &Rc<Self>) {
        self.start_maintenance()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `clean_shutdown_state`")]
    pub fn clean_stop(&self) -> Option<CleanStop> {
        self.clean_shutdown_state()
    }

    #[deprecated(since = "0.2.0", note = "renamed to `failed_removals`")]
    pub fn unremoved(&self) -> Vec<(TopicPartition, PartitionId)> {
        self.failed_removals()
    }
}
