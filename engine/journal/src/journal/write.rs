//! Encodes one commit and writes it to a journal file.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use thalweg_engine_io::bounds::GATHERED_PARTS_MAX;
use thalweg_engine_io::error::{IoFailure, is_no_space};
use thalweg_engine_io::io::{AlignedBuf, PAGE_BYTES};
use thalweg_engine_io::reactor::Io;

use super::appender::JournalSettings;
use super::commit::{self, CommitLink};
use super::file::Lane;
use super::group::Group;
use super::space::Slot;
use crate::bounds::{COMMIT_TIMEOUT_MS, JOURNAL_RETRY_MS};
use crate::disk::Wait;

static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// A commit, padded to whole pages.
pub(super) enum Encoded {
    Copied(Bytes),
    /// Buffers for a vectored write: header and table, the batches in their tail chunks, and padding. The
    /// kernel makes the only copy.
    Gathered(Vec<Bytes>),
}

impl Encoded {
    /// Returns the commit, and its checksum.
    pub fn new(journal: &JournalSettings, follows: CommitLink, group: &Group) -> (Encoded, u32) {
        let (id, entries, padded) = (journal.journal, &group.entries, group.padded_bytes());
        if journal.lane == Lane::Durable || entries.len() + 2 > GATHERED_PARTS_MAX {
            let mut target = AlignedBuf::recycled(padded);
            let header = commit::encode(&mut target, id, follows, entries);
            let crc = if group.is_atomic {
                commit::mark_atomic(&mut target[..header.table_end()])
            } else {
                header.crc
            };
            return (Encoded::Copied(target.freeze().slice(..padded)), crc);
        }
        let mut front = vec![0; commit::front_bytes(entries.len())];
        let crc = commit::encode_front(&mut front, id, follows, entries).crc;
        let mut parts = Vec::with_capacity(entries.len() + 2);
        parts.push(Bytes::from(front));
        parts.extend(entries.iter().map(|entry| entry.bytes.clone()));
        let used: usize = parts.iter().map(Bytes::len).sum();
        parts.push(Bytes::from_static(&ZEROS[..padded - used]));
        (Encoded::Gathered(parts), crc)
    }

    /// Writes the commit, and retries on ENOSPC: a copy-on-write file system (btrfs, ZFS) needs free space
    /// even to overwrite. A retry writes the whole commit, so nothing depends on what the failed write left.
    ///
    /// # Errors
    /// As write(2). ENOSPC only if the journal closes or is fenced meanwhile. It also fails if another program has
    /// unlinked the file, because no recovery would find the commit. The journal itself unlinks only files without needed commits.
    pub async fn write(self, io: Io, journal: Rc<JournalSettings>, slot: Slot) -> io::Result<()> {
        match self.write_once(&journal, &slot).await {
            Err(error) if is_no_space(&error) => {
                Box::pin(self.write_when_there_is_room(&io, &journal, &slot, error)).await?;
            }
            outcome => outcome?,
        }
        slot.file.check_linked()
    }

    async fn write_once(&self, journal: &JournalSettings, slot: &Slot) -> io::Result<()> {
        let (file, position) = (&slot.file, slot.position.get());
        let disk = &journal.disk_space;
        let parts = match self {
            Encoded::Copied(bytes) if journal.lane == Lane::Durable => {
                return disk.timed_write(file.write_at(bytes.clone(), position, true)).await;
            }
            Encoded::Copied(bytes) => std::slice::from_ref(bytes),
            Encoded::Gathered(parts) => parts,
        };
        disk.delays().write(Wait::CachedWrite, file.write_gathered(parts, position)).await
    }

    async fn write_when_there_is_room(
        &self,
        io: &Io,
        journal: &JournalSettings,
        slot: &Slot,
        mut error: io::Error,
    ) -> io::Result<()> {
        let _blocked = journal.disk_space.block_commit();
        journal.queue().set_blocked(true);
        let began = io.now();
        let outcome = loop {
            if !is_no_space(&error) || journal.seat.is_closing() || journal.seat.failure().is_some() {
                // The commit fails, so the disk keeps counting as full.
                journal.disk_space.set_full(true);
                break Err(error);
            }
            if io.now().since(began) >= Duration::from_millis(COMMIT_TIMEOUT_MS) {
                journal.queue().set_stuck(Some(IoFailure::new("commit to", &*slot.path, error)));
            }
            io.sleep(Duration::from_millis(JOURNAL_RETRY_MS)).await;
            match self.write_once(journal, slot).await {
                Ok(()) => break Ok(()),
                Err(again) => error = again,
            }
        };
        journal.queue().set_stuck(None);
        journal.queue().set_blocked(false);
        outcome
    }
}
