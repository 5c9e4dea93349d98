//! The entries of one group commit, from any shards. Pure; no I/O.

use thalweg_engine_format::unit::Sequence;
use thalweg_engine_io::io::PAGE_BYTES;

use super::commit::{Entry, used_bytes};
use crate::bounds::{COMMIT_BYTES_MAX, COMMIT_ENTRIES_MAX};

/// Batches that become durable together.
#[derive(Default)]
pub(super) struct Group {
    pub sequence: Sequence,
    pub entries: Vec<Entry>,
    pub payload_bytes: usize,
    /// Whether a crash must leave all of the entries or none.
    pub is_atomic: bool,
    /// The seats that have entries in it.
    pub seats: Vec<usize>,
    /// The further entries that join this group whatever their size, and about how many bytes they have.
    reserved_entries: usize,
    reserved_bytes: usize,
}

impl Group {
    /// A group without entries. If it is written empty, it records that the commits before it are durable.
    pub fn new(sequence: Sequence) -> Group {
        Group { sequence, ..Group::default() }
    }

    /// Whether `entries` batches with a total of `bytes` may join; the first always may.
    pub fn takes(&self, entries: usize, bytes: usize) -> bool {
        let present = self.entries.len() + self.reserved_entries;
        present == 0
            || (present + entries <= COMMIT_ENTRIES_MAX
                && self.payload_bytes + self.reserved_bytes + bytes <= COMMIT_BYTES_MAX)
    }

    pub fn add(&mut self, entry: Entry) {
        self.payload_bytes += entry.bytes.len();
        self.entries.push(entry);
    }

    pub fn reserve_atomic(&mut self, entries: usize, bytes: usize) {
        self.is_atomic = true;
        self.reserved_entries += entries;
        self.reserved_bytes += bytes;
    }

    pub fn release_reserved(&mut self, entries: usize, bytes: usize) {
        self.reserved_entries -= entries;
        self.reserved_bytes = self.reserved_bytes.saturating_sub(bytes);
    }

    /// Whether all reserved entries have arrived.
    pub fn is_complete(&self) -> bool {
        self.reserved_entries == 0
    }

    /// Bytes of the commit on disk.
    pub fn padded_bytes(&self) -> usize {
        used_bytes(self.entries.len(), self.payload_bytes).next_multiple_of(PAGE_BYTES)
    }
}
