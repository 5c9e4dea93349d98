//! Flushes replayed data to segments, for many logs concurrently and while the journals are still being read.
//!
//! All logs use one chunk size, chosen so that one open chunk per log takes half of recovery's memory. A full
//! chunk is flushed in the background and evicted. If even the smallest chunks do not fit, everything is
//! flushed whenever the limit is reached.

use std::collections::VecDeque;
use std::future::Future;
use std::rc::Rc;

use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::{Io, Task};
use thalweg_engine_log::bounds::RECOVERY_LOGS_MAX;
use thalweg_engine_log::log::{Log, TailCache, write_full_chunks, write_tail};

/// Ignores a flush error, unless the journal's disk is full, which ends the recovery. The log stays in memory
/// and is not retried until the replay is complete, because a failing disk may be slow to return errors.
fn ignore_unless_disk_full(log: &Log, written: Result<(), IoFailure>) -> Result<(), IoFailure> {
    written.or_else(|failure| {
        if failure.is_no_space() && !log.files().is_on_other_disk() { Err(failure) } else { Ok(()) }
    })
}

/// The running flush tasks of single logs, oldest first.
pub(super) struct Writeback {
    io: Io,
    tails: Rc<TailCache>,
    running: VecDeque<Task<Result<(), IoFailure>>>,
}

impl Writeback {
    pub fn new(io: &Io, tails: Rc<TailCache>) -> Writeback {
        Writeback { io: io.clone(), tails, running: VecDeque::new() }
    }

    /// Starts to flush a log's sealed chunks without waiting. The memory limit bounds the number of such tasks.
    ///
    /// # Errors
    /// If an earlier task has failed.
    pub async fn write_full_chunks(&mut self, log: Rc<Log>) -> Result<(), IoFailure> {
        while self.running.front().is_some_and(Task::is_finished) {
            self.finish_oldest().await?;
        }
        if log.is_failing() {
            return Ok(());
        }
        let work = async move { ignore_unless_disk_full(&log, write_full_chunks(&log).await) };
        self.running.push_back(self.io.spawn("recovery of a log", work));
        Ok(())
    }

    /// Starts a task for one log, after waiting for the oldest if too many are running.
    ///
    /// # Errors
    /// If an earlier task has failed.
    pub async fn start(
        &mut self,
        work: impl Future<Output = Result<(), IoFailure>> + 'static,
    ) -> Result<(), IoFailure> {
        if self.running.len() >= RECOVERY_LOGS_MAX {
            self.finish_oldest().await?;
        }
        self.running.push_back(self.io.spawn("recovery of a log", work));
        Ok(())
    }

    pub fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Waits for all tasks.
    ///
    /// # Errors
    /// The first failure.
    pub async fn finish(&mut self) -> Result<(), IoFailure> {
        while self.finish_oldest().await? {}
        Ok(())
    }

    /// Flushes until the memory of the logs' tails is below its limit.
    ///
    /// # Errors
    /// The first failed write.
    pub async fn bound_memory(&mut self, logs: impl Iterator<Item = &Rc<Log>>) -> Result<(), IoFailure> {
        while self.tails.is_over() && self.finish_oldest().await? {}
        if !self.tails.is_over() {
            return Ok(());
        }
        for log in logs.filter(|log| log.state().has_tail() && !log.is_failing()) {
            let log = Rc::clone(log);
            self.start(async move { ignore_unless_disk_full(&log, write_tail(&log).await) }).await?;
        }
        self.finish().await
    }

    async fn finish_oldest(&mut self) -> Result<bool, IoFailure> {
        match self.running.pop_front() {
            Some(oldest) => oldest.await.map(|()| true),
            None => Ok(false),
        }
    }
}
