//! What the controller asks of each broker in every round.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Disks, TopicPartition};

/// A broker's disks and logs, and counters from which the controller computes rates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    pub disks: Disks,
    /// By topic, in the order of the partitions.
    pub logs: BTreeMap<String, Vec<LogLoad>>,
    /// The Produce requests since the start, by the bucket of their latency.
    pub produce_latency: Vec<u64>,
}

/// One log. It travels as an array, because there may be very many.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Fields", into = "Fields")]
pub struct LogLoad {
    pub partition: i32,
    /// The index of its directory.
    pub disk: usize,
    /// Only the local bytes, also with tiered storage.
    pub bytes: u64,
    /// What clients have written and read since the log was opened.
    pub appended_bytes: u64,
    pub read_bytes: u64,
}

type Fields = (i32, usize, u64, u64, u64);

impl From<Fields> for LogLoad {
    fn from((partition, disk, bytes, appended_bytes, read_bytes): Fields) -> LogLoad {
        LogLoad { partition, disk, bytes, appended_bytes, read_bytes }
    }
}

impl From<LogLoad> for Fields {
    fn from(log: LogLoad) -> Fields {
        (log.partition, log.disk, log.bytes, log.appended_bytes, log.read_bytes)
    }
}

impl Load {
    pub fn log(&self, topic: &str, partition: i32) -> Option<&LogLoad> {
        let logs = self.logs.get(topic)?;
        logs.get(logs.binary_search_by_key(&partition, |log| log.partition).ok()?)
    }

    /// Each log that clients have used since the `earlier` report, with the bytes that they have written and read.
    pub fn traffic_since<'a>(
        &'a self,
        earlier: &'a Load,
    ) -> impl Iterator<Item = (TopicPartition, u64, u64)> + 'a {
        let logs = self.logs.iter().flat_map(|(topic, logs)| logs.iter().map(move |log| (topic, log)));
        logs.filter_map(|(topic, log)| {
            let before = earlier.log(topic, log.partition).copied().unwrap_or_default();
            // A lower count is that of a log which was opened again.
            let gain = |now: u64, before| now.checked_sub(before).unwrap_or(now);
            let (appended, read) =
                (gain(log.appended_bytes, before.appended_bytes), gain(log.read_bytes, before.read_bytes));
            (appended > 0 || read > 0).then(|| (TopicPartition::new(topic, log.partition), appended, read))
        })
    }
}

/// The throttle of the balancer's copies on one broker. It replaces the previous one, and lasts until the broker restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    /// For all that the broker sends, and again for all that it receives.
    pub bytes_per_second: u64,
    /// The new replicas that it may have to send or receive: each partition with the receiving broker.
    pub copies: Vec<(TopicPartition, i32)>,
}
