//! Brings the checkpoints of a crashed log directory up to date with the amendments in its journals, as recovery does.
//!
//! It reports nothing: `journal` reads the same commits afterwards.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::Path;

use thalweg_engine_format::checkpoint::{Amendment, Checkpoint, PartitionCheckpoint};
use thalweg_engine_format::state::LogIdentity;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_journal::journal::commit::decode_amendment;
use thalweg_engine_journal::journal::file::FIRST_COMMIT;
use thalweg_engine_journal::journal::{JournalFileId, Lane};

use super::checkpoints::Checkpoints;
use super::commits::commit_at;
use super::source::Source;

/// What the commits of one shard have. Each amendment comes with whether its commit has an invalid payload.
#[derive(Default)]
struct Found {
    amendments: BTreeMap<(u64, usize), (Amendment, bool)>,
    attested: u64,
}

impl Checkpoints {
    /// `removed` has the logs that the broker has removed. They must not take the place of a later log with their name.
    pub fn amend(&mut self, dir: &Path, files: &[JournalFileId], removed: &HashMap<PartitionId, [u64; 2]>) {
        let Some(base) = self.base.clone().filter(|_| self.is_crash() && !self.is_damaged) else { return };
        let mut shards: BTreeMap<_, Found> = BTreeMap::new();
        for file in files.iter().filter(|file| file.lane == Lane::Durable) {
            let needed =
                self.running.get(&file.shard).map_or(1, |running| running.needed[Lane::Durable.index()]);
            let _reported_later =
                shards.entry(file.shard).or_default().add(&dir.join(file.file_name()), &base, needed);
        }
        for Found { amendments, attested } in shards.into_values() {
            for ((sequence, _), (amendment, is_broken)) in amendments {
                let PartitionCheckpoint { id, name, .. } = &amendment.partition;
                let is_succeeded = removed.contains_key(id)
                    && self.partitions.get(name).is_some_and(|stored| stored.id != *id);
                if !is_succeeded && (!is_broken || sequence <= attested) {
                    self.apply(amendment);
                }
            }
        }
    }

    fn apply(&mut self, amendment: Amendment) {
        let (id, name) = (amendment.partition.id, amendment.partition.name.clone());
        let anchor = self.anchors.entry(id).or_default();
        match self.partitions.get_mut(&name).filter(|stored| stored.id == id) {
            Some(stored) => {
                let mut identity = LogIdentity { anchor: *anchor, ..LogIdentity::default() };
                amendment.apply_to(stored, &mut identity);
                *anchor = identity.anchor;
            }
            None => {
                *anchor = amendment.identity.anchor;
                self.partitions.insert(name, amendment.partition);
            }
        }
    }
}

impl Found {
    fn add(&mut self, path: &Path, base: &Checkpoint, needed: u64) -> io::Result<()> {
        let (mut source, mut position) = (Source::open(path)?, FIRST_COMMIT);
        while position < source.len {
            let Ok(commit) = commit_at(&mut source, position, base.journal)? else {
                position += PAGE_BYTES as u64;
                continue;
            };
            position += commit.header.padded_bytes();
            let id = commit.header.id;
            if id.generation != base.generation || id.sequence < needed {
                continue;
            }
            self.attested = self.attested.max(commit.header.durable_sequence);
            let is_broken = commit.entries.iter().any(|(entry, _)| entry.is_amendment())
                && commit.is_broken_atomic(&mut source)?;
            for (entry, range) in commit.entries.iter().filter(|(entry, _)| entry.is_amendment()) {
                if let Ok(amendment) =
                    decode_amendment(entry, source.bytes(commit.position + range.start as u64, range.len())?)
                {
                    self.amendments.insert((id.sequence, range.start), (amendment, is_broken));
                }
            }
        }
        Ok(())
    }
}
