//! Finds the record batches in the slices that a log returns. A slice may end anywhere within a batch.
//!
//! A message of record format 0 or 1 counts as a batch. Its header has only its last offset.

use std::ops::Range;

use bytes::Bytes;
use thalweg_engine_core::format::transaction_index::AbortedTransaction;
use thalweg_engine_core::log::{decompression_permit, first_batch, is_legacy_format};
use thalweg_engine_core::reactor::Io;
use thalweg_protocol::batch::{
    ATTRIBUTE_CODEC_MASK, ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, ATTRIBUTES_AT, BASE_OFFSET_AT,
    BATCH_LENGTH_AT, BatchView, HEADER_BYTES, LAST_OFFSET_DELTA_AT, LOG_OVERHEAD_BYTES, PRODUCER_ID_AT,
};
use thalweg_protocol::message_set;

use crate::window::{LogBatch, Span};

/// Consecutive whole batches, which the log has validated.
#[derive(Default)]
pub(super) struct Batches {
    pieces: Vec<Bytes>,
    pub batches: Vec<LogBatch>,
    /// The byte position after each batch.
    ends: Vec<usize>,
    /// The indexes of compressed messages whose first offset is not known yet.
    compressed: Vec<usize>,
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
            if is_legacy_format(&header)
                && i16::from(header[message_set::ATTRIBUTES_AT]) & ATTRIBUTE_CODEC_MASK != 0
            {
                self.compressed.push(self.batches.len());
            }
            self.batches.push(describe(&header, aborted));
            self.ends.push(self.bytes() + length);
            cursor.skip(length);
        }
        self.pieces.extend(pieces);
    }

    /// Decompresses the compressed messages, to find their first offsets. `from` is the offset at which the first read began.
    pub(super) async fn resolve_compressed(&mut self, io: &Io, from: i64) {
        for index in std::mem::take(&mut self.compressed) {
            let stored = self.cut(self.position(index)..self.ends[index]).concat();
            let _permit = decompression_permit(io, &stored).await;
            let converted = first_batch(io, &stored).await.ok();
            let first = converted.and_then(|(batch, _)| Some(BatchView::parse(&batch).ok()?.base_offset()));
            let after_previous = index.checked_sub(1).map(|previous| self.batches[previous].span.last + 1);
            // A message that cannot be decoded may contain any offset up to its last. It is delivered, and
            // the consumer reports the error.
            let first = first.unwrap_or(from).max(after_previous.unwrap_or(0));
            let span = &mut self.batches[index].span;
            span.first = first.min(span.last);
            io.yield_now().await;
        }
    }

    fn position(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |previous| self.ends[previous])
    }

    /// The bytes of the batches that have an offset in `span`, without a copy.
    pub(super) fn slice(&self, span: Span) -> Vec<Bytes> {
        let first = self.batches.partition_point(|batch| batch.span.last < span.first);
        let after = self.batches.partition_point(|batch| batch.span.first <= span.last);
        self.cut(self.position(first)..self.position(after))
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
    /// The byte position within the first piece.
    at: usize,
}

impl Cursor<'_> {
    /// The next header, padded with zeros: the last message may be shorter than a header of record format 2.
    fn peek_header(&self) -> Option<[u8; HEADER_BYTES]> {
        let (mut header, mut filled, mut at) = ([0; HEADER_BYTES], 0, self.at);
        for piece in self.pieces {
            let count = (piece.len() - at).min(HEADER_BYTES - filled);
            header[filled..filled + count].copy_from_slice(&piece[at..at + count]);
            (filled, at) = (filled + count, 0);
            if filled == HEADER_BYTES {
                break;
            }
        }
        (filled > 0).then_some(header)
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
    if is_legacy_format(header) {
        return LogBatch { span: Span { first, last: first }, is_aborted: false };
    }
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
    fn batches_are_found_and_sliced_across_buffer_boundaries() {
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
