//! Reads record batches (magic 2) from fetched bytes. It copies nothing, except to decompress.

use std::borrow::Cow;

use crate::batch::record::TIME_HEADER_KEY;
use crate::batch::{BATCH_HEAD, CRC_FROM, TRANSACTIONAL};
use crate::compress::Codec;
use crate::payload::{Timed, read_timed};
use crate::wire::WireError;
use crate::wire::decode::Decoder;

/// Whether to verify the CRC of each batch, which costs CPU time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checks {
    None,
    Crc,
}

/// Why a fetched batch is corrupt.
#[derive(Debug, thiserror::Error)]
pub enum BatchError {
    #[error("batch at offset {offset}: magic {magic}, expected 2")]
    Magic { offset: i64, magic: i8 },
    #[error("batch at offset {offset}: unknown codec in attributes {attributes}")]
    Codec { offset: i64, attributes: i16 },
    #[error("batch at offset {offset}: {source}")]
    Unpack { offset: i64, source: std::io::Error },
    #[error(transparent)]
    Wire(#[from] WireError),
}

/// A view of one batch in a Fetch response.
#[derive(Debug, Clone, Copy)]
pub struct BatchView<'a> {
    pub base_offset: i64,
    pub attributes: i16,
    pub last_offset_delta: i32,
    pub producer_id: i64,
    pub count: i32,
    /// False if the CRC was checked and does not match the bytes.
    pub is_intact: bool,
    records: &'a [u8],
}

#[derive(Debug, Clone, Copy)]
pub struct RecordView<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// Still encoded, from their count on.
    headers: &'a [u8],
}

impl RecordView<'_> {
    /// The send time that a load generator has put into the record's first header, or into its value.
    pub fn timed(&self) -> Option<Timed> {
        let mut d = Decoder::new(self.headers);
        let has_header =
            d.varint("headers").ok()? > 0 && field(&mut d, "header key").ok()? == TIME_HEADER_KEY;
        read_timed(if has_header { field(&mut d, "header value").ok()? } else { self.value })
    }
}

/// Iterates over the whole batches in `bytes`. A truncated last batch, which brokers may send, ends the
/// iteration. An error is returned once, and also ends it.
pub fn batches(bytes: &[u8], checks: Checks) -> impl Iterator<Item = Result<BatchView<'_>, BatchError>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let head = rest.first_chunk::<12>()?;
        let length = i32::from_be_bytes([head[8], head[9], head[10], head[11]]);
        let Some(end) = usize::try_from(length).ok().map(|n| n + 12).filter(|&n| n >= BATCH_HEAD) else {
            rest = &[];
            return Some(Err(WireError::Invalid { field: "batch length", value: length.into() }.into()));
        };
        let batch = rest.get(..end)?;
        rest = &rest[end..];
        let view = view(batch, checks);
        if view.is_err() {
            rest = &[];
        }
        Some(view)
    })
}

fn view(batch: &[u8], checks: Checks) -> Result<BatchView<'_>, BatchError> {
    let mut d = Decoder::new(batch);
    let base_offset = d.i64("base offset")?;
    d.take(8, "batch length and leader epoch")?;
    let magic = d.i8("magic")?;
    if magic != 2 {
        return Err(BatchError::Magic { offset: base_offset, magic });
    }
    let crc = d.u32("crc")?;
    let is_intact = checks == Checks::None || crc32c::crc32c(&batch[CRC_FROM..]) == crc;
    let (attributes, last_offset_delta) = (d.i16("attributes")?, d.i32("last offset delta")?);
    d.take(8 + 8, "timestamps")?;
    let producer_id = d.i64("producer id")?;
    d.take(2 + 4, "producer epoch and sequence")?;
    let count = d.i32("record count")?;
    Ok(BatchView {
        base_offset,
        attributes,
        last_offset_delta,
        producer_id,
        count,
        is_intact,
        records: &batch[BATCH_HEAD..],
    })
}

impl<'a> BatchView<'a> {
    /// The offset after this batch. It is above the base offset even if the header is corrupt.
    pub fn next_offset(&self) -> i64 {
        self.base_offset.saturating_add(i64::from(self.last_offset_delta.max(0)) + 1)
    }

    /// Whether this is a control batch (a transaction marker), which holds no producer's records.
    pub fn is_control(&self) -> bool {
        self.attributes & 0x20 != 0
    }

    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// A marker's key is its version and its type: 0 aborts, 1 commits.
    pub fn is_abort_marker(&self) -> bool {
        let aborts = |records: Records<'_>| {
            records
                .iter()
                .next()
                .and_then(Result::ok)
                .is_some_and(|record| record.key.get(2..4) == Some(&[0, 0]))
        };
        self.is_control() && self.unpack().is_ok_and(aborts)
    }

    /// The records, decompressed if necessary.
    pub fn unpack(&self) -> Result<Records<'a>, BatchError> {
        let codec = Codec::from_attributes(self.attributes)
            .ok_or(BatchError::Codec { offset: self.base_offset, attributes: self.attributes })?;
        let bytes = match codec {
            Codec::None => Cow::Borrowed(self.records),
            _ => Cow::Owned(
                codec
                    .decompress(self.records)
                    .map_err(|source| BatchError::Unpack { offset: self.base_offset, source })?,
            ),
        };
        Ok(Records { bytes, count: self.count })
    }
}

/// The decompressed records of one batch.
#[derive(Debug)]
pub struct Records<'a> {
    bytes: Cow<'a, [u8]>,
    count: i32,
}

impl Records<'_> {
    /// Yields as many records as the header declares, or an error in place of the first that does not parse.
    pub fn iter(&self) -> impl Iterator<Item = Result<RecordView<'_>, WireError>> {
        let mut d = Decoder::new(&self.bytes);
        let mut left = self.count.max(0);
        std::iter::from_fn(move || {
            if left == 0 {
                return None;
            }
            let record = record(&mut d);
            left = if record.is_ok() { left - 1 } else { 0 };
            Some(record)
        })
    }
}

fn field<'a>(d: &mut Decoder<'a>, name: &'static str) -> Result<&'a [u8], WireError> {
    match usize::try_from(d.varint(name)?) {
        Ok(n) => d.take(n, name),
        Err(_null) => Ok(&[]),
    }
}

fn record<'a>(d: &mut Decoder<'a>) -> Result<RecordView<'a>, WireError> {
    let mut body = Decoder::new(field(d, "record")?);
    body.i8("record attributes")?;
    body.varint("timestamp delta")?;
    body.varint("offset delta")?;
    let (key, value) = (field(&mut body, "key")?, field(&mut body, "value")?);
    Ok(RecordView { key, value, headers: body.take(body.remaining(), "headers")? })
}
