//! The limits, timeouts and backoffs of replication.

use std::time::Duration;

/// How long a partition counts as active after it has received records. It is raised to twice
/// `replica.fetch.wait.max.ms` if that is longer.
pub(crate) const ACTIVE_PARTITION_WINDOW: Duration = Duration::from_secs(10);

/// How often leader and follower look at all partitions of a fetch session, and not only at those that have changed. The leader
/// does so at least this many times within `replica.lag.time.max.ms`.
pub(crate) const FULL_FETCH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
pub(crate) const FOLLOWER_RECORDS_PER_LAG: u32 = 8;

/// How many idle partitions a follower checks in each of those intervals. Beyond this number, its requests also take turns with the
/// shard's other tasks.
pub(crate) const IDLE_PARTITIONS_PER_CHECK: usize = 1024;

/// How many results of idle partitions a follower applies before the shard's other tasks run.
pub(crate) const IDLE_RESULTS_PER_TURN: usize = 256;

/// The size of one fetch of a follower that is catching up. Fetches of 10 MiB double the latency of the leader's producers.
pub(crate) const CATCH_UP_BYTES: i32 = 1 << 20;

/// How long `acks=all` waits for a throttled follower outside the ISR after that has last caught up. It exceeds a fetch's usual wait.
pub(crate) const THROTTLED_JOIN_WAIT: Duration = Duration::from_secs(1);

/// How much a leader reads from where its disk has failed, to learn that it works again. It exceeds a fetch of default size.
pub(crate) const RECHECKED_BYTES: usize = 64 << 20;

/// How long a throttled partition is left out of fetch requests.
pub(crate) const THROTTLED_BACKOFF: Duration = Duration::from_millis(200);

/// The initial fetch backoff of a new follower, whose leader may not have taken its role yet.
/// It doubles up to `replica.fetch.backoff.ms`.
pub(crate) const NEW_FOLLOWER_BACKOFF: Duration = Duration::from_millis(25);

/// How many followers of one leader on one shard restart their logs from tiered storage at a time. Each has a connection.
pub(crate) const REMOTE_RESTARTS_MAX: usize = 8;

/// The least backoff after a follower has failed to restart its log from tiered storage.
pub(crate) const REMOTE_RESTART_BACKOFF: Duration = Duration::from_secs(1);

/// How often the replica fetchers of a starting broker check whether they can connect yet.
pub(crate) const CONNECTOR_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A replica fetcher reconnects if it has been idle for longer than this, because the leader may have closed
/// the connection (`connections.max.idle.ms`).
pub(crate) const FETCHER_IDLE_MAX: Duration = Duration::from_secs(30);

/// How many role changes of one request a shard applies concurrently. Each may create or delete a log.
pub(crate) const ROLE_CHANGES_MAX: usize = 32;

/// How often a leader checks for lagging followers within `replica.lag.time.max.ms`.
pub(crate) const ISR_CHECKS_PER_LAG: u32 = 2;

/// A leader that is cut off from the controller stops serving a partition once an ISR member that the controller has reached has
/// not caught up for this long.
pub(crate) const REPLACED_LEADER_SILENCE: Duration = Duration::from_secs(1);

/// The backoff after an ISR proposal that has failed or was not accepted.
pub(crate) const PROPOSAL_BACKOFF: Duration = Duration::from_millis(100);

/// The backoff before a leader retries an ISR proposal that the controller has rejected as stale. Usually a
/// LeaderAndIsr arrives first.
pub(crate) const STALE_PROPOSAL_BACKOFF: Duration = Duration::from_secs(1);

/// How long the broker waits for the ISR to replicate a batch that the broker itself has written
/// (`offsets.commit.timeout.ms`).
pub(crate) const INTERNAL_APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a request with `acks=all` waits for its partitions one after the other, before it waits for the rest concurrently.
pub(crate) const WAITS_IN_TURN_MAX: Duration = Duration::from_millis(100);

/// How often a cluster member checks its log directories and its offline replicas.
pub(crate) const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Kafka's default for `zookeeper.session.timeout.ms`: how long a Kafka broker stays registered after a crash.
pub(crate) const KAFKA_SESSION_TIMEOUT: Duration = Duration::from_secs(18);

/// How long a deleted replica is remembered, so that a delayed LeaderAndIsr does not create it again.
pub(crate) const REPLICA_TOMBSTONES_KEPT: Duration = Duration::from_secs(120);

/// How long a replica that has lost its log waits for another broker's log end offsets.
pub(crate) const LOG_RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The same for a broker that has no session, and so is probably down.
pub(crate) const UNREGISTERED_PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// How many leader epochs the report on a log has at most.
pub(crate) const REPORTED_EPOCHS_MAX: usize = 64;

/// After this many disk checks without a leader election, a replica that has lost its log logs a warning that
/// the operator must trigger one.
pub(crate) const LOST_LOG_ELECTION_ROUNDS: u32 = 10;

/// The backoff before a failed log creation is retried. Each retry makes the controller resend all of the
/// broker's roles.
pub const LOG_CREATION_BACKOFF: Duration = Duration::from_secs(20);

/// How often a broker samples its disks and judges its peers, and how often if it is standalone and writes nothing.
pub(crate) const HEALTH_TICK: Duration = Duration::from_millis(100);
pub(crate) const IDLE_DISK_TICK: Duration = Duration::from_millis(500);

/// A disk is slow if commits have been pending for this many ticks, and take this long. It then counts as slow for a while.
pub(crate) const SLOW_DISK_WINDOW_TICKS: u32 = 10;
pub(crate) const SLOW_DISK_COMMIT: Duration = Duration::from_millis(250);
pub(crate) const SLOW_DISK_HOLD_TICKS: u32 = 30;

/// A broker with a slow disk is impaired if its commits take this many times as long as those of the median of the others.
pub(crate) const IMPAIRED_FACTOR: u32 = 4;

/// How long a broker that is demoted for its disk lets the controller wait for a change of roles.
pub(crate) const ROLE_WAIT_ON_SLOW_DISK: Duration = Duration::from_secs(1);

/// A broker reports the peak of its commit time, up to this much. With this factor for each tick, the peak halves in two seconds.
pub(crate) const COMMIT_PEAK_MAX: Duration = Duration::from_secs(4);
pub(crate) const COMMIT_PEAK_DECAY: f32 = 0.966;

/// How often a broker probes each other one, how often while a failover waits for that, and how often if it gets no report.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(200);
pub(crate) const PROBE_RETRY: Duration = Duration::from_millis(50);
pub(crate) const SILENT_PEER_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Every so many probes, and the first on a connection, are padded to more than a jumbo frame, and so are their responses. A network with
/// a wrong MTU passes only small packets.
pub(crate) const PROBES_PER_LARGE_ONE: u32 = 10;
pub(crate) const LARGE_PROBE_BYTES: usize = 9_000;

/// After this many refused connections a broker counts as dead. One may meet a listener that is being reconfigured.
pub(crate) const REFUSALS_OF_A_DEAD_BROKER: u32 = 2;

/// After this many ticks a broker believes a peer that reports it as unreachable. A report just after a restart is outdated.
pub(crate) const HEARSAY_TICKS: u32 = 5;

/// After this many ticks without a connection, a leader stops waiting for a follower that other brokers reach.
pub(crate) const UNLINKED_TICKS: u32 = 20;

/// How long a broker must be healthy before it counts as such again. That doubles with each illness, up to a limit, unless the last one
/// is long past.
pub(crate) const PROBATION_AFTER_SILENCE: Duration = Duration::from_secs(2);
pub(crate) const PROBATION_AFTER_SLOW_DISK: Duration = Duration::from_secs(5);
pub(crate) const PROBATION_MAX: Duration = Duration::from_secs(300);
pub(crate) const STRIKES_KEPT: Duration = Duration::from_secs(600);
