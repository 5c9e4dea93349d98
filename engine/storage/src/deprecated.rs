//! The released names of renamed methods.

use std::rc::Rc;

use thalweg_engine_io::id::{PartitionId, TopicPartition};
use thalweg_engine_io::renamed;

use crate::storage::{CleanStop, Storage};

#[doc(hidden)]
impl Storage {
    renamed! {
        fn maintain(self: &Rc<Self>) = start_maintenance;
        fn clean_stop(self: &Self) -> Option<CleanStop> = clean_shutdown_state;
        fn unremoved(self: &Self) -> Vec<(TopicPartition, PartitionId)> = failed_removals;
    }
}
