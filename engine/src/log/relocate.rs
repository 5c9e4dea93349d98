//! The moment in which a log changes its directory.
//!
//! Appends are held up, everything that was appended is brought into the copy and synced, and the copy
//! says of itself that it is whole. Then the log's directory is renamed to be deleted: that one step
//! decides. A start that finds a whole copy and no live directory gives the copy its name, and so does
//! this process at once. As nothing is appended in between, either directory has all that was
//! acknowledged whenever the power goes.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use super::segment::Phase;
use super::tail::Chunk;
use super::unsynced::Unsynced;
use super::{Goal, Log, Place, Status};
use crate::bounds::RELOCATION_PATIENCE_MS;
use crate::checkpoint::{Checkpoint, PartitionCheckpoint};
use crate::error::{AppendError, Corruption, IoFailure};
use crate::format::names::{DirectoryStage, PartitionDirectory};
use crate::io::PAGE_BYTES;
use crate::relocation::{Copy, Relocation, RelocationError};
use crate::volume::Volume;

/// A segment, as far as its file has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WrittenSegment {
    pub base_offset: i64,
    pub bytes: u64,
    /// Nothing is added to it any more, and its indexes are there.
    pub is_closed: bool,
}

impl Log {
    /// Where the partition is being moved to, if it is.
    pub fn relocation(&self) -> Option<Rc<Relocation>> {
        self.relocation.borrow().clone()
    }

    pub(crate) fn set_relocation(&self, relocation: Option<Rc<Relocation>>) {
        self.relocation.replace(relocation);
    }

    pub(crate) fn has_segment(&self, base_offset: i64) -> bool {
        self.state.borrow_mut().segment_mut(base_offset).is_some()
    }

    /// The segments that have a file.
    pub(crate) fn written_segments(&self) -> Vec<WrittenSegment> {
        let state = self.state.borrow();
        let written = |segment: &super::Segment| WrittenSegment {
            base_offset: segment.base_offset,
            bytes: state.written_bytes(segment.base_offset, segment.bytes),
            is_closed: segment.phase == Phase::Closed,
        };
        state.segments.iter().filter(|segment| segment.created).map(written).collect()
    }

    /// Waits while files are being replaced, unless that failed half-way.
    pub(crate) async fn unless_replacing(&self) {
        while self.replacing.get() && self.half_replaced.borrow().is_none() {
            self.replaced.notified().await;
        }
    }

    /// Why its files are not read until the next start, if that is so.
    pub(crate) fn half_replaced(&self) -> Option<Corruption> {
        self.half_replaced.borrow().clone()
    }

    /// Brings what is committed into the files.
    pub(crate) async fn settle_files(self: &Rc<Self>) -> Result<(), IoFailure> {
        self.flush(Goal::Committed).await.map(drop)
    }

    /// Puts the copy in the log's place. Durable when it returns; false if the log did not come to rest in
    /// time: appends go on, and it may be tried again.
    ///
    /// # Errors
    /// The failed step. The log goes on where it was, except after [`RelocationError::Undecided`]: then it
    /// takes no appends until a start.
    pub(crate) async fn hand_over(
        self: &Rc<Self>,
        copy: &mut Copy,
        relocation: &Relocation,
        head: &Checkpoint,
    ) -> Result<bool, RelocationError> {
        let source = self.volume();
        // What a checkpoint of the old directory says of the log would be of the new one.
        let _unchecked = source.checkpointing.acquire(1).await;
        let patience = Duration::from_millis(RELOCATION_PATIENCE_MS);
        let Ok(_turn) = self.io.timeout(patience, self.placing.acquire(1)).await else { return Ok(false) };
        match self.io.timeout(patience, self.wait_committed(self.end() - 1)).await {
            Ok(Ok(())) => (),
            Ok(Err(AppendError::Io(failure))) => return Err(failure.into()),
            Ok(Err(_)) | Err(_) => return Ok(false),
        }
        self.settle_files().await?;
        let _files = self.flushing.acquire(1).await;
        let _indexes = self.indexing.acquire(1).await;
        if !self.is_at_rest() {
            return Ok(false);
        }
        relocation.check(self)?;
        // From here on nothing is deleted or read from the files, either, and the move cannot be called off.
        self.replacing.set(true);
        // Who was reading reads again: a file may be gone under it.
        self.renew_content();
        let outcome = self.change_place(copy, relocation, head, &source).await;
        self.replacing.set(false);
        self.replaced.notify_all();
        outcome.map(|()| true)
    }

    fn is_at_rest(&self) -> bool {
        let state = self.state.borrow();
        let is_written =
            state.reach.written().offset == state.reach.end() && state.reach.committed() == state.reach.end();
        is_written && matches!(state.status, Status::Open) && !self.replacing.get()
    }

    async fn change_place(
        &self,
        copy: &mut Copy,
        relocation: &Relocation,
        head: &Checkpoint,
        source: &Rc<Volume>,
    ) -> Result<(), RelocationError> {
        copy.hurry();
        copy.follow(self).await?;
        copy.copy_open_indexes(self).await?;
        let live = self.free_name_in(&relocation.target).await?;
        copy.complete(self.on_arrival(), head).await?;
        let away = self.leave(source).await?;
        let directory = self.arrive(relocation, live, source, &away).await?;
        self.settle_in(Place::new(directory, Rc::clone(&relocation.target)));
        Ok(())
    }

    /// What is to be known of the log in its new directory.
    fn on_arrival(&self) -> PartitionCheckpoint {
        let written = self.state.borrow().reach.written();
        let now = PartitionCheckpoint::up_to(self, written);
        // Another journal.
        PartitionCheckpoint { moves: now.moves + 1, cut_below: [0, 0], ..now }
    }

    /// The partition's directory there. What is left of a topic that was deleted may lie in the way.
    async fn free_name_in(&self, target: &Volume) -> Result<PathBuf, IoFailure> {
        let live = target.dir().join(self.name.to_string());
        let entries = self.io.list_dir(target.dir()).await;
        let entries = entries.map_err(|error| IoFailure::new("list", target.dir(), error))?;
        match entries.iter().any(|entry| live.ends_with(&entry.name)) {
            true => Err(IoFailure::new("rename the copy to", live, std::io::ErrorKind::AlreadyExists.into())),
            false => Ok(live),
        }
    }

    /// The deciding step: the old directory is not the partition's any more. Returns its new name.
    async fn leave(&self, source: &Volume) -> Result<PathBuf, RelocationError> {
        self.leave_tombstone().await.inspect_err(|failure| source.fence(failure.clone()))?;
        let here = self.directory();
        let away = self.directory_in(source, DirectoryStage::Delete(self.new_id()));
        if let Err(error) = self.io.rename(&here, &away).await {
            let failure = IoFailure::new("rename", &here, error);
            if failure.is_no_space() {
                return Err(failure.into());
            }
            source.fence(failure.clone());
            return Err(RelocationError::Undecided(failure));
        }
        if let Err(error) = self.io.sync_dir(source.dir()).await {
            let failure = IoFailure::new("sync", source.dir(), error);
            source.fence(failure.clone());
            // For its readers, until the start that decides.
            let _ = self.io.rename(&away, &here).await;
            return Err(RelocationError::Undecided(failure));
        }
        Ok(away)
    }

    /// Gives the copy the partition's name, and removes the original, which is at `away`. Where the copy's
    /// disk does not take the name, the original gets its own back.
    async fn arrive(
        &self,
        relocation: &Relocation,
        live: PathBuf,
        source: &Volume,
        away: &Path,
    ) -> Result<PathBuf, RelocationError> {
        let target = &relocation.target;
        if let Err(error) = self.io.rename(&relocation.directory, &live).await {
            let failure = IoFailure::new("rename", &relocation.directory, error);
            target.fence(failure.clone());
            if self.free_name_in(target).await.is_err_and(|error| is_taken(&error)) {
                // It took effect all the same.
                return Ok(live);
            }
            let back = self.io.rename(away, &self.directory()).await;
            if let Err(error) = back.and(self.io.sync_dir(source.dir()).await) {
                source.fence(IoFailure::new("rename", away, error));
                return Err(RelocationError::Undecided(failure));
            }
            return Err(failure.into());
        }
        if let Err(error) = self.io.sync_dir(target.dir()).await {
            // The original goes at the next start.
            target.fence(IoFailure::new("sync", target.dir(), error));
            return Ok(live);
        }
        let (discarder, away) = (source.discarder.clone(), away.to_path_buf());
        self.io
            .spawn("partition removal", async move { super::purge_slowly(&discarder, &away).await })
            .detach();
        Ok(live)
    }

    fn settle_in(&self, place: Place) {
        let (source, target) = (self.volume(), Rc::clone(&place.volume));
        source.forget_files(&self.directory());
        self.place.replace(place);
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        let held = state.tail.chunks().iter().map(Chunk::capacity).sum();
        source.tails.hand_over(held, &target.tails);
        // The copy is synced, and says so itself until a checkpoint of the directory does.
        state.reach.settle();
        state.retired.clear();
        state.unsynced = Unsynced::default();
        state.true_sized = Some(state.active().base_offset);
        state.leads = false;
        state.cut_below = [0, 0];
        state.direct.stop();
        state.moves += 1;
        for segment in state.segments.iter_mut().filter(|segment| segment.phase != Phase::Closed) {
            segment.allocated = segment.bytes.next_multiple_of(PAGE_BYTES as u64);
        }
        // A closed segment's index may have been rebuilt since it was copied.
        let first_open = state.open_segments().first().map_or(i64::MAX, |segment| segment.base_offset);
        state.stored_indexes.retain(|base_offset, _| *base_offset >= first_open);
        drop(guard);
        self.renew_content();
        source.checkpoint_stale.set(true);
        target.checkpoint_stale.set(true);
        // Until then, only a file in the partition's own directory says what it has.
        target.checkpoint_wanted.notify_one();
    }

    /// This partition's directory in a volume, at a stage of its life.
    pub(crate) fn directory_in(&self, volume: &Volume, stage: DirectoryStage) -> PathBuf {
        let live = PartitionDirectory::live(&self.name.topic, self.name.partition);
        volume.dir().join(PartitionDirectory { stage, ..live }.directory_name())
    }

    /// An id that makes a directory's name unique.
    pub(crate) fn new_id(&self) -> uuid::Uuid {
        uuid::Uuid::from_u64_pair(self.io.random(), self.io.random())
    }
}

fn is_taken(failure: &IoFailure) -> bool {
    failure.source.kind() == std::io::ErrorKind::AlreadyExists
}
