//! Describes the logs of a cluster member for the `started` line.

use std::collections::BTreeSet;
use std::rc::Rc;

use thalweg_runtime::{Sharded, on_all_shards};

/// Counts the open logs of all shards, and their topics.
pub async fn describe_logs<S: Sharded>(service: &Rc<S>) -> String {
    let topics = on_all_shards(service, |there: Rc<S>| async move {
        there.storage.logs().iter().map(|log| log.name().topic.clone()).collect::<Vec<_>>()
    });
    describe(&topics.await.concat())
}

/// `logs` holds the topic name of each log.
fn describe(logs: &[String]) -> String {
    format!("{} topics with {} partitions on this broker", BTreeSet::from_iter(logs).len(), logs.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_started_line_counts_the_local_logs_and_their_topics() {
        assert_eq!(
            describe(&["a", "b", "a"].map(str::to_owned)),
            "2 topics with 3 partitions on this broker"
        );
    }
}
