//! The settings of an engine and of a log, and their translation to those of the shards.

use std::path::Path;
use std::time::Duration;

use thalweg_engine_core::bounds::{BATCH_BYTES_MAX, DIRECT_BYTES_MIN};
use thalweg_engine_core::clean::CleanerOptions;
use thalweg_engine_core::io::DriverChoice;
use thalweg_engine_core::log::LogOptions;
use thalweg_engine_core::runtime::EngineOptions;
use thalweg_engine_core::volume::SharedSyncs;

use super::Error;
use crate::embedded::bounds::{EMBEDDED_SHARDS_MAX, RETAINED_SEGMENTS};

/// The settings of an [`Engine`](super::Engine). They are not stored, and may differ each time that a directory is opened.
///
/// ```
/// # use thalweg_engine::Options;
/// let options = Options::default().shards(2).segment_bytes(16 << 20);
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Options {
    pub(super) shards: u16,
    pub(super) buffer_bytes: usize,
    pub(super) batch_bytes_max: usize,
    pub(super) driver: DriverChoice,
    cache_bytes: u64,
    journal_bytes: u64,
    segment_bytes: u32,
    pub(super) retention_check_interval: Duration,
    busy_poll: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            shards: 1,
            buffer_bytes: 32 << 20,
            batch_bytes_max: 8 << 20,
            driver: DriverChoice::Auto,
            cache_bytes: 256 << 20,
            journal_bytes: 1 << 30,
            segment_bytes: 128 << 20,
            retention_check_interval: Duration::from_secs(5),
            busy_poll: Duration::ZERO,
        }
    }
}

impl Options {
    /// The number of threads that own the logs, from 1 to 256. They share one write-ahead log. Default: 1.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let options = Options::default().shards(4);
    /// ```
    pub fn shards(self, shards: u16) -> Options {
        Options { shards, ..self }
    }

    /// The memory per shard for appends that are not acknowledged yet, where each counts 1 KiB more than its size. While it is
    /// full, [`LogHandle::append`](super::LogHandle::append) blocks. At least 1. Default: 32 MiB.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let options = Options::default().buffer_bytes(8 << 20);
    /// ```
    pub fn buffer_bytes(self, buffer_bytes: usize) -> Options {
        Options { buffer_bytes, ..self }
    }

    /// The limit on the encoded size of one append or batch, from 1 KiB to 100 MiB. Default: 8 MiB.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let options = Options::default().batch_bytes_max(32 << 20);
    /// ```
    pub fn batch_bytes_max(self, batch_bytes_max: usize) -> Options {
        Options { batch_bytes_max, ..self }
    }

    /// The limit on the memory for recent records and indexes, for all shards together. At least 16 MiB.
    /// Default: 256 MiB.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let options = Options::default().cache_bytes(64 << 20);
    /// ```
    pub fn cache_bytes(self, cache_bytes: u64) -> Options {
        Options { cache_bytes, ..self }
    }

    /// The size to which the write-ahead log may grow under load. At least 64 MiB. Default: 1 GiB.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let options = Options::default().journal_bytes(256 << 20);
    /// ```
    pub fn journal_bytes(self, journal_bytes: u64) -> Options {
        Options { journal_bytes, ..self }
    }

    /// The size of a log's files, which is the unit in which disk space is freed. From 4 KiB to 2 GiB - 1. Default: 128 MiB.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let options = Options::default().segment_bytes(16 << 20);
    /// ```
    pub fn segment_bytes(self, segment_bytes: u32) -> Options {
        Options { segment_bytes, ..self }
    }

    /// How often [`Retention`] is applied. At least 1 ms. Default: 5 s.
    ///
    /// ```
    /// # use {std::time::Duration, thalweg_engine::*};
    /// let options = Options::default().retention_check_interval(Duration::from_secs(60));
    /// ```
    pub fn retention_check_interval(self, retention_check_interval: Duration) -> Options {
        Options { retention_check_interval, ..self }
    }

    /// How long an idle shard may poll for work before its thread sleeps, at most 10 ms. Polling lowers latency and costs CPU
    /// time. Default: zero.
    ///
    /// ```
    /// # use {std::time::Duration, thalweg_engine::*};
    /// let options = Options::default().busy_poll(Duration::from_micros(50));
    /// ```
    pub fn busy_poll(self, busy_poll: Duration) -> Options {
        Options { busy_poll, ..self }
    }

    /// The kernel interface for I/O. Default: io_uring where it is available, and otherwise epoll with threads.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let options = Options::default().driver(DriverChoice::Epoll);
    /// ```
    pub fn driver(self, driver: DriverChoice) -> Options {
        Options { driver, ..self }
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        let rules = [
            ((1..=EMBEDDED_SHARDS_MAX).contains(&self.shards), "shards must be from 1 to 256"),
            (self.buffer_bytes > 0, "buffer_bytes must be at least 1"),
            (
                (1 << 10..=BATCH_BYTES_MAX).contains(&self.batch_bytes_max),
                "batch_bytes_max must be from 1 KiB to 100 MiB",
            ),
            (self.cache_bytes >= 16 << 20, "cache_bytes must be at least 16 MiB"),
            (self.journal_bytes >= 64 << 20, "journal_bytes must be at least 64 MiB"),
            (
                (4 << 10..1 << 31).contains(&self.segment_bytes),
                "segment_bytes must be from 4 KiB to 2 GiB - 1",
            ),
            (
                self.retention_check_interval >= Duration::from_millis(1),
                "retention_check_interval must be at least 1 ms",
            ),
            (self.busy_poll <= Duration::from_millis(10), "busy_poll must be at most 10 ms"),
        ];
        match rules.iter().find(|(holds, _)| !holds) {
            Some((_, rule)) => Err(Error::InvalidArgument(format!("Options::{rule}"))),
            None => Ok(()),
        }
    }

    pub(super) fn for_engine(&self, dir: &Path) -> EngineOptions {
        EngineOptions {
            dirs: vec![dir.to_owned()],
            shards: self.shards,
            journals: 1,
            journal_bytes_max: self.journal_bytes,
            write_behind_bytes: None,
            direct_bytes_min: DIRECT_BYTES_MIN,
            shared_syncs: SharedSyncs::default(),
            cache_bytes: self.cache_bytes,
            cold_read_rate: None,
            in_cluster: false,
            idle_poll: self.busy_poll,
            default_log_options: self.for_log(Retention::default()),
            retention_check_interval: self.retention_check_interval,
            cleaner: CleanerOptions {
                dedupe_buffer_bytes: self.cache_bytes / 2,
                backoff: self.retention_check_interval,
                ..CleanerOptions::default()
            },
        }
    }

    /// Retention deletes whole segments, so a limit also makes the segments small enough to follow it.
    pub(super) fn for_log(&self, retention: Retention) -> LogOptions {
        let retention_ms = retention.max_age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        let share =
            |limit: Option<u64>, min| limit.map_or(u64::MAX, |limit| (limit / RETAINED_SEGMENTS).max(min));
        let segment_bytes = u32::try_from(share(retention.max_bytes, 64 << 10)).unwrap_or(u32::MAX);
        LogOptions {
            retention_ms,
            retention_bytes: retention.max_bytes,
            segment_bytes: segment_bytes.min(self.segment_bytes),
            segment_ms: share(retention_ms, 1000),
            message_bytes_max: u32::try_from(self.batch_bytes_max).unwrap_or(u32::MAX),
            compact: retention.compacts,
            file_delete_delay_ms: 0,
            // The state of a broker's producers stays, because their expiration time is not known here.
            producer_id_expiration_ms: u64::MAX,
            ..LogOptions::default()
        }
    }
}

/// When the oldest records of a log are deleted. The default keeps all of them.
///
/// Records are deleted in whole files, so a log exceeds a limit by about a quarter, and for the
/// [check interval](Options::retention_check_interval). With both limits, exceeding either is enough.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Retention {
    max_bytes: Option<u64>,
    max_age: Option<Duration>,
    compacts: bool,
}

impl Retention {
    /// Keeps the newest `bytes` of the log, as they are stored.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let retention = Retention::default().max_bytes(1 << 30);
    /// ```
    pub fn max_bytes(self, bytes: u64) -> Retention {
        Retention { max_bytes: Some(bytes), ..self }
    }

    /// Keeps the records whose timestamps are within `age` of the current time.
    ///
    /// ```
    /// # use {std::time::Duration, thalweg_engine::*};
    /// let retention = Retention::default().max_age(Duration::from_secs(86_400));
    /// ```
    pub fn max_age(self, age: Duration) -> Retention {
        Retention { max_age: Some(age), ..self }
    }

    /// Keeps the last record of each key, at its offset. A last record without a value deletes its key, and stays for at least a day.
    /// Appends then need keys, and **earlier records without a key are deleted**.
    ///
    /// Compaction runs in the background once half of the log's full [segments](Options::segment_bytes) is new, and leaves the
    /// newest segment as it is. Meanwhile it takes up to half of [`Options::cache_bytes`] in addition.
    ///
    /// ```
    /// # use thalweg_engine::*;
    /// let retention = Retention::default().compact();
    /// ```
    pub fn compact(self) -> Retention {
        Retention { compacts: true, ..self }
    }
}
