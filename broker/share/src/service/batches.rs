//! Finds the record batches in the slices that a log returns. A slice may end anywhere within a batch.

use std::ops::Range;

use bytes::Bytes;
use thalweg_engine::format::transaction_index::AbortedTransaction;
use thalweg_protocol::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, ATTRIBUTES_AT, BASE_OFFSET_AT, BATCH_LENGTH_AT, HEADER_BYTES,
    LAST_OFFSET_DELTA_AT, LOG_OVERHEAD_BYTES, PRODUCER_ID_AT,
};

use crate::window::{LogBatch, Span};

/// Consecutive whole batches, which the log has validated.
#[derive(Default)]
pub(super) struct Batches {
    pieces: Vec<Bytes>,
    pub batches: Vec<LogBatch>,
    /// The byte position after each batch.
    ends: Vec<usize>,
}

impl Batches {
    pub(super) fn bytes(&self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    /// Adds the result of a read, with the transactions in it that are to be skipped.
    pub(super) fn extend(&mut self, pieces: Vec<Bytes>, aborted: &[AbortedTransaction]) {
        let mut cursor = Cursor { pieces: &pieces, at: 0 };
        while let Some(header) = cursor.peek_header() {
            let length = u32::from_be_bytes(field(&header, BATCH_LENGTH_AT)) as usize + LOG_OVERHEAD_BYTES;
            self.batches.push(describe(&header, aborted));
            self.ends.push(self.bytes() + length);
            cursor.skip(length);
        }
        self.pieces.extend(pieces);
    }

    /// The bytes of the batches that have an offset in `span`, without a copy.
    pub(super) fn slice(&self, span: Span) -> Vec<Bytes> {
        let position = |index: usize| index.checked_sub(1).map_or(0, |before| self.ends[before]);
        let first = self.batches.partition_point(|batch| batch.span.last < span.first);
        let after = self.batches.partition_point(|batch| batch.span.first <= span.last);
        self.cut(position(first)..position(after))
    }

    fn cut(&self, wanted: Range<usize>) -> Vec<Bytes> {
        let mut end = 0;
        let part = |piece: &Bytes| {
            let start = end;
            end += piece.len();
            let (from, to) = (wanted.start.max(start), wanted.end.min(end));
            (from < to).then(|| piece.slice(from - start..to - start))
        };
        self.pieces.iter().filter_map(part).collect()
    }
}

struct Cursor<'a> {
    pieces: &'a [Bytes],
    /// Within the first piece.
    at: usize,
}

impl Cursor<'_> {
    fn peek_header(&self) -> Option<[u8; HEADER_BYTES]> {
        let (mut header, mut filled, mut at) = ([0; HEADER_BYTES], 0, self.at);
        for piece in self.pieces {
            let count = (piece.len() - at).min(HEADER_BYTES - filled);
            header[filled..filled + count].copy_from_slice(&piece[at..at + count]);
            (filled, at) = (filled + count, 0);
            if filled == HEADER_BYTES {
                return Some(header);
            }
        }
        None
    }

    fn skip(&mut self, bytes: usize) {
        self.at += bytes;
        while let Some((first, rest)) = self.pieces.split_first().filter(|(first, _)| first.len() <= self.at)
        {
            (self.pieces, self.at) = (rest, self.at - first.len());
        }
    }
}

fn field<const N: usize>(header: &[u8; HEADER_BYTES], at: usize) -> [u8; N] {
    std::array::from_fn(|index| header[at + index])
}

fn describe(header: &[u8; HEADER_BYTES], aborted: &[AbortedTransaction]) -> LogBatch {
    let first = i64::from_be_bytes(field(header, BASE_OFFSET_AT));
    let last = first + i64::from(i32::from_be_bytes(field(header, LAST_OFFSET_DELTA_AT)));
    let kind =
        i16::from_be_bytes(field(header, ATTRIBUTES_AT)) & (ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL);
    let producer = i64::from_be_bytes(field(header, PRODUCER_ID_AT));
    let contains = |one: &AbortedTransaction| {
        one.producer_id == producer && one.first_offset <= last && first <= one.last_offset
    };
    // As in Kafka, markers are delivered, and the client acknowledges them as gaps.
    LogBatch {
        span: Span { first, last },
        is_aborted: kind == ATTRIBUTE_TRANSACTIONAL && aborted.iter().any(contains),
    }
}

#[cfg(test)]
mod tests {
    use thalweg_protocol::batch::BatchBuilder;

    use super::*;

    fn batch(base: i64) -> BatchBuilder {
        BatchBuilder::new().base_offset(base).record(1, None, Some(b"a")).record(1, None, Some(b"b"))
    }

    #[test]
    fn batches_are_found_and_sliced_wherever_the_pieces_end() {
        let log = [0, 2, 9].map(|base| batch(base).build());
        for piece_bytes in 1..=log.concat().len() {
            let mut read = Batches::default();
            read.extend(log[..2].concat().chunks(piece_bytes).map(Bytes::copy_from_slice).collect(), &[]);
            read.extend(vec![Bytes::from(log[2].clone())], &[]);
            let spans: Vec<_> =
                read.batches.iter().map(|batch| (batch.span.first, batch.span.last)).collect();
            assert_eq!(spans, [(0, 1), (2, 3), (9, 10)]);
            assert_eq!(read.slice(Span { first: 3, last: 9 }).concat(), log[1..].concat());
            assert_eq!(read.slice(Span { first: 0, last: 0 }).concat(), log[0]);
            assert!(read.slice(Span { first: 4, last: 8 }).is_empty());
        }
    }

    #[test]
    fn only_the_data_of_the_aborted_transaction_is_aborted() {
        let of = |producer, base| batch(base).producer(producer, 0, 0).transactional();
        let log = [of(7, 0), of(7, 2), of(8, 4), of(7, 6).control(), of(7, 8)].map(BatchBuilder::build);
        let aborted =
            AbortedTransaction { producer_id: 7, first_offset: 2, last_offset: 6, last_stable_offset: 0 };
        let mut read = Batches::default();
        read.extend(vec![Bytes::from(log.concat())], &[aborted]);
        let flags: Vec<_> = read.batches.iter().map(|batch| batch.is_aborted).collect();
        assert_eq!(flags, [false, true, false, false, false]);
    }
}
