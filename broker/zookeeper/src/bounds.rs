//! The limits and timeouts of the ZooKeeper client, membership and the controller.

use std::time::Duration;

/// How often a broker that stops asks the controller to have others lead, and the pause between (`controlled.shutdown.max.retries`;
/// Kafka pauses for 5 s).
pub const HAND_OVER_TRIES: u32 = 4;

pub const HAND_OVER_PAUSE: Duration = Duration::from_millis(500);

/// Replicas of the topics that coordinators keep their state in (Kafka's default).
pub const COORDINATOR_REPLICAS: usize = 3;

/// Of so many, this many must be in sync for a transaction to go on (Kafka's default); of fewer, one: the death of any broker would
/// end them all.
pub const COORDINATOR_REPLICAS_IN_SYNC: i16 = 2;

/// How long a coordinator waits until other brokers have what it stored (`offsets.commit.timeout.ms`).
pub const OWN_APPEND_PATIENCE: Duration = Duration::from_secs(5);

/// The same for the controller.
pub const CONTROLLER_PATIENCE: Duration = Duration::from_secs(10);

/// A request that ZooKeeper takes, bytes without their length (`jute.maxbuffer`); a longer one closes its connection.
pub const ZOOKEEPER_REQUEST_BYTES_MAX: usize = 0xf_ffff;

/// An answer of ZooKeeper, bytes: the names of a million topics.
pub const ZOOKEEPER_REPLY_BYTES_MAX: usize = 64 << 20;

/// Longest pause before ZooKeeper's servers are tried from the first on again.
pub const ZOOKEEPER_PAUSE_MAX: Duration = Duration::from_secs(1);

/// First timeout for ZooKeeper's answer to a session request; it doubles each time it expires, so a slow server is still reached.
/// ZooKeeper 3.6 neither answers nor closes a connection that it accepts while it starts.
pub const ZOOKEEPER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause between two log lines about a ZooKeeper that does not answer.
pub const ZOOKEEPER_LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Pause before a call that ZooKeeper did not answer is made again.
pub const ZOOKEEPER_REPEAT_PAUSE: Duration = Duration::from_millis(100);

/// How long a stop waits for ZooKeeper to take the session back.
pub const ZOOKEEPER_CLOSE_MAX: Duration = Duration::from_secs(3);

/// How long a broker waits for its new ZooKeeper session to be stored before it registers without that.
pub const SESSION_STORE_MAX: Duration = Duration::from_secs(3);

/// How often a broker looks whether its id has become free.
pub const REGISTRATION_PAUSE: Duration = Duration::from_millis(500);

/// Beyond two of its own session timeouts, how long a starting broker waits for a registration with its id or address to go away.
/// That broker's timeout is not known; Kafka's default is 18 s.
pub const STALE_REGISTRATION_MARGIN: Duration = Duration::from_secs(15);

/// How long a first start waits for a ZooKeeper on this machine if `zookeeper.connection.timeout.ms` is not set: as long as Kafka.
pub const LOCAL_ZOOKEEPER_WAIT: Duration = Duration::from_secs(18);

/// How long a starting broker waits for more of the metadata. A controller leaves out a topic whose nodes it cannot parse, and
/// that must not keep every other topic from being served.
pub const METADATA_SILENCE_MAX: Duration = Duration::from_secs(60);

/// How long a cluster member is not ready for one reason before it logs that.
pub const NOT_READY_WARNING_AFTER: Duration = Duration::from_secs(10);

/// How long a transaction coordinator waits for ZooKeeper to say whether a topic is deleted, before it retries its other markers.
pub const DELETION_CHECK_MAX: Duration = Duration::from_secs(5);

/// Notices of changed configurations are kept for as long, as Kafka does: every broker has seen them by then.
pub const CONFIG_NOTICES_KEPT: Duration = Duration::from_secs(15 * 60);

/// A topic's assignment and settings in ZooKeeper, bytes. The rest of a request is for paths and ACLs.
pub const TOPIC_NODES_BYTES_MAX: usize = ZOOKEEPER_REQUEST_BYTES_MAX - (8 << 10);

/// Pause of a controller before it tries again what has failed.
pub const CONTROLLER_PAUSE: Duration = Duration::from_millis(100);

/// How long another broker may take to answer (Kafka's `controller.socket.timeout.ms`).
pub const BROKER_CALL_MAX: Duration = Duration::from_secs(30);

/// How long after a failover the controller first checks the leader imbalance, as in Kafka.
pub const FIRST_REBALANCE_AFTER: Duration = Duration::from_secs(5);

/// How often a controller repeats LeaderAndIsr for offline replicas, whose brokers may not report that they have recovered.
pub const OFFLINE_REPLICA_RETRY_INTERVAL: Duration = Duration::from_secs(300);

/// How long the answer to a client that has created a topic waits for all brokers to know it.
pub const METADATA_PROPAGATION_MAX: Duration = Duration::from_secs(1);

/// How long a description of settings waits to hear from ZooKeeper what was altered last.
pub const REFRESH_MAX: Duration = Duration::from_secs(1);

/// Partitions whose leaders or in-sync replicas are written in one piece.
pub const CHANGES_WRITTEN_AT_ONCE: usize = 500;

/// Partitions of a topic whose move is written in one piece: ZooKeeper takes 1 MiB.
pub const REASSIGNMENTS_WRITTEN_AT_ONCE: usize = 1000;

/// Partitions of one change of the controller that get a line of their own in the log.
pub const CHANGES_LOGGED_MAX: usize = 10;
