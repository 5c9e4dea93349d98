//! The bytes of one commit: header, entry table, payload, padding to whole pages. Pure; no I/O.
//!
//! The checksum covers header and table. Payload bytes are covered by each batch's own CRC-32C, which is
//! stored in the table, and by the table's copy of the fields that the batch CRC leaves out. So writing a
//! commit needs no second pass over its data, and recovery still verifies every byte.
//!
//! The journal id is random per log directory and unknown to clients, so a record whose payload looks like a
//! commit is not mistaken for one.

use std::fmt;

use bytes::{Buf, Bytes};
use thalweg_engine_format::batch::{BatchHeader, StoredBatch};
use thalweg_engine_format::checkpoint::Amendment;
use thalweg_engine_format::unit::Offset;
use thalweg_engine_io::id::PartitionId;
use thalweg_engine_io::io::{AlignedBuf, PAGE_BYTES};
use thalweg_protocol::checksum::{crc32c, crc32c_append};
use uuid::Uuid;

use crate::bounds::{COMMIT_ENTRIES_MAX, COMMITS_IN_FLIGHT_MAX};

/// "THWCOMIT", little-endian.
const MAGIC: u64 = u64::from_le_bytes(*b"THWCOMIT");
/// Versions 2 to 4 have the same layout, and only allow fewer kinds of entries.
const VERSION: u16 = 5;
/// In this version, commits were written one at a time, so each implies that all earlier ones are durable.
const VERSION_ONE_AT_A_TIME: u16 = 1;
/// The byte of the header that has flags. Readers ignore those that they do not know.
const FLAGS_AT: usize = 14;
/// If a crash tears the commit, none of its entries is replayed.
const FLAG_ATOMIC: u8 = 1;
/// Bytes of the commit header; the entry table follows.
pub const HEADER_BYTES: usize = 96;
/// Bytes of one table entry.
pub const ENTRY_BYTES: usize = 48;
/// Where the checksum's coverage starts (right after the checksum itself).
const COVERED_FROM: usize = 12;

/// Identifies a commit within a journal, across restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct CommitId {
    /// Incremented at every start of the broker.
    pub generation: u64,
    /// Contiguous within a journal and generation, from 1.
    pub sequence: u64,
}

impl fmt::Display for CommitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.generation, self.sequence)
    }
}

/// The fixed part of a commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CommitHeader {
    pub journal: Uuid,
    pub id: CommitId,
    /// Checksum of the commit before this one; 0 for the first of a generation.
    pub previous_crc: u32,
    /// This commit's own checksum.
    pub crc: u32,
    pub entries: u32,
    /// When this commit was built, all commits up to this sequence were durable; 0 for none.
    pub durable_sequence: u64,
    /// Bytes used: header, table and payload, without padding.
    pub used_bytes: u64,
}

impl CommitHeader {
    /// Bytes on disk: whole pages.
    pub fn padded_bytes(&self) -> u64 {
        self.used_bytes.next_multiple_of(PAGE_BYTES as u64)
    }

    /// Bytes of header and table.
    pub fn table_end(&self) -> usize {
        HEADER_BYTES + self.entries as usize * ENTRY_BYTES
    }
}

/// The header fields that link a commit to the previous ones.
#[derive(Clone, Copy, Debug)]
pub struct CommitLink {
    pub id: CommitId,
    /// See [`CommitHeader::previous_crc`] and [`CommitHeader::durable_sequence`].
    pub previous_crc: u32,
    pub durable_sequence: u64,
}

/// One batch or amendment in a commit's table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryHeader {
    pub partition: PartitionId,
    pub payload_bytes: u32,
    pub base_offset: i64,
    pub last_offset_delta: i32,
    pub leader_epoch: i32,
    /// The batch's own checksum, or that of a whole amendment.
    pub batch_crc: u32,
    /// See [`Entry::gap`].
    pub gap: u32,
}

impl EntryHeader {
    pub fn base(&self) -> Offset {
        Offset::new(self.base_offset)
    }

    pub fn last(&self) -> Offset {
        Offset::new(self.last_offset())
    }

    /// Whether the payload is an [`Amendment`]. Its offsets lie below those of every log.
    pub fn is_amendment(&self) -> bool {
        self.base_offset == Amendment::BASE_OFFSET
    }

    pub fn last_offset(&self) -> i64 {
        self.base_offset + i64::from(self.last_offset_delta)
    }
}

/// Why bytes are not a commit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommitFault {
    /// There is no commit of this journal at this position.
    Absent,
    /// The bytes start like a commit, but are inconsistent.
    Damaged(String),
}

/// A batch or an amendment for a commit. A batch already has its base offset and leader epoch.
#[derive(Clone, Debug)]
pub struct Entry {
    pub partition: PartitionId,
    pub bytes: Bytes,
    /// The number of offsets between the log end and the batch. A follower gets such gaps from a compacted
    /// log of its leader.
    pub gap: u32,
}

/// Bytes that a commit of these entries takes, without padding.
pub fn used_bytes(entries: usize, payload_bytes: usize) -> usize {
    HEADER_BYTES + entries * ENTRY_BYTES + payload_bytes
}

/// Encodes a commit into `target` (at least `used_bytes` rounded up to pages; the padding is
/// zeroed) and returns its header.
///
/// # Panics
/// If `target` is too small or an entry is not a batch. Both are bugs; input cannot cause them.
pub fn encode(
    target: &mut AlignedBuf,
    journal: Uuid,
    follows: CommitLink,
    entries: &[Entry],
) -> CommitHeader {
    let mut at = front_bytes(entries.len());
    let header = encode_front(&mut target[..at], journal, follows, entries);
    for entry in entries {
        target.copy_non_temporal(at, &entry.bytes);
        at += entry.bytes.len();
    }
    target[at..at.next_multiple_of(PAGE_BYTES)].fill(0);
    header
}

/// Bytes of header and table.
pub fn front_bytes(entries: usize) -> usize {
    HEADER_BYTES + entries * ENTRY_BYTES
}

/// Encodes a commit's header and table into `table`, which is [`front_bytes`] long. The caller writes the
/// entries' bytes after it.
///
/// # Panics
/// If an entry is not a batch. That is a bug; input cannot cause it.
pub fn encode_front(table: &mut [u8], journal: Uuid, follows: CommitLink, entries: &[Entry]) -> CommitHeader {
    let CommitLink { id, previous_crc, durable_sequence } = follows;
    let payload_bytes = entries.iter().map(|entry| entry.bytes.len()).sum();
    let used = used_bytes(entries.len(), payload_bytes);
    for (entry, slot) in entries.iter().zip(table[HEADER_BYTES..].as_chunks_mut().0) {
        encode_entry(slot, entry);
    }
    let count = u32::try_from(entries.len()).unwrap_or(u32::MAX);
    table[..HEADER_BYTES].copy_from_slice(&encode_header(VERSION, journal, follows, count, used as u64));
    let crc = crc32c(&table[COVERED_FROM..]);
    table[8..12].copy_from_slice(&crc.to_le_bytes());
    CommitHeader { journal, id, previous_crc, crc, entries: count, durable_sequence, used_bytes: used as u64 }
}

/// Flags an encoded commit as atomic, and returns its new checksum. `table` is its header and its entry table.
pub(super) fn mark_atomic(table: &mut [u8]) -> u32 {
    table[FLAGS_AT] |= FLAG_ATOMIC;
    let crc = crc32c(&table[COVERED_FROM..]);
    table[8..12].copy_from_slice(&crc.to_le_bytes());
    crc
}

pub fn is_atomic(commit: &[u8]) -> bool {
    commit.get(FLAGS_AT).is_some_and(|flags| flags & FLAG_ATOMIC != 0)
}

/// Encodes a commit header without its checksum.
fn encode_header(
    version: u16,
    journal: Uuid,
    follows: CommitLink,
    entries: u32,
    used_bytes: u64,
) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[0..8].copy_from_slice(&MAGIC.to_le_bytes());
    header[12..14].copy_from_slice(&version.to_le_bytes());
    header[16..32].copy_from_slice(journal.as_bytes());
    header[32..40].copy_from_slice(&follows.id.generation.to_le_bytes());
    header[40..48].copy_from_slice(&follows.id.sequence.to_le_bytes());
    header[48..52].copy_from_slice(&follows.previous_crc.to_le_bytes());
    header[52..56].copy_from_slice(&entries.to_le_bytes());
    header[56..64].copy_from_slice(&used_bytes.to_le_bytes());
    header[64..72].copy_from_slice(&follows.durable_sequence.to_le_bytes());
    header
}

/// Rebuilds the header of a commit whose other parts are intact. The fields follow from the adjacent commits
/// and the entry table, and are verified against `crc`, the checksum that the next commit has stored. None if
/// no candidate matches.
pub fn rebuild_header(
    bytes: &[u8],
    journal: Uuid,
    id: CommitId,
    previous_crc: u32,
    crc: u32,
) -> Option<[u8; HEADER_BYTES]> {
    let mut used_bytes = HEADER_BYTES as u64;
    for entries in 0..=COMMIT_ENTRIES_MAX {
        let table = bytes.get(HEADER_BYTES..HEADER_BYTES + entries * ENTRY_BYTES)?;
        if let (Some(first), Some(last)) = (table.get(..ENTRY_BYTES), table.rchunks_exact(ENTRY_BYTES).next())
        {
            let payload_bytes = decode_entry(last).payload_bytes;
            used_bytes += ENTRY_BYTES as u64 + u64::from(payload_bytes);
            // The table has ended. Going on would checksum ever longer parts of a payload that repeats one byte.
            if payload_bytes == 0 || used_bytes > bytes.len() as u64 {
                return None;
            }
            let payload = bytes.get(HEADER_BYTES + table.len()..)?;
            if !payload.starts_with(&decode_entry(first).base_offset.to_be_bytes()) {
                continue;
            }
        }
        for (version, flags) in
            (VERSION_ONE_AT_A_TIME + 1..=VERSION).flat_map(|it| [(it, 0), (it, FLAG_ATOMIC)])
        {
            for in_flight in 1..=COMMITS_IN_FLIGHT_MAX as u64 {
                let follows =
                    CommitLink { id, previous_crc, durable_sequence: id.sequence.saturating_sub(in_flight) };
                let count = u32::try_from(entries).unwrap_or(u32::MAX);
                let mut header = encode_header(version, journal, follows, count, used_bytes);
                header[FLAGS_AT] = flags;
                if crc32c_append(crc32c(&header[COVERED_FROM..]), table) == crc {
                    header[8..12].copy_from_slice(&crc.to_le_bytes());
                    return Some(header);
                }
            }
        }
    }
    None
}

fn encode_entry(slot: &mut [u8; ENTRY_BYTES], entry: &Entry) {
    let (base_offset, last_offset_delta, leader_epoch, crc) = match BatchHeader::decode(&entry.bytes) {
        _ if Amendment::is_in(&entry.bytes) => (Amendment::BASE_OFFSET, 0, 0, crc32c(&entry.bytes)),
        Ok(batch) => (
            batch.base_offset.get(),
            (batch.last_offset - batch.base_offset) as i32,
            batch.leader_epoch,
            batch.crc,
        ),
        Err(_) => panic!("a journal entry that is not a batch"),
    };
    slot[0..16].copy_from_slice(entry.partition.topic.as_bytes());
    slot[16..20].copy_from_slice(&entry.partition.index.to_le_bytes());
    slot[20..24].copy_from_slice(&u32::try_from(entry.bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    slot[24..32].copy_from_slice(&base_offset.to_le_bytes());
    slot[32..36].copy_from_slice(&last_offset_delta.to_le_bytes());
    slot[36..40].copy_from_slice(&leader_epoch.to_le_bytes());
    slot[40..44].copy_from_slice(&crc.to_le_bytes());
    slot[44..48].copy_from_slice(&entry.gap.to_le_bytes());
}

/// Decodes a commit's header. `available` is the number of journal bytes from the commit's start, and is the
/// only bound on a damaged length field. The checksum is not checked here: see [`decode_table`].
///
/// # Errors
/// [`CommitFault::Absent`] if the magic number or the journal id does not match.
pub fn decode_header(bytes: &[u8], journal: Uuid, available: u64) -> Result<CommitHeader, CommitFault> {
    let Some(header) = bytes.first_chunk::<HEADER_BYTES>() else { return Err(CommitFault::Absent) };
    if (&header[0..]).get_u64_le() != MAGIC || header[16..32] != *journal.as_bytes() {
        return Err(CommitFault::Absent);
    }
    let version = u16::from_le_bytes([header[12], header[13]]);
    if !(VERSION_ONE_AT_A_TIME..=VERSION).contains(&version) {
        return Err(CommitFault::Damaged(format!(
            "unsupported commit version {version} (supported: {VERSION_ONE_AT_A_TIME} to {VERSION})"
        )));
    }
    let id = CommitId { generation: (&header[32..]).get_u64_le(), sequence: (&header[40..]).get_u64_le() };
    let is_one_at_a_time = version == VERSION_ONE_AT_A_TIME;
    let durable_sequence =
        if is_one_at_a_time { id.sequence.saturating_sub(1) } else { (&header[64..]).get_u64_le() };
    let decoded = CommitHeader {
        journal,
        id,
        durable_sequence,
        previous_crc: (&header[48..]).get_u32_le(),
        crc: (&header[8..]).get_u32_le(),
        entries: (&header[52..]).get_u32_le(),
        used_bytes: (&header[56..]).get_u64_le(),
    };
    let table_end = HEADER_BYTES as u64 + u64::from(decoded.entries) * ENTRY_BYTES as u64;
    if decoded.used_bytes < table_end || decoded.used_bytes > available {
        return Err(CommitFault::Damaged(format!(
            "commit {} declares {} bytes and {} entries, but only {available} bytes are left",
            decoded.id, decoded.used_bytes, decoded.entries
        )));
    }
    Ok(decoded)
}

/// Whether a page that [`decode_header`] rejected is the remnant of a commit of this journal: its magic
/// number or journal id is intact.
pub fn is_remnant(page: &[u8], journal: Uuid) -> bool {
    page.first_chunk::<HEADER_BYTES>()
        .is_some_and(|header| (&header[0..]).get_u64_le() == MAGIC || header[16..32] == *journal.as_bytes())
}

/// Checks the checksum and reads the table. `bytes` must reach to `header.table_end()`.
///
/// # Errors
/// [`CommitFault::Damaged`] when header or table do not match their checksum.
pub fn decode_table(header: &CommitHeader, bytes: &[u8]) -> Result<Vec<EntryHeader>, CommitFault> {
    let CommitHeader { id, crc: expected, .. } = *header;
    let damaged = |what| Err(CommitFault::Damaged(what));
    let Some(table) = bytes.get(..header.table_end()) else {
        return damaged(format!("commit {id} ends inside its entry table"));
    };
    let crc = crc32c(&table[COVERED_FROM..]);
    if crc != expected {
        return damaged(format!("commit {id}: checksum {crc:#010x}, expected {expected:#010x}"));
    }
    let entries: Vec<EntryHeader> =
        table[HEADER_BYTES..].as_chunks::<ENTRY_BYTES>().0.iter().map(|slot| decode_entry(slot)).collect();
    let payload: u64 = entries.iter().map(|entry| u64::from(entry.payload_bytes)).sum();
    if header.table_end() as u64 + payload != header.used_bytes {
        return damaged(format!("commit {id}: the entry sizes do not add up to the commit length"));
    }
    Ok(entries)
}

fn decode_entry(mut slot: &[u8]) -> EntryHeader {
    EntryHeader {
        partition: PartitionId { topic: Uuid::from_u128(slot.get_u128()), index: slot.get_i32_le() },
        payload_bytes: slot.get_u32_le(),
        base_offset: slot.get_i64_le(),
        last_offset_delta: slot.get_i32_le(),
        leader_epoch: slot.get_i32_le(),
        batch_crc: slot.get_u32_le(),
        gap: slot.get_u32_le(),
    }
}

/// Verifies every byte of one payload against its table entry.
///
/// # Errors
/// A description of the mismatch.
pub fn check_payload(entry: &EntryHeader, payload: &[u8]) -> Result<(), String> {
    if entry.is_amendment() {
        return decode_amendment(entry, payload).map(drop);
    }
    let entry_bytes = payload.len();
    let batch = StoredBatch::first(payload)
        .map_err(|what| format!("invalid batch: {what}"))?
        .ok_or_else(|| format!("invalid batch: longer than its journal entry of {entry_bytes} bytes"))?;
    if batch.bytes.len() != entry_bytes {
        return Err(format!(
            "batch has {} bytes, but its journal entry has {entry_bytes}",
            batch.bytes.len()
        ));
    }
    let BatchHeader { base_offset, last_offset, leader_epoch, crc, .. } = batch.header;
    let stored = (base_offset, last_offset, leader_epoch, crc);
    let expected = (entry.base(), entry.last(), entry.leader_epoch, entry.batch_crc);
    if stored != expected {
        return Err(format!("batch header {stored:?} does not match the commit's entry {expected:?}"));
    }
    if !batch.has_valid_crc() {
        return Err(format!("batch CRC does not match {:#010x}", entry.batch_crc));
    }
    Ok(())
}

/// Verifies and decodes the payload of an entry that [is an amendment](EntryHeader::is_amendment).
///
/// # Errors
/// A description of the fault.
pub fn decode_amendment(entry: &EntryHeader, payload: &[u8]) -> Result<Amendment, String> {
    let amendment =
        Amendment::decode(payload).map_err(|fault| format!("invalid checkpoint amendment at {fault}"))?;
    // A torn commit may keep the payload that an earlier one had at this position.
    if crc32c(payload) != entry.batch_crc || amendment.partition.id != entry.partition {
        return Err("the checkpoint amendment does not match the commit's entry".to_owned());
    }
    Ok(amendment)
}

#[cfg(test)]
mod tests {
    use thalweg_protocol::batch::{self, BatchBuilder, stamp};
    use thalweg_protocol::message_set::{Message, push_message};

    use super::*;

    fn entry(index: i32, base_offset: i64) -> Entry {
        let mut bytes = BatchBuilder::new().record(17, Some(b"key"), Some(b"value")).build();
        stamp(&mut bytes, base_offset, 3);
        Entry { partition: PartitionId { topic: Uuid::from_u128(9), index }, bytes: bytes.into(), gap: 0 }
    }

    fn encoded(entries: &[Entry]) -> (AlignedBuf, CommitHeader, Uuid) {
        let journal = Uuid::from_u128(77);
        let mut target = AlignedBuf::zeroed(2 * PAGE_BYTES);
        let id = CommitId { generation: 4, sequence: 9 };
        let follows = CommitLink { id, previous_crc: 0xABCD, durable_sequence: 7 };
        let header = encode(&mut target, journal, follows, entries);
        (target, header, journal)
    }

    #[test]
    fn a_commit_round_trips() {
        let entries = [entry(0, 5), entry(1, 1_000_000_000_000)];
        let (bytes, header, journal) = encoded(&entries);
        let decoded = decode_header(&bytes, journal, bytes.len() as u64).unwrap();
        assert_eq!(decoded, header);
        let table = decode_table(&decoded, &bytes).unwrap();
        assert_eq!(table[1].base_offset, 1_000_000_000_000);
        let mut at = decoded.table_end();
        for (entry, slot) in entries.iter().zip(&table) {
            let payload = &bytes[at..at + slot.payload_bytes as usize];
            assert_eq!(payload, &entry.bytes[..]);
            check_payload(slot, payload).unwrap();
            at += payload.len();
        }
    }

    /// A follower stores messages in the format that its leader has.
    #[test]
    fn messages_of_formats_0_and_1_can_be_journal_entries() {
        for format in [0, 1] {
            let mut bytes = Vec::new();
            let message = Message {
                offset: 7,
                format,
                codec: Some(batch::Codec::None),
                timestamp_type: batch::TimestampType::CreateTime,
                timestamp: if format == 0 { batch::NO_TIMESTAMP } else { 17 },
                key: None,
                value: Some(b"value"),
            };
            push_message(&mut bytes, &message);
            let old = Entry { bytes: bytes.into(), gap: 2, ..entry(0, 0) };
            let (stored, header, journal) = encoded(&[old.clone(), entry(1, 6)]);
            let table = decode_table(&header, &stored).unwrap();
            let at = header.table_end();
            assert_eq!((table[0].base_offset, table[0].last_offset(), table[0].gap), (7, 7, 2));
            check_payload(&table[0], &stored[at..at + old.bytes.len()]).unwrap();
            let mut damaged = old.bytes.to_vec();
            *damaged.last_mut().unwrap() ^= 1;
            check_payload(&table[0], &damaged).unwrap_err();
            let rebuilt = rebuild_header(&stored, journal, header.id, header.previous_crc, header.crc);
            assert_eq!(rebuilt.unwrap(), stored[..HEADER_BYTES]);
        }
    }

    #[test]
    fn commits_have_version_5_and_older_headers_are_still_rebuilt() {
        let (mut stored, header, journal) = encoded(&[entry(0, 5)]);
        assert_eq!(stored[12..14], [5, 0]);
        for version in 2..=4 {
            stored[12] = version;
            let crc = crc32c(&stored[COVERED_FROM..header.table_end()]);
            let rebuilt = rebuild_header(&stored, journal, header.id, header.previous_crc, crc).unwrap();
            assert_eq!(rebuilt[COVERED_FROM..], stored[COVERED_FROM..HEADER_BYTES]);
        }
    }

    #[test]
    fn an_empty_commit_is_one_page() {
        let (bytes, header, journal) = encoded(&[]);
        assert_eq!(header.padded_bytes(), PAGE_BYTES as u64);
        let decoded = decode_header(&bytes, journal, 4096).unwrap();
        assert!(decode_table(&decoded, &bytes).unwrap().is_empty());
    }

    #[test]
    fn a_commit_with_another_journal_id_is_ignored() {
        let (bytes, _, _) = encoded(&[entry(0, 0)]);
        assert_eq!(decode_header(&bytes, Uuid::from_u128(78), 8192), Err(CommitFault::Absent));
    }

    #[test]
    fn no_flipped_bit_goes_unnoticed() {
        let (bytes, header, journal) = encoded(&[entry(0, 5), entry(1, 6)]);
        for bit in 0..header.used_bytes as usize * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(!survives(&damaged, journal), "bit {bit} flipped unnoticed");
        }
    }

    fn survives(bytes: &[u8], journal: Uuid) -> bool {
        let Ok(header) = decode_header(bytes, journal, bytes.len() as u64) else { return false };
        let Ok(table) = decode_table(&header, bytes) else { return false };
        let mut at = header.table_end();
        table.iter().all(|slot| {
            let payload = &bytes[at..at + slot.payload_bytes as usize];
            at += payload.len();
            check_payload(slot, payload).is_ok()
        })
    }
}
