//! A volume's handles of the two journals. The durable one is open from the start, except in recovery. The cached one is opened at most once, on
//! its first use.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;

use thalweg_engine_io::error::IoFailure;
use thalweg_engine_io::reactor::sync::Notify;
use thalweg_engine_journal::journal::{FirstFile, Journal, JournalSettings, Lane};

use super::Volume;
use crate::bounds::{CACHED_JOURNAL_BYTES_MAX, CACHED_JOURNAL_SHARE};

#[derive(Default)]
pub struct Lanes {
    pub(super) durable: OnceCell<Rc<Journal>>,
    cached: OnceCell<Rc<Journal>>,
    opening: Cell<Opening>,
    cached_opened: Notify,
    /// Notified when the cached journal is filling up.
    pub cached_filled: Notify,
}

/// The attempt to open the cached journal.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Opening {
    #[default]
    NotStarted,
    Running,
    Ended,
}

impl Volume {
    pub(super) async fn open_durable(&self, first_file: FirstFile) -> Result<(), IoFailure> {
        self.open_journal(Lane::Durable, first_file)
            .await
            .map(|journal| drop(self.lanes.durable.set(journal)))
    }

    async fn open_journal(&self, lane: Lane, first_file: FirstFile) -> Result<Rc<Journal>, IoFailure> {
        let mut files = self.seed.journal_files.clone();
        files.retain(|file| file.shard == self.seat.number() && file.lane == lane);
        let (bytes_max, checkpoint_wanted) = match lane {
            Lane::Durable => (self.limits.journal_bytes, &self.checkpoints.wanted),
            Lane::Cached => (self.cached_journal_bytes_max(), &self.lanes.cached_filled),
        };
        let settings = JournalSettings {
            dir: self.seed.dir.clone(),
            journal: self.seed.journal,
            seat: Rc::clone(&self.seat),
            lane,
            generation: self.seed.generation,
            bytes_max,
            checkpoint_wanted: checkpoint_wanted.clone(),
            disk_space: Rc::clone(&self.disk_space),
            has_failed: self.seed.has_failed.clone(),
        };
        Journal::open(&self.io, settings, &files, first_file).await
    }

    fn cached_journal_bytes_max(&self) -> u64 {
        let share = self.shared_write_behind_bytes() / CACHED_JOURNAL_SHARE;
        share.min(self.limits.journal_bytes).min(CACHED_JOURNAL_BYTES_MAX)
    }

    /// The limit on dirty bytes of all shards that share the journals.
    pub(super) fn shared_write_behind_bytes(&self) -> u64 {
        self.limits.write_behind_bytes.saturating_mul(self.seat.sharers() as u64)
    }

    /// On the committer, opens the cached journal once another shard needs it.
    pub async fn open_cached_when_wanted(self: Rc<Self>) {
        self.seat.cached_journal_wanted().await;
        self.open_cached_in_background();
    }

    /// The cached journal, if this shard has opened it.
    pub fn cached_journal(&self) -> Option<&Rc<Journal>> {
        self.lanes.cached.get()
    }

    /// The journal of a lane. The first use of the cached lane opens it in the background, and the durable
    /// journal is returned until then: an acknowledgement may promise more durability than requested, never
    /// less.
    pub fn journal(self: &Rc<Self>, lane: Lane) -> Rc<Journal> {
        if lane == Lane::Cached {
            if let Some(cached) = self.lanes.cached.get() {
                return Rc::clone(cached);
            }
            self.open_cached_in_background();
        }
        match self.lanes.durable.get() {
            Some(durable) => Rc::clone(durable),
            None => panic!("a volume without its journal"),
        }
    }

    fn open_cached_in_background(self: &Rc<Self>) {
        if self.lanes.opening.get() != Opening::NotStarted {
            return;
        }
        self.lanes.opening.set(Opening::Running);
        let volume = Rc::clone(self);
        self.io
            .spawn("journal open", async move {
                match volume.open_journal(Lane::Cached, FirstFile::Now).await {
                    Ok(journal) => drop(volume.lanes.cached.set(journal)),
                    Err(failure) => {
                        tracing::warn!(
                            "Failed to open the journal for durability=os in {}: {failure}. Using \
                             durability=disk instead",
                            volume.dir().display()
                        )
                    }
                }
                volume.lanes.opening.set(Opening::Ended);
                volume.lanes.cached_opened.notify_all();
            })
            .detach();
    }

    /// Waits until the lane's own journal is open, or has failed to open.
    pub async fn open_lane(self: &Rc<Self>, lane: Lane) {
        if lane == Lane::Cached && self.lanes.opening.get() != Opening::Ended {
            let opened = self.lanes.cached_opened.notified();
            self.open_cached_in_background();
            opened.await;
        }
    }

    /// The journals that are open.
    pub fn journals(&self) -> impl Iterator<Item = &Rc<Journal>> {
        self.lanes.durable.get().into_iter().chain(self.lanes.cached.get())
    }

    /// Whether half of the durable journal is in use, so that this shard should flush its oldest records to segments now.
    pub fn needs_flush(&self) -> bool {
        self.lanes.durable.get().is_some_and(|journal| journal.needs_flush())
    }

    /// Whether the durable journal calls for a checkpoint. During a sweep, one frees only what that has synced, so the sweep
    /// requests them until the journal is nearly full.
    pub fn needs_checkpoint(&self) -> bool {
        let needs = |journal: &Rc<Journal>| {
            journal.needs_flush() && (!journal.is_swept() || journal.is_nearly_full())
        };
        self.lanes.durable.get().is_some_and(needs)
    }

    /// Whether a journal is so full that appends would soon have to wait.
    pub fn is_journal_nearly_full(&self) -> bool {
        self.journals().any(|journal| journal.is_nearly_full())
    }
}
