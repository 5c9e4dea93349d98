//! The responses that clients have received, and the guarantees that follow from them. Every observation is
//! checked against the earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub use thalweg_engine_core::id::TopicPartition as Partition;
use thalweg_engine_core::io::Monotonic;
use uuid::Uuid;

use crate::client::{Isolation, Read};
use crate::cluster::Cluster;
use crate::deletion::Deletions;

/// The number that a record carries as its value; no two records have the same.
pub type RecordId = u64;

/// A record's key. The even records share a few keys, and compaction must keep all odd ones.
pub fn key_of(record: RecordId) -> u64 {
    if record.is_multiple_of(2) { record % 8 } else { record }
}

/// Whether `read_committed` consumers may see a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The record may be in the log, at most once.
    Possible,
    /// A broker returned an error that guarantees that the record is not in the log. The text names the error.
    Refused(&'static str),
    InTransaction(usize),
}

/// A transaction's progress, as its producer knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Open, aborted or abandoned: no commit was requested.
    NotCommitted,
    CommitRequested,
    Committed,
}

/// The guarantees that clients have received for one partition.
#[derive(Clone, Debug, Default)]
pub struct Guarantees {
    /// Records that were acknowledged with `acks=all` or returned to a consumer, by offset.
    pub committed: BTreeMap<i64, RecordId>,
    /// The highest high watermark that a client has seen.
    pub high_watermark: i64,
    /// Whether a leader has lacked records below that, which only a plan that loses records allows.
    pub has_lost_records: bool,
    /// The highest latest offset that ListOffsets gave, by isolation level and leader epoch.
    pub latest: [BTreeMap<i32, i64>; 2],
    /// Records below this offset may be deleted, because a client requested it or retention allows it.
    pub deletable_below: i64,
    pub deletions: Deletions,
    /// The highest log start offset that any replica has stored.
    pub highest_log_start: i64,
    pub is_compacted: bool,
}

/// A tiered topic whose deletion was acknowledged.
#[derive(Clone, Debug)]
pub struct DeletedTopic {
    pub name: String,
    pub id: Uuid,
    /// The brokers that were tiering it, each with the start of its process.
    pub replicas: Vec<(i32, Monotonic)>,
}

impl DeletedTopic {
    /// `None` without tiered storage, or if the topic does not exist.
    pub fn before_deletion(cluster: &Cluster, name: &str) -> Option<DeletedTopic> {
        let partition = Partition { topic: name.to_owned(), partition: 0 };
        cluster.plan.tiering.as_ref()?;
        let id = cluster.observer.topic_id(name)?;
        let is_tiering = |broker: &i32| {
            let log = cluster.log(*broker, &partition);
            log.is_some_and(|log| log.id().topic == id && log.tiering().is_some())
        };
        let replicas =
            cluster.brokers().filter(is_tiering).filter_map(|id| Some((id, cluster.started_at(id)?)));
        Some(DeletedTopic { name: name.to_owned(), id, replicas: replicas.collect() })
    }
}

/// The last acknowledged value, and values whose requests may still take effect.
type Setting = (Option<String>, BTreeSet<String>);

/// Everything that the clients of a run have observed.
#[derive(Debug, Default)]
pub struct History {
    /// The partitions that the workload writes to.
    pub partitions: BTreeMap<Partition, Guarantees>,
    fates: Vec<Fate>,
    pub transactions: Vec<Outcome>,
    /// Acknowledged offset commits: each group commits once.
    pub offsets: BTreeMap<String, (Partition, i64)>,
    /// The transactions that have tried to commit their number as an offset, in order, by group and partition.
    pub transactional_offsets: BTreeMap<(String, Partition), Vec<usize>>,
    /// See [`Plan::loses_records`](crate::plan::Plan::loses_records). No record then counts as committed.
    pub loses_records: bool,
    /// The altered topic settings, by topic and key.
    pub settings: BTreeMap<(String, &'static str), Setting>,
    /// Whether a topic has to exist, for those whose last creation or deletion was acknowledged.
    pub topics: BTreeMap<String, bool>,
    pub deleted_topics: Vec<DeletedTopic>,
}

impl History {
    pub fn new(loses_records: bool) -> History {
        History { loses_records, ..History::default() }
    }

    pub fn of(&mut self, partition: &Partition) -> &mut Guarantees {
        self.partitions.get_mut(partition).expect("a partition of the workload")
    }

    pub fn new_records(&mut self, count: u64, fate: Fate) -> Vec<RecordId> {
        let first = self.fates.len() as u64;
        self.fates.extend((0..count).map(|_| fate));
        (first..first + count).collect()
    }

    /// Returns the transaction's number.
    pub fn begin_transaction(&mut self) -> usize {
        self.transactions.push(Outcome::NotCommitted);
        self.transactions.len() - 1
    }

    pub fn fate(&self, record: RecordId) -> Fate {
        self.fates[record as usize]
    }

    pub fn refuse(&mut self, records: &[RecordId], how: &'static str) {
        records.iter().for_each(|record| self.fates[*record as usize] = Fate::Refused(how));
    }

    /// Records that a client has seen `record` committed at `offset`.
    pub fn commit(&mut self, partition: &Partition, offset: i64, record: RecordId) {
        let loses_records = self.loses_records;
        let promises = self.of(partition);
        promises.high_watermark = promises.high_watermark.max(offset + 1);
        if loses_records {
            return;
        }
        let known = *promises.committed.entry(offset).or_insert(record);
        assert!(
            known == record,
            "{partition}: offset {offset} was committed with record {known}, and now has record {record}"
        );
    }

    /// Checks that a consumer has received all that it must see of these offsets.
    pub fn check_complete(
        &self,
        partition: &Partition,
        offsets: Range<i64>,
        read: &Read,
        isolation: Isolation,
    ) {
        let is_compacted = self.partitions[partition].is_compacted;
        let must_be_seen = |record: RecordId| match self.fate(record) {
            // The record that replaces it may not be known yet, so this is left to the audit.
            _ if is_compacted && record.is_multiple_of(2) => false,
            Fate::InTransaction(number) if isolation == Isolation::Committed || is_compacted => {
                self.transactions[number] == Outcome::Committed
            }
            _ => true,
        };
        for (offset, record) in self.partitions[partition].committed.range(offsets) {
            assert!(
                !must_be_seen(*record) || read.records.contains(&(*offset, *record)),
                "{partition}: a consumer ({isolation:?}) does not get record {record} at offset {offset}"
            );
        }
    }

    /// Checks that a `read_committed` consumer may see `record`, which it has just received.
    pub fn check_visible(&self, partition: &Partition, offset: i64, record: RecordId) {
        match self.fate(record) {
            Fate::InTransaction(number) if self.transactions[number] == Outcome::NotCommitted => {
                panic!(
                    "{partition}: offset {offset} is shown as committed, but its transaction {number} is open or aborted"
                )
            }
            Fate::Refused(how) => {
                panic!("{partition}: offset {offset} has record {record}, which was refused with {how}")
            }
            Fate::InTransaction(_) | Fate::Possible => (),
        }
    }
}
