//! Decides what a restore from the object store alone brings back. It is pure: `thalweg restore` reads the store, and writes the logs.

mod bounds;
mod choice;
#[cfg(test)]
mod tests;

pub use bounds::PARTITIONS_MAX;
pub use choice::{History, HistoryId, Holes, Uploads, by_topic, is_continued, newest};
