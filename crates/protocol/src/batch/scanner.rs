//! Validates the records of a body that arrives in pieces, as from a decompressor.
//!
//! Invariants: it accepts exactly the bodies that [`Records`](super::Records) accepts, wherever the pieces end. It keeps no
//! key or value, so its memory is constant, and its work for a piece is bounded by the piece's length.

use super::record::{RecordError, decode_fields};
use crate::varint::{self, VARLONG_BYTES_MAX, VarintError};

/// What a broker needs to know of a well-formed record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordOutline {
    /// The record's index in the batch.
    pub index: i32,
    /// Its size, without the length field.
    pub bytes: usize,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub has_key: bool,
    /// The number of its headers, with which the work of a scan grows.
    pub headers: usize,
}

/// The state of a scan between two pieces. It must not be used after an error.
#[derive(Debug, Clone)]
pub struct RecordScanner {
    count: i32,
    found: i32,
    /// The bytes that were scanned.
    position: usize,
    split: Option<SplitRecord>,
}

impl RecordScanner {
    /// `count` is the record count from the batch header.
    pub fn new(count: i32) -> RecordScanner {
        RecordScanner { count, found: 0, position: 0, split: None }
    }

    /// Scans the next piece of the body, and calls `visit` for each record that ends in it.
    ///
    /// # Errors
    /// If a record is malformed, or bytes follow the last one.
    #[inline]
    pub fn feed(
        &mut self,
        mut piece: &[u8],
        mut visit: impl FnMut(RecordOutline),
    ) -> Result<(), RecordError> {
        let end = self.position + piece.len();
        while !piece.is_empty() {
            if self.found >= self.count {
                return Err(self.wrong_count());
            }
            let Some(outline) = self.next(end - piece.len(), &mut piece)? else { break };
            visit(RecordOutline { index: self.found, ..outline });
            self.found += 1;
        }
        self.position = end;
        Ok(())
    }

    /// The declared size of the record in which the last piece ended, or 0.
    pub fn unfinished_bytes(&self) -> usize {
        self.split.as_ref().map_or(0, |split| split.outline.bytes)
    }

    /// # Errors
    /// If the body has ended before its last record.
    pub fn finish(&self) -> Result<(), RecordError> {
        if self.found == self.count { Ok(()) } else { Err(self.wrong_count()) }
    }

    fn wrong_count(&self) -> RecordError {
        RecordError::Count { count: self.count, found: self.found }
    }

    /// Advances `piece`, which begins at `position`, past the end of a record. None if the piece ends first.
    #[inline]
    fn next(&mut self, position: usize, piece: &mut &[u8]) -> Result<Option<RecordOutline>, RecordError> {
        if self.split.is_none()
            && let Ok((length, used)) = varint::read_zigzag(piece)
            && let Ok(bytes) = usize::try_from(length)
            && let Some((fields, rest)) = piece[used..].split_at_checked(bytes)
        {
            let record = decode_fields(fields, position, true)?;
            *piece = rest;
            let (timestamp_delta, offset_delta) = (record.timestamp_delta, record.offset_delta);
            let (has_key, headers) = (record.key.is_some(), record.headers.len());
            return Ok(Some(RecordOutline {
                index: 0,
                bytes,
                timestamp_delta,
                offset_delta,
                has_key,
                headers,
            }));
        }
        let outline = self.split.get_or_insert_with(|| SplitRecord::at(position)).advance(piece)?;
        if outline.is_some() {
            self.split = None;
        }
        Ok(outline)
    }
}

/// The varints of a record, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    Length,
    TimestampDelta,
    OffsetDelta,
    KeyLength,
    ValueLength,
    HeaderCount,
    HeaderKeyLength,
    HeaderValueLength,
}

/// A record that does not end in the piece in which it begins.
#[derive(Debug, Clone)]
struct SplitRecord {
    position: usize,
    outline: RecordOutline,
    /// The bytes to skip before `next`.
    skip: usize,
    /// None after the record's last varint.
    next: Option<Field>,
    /// The bytes of `next` that have arrived.
    digits: [u8; VARLONG_BYTES_MAX],
    digit_count: usize,
    /// The bytes of the record that no field has claimed yet.
    left: usize,
    headers_left: usize,
}

impl SplitRecord {
    fn at(position: usize) -> SplitRecord {
        SplitRecord {
            position,
            outline: RecordOutline::default(),
            skip: 0,
            next: Some(Field::Length),
            digits: [0; VARLONG_BYTES_MAX],
            digit_count: 0,
            left: usize::MAX,
            headers_left: 0,
        }
    }

    fn advance(&mut self, piece: &mut &[u8]) -> Result<Option<RecordOutline>, RecordError> {
        let position = self.position;
        loop {
            let skipped = self.skip.min(piece.len());
            (self.skip, *piece) = (self.skip - skipped, &piece[skipped..]);
            let field = match self.next {
                _ if self.skip > 0 => return Ok(None),
                None if self.left > 0 => return Err(RecordError::Unused { position, unused: self.left }),
                None => return Ok(Some(self.outline)),
                Some(field) => field,
            };
            let value =
                self.varint(field, piece).map_err(|source| RecordError::Varint { position, source })?;
            let Some(value) = value else { return Ok(None) };
            self.next = self.apply(field, value)?;
        }
    }

    /// None if the piece ends inside the varint.
    fn varint(&mut self, field: Field, piece: &mut &[u8]) -> Result<Option<i64>, VarintError> {
        while let Some(&digit) = piece.split_off_first() {
            self.left = self.left.checked_sub(1).ok_or(VarintError::Truncated)?;
            self.digits[self.digit_count] = digit;
            self.digit_count += 1;
            if digit < 0x80 || self.digit_count == VARLONG_BYTES_MAX {
                let digits = &self.digits[..std::mem::take(&mut self.digit_count)];
                return Ok(Some(match field {
                    Field::TimestampDelta => varint::read_zigzag_long(digits)?.0,
                    _ => varint::read_zigzag(digits)?.0.into(),
                }));
            }
        }
        Ok(None)
    }

    /// Takes the value of `field`, and returns the field after it.
    fn apply(&mut self, field: Field, value: i64) -> Result<Option<Field>, RecordError> {
        let out_of_bounds = RecordError::Length { position: self.position, length: value };
        let length = usize::try_from(value).ok().filter(|length| *length <= self.left).ok_or(out_of_bounds);
        let nullable_length = if value == -1 { Ok(0) } else { length };
        let (skip, next) = match field {
            Field::Length => {
                (self.outline.bytes, self.left) = (length?, length?);
                // The attributes.
                (1, Field::TimestampDelta)
            }
            Field::TimestampDelta => {
                self.outline.timestamp_delta = value;
                (0, Field::OffsetDelta)
            }
            Field::OffsetDelta => {
                self.outline.offset_delta = i32::try_from(value).or(Err(out_of_bounds))?;
                (0, Field::KeyLength)
            }
            Field::KeyLength => {
                self.outline.has_key = value != -1;
                (nullable_length?, Field::ValueLength)
            }
            Field::ValueLength => (nullable_length?, Field::HeaderCount),
            Field::HeaderCount => {
                (self.outline.headers, self.headers_left) = (length?, length?);
                (0, Field::HeaderKeyLength)
            }
            Field::HeaderKeyLength => (length?, Field::HeaderValueLength),
            Field::HeaderValueLength => {
                self.headers_left -= 1;
                (nullable_length?, Field::HeaderKeyLength)
            }
        };
        (self.skip, self.left) = (skip, self.left.checked_sub(skip).ok_or(out_of_bounds)?);
        Ok((next != Field::HeaderKeyLength || self.headers_left > 0).then_some(next))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::super::Records;
    use super::*;

    type Nullable = Option<Vec<u8>>;
    type Fields = (i64, i32, Nullable, Nullable, Vec<(Vec<u8>, Nullable)>);

    fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
        varint::put_zigzag(out, bytes.map_or(-1, |bytes| bytes.len() as i32));
        out.extend_from_slice(bytes.unwrap_or_default());
    }

    fn body(records: &[Fields]) -> Vec<u8> {
        let mut body = Vec::new();
        for (timestamp_delta, offset_delta, key, value, headers) in records {
            let mut fields = vec![0];
            varint::put_zigzag_long(&mut fields, *timestamp_delta);
            varint::put_zigzag(&mut fields, *offset_delta);
            put_nullable(&mut fields, key.as_deref());
            put_nullable(&mut fields, value.as_deref());
            varint::put_zigzag(&mut fields, headers.len() as i32);
            for (key, value) in headers {
                put_nullable(&mut fields, Some(key));
                put_nullable(&mut fields, value.as_deref());
            }
            put_nullable(&mut body, Some(&fields));
        }
        body
    }

    fn records() -> impl Strategy<Value = Vec<Fields>> {
        let nullable = |bytes_max| proptest::option::of(vec(any::<u8>(), 0..bytes_max));
        let headers = vec((vec(any::<u8>(), 0..3), nullable(3)), 0..3);
        vec((any::<i64>(), any::<i32>(), nullable(4), nullable(80), headers), 1..5)
    }

    fn scanned(body: &[u8], count: i32, piece_bytes: usize) -> Option<Vec<(i64, i32, bool)>> {
        let (mut scanner, mut seen) = (RecordScanner::new(count), Vec::new());
        for piece in body.chunks(piece_bytes) {
            scanner.feed(piece, |it| seen.push((it.timestamp_delta, it.offset_delta, it.has_key))).ok()?;
        }
        scanner.finish().ok().map(|()| seen)
    }

    fn decoded(body: &[u8], count: i32) -> Option<Vec<(i64, i32, bool)>> {
        let outline = |it: super::super::Record<'_>| (it.timestamp_delta, it.offset_delta, it.key.is_some());
        Records::new(body, count).map(|record| record.ok().map(outline)).collect()
    }

    proptest! {
        #[test]
        fn the_verdict_is_that_of_the_iterator_wherever_the_pieces_end(
            records in records(),
            damage in vec((any::<prop::sample::Index>(), prop_oneof![0..6u8, any::<u8>()]), 0..3),
            (missing_bytes, missing_records) in prop_oneof![8 => Just((0, 0)), 1 => (0..4usize, -1..2)],
        ) {
            let (mut body, count) = (body(&records), records.len() as i32 + missing_records);
            if missing_records == 0 {
                prop_assert_eq!(scanned(&body, count, 1).map(|seen| seen.len()), Some(records.len()));
            }
            for (at, byte) in damage {
                *at.get_mut(&mut body) = byte;
            }
            body.truncate(body.len() - missing_bytes);
            for piece_bytes in [1, 2, 7, 64, usize::MAX] {
                prop_assert_eq!(scanned(&body, count, piece_bytes), decoded(&body, count));
            }
        }
    }

    #[test]
    fn the_size_of_a_record_is_known_from_its_first_bytes() {
        let (mut scanner, mut length) = (RecordScanner::new(1), Vec::new());
        varint::put_zigzag(&mut length, i32::MAX);
        scanner.feed(&length, |_| unreachable!("the record has not ended")).unwrap();
        assert_eq!(scanner.unfinished_bytes(), i32::MAX as usize);
        assert_eq!(scanner.finish(), Err(RecordError::Count { count: 1, found: 0 }));
    }
}
