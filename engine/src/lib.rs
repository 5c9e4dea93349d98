//! Durable, append-only logs in a directory: the storage engine of the Thalweg broker, as a library.
//!
//! Many logs share one write-ahead log, so that a single sync acknowledges the appends to all of them. The engine runs on
//! threads of its own, with io_uring or epoll, on Linux. Your program can use any async executor, or none.
//!
//! ```
//! # let dir = tempfile::tempdir()?;
//! # std::env::set_current_dir(&dir)?;
//! use thalweg_engine::{Engine, Options, Record};
//!
//! let engine = Engine::open("data", Options::default())?;
//! let log = engine.log("events", 0)?;
//! let offset = log.append([Record::new("hello")]).wait()?; // or .await
//! for record in log.read(offset, 1 << 20).wait()? {
//!     println!("{}: {:?}", record.offset, record.value);
//! }
//! engine.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! - [`Engine::open`] creates and locks the directory, and recovers it after a crash.
//! - [`Engine::log`] returns a [`LogHandle`] for a name and a partition number, and creates the log if it is new.
//! - [`append`](LogHandle::append) stores [`Record`]s, and returns the *offset* of the first. Offsets count up from 0.
//! - [`read`](LogHandle::read) returns about as many bytes of [`StoredRecord`]s as you ask for, and none at the end of the log.
//!
//! Operations on a log return a [`Pending`] result: `.await` it, or block with `.wait()`. They start when they are called, and
//! dropping the result does not undo them. [`Engine`] and [`LogHandle`] are `Clone + Send + Sync`, and dropping the last of them
//! closes the engine. `open`, `log` and `close` block; [`log_async`](Engine::log_async) is `log` with a `Pending` result.
//!
//! A name has 1 to 249 of the characters `a-z`, `A-Z`, `0-9`, `.`, `_` and `-`, and is not `.`, `..` or an internal topic of
//! Kafka. Partition numbers go up to 9,999. One append holds at most [8 MiB by default](Options::batch_bytes_max). Keys and values
//! are [`Bytes`], which dereferences to `[u8]` and is cheap to clone.
//!
//! # What an acknowledgement promises
//!
//! When an append returns its offset, its records are on stable storage. They survive a crash of the process and a power loss,
//! at the same offsets. The records of one append survive together or not at all, and readers see only what is durable.
//! An append that was in flight during a crash, or failed with an I/O error, may or may not be there afterwards.
//!
//! Nothing is deleted until you ask for it. Failures come back as an [`Error`]: after a failed sync the engine rejects
//! writes, and after a panic of its own it stops, but it does not end your process (unless that is built with
//! `panic = "abort"`). Messages go to [`tracing`]. Under a seccomp filter, as in most containers, the first `open` forks two
//! short-lived children to test system calls, and reaps them. Your process gets SIGCHLD for them.
//!
//! # Tutorial: a durable queue
//!
//! Producers append jobs. The consumer reads from the start of the log, does the work, and deletes what it has done. So the
//! start offset is its position: after a crash it repeats at most the jobs of its last read, and loses none. This queue is for
//! one consumer: two would run the same jobs.
//!
//! - [`offsets`](LogHandle::offsets) returns `start..end`: the first offset that is not deleted, and the one after the last
//!   acknowledged record. They are equal if the log is empty.
//! - [`wait_for(offset)`](LogHandle::wait_for) returns `end` as soon as it is above `offset`, which may be at once.
//! - [`next_offset`](Records::next_offset) is where the next read continues: after the records of this one.
//! - [`delete_before`](LogHandle::delete_before) costs a sync, so call it per read and not per record. Disk space
//!   is freed later, in steps of many megabytes.
//!
//! ```
//! use thalweg_engine::{Engine, Error, LogHandle, Options, Record};
//!
//! /// Waits for jobs, and runs those of one read.
//! fn work(queue: &LogHandle, mut run: impl FnMut(&[u8])) -> Result<(), Error> {
//!     let position = queue.offsets().wait()?.start;
//!     queue.wait_for(position).wait()?;
//!     let jobs = queue.read(position, 1 << 20).wait()?;
//!     for job in &jobs {
//!         run(job.value.as_deref().unwrap_or_default());
//!     }
//!     queue.delete_before(jobs.next_offset()).wait()
//! }
//!
//! # let dir = tempfile::tempdir()?;
//! let engine = Engine::open(&dir, Options::default())?;
//! let queue = engine.log("jobs", 0)?;
//!
//! let producer = queue.clone();
//! let producer = std::thread::spawn(move || producer.append([Record::new("resize"), Record::new("upload")]).wait());
//! let mut done = Vec::new();
//! work(&queue, |job| done.push(job.to_vec()))?;
//! assert_eq!(done, [b"resize", b"upload"]);
//! producer.join().expect("the producer does not panic")?;
//!
//! // After a restart, only the job that is not done is left.
//! queue.append([Record::new("notify")]).wait()?;
//! engine.close()?;
//! let queue = Engine::open(&dir, Options::default())?.log("jobs", 0)?;
//! work(&queue, |job| assert_eq!(job, b"notify"))?;
//! assert_eq!(queue.offsets().wait()?, 3..3);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`Pending::wait_timeout`] bounds a wait, and closing the engine ends it with [`Error::Closed`]. `examples/queue.rs` is this
//! queue as a program.
//!
//! The engine stores no read positions. Independent readers each append their `next_offset` to a log of their own, and after a
//! restart read its last record, at `end - 1`. Delete only before the lowest of their positions.
//!
//! # Raft logs and event stores
//!
//! | to | use |
//! |---|---|
//! | store a record together with its cursor, or replace and purge entries together with their state | [`Engine::batch`] |
//! | append only if nobody else has | [`append_at`](LogHandle::append_at) |
//! | drop conflicting entries, or continue after a snapshot | [`truncate`](LogHandle::truncate), [`restart_at`](LogHandle::restart_at) |
//! | replay from a point in time | [`offset_for_timestamp`](LogHandle::offset_for_timestamp) |
//! | keep the last record of each key | [`Retention::compact`] |
//! | load in bulk | [`append_unsynced`](LogHandle::append_unsynced), [`sync`](LogHandle::sync) |
//! | limit or remove a tenant | [`size_bytes`](LogHandle::size_bytes), [`Engine::delete_log`] |
//! | read from another process, or without write permission | [`Snapshot`] |
//! | back up while the engine runs | [`Engine::backup`]; from another process, [`Snapshot::backup`] |
//!
//! `examples/event_store.rs` is an event store. `examples/raft` is the log storage of `openraft`, and runs that crate's test suite.
//!
//! # Throughput and retention
//!
//! An append that is awaited before the next one takes a disk sync. Start many before you await any, or append from many threads
//! or tasks, and they share their syncs. One thread's appends to one log keep their order. A crash may keep an
//! unacknowledged append and lose an earlier one to another log, unless they are in one [`Batch`]. Beyond
//! [32 MiB in flight](Options::buffer_bytes), `append` blocks until the disk has caught up, and
//! [`append_async`](LogHandle::append_async) waits without blocking.
//!
//! ```
//! use std::time::Duration;
//! use thalweg_engine::{Error, LogHandle, Record, Retention};
//!
//! async fn store(log: &LogHandle, readings: &[f64]) -> Result<(), Error> {
//!     // Retention is not stored, so set it after each `open`.
//!     log.set_retention(Retention::default().max_bytes(1 << 30).max_age(Duration::from_secs(86_400))).await?;
//!     let record = |reading: &f64| Record::new(reading.to_be_bytes()).key("sensor-7").header("unit", "celsius");
//!     let appends: Vec<_> = readings.iter().map(|reading| log.append([record(reading)])).collect();
//!     for append in appends {
//!         append.await?;
//!     }
//!     Ok(())
//! }
//! # let dir = tempfile::tempdir()?;
//! # let log = thalweg_engine::Engine::open(&dir, Default::default())?.log("readings", 0)?;
//! # let mut stored = std::pin::pin!(store(&log, &[21.5, 21.7]));
//! # while stored.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop()))?.is_pending() {
//! #     std::thread::sleep(Duration::from_millis(1));
//! # }
//! # assert_eq!(log.offsets().wait()?, 0..2);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! With many busy logs, raise the open file limit (`ulimit -n`). The engine leaves the limit as it is, and keeps
//! at most half as many segment files open.
//!
//! # When raft-engine is the better choice
//!
//! For Raft logs alone, `raft-engine` is faster with a thousand busy groups: by about 40 % with one writing thread, and 10 % with many.
//! Its truncations are one write, whereas here a truncation first flushes its log and then shortens a file, which takes several syncs.
//! It also needs no file per group.
//!
//! Choose this engine if many threads append to a few dozen logs, if logs are long and read in order, or if Kafka's tools should read them.
//!
//! # Features
//!
//! `zstd` is on by default, and reads what a broker has stored with that codec. The library's own logs do not need it. With
//! `default-features = false`, the library builds without a C compiler.
//!
//! # The directory and the broker
//!
//! The logs are Kafka partitions. A standalone Thalweg broker whose `log.dirs` is a backup of the directory serves
//! each name as a topic without retention or compaction. It adds empty logs for missing partition numbers. The directory's lock
//! admits one engine or broker at a time. `thalweg backup`, `restore`, `verify` and `recover` work while the engine is closed.
//!
//! With `library.adoption.enable=true`, a broker takes over the directory itself, also after a crash. From then on, its metadata lists
//! the logs, and they may hold transactions. [`Engine::backup`], [`Snapshot`] and [`Engine::delete_log`] are then refused for good.
//!
//! The engine also opens the directory of a stopped standalone broker, which must be its only one. It ignores the topics'
//! settings, and deletes or compacts only on request; the broker applies them again when it runs, also to records from the engine.
//! If a crash has interrupted the deletion of a topic, its remaining logs are kept, and the broker serves them again.
//! The directory of a cluster member or of Apache Kafka is refused and left as it is. So is one of several `log.dirs`, but the one
//! with the metadata log is recognized only once a broker of this release has started on it.

#![forbid(unsafe_code)]

#[warn(missing_docs)]
mod embedded;

#[doc(no_inline)]
pub use bytes::Bytes;
pub use embedded::{
    Batch, Engine, Error, Header, LogHandle, Options, Pending, Record, Records, Retention, Snapshot,
    StoredRecord,
};
#[doc(inline)]
pub use thalweg_engine_core::error::{Corruption, IoFailure};
#[doc(inline)]
pub use thalweg_engine_core::io::DriverChoice;
