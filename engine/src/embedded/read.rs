//! Decodes a log's batches into records, with the result that a Kafka consumer with `read_committed` gets. It runs on the
//! log's shard.

use std::borrow::Cow;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use thalweg_engine_core::error::{Corruption, ReadError};
use thalweg_engine_core::format::transaction_index::AbortedTransaction;
use thalweg_engine_core::log::{Isolation, Log, ReadRequest, decompress, first_batch};
use thalweg_engine_core::reactor::Io;
use thalweg_engine_core::unit::Offset;
use thalweg_protocol::batch::{self, BatchView, Codec, TimestampType};

use super::{Error, Header, Records, StoredRecord};

/// Reads from `offset` until it has records or reaches the end of the log.
pub(super) async fn read(log: &Rc<Log>, offset: u64, max_bytes: usize) -> Result<Records, Error> {
    let compacted_below = log.with_state(|state| state.cleaned());
    let mut reader = Reader {
        io: log.io(),
        records: Vec::new(),
        next: signed(offset),
        compacted_below,
        bytes_left: max_bytes,
    };
    loop {
        let from = reader.next;
        let request = ReadRequest { offset: from.get(), max_bytes, at_least_one: true, once: false };
        let slice = log.read_isolated(request, Isolation::Committed).await;
        let slice = slice.map_err(|error| error_at(offset, error))?;
        if slice.total_bytes == 0 {
            // Compaction may have removed the last records.
            reader.next = from.max(Offset::new(slice.next_offset));
            if from >= log.last_stable_offset() {
                check_no_open_transaction(log)?;
            }
            break;
        }
        // Copy the batches, so that a record which the caller keeps does not hold a chunk of the cache.
        let stored = Bytes::from(slice.bytes.concat());
        let decoded = reader.decode(stored, &log.aborted_in(from..Offset::new(slice.next_offset))).await;
        match decoded {
            // Return the records before an invalid batch. The next read reports the error.
            _ if !reader.records.is_empty() => break,
            Err(what) => return Err(undecodable(log.directory(), reader.next, &what)),
            Ok(()) => reader.next = reader.next.max(Offset::new(slice.next_offset)),
        }
        log.io().yield_now().await;
    }
    Ok(Records { records: reader.records, next_offset: unsigned(reader.next) })
}

/// Converts a caller's offset. One that is too large stays beyond the end of every log.
pub(super) fn signed(offset: u64) -> Offset {
    i64::try_from(offset).map_or(Offset::MAX, Offset::new)
}

/// An offset of a log, which is never negative, as the library's interface has it.
pub(super) fn unsigned(offset: Offset) -> u64 {
    offset.get().cast_unsigned()
}

/// Fails if a transaction is open. Nothing in this process can end it, so records after its start never become readable.
pub(super) fn check_no_open_transaction(log: &Log) -> Result<(), Error> {
    match log.last_stable_offset().get() {
        stable if stable < log.high_watermark().get() => Err(Error::OpenTransaction(stable.cast_unsigned())),
        _ => Ok(()),
    }
}

pub(super) fn error_at(offset: u64, error: ReadError) -> Error {
    match error {
        ReadError::OutOfRange { log_start, high_watermark } => Error::OutOfRange {
            offset,
            start: log_start.cast_unsigned(),
            end: high_watermark.cast_unsigned(),
        },
        ReadError::Io(failure) => Error::Io(failure),
        ReadError::Corrupt(corruption) => Error::of_corruption(corruption),
        ReadError::Removed => Error::Deleted,
        ReadError::NoMemory { bytes, available } => Error::Unusable(format!(
            "not enough memory to read an append of {bytes} bytes ({available} are available)"
        )),
    }
}

/// Why a read cannot continue.
pub(super) enum Undecodable {
    Invalid(String),
    /// The records below this offset are missing, and compaction cannot have removed them.
    MissingUpTo(Offset),
}

impl From<String> for Undecodable {
    fn from(what: String) -> Undecodable {
        Undecodable::Invalid(what)
    }
}

pub(super) fn undecodable(directory: PathBuf, offset: Offset, why: &Undecodable) -> Error {
    let what = match why {
        Undecodable::Invalid(what) => format!("the batch at offset {offset} cannot be decoded: {what}"),
        Undecodable::MissingUpTo(next) => format!(
            "the records from offset {offset} to {} are missing. Close the engine and put their segment file back, or read on from \
             offset {next}",
            *next - 1
        ),
    };
    Error::Corrupt(Corruption::of_file(directory, what))
}

pub(super) struct Reader<'a> {
    pub io: &'a Io,
    pub records: Vec<StoredRecord>,
    /// The first offset that has not been decoded.
    pub next: Offset,
    /// Compaction explains the gaps that end by this offset.
    pub compacted_below: Offset,
    /// The remaining budget. It counts decompressed bytes, because a small batch can expand enormously.
    pub bytes_left: usize,
}

impl Reader<'_> {
    pub async fn decode(
        &mut self,
        mut stored: Bytes,
        aborted: &[AbortedTransaction],
    ) -> Result<(), Undecodable> {
        while !stored.is_empty() && (self.bytes_left > 0 || self.records.is_empty()) {
            let (batch, stored_bytes) = first_batch(self.io, &stored).await?;
            let batch = match batch {
                Cow::Borrowed(batch) => stored.slice_ref(batch),
                Cow::Owned(converted) => Bytes::from(converted),
            };
            stored = stored.slice(stored_bytes..);
            let view = BatchView::parse(&batch).map_err(|error| error.to_string())?;
            if !view.is_control() && !is_aborted(&view, aborted) {
                let body = match view.codec().ok_or_else(|| "unknown compression codec".to_owned())? {
                    Codec::None => batch.slice_ref(view.body()),
                    codec => Bytes::from(decompress(self.io, codec, view.body()).await?),
                };
                if Offset::new(view.base_offset()) > self.next.max(self.compacted_below)
                    && is_keyless(&view, &body)
                {
                    return Err(Undecodable::MissingUpTo(Offset::new(view.base_offset())));
                }
                let before = self.records.len();
                self.push_records(&view, &body).inspect_err(|_| self.records.truncate(before))?;
                self.bytes_left = self.bytes_left.saturating_sub(body.len());
            }
            self.next = self.next.max(Offset::new(view.last_offset().saturating_add(1)));
        }
        Ok(())
    }

    fn push_records(&mut self, view: &BatchView<'_>, body: &Bytes) -> Result<(), String> {
        let shared = |field: Option<&[u8]>| field.map(|field| body.slice_ref(field));
        for record in batch::Records::new(body, view.count()) {
            let record = record.map_err(|error| error.to_string())?;
            let offset = Offset::new(view.base_offset().saturating_add(record.offset_delta.into()));
            if offset < self.next {
                continue;
            }
            let header = |header: batch::Header<'_>| Header {
                name: String::from_utf8_lossy(header.key).into_owned(),
                value: shared(header.value),
            };
            self.records.push(StoredRecord {
                offset: unsigned(offset),
                timestamp_ms: match view.timestamp_type() {
                    TimestampType::CreateTime => view.base_timestamp().wrapping_add(record.timestamp_delta),
                    TimestampType::LogAppendTime => view.max_timestamp(),
                },
                key: shared(record.key),
                value: shared(record.value),
                headers: record.headers.map(header).collect(),
            });
        }
        Ok(())
    }
}

/// Whether the batch begins with a record without a key. A compacted log has none.
fn is_keyless(view: &BatchView<'_>, body: &[u8]) -> bool {
    batch::Records::new(body, view.count())
        .next()
        .is_some_and(|record| record.is_ok_and(|record| record.key.is_none()))
}

fn is_aborted(view: &BatchView<'_>, aborted: &[AbortedTransaction]) -> bool {
    let contains = |transaction: &AbortedTransaction| {
        transaction.producer_id == view.producer_id()
            && (transaction.first_offset..=transaction.last_offset).contains(&view.base_offset())
    };
    view.is_transactional() && aborted.iter().any(contains)
}
