//! Records inside an uncompressed (or decompressed) RecordBatch v2 body.
//!
//! ```text
//! length varint | attributes i8 | timestamp delta varlong | offset delta varint
//!   | key length varint, key | value length varint, value | header count varint
//!   | per header: key length varint, key, value length varint, value
//! ```
//! All varints are zigzag; a length of -1 is null, which header keys may not be.
//! `length` counts what follows it.
//!
//! Invariants: decoding takes one pass, allocates nothing and reads nothing outside the body. A record's
//! fields must fill its length exactly, and bytes after the last record are an error. The iterator ends after
//! the first error.

use super::layout::Codec;
use crate::varint::{self, VarintError};

/// Why records could not be decoded. `position` counts bytes from the start of the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The body is compressed, or names an unknown codec.
    #[error("records are compressed ({codec:?})")]
    Compressed { codec: Option<Codec> },
    /// A varint that ends early or does not fit.
    #[error("record at byte {position}: {source}")]
    Varint { position: usize, source: VarintError },
    /// A length or count that is negative, or reaches past the record or the body.
    #[error("record at byte {position}: length or count {length} is out of bounds")]
    Length { position: usize, length: i64 },
    /// The fields end before the record's length does.
    #[error("record at byte {position}: {unused} trailing bytes")]
    Unused { position: usize, unused: usize },
    /// The header's record count is negative, or differs from the number of records in the body.
    #[error("batch declares {count} records but contains {found}")]
    Count { count: i32, found: i32 },
}

/// One record; keys, values and headers are slices of the body.
#[derive(Debug, Clone, Copy)]
pub struct Record<'a> {
    /// The record's attributes, which Kafka does not use yet.
    pub attributes: i8,
    /// Milliseconds to add to the batch's base timestamp.
    pub timestamp_delta: i64,
    /// The record's offset relative to the batch's base offset.
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Headers<'a>,
}

/// One record header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header<'a> {
    /// UTF-8 by convention; not checked here.
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
}

/// The headers of a record, whose bounds have been checked already.
#[derive(Debug, Clone, Copy)]
pub struct Headers<'a> {
    rest: &'a [u8],
    left: usize,
}

/// Iterator over the records of a body.
#[derive(Debug, Clone)]
pub struct Records<'a> {
    body: &'a [u8],
    position: usize,
    count: i32,
    found: i32,
    ended: bool,
    reads_headers: bool,
}

impl<'a> Records<'a> {
    /// Iterates over the records of the uncompressed `body`. `count` is the record count from the batch header.
    pub fn new(body: &'a [u8], count: i32) -> Records<'a> {
        Records { body, position: 0, count, found: 0, ended: false, reads_headers: true }
    }

    /// As [`new`](Self::new), but skips the headers unchecked, so that a record with millions of them takes no longer than another.
    /// Each record seems to have none.
    pub fn without_headers(body: &'a [u8], count: i32) -> Records<'a> {
        Records { reads_headers: false, ..Records::new(body, count) }
    }

    /// The byte position in the body after the last record that was returned.
    pub fn position(&self) -> usize {
        self.position
    }

    fn step(&mut self) -> Result<Option<Record<'a>>, RecordError> {
        let rest = &self.body[self.position..];
        let expects_more = self.found < self.count;
        if rest.is_empty() == expects_more || self.count < 0 {
            return Err(RecordError::Count { count: self.count, found: self.found });
        }
        if rest.is_empty() {
            return Ok(None);
        }
        let mut outer = Fields { rest, position: self.position };
        let length = outer.varint()?;
        let record = decode_fields(outer.take(length)?, self.position, self.reads_headers)?;
        self.position = self.body.len() - outer.rest.len();
        self.found += 1;
        Ok(Some(record))
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let step = self.step().transpose();
        self.ended = !matches!(step, Some(Ok(_)));
        step
    }
}

impl<'a> Headers<'a> {
    pub fn len(&self) -> usize {
        self.left
    }

    pub fn is_empty(&self) -> bool {
        self.left == 0
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Header<'a>> {
        self.left = self.left.checked_sub(1)?;
        let mut fields = Fields { rest: self.rest, position: 0 };
        let header = fields.header().ok()?;
        self.rest = fields.rest;
        Some(header)
    }
}

/// Decodes what follows the length of the record at `position`.
#[inline]
pub(super) fn decode_fields(
    bytes: &[u8],
    position: usize,
    reads_headers: bool,
) -> Result<Record<'_>, RecordError> {
    let mut fields = Fields { rest: bytes, position };
    let record = Record {
        attributes: fields.take(1)?[0] as i8,
        timestamp_delta: fields.varlong()?,
        offset_delta: fields.varint()?,
        key: fields.nullable()?,
        value: fields.nullable()?,
        headers: if reads_headers {
            fields.headers()?
        } else {
            Headers { rest: std::mem::take(&mut fields.rest), left: 0 }
        },
    };
    match fields.rest.len() {
        0 => Ok(record),
        unused => Err(RecordError::Unused { position, unused }),
    }
}

/// Appends the first record of `body` to `out` with another offset delta, and returns its size in `body`.
///
/// # Errors
/// If the record is malformed up to its offset delta. The fields after that are copied unread.
pub fn renumber_record(body: &[u8], offset_delta: i32, out: &mut Vec<u8>) -> Result<usize, RecordError> {
    let (unchanged, bytes) = renumber_record_start(body, offset_delta, out)?;
    out.extend_from_slice(unchanged);
    Ok(bytes)
}

/// Like [`renumber_record`], but returns the fields after the offset delta too, for a caller that appends them in steps.
///
/// # Errors
/// As [`renumber_record`].
pub fn renumber_record_start<'a>(
    body: &'a [u8],
    offset_delta: i32,
    out: &mut Vec<u8>,
) -> Result<(&'a [u8], usize), RecordError> {
    let mut outer = Fields { rest: body, position: 0 };
    let length = outer.varint()?;
    let record = outer.take(length)?;
    let mut fields = Fields { rest: record, position: 0 };
    fields.take(1)?;
    fields.varlong()?;
    let before = &record[..record.len() - fields.rest.len()];
    fields.varint()?;
    let length = before.len() + varint::unsigned_bytes(varint::zigzag(offset_delta)) + fields.rest.len();
    varint::put_zigzag(out, i32::try_from(length).unwrap_or(i32::MAX));
    out.extend_from_slice(before);
    varint::put_zigzag(out, offset_delta);
    Ok((fields.rest, body.len() - outer.rest.len()))
}

/// Cursor over the fields of one record; `position` is that record's start, for errors.
struct Fields<'a> {
    rest: &'a [u8],
    position: usize,
}

impl<'a> Fields<'a> {
    /// Iterates over the headers once to validate them. Their count is never trusted beyond the remaining bytes.
    #[inline]
    fn headers(&mut self) -> Result<Headers<'a>, RecordError> {
        let count = self.varint()?;
        let out_of_bounds = RecordError::Length { position: self.position, length: i64::from(count) };
        // A header takes two bytes at least.
        let left = match usize::try_from(count) {
            Ok(left) if left <= self.rest.len() / 2 => left,
            _ => return Err(out_of_bounds),
        };
        let headers = Headers { rest: self.rest, left };
        for _ in 0..left {
            self.header()?;
        }
        Ok(headers)
    }

    #[inline]
    fn header(&mut self) -> Result<Header<'a>, RecordError> {
        let key_length = self.varint()?;
        Ok(Header { key: self.take(key_length)?, value: self.nullable()? })
    }

    #[inline]
    fn nullable(&mut self) -> Result<Option<&'a [u8]>, RecordError> {
        match self.varint()? {
            -1 => Ok(None),
            length => self.take(length).map(Some),
        }
    }

    #[inline]
    fn take(&mut self, length: i32) -> Result<&'a [u8], RecordError> {
        let split = usize::try_from(length).ok().and_then(|length| self.rest.split_at_checked(length));
        let Some((taken, rest)) = split else {
            return Err(RecordError::Length { position: self.position, length: i64::from(length) });
        };
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    fn varint(&mut self) -> Result<i32, RecordError> {
        let (value, used) = varint::read_zigzag(self.rest).map_err(|source| self.malformed(source))?;
        self.rest = &self.rest[used..];
        Ok(value)
    }

    #[inline]
    fn varlong(&mut self) -> Result<i64, RecordError> {
        let (value, used) = varint::read_zigzag_long(self.rest).map_err(|source| self.malformed(source))?;
        self.rest = &self.rest[used..];
        Ok(value)
    }

    fn malformed(&self, source: VarintError) -> RecordError {
        RecordError::Varint { position: self.position, source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fields of a minimal record: attributes, timestamp delta, offset delta, null key, null value, no headers.
    const FIELDS: [u8; 6] = [0, 0, 0, 1, 1, 0];

    fn first(body: &[u8]) -> Result<Record<'_>, RecordError> {
        Records::new(body, 1).next().unwrap()
    }

    #[test]
    fn a_record_uses_its_length_exactly() {
        let exact = [&[12][..], &FIELDS].concat();
        assert!(first(&exact).is_ok());
        let loose = [&[14][..], &FIELDS, &[0]].concat();
        assert_eq!(first(&loose).unwrap_err(), RecordError::Unused { position: 0, unused: 1 });
        let tight = [&[10][..], &FIELDS].concat();
        assert!(matches!(first(&tight), Err(RecordError::Varint { position: 0, .. })));
    }

    #[test]
    fn lengths_and_counts_stay_within_the_record() {
        let long = [&[14][..], &FIELDS[..3], &[40, 0xaa, 1, 0]].concat();
        assert_eq!(first(&long).unwrap_err(), RecordError::Length { position: 0, length: 20 });
        let headers = [&[12][..], &FIELDS[..5], &[8]].concat();
        assert_eq!(first(&headers).unwrap_err(), RecordError::Length { position: 0, length: 4 });
        let negative = [&[1][..], &FIELDS].concat();
        assert_eq!(first(&negative).unwrap_err(), RecordError::Length { position: 0, length: -1 });
    }

    #[test]
    fn skipped_headers_are_not_read() {
        // A null key, the value "v", and two headers whose bytes are malformed.
        let body = [22, 0, 0, 0, 1, 2, b'v', 4, 0xff, 0xff, 0xff, 0xff];
        assert!(Records::new(&body, 1).next().unwrap().is_err());
        let mut records = Records::without_headers(&body, 1);
        let record = records.next().unwrap().unwrap();
        assert_eq!((record.value, record.headers.count()), (Some(&b"v"[..]), 0));
        assert!(records.next().is_none());
    }
}
