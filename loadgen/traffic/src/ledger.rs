//! The ledger: a file that lists the acknowledged records, written as the acknowledgements arrive.
//!
//! Its entries are checksummed, and appended with one `write` per group of responses. A crash of the broker
//! loses none, and a crash of this program at most the last, torn entry. One file may hold several runs.
//!
//! Entry: kind (1 byte), body length (4, big-endian), body, CRC-32C of all before it (4).
//! Kind 1, a run: JSON ([`RunEntry`]).
//! Kind 2, an acknowledgement: run, producer, partition (4 each), first sequence (8), count (4),
//! base offset (8; -1 if the broker only said "duplicate").
//! Kind 3, a transaction that is about to be ended: run, producer (4 each), its number (8), and each of its
//! acknowledgements as in kind 2.
//! Kind 4, its outcome: run, producer (4 each), its number (8), 1 for committed or 0 for aborted (1). A
//! transaction without one may have been either.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::payload::{be_u32, be_u64};

const KIND_RUN: u8 = 1;
const KIND_ACK: u8 = 2;
const KIND_TRANSACTION: u8 = 3;
const KIND_OUTCOME: u8 = 4;
const ACK_BYTES: usize = 32;
const TRANSACTION_HEAD_BYTES: usize = 16;
/// The size limit of an entry. It allows for a run entry, which lists every partition; a larger entry is corrupt.
const BODY_BYTES_MAX: u32 = 64 << 20;

/// One acknowledged batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acked {
    pub producer: u32,
    /// Index over all partitions of the run.
    pub partition: u32,
    pub first_sequence: u64,
    pub count: u32,
    pub base_offset: i64,
}

/// A transaction of one producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionEntry {
    pub producer: u32,
    pub number: u64,
    /// Whether the transaction was committed; `None` if the outcome is unknown.
    pub committed: Option<bool>,
    pub batches: Vec<Acked>,
}

/// Describes the run that the following acknowledgements belong to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunEntry {
    pub run: u32,
    pub record_bytes: usize,
    /// Topic and partition number of each partition index.
    pub partitions: Vec<(String, i32)>,
    /// See [`Traffic::may_abandon_batches`](crate::plan::Traffic::may_abandon_batches).
    #[serde(default)]
    pub may_abandon_batches: bool,
}

/// Why a ledger cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LedgerError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error("{path}: entry at byte {at} is damaged ({what}); the file is corrupt or is not a ledger")]
    Corrupt { path: PathBuf, at: u64, what: &'static str },
}

#[derive(Debug)]
pub struct LedgerWriter {
    file: File,
    run: u32,
}

fn entry(kind: u8, body: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.push(kind);
    out.extend_from_slice(&(body.len() as u32).to_be_bytes());
    out.extend_from_slice(body);
    let crc = crc32c::crc32c(&out[start..]);
    out.extend_from_slice(&crc.to_be_bytes());
}

impl LedgerWriter {
    /// Opens `path` for appending and writes the run's entry. A torn entry from an earlier crash is truncated first.
    pub fn open(path: &Path, run: &RunEntry) -> Result<Self, LedgerError> {
        let failed = |source| LedgerError::Io { path: path.to_path_buf(), source };
        if let Some(torn) =
            path.exists().then(|| read(path)).transpose()?.filter(|found| found.torn_bytes > 0)
        {
            OpenOptions::new()
                .write(true)
                .open(path)
                .and_then(|f| f.set_len(torn.whole_bytes))
                .map_err(failed)?;
        }
        let mut file = OpenOptions::new().create(true).append(true).open(path).map_err(failed)?;
        let body = serde_json::to_vec(run).map_err(|e| failed(e.into()))?;
        let mut out = Vec::with_capacity(body.len() + 9);
        entry(KIND_RUN, &body, &mut out);
        file.write_all(&out).map_err(failed)?;
        Ok(Self { file, run: run.run })
    }

    /// Appends in one write; O_APPEND keeps the entries of several workers apart.
    pub fn append(&self, acked: &[Acked]) -> io::Result<()> {
        let mut out = Vec::with_capacity(acked.len() * (ACK_BYTES + 9));
        for a in acked {
            entry(KIND_ACK, &self.ack(a), &mut out);
        }
        (&self.file).write_all(&out)
    }

    fn ack(&self, a: &Acked) -> [u8; ACK_BYTES] {
        let mut body = [0; ACK_BYTES];
        body[0..4].copy_from_slice(&self.run.to_be_bytes());
        body[4..8].copy_from_slice(&a.producer.to_be_bytes());
        body[8..12].copy_from_slice(&a.partition.to_be_bytes());
        body[12..20].copy_from_slice(&a.first_sequence.to_be_bytes());
        body[20..24].copy_from_slice(&a.count.to_be_bytes());
        body[24..32].copy_from_slice(&a.base_offset.to_be_bytes());
        body
    }

    fn transaction_head(&self, transaction: &TransactionEntry) -> Vec<u8> {
        let mut body = self.run.to_be_bytes().to_vec();
        body.extend(transaction.producer.to_be_bytes());
        body.extend(transaction.number.to_be_bytes());
        body
    }

    /// Records a transaction. Must be called before its EndTxn request is sent.
    pub fn open_transaction(&self, transaction: &TransactionEntry) -> io::Result<()> {
        let mut body = self.transaction_head(transaction);
        transaction.batches.iter().for_each(|a| body.extend(self.ack(a)));
        let mut out = Vec::with_capacity(body.len() + 9);
        entry(KIND_TRANSACTION, &body, &mut out);
        (&self.file).write_all(&out)
    }

    /// Records the transaction's outcome, if it is known.
    pub fn end_transaction(&self, transaction: &TransactionEntry) -> io::Result<()> {
        let Some(committed) = transaction.committed else { return Ok(()) };
        let mut body = self.transaction_head(transaction);
        body.push(u8::from(committed));
        let mut out = Vec::with_capacity(body.len() + 9);
        entry(KIND_OUTCOME, &body, &mut out);
        (&self.file).write_all(&out)
    }
}

/// A ledger read back.
#[derive(Debug, Default)]
pub struct Ledger {
    pub runs: Vec<RunEntry>,
    /// `(run, acknowledgement)` in file order.
    pub acked: Vec<(u32, Acked)>,
    /// `(run, transaction)` in file order.
    pub transactions: Vec<(u32, TransactionEntry)>,
    /// The last transaction of each `(run, producer)`.
    last: HashMap<(u32, u32), usize>,
    /// Bytes up to the end of the last whole entry.
    pub whole_bytes: u64,
    /// Bytes of a torn last entry, 0 normally.
    pub torn_bytes: u64,
}

pub fn read(path: &Path) -> Result<Ledger, LedgerError> {
    let failed = |source| LedgerError::Io { path: path.to_path_buf(), source };
    let file = File::open(path).map_err(failed)?;
    let size = file.metadata().map_err(failed)?.len();
    let mut input = BufReader::with_capacity(1 << 20, file);
    let mut ledger = Ledger::default();
    let mut bytes = Vec::new();
    loop {
        let at = ledger.whole_bytes;
        let corrupt = |what| LedgerError::Corrupt { path: path.to_path_buf(), at, what };
        bytes.clear();
        (&mut input).take(5).read_to_end(&mut bytes).map_err(failed)?;
        // Otherwise any short file would pass for a torn entry, and be truncated.
        if at == 0 && bytes.first().is_some_and(|kind| *kind != KIND_RUN) {
            return Err(corrupt("it does not begin with a run"));
        }
        if bytes.len() < 5 {
            break;
        }
        let length = be_u32(&bytes[1..5]);
        if length > BODY_BYTES_MAX {
            return Err(corrupt("invalid length"));
        }
        (&mut input).take(u64::from(length) + 4).read_to_end(&mut bytes).map_err(failed)?;
        if bytes.len() < 9 + length as usize {
            break;
        }
        let (checked, crc) = bytes.split_at(bytes.len() - 4);
        if crc32c::crc32c(checked) != be_u32(crc) {
            return Err(corrupt("checksum"));
        }
        take_entry(checked[0], &checked[5..], &mut ledger).ok_or_else(|| corrupt("unknown content"))?;
        ledger.whole_bytes += bytes.len() as u64;
    }
    ledger.torn_bytes = size.saturating_sub(ledger.whole_bytes);
    Ok(ledger)
}

fn take_entry(kind: u8, body: &[u8], ledger: &mut Ledger) -> Option<()> {
    match kind {
        KIND_RUN => ledger.runs.push(serde_json::from_slice(body).ok()?),
        KIND_ACK if body.len() == ACK_BYTES => ledger.acked.push((be_u32(&body[0..4]), acked(body))),
        KIND_TRANSACTION if body.len() % ACK_BYTES == TRANSACTION_HEAD_BYTES => {
            let (head, acks) = body.split_at(TRANSACTION_HEAD_BYTES);
            let (run, producer, number) = (be_u32(&head[0..4]), be_u32(&head[4..8]), be_u64(&head[8..16]));
            let batches = acks.as_chunks::<ACK_BYTES>().0.iter().map(|ack| acked(ack)).collect();
            ledger.last.insert((run, producer), ledger.transactions.len());
            ledger.transactions.push((run, TransactionEntry { producer, number, committed: None, batches }));
        }
        KIND_OUTCOME if body.len() == TRANSACTION_HEAD_BYTES + 1 => {
            let last = *ledger.last.get(&(be_u32(&body[0..4]), be_u32(&body[4..8])))?;
            let transaction = &mut ledger.transactions[last].1;
            if transaction.number != be_u64(&body[8..16]) {
                return None;
            }
            transaction.committed = Some(body[TRANSACTION_HEAD_BYTES] != 0);
        }
        _ => return None,
    }
    Some(())
}

/// Decodes an acknowledgement. `body` must be [`ACK_BYTES`] long.
fn acked(body: &[u8]) -> Acked {
    Acked {
        producer: be_u32(&body[4..8]),
        partition: be_u32(&body[8..12]),
        first_sequence: be_u64(&body[12..20]),
        count: be_u32(&body[20..24]),
        base_offset: be_u64(&body[24..32]) as i64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_last_entry_is_distinguished_from_corruption() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger");
        let run = RunEntry {
            run: 7,
            record_bytes: 100,
            partitions: vec![("t".into(), 0)],
            may_abandon_batches: false,
        };
        let one = Acked { producer: 1, partition: 0, first_sequence: 5, count: 3, base_offset: 9 };
        LedgerWriter::open(&path, &run).unwrap().append(&[one, one]).unwrap();
        let whole = std::fs::read(&path).unwrap();
        std::fs::write(&path, &whole[..whole.len() - 3]).unwrap();
        let torn = read(&path).unwrap();
        assert_eq!((torn.acked.len(), torn.torn_bytes > 0), (1, true));
        LedgerWriter::open(&path, &run).unwrap().append(&[one]).unwrap();
        let repaired = read(&path).unwrap();
        assert_eq!((repaired.runs.len(), repaired.acked.len(), repaired.torn_bytes), (2, 2, 0));
        let mut damaged = whole.clone();
        damaged[whole.len() - 20] ^= 1;
        std::fs::write(&path, &damaged).unwrap();
        assert!(matches!(read(&path), Err(LedgerError::Corrupt { .. })));
    }

    #[test]
    fn a_file_that_is_no_ledger_is_left_as_it_is() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let run = RunEntry { run: 7, record_bytes: 100, partitions: Vec::new(), may_abandon_batches: false };
        for content in [&b"42\n"[..], b"\0\0\0\x01\0 a short binary file"] {
            std::fs::write(file.path(), content).unwrap();
            assert!(matches!(LedgerWriter::open(file.path(), &run), Err(LedgerError::Corrupt { .. })));
            assert_eq!(std::fs::read(file.path()).unwrap(), content);
        }
    }

    #[test]
    fn a_transaction_has_an_outcome_once_it_is_known() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger");
        let run = RunEntry {
            run: 7,
            record_bytes: 100,
            partitions: vec![("t".into(), 0)],
            may_abandon_batches: false,
        };
        let batch = Acked { producer: 1, partition: 0, first_sequence: 5, count: 3, base_offset: 9 };
        let transaction =
            |number, committed| TransactionEntry { producer: 1, number, committed, batches: vec![batch; 2] };
        let writer = LedgerWriter::open(&path, &run).unwrap();
        for (number, outcome) in [(1, Some(true)), (2, Some(false)), (3, None)] {
            writer.open_transaction(&transaction(number, None)).unwrap();
            writer.end_transaction(&transaction(number, outcome)).unwrap();
        }
        let expected =
            [(1, Some(true)), (2, Some(false)), (3, None)].map(|(n, outcome)| (7, transaction(n, outcome)));
        assert_eq!(read(&path).unwrap().transactions, expected);
    }
}
