//! Finds and checks the commits in one journal file or spill file.

use std::io;
use std::ops::Range;

use thalweg_engine_io::io::PAGE_BYTES;
use thalweg_engine_journal::bounds::SPILL_COMMIT_BYTES_MAX;
use thalweg_engine_journal::journal::commit;
use thalweg_engine_journal::journal::commit::{CommitFault, CommitHeader, EntryHeader};
use thalweg_engine_journal::journal::scan::OpenedCommit;
use thalweg_protocol::batch::ATTRIBUTES_AT;
use thalweg_protocol::checksum::crc32c;
use uuid::Uuid;

use super::source::Source;

/// A commit whose header and table match their checksum.
pub(super) struct Commit {
    pub header: CommitHeader,
    pub position: u64,
    is_atomic: bool,
    /// The commit's entries, each with the byte range of its payload.
    pub entries: Vec<(EntryHeader, Range<usize>)>,
}

/// A payload that does not match its entry.
pub(super) struct PayloadFault {
    pub why: String,
    /// Whether a single flipped bit explains the mismatch, which rules out a torn write.
    pub is_bit_flip: bool,
}

pub(super) fn commit_at(
    source: &mut Source,
    position: u64,
    journal: Uuid,
) -> io::Result<Result<Commit, CommitFault>> {
    let available = source.len.saturating_sub(position).min(SPILL_COMMIT_BYTES_MAX);
    let header = match commit::decode_header(source.bytes(position, PAGE_BYTES)?, journal, available) {
        Ok(header) => header,
        Err(fault) => return Ok(Err(fault)),
    };
    let table = source.bytes(position, header.table_end())?;
    let opened = OpenedCommit::decode(&header, table);
    Ok(opened.map(|opened| Commit {
        header,
        position,
        is_atomic: commit::is_atomic(table),
        entries: opened.entries,
    }))
}

impl Commit {
    /// Whether the commit is atomic and has an invalid payload. Unless it is attested, recovery then drops all its entries.
    pub fn is_broken_atomic(&self, source: &mut Source) -> io::Result<bool> {
        for placed in self.entries.iter().take_while(|_| self.is_atomic) {
            if self.check(source, placed)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub fn check(
        &self,
        source: &mut Source,
        (entry, range): &(EntryHeader, Range<usize>),
    ) -> io::Result<Option<PayloadFault>> {
        let payload = source.bytes(self.position + range.start as u64, range.len())?;
        let fault = |why| PayloadFault {
            why,
            is_bit_flip: is_bit_flip(payload.get(ATTRIBUTES_AT..).unwrap_or_default(), entry.batch_crc),
        };
        Ok(commit::check_payload(entry, payload).err().map(fault))
    }
}

/// Whether flipping one bit of `bytes` gives them this CRC-32C. The difference of the CRCs depends only on
/// the bit's distance from the end. The last four bytes are excluded, because a torn sector may hold only
/// those.
fn is_bit_flip(bytes: &[u8], crc: u32) -> bool {
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    const IGNORED_BITS: usize = 32;
    let difference = crc32c(bytes) ^ crc;
    let differences =
        std::iter::successors(Some(POLYNOMIAL), |last| Some((last >> 1) ^ ((last & 1) * POLYNOMIAL)));
    differences.take(8 * bytes.len()).skip(IGNORED_BITS).any(|of_bit| of_bit == difference)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_is_distinguished_from_a_torn_write() {
        let bytes: Vec<u8> = (1..=200).collect();
        let crc = crc32c(&bytes);
        for bit in 0..8 * 196 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(is_bit_flip(&flipped, crc), "bit {bit}");
        }
        assert!(!is_bit_flip(&[&bytes[..100], &[0; 100]].concat(), crc) && !is_bit_flip(&bytes, crc));
    }
}
