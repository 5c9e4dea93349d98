//! The limits and timeouts of membership and the controller.

use std::time::Duration;

use thalweg_zookeeper::ZOOKEEPER_REQUEST_BYTES_MAX;

/// The attempts of a controlled shutdown (`controlled.shutdown.max.retries`), and the backoff between them, which is 5 s in
/// Kafka.
pub(crate) const CONTROLLED_SHUTDOWN_ATTEMPTS: u32 = 4;

pub(crate) const CONTROLLED_SHUTDOWN_BACKOFF: Duration = Duration::from_millis(500);

/// How long a broker waits for producer ids or an automatically created topic, on behalf of a client.
pub(crate) const CLIENT_WAIT_MAX: Duration = Duration::from_secs(5);

/// The timeout of a request to the controller.
pub(crate) const CONTROLLER_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The reads that an export or an import has in flight.
pub(crate) const TOOL_READS_AT_ONCE: usize = 256;

/// The interval between two log lines about a fault in the store that lasts.
pub(crate) const ZOOKEEPER_LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// How long a shutdown waits for ZooKeeper to close the session.
pub(crate) const ZOOKEEPER_CLOSE_MAX: Duration = Duration::from_secs(3);

/// How long a broker waits for its new ZooKeeper session's credentials to be written to disk before it
/// registers anyway.
pub(crate) const SESSION_STORE_MAX: Duration = Duration::from_secs(3);

/// The interval between attempts to register a broker id that is taken.
pub(crate) const REGISTRATION_BACKOFF: Duration = Duration::from_millis(500);

/// How long a starting broker waits for a registration with its id or address to expire, in addition to twice
/// its own session timeout. The other broker's session timeout is unknown; Kafka's default is 18 s.
pub(crate) const STALE_REGISTRATION_MARGIN: Duration = Duration::from_secs(15);

/// How long a first start waits for a ZooKeeper on this machine if `zookeeper.connection.timeout.ms` is not
/// set. Kafka waits equally long.
pub(crate) const LOCAL_ZOOKEEPER_WAIT: Duration = Duration::from_secs(18);

/// How long a starting broker waits for missing topics while no new metadata arrives. A controller omits a
/// topic whose nodes it cannot parse, and that must not keep all other topics from being served.
pub(crate) const METADATA_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a cluster member must be unready for the same reason before it logs a warning.
pub(crate) const NOT_READY_WARNING_AFTER: Duration = Duration::from_secs(10);

/// How long a transaction coordinator waits for ZooKeeper to confirm that a topic is deleted, before it
/// retries its other markers.
pub(crate) const DELETION_CHECK_MAX: Duration = Duration::from_secs(5);

/// How long change notifications are kept, as in Kafka. Every broker has read them by then.
pub(crate) const NOTIFICATION_RETENTION: Duration = Duration::from_secs(15 * 60);

/// The size limit of a topic's assignment and settings in ZooKeeper, in bytes. The rest of the request size
/// is reserved for paths and ACLs.
pub const TOPIC_NODES_BYTES_MAX: usize = ZOOKEEPER_REQUEST_BYTES_MAX - (8 << 10);

/// The backoff before a request to or from the controller is retried.
pub(crate) const CONTROLLER_BACKOFF: Duration = Duration::from_millis(100);

/// The timeout of the controller's requests (Kafka's `controller.socket.timeout.ms`).
pub(crate) const BROKER_CALL_MAX: Duration = Duration::from_secs(30);

/// How long a broker whose lease in etcd has expired lets the others register before it stands for controller. They reconnect
/// within a second of each other.
pub(crate) const ELECTION_DELAY_AFTER_EXPIRY: Duration = Duration::from_secs(2);

/// The least time between two attempts of a broker to end the term of an unreachable controller. An isolated broker lets the others stand
/// first for as long.
pub(crate) const DEPOSITION_INTERVAL: Duration = Duration::from_secs(1);

/// How long after a failover the controller first checks the leader imbalance, as in Kafka.
pub(crate) const FIRST_REBALANCE_AFTER: Duration = Duration::from_secs(5);

/// How often a controller resends LeaderAndIsr for offline replicas, whose brokers may not report that they
/// have recovered.
pub(crate) const OFFLINE_REPLICA_RETRY_INTERVAL: Duration = Duration::from_secs(300);

/// How long a CreateTopics response waits for the topic's metadata to reach all brokers.
pub(crate) const METADATA_PROPAGATION_MAX: Duration = Duration::from_secs(1);

/// How long a controller that shuts down waits for its last changes to reach all brokers.
pub(crate) const HANDOVER_PROPAGATION_MAX: Duration = Duration::from_secs(2);

/// How long a Describe request waits to read the latest changes from ZooKeeper.
pub(crate) const REFRESH_MAX: Duration = Duration::from_secs(1);

/// How many topics or partitions the controller reads, decides on or writes before the shard's other tasks run.
pub(crate) const PARTITIONS_PER_BATCH_MAX: usize = 1000;

/// How many partitions of an UpdateMetadata request make a part, after which the shard's other tasks run. A topic is never split.
pub(crate) const PARTITIONS_PER_METADATA_PART: usize = 250;

/// The controller defers the next listing of the topics, and the rewrite of a topic's node, by one step for so many topics or partitions.
pub(crate) const TOPICS_PER_DEFERRAL_STEP: usize = 1000;
pub(crate) const PARTITIONS_PER_DEFERRAL_STEP: usize = 100;
pub(crate) const DEFERRAL_STEP: Duration = Duration::from_millis(100);
pub(crate) const DEFERRAL_MAX: Duration = Duration::from_secs(2);

/// How many partitions of one batch of controller changes are logged individually.
pub(crate) const CHANGES_LOGGED_MAX: usize = 10;

/// The backoff after a failure to read from ZooKeeper which brokers support consumer groups (KIP-848) and share groups.
pub(crate) const GROUP_SUPPORT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How many deleted topics a broker remembers, so that a delayed controller request does not recreate them.
/// The oldest are evicted first.
pub(crate) const DELETED_TOPICS_KEPT: usize = 20_000;

/// How long the record of a deletion that a broker has missed is kept for it.
pub(crate) const MISSED_DELETION_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

/// How long after its election a controller first looks for expired records of missed deletions, and how often after that.
pub(crate) const FIRST_MISSED_DELETION_CHECK_AFTER: Duration = Duration::from_secs(60);
pub(crate) const MISSED_DELETION_CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// How long a broker waits for StopReplica before it looks up in the store a log that the metadata has taken from it.
pub(crate) const RECONCILIATION_DELAY: Duration = Duration::from_secs(2);

/// The backoff before a log is looked at again that could not be deleted or set aside.
pub(crate) const RECONCILIATION_BACKOFF: Duration = Duration::from_secs(10);

/// How long the first roles after a registration wait for stray logs to be set aside.
pub(crate) const RECONCILIATION_WAIT_MAX: Duration = Duration::from_secs(5);

/// How many topics a broker reconciles at a time, and how many logs of each.
pub(crate) const LOGS_RECONCILED_AT_ONCE: usize = 16;

/// The least and the most time between two records of a broker's progress in etcd.
pub(crate) const PROGRESS_INTERVAL_MIN: Duration = Duration::from_secs(1);
pub(crate) const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// A larger record of progress waits for several of the least intervals.
pub(crate) const PROGRESS_BYTES_PER_INTERVAL: usize = 128 << 10;

/// The largest record of progress that is read: enough for a million topics.
pub(crate) const PROGRESS_FILE_BYTES_MAX: u64 = 1 << 30;

/// How often a broker whose logs change raises the counter of its log directories. An older snapshot of them is detected.
pub(crate) const DISK_STAMP_INTERVAL: Duration = Duration::from_secs(10);

/// How long a shutdown waits for the last stamps and their record.
pub(crate) const LAST_DISK_STAMP_MAX: Duration = Duration::from_secs(2);

/// The backoff after a failure to mark the logs of an older directory.
pub(crate) const OLDER_LOG_MARK_BACKOFF: Duration = Duration::from_secs(5);

/// How many missing log directories the store remembers of one broker. The earliest are kept.
pub(crate) const MISSING_DIRECTORIES_KEPT: usize = 64;

/// How often a starting broker looks whether the repair of a restored etcd can go on.
pub(crate) const RESTORE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How many logs a broker reports in one node. With the longest topic names they take less than 1 MB.
pub(crate) const LOGS_REPORTED_AT_ONCE: usize = 2000;

/// How far a repair raises leader epochs. Clients also remember epochs that have left no record in a log.
pub(crate) const RESTORE_EPOCH_MARGIN: i32 = 10_000;

/// How far a repair raises the next producer id at least.
pub(crate) const RESTORE_PRODUCER_ID_MARGIN: i64 = 1 << 32;

/// How often a broker with an object store checks whether its ZooKeeper cluster may begin to upload.
pub(crate) const TIERING_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The `min.compaction.lag.ms` of a broker without a session: a century, which no record has reached.
pub(crate) const PAUSED_COMPACTION_LAG_MS: u64 = 100 * 365 * 24 * 3_600_000;

/// The time between two rounds of the balancer while it has nothing to do, and while it has. A change starts one earlier.
pub(crate) const BALANCER_IDLE_INTERVAL: Duration = Duration::from_secs(10);
pub(crate) const BALANCER_BUSY_INTERVAL: Duration = Duration::from_secs(1);

/// The least pause after a round. It is longer if planning has taken long, so that planning uses at most a quarter of a core, and a
/// twentieth in a steady cluster.
pub(crate) const BALANCER_PAUSE_MIN: Duration = Duration::from_millis(100);
pub(crate) const BALANCER_BUSY_PAUSE_FACTOR: u32 = 3;
pub(crate) const BALANCER_IDLE_PAUSE_FACTOR: u32 = 20;

/// How long the balancer waits for a broker's response.
pub(crate) const BALANCER_CALL_MAX: Duration = Duration::from_secs(2);

/// How long a request waits for the balancer's next round.
pub(crate) const BALANCER_ROUND_WAIT_MAX: Duration = Duration::from_secs(15);

/// More partitions are planned on a thread of their own, and a larger response is parsed there.
pub(crate) const PARTITIONS_PLANNED_INLINE_MAX: usize = 500;
pub(crate) const BYTES_PARSED_INLINE_MAX: usize = 64 << 10;
